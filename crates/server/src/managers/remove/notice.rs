//! Notifies a removed manager. Once it is out of Raft's membership it receives no further entries, not even
//! the one that removes it. The others notify it, and expect its nodes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use certus_ca::ManagerRecord;
use certus_pki::SpiffeId;
use certus_wire::v1;
use futures_util::future::join_all;
use tokio::sync::Notify;

use crate::state::group::Managers;
use crate::state::manager_clients::says_revoked;
use crate::state::presence::Presence;

/// The timeout of a call, which a manager answers from memory. An unresponsive manager must not delay its
/// removal.
const REPLY_WITHIN: Duration = Duration::from_secs(1);
/// The longest time from the announcement of a removal to its commit.
const COMMITTED_WITHIN: Duration = Duration::from_secs(10);
/// How often a manager checks whether its announced removal is committed.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// The other managers' answers about this manager's membership.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MembershipPoll {
    /// The number of managers that report its certificate as revoked.
    removed: usize,
    /// The number of managers that accept its calls.
    present: usize,
}

impl MembershipPoll {
    /// Returns true if any manager says that this manager was removed. That is enough after a long time
    /// without contact.
    pub(crate) fn any_says_removed(self) -> bool {
        self.removed > 0
    }

    /// Returns true if all managers that answer report the removal: a single manager must not be able to stop
    /// another.
    fn all_say_removed(self) -> bool {
        self.removed > 0 && self.present == 0
    }
}

impl Managers {
    /// Asks every other manager whether it still accepts this manager's calls.
    pub(crate) async fn poll_own_membership(&self) -> MembershipPoll {
        let Some(clients) = self.state.clients() else { return MembershipPoll::default() };
        let replies = self.others().into_iter().filter_map(|manager| {
            let mut client = clients.client(manager.member, Some(&manager.address))?;
            Some(async move {
                let reply = client.read_index(self.state.read_index_request());
                tokio::time::timeout(REPLY_WITHIN, reply).await
            })
        });
        let mut poll = MembershipPoll::default();
        for reply in join_all(replies).await {
            match reply {
                Ok(Err(status)) if says_revoked(&status) => poll.removed += 1,
                // An error with its reason, such as that the manager does not lead, is an answer too.
                Ok(Err(status)) if status.code() != tonic::Code::FailedPrecondition => {}
                Ok(_) => poll.present += 1,
                Err(_) => {}
            }
        }
        poll
    }
}

/// Notifies `manager`, which is about to be removed from the record, and expects its nodes at the other
/// managers. A compromised manager may ignore both.
pub(super) async fn announce_removal(
    managers: &Managers,
    presence: &Presence,
    manager: &ManagerRecord,
    request: v1::RetireRequest,
) {
    let clients = managers.state.clients();
    let client = clients.and_then(|clients| clients.client(manager.member, Some(&manager.address)));
    let Some(mut client) = client else { return };
    let mut other = client.clone();
    let (connected, _) = tokio::join!(
        tokio::time::timeout(REPLY_WITHIN, other.connected(v1::ConnectedRequest::default())),
        tokio::time::timeout(REPLY_WITHIN, client.retire(request)),
    );
    if let Ok(Ok(connected)) = connected {
        let nodes = connected.into_inner().connected.into_iter();
        let nodes: Vec<SpiffeId> = nodes.filter_map(|presence| presence.node.parse().ok()).collect();
        presence.expect(&manager.node, nodes);
    }
}

/// The announcement that this manager is being removed.
pub(crate) struct RemovalNotice {
    managers: Arc<Managers>,
    announced: Notify,
}

impl RemovalNotice {
    pub(crate) fn new(managers: Arc<Managers>) -> RemovalNotice {
        RemovalNotice { managers, announced: Notify::new() }
    }

    /// Records that another manager announced the removal.
    pub(super) fn announced(&self) {
        self.announced.notify_one();
    }

    /// Waits until an announced removal is committed.
    pub(crate) async fn confirmed(&self) {
        loop {
            self.announced.notified().await;
            let announced = Instant::now();
            while announced.elapsed() < COMMITTED_WITHIN {
                if self.managers.poll_own_membership().await.all_say_removed() {
                    return;
                }
                tokio::time::sleep(CHECK_EVERY).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_manager_alone_removes_no_other() {
        let poll = |removed, present| MembershipPoll { removed, present };
        assert!(poll(1, 0).all_say_removed() && poll(2, 0).all_say_removed());
        assert!(!poll(0, 0).all_say_removed() && !poll(1, 1).all_say_removed());
        assert!(poll(1, 1).any_says_removed() && !poll(0, 2).any_says_removed());
    }
}
