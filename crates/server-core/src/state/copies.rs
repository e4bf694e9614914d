//! Finds identities that several installations use at the same time: a cloned machine, or a copied data
//! directory.
//!
//! An installation counts only while its stream answers liveness probes. A stream that a restarted machine
//! left behind does not, so restarts and upgrades are not reported.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use certus_pki::{SpiffeId, UnixTime};
use certus_wire::v1;
use futures_util::future::join_all;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};
use tracing::{info, warn};

use crate::state::group::Managers;

/// The timeout of a liveness probe, which a node answers at once.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Nodes that connect within this are checked together: all nodes of a stopped manager move at once.
const BATCH_DELAY: Duration = Duration::from_secs(1);
/// Nodes checked in one pass; the next pass checks the next.
const NODES_AT_ONCE: usize = 1_000;
/// How often to check whether an identity is still in use twice.
const CHECK_AGAIN: Duration = Duration::from_secs(10);
/// Managers send each other a request every two seconds. One that was silent for this long is gone.
const MANAGER_GONE: Duration = Duration::from_secs(15);
/// The number of installations that are remembered for one manager. Two already mean a clone.
const CALLERS_MAX: usize = 4;

/// The installations and addresses that use each identity, as far as this manager knows them.
pub struct Copies {
    state: Mutex<State>,
    /// Incremented by every sign of life.
    signs_of_life: watch::Sender<u64>,
    arrived: Notify,
}

#[derive(Default)]
struct State {
    streams: HashMap<SpiffeId, Vec<Stream>>,
    /// Nodes to be checked.
    arrived: BTreeSet<SpiffeId>,
    managers: HashMap<SpiffeId, Vec<Calls>>,
    found: BTreeMap<SpiffeId, Duplicate>,
}

/// A watch stream of a node that identifies its installation.
struct Stream {
    number: u64,
    installation: Vec<u8>,
    address: SocketAddr,
    last_sign: Instant,
    request: Arc<Notify>,
}

/// The calls of one installation of a manager.
struct Calls {
    installation: Vec<u8>,
    address: SocketAddr,
    first: Instant,
    last: Instant,
}

struct Duplicate {
    addresses: Vec<String>,
    since: UnixTime,
}

/// The installations that just answered a liveness probe, with their addresses.
type Alive = BTreeMap<Vec<u8>, String>;

impl Default for Copies {
    fn default() -> Copies {
        Copies { state: Mutex::default(), signs_of_life: watch::Sender::new(0), arrived: Notify::new() }
    }
}

impl Copies {
    /// Registers the stream `number` of a node. The stream must send a liveness probe when the returned
    /// handle is notified.
    pub fn opened(
        &self,
        node: &SpiffeId,
        number: u64,
        installation: &[u8],
        address: SocketAddr,
    ) -> Arc<Notify> {
        let request = Arc::new(Notify::new());
        if !installation.is_empty() {
            let installation = installation.to_vec();
            let last_sign = Instant::now();
            let stream = Stream { number, installation, address, last_sign, request: request.clone() };
            let mut state = self.lock();
            state.streams.entry(node.clone()).or_default().push(stream);
            state.arrived.insert(node.clone());
            self.arrived.notify_one();
        }
        request
    }

    /// Notes that a node reported on its stream, so it is alive.
    pub fn sign_of_life(&self, node: &SpiffeId, number: u64) {
        let mut state = self.lock();
        let stream =
            state.streams.get_mut(node).and_then(|all| all.iter_mut().find(|one| one.number == number));
        if let Some(stream) = stream {
            stream.last_sign = Instant::now();
            drop(state);
            self.signs_of_life.send_modify(|count| *count += 1);
        }
    }

    /// Unregisters a node's stream.
    pub fn closed(&self, node: &SpiffeId, number: u64) {
        let mut state = self.lock();
        if let Some(streams) = state.streams.get_mut(node) {
            streams.retain(|stream| stream.number != number);
            if streams.is_empty() {
                state.streams.remove(node);
            }
        }
    }

    /// Notes a call of another manager. If calls of two installations alternate, one is a clone of the other.
    pub fn manager_called(
        &self,
        manager: &SpiffeId,
        installation: &[u8],
        address: SocketAddr,
        now: UnixTime,
    ) {
        if installation.is_empty() {
            return;
        }
        let mut state = self.lock();
        let all = state.managers.entry(manager.clone()).or_default();
        all.retain(|calls| calls.last.elapsed() < MANAGER_GONE);
        let last = Instant::now();
        if let Some(calls) = all.iter_mut().find(|calls| calls.installation == installation) {
            calls.last = last;
            calls.address = address;
        } else if all.len() < CALLERS_MAX {
            all.push(Calls { installation: installation.to_vec(), address, first: last, last });
        }
        let twice =
            all.iter().any(|one| all.iter().any(|other| one.first < other.first && other.first < one.last));
        let addresses =
            if twice { all.iter().map(|calls| calls.address.to_string()).collect() } else { Vec::new() };
        record_duplicate(&mut state, manager, addresses, now);
    }

    /// Returns the identities that are in use twice.
    pub fn copied(&self) -> Vec<v1::Copied> {
        let copied = |(node, found): (&SpiffeId, &Duplicate)| v1::Copied {
            node: node.to_string(),
            addresses: found.addresses.clone(),
            since: found.since.secs(),
        };
        self.lock().found.iter().map(copied).collect()
    }

    /// Returns the installations of `node` that watch here and answer a liveness probe now.
    async fn alive(&self, node: &SpiffeId) -> Alive {
        let begin = Instant::now();
        let mut signs_of_life = self.signs_of_life.subscribe();
        for stream in self.lock().streams.get(node).into_iter().flatten() {
            stream.request.notify_one();
        }
        let answered = async {
            loop {
                let silent = {
                    let state = self.lock();
                    state.streams.get(node).is_some_and(|all| all.iter().any(|one| one.last_sign < begin))
                };
                if !silent || signs_of_life.changed().await.is_err() {
                    return;
                }
            }
        };
        let _ = tokio::time::timeout(PROBE_TIMEOUT, answered).await;
        let state = self.lock();
        let alive = state.streams.get(node).into_iter().flatten().filter(|stream| stream.last_sign >= begin);
        alive.map(|stream| (stream.installation.clone(), stream.address.to_string())).collect()
    }

    /// Returns the nodes to check next: those that connected, and those found in use twice.
    fn due(&self) -> Vec<SpiffeId> {
        let mut state = self.lock();
        state.managers.retain(|_, all| all.iter().any(|calls| calls.last.elapsed() < MANAGER_GONE));
        let gone: Vec<SpiffeId> = state.found.keys().filter(|node| !state.is_known(node)).cloned().collect();
        for node in gone {
            state.found.remove(&node);
        }
        let again: Vec<SpiffeId> = state.found.keys().cloned().collect();
        state.arrived.extend(again);
        let mut due = Vec::new();
        while due.len() < NODES_AT_ONCE
            && let Some(node) = state.arrived.pop_first()
        {
            due.push(node);
        }
        due.retain(|node| state.streams.contains_key(node));
        due
    }

    /// Returns the installations of `node` that hold a watch stream here, alive or not.
    fn installations(&self, node: &SpiffeId) -> BTreeSet<Vec<u8>> {
        let state = self.lock();
        state.streams.get(node).into_iter().flatten().map(|stream| stream.installation.clone()).collect()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl State {
    fn is_known(&self, node: &SpiffeId) -> bool {
        self.streams.contains_key(node) || self.managers.contains_key(node)
    }
}

/// Notes the addresses that use `node`, if there are several. Logs when that begins and ends.
fn record_duplicate(state: &mut State, node: &SpiffeId, addresses: Vec<String>, now: UnixTime) {
    if addresses.len() < 2 {
        if state.found.remove(node).is_some() {
            info!(%node, "the identity is not in use twice any more");
        }
        return;
    }
    match state.found.get_mut(node) {
        Some(found) => found.addresses = addresses,
        None => {
            warn!(%node, from = addresses.join(", "),
                hint = "stop the one that is the copy, and give it an identity of its own",
                "an identity is in use twice: its data directory or its machine was copied");
            state.found.insert(node.clone(), Duplicate { addresses, since: now });
        }
    }
}

impl Copies {
    /// Checks every node that connects; runs until the manager stops.
    pub async fn watch(&self, managers: &Managers) {
        loop {
            let _ = tokio::time::timeout(CHECK_AGAIN, self.arrived.notified()).await;
            tokio::time::sleep(BATCH_DELAY).await;
            let due = self.due();
            if !due.is_empty() {
                self.check(due, managers).await;
            }
        }
    }

    async fn check(&self, nodes: Vec<SpiffeId>, managers: &Managers) {
        let mut elsewhere = self.alive_elsewhere(&nodes, managers).await;
        let checked = nodes.into_iter().map(|node| {
            let mut alive = elsewhere.remove(&node).unwrap_or_default();
            async move {
                let mut installations = self.installations(&node);
                installations.extend(alive.keys().cloned());
                // Only a node with two installations is probed.
                if installations.len() > 1 {
                    alive.extend(self.alive(&node).await);
                }
                let addresses = if alive.len() > 1 { alive.into_values().collect() } else { Vec::new() };
                record_duplicate(&mut self.lock(), &node, addresses, managers.state.now());
            }
        });
        join_all(checked).await;
    }

    /// Returns the installations of these nodes that watch at other managers, and not at this manager.
    async fn alive_elsewhere(&self, nodes: &[SpiffeId], managers: &Managers) -> HashMap<SpiffeId, Alive> {
        let here = nodes.iter().flat_map(|node| {
            let installations = self.installations(node).into_iter();
            installations.map(|installation| v1::Presence {
                node: node.to_string(),
                installation,
                ..v1::Presence::default()
            })
        });
        let here: Vec<v1::Presence> = here.collect();
        let mut alive: HashMap<SpiffeId, Alive> = HashMap::new();
        if here.is_empty() {
            return alive;
        }
        for reply in managers.copies_elsewhere(here).await {
            for presence in reply.connected {
                if let Ok(node) = presence.node.parse() {
                    alive.entry(node).or_default().insert(presence.installation, presence.address);
                }
            }
        }
        alive
    }

    /// Returns those of another manager's nodes that watch here from a different installation.
    pub async fn watching_here_too(&self, requested: &[v1::Presence]) -> Vec<v1::Presence> {
        let mut theirs: HashMap<SpiffeId, HashSet<&[u8]>> = HashMap::new();
        for presence in requested {
            if let Ok(node) = presence.node.parse() {
                theirs.entry(node).or_default().insert(&presence.installation);
            }
        }
        let others = theirs.into_iter().map(async |(node, theirs)| {
            let mut alive = Alive::new();
            if self.installations(&node).iter().any(|own| !theirs.contains(&own[..])) {
                alive = self.alive(&node).await;
                alive.retain(|installation, _| !theirs.contains(&installation[..]));
            }
            let node = node.to_string();
            let presence = |(installation, address)| v1::Presence {
                node: node.clone(),
                installation,
                address,
                ..v1::Presence::default()
            };
            alive.into_iter().map(presence).collect::<Vec<_>>()
        });
        join_all(others).await.into_iter().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT: UnixTime = UnixTime::from_secs(1_000);

    fn node(id: &str) -> SpiffeId {
        format!("spiffe://prod/manager/{id}").parse().unwrap()
    }

    fn from(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    #[test]
    fn a_restarted_manager_is_no_copy_and_alternating_installations_are() {
        let copies = Copies::default();
        let call =
            |installation: &[u8], port| copies.manager_called(&node("m1"), installation, from(port), AT);
        // Before and after the machine booted; then a takeover by the same installation.
        for (installation, port) in [(b"a", 1), (b"a", 2), (b"b", 3), (b"b", 4), (b"b", 5)] {
            call(installation, port);
            assert!(copies.copied().is_empty());
        }
        call(b"a", 6);
        let found = copies.copied().remove(0);
        assert_eq!(found.addresses, ["127.0.0.1:6", "127.0.0.1:5"]);
        // A manager that does not identify its installation is ignored.
        copies.manager_called(&node("m2"), b"", from(7), AT);
        assert_eq!(copies.copied().len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_dead_stream_is_ignored() {
        let (copies, a) = (Copies::default(), node("a"));
        let request = copies.opened(&a, 1, b"before", from(1));
        copies.opened(&a, 2, b"after", from(2));
        let answer = async {
            request.notified().await;
            copies.sign_of_life(&a, 2);
        };
        let (alive, ()) = tokio::join!(copies.alive(&a), answer);
        assert_eq!(alive, Alive::from([(b"after".to_vec(), "127.0.0.1:2".to_owned())]));
        copies.closed(&a, 1);
        copies.closed(&a, 2);
        assert!(copies.due().is_empty() && copies.lock().streams.is_empty());
    }
}
