//! The streams by which managers tell each other of their workers' services.

use std::sync::Arc;
use std::time::Duration;

use certus_raft::MemberId;
use certus_wire::status::from_status;
use certus_wire::v1;
use futures_util::future::join_all;
use futures_util::stream::{self, Stream};
use prost::Message;
use tokio::time::sleep;
use tonic::{Code, Status};

use super::Directory;
use crate::state::group::Managers;

/// The changes of this time share a message.
const GATHERED_FOR: Duration = Duration::from_millis(20);
const MESSAGE_BYTES: usize = 256 << 10;
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The pause after a manager has not known the call: it has yet to be upgraded.
const UPGRADE_PAUSE: Duration = Duration::from_secs(30);

/// Returns the messages for one other manager: first all workers of this one, then each change.
pub fn changes(directory: Arc<Directory>) -> impl Stream<Item = v1::DirectoryChanges> + Send {
    let mailbox = directory.add_follower();
    stream::unfold((directory, mailbox), async |(directory, mailbox)| {
        let (mut nodes, mut bytes) = (Vec::new(), 0);
        while bytes < MESSAGE_BYTES {
            match mailbox.next_change().map(|node| directory.own_report(&node)) {
                Some(report) => {
                    bytes += report.encoded_len();
                    nodes.push(report);
                }
                None if nodes.is_empty() => {
                    mailbox.has_mail.notified().await;
                    sleep(GATHERED_FOR).await;
                }
                None => break,
            }
        }
        Some((v1::DirectoryChanges { nodes }, (directory, mailbox)))
    })
}

/// Follows all other managers, and begins anew when they change.
pub async fn follow_others(directory: &Directory, managers: &Managers) {
    let mut addresses = managers.addresses.subscribe();
    loop {
        addresses.mark_unchanged();
        let each = managers.others().into_iter().map(|other| follow(directory, managers, other.member));
        tokio::select! {
            _ = join_all(each), if !managers.others().is_empty() => {}
            _ = addresses.changed() => {}
        }
        directory.lost(|_| true, managers.state.now());
    }
}

async fn follow(directory: &Directory, managers: &Managers, other: MemberId) -> ! {
    loop {
        let ended = follow_once(directory, managers, other).await;
        directory.lost(|member| member == other, managers.state.now());
        let is_older = ended.is_err_and(|status| {
            status.code() == Code::Unimplemented || from_status(&status).message == "no such call"
        });
        sleep(if is_older { UPGRADE_PAUSE } else { RETRY_PAUSE }).await;
    }
}

async fn follow_once(directory: &Directory, managers: &Managers, other: MemberId) -> Result<(), Status> {
    let Some(mut client) = managers.state.clients().and_then(|clients| clients.client(other, None)) else {
        return Ok(());
    };
    let mut stream = client.follow_directory(v1::FollowDirectoryRequest {}).await?.into_inner();
    while let Some(changes) = stream.message().await? {
        directory.apply(other, changes);
    }
    Ok(())
}
