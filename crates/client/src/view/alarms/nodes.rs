//! The alarms about nodes: one for each condition that the judgement finds in the lists of a status.

use std::collections::BTreeMap;

use certus_pki::{Diagnostic, error_code};
use certus_wire::v1;

use super::{Found, Kind, explained, own, sentence, with_names};
use crate::view::format::{at, clock_time, named, role, short_node};
use crate::view::gaps;
use crate::view::judgement::{Certificate, Contact, Node, NodeState};
use crate::view::node::program_fault;
use crate::view::node_state::{ahead, refusal_advice, with_gaps};

/// The most nodes that a diagnostic has as facts.
const FACTS_MAX: usize = 20;
/// A manager notices within this time that the connection of a worker has gone silent.
const SILENT_SECS: i64 = 60;

/// The conditions of the nodes that a status names, by identity.
struct Conditions<'a>(BTreeMap<&'a str, Vec<NodeState>>);

impl<'a> Conditions<'a> {
    fn of(status: &'a v1::ClusterStatus) -> Conditions<'a> {
        let mut nodes: BTreeMap<&str, Node> = BTreeMap::new();
        let mut note = |node: &'a str, change: &dyn Fn(Node) -> Node| {
            let known = nodes.entry(node).or_default();
            *known = change(*known);
        };
        for one in &status.overdue {
            let not_after = at(one.not_after.unwrap_or(status.now));
            let certificate =
                Some(Certificate { not_after, renew_by: at(one.renew_by), ..Certificate::default() });
            note(&one.node, &|node| Node { certificate, ..node });
        }
        status
            .offline
            .iter()
            .for_each(|one| note(&one.node, &|node| Node { contact: Contact::Missing, ..node }));
        status
            .refused
            .iter()
            .for_each(|one| note(&one.node, &|node| Node { contact: Contact::Refused, ..node }));
        status.copied.iter().for_each(|one| note(&one.node, &|node| Node { is_copied: true, ..node }));
        status.gaps.iter().for_each(|one| note(&one.node, &|node| with_gaps(node, one)));
        for one in &status.program_failures {
            note(&one.node, &|node| Node { has_failing_program: true, ..node });
        }
        let generation = status.epoch.unwrap_or_default().generation;
        for one in
            status.connected.iter().filter(|one| one.enforced.unwrap_or_default().generation > generation)
        {
            note(&one.node, &|node| Node { is_ahead: true, ..node });
        }
        Conditions(nodes.into_iter().map(|(name, node)| (name, node.conditions(at(status.now)))).collect())
    }

    fn has(&self, node: &str, state: NodeState) -> bool {
        self.0.get(node).is_some_and(|all| all.contains(&state))
    }

    fn ids(&self, state: NodeState) -> Vec<String> {
        self.0.keys().filter(|node| self.has(node, state)).map(|node| short_node(node)).collect()
    }
}

/// Names the workers that may have left before the last rotation of the root.
fn missed_rotation(status: &v1::ClusterStatus) -> Option<String> {
    let began_at = status.rotation.as_ref()?.began_at;
    // A manager forgets the times at its restart. After one lifetime, such a worker has expired.
    let is_recent = status.now < began_at + i64::from(status.leaf_lifetime_secs);
    let missed = status
        .offline
        .iter()
        .filter(|one| one.since.map_or(is_recent, |since| since < began_at + SILENT_SECS));
    let missed = Vec::from_iter(missed.map(|one| short_node(&one.node)));
    (!missed.is_empty()).then(|| {
        format!(
            "these workers are offline, and may still trust the roots from before the last rotation: {}",
            named(&missed)
        )
    })
}

impl Found<'_> {
    pub(super) fn nodes(&mut self) {
        let conditions = Conditions::of(self.status);
        let cut = self.status.cut.unwrap_or_default();
        self.renewals(&conditions, cut.overdue);
        self.contacts(&conditions, cut);
        self.generations(&conditions);
        self.reports(&conditions, cut.gaps);
    }

    /// Adds one alarm for the nodes that are late but can still renew, and one for those whose certificate has expired.
    fn renewals(&mut self, conditions: &Conditions<'_>, is_cut: bool) {
        let now = self.now;
        for (kind, state) in [(Kind::Overdue, NodeState::Overdue), (Kind::Expired, NodeState::Expired)] {
            let nodes =
                Vec::from_iter(self.status.overdue.iter().filter(|one| conditions.has(&one.node, state)));
            let [worker, manager] =
                ["worker", "manager"].map(|wanted| nodes.iter().find(|one| role(&one.node) == wanted));
            let Some(first) = worker.or(nodes.first()) else { continue };
            let for_manager = worker.and(manager).and_then(|manager| state.advice(&manager.node));
            // The webhook sends the hint also for the nodes that come later.
            let node = match first.node.rsplit_once('/') {
                Some((role, _)) if nodes.len() > 1 => format!("{role}/ID"),
                _ => first.node.clone(),
            };
            let (sentences, hint) = match kind {
                Kind::Overdue => (
                    [
                        "node {} did not renew in time, and its certificate will expire",
                        "{} nodes did not renew in time, and their certificates will expire",
                    ],
                    format!("check the log of the node, and run `certus explain {}`", short_node(&node)),
                ),
                _ => (
                    ["the certificate of {} has expired", "the certificates of {} nodes have expired"],
                    format!(
                        "{}. If a node no longer exists, run `certus node remove --expired 1d`{}",
                        state.advice(&node).unwrap_or_default(),
                        for_manager
                            .map(|advice| format!(". If it is a manager, {advice}"))
                            .unwrap_or_default()
                    ),
                ),
            };
            let fact = |node: &&v1::OverdueNode| match node.not_after.filter(|_| kind == Kind::Expired) {
                Some(end) => {
                    (node.node.clone(), format!("its certificate expired {}", at(end).relative_to(now)))
                }
                None => {
                    (node.node.clone(), format!("its renewal was due {}", at(node.renew_by).relative_to(now)))
                }
            };
            let ids = Vec::from_iter(nodes.iter().map(|node| short_node(&node.node)));
            let mut why = own(kind, sentence(sentences, &ids, ids.len() as u64, is_cut)).hint(hint);
            why.facts.extend(nodes.iter().take(FACTS_MAX).map(fact));
            self.add(kind, ids, !is_cut, why);
        }
    }

    fn contacts(&mut self, conditions: &Conditions<'_>, cut: v1::CutLists) {
        let status = self.status;
        for node in status.refused.iter().filter(|one| conditions.has(&one.node, NodeState::Refused)) {
            let id = short_node(&node.node);
            let why = explained(&node.why);
            let why = why
                .unwrap_or_else(|| Diagnostic::new(error_code::REVOKED, "its certificate is not accepted"));
            let diagnostic =
                Diagnostic::new(why.code, format!("the managers refuse node {id}: {}", why.message))
                    .fact("identity", &node.node)
                    .fact("calls from", &node.address)
                    .fact("since", clock_time(at(node.since), self.now))
                    .hint(refusal_advice(node).unwrap_or_default());
            self.add(Kind::Refused, vec![id], !cut.refused, diagnostic);
        }
        for copied in status.copied.iter().filter(|one| conditions.has(&one.node, NodeState::InUseTwice)) {
            let id = short_node(&copied.node);
            let diagnostic =
                own(Kind::Copied, format!("two machines use the identity of {id} at the same time"))
                    .fact("identity", &copied.node)
                    .fact("from", copied.addresses.join(" and "))
                    .hint("stop the copy. To run both, give the copy its own id, token and data directory");
            self.add(Kind::Copied, vec![id], !cut.copied, diagnostic);
        }
        let away = conditions.ids(NodeState::Away);
        let sentences = ["worker {} is connected to no manager", "{} workers are connected to no manager"];
        let hint = match status.undecided {
            Some(_) => {
                "a manager without a quorum disconnects its workers. They reconnect when the quorum is back"
            }
            None => {
                "an offline worker does not learn of revocations or new roots. Start it, or remove it: `certus node remove ID`"
            }
        };
        let mut why = own(Kind::Away, sentence(sentences, &away, away.len() as u64, cut.offline)).hint(hint);
        why.message.extend(missed_rotation(status).map(|text| format!("; {text}")));
        let missing = status.offline.iter().filter(|one| conditions.has(&one.node, NodeState::Away));
        why.facts.extend(missing.take(FACTS_MAX).map(|one| {
            let since = one.since.map(|since| format!(" since {}", clock_time(at(since), self.now)));
            (one.node.clone(), format!("offline{}", since.unwrap_or_default()))
        }));
        why.facts.extend(
            (away.len() > FACTS_MAX).then(|| ("all".to_owned(), "`certus node list --offline`".to_owned())),
        );
        self.add(Kind::Away, away, !cut.offline, why);
    }

    fn generations(&mut self, conditions: &Conditions<'_>) {
        let status = self.status;
        let epoch = certus_wire::epoch(status.epoch.as_ref());
        if let Some([message, hint]) = ahead(&status.connected, epoch.generation) {
            let why = own(Kind::LaterGeneration, message).hint(hint);
            self.add(Kind::LaterGeneration, conditions.ids(NodeState::LaterGeneration), true, why);
        }
        // Every node is behind for a moment after each change, so that is no state of a node.
        let behind =
            status.connected.iter().filter(|node| certus_wire::epoch(node.enforced.as_ref()) < epoch);
        let behind = Vec::from_iter(behind.map(|node| short_node(&node.node)));
        let is_cut = behind.len() == status.connected.len() && (behind.len() as u64) < status.connected_count;
        let sentences = [
            "node {} does not enforce the latest trust update yet",
            "{} connected nodes do not enforce the latest trust update yet",
        ];
        let why = own(Kind::Behind, sentence(sentences, &behind, behind.len() as u64, is_cut));
        let why = with_names(why, &behind[..behind.len().min(FACTS_MAX)], behind.len() as u64);
        self.add(Kind::Behind, behind, !is_cut, why.hint("if that persists, check the log of the node"));
    }

    /// Adds the alarms about withdrawn access that may remain, and about programs.
    fn reports(&mut self, conditions: &Conditions<'_>, are_gaps_cut: bool) {
        let status = self.status;
        for node in &status.gaps {
            for (kind, state, why) in [
                (Kind::ConnectionKept, NodeState::ConnectionKept, gaps::kept(node)),
                (Kind::TrustUnsaved, NodeState::CannotStore, gaps::unsaved_trust(node)),
                (Kind::CertificateUnsaved, NodeState::CannotStore, gaps::unsaved_certificate(node)),
                (Kind::ReloadRefused, NodeState::ReloadRefused, gaps::refused_reload(node)),
            ] {
                let Some(why) = why.filter(|_| conditions.has(&node.node, state)) else { continue };
                self.add(kind, vec![short_node(&node.node)], !are_gaps_cut, why);
            }
        }
        let is_complete = status.programs_failing <= status.program_failures.len() as u64;
        for failure in
            status.program_failures.iter().filter(|one| conditions.has(&one.node, NodeState::ProgramFails))
        {
            let Some(why) = program_fault(failure) else { continue };
            let name = format!("{} at {}", failure.name, short_node(&failure.node));
            let why = why.fact("first failure", at(failure.since).relative_to(self.now));
            self.add(Kind::ProgramFails, vec![name], is_complete, why);
        }
    }
}
