//! Records the revocations and distrusted issuers that nodes have kept across a restore.

use std::collections::BTreeSet;

use certus_pki::{Epoch, Feature, Grant, IssuerRef, KeptTrust, Reason, Revocation, Role, Sha256, SpiffeId};
use certus_subjects::checklist::Cause;
use certus_subjects::cluster::replay;
use certus_subjects::decision::{Abort, ChangeSet, Refusal};
use certus_subjects::journal::{self, JournalEntry, Withdrawal};
use certus_subjects::nodes::{self, CertRecord, IssueReason, NodeRecord, require_grant};
use certus_subjects::roots::{self, ADOPTED_CERTS, AdoptedCert};
use certus_subjects::{apps, issuers, tokens};

use super::{replace_secrets, undo_changes};
use crate::incidents::{self, Reported};

/// Adds a worker's report to the journal, so that the report outlasts the worker, this manager and another restore.
pub(crate) fn record_report(
    change_set: &mut ChangeSet<'_>,
    node: &SpiffeId,
    revocations: &[Revocation],
    distrusted: &[IssuerRef],
    by: &SpiffeId,
) -> Result<(), Abort> {
    change_set.require_manager(by)?;
    let (view, at) = (change_set.view, change_set.at);
    let revocations = revocations
        .iter()
        .map(|revocation| Revocation { at: revocation.at.min(at), ..*revocation })
        .collect();
    let kept = KeptTrust::default().with_revocations(revocations).with_distrusted(distrusted.to_vec());
    let new = journal::new_report(view, node, journal::unconfirmed(view, at, &kept)?, at)?;
    let Some(((slot, report), head)) = new.zip(journal::head(view)?) else {
        return Err(Refusal::AlreadyExists { what: "this report".to_owned() }.into());
    };
    let epoch = Epoch { revision: change_set.next_revision(), ..change_set.cluster.epoch };
    let entry = JournalEntry { epoch, at, withdrawal: Withdrawal::Report { slot, report } };
    Ok(journal::append(change_set, head, vec![(entry, None)])?)
}

/// Records the parts of the nodes' reports that an admin has confirmed. Skips what is already in the database.
pub(crate) fn confirm_kept(
    change_set: &mut ChangeSet<'_>,
    revocations: &[Revocation],
    distrusted: &[IssuerRef],
    salt: Option<Sha256>,
    by: &SpiffeId,
) -> Result<(), Abort> {
    require_grant(change_set.view, by, Grant::Admin)?;
    // A manager that is not in the database cannot be removed as compromised.
    if incidents::distrust_issuers(change_set, distrusted)?
        && let Some(restore) = journal::last_restore(change_set.view)?
    {
        if let Some(salt) = salt {
            let (after, at) = (change_set.after(), change_set.at);
            let of_same_manager =
                issuers::lost_with_distrusted(&after, &issuers::all_issuers(&after, at)?, at)?;
            let mut others = issuers::lost_without_manager(&after, at)?;
            others.retain(|other| {
                of_same_manager.contains(&other.key_hash)
                    && distrusted.iter().all(|named| named.key_hash != other.key_hash)
            });
            incidents::distrust_issuers(change_set, &others)?;
            replace_secrets(change_set, salt)?;
        }
        incidents::theft_before_restore(change_set, Cause::Restore, restore.at, false)?;
    }
    revoke_kept(change_set, revocations, Some(by))?;
    // The admin may have chosen these issuers herself.
    if change_set.incident.is_some() || !distrusted.is_empty() {
        journal::note_withdrawals(change_set)?;
    }
    Ok(())
}

/// Records those `revocations` that were lost. `by` is the admin who has confirmed them; `None` if they are from the journal.
pub(super) fn revoke_kept(
    change_set: &mut ChangeSet<'_>,
    revocations: &[Revocation],
    by: Option<&SpiffeId>,
) -> Result<(), Abort> {
    let kept = KeptTrust::default().with_revocations(revocations.to_vec());
    let mut lost = journal::unconfirmed(change_set.view, change_set.at, &kept)?.revocations;
    // A node's expired certificate may still renew, or may have done so since the restore (I10).
    for expired in
        revocations.iter().filter(|revocation| by.is_none() && revocation.not_after < change_set.at)
    {
        if nodes::cert(change_set.view, &expired.cert)?.is_some()
            && journal::is_unconfirmed_revocation(change_set.view, &expired.cert)?
        {
            lost.push(*expired);
        }
    }
    let (mut revoked, mut operators) = (BTreeSet::new(), Vec::new());
    for revocation in lost {
        let Revocation { cert, reason, .. } = revocation;
        if let Some(record) = nodes::cert(change_set.view, &cert)? {
            for record in with_renewals(change_set, record, &revocation)? {
                if revoked.insert(record.cert) {
                    change_set.revoke(&record, reason);
                    operators.extend(withdraw_operator(change_set, &record, reason, by)?);
                    if nodes::node(change_set.view, &record.node)?
                        .is_some_and(|node| node.newest == record.cert)
                    {
                        apps::revoke_dependents(change_set, &record.node, reason)?;
                    }
                }
            }
        } else if !revoked.insert(cert) {
            continue;
        } else if let Some(record) = apps::service_cert(change_set.view, &cert)? {
            apps::revoke_cert(change_set, record, reason);
        } else if let Some(record) = roots::adopted_cert(change_set.view, &cert)? {
            change_set.revoke_now(cert, record.not_after, reason);
            let record = AdoptedCert { revoked: Some((change_set.at, reason)), ..record };
            change_set.put(ADOPTED_CERTS.at(cert), &record);
        } else {
            // Nodes take the time of the newest revocation for the cluster's time, so a report must not choose it.
            change_set.revoke_now(cert, revocation.not_after, reason);
        }
    }
    match journal::last_restore(change_set.view)? {
        Some(restore) => {
            let operators = operators.iter().map(|operator| &operator.identity);
            undo_changes(change_set, operators, Grant::None, restore.at..=change_set.at).map(drop)
        }
        None => Ok(()),
    }
}

/// Revokes the tokens of an operator whose newest certificate is revoked. Returns the operator's record if her changes since
/// the restore must still be undone.
fn withdraw_operator(
    change_set: &mut ChangeSet<'_>,
    revoked: &CertRecord,
    reason: Reason,
    by: Option<&SpiffeId>,
) -> Result<Option<NodeRecord>, Abort> {
    let node = &revoked.node;
    let record = nodes::node(change_set.view, node)?.filter(|record| record.newest == revoked.cert);
    let Some(record) = record.filter(|_| node.role == Role::Client && Some(node) != by) else {
        return Ok(None);
    };
    // The journal has its own entries for what followed from a compromise.
    if let (Reason::KeyCompromise, Some(by)) = (reason, by) {
        return incidents::report_operator(change_set, node, by, Reported::BeforeRestore).map(|()| None);
    }
    tokens::close_above(change_set, node, Grant::None)?;
    Ok(Some(record))
}

/// Returns a revoked certificate, and the renewals that its owner has obtained with it from the restored managers.
fn with_renewals(
    change_set: &ChangeSet<'_>,
    record: CertRecord,
    revocation: &Revocation,
) -> Result<Vec<CertRecord>, Abort> {
    // Expired certificates are part of the sequence of renewals too, and the last two certificates can renew.
    let since =
        if replay::has(change_set.view, Feature::Journal)? { record.issued_at } else { change_set.at };
    let mut later = nodes::live_certs(change_set.view, &record.node, since)?;
    later.retain(|later| later.cert != record.cert && later.issued_at >= record.issued_at);
    // The database does not order the certificates of one second.
    if replay::has(change_set.view, Feature::Journal)?
        && later.iter().any(|later| later.how == IssueReason::Joined && later.issued_at > record.issued_at)
        && let Some(node) = nodes::node(change_set.view, &record.node)?
    {
        later.retain(|later| later.cert != node.newest || later.how == IssueReason::Joined);
    }
    // Any other certificate began a new sequence of keys, or had replaced `record` before the revocation.
    let is_renewal =
        |later: &CertRecord| later.how == IssueReason::Renewed && later.issued_at >= revocation.at;
    // The certificate before the newest can renew too, unless the database shows that the newest has renewed.
    // An expired certificate cannot renew while its successor is valid.
    if let [successor, next, ..] = &later[..]
        && successor.how == IssueReason::Renewed
        && !is_renewal(successor)
        && is_renewal(next)
        && (next.issued_at <= record.not_after || successor.not_after < next.issued_at)
        && replay::has(change_set.view, Feature::Journal)?
        && nodes::node(change_set.view, &record.node)?
            .is_some_and(|node| node.previous != Some(successor.cert))
    {
        later.remove(0);
    }
    let node = nodes::node(change_set.view, &record.node)?;
    let is_usable = |later: &CertRecord| {
        later.is_live(change_set.at)
            || node
                .as_ref()
                .is_some_and(|node| node.newest == later.cert || node.previous == Some(later.cert))
    };
    Ok([record].into_iter().chain(later.into_iter().take_while(is_renewal).filter(is_usable)).collect())
}
