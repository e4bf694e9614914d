//! Cuts, drains or keeps the connections that a change affects.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::{Affected, Registry};
use crate::connections::connection_info::CutRecord;
use crate::connections::lifecycle::{Action, Change, CutReason};

impl Registry {
    /// Applies the lifecycle rules of its endpoint to each connection. Returns those that were cut.
    pub(super) fn apply_lifecycle(self: &Arc<Self>, affected: Affected) -> Vec<CutRecord> {
        let mut to_cut = Affected::new();
        let mut to_drain: BTreeMap<Duration, Affected> = BTreeMap::new();
        {
            let mut inner = self.inner.lock();
            for (id, reason) in affected {
                let Some(connection) = inner.connections.get(&id) else { continue };
                let action = inner.rules_of(connection).lifecycle.action(reason.change());
                if matches!(reason, CutReason::Peer(_)) && !action.cuts() {
                    match reason.change() {
                        Change::Revocation => _ = inner.kept.insert(id),
                        Change::Expiry => _ = inner.kept_expired.insert(id),
                        Change::Rotation | Change::Policy => {}
                    }
                }
                match action {
                    Action::Keep => {}
                    Action::Cut | Action::Follow => to_cut.push((id, reason)),
                    Action::Drain(grace) => to_drain.entry(grace).or_default().push((id, reason)),
                }
            }
        }
        for (grace, connections) in to_drain {
            match tokio::runtime::Handle::try_current() {
                Ok(runtime) => drop(runtime.spawn(drain(self.clone(), grace, connections))),
                // Without a runtime no task could cut them after the drain.
                Err(_) => to_cut.extend(connections),
            }
        }
        self.cut(to_cut)
    }

    fn cut(&self, mut affected: Affected) -> Vec<CutRecord> {
        // Inner sessions have higher numbers than the connection that carries them. They are closed first, so
        // that each gets its own cut reason.
        affected.sort_by_key(|(id, _)| Reverse(*id));
        // All are removed before any is cut: a task that is woken by a cut may drop other connections of this
        // list, which would then not be reported.
        let removed: Vec<_> = {
            let mut inner = self.inner.lock();
            let removed = affected.into_iter().filter_map(|(id, reason)| Some((inner.remove(id)?, reason)));
            removed.map(|(connection, reason)| (connection.is_listed(), connection, reason)).collect()
        };
        let mut cuts = Vec::with_capacity(removed.len());
        for (is_listed, connection, reason) in removed {
            if !is_listed {
                connection.cut_unreported(reason);
                continue;
            }
            let record = CutRecord {
                connection: connection.id,
                name: connection.name.clone(),
                peer: connection.peer_name(),
                cert: connection.peer.as_ref().map(|peer| peer.peer.cert),
                reason: reason.clone(),
            };
            connection.cut(reason);
            if let Some(report) = self.on_cut.get() {
                report(&record);
            }
            cuts.push(record);
        }
        cuts.reverse();
        cuts
    }
}

/// Asks both ends of each connection to finish, and cuts those that are still open after `grace`. The
/// requests are spread over the first half of `grace`, so that not all peers reconnect at once.
async fn drain(registry: Arc<Registry>, grace: Duration, connections: Affected) {
    // `sleep` and not `sleep_until`: the instant of a very long grace would overflow.
    let end = tokio::time::sleep(grace);
    let count = u32::try_from(connections.len()).unwrap_or(u32::MAX).max(1);
    for (id, _) in &connections {
        let connection = registry.inner.lock().connections.get(id).cloned();
        if let Some(connection) = connection {
            connection.draining.cancel();
            tokio::time::sleep(grace / 2 / count).await;
        }
    }
    end.await;
    registry.cut(connections);
}
