//! Finds the withdrawals of a subject or a rule that could not reach a certificate, because a restore had lost it.

use certus_pki::Reason;

use super::{about, restores, row};
use crate::read::{blocks_on_subject, each_change};
use crate::record::{CertOrigin, Event, JournalEntry, LifeCycleEvent, Receipt, Withdrawal};
use crate::store::{StoreError, View};

/// Returns the reason to revoke a worker's certificate, if its subject was blocked or its rule revoked since it was issued,
/// or if its rule had been withdrawn before that, unknown to the managers.
pub(crate) fn withdrawn_origin(view: &dyn View, receipt: &Receipt) -> Result<Option<Reason>, StoreError> {
    let CertOrigin::Rule(admission) = &receipt.origin else { return Ok(None) };
    let blocks = blocks_on_subject(view, &admission.subject, false)?;
    if let Some(block) = blocks.iter().find(|block| receipt.issued_at <= block.at) {
        return Ok(Some(block.reason));
    }
    let Some(rule) = &admission.rule else { return Ok(None) };
    let changes = about(view, &Withdrawal::AdmissionRule { name: rule.clone(), left: None }.subject())?;
    let mut is_revoked = false;
    for entry in changes.iter().filter(|entry| is_by_revived_rule(receipt, entry)) {
        // The receipt's managers knew the entry if it is in the data of the restore that followed them.
        let next = restores(view)?.into_iter().find(|restore| restore.generation > receipt.generation);
        let row = row(view, &entry.withdrawal.subject(), entry.epoch.generation)?;
        is_revoked |= row
            .zip(next)
            .is_some_and(|(row, next)| row.returned_by.is_some() && row.position > next.from.revision);
    }
    // Only the audit log says whether a removal had `--revoke`. The journal spares most workers that search.
    if changes.iter().any(|entry| receipt.issued_at <= entry.at) {
        each_change(view, |record| {
            if let Event::LifeCycle(LifeCycleEvent::RuleRemoved { name, revoke: true }) = record.event {
                is_revoked |= name == *rule && receipt.issued_at < record.at;
            }
        })?;
    }
    Ok(is_revoked.then_some(Reason::PrivilegeWithdrawn))
}

/// Returns true if the rule of `entry` has given the certificate in a later generation, which may have lost that entry.
pub(crate) fn is_by_revived_rule(receipt: &Receipt, entry: &JournalEntry) -> bool {
    let (CertOrigin::Rule(admission), Withdrawal::AdmissionRule { name, .. }) =
        (&receipt.origin, &entry.withdrawal)
    else {
        return false;
    };
    admission.rule.as_ref() == Some(name) && entry.epoch.generation < receipt.generation
}
