//! Notifies a removed manager. Once it is out of Raft's membership it receives no further entries, not even
//! the one that removes it. The others notify it, and expect its nodes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use certus_ca::ManagerRecord;
use certus_pki::SpiffeId;
use certus_server_core::state::group::Managers;
use certus_server_core::state::group::membership_poll::REPLY_WITHIN;
use certus_server_core::state::presence::Presence;
use certus_wire::v1;
use tokio::sync::Notify;

/// The longest time from the announcement of a removal to its commit.
const COMMITTED_WITHIN: Duration = Duration::from_secs(10);
/// How often a manager checks whether its announced removal is committed.
const CHECK_EVERY: Duration = Duration::from_millis(100);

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
