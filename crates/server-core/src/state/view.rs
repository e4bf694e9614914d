//! Combines the node states of all managers: which nodes are connected, in use twice, or rejected.
//!
//! A manager that does not answer is left out. Its nodes count as disconnected.

use std::collections::BTreeMap;
use std::sync::Arc;

use certus_ca::store::{StoreError, View};
use certus_ca::{BlockTarget, Outstanding, Usage};
use certus_pki::{Epoch, Sha256, SpiffeId, error_code};
use certus_wire::v1;

use crate::state::copies::Copies;
use crate::state::group::Managers;
use crate::state::poll::ManagerPoll;
pub use crate::state::presence::Connected;
use crate::state::presence::{MOVES_WITHIN, Presence};
use crate::state::rejected_nodes::RejectedNodes;
use crate::state::replicated_state::StateError;
use crate::state::survey::Survey;

/// A manager's last Raft message may follow the notice of its stop by this much. Contacts are in whole seconds.
const LAST_MESSAGE_SECS: i64 = 1;

/// The node states of all managers that answer.
pub struct Seen {
    pub connected: Connected,
    /// Identities that several installations use.
    pub copied: BTreeMap<String, v1::Copied>,
    /// Nodes that call, are not connected anywhere, and whose certificates are rejected.
    pub refused: BTreeMap<String, v1::RefusedNode>,
    /// The generation of the cluster.
    pub generation: u64,
    /// True if every manager has answered.
    pub(crate) is_complete: bool,
    /// The managers that have not.
    pub silent: Vec<SpiffeId>,
}

/// Combines what this manager knows of nodes with what the others know.
pub struct ClusterView {
    pub managers: Arc<Managers>,
    pub presence: Arc<Presence>,
    pub copies: Arc<Copies>,
    pub rejected_nodes: Arc<RejectedNodes>,
    /// By the epoch and the part without certificates, so that a revocation or a confirmation shows at once.
    pub outstanding: Survey<(Epoch, Outstanding), Outstanding>,
}

impl ClusterView {
    /// Returns the nodes that hold a watch stream at any manager that answers.
    pub async fn connected_everywhere(&self) -> Connected {
        self.seen_everywhere().await.connected
    }

    /// Returns whether a node is connected; `None` if a manager that did not answer may have it.
    pub async fn is_connected(&self, node: &SpiffeId) -> Result<Option<bool>, StateError> {
        let (seen, poll) = tokio::join!(self.seen_everywhere(), self.managers.poll());
        if seen.connected.contains_key(node) {
            return Ok(Some(true));
        }
        let poll = poll?;
        let is_one_slow = poll.present.iter().any(|manager| seen.silent.contains(&manager.node));
        Ok((!is_one_slow && !self.has_lost_manager(&poll)).then_some(false))
    }

    /// Returns true if a manager fell silent so recently that its nodes may not have connected to another one yet. One that
    /// named its nodes when it stopped does not count, unless it has run again since.
    pub fn has_lost_manager(&self, poll: &ManagerPoll) -> bool {
        let now = self.managers.state.now();
        poll.away.iter().any(|away| {
            let Some(last) = away.last_contact else { return false };
            let stopped = self.presence.manager_stopped_at(&away.node);
            now.secs_since(last) < MOVES_WITHIN.as_secs().cast_signed()
                && stopped.is_none_or(|stopped| last.secs_since(stopped) > LAST_MESSAGE_SECS)
        })
    }

    /// Returns what other programs use. Only an unfinished rotation needs that, so otherwise no manager is asked.
    pub async fn usage(&self) -> Result<Usage, StateError> {
        if !self.is_rotating()? {
            return Ok(Usage::default());
        }
        let connected = self.connected_everywhere().await;
        self.managers.state.read(|view| usage_of(view, &connected))
    }

    /// Returns the unfinished work, for display. Only an unfinished rotation needs the `connected` nodes.
    pub fn outstanding(&self, connected: &Connected) -> Result<Arc<Outstanding>, StateError> {
        let now = self.managers.state.now();
        self.managers.state.scan(|view| {
            let found = Outstanding::without_certs(view, now)?;
            self.outstanding.get(view, (certus_ca::epoch(view)?, found.clone()), |view| {
                let usage = found.finish_at.map(|_| usage_of(view, connected)).transpose()?;
                found.with_certs(view, &usage.unwrap_or_default(), now)
            })
        })
    }

    /// Returns true if a rotation of the root is unfinished.
    pub(crate) fn is_rotating(&self) -> Result<bool, StateError> {
        let rotation = self.managers.state.read(|view| certus_ca::root_rotation(view))?;
        Ok(rotation.is_some_and(|rotation| rotation.replaced.is_some()))
    }

    /// Returns the connected nodes, the identities in use twice and the rejected nodes of all managers that
    /// answer.
    pub async fn seen_everywhere(&self) -> Seen {
        let (answered, elsewhere): (Vec<_>, Vec<_>) =
            self.managers.connected_elsewhere().await.into_iter().unzip();
        let silent = self.managers.others().into_iter().filter(|manager| !answered.contains(&manager.member));
        let silent = Vec::from_iter(silent.map(|manager| manager.node));
        let mut copied: BTreeMap<String, v1::Copied> = BTreeMap::new();
        let copied_elsewhere = elsewhere.iter().flat_map(|list| list.copied.iter().cloned());
        for found in self.copies.copied().into_iter().chain(copied_elsewhere) {
            // Keep the earliest finding, which has the right start time.
            let known = copied.get(&found.node).is_some_and(|known| known.since <= found.since);
            if !known {
                copied.insert(found.node.clone(), found);
            }
        }
        let refused_elsewhere = elsewhere.iter().flat_map(|list| &list.refused).cloned();
        let refused =
            self.rejected_nodes.list(self.managers.state.now()).into_iter().chain(refused_elsewhere);
        let mut refused: BTreeMap<String, v1::RefusedNode> =
            refused.map(|refused| (refused.node.clone(), refused)).collect();
        let mut connected = self.presence.by_identity();
        for presence in elsewhere.into_iter().flat_map(|list| list.connected) {
            let Ok(node) = presence.node.parse::<SpiffeId>() else { continue };
            // A node that moves is connected to two managers for a moment. The newer stream counts.
            let newer = connected.get(&node).is_none_or(|known| known.since <= presence.since);
            if newer {
                connected.insert(node.into(), presence.into());
            }
        }
        if !answered.is_empty() {
            self.presence.came_back(&connected);
        }
        // A connected node is not rejected: another caller showed a bad certificate in its name.
        refused.retain(|node, _| !node.parse::<SpiffeId>().is_ok_and(|node| connected.contains_key(&node)));
        // A node that a restore has lost, and that was blocked since, must not be advised for approval.
        let is_blocked = |node| {
            matches!(
                self.managers.state.read(|view| certus_ca::block(view, &BlockTarget::Id(node))),
                Ok(Some(_))
            )
        };
        let is_lost = |why: &v1::Explanation| why.code == u32::from(error_code::UNKNOWN_NODE.number());
        refused.retain(|node, one| {
            !(one.why.as_ref().is_some_and(is_lost) && node.parse().is_ok_and(is_blocked))
        });
        // If the state cannot be read, the caller's own read fails.
        let generation =
            self.managers.state.read(|view| certus_ca::epoch(view)).unwrap_or_default().generation;
        Seen { connected, copied, refused, generation, is_complete: silent.is_empty(), silent }
    }
}

/// Returns what the programs of the `connected` workers use.
pub fn usage_of(view: &dyn View, connected: &Connected) -> Result<Usage, StoreError> {
    let signing = certus_ca::signing_root(view)?;
    let mut usage = Usage::default();
    for (node, presence) in connected {
        let node: &SpiffeId = node;
        if signing.as_ref().is_some_and(|root| programs_lack_root(presence, &root.key_hash)) {
            usage.without_root.insert(node.clone());
        }
        if let Some(report) = presence.dependents.as_ref().filter(|report| report.is_complete) {
            let certs = report.certs.iter().chain(&report.served);
            let certs = certs.filter_map(|cert| certus_wire::cert_id(Some(cert)).ok());
            usage.reported.insert(node.clone(), certs.collect());
        }
    }
    Ok(usage)
}

/// Returns the first failures of programs and workloads that a worker reports.
pub fn failures_of(worker: &Arc<v1::Presence>) -> impl Iterator<Item = v1::ProgramFailure> {
    let all = worker.dependents.iter().flat_map(|report| &report.failures);
    all.map(|failure| v1::ProgramFailure { node: worker.node.clone(), ..failure.clone() })
}

/// Returns true if a worker reports that one of its programs does not have the root with this key.
pub fn programs_lack_root(presence: &v1::Presence, root: &Sha256) -> bool {
    let kept = presence.dependents.as_ref().filter(|kept| kept.has_roots);
    kept.is_some_and(|kept| kept.roots.iter().all(|own| own != root.as_bytes()))
}
