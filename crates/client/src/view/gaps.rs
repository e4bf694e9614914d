//! Where a revocation is not fully in force: connections that stay open, and trust that is not stored.
//!
//! Dry runs, commands, the status and the dashboard take their words from here.

use certus_pki::{Diagnostic, error_code};
use certus_wire::status::explanation_from_wire;
use certus_wire::v1;

use super::flows::label;
use super::format::{count, short_node};

/// The most names in an effect.
const NAMES_MAX: usize = 100;
const END_KEPT: &str = "to terminate these connections now, restart the node that keeps them open. To have such connections terminated in future, remove the setting that keeps them";

/// What a revocation does to the open connections of one flow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cuts {
    /// Those that are cut at once.
    pub cut: u64,
    /// Those that a listener or a peer entry keeps or drains.
    pub kept: u64,
}

impl Cuts {
    /// Returns the worse of what both ends report: the revoked end may be a thief, who closes nothing.
    pub fn of(flow: &v1::Flow) -> Cuts {
        let most = |of: fn(&v1::FlowEnd) -> u64| {
            flow.by_caller.iter().chain(&flow.by_server).map(of).max().unwrap_or_default()
        };
        let live = most(|end| end.live);
        let kept = most(|end| end.kept).min(live);
        Cuts { cut: live - kept, kept }
    }

    /// Returns the sums of all flows.
    pub fn of_all(list: &v1::FlowList) -> Cuts {
        list.flows.iter().map(Cuts::of).fold(Cuts::default(), |sum, one| Cuts {
            cut: sum.cut.saturating_add(one.cut),
            kept: sum.kept.saturating_add(one.kept),
        })
    }
}

/// Returns the effects of a revocation on those connections of `list` that it does not cut.
pub fn effects(list: &v1::FlowList, cluster: &str) -> Vec<v1::Effect> {
    let mut keepers = Vec::new();
    for flow in &list.flows {
        let (caller, server) = (label(&flow.caller, cluster), label(&flow.server, cluster));
        for kept in flow.by_caller.iter().chain(&flow.by_server).flat_map(|end| &end.kept_by) {
            let node = if kept.dialed { &caller } else { &server };
            keepers.push(format!("{caller} → {server} by {}", keeper(kept, node)));
        }
    }
    keepers.truncate(NAMES_MAX);
    let count = Cuts::of_all(list).kept;
    Vec::from_iter((count > 0).then(|| v1::Effect {
        subject: "connection".to_owned(),
        outcome: "kept".to_owned(),
        count,
        names: keepers,
        text: "Some live connections will stay open".to_owned(),
        remedy: Some(END_KEPT.to_owned()),
    }))
}

/// Adds to the `effects` on connections what nodes have reported before: the connections that no revocation can name
/// because their certificates have expired, and the nodes that cannot store a revocation.
pub fn with_reported(mut effects: Vec<v1::Effect>, reports: &[v1::Gaps]) -> Vec<v1::Effect> {
    let effect = |subject: &str, outcome: &str, names: Vec<String>, text: &str, remedy: &str| {
        (!names.is_empty()).then(|| v1::Effect {
            subject: subject.to_owned(),
            outcome: outcome.to_owned(),
            count: names.len() as u64,
            names: names.into_iter().take(NAMES_MAX).collect(),
            text: text.to_owned(),
            remedy: Some(remedy.to_owned()),
        })
    };
    if effects.iter().all(|effect| effect.outcome != "kept") {
        let of_node = |gaps: &v1::Gaps| {
            let name = |kept: &v1::KeptConnections| {
                format!("{} by {}", kept.peer, keeper(kept, &short_node(&gaps.node)))
            };
            gaps.first_kept.iter().map(name).collect::<Vec<_>>()
        };
        let text = "Live connections of peers that are no longer allowed are kept open, not terminated";
        effects.extend(effect(
            "connection",
            "kept",
            reports.iter().flat_map(of_node).collect(),
            text,
            END_KEPT,
        ));
    }
    let unsaved =
        reports.iter().filter(|gaps| gaps.unsaved_trust.is_some()).map(|gaps| short_node(&gaps.node));
    effects.extend(effect(
        "worker",
        "unsaved",
        unsaved.collect(),
        "Workers cannot store revocations, and would lose them if they restarted while no manager is reachable",
        "free up space on their disks, or repair them; `certus cluster status` has the errors",
    ));
    effects
}

fn keeper(kept: &v1::KeptConnections, node: &str) -> String {
    let side = if kept.dialed { "peer entry" } else { "listener" };
    format!("the {side} {} of {node} with `{}`", kept.name, kept.setting)
}

/// Explains the connections with revoked peers that a node keeps.
pub fn kept(gaps: &v1::Gaps) -> Option<Diagnostic> {
    let node = short_node(&gaps.node);
    let message = format!(
        "{node} keeps {} with a peer that is no longer allowed",
        count(gaps.kept.into(), "live connection")
    );
    let why = Diagnostic::new(error_code::CONNECTION_KEPT, message).hint(END_KEPT);
    let fact = |why: Diagnostic, kept: &v1::KeptConnections| {
        why.fact("peer", format!("{} ({}), by {}", kept.peer, kept.live, keeper(kept, &node)))
    };
    (gaps.kept > 0).then(|| gaps.first_kept.iter().fold(why, fact))
}

/// Explains why a node has not stored the trust in force.
pub fn unsaved_trust(gaps: &v1::Gaps) -> Option<Diagnostic> {
    of_node(gaps, gaps.unsaved_trust.as_ref()?)
}

/// Explains why a node has not stored its certificate.
pub fn unsaved_certificate(gaps: &v1::Gaps) -> Option<Diagnostic> {
    of_node(gaps, gaps.unsaved_certificate.as_ref()?)
}

/// Explains why a node has refused its last reload.
pub fn refused_reload(gaps: &v1::Gaps) -> Option<Diagnostic> {
    of_node(gaps, gaps.refused_reload.as_ref()?)
}

fn of_node(gaps: &v1::Gaps, why: &v1::Explanation) -> Option<Diagnostic> {
    let why = explanation_from_wire(why.clone())?;
    Some(Diagnostic { message: format!("{}: {}", short_node(&gaps.node), why.message), ..why })
}

/// Returns the limits of an enforcement, each with a label.
pub fn of_enforcement(reply: &v1::EnforcementReply) -> Vec<(&'static str, Diagnostic)> {
    let mut limits = Vec::new();
    for gaps in &reply.gaps {
        limits.extend(kept(gaps).map(|why| ("kept", why)));
        limits.extend(unsaved_trust(gaps).map(|why| ("unsaved", why)));
        if gaps.lists_fail {
            let message = format!("{} cannot deliver CRLs to an application", short_node(&gaps.node));
            limits.push((
                "program",
                Diagnostic::new(error_code::DELIVERY, message).hint("certus cluster status"),
            ));
        }
    }
    limits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_withdrawal_names_the_gaps_that_nodes_have_reported() {
        let kept = v1::KeptConnections { peer: "spiffe://prod/workload/app".into(), ..Default::default() };
        let (node, unsaved_trust) = ("spiffe://prod/worker/db".into(), Some(v1::Explanation::default()));
        let reports = [v1::Gaps { node, first_kept: vec![kept], unsaved_trust, ..Default::default() }];
        let effects = with_reported(Vec::new(), &reports);
        assert!(effects[0].names[0].starts_with("spiffe://prod/workload/app by the listener"));
        assert_eq!((effects[1].outcome.as_str(), &effects[1].names[..]), ("unsaved", &["db".to_owned()][..]));
        assert_eq!(with_reported(effects[..1].to_vec(), &reports), effects);
        assert_eq!(with_reported(Vec::new(), &[]), []);
    }

    #[test]
    fn an_enforcement_is_limited_by_each_gap() {
        let labels = |gaps: v1::Gaps| {
            let reply = v1::EnforcementReply { connected: 2, gaps: vec![gaps], ..Default::default() };
            of_enforcement(&reply).into_iter().map(|(label, _)| label).collect::<Vec<_>>()
        };
        let why = Some(v1::Explanation { code: 3302, ..Default::default() });
        assert!(labels(v1::Gaps { unsaved_certificate: why.clone(), ..Default::default() }).is_empty());
        let all = v1::Gaps { kept: 1, unsaved_trust: why, lists_fail: true, ..Default::default() };
        assert_eq!(labels(all), ["kept", "unsaved", "program"]);
    }
}
