//! Writes the rows of join rules, and of the nodes that they have enrolled.

use certus_pki::{Grant, Reason, SpiffeId};

use super::{
    ADMISSION_RULES, ADMISSIONS, ADMITTED_UNTIL, Admission, AdmissionRule, RuleRecord, USED_TOKENS,
    admission, admission_rules, last_admission,
};
use crate::decision::{Abort, ChangeSet, Refusal};
use crate::limits::TOKEN_REMEMBERED;
use crate::nodes::{self, NODES, NodeRecord, NodeState};
use crate::suspensions::{self, Credential};

impl ChangeSet<'_> {
    /// Writes a join rule.
    pub fn put_rule(&mut self, record: &RuleRecord) {
        self.put(ADMISSION_RULES.at(AdmissionRule::id_of(&record.rule.name)), record);
    }
}

/// The expired JWTs to delete at each enrolment and each deletion of a node. More than one, because renewals add rows.
const TOKENS_DELETED_AT_ONCE: usize = 8;

/// Keeps the record of a compromised, already revoked client from expiring. In earlier versions, that record is the block.
pub fn end_release(change_set: &mut ChangeSet<'_>, record: &NodeRecord) -> Result<(), Abort> {
    if let Some(admission) = super::admission(change_set.view, &record.identity)? {
        delete_admission(change_set, record)?;
        change_set.put(ADMISSIONS.at(&record.identity), &Admission { is_released: false, ..admission });
    }
    Ok(())
}

/// Recreates, as revoked, the record of a client that was deleted after its expiry. Refuses any other node.
pub fn block_deleted(
    change_set: &mut ChangeSet<'_>,
    identity: &SpiffeId,
    reason: Reason,
) -> Result<NodeRecord, Abort> {
    let newest = nodes::last_cert_of(change_set.view, identity)?;
    let admitted = last_admission(change_set.view, identity)?;
    let (Some(newest), Some((admitted_at, admission))) = (newest, admitted) else {
        return Err(Refusal::UnknownNode { node: identity.clone() }.into());
    };
    let record = NodeRecord::new(identity.clone(), Grant::None, Vec::new(), newest, admitted_at);
    let record = NodeRecord { state: NodeState::Revoked { at: change_set.at, reason }, ..record };
    change_set.put(NODES.at(identity), &record);
    change_set.put(ADMISSIONS.at(identity), &admission);
    Ok(record)
}

pub(crate) fn delete_expired_tokens(change_set: &mut ChangeSet<'_>) -> Result<(), Abort> {
    let expired = USED_TOKENS.span().before(change_set.at.minus(TOKEN_REMEMBERED));
    Ok(change_set.delete_first(&expired, TOKENS_DELETED_AT_ONCE)?)
}

/// Lets join rules enrol a revoked node again, and lets its record expire. Returns false if no rule has enrolled the node.
pub(crate) fn release_admission(change_set: &mut ChangeSet<'_>, record: &NodeRecord) -> Result<bool, Abort> {
    let admission = super::admission(change_set.view, &record.identity)?;
    let Some((admission, newest)) = admission.zip(nodes::cert(change_set.view, &record.newest)?) else {
        return Ok(false);
    };
    change_set.put(ADMISSIONS.at(&record.identity), &Admission { is_released: true, ..admission });
    change_set.mark(ADMITTED_UNTIL.at((newest.not_after, &record.identity)));
    Ok(true)
}

/// Deletes the rows which say that a join rule has enrolled a node.
pub(crate) fn delete_admission(change_set: &mut ChangeSet<'_>, record: &NodeRecord) -> Result<(), Abort> {
    if admission(change_set.view, &record.identity)?.is_some() {
        change_set.delete(ADMISSIONS.at(&record.identity));
        if let Some(newest) = nodes::cert(change_set.view, &record.newest)? {
            change_set.delete(ADMITTED_UNTIL.at((newest.not_after, &record.identity)));
        }
    }
    Ok(())
}

/// Suspends the join rules that match.
pub fn suspend_admission_rules(
    change_set: &mut ChangeSet<'_>,
    matches: impl Fn(&RuleRecord) -> bool,
) -> Result<(), Abort> {
    for record in admission_rules(change_set.view)?.into_iter().filter(matches) {
        suspensions::suspend(change_set, Credential::Admission(AdmissionRule::id_of(&record.rule.name)));
        change_set
            .put_rule(&RuleRecord { suspended_at: record.suspended_at.or(Some(change_set.at)), ..record });
    }
    Ok(())
}
