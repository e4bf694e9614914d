//! Finds the withdrawals of a subject or a rule that could not reach a certificate, because a restore had lost it.

use certus_pki::Reason;

use super::about;
use crate::read::{blocks_on_subject, each_change};
use crate::record::{CertOrigin, Event, LifeCycleEvent, Receipt, Withdrawal};
use crate::store::{StoreError, View};

/// Returns the reason to revoke a worker's certificate, if its subject was blocked or its rule revoked since it was issued.
pub(crate) fn withdrawn_origin(view: &dyn View, receipt: &Receipt) -> Result<Option<Reason>, StoreError> {
    let CertOrigin::Rule(admission) = &receipt.origin else { return Ok(None) };
    let blocks = blocks_on_subject(view, &admission.subject, false)?;
    if let Some(block) = blocks.iter().find(|block| receipt.issued_at <= block.at) {
        return Ok(Some(block.reason));
    }
    let Some(rule) = &admission.rule else { return Ok(None) };
    // Only the audit log says whether a removal had `--revoke`. The journal spares most workers that search.
    let changes = about(view, &Withdrawal::AdmissionRule { name: rule.clone(), left: None }.subject())?;
    let mut is_revoked = false;
    if changes.iter().any(|entry| receipt.issued_at <= entry.at) {
        each_change(view, |record| {
            if let Event::LifeCycle(LifeCycleEvent::RuleRemoved { name, revoke: true }) = record.event {
                is_revoked |= name == *rule && receipt.issued_at < record.at;
            }
        })?;
    }
    Ok(is_revoked.then_some(Reason::PrivilegeWithdrawn))
}
