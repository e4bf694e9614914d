//! Reads the join rules, and the nodes that they have enrolled.

use certus_pki::{NodeId, Role, SpiffeId, UnixTime};

use super::{ADMISSION_RULES, ADMISSIONS, Admission, AdmissionRule, RuleRecord, TokenSubject};
use crate::audit::{Event, LifeCycleEvent};
use crate::history::{Enrolment, History, Topic};
use crate::nodes::{NODES, NodeRecord, NodeState, is_pod, node};
use crate::store::{StoreError, View};

/// Returns all rules, by name.
pub fn admission_rules(view: &dyn View) -> Result<Vec<RuleRecord>, StoreError> {
    let mut rules = ADMISSION_RULES.span().all(view)?;
    rules.sort_by(|record, other| record.rule.name.cmp(&other.rule.name));
    Ok(rules)
}

/// Returns the rule with this name.
pub fn admission_rule(view: &dyn View, name: &NodeId) -> Result<Option<RuleRecord>, StoreError> {
    ADMISSION_RULES.at(AdmissionRule::id_of(name)).get(view)
}

/// Returns the origin of a node, if a join rule has enrolled it.
pub fn admission(view: &dyn View, node: &SpiffeId) -> Result<Option<Admission>, StoreError> {
    ADMISSIONS.at(node).get(view)
}

/// Returns the active nodes that join rules have enrolled.
pub fn admitted(view: &dyn View) -> Result<Vec<(NodeRecord, Admission)>, StoreError> {
    let mut all = Vec::new();
    for row in ADMISSIONS.span().rows(view) {
        let (row, admission) = row?;
        let node = NODES.raw(row.suffix()).required(view)?;
        all.extend((node.state == NodeState::Active).then_some((node, admission)));
    }
    Ok(all)
}

/// Returns the blocked clients that `subject` was enrolled as, each with the time of its revocation.
pub(super) fn revoked_clients(
    view: &dyn View,
    subject: &TokenSubject,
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

/// Returns true for an active, short-lived worker: a pod, or a worker that a join rule has enrolled. If such a worker is not
/// connected, it has most likely terminated.
pub fn is_transient(view: &dyn View, identity: &SpiffeId) -> Result<bool, StoreError> {
    node(view, identity)?.map_or(Ok(false), |node| is_transient_node(view, &node))
}

/// Does the same as [`is_transient`] for a record that the caller has.
pub fn is_transient_node(view: &dyn View, node: &NodeRecord) -> Result<bool, StoreError> {
    Ok(node.identity.role == Role::Worker
        && node.state == NodeState::Active
        && (admission(view, &node.identity)?.is_some() || is_pod(view, node)?))
}

/// Returns true if the rule of `admission` is for people, or was so before its removal.
pub(crate) fn is_for_people(view: &dyn View, admission: &Admission) -> Result<bool, StoreError> {
    let Some(name) = &admission.rule else { return Ok(false) };
    if let Some(record) = admission_rule(view, name)? {
        return Ok(record.rule.login.is_some());
    }
    let last =
        History::of(view)?.changes(Topic::Rule(name))?.into_iter().rev().find_map(|change| {
            match change.event {
                Event::LifeCycle(LifeCycleEvent::RuleSet { rule }) => Some(rule),
                _ => None,
            }
        });
    Ok(last.is_some_and(|rule| rule.login.is_some()))
}

/// Returns the enrolment time and origin of a node that a join rule has enrolled. For a deleted node, reads the history.
pub fn last_admission(
    view: &dyn View,
    identity: &SpiffeId,
) -> Result<Option<(UnixTime, Admission)>, StoreError> {
    if let Some(record) = node(view, identity)? {
        return Ok(admission(view, identity)?.map(|admission| (record.admitted_at, admission)));
    }
    Ok(History::of(view)?.tenures(identity)?.into_iter().find_map(|tenure| match tenure.enrolment {
        Enrolment::Rule { name, subject, .. } => {
            Some((tenure.enrolled_at, Admission { rule: name, subject, is_released: false }))
        }
        Enrolment::None | Enrolment::Token(_) => None,
    }))
}
