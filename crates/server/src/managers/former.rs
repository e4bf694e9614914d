//! Ends the second cluster that lost managers form if they come back after a restore or a recovery.
//!
//! The restored managers call their addresses, and a lost manager stops. One that was in service at the time of the restore
//! does not: that restore may be a drill. Stopping changes no file.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use certus_ca::{Restore, journal};
use certus_client::api::ask_to_give_way;
use certus_pki::{Diagnostic, SpiffeId, UnixTime, error_code};
use certus_server_core::keys::ManagerDir;
use certus_server_core::state::contact::Contact;
use certus_server_core::state::group::Managers;
use certus_server_core::state::replicated_state::StateError;
use certus_wire::v1;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::warn;

/// The pause between two rounds of calls. A node that is with a lost manager learns of no revocation.
const CALL_EVERY: Duration = Duration::from_secs(3);
/// How long the status names a manager that has given way: it starts again at its next boot.
const NAMED_FOR_SECS: i64 = 86_400;

/// Both sides of this: the lost managers that this one has found, and its own end as a lost one.
pub(crate) struct FormerManagers {
    managers: Arc<Managers>,
    dir: ManagerDir,
    pub(crate) started: Instant,
    /// The time of the last change on record when this manager started.
    last_change: UnixTime,
    /// By address.
    found: Mutex<BTreeMap<String, v1::FormerManager>>,
    /// The time of the restore to which this manager gives way.
    gives_way: watch::Sender<Option<UnixTime>>,
}

impl FormerManagers {
    pub(crate) fn new(managers: Arc<Managers>, dir: ManagerDir) -> FormerManagers {
        let cluster = managers.state.read(|view| certus_ca::cluster_state(view)).ok().flatten();
        let last_change = cluster.map_or(UnixTime::NO_END, |cluster| cluster.last_at);
        let (found, gives_way) = Default::default();
        FormerManagers { managers, dir, started: Instant::now(), last_change, found, gives_way }
    }

    /// Returns the lost managers that run, or have given way lately.
    pub(crate) fn found(&self) -> Vec<v1::FormerManager> {
        self.found.lock().values().cloned().collect()
    }

    /// Calls the lost managers until this one stops.
    pub(crate) async fn watch(&self) {
        let is_on_loopback = self.dir.listen().is_ok_and(|listen| listen.ip().is_loopback());
        let mut was_in_service = false;
        while let Ok(Some((restore, lost))) = self.lost() {
            let (clock, cluster) = (&self.managers.state.clock, &self.managers.own.cluster);
            let mut request = v1::GiveWayRequest {
                generation: restore.generation,
                restored_at: restore.at.secs(),
                proof: Vec::new(),
            };
            let asked = join_all(
                lost.iter().map(|(_, address)| ask_to_give_way(address, cluster, request.clone(), clock)),
            )
            .await;
            let running = lost.iter().zip(asked).filter_map(|(one, reply)| Some((one, reply?)));
            let running: Vec<_> =
                running.filter(|(_, reply)| reply.generation < restore.generation).collect();
            // A drill is the copy of a manager that runs, or is on loopback beside managers that are not.
            let own = self.managers.own.to_string();
            let is_original =
                |reply: &v1::GiveWayReply| reply.node == own && reply.started_at <= request.restored_at;
            was_in_service |= running.iter().any(|((_, address), reply)| {
                reply.was_in_service || is_original(reply) || (is_on_loopback && !is_loopback(address))
            });
            request.proof = self.proof(&request).filter(|_| !was_in_service).unwrap_or_default();
            let now = self.managers.state.now().secs();
            let mut found = self.found.lock().clone();
            found.retain(|address, one| {
                one.has_given_way
                    && now < one.seen_at + NAMED_FOR_SECS
                    && lost.iter().any(|(_, own)| own == address)
            });
            for ((node, address), _) in running {
                let reply = ask_to_give_way(address, cluster, request.clone(), clock).await;
                let has_given_way = reply.is_some_and(|reply| reply.gives_way);
                if self.found.lock().get(address).is_none_or(|known| known.has_given_way != has_given_way) {
                    warn!(%node, address, has_given_way, "a manager from before the restore has answered");
                }
                found.insert(
                    address.clone(),
                    v1::FormerManager {
                        node: node.to_string(),
                        address: address.clone(),
                        seen_at: now,
                        has_given_way,
                    },
                );
            }
            *self.found.lock() = found;
            tokio::time::sleep(CALL_EVERY).await;
        }
        self.found.lock().clear();
    }

    /// Returns the last restore with the managers that all recent ones have left behind; `None` if nobody is to be called.
    fn lost(&self) -> Result<Option<(Restore, Vec<Lost>)>, StateError> {
        let state = &self.managers.state;
        let present = self.managers.present()?;
        state.read(|view| {
            let mut restores = journal::recent_restores(view, state.now())?;
            let mut lost: Vec<_> = restores.iter().flat_map(|restore| restore.former.clone()).collect();
            lost.retain(|(_, address)| present.iter().all(|manager| manager.address != *address));
            lost.sort_by(|one, other| one.1.cmp(&other.1));
            lost.dedup_by(|one, other| one.1 == other.1);
            Ok(restores.pop().filter(|restore| !restore.is_drill).map(|restore| (restore, lost)))
        })
    }

    /// Returns the proof for a request. A manager that was reported as compromised lacks the newest salt.
    fn proof(&self, request: &v1::GiveWayRequest) -> Option<Vec<u8>> {
        let cluster = self.managers.state.read(|view| certus_ca::cluster_state(view)).ok()??;
        let context = [request.generation.to_be_bytes(), request.restored_at.to_be_bytes()].concat();
        Some(
            self.dir
                .cluster_key()
                .ok()?
                .derived_secret("certus give way", &context, cluster.salts())
                .ok()?
                .to_vec(),
        )
    }

    /// Answers the call `Bootstrap/GiveWay`.
    pub(crate) fn answer(
        &self,
        request: &v1::GiveWayRequest,
        contact: &Contact,
    ) -> Result<v1::GiveWayReply, StateError> {
        let generation = self.managers.state.read(|view| certus_ca::epoch(view))?.generation;
        let restored_at = UnixTime::from_secs(request.restored_at);
        let was_in_service = was_in_service(restored_at, self.last_change, contact.unbroken_since());
        let is_proven = |proof: Vec<u8>| {
            aws_lc_rs::constant_time::verify_slices_are_equal(&proof, &request.proof).is_ok()
        };
        let gives_way = generation < request.generation
            && !was_in_service
            && !request.proof.is_empty()
            && self.proof(request).is_some_and(is_proven);
        let started_at =
            self.managers.state.now().secs() - i64::try_from(self.started.elapsed().as_secs()).unwrap_or(0);
        if gives_way {
            self.gives_way.send_replace(Some(restored_at));
        }
        Ok(v1::GiveWayReply {
            node: self.managers.own.to_string(),
            generation,
            was_in_service,
            gives_way,
            started_at,
        })
    }

    /// Waits until this manager gives way, and returns the explanation.
    pub(crate) async fn given_way(&self) -> Diagnostic {
        let restored_at = self.gives_way.subscribe().wait_for(Option::is_some).await.ok().and_then(|at| *at);
        let message = "a restore or recovery has removed this manager from the cluster: it stops, so that its nodes move there";
        Diagnostic::new(error_code::REVOKED, message).fact("restored", restored_at.unwrap_or_default()).hint(
            "if that was a drill or a mistake, stop the restored manager and start this one: its data are \
             unchanged. If not, keep it from starting again (systemctl disable certus-manager), or let it \
             join again",
        )
    }
}

/// A lost manager and its address.
type Lost = (SpiffeId, String);

fn is_loopback(address: &str) -> bool {
    address.starts_with("localhost:")
        || address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback())
}

/// Returns true if a manager was not lost at `restored_at`: it has had a majority ever since, or had recorded a later change
/// before its start.
fn was_in_service(restored_at: UnixTime, last_change: UnixTime, unbroken_since: Option<UnixTime>) -> bool {
    restored_at < last_change || unbroken_since.is_some_and(|since| since <= restored_at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_manager_that_was_lost_gives_way() {
        let at = UnixTime::from_secs;
        for (last_change, unbroken_since, expected, what) in [
            (10, Some(20), true, "it runs beside a drill"),
            (110, Some(120), true, "it was restarted since the drill began"),
            (10, Some(120), false, "it came back with a majority"),
            (10, None, false, "it has no majority"),
        ] {
            assert_eq!(was_in_service(at(100), at(last_change), unbroken_since.map(at)), expected, "{what}");
        }
    }
}
