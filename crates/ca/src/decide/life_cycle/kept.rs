//! Records the revocations and distrusted issuers that nodes have kept across a restore.

use std::collections::BTreeSet;

use certus_pki::{
    Change, Epoch, Feature, Grant, IssuerRef, KeptTrust, Reason, Revocation, Role, Sha256, SpiffeId,
};

use crate::decide::{ChangeSet, checklist, journal, withdraw};
use crate::plan::{self, Abort, require_grant};
use crate::read::{self, replay};
use crate::record::{AdoptedCert, Cause, CertRecord, IssueReason, JournalEntry, NodeRecord, Withdrawal};
use crate::refusal::Refusal;
use crate::tables::issuers::{ABANDONED_ISSUERS, UNRECORDED_DISTRUSTED};
use crate::tables::roots::ADOPTED_CERTS;

/// Adds a worker's report to the journal, so that it outlasts the worker, this manager and another restore.
pub(super) fn record_report(
    change_set: &mut ChangeSet<'_>,
    node: &SpiffeId,
    revocations: &[Revocation],
    distrusted: &[IssuerRef],
    by: &SpiffeId,
) -> Result<(), Abort> {
    change_set.require_manager(by)?;
    let (view, at) = (change_set.view, change_set.at);
    let revocations = revocations.iter().map(|one| Revocation { at: one.at.min(at), ..*one }).collect();
    let kept = KeptTrust::default().with_revocations(revocations).with_distrusted(distrusted.to_vec());
    let new = read::journal::new_report(view, node, plan::unconfirmed(view, at, &kept)?, at)?;
    let Some(((slot, report), head)) = new.zip(read::journal::head(view)?) else {
        return Err(Refusal::AlreadyExists { what: "this report".to_owned() }.into());
    };
    let epoch = Epoch { revision: change_set.next_revision(), ..change_set.cluster.epoch };
    let entry = JournalEntry { epoch, at, withdrawal: Withdrawal::Report { slot, report } };
    Ok(journal::append(change_set, head, vec![(entry, None)])?)
}

/// Records what an admin has confirmed of the nodes' reports. Skips what is on record.
pub(super) fn confirm(
    change_set: &mut ChangeSet<'_>,
    revocations: &[Revocation],
    distrusted: &[IssuerRef],
    salt: Option<Sha256>,
    by: &SpiffeId,
) -> Result<(), Abort> {
    require_grant(change_set.view, by, Grant::Admin)?;
    // A manager that is on no record cannot be removed as compromised.
    if distrust(change_set, distrusted)?
        && let Some(restore) = read::journal::last_restore(change_set.view)?
    {
        if let Some(salt) = salt {
            let (after, at) = (change_set.after(), change_set.at);
            let of_same_manager = read::lost_with_distrusted(&after, &read::all_issuers(&after, at)?, at)?;
            let mut others = read::lost_without_manager(&after, at)?;
            others.retain(|other| {
                of_same_manager.contains(&other.key_hash)
                    && distrusted.iter().all(|named| named.key_hash != other.key_hash)
            });
            distrust(change_set, &others)?;
            super::restored::replace_secrets(change_set, salt)?;
        }
        checklist::theft_before_restore(change_set, Cause::Restore, restore.at, false)?;
    }
    revoke(change_set, revocations, Some(by))?;
    // The admin may have chosen these issuers herself.
    if change_set.incident.is_some() || !distrusted.is_empty() {
        journal::note_withdrawals(change_set)?;
    }
    Ok(())
}

/// Distrusts issuers, also those that are not on record. Only a removal ends the one that authenticates a manager.
/// Returns true if one of them is not on record.
pub(super) fn distrust(change_set: &mut ChangeSet<'_>, distrusted: &[IssuerRef]) -> Result<bool, Abort> {
    let kept = KeptTrust::default().with_distrusted(distrusted.to_vec());
    let kept = plan::unconfirmed(change_set.view, change_set.at, &kept)?;
    // Nodes report only the issuers that sign node certificates. An attacker with one has all keys of that manager,
    // and the shared ones.
    let is_named =
        |issuer: &read::IssuerView| kept.distrusted.iter().any(|named| named.key_hash == issuer.key_hash);
    let issuers = read::all_issuers(change_set.view, change_set.at)?;
    let mut members = BTreeSet::new();
    // A manager that has given up an issuer goes on with its later keys.
    let mut moved = BTreeSet::new();
    for issuer in issuers
        .iter()
        .filter(|issuer| is_named(issuer) && !issuer.was_shared && issuer.state != read::IssuerState::Signing)
    {
        if !ABANDONED_ISSUERS.at(issuer.key_hash).exists(change_set.view)? {
            members.extend(issuer.member);
        } else if issuer.purpose == read::IssuerPurpose::Nodes {
            moved.extend(issuer.member);
        }
    }
    let ended = withdraw::issuers(change_set, |issuer| {
        let is_of = |members: &BTreeSet<u64>| issuer.member.is_some_and(|member| members.contains(&member));
        let is_exposed = issuer.is_shared && !kept.distrusted.is_empty();
        is_named(issuer)
            || is_exposed
            || is_of(&members)
            || (is_of(&moved) && issuer.state != read::IssuerState::Signing)
    })?;
    let unrecorded =
        Vec::from_iter(kept.distrusted.iter().filter(|issuer| !ended.contains(&issuer.key_hash)));
    for &issuer in &unrecorded {
        change_set.put(UNRECORDED_DISTRUSTED.at(issuer.key_hash), issuer);
        change_set.change(Change::IssuerRemoved(issuer.key_hash));
    }
    Ok(!unrecorded.is_empty())
}

/// Distrusts the issuers from a lost time that may be a stolen manager's. Nodes accept them until they expire.
/// Returns true if one was not distrusted yet.
pub(super) fn distrust_lost(change_set: &mut ChangeSet<'_>) -> Result<bool, Abort> {
    let lost = read::lost_without_manager(&change_set.after(), change_set.at)?;
    Ok(!lost.is_empty() && distrust(change_set, &lost)?)
}

/// Records the lost ones of `revocations`. `by` is the admin who has confirmed them; `None` if they are from the journal.
pub(super) fn revoke(
    change_set: &mut ChangeSet<'_>,
    revocations: &[Revocation],
    by: Option<&SpiffeId>,
) -> Result<(), Abort> {
    let kept = KeptTrust::default().with_revocations(revocations.to_vec());
    let mut lost = plan::unconfirmed(change_set.view, change_set.at, &kept)?.revocations;
    // A node's expired certificate may still renew, or may have done so since the restore (I10).
    for expired in revocations.iter().filter(|one| by.is_none() && one.not_after < change_set.at) {
        if read::cert(change_set.view, &expired.cert)?.is_some()
            && read::journal::is_unconfirmed_revocation(change_set.view, &expired.cert)?
        {
            lost.push(*expired);
        }
    }
    let (mut revoked, mut operators) = (BTreeSet::new(), Vec::new());
    for revocation in lost {
        let Revocation { cert, reason, .. } = revocation;
        if let Some(record) = read::cert(change_set.view, &cert)? {
            for record in with_renewals(change_set, record, &revocation)? {
                if revoked.insert(record.cert) {
                    change_set.revoke(&record, reason);
                    operators.extend(withdraw_operator(change_set, &record, reason, by)?);
                    if read::node(change_set.view, &record.node)?
                        .is_some_and(|node| node.newest == record.cert)
                    {
                        withdraw::dependents(change_set, &record.node, reason)?;
                    }
                }
            }
        } else if !revoked.insert(cert) {
            continue;
        } else if let Some(record) = read::service_cert(change_set.view, &cert)? {
            withdraw::service_cert(change_set, record, reason);
        } else if let Some(record) = read::adopted_cert(change_set.view, &cert)? {
            change_set.put_revocation(Revocation {
                cert,
                at: change_set.at,
                reason,
                not_after: record.not_after,
            });
            let record = AdoptedCert { revoked: Some((change_set.at, reason)), ..record };
            change_set.put(ADOPTED_CERTS.at(cert), &record);
        } else {
            // Nodes take the time of the newest revocation for the cluster's time, so a report must not choose it.
            change_set.put_revocation(Revocation { at: change_set.at, ..revocation });
        }
    }
    match read::journal::last_restore(change_set.view)? {
        Some(restore) => {
            let operators = operators.iter().map(|operator| &operator.identity);
            super::misuse::undo_changes(change_set, operators, Grant::None, restore.at..=change_set.at)
                .map(drop)
        }
        None => Ok(()),
    }
}

/// Withdraws an operator whose newest certificate is revoked. Returns her record if what she has done with the restored
/// managers is still to be undone.
fn withdraw_operator(
    change_set: &mut ChangeSet<'_>,
    revoked: &CertRecord,
    reason: Reason,
    by: Option<&SpiffeId>,
) -> Result<Option<NodeRecord>, Abort> {
    let node = &revoked.node;
    let record = read::node(change_set.view, node)?.filter(|record| record.newest == revoked.cert);
    let Some(record) = record.filter(|_| node.role == Role::Client && Some(node) != by) else {
        return Ok(None);
    };
    // The journal has its own entries for what followed from a compromise.
    if let (Reason::KeyCompromise, Some(by)) = (reason, by) {
        return super::compromise::operator(change_set, node, by, super::compromise::Reported::BeforeRestore)
            .map(|()| None);
    }
    withdraw::tokens_above(change_set, node, Grant::None)?;
    Ok(Some(record))
}

/// Returns a revoked certificate, and those that its holder has got for it from the restored managers.
fn with_renewals(
    change_set: &ChangeSet<'_>,
    record: CertRecord,
    revocation: &Revocation,
) -> Result<Vec<CertRecord>, Abort> {
    // Expired certificates show the line of renewals too, and the last two of them can renew.
    let since =
        if replay::has(change_set.view, Feature::Journal)? { record.issued_at } else { change_set.at };
    let mut later = read::live_certs(change_set.view, &record.node, since)?;
    later.retain(|later| later.cert != record.cert && later.issued_at >= record.issued_at);
    // Within one second, the record has no order.
    if replay::has(change_set.view, Feature::Journal)?
        && later.iter().any(|later| later.how == IssueReason::Joined && later.issued_at > record.issued_at)
        && let Some(node) = read::node(change_set.view, &record.node)?
    {
        later.retain(|later| later.cert != node.newest || later.how == IssueReason::Joined);
    }
    // Any other certificate began another line of keys, or had replaced this one before its revocation.
    let is_renewal =
        |later: &CertRecord| later.how == IssueReason::Renewed && later.issued_at >= revocation.at;
    // The certificate before the newest can renew too, unless the record shows that the newest has done so.
    // An expired one cannot while its successor is valid.
    if let [successor, next, ..] = &later[..]
        && successor.how == IssueReason::Renewed
        && !is_renewal(successor)
        && is_renewal(next)
        && (next.issued_at <= record.not_after || successor.not_after < next.issued_at)
        && replay::has(change_set.view, Feature::Journal)?
        && read::node(change_set.view, &record.node)?
            .is_some_and(|node| node.previous != Some(successor.cert))
    {
        later.remove(0);
    }
    let node = read::node(change_set.view, &record.node)?;
    let is_usable = |later: &CertRecord| {
        later.is_live(change_set.at)
            || node
                .as_ref()
                .is_some_and(|node| node.newest == later.cert || node.previous == Some(later.cert))
    };
    Ok([record].into_iter().chain(later.into_iter().take_while(is_renewal).filter(is_usable)).collect())
}
