//! Decides what the operators from a backup may do after a restore: see [`Hold`].

use certus_pki::{CertId, Grant, NodeId, Role, SpiffeId};

use super::{Hold, Restore, last_restore, restore_of};
use crate::cluster::ClusterState;
use crate::decision::{Abort, RuleRefusal};
use crate::nodes::{
    CertRecord, IssueReason, NodeRecord, active_of_role, cert, grant_of, live_certs, node, revocation,
};
use crate::rules::{admission, admission_rule, admission_rules};
use crate::store::{StoreError, View};

fn hold_of<'a>(restore: &'a Restore, operator: &NodeRecord) -> Option<&'a Hold> {
    restore.hold.as_ref().filter(|hold| hold.restored_by.as_ref() != Some(&operator.identity))
}

/// Returns true if `operator` is read-only until `restore` is approved.
pub fn holds(restore: &Restore, operator: &NodeRecord) -> bool {
    restore.is_pending
        && operator.grant > Grant::Read
        && hold_of(restore, operator).is_some_and(|hold| operator.admitted_at < hold.since)
}

/// Returns true for an admin from before the last restore whom no other admin has confirmed.
pub fn is_unconfirmed(view: &dyn View, operator: &NodeRecord) -> Result<bool, StoreError> {
    let restore = if operator.grant == Grant::Admin { last_restore(view)? } else { None };
    let hold = restore.as_ref().and_then(|restore| hold_of(restore, operator));
    let Some(hold) = hold.filter(|hold| !hold.confirmed.contains(&operator.identity)) else {
        return Ok(false);
    };
    // A person can log in again through a join rule, so the time at which the rule was set counts.
    let Some(admission) = admission(view, &operator.identity)? else {
        return Ok(operator.admitted_at < hold.since);
    };
    let rule = admission.rule.map(|name| admission_rule(view, &name)).transpose()?.flatten();
    let Some(record) = rule.filter(|rule| hold.since <= rule.set_at) else { return Ok(true) };
    let Some((_, since)) = hold.confirmed_rules.iter().find(|(name, _)| *name == record.rule.name) else {
        return Ok(false);
    };
    // A suspension means that an attacker may have set the rule.
    Ok(record.suspended_at.is_some()
        || cert(view, &operator.newest)?.is_none_or(|newest| newest.issued_at < *since))
}

/// Returns the effective permission level of `identity`. An admin who [`is_unconfirmed`] has only `operate`.
pub fn acting_grant(view: &dyn View, identity: &SpiffeId) -> Result<Grant, StoreError> {
    let grant = grant_of(view, identity)?;
    match node(view, identity)? {
        Some(record) if is_unconfirmed(view, &record)? => Ok(grant.min(Grant::Operate)),
        _ => Ok(grant),
    }
}

/// Returns the operators whose newest certificate is not revoked.
fn operators(view: &dyn View) -> Result<Vec<NodeRecord>, StoreError> {
    let mut all = Vec::new();
    for operator in active_of_role(view, Role::Client)? {
        all.extend(revocation(view, &operator.newest)?.is_none().then_some(operator));
    }
    Ok(all)
}

/// Returns the operators that `restore` [`holds`], the highest permission level first.
pub fn held_operators(view: &dyn View, restore: &Restore) -> Result<Vec<NodeRecord>, StoreError> {
    let mut held = operators(view)?;
    held.retain(|operator| holds(restore, operator));
    held.sort_by_key(|operator| std::cmp::Reverse(operator.grant));
    Ok(held)
}

/// Returns true if an operator's certificate predates the certificate that an admin recorded after a restore. A lost command
/// may have replaced its key, so the older certificate is read-only.
pub fn is_before_recorded(view: &dyn View, operator: &NodeRecord, id: &CertId) -> Result<bool, StoreError> {
    if operator.newest == *id
        || operator.previous == Some(*id)
        || admission(view, &operator.identity)?.is_some()
    {
        return Ok(false);
    }
    let Some(own) = cert(view, id)? else { return Ok(false) };
    let is_later = |other: &CertRecord| {
        other.how == IssueReason::Joined && other.cert != *id && own.issued_at <= other.issued_at
    };
    Ok(live_certs(view, &operator.identity, own.issued_at)?.iter().any(is_later))
}

/// Returns each admin who [`is_unconfirmed`], and the join rules that enrol such admins.
pub fn unconfirmed_admins(view: &dyn View) -> Result<(Vec<SpiffeId>, Vec<NodeId>), StoreError> {
    let Some(hold) = last_restore(view)?.and_then(|restore| restore.hold) else {
        return Ok(Default::default());
    };
    let mut admins = Vec::new();
    for operator in operators(view)? {
        admins.extend(is_unconfirmed(view, &operator)?.then_some(operator.identity));
    }
    Ok((admins, unconfirmed_rules(view, &hold)?))
}

/// Returns the join rules for admins that were not set since the restore.
pub(super) fn unconfirmed_rules(view: &dyn View, hold: &Hold) -> Result<Vec<NodeId>, StoreError> {
    let rules = admission_rules(view)?.into_iter();
    let rules = rules.filter(|record| record.rule.grant == Grant::Admin && record.set_at < hold.since);
    Ok(rules.map(|record| record.rule.name).collect())
}

/// Refuses while a restore waits for its approval: the database may lack a revocation, a block or a removal.
pub(crate) fn check_approved(view: &dyn View, cluster: &ClusterState) -> Result<(), Abort> {
    match restore_of(view, cluster.epoch.generation)?.filter(|restore| restore.is_pending) {
        Some(restore) => Err(RuleRefusal::AwaitsApproval { since: restore.at }.into()),
        None => Ok(()),
    }
}
