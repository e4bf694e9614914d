//! Sets and removes join rules.

use certus_pki::defaults::LEAF_LIFETIME_MIN;
use certus_pki::{Change, Directive, Grant, NodeId, Reason, Role, SpiffeId};

use super::{ADMISSION_RULES, AdmissionRule, RuleRecord, admission_rule, admission_rules, admitted};
use crate::decision::{Abort, ChangeSet, Refusal, RuleRefusal};
use crate::journal::{self, CertOrigin, Receipt, confirm_rule};
use crate::limits::ADMISSION_RULES_MAX;
use crate::nodes::{self, NODES, NodeRecord, require_grant};
use crate::suspensions::{self, Credential};
use crate::{blocks, tokens};

pub fn set_rule(
    change_set: &mut ChangeSet<'_>,
    rule: &AdmissionRule,
    replace: bool,
    by: &SpiffeId,
) -> Result<(), Abort> {
    require_grant(change_set.view, by, Grant::Admin)?;
    if rule.role == Role::Manager {
        return Err(Refusal::out_of_bounds("role of a rule", "worker or client", rule.role).into());
    }
    if rule.role != Role::Client && rule.grant != Grant::None {
        return Err(Refusal::out_of_bounds("permission level", "none for a worker", rule.grant).into());
    }
    let longest = change_set.cluster.lifetime_of(rule.role);
    if let Some(lifetime) = rule.lifetime.filter(|lifetime| !(LEAF_LIFETIME_MIN..=longest).contains(lifetime))
    {
        return Err(Refusal::out_of_bounds(
            "lifetime",
            format!("{LEAF_LIFETIME_MIN} to the cluster's {longest}"),
            lifetime,
        )
        .into());
    }
    let mut nodes = nodes_of(change_set, &rule.name)?;
    let has_workers = nodes.iter().any(|node| node.identity.role == Role::Worker);
    let known = admission_rule(change_set.view, &rule.name)?;
    match &known {
        Some(known) if !replace && (known.rule != *rule || known.suspended_at.is_some()) => {
            return Err(RuleRefusal::Exists { name: rule.name.clone() }.into());
        }
        // A running worker cannot change its id.
        Some(known) if known.rule.id != rule.id && has_workers => {
            let [was, is] = [&known.rule, rule].map(|rule| rule.id.as_deref().unwrap_or_default());
            let allowed = format!("{was} while it has workers; add another rule");
            return Err(Refusal::out_of_bounds("id of this rule", allowed, is).into());
        }
        None if admission_rules(change_set.view)?.len() >= ADMISSION_RULES_MAX => {
            return Err(Refusal::out_of_bounds(
                "number of rules",
                format!("at most {ADMISSION_RULES_MAX}"),
                "more",
            )
            .into());
        }
        _ => {}
    }
    let record = RuleRecord {
        rule: rule.clone(),
        version: change_set.next_audit_number(),
        by: by.clone(),
        set_at: change_set.at,
        suspended_at: None,
    };
    change_set.put_rule(&record);
    confirm_rule(change_set, &rule.name, &nodes)?;
    suspensions::forget(change_set, rule_credential(&rule.name))?;
    if let Some(RuleRecord { rule: former, .. }) = &known
        && change_set.has_safe_defaults()?
    {
        let lost = Vec::from_iter(rule.groups_lost_from(former));
        let is_narrower = rule.is_narrower_than(former);
        let is_concerned =
            |node: &&NodeRecord| is_narrower || lost.iter().any(|group| group.is_in(&node.sans));
        reconsider(change_set, &Vec::from_iter(nodes.iter().filter(is_concerned).cloned()))?;
    }
    nodes.retain(|node| !change_set.revoked_nodes.contains(&node.identity));
    for node in nodes.into_iter().filter(|node| node.grant > rule.grant) {
        tokens::close_above(change_set, &node.identity, rule.grant)?;
        change_set.put(NODES.at(&node.identity), &NodeRecord { grant: rule.grant, ..node });
    }
    blocks::outdate_logins(change_set, rule)?;
    blocks::keep_scopes(change_set)
}

/// Re-evaluates the nodes of a narrowed rule. Claims are not recorded, so clients must log in again and workers must renew.
fn reconsider(change_set: &mut ChangeSet<'_>, nodes: &[NodeRecord]) -> Result<(), Abort> {
    let (clients, workers) =
        nodes.iter().cloned().partition::<Vec<_>, _>(|node| node.identity.role == Role::Client);
    for worker in workers {
        change_set.change(Change::Direct { node: worker.identity, directive: Directive::RenewNow });
    }
    blocks::log_out(change_set, clients)
}

pub fn rule_credential(name: &NodeId) -> Credential {
    Credential::Admission(AdmissionRule::id_of(name))
}

/// Returns the active nodes that the rule `name` has enrolled, except nodes whose ids were transferred.
pub fn nodes_of(change_set: &ChangeSet<'_>, name: &NodeId) -> Result<Vec<NodeRecord>, Abort> {
    let mut nodes = Vec::new();
    for (node, admission) in admitted(change_set.view)? {
        if admission.rule.as_ref() == Some(name)
            && !blocks::has_lost_id(change_set.view, &node.identity, &admission.subject)?
        {
            nodes.push(node);
        }
    }
    Ok(nodes)
}

pub fn remove_rule(
    change_set: &mut ChangeSet<'_>,
    name: &NodeId,
    revoke: bool,
    by: &SpiffeId,
) -> Result<(), Abort> {
    require_grant(change_set.view, by, Grant::Admin)?;
    // A client could use its permissions to get access without a rule. A worker only serves until its certificate expires.
    let ends_clients = change_set.has_safe_defaults()?;
    let mut nodes = nodes_of(change_set, name)?;
    nodes.retain(|node| revoke || (ends_clients && node.identity.role == Role::Client));
    // The caller must keep access.
    nodes.retain(|node| node.identity != *by);
    let is_by_it = |receipt: &Receipt| matches!(&receipt.origin, CertOrigin::Rule(own) if revoke && own.rule.as_ref() == Some(name));
    let lost = journal::revoke_workers_by_receipt(change_set, Reason::PrivilegeWithdrawn, is_by_it)?;
    // The nodes of a rule can still be revoked after its removal.
    if nodes.is_empty() && lost.is_empty() && admission_rule(change_set.view, name)?.is_none() {
        return Err(RuleRefusal::Unknown { name: name.clone() }.into());
    }
    delete_rule(change_set, name)?;
    nodes.retain(|node| !change_set.revoked_nodes.contains(&node.identity));
    nodes::revoke_without_blame(change_set, &nodes)?;
    blocks::keep_scopes(change_set)
}

pub fn delete_rule(change_set: &mut ChangeSet<'_>, name: &NodeId) -> Result<(), Abort> {
    if admission_rule(change_set.view, name)?.is_some_and(|record| record.rule.has_all_user_names()) {
        blocks::outdate(change_set, |admission| Ok(admission.rule.as_ref() == Some(name)))?;
    }
    change_set.delete(ADMISSION_RULES.at(AdmissionRule::id_of(name)));
    suspensions::forget(change_set, rule_credential(name))
}
