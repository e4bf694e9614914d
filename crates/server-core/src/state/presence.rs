//! The nodes that hold a watch stream at this manager, and the epoch that each enforces.
//!
//! Local to this manager: never replicated, and empty at the start.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use certus_pki::{Epoch, Peer, Sha256, SpiffeId, UnixTime};
use certus_wire::{epoch_to_wire, v1};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

/// The length to which the version of a node is truncated.
const VERSION_CHARS_MAX: usize = 32;
/// How many recent epochs keep their [`Commit`] record. A command may still be waiting for one of them.
const COMMITS_MAX: usize = 256;
/// How many nodes' disconnection times are kept. The oldest is dropped first.
const DEPARTED_MAX: usize = 100_000;
/// How long a node that renewed or disconnected has to reconnect before it counts as gone.
const RECONNECTED_WITHIN: Duration = Duration::from_secs(1);
/// How long a node of a removed or silent manager has to connect to another manager. The node notices the silence
/// after half of this time, and then tries the others.
pub(crate) const MOVES_WITHIN: Duration = Duration::from_secs(60);
/// The number of roots in a report: more than a cluster trusts at once.
const ROOTS_MAX: usize = 4;
/// The number of CRLs in a report: nine managers with their current, next and former issuers have far fewer.
const LISTS_MAX: usize = 512;
/// The number of certificates in each part of a report: one for each program and each workload, and as many former ones.
const CERTS_MAX: usize = 4 * certus_pki::defaults::PROGRAMS_MAX;

/// Nodes that hold a watch stream, with their last reports. Most requests of operators take a copy, which shares the
/// entries.
pub type Connected = BTreeMap<Arc<SpiffeId>, Arc<v1::Presence>>;

/// The connected nodes.
pub struct Presence {
    state: Mutex<State>,
    changed: watch::Sender<u64>,
}

#[derive(Default)]
struct State {
    /// The number of the newest watch stream.
    last_stream: u64,
    /// This manager cuts no connection before this time.
    cuts_delayed_until: Option<Instant>,
    streams: HashMap<Arc<SpiffeId>, Stream>,
    /// The nodes of `streams`.
    connected: Connected,
    /// True if `streams` has newer epochs than `connected`. Copying them later keeps each report cheap while a change spreads.
    has_newer_epochs: bool,
    /// The number of connected nodes that enforce each epoch, so that a waiting command need not read every node.
    nodes_by_epoch: BTreeMap<Epoch, usize>,
    departed: HashMap<SpiffeId, UnixTime>,
    /// Nodes that disconnected or renewed during the last [`RECONNECTED_WITHIN`], oldest first.
    reconnecting: VecDeque<(Instant, SpiffeId)>,
    commits: BTreeMap<Epoch, Commit>,
    /// Nodes of removed and stopped managers, and of distrusted issuers: their manager, and since when they are expected back.
    moving: BTreeMap<SpiffeId, (SpiffeId, Instant)>,
    /// When other managers last stopped in an orderly way. Their nodes were added to `moving` then.
    stopped: HashMap<SpiffeId, UnixTime>,
}

impl State {
    /// Changes the entry of `node`, unless it has a newer stream.
    fn update(&mut self, node: &SpiffeId, stream: u64, change: impl FnOnce(&mut v1::Presence)) {
        if self.is_current(node, stream)
            && let Some(presence) = self.connected.get_mut(node)
        {
            change(Arc::make_mut(presence));
        }
    }

    fn is_current(&self, node: &SpiffeId, stream: u64) -> bool {
        self.streams.get(node).is_some_and(|known| known.number == stream)
    }

    fn count_node_at(&mut self, epoch: Epoch) {
        *self.nodes_by_epoch.entry(epoch).or_default() += 1;
    }

    fn uncount_node_at(&mut self, epoch: Epoch) {
        if let Some(count) = self.nodes_by_epoch.get_mut(&epoch) {
            *count -= 1;
            if *count == 0 {
                self.nodes_by_epoch.remove(&epoch);
            }
        }
    }

    fn expect_reconnect(&mut self, node: &SpiffeId) {
        while self.reconnecting.front().is_some_and(|(left_at, _)| left_at.elapsed() >= RECONNECTED_WITHIN) {
            self.reconnecting.pop_front();
        }
        self.reconnecting.push_back((Instant::now(), node.clone()));
    }

    fn all_enforce(&self, epoch: Epoch) -> bool {
        let ends = [self.nodes_by_epoch.first_key_value(), self.nodes_by_epoch.last_key_value()];
        ends.into_iter().flatten().all(|(enforced, _)| includes(*enforced, epoch))
    }

    /// Returns the deadline for the nodes that were reconnecting at `commit`. A node that disconnected later
    /// had received the change, and may have disconnected because of it.
    fn reconnect_deadline(&self, commit: Instant) -> Option<Instant> {
        let is_away =
            |(left_at, node): &&(Instant, SpiffeId)| *left_at <= commit && !self.streams.contains_key(node);
        let (left_at, _) = self.reconnecting.iter().rev().find(is_away)?;
        Some(*left_at + RECONNECTED_WITHIN).filter(|deadline| *deadline > Instant::now())
    }
}

/// Returns true if a node that reports `enforced` has the change of `epoch`. A node in a later generation
/// never has it, because it ignores these managers.
fn includes(enforced: Epoch, epoch: Epoch) -> bool {
    enforced.generation == epoch.generation && enforced.revision >= epoch.revision
}

/// The watch stream of a node.
struct Stream {
    number: u64,
    enforced: Epoch,
}

/// The enforcement of a change of trust since its commit.
#[derive(Clone, Copy, Debug)]
struct Commit {
    at: Instant,
    cut: u32,
    last_cut: Option<Duration>,
    last_report: Option<Duration>,
}

/// The enforcement of an epoch by the connected nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Enforcement {
    /// Connected nodes that enforce it.
    pub enforced: usize,
    /// Connected nodes that have not reported it yet.
    pub pending: Vec<SpiffeId>,
    /// Live connections that were cut for it.
    pub cut: u32,
    /// From the commit to the last report of a cut.
    pub cut_after: Option<Duration>,
    /// From the commit to the last report.
    pub took: Option<Duration>,
}

impl Presence {
    /// Creates the state with no connected node.
    pub fn new() -> Presence {
        Presence { state: Mutex::default(), changed: watch::Sender::new(0) }
    }

    /// Delays cutting connections at this manager, so that a caller that removes itself still gets the
    /// response. Calls are still authorised against the replicated state, and watch streams get the change at
    /// once.
    pub fn delay_cuts(&self, delay: Duration) {
        self.lock().cuts_delayed_until = Some(Instant::now() + delay);
    }

    /// Waits until the delay of `delay_cuts` is over.
    pub(crate) async fn cuts_allowed(&self) {
        let until = self.lock().cuts_delayed_until.take();
        if let Some(until) = until {
            tokio::time::sleep_until(until.into()).await;
        }
    }

    /// Registers a node's new watch stream, which replaces an older stream of the same node. Returns the
    /// stream's number.
    pub fn arrived(&self, node: &SpiffeId, since: UnixTime, enforced: Epoch) -> u64 {
        let presence = v1::Presence {
            node: node.to_string(),
            since: since.secs(),
            enforced: Some(epoch_to_wire(enforced)),
            // Managers of 0.1.0 read these.
            follows_roots: true,
            follows_company: true,
            reports_in_force: true,
            ..v1::Presence::default()
        };
        let mut state = self.lock();
        state.last_stream += 1;
        let stream = state.last_stream;
        state.departed.remove(node);
        state.moving.remove(node);
        let node = Arc::new(node.clone());
        state.connected.insert(node.clone(), Arc::new(presence));
        let replaced = state.streams.insert(node, Stream { number: stream, enforced });
        replaced.into_iter().for_each(|replaced| state.uncount_node_at(replaced.enforced));
        state.count_node_at(enforced);
        self.notify(state);
        stream
    }

    /// Records the certificate with which a node has opened its stream.
    pub fn authenticated(&self, node: &SpiffeId, stream: u64, peer: &Peer, version: &str) {
        self.lock().update(node, stream, |presence| {
            presence.serial_end = certus_wire::traffic::serial_end(&peer.cert.serial);
            presence.not_after = peer.not_after.secs();
            presence.version = certus_pki::escape::shorten(
                if version.is_empty() { "0.1.0" } else { version },
                VERSION_CHARS_MAX,
            );
        });
    }

    /// Unregisters a node's stream. Does nothing if the node has a newer stream. `expected_by` is this manager if the node
    /// has only left to renew.
    pub fn left(&self, node: &SpiffeId, stream: u64, at: UnixTime, expected_by: Option<&SpiffeId>) {
        let mut state = self.lock();
        if state.is_current(node, stream) {
            state.moving.extend(expected_by.map(|manager| (node.clone(), (manager.clone(), Instant::now()))));
            state.connected.remove(node);
            let gone = state.streams.remove(node);
            gone.into_iter().for_each(|gone| state.uncount_node_at(gone.enforced));
            state.departed.insert(node.clone(), at);
            state.expect_reconnect(node);
            if state.departed.len() > DEPARTED_MAX {
                let oldest = state.departed.iter().min_by_key(|(_, at)| **at).map(|(node, _)| node.clone());
                oldest.map(|node| state.departed.remove(&node));
            }
        }
        self.notify(state);
    }

    /// Records that a worker renewed. The worker opens a stream next, even if it had none.
    pub fn renewed(&self, node: &SpiffeId) {
        self.lock().expect_reconnect(node);
    }

    /// Records that a change of trust was committed just now.
    pub fn committed(&self, epoch: Epoch) {
        let mut state = self.lock();
        let now = Instant::now();
        let fresh = Commit { at: now, cut: 0, last_cut: None, last_report: None };
        state.commits.entry(epoch).or_insert(fresh);
        if state.commits.len() > COMMITS_MAX {
            state.commits.pop_first();
        }
    }

    /// Records the connections that this manager itself cut when it applied `epoch`.
    pub(crate) fn cut_here(&self, epoch: Epoch, cut: u32) {
        let mut state = self.lock();
        if let Some(commit) = state.commits.get_mut(&epoch).filter(|_| cut > 0) {
            commit.cut = commit.cut.saturating_add(cut);
            commit.last_cut = Some(commit.at.elapsed());
        }
    }

    /// Records a node's report: the epoch that it enforces, and the number of connections that it cut for it.
    pub fn reported(&self, node: &SpiffeId, stream: u64, enforced: Epoch, cut: u32) {
        let mut state = self.lock();
        let Some(connected) = state.streams.get_mut(node).filter(|one| one.number == stream) else { return };
        let before = connected.enforced;
        let after = before.max(enforced);
        connected.enforced = after;
        if after != before {
            state.uncount_node_at(before);
            state.count_node_at(after);
            state.has_newer_epochs = true;
        }
        for (_, commit) in
            state.commits.range_mut(..=enforced).rev().take_while(|(epoch, _)| **epoch > before)
        {
            let elapsed = commit.at.elapsed();
            commit.last_report = Some(elapsed);
            // The node reports this number, so it must not cause an overflow.
            commit.cut = commit.cut.saturating_add(cut);
            if cut > 0 {
                commit.last_cut = Some(elapsed);
            }
        }
        // Commands wait for a node's generation, or for the last node of an epoch.
        if after.generation != before.generation || !state.nodes_by_epoch.contains_key(&before) {
            self.notify(state);
        }
    }

    /// Records a worker's report about its programs and workloads. The worker
    /// chooses the texts, so they are bounded and made printable.
    pub fn dependents_reported(&self, node: &SpiffeId, stream: u64, mut report: v1::Dependents) {
        for certs in [&mut report.certs, &mut report.served] {
            let valid = certs.iter().take(CERTS_MAX).filter_map(|cert| certus_wire::cert_id(Some(cert)).ok());
            *certs = valid.map(certus_wire::cert_id_to_wire).collect();
        }
        for lists in [&mut report.lists, &mut report.failing_lists] {
            *lists = lists
                .drain(..)
                .take(LISTS_MAX)
                .filter(|key_id| key_id.len() <= size_of::<Sha256>())
                .collect();
            lists.shrink_to_fit();
        }
        report.roots.truncate(ROOTS_MAX);
        report.roots.retain(|root| root.len() == size_of::<Sha256>());
        report.failures.truncate(certus_wire::FAILURES_AT_ONCE);
        report.failures.iter_mut().for_each(certus_wire::status::bound_failure);
        self.lock().update(node, stream, |presence| presence.dependents = Some(report));
    }

    /// Records the port at which a node serves its metrics.
    pub fn metrics_reported(&self, node: &SpiffeId, stream: u64, port: v1::MetricsPort) {
        self.lock().update(node, stream, |presence| presence.metrics = Some(port));
    }

    /// Records a node's report of its gaps, if there is one.
    pub fn gaps_reported(&self, node: &SpiffeId, stream: u64, gaps: Option<v1::Gaps>) {
        let Some(mut gaps) = gaps else { return };
        certus_wire::traffic::bound_gaps(&mut gaps);
        self.lock().update(node, stream, |presence| presence.gaps = Some(gaps));
    }

    /// Returns which connected nodes enforce `epoch`.
    pub(crate) fn enforcement(&self, epoch: Epoch) -> Enforcement {
        let state = self.lock();
        let mut pending: Vec<SpiffeId> = state
            .streams
            .iter()
            .filter(|(_, connected)| !includes(connected.enforced, epoch))
            .map(|(node, _)| SpiffeId::clone(node))
            .collect();
        pending.sort();
        let commit = state.commits.get(&epoch);
        Enforcement {
            enforced: state.connected.len() - pending.len(),
            pending,
            cut: commit.map_or(0, |commit| commit.cut),
            cut_after: commit.and_then(|commit| commit.last_cut),
            took: commit.and_then(|commit| commit.last_report),
        }
    }

    /// Waits until `node` is connected and has reached `generation`, for `timeout` at most.
    pub async fn wait_reached(&self, node: &SpiffeId, generation: u64, timeout: Duration) {
        let mut changes = self.changed.subscribe();
        let has_reached =
            || self.lock().streams.get(node).is_some_and(|one| generation <= one.enforced.generation);
        let reached = async { while !has_reached() && changes.changed().await.is_ok() {} };
        let _ = tokio::time::timeout(timeout, reached).await;
    }

    /// Waits until every connected node enforces `epoch`, for `timeout` at most. Includes nodes that were
    /// reconnecting when it was committed.
    pub async fn wait_enforced(&self, epoch: Epoch, timeout: Duration) -> Enforcement {
        let mut changes = self.changed.subscribe();
        let commit = self.lock().commits.get(&epoch).map_or_else(Instant::now, |commit| commit.at);
        let settled = async {
            loop {
                let (all_enforce, deadline) = {
                    let state = self.lock();
                    (state.all_enforce(epoch), state.reconnect_deadline(commit))
                };
                let deadline = match (all_enforce, deadline) {
                    (true, None) => return,
                    (true, Some(deadline)) => Some(deadline),
                    (false, _) => None,
                };
                tokio::select! {
                    changed = changes.changed() => if changed.is_err() { return },
                    () = tokio::time::sleep_until(deadline.unwrap_or(commit).into()),
                        if deadline.is_some() => {}
                }
            }
        };
        let _ = tokio::time::timeout(timeout, settled).await;
        self.enforcement(epoch)
    }

    /// Records that `nodes` must move to another manager, because `manager` stops or is being removed.
    pub fn expect(&self, manager: &SpiffeId, nodes: Vec<SpiffeId>) {
        let mut state = self.lock();
        let now = Instant::now();
        let nodes = nodes.into_iter().filter(|node| !state.connected.contains_key(node));
        let nodes: Vec<SpiffeId> = nodes.take(DEPARTED_MAX).collect();
        state.moving.extend(nodes.into_iter().map(|node| (node, (manager.clone(), now))));
    }

    /// Records that `nodes` have connected to another manager. A late message of their former one means nothing.
    pub fn arrived_at(&self, manager: &SpiffeId, nodes: &[v1::Presence]) {
        let mut state = self.lock();
        for node in nodes.iter().filter_map(|present| present.node.parse::<SpiffeId>().ok()) {
            if state.moving.get(&node).is_some_and(|(former, _)| former != manager) {
                state.moving.remove(&node);
            }
        }
    }

    /// Records that another manager has named its nodes and stops.
    pub fn manager_stopped(&self, manager: SpiffeId, at: UnixTime) {
        self.lock().stopped.insert(manager, at);
    }

    /// Returns the time at which `manager` last named its nodes and stopped.
    pub(crate) fn manager_stopped_at(&self, manager: &SpiffeId) -> Option<UnixTime> {
        self.lock().stopped.get(manager).copied()
    }

    /// Returns the expected nodes that have not connected to this manager.
    pub fn moving(&self) -> Vec<SpiffeId> {
        let mut state = self.lock();
        state.moving.retain(|_, (_, since)| since.elapsed() < MOVES_WITHIN);
        state.moving.keys().cloned().collect()
    }

    /// Returns every connected node, with the time of its connection and the epoch that it enforces.
    pub fn connected(&self) -> Vec<v1::Presence> {
        self.by_identity().into_values().map(Arc::unwrap_or_clone).collect()
    }

    /// Returns the connected nodes by their identities.
    pub(crate) fn by_identity(&self) -> Connected {
        let State { streams, connected, has_newer_epochs, .. } = &mut *self.lock();
        if std::mem::take(has_newer_epochs) {
            for (node, presence) in connected.iter_mut() {
                let enforced = streams.get(node).map(|stream| epoch_to_wire(stream.enforced));
                if presence.enforced != enforced {
                    Arc::make_mut(presence).enforced = enforced;
                }
            }
        }
        connected.clone()
    }

    /// Returns the number of connected nodes.
    pub fn count(&self) -> usize {
        self.lock().connected.len()
    }

    /// Returns the time at which `node` disconnected, if it was connected here.
    pub fn departed_at(&self, node: &SpiffeId) -> Option<UnixTime> {
        self.lock().departed.get(node).copied()
    }

    /// Forgets the departures of the nodes that have `connected` to another manager since.
    pub(crate) fn came_back(&self, connected: &Connected) {
        self.lock().departed.retain(|node, at| connected.get(node).is_none_or(|one| one.since < at.secs()));
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn notify(&self, state: MutexGuard<'_, State>) {
        drop(state);
        self.changed.send_modify(|count| *count += 1);
    }
}

impl Default for Presence {
    fn default() -> Presence {
        Presence::new()
    }
}
