//! Decides which operators only read after a restore.

use std::collections::BTreeSet;

use certus_pki::{CertId, Grant, NodeId, Role, SpiffeId};

use super::{after, has_returned, not_returned};
use crate::read::{
    active_of_role, admission, admission_rule, admission_rules, cert, live_certs, node, revocation,
};
use crate::record::{BlockTarget, CertRecord, IssueReason, JournalRow, NodeRecord, Restore, Withdrawal};
use crate::store::{StoreError, View};

/// Returns true if `operator` only reads because of `restore`: see [`Hold`](crate::Hold).
pub fn holds(view: &dyn View, restore: &Restore, operator: &NodeRecord) -> Result<bool, StoreError> {
    let hold = restore.active_hold().filter(|hold| hold.restored_by.as_ref() != Some(&operator.identity));
    let Some(hold) = hold else { return Ok(false) };
    if restore.is_pending {
        return Ok(operator.grant > Grant::Read && operator.admitted_at < hold.since);
    }
    if operator.grant < Grant::Admin || hold.confirmed.contains(&operator.identity) {
        return Ok(false);
    }
    // A person by a rule can log in anew, so the time of her rule counts.
    let Some(admission) = admission(view, &operator.identity)? else {
        return Ok(operator.admitted_at < hold.since);
    };
    let rule = admission.rule.map(|name| admission_rule(view, &name)).transpose()?.flatten();
    Ok(rule.is_none_or(|rule| rule.set_at < hold.since))
}

/// Returns the operators that `restore` [`holds`], the highest grant first.
pub fn held_operators(view: &dyn View, restore: &Restore) -> Result<Vec<NodeRecord>, StoreError> {
    let mut held = Vec::new();
    for operator in active_of_role(view, Role::Client)? {
        if holds(view, restore, &operator)? && revocation(view, &operator.newest)?.is_none() {
            held.push(operator);
        }
    }
    held.sort_by_key(|operator| std::cmp::Reverse(operator.grant));
    Ok(held)
}

/// Returns `restore` with the suspension ended, and with the number of workers that admins then wait for.
pub(crate) fn as_approved(view: &dyn View, restore: &Restore) -> Result<Restore, StoreError> {
    let mut approved = Restore { is_pending: false, ..restore.clone() };
    let Some(hold) = approved.hold.as_mut().filter(|_| restore.is_pending) else { return Ok(approved) };
    let mut away: BTreeSet<SpiffeId> = not_returned(view, restore)?.into_iter().collect();
    // A worker that was removed since the restore may know more too.
    for JournalRow { entry, .. } in after(view, restore.approved_revision)? {
        if let Withdrawal::Keys { node: id } | Withdrawal::Block { target: BlockTarget::Id(id), .. } =
            entry.withdrawal
            && entry.epoch.generation == restore.generation
            && node(view, &id)?
                .is_some_and(|own| id.role == Role::Worker && own.admitted_at <= restore.data_at)
            && !has_returned(view, &id, restore.generation)?
        {
            away.insert(id);
        }
    }
    hold.awaited = Some(away.len() as u64);
    Ok(approved)
}

/// Returns true for an operator's certificate from before the one that an admin has recorded after a restore. A lost command may have
/// replaced its key, so it only reads.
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

/// Returns the admins and the rules for admins that `restore` holds beyond an approval now.
pub fn held_admins(view: &dyn View, restore: &Restore) -> Result<(Vec<SpiffeId>, Vec<NodeId>), StoreError> {
    let approved = as_approved(view, restore)?;
    let Some(hold) = approved.active_hold() else { return Ok(Default::default()) };
    let rules = admission_rules(view)?
        .into_iter()
        .filter(|record| record.rule.grant == Grant::Admin && record.set_at < hold.since);
    let admins = held_operators(view, &approved)?.into_iter().map(|admin| admin.identity);
    Ok((admins.collect(), rules.map(|record| record.rule.name).collect()))
}
