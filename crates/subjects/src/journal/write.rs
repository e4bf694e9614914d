//! Changes the state that a restore leaves: the receipts, and the hold on operators.

use certus_pki::{CertId, Feature, Grant, NodeId, Reason, SpiffeId};

use super::{
    RECEIPTS, RESTORES, Receipt, Restore, is_unconfirmed, last_restore, receipts, unconfirmed_rules,
};
use crate::cluster::{LAST_BACKUP, replay};
use crate::decision::{Abort, ChangeSet};
use crate::nodes::NodeRecord;
use crate::tables::Slash;

/// Clears the alarm about a manager that has joined through a misused right.
pub(crate) fn forget_manager(change_set: &mut ChangeSet<'_>, node: &SpiffeId) -> Result<(), Abort> {
    let restore = last_restore(change_set.view)?;
    if let Some(mut restore) = restore.filter(|restore| restore.misused_by.contains(node)) {
        restore.misused_by.retain(|known| known != node);
        put_restore(change_set, &restore);
    }
    Ok(())
}

/// Confirms an admin from before the last restore. Returns false for any other operator.
pub fn confirm_admin(change_set: &mut ChangeSet<'_>, operator: &NodeRecord) -> Result<bool, Abort> {
    let Some(mut restore) = last_restore(change_set.view)? else { return Ok(false) };
    let Some(hold) = &mut restore.hold else { return Ok(false) };
    if !is_unconfirmed(change_set.view, operator)? {
        return Ok(operator.grant == Grant::Admin && hold.confirmed.contains(&operator.identity));
    }
    hold.confirmed.push(operator.identity.clone());
    put_restore(change_set, &restore);
    Ok(true)
}

/// Lets the next login through the rule `name` confirm its admin. Current logins do not count: the new rule may refuse them.
pub(crate) fn confirm_rule(
    change_set: &mut ChangeSet<'_>,
    name: &NodeId,
    holders: &[NodeRecord],
) -> Result<(), Abort> {
    let Some(mut restore) = last_restore(change_set.view)? else { return Ok(()) };
    let Some(hold) = &mut restore.hold else { return Ok(()) };
    let is_held = unconfirmed_rules(change_set.view, hold)?.contains(name);
    let has_admins = holders.iter().any(|holder| holder.grant == Grant::Admin);
    if (is_held || has_admins) && hold.confirmed_rules.iter().all(|(known, _)| known != name) {
        hold.confirmed_rules.push((name.clone(), change_set.at));
        put_restore(change_set, &restore);
    }
    Ok(())
}

pub fn put_restore(change_set: &mut ChangeSet<'_>, restore: &Restore) {
    change_set.put(RESTORES.at(restore.generation), restore);
}

/// Revokes the lost certificates of the workers that have a matching receipt, including those of their applications.
pub fn revoke_workers_by_receipt(
    change_set: &mut ChangeSet<'_>,
    reason: Reason,
    matches: impl Fn(&Receipt) -> bool,
) -> Result<Vec<CertId>, Abort> {
    let all = receipts(change_set.view, None, change_set.at)?;
    let workers: std::collections::BTreeSet<SpiffeId> =
        all.into_iter().filter(matches).map(|receipt| receipt.node).collect();
    if workers.is_empty() {
        Ok(Vec::new())
    } else {
        revoke_by_receipt(change_set, None, reason, |receipt| workers.contains(&receipt.node))
    }
}

/// Revokes the lost certificates that have a matching receipt from `worker`, or from any worker if `worker` is `None`.
pub fn revoke_by_receipt(
    change_set: &mut ChangeSet<'_>,
    worker: Option<&SpiffeId>,
    reason: Reason,
    matches: impl Fn(&Receipt) -> bool,
) -> Result<Vec<CertId>, Abort> {
    let mut certs = Vec::new();
    for receipt in receipts(change_set.view, worker, change_set.at)?.into_iter().filter(matches) {
        let Receipt { node, cert, not_after, .. } = receipt;
        if change_set.revoked_dependents.insert(cert) {
            change_set.revoke_now(cert, not_after, reason);
            change_set.delete(RECEIPTS.at((Slash(&node), cert)));
            certs.push(cert);
        }
    }
    Ok(certs)
}

/// Records that no existing backup is usable, because the backups contain compromised keys.
pub fn disown_backups(change_set: &mut ChangeSet<'_>) -> Result<(), Abort> {
    if replay::has(change_set.view, Feature::Journal)? {
        change_set.delete(LAST_BACKUP);
    }
    Ok(())
}
