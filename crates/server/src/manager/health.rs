//! A manager's readiness, its warnings, and the metrics that are computed on request.

use std::sync::atomic::Ordering;

use certus_pki::diagnostic::Diagnostic;
use certus_pki::{Root, SpiffeId, error_code};
use certus_server_core::issuing::list_gate;
use certus_server_core::metrics::RaftStatus;
use certus_server_core::state::group::Managers;
use certus_wire::v1;

use crate::context::ManagerContext;
use crate::life_cycle::trials;

/// The store's files whose sizes are metrics.
const STORE_FILES: [&str; 2] = ["log.redb", "state.redb"];

/// Returns the reasons why the manager is not ready; empty if it is ready.
pub(crate) fn not_ready(context: &ManagerContext) -> Vec<Diagnostic> {
    if let Err(waits) = context.state.require_migrated() {
        return vec![waits];
    }
    let mut reasons = Vec::new();
    let managers = &context.managers;
    if context.state.replica.status().leader.is_none() {
        let message = "no manager leads: nothing is issued, renewed or revoked";
        reasons.push(with_away_managers(managers, Diagnostic::new(error_code::UNAVAILABLE, message)));
    }
    if let Some(since) = context.contact.lost_since() {
        let message = "this manager does not know what a quorum of the managers decides";
        let why =
            Diagnostic::new(error_code::UNAVAILABLE, message).fact("since", format!("{} s", since.as_secs()));
        reasons.push(with_away_managers(managers, why));
    }
    if let Err(unusable) = context.publisher.current().check(context.state.now()) {
        reasons.push(context.own_certificate.explain_unusable(&unusable));
    }
    // The first manager of a cluster is on record once it has announced its address.
    let own = context.state.read(|view| certus_ca::manager(view, &context.identity));
    if reasons.is_empty() && matches!(own, Ok(None)) {
        let message = "this manager is not in the cluster's database";
        reasons.push(Diagnostic::new(error_code::UNAVAILABLE, message));
    }
    // Kubernetes stops the next manager once this manager is ready, so this manager must vote by then.
    let is_joining = matches!(own, Ok(Some(own)) if own.voter) && !context.state.replica.status().voter;
    if reasons.is_empty() && is_joining {
        reasons
            .push(Diagnostic::new(error_code::UNAVAILABLE, "this manager has joined, and does not vote yet"));
    }
    if reasons.is_empty() && context.state.replica.is_on_probation() {
        let message = "this manager is catching up with the leader, and does not vote yet";
        reasons.push(Diagnostic::new(error_code::UNAVAILABLE, message));
    }
    // Whoever replaces managers removes the next one once this one is ready.
    if reasons.is_empty() && context.has_new_issuers.load(Ordering::Relaxed) {
        reasons.push(list_gate::explain_wait());
    }
    reasons.extend(context.own_certificate.explain_need_of_root());
    // A wrong clock is the cause of the other reasons.
    let (clock, faults): (Vec<_>, Vec<_>) =
        trials::run(context).own_faults().partition(|fault| fault.code == error_code::CLOCK_OFF);
    let named =
        |fault: Diagnostic| Diagnostic { message: format!("this manager fails: {}", fault.message), ..fault };
    reasons.extend(faults.into_iter().map(named));
    reasons.splice(..0, clock);
    reasons
}

/// Returns the problems that need attention but do not affect readiness.
pub(crate) fn warnings(context: &ManagerContext) -> Vec<Diagnostic> {
    let mut warnings = context.addresses.explain();
    warnings.extend(context.public_port_fault.lock().clone());
    warnings
}

/// Adds the managers that do not answer, and a hint.
fn with_away_managers(managers: &Managers, why: Diagnostic) -> Diagnostic {
    let silent = managers.silent_voters();
    let present = managers.present().unwrap_or_default().into_iter();
    let silent = present.filter(|manager| silent.contains(&manager.member));
    let away: Vec<String> = silent.map(|manager| manager.node.id.to_string()).collect();
    let why = if away.is_empty() { why } else { why.fact("away", away.join(", ")) };
    why.hint("start the managers that are unreachable; certus cluster status names them")
}

/// Updates the metrics that no event changes.
pub(crate) fn refresh_metrics(context: &ManagerContext) {
    let metrics = &context.node_metrics;
    let snapshot = context.publisher.current();
    metrics.live(context.publisher.registry().live());
    metrics.trust(snapshot.epoch(), snapshot.bundle().revocations().len());
    metrics.ready(not_ready(context).is_empty());
    metrics.contact(context.state.now());
    context.metrics.connected(context.presence.count());
    context.metrics.approvals(context.approval_queue.unanswered());
    refresh_log_metrics(context);
    if let Ok(at) = context.state.read(|view| certus_ca::last_backup(view)) {
        context.metrics.last_backup(at);
    }
    if let Some(identity) = snapshot.identity() {
        let issuer = context.issuance.key().issuer.certificate().not_after;
        let root = snapshot.bundle().roots().iter().map(Root::not_after).max().unwrap_or_default();
        metrics.certificates(identity.leaf(), issuer, root);
    }
}

fn refresh_log_metrics(context: &ManagerContext) {
    let metrics = &context.metrics;
    let replica = &context.state.replica;
    let status = replica.status();
    let members = replica.members();
    // A leader that lost its majority does not count as the leader, and no other leader may be known.
    let has_leader = replica.has_leader();
    metrics.raft(&RaftStatus {
        leading: status.leading && has_leader,
        leader_known: has_leader,
        voters_away: context.managers.silent_voters().len(),
        unresolved: context.addresses.count(),
        voter: status.voter,
        voters: members.iter().filter(|member| member.voter).count(),
        term: status.term,
        applied: status.applied.unwrap_or_default(),
        last: status.last_log.unwrap_or_default(),
    });
    for file in STORE_FILES {
        let found = std::fs::metadata(context.dir.store().join(file));
        metrics.stored(file, found.map_or(0, |found| found.len()));
    }
    // If the record cannot be read, every call reports that, and the last values stay.
    let Ok(managers) = context.managers.on_record() else { return };
    let others = managers.iter().filter(|manager| manager.member != status.member);
    let id = |manager: &v1::Manager| {
        manager.node.parse::<SpiffeId>().map_or(manager.node.clone(), |node| node.id.to_string())
    };
    let offsets = replica.clock_offsets();
    let clock = |manager: &v1::Manager| Some((id(manager), *offsets.get(&manager.member)?));
    metrics.clocks(others.clone().filter_map(clock));
    metrics.behind(others.filter_map(|manager| Some((id(manager), manager.behind?))));
}
