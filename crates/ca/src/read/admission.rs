//! The admission rules, and the nodes that they have admitted.

use certus_pki::{NodeId, Role, SpiffeId};

use super::{HolderKind, node, node_holder};
use crate::record::{Admission, AdmissionRule, NodeRecord, NodeState, RuleRecord};
use crate::store::{StoreError, View};
use crate::tables::nodes::NODES;
use crate::tables::rules::{ADMISSION_RULES, ADMISSIONS};

/// Returns all rules, by name.
pub fn admission_rules(view: &dyn View) -> Result<Vec<RuleRecord>, StoreError> {
    let mut rules = ADMISSION_RULES.span().all(view)?;
    rules.sort_by(|one, other| one.rule.name.cmp(&other.rule.name));
    Ok(rules)
}

/// Returns the rule with this name.
pub fn admission_rule(view: &dyn View, name: &NodeId) -> Result<Option<RuleRecord>, StoreError> {
    ADMISSION_RULES.at(AdmissionRule::id_of(name)).get(view)
}

/// Returns the origin of a node, if a rule has admitted it.
pub fn admission(view: &dyn View, node: &SpiffeId) -> Result<Option<Admission>, StoreError> {
    ADMISSIONS.at(node).get(view)
}

/// Returns the active nodes that rules have admitted.
pub fn admitted(view: &dyn View) -> Result<Vec<(NodeRecord, Admission)>, StoreError> {
    let mut all = Vec::new();
    for row in ADMISSIONS.span().rows(view) {
        let (row, admission) = row?;
        let node = NODES.raw(row.suffix()).required(view)?;
        all.extend((node.state == NodeState::Active).then_some((node, admission)));
    }
    Ok(all)
}

/// Returns the blocked clients that `subject` was admitted as, each with the time of its revocation.
pub(crate) fn blocked_clients(
    view: &dyn View,
    subject: &crate::TokenSubject,
) -> Result<Vec<(SpiffeId, certus_pki::UnixTime)>, StoreError> {
    let mut all = Vec::new();
    for row in ADMISSIONS.span().rows(view) {
        let (row, admission) = row?;
        if admission.subject == *subject && !admission.is_released {
            let node = NODES.raw(row.suffix()).required(view)?;
            if let (Role::Client, NodeState::Revoked { at, .. }) = (node.identity.role, node.state) {
                all.push((node.identity, at));
            }
        }
    }
    Ok(all)
}

/// Returns true for an active worker that comes and goes: a pod, or one that a rule has admitted. If it is not
/// connected, it has most likely ended.
pub fn is_transient(view: &dyn View, identity: &SpiffeId) -> Result<bool, StoreError> {
    if identity.role != Role::Worker
        || node(view, identity)?.is_none_or(|node| node.state != NodeState::Active)
    {
        return Ok(false);
    }
    Ok(admission(view, identity)?.is_some()
        || node_holder(view, identity)?.is_some_and(|holder| holder.kind() == HolderKind::Pod))
}
