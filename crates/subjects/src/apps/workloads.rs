//! Adds and removes the rules that say on which workers a workload may run.

use certus_pki::escape::shorten;
use certus_pki::{Grant, NodeId, Reason, SpiffeId};

use super::{ServiceHolder, WORKLOAD_RULES, WorkloadRule, revoke_cert, with_any_name, workload_rules};
use crate::audit::ServiceEvent;
use crate::decision::{self, Abort, ChangeSet, Refusal, ServiceRefusal, ServiceReply};
use crate::journal::{self, CertOrigin};
use crate::limits::{PAGE_MAX, WORKLOAD_RULES_MAX};
use crate::nodes::require_grant;
use crate::suspensions::{self, Credential};

pub fn allow_workload(
    change_set: &mut ChangeSet<'_>,
    workload: &NodeId,
    nodes: &[String],
    by: &SpiffeId,
) -> Result<ServiceReply, Abort> {
    require_grant(change_set.view, by, Grant::Operate)?;
    if !(1..=PAGE_MAX).contains(&nodes.len()) {
        return Err(
            Refusal::out_of_bounds("number of patterns", format!("1 to {PAGE_MAX}"), nodes.len()).into()
        );
    }
    if let Some(bad) = nodes.iter().find(|nodes| !WorkloadRule::is_pattern(nodes)) {
        let allowed = "the id of a worker, or a prefix followed by *";
        return Err(Refusal::out_of_bounds("pattern", allowed, shorten(bad, NodeId::CHARS_MAX)).into());
    }
    let mut others = workload_rules(change_set.view, None)?;
    let is_named = |rule: &WorkloadRule| rule.workload == *workload && nodes.contains(&rule.nodes);
    if others.iter().any(|rule| is_named(rule) && rule.suspended_at.is_some()) {
        require_grant(change_set.view, by, Grant::Admin)?;
    }
    others.retain(|rule| !is_named(rule));
    let count = others.len() + nodes.len();
    if count > WORKLOAD_RULES_MAX {
        return Err(Refusal::out_of_bounds(
            "number of rules",
            format!("at most {WORKLOAD_RULES_MAX}"),
            count,
        )
        .into());
    }
    for nodes in nodes {
        let rule = WorkloadRule {
            workload: workload.clone(),
            nodes: nodes.clone(),
            by: by.clone(),
            allowed_at: change_set.at,
            suspended_at: None,
        };
        change_set.put(WORKLOAD_RULES.at(rule.id()), &rule);
        suspensions::forget(change_set, Credential::Rule(rule.id()))?;
    }
    decision::audit_service(
        change_set,
        by,
        ServiceEvent::WorkloadAllowed { workload: workload.clone(), nodes: nodes.to_vec() },
    );
    change_set.wake_watchers();
    Ok(ServiceReply::RulesChanged { revision: change_set.next_revision() })
}

pub fn forbid_workload(
    change_set: &mut ChangeSet<'_>,
    workload: &NodeId,
    nodes: &[String],
    by: &SpiffeId,
) -> Result<ServiceReply, Abort> {
    require_grant(change_set.view, by, Grant::Operate)?;
    let rules = workload_rules(change_set.view, Some(workload))?;
    let known: Vec<String> = rules.iter().map(|rule| rule.nodes.clone()).collect();
    // A restore may have lost the rule while its certificates are still in use.
    let lost = journal::receipts_called(change_set.view, &format!("workload/{workload}"), change_set.at)?;
    if known.is_empty() && lost.is_empty() || nodes.iter().any(|nodes| !known.contains(nodes)) {
        return Err(ServiceRefusal::UnknownRule { workload: workload.clone(), known }.into());
    }
    remove_workload_rules(change_set, workload, nodes)?;
    decision::audit_service(
        change_set,
        by,
        ServiceEvent::WorkloadForbidden { workload: workload.clone(), nodes: nodes.to_vec() },
    );
    Ok(ServiceReply::RulesChanged { revision: change_set.next_revision() })
}

/// Removes the rules of a workload for these patterns, or all of them. Revokes the certificates that no other rule allows.
pub fn remove_workload_rules(
    change_set: &mut ChangeSet<'_>,
    workload: &NodeId,
    nodes: &[String],
) -> Result<(), Abort> {
    let rules = workload_rules(change_set.view, Some(workload))?;
    let (removed, left): (Vec<_>, Vec<_>) =
        rules.into_iter().partition(|rule| nodes.is_empty() || nodes.contains(&rule.nodes));
    for rule in removed {
        change_set.delete(WORKLOAD_RULES.at(rule.id()));
        suspensions::forget(change_set, Credential::Rule(rule.id()))?;
    }
    for cert in with_any_name(change_set.view, [format!("workload/{workload}")], change_set.at)? {
        if let ServiceHolder::Workload { node, workload: own } = &cert.holder
            && own == workload
            && !left.iter().any(|rule| rule.matches(&node.id))
        {
            revoke_cert(change_set, cert, Reason::PrivilegeWithdrawn);
        }
    }
    journal::revoke_by_receipt(change_set, None, Reason::PrivilegeWithdrawn, |receipt| {
        receipt.origin == CertOrigin::Workload(workload.clone())
            && !left.iter().any(|rule| rule.matches(&receipt.node.id))
    })?;
    change_set.wake_watchers();
    Ok(())
}
