//! Reads what workers have reported after a restore, and decides which part of a new report to record.

use certus_pki::{CertId, Epoch, Feature, IssuerRef, KeptTrust, Revocation, SpiffeId, UnixTime};

use super::{Report, Withdrawal, about, last_restore};
use crate::blocks::{BlockTarget, block};
use crate::cluster::{self, replay};
use crate::issuers::{self, IssuerState};
use crate::limits::{REPORTED_AT_ONCE, REPORTED_MAX, REPORTS_MAX, REPORTS_PER_WORKER};
use crate::managers::manager;
use crate::nodes::{cert, revocation};
use crate::store::{StoreError, View};

/// A report in the database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordedReport {
    pub report: Report,
    /// False if its worker was removed, replaced or revoked since. That is how an admin rejects a report.
    pub counts: bool,
    slot: u64,
    epoch: Epoch,
}

/// Returns the reports of all generations, including items that have been confirmed or have expired since.
pub fn reports(view: &dyn View) -> Result<Vec<RecordedReport>, StoreError> {
    let mut all = Vec::new();
    for slot in 0..REPORTS_MAX {
        let entries = about(view, &Report::subject(slot))?;
        if entries.is_empty() {
            break;
        }
        for entry in entries {
            if let Withdrawal::Report { report, .. } = entry.withdrawal {
                let counts = !is_withdrawn(view, &report.node, entry.epoch)?;
                all.push(RecordedReport { report, counts, slot, epoch: entry.epoch });
            }
        }
    }
    Ok(all)
}

/// Returns true if `worker` is blocked, or was removed, replaced or revoked after `epoch`. Mere expiry does not count.
fn is_withdrawn(view: &dyn View, worker: &SpiffeId, epoch: Epoch) -> Result<bool, StoreError> {
    let target = BlockTarget::Id(worker.clone());
    let is_blocked = block(view, &target)?.is_some();
    let mut entries = about(view, &Withdrawal::Keys { node: worker.clone() }.subject())?;
    entries.extend(about(view, &Withdrawal::Block { target, block: None }.subject())?);
    Ok(is_blocked || entries.iter().any(|entry| epoch < entry.epoch))
}

/// Returns true unless the revocation is recorded, or concerns a current manager. Only its removal revokes a manager.
pub fn is_unconfirmed_revocation(view: &dyn View, id: &CertId) -> Result<bool, StoreError> {
    if revocation(view, id)?.is_some() {
        return Ok(false);
    }
    match cert(view, id)? {
        Some(record) => Ok(manager(view, &record.node)?.is_none()),
        None => Ok(true),
    }
}

/// Returns the revocations that the CRLs list only because of a report. Until the approval, reports of removed workers count
/// too, because other workers may have reported the same revocations.
pub fn listed_by_report(view: &dyn View, now: UnixTime) -> Result<Vec<Revocation>, StoreError> {
    let Some(restore) = last_restore(view)? else { return Ok(Vec::new()) };
    let mut listed = Vec::new();
    for RecordedReport { report, counts, .. } in reports(view)? {
        for one in report.revocations.iter().filter(|_| report.is_listed && (counts || restore.is_pending)) {
            if now <= one.not_after && is_unconfirmed_revocation(view, &one.cert)? {
                listed.push(*one);
            }
        }
    }
    Ok(listed)
}

/// Returns the next slot, and a report of the `unconfirmed` withdrawals that no other report has. Returns `None` if there
/// are no such withdrawals, or if there is no room.
pub fn new_report(
    view: &dyn View,
    worker: &SpiffeId,
    unconfirmed: KeptTrust,
    now: UnixTime,
) -> Result<Option<(u64, Report)>, StoreError> {
    let Some(restore) = last_restore(view)? else {
        return Ok(None);
    };
    // After one lifetime, no worker with a valid certificate is still missing, and a lying worker must not affect the CRLs.
    let lifetime = cluster::cluster_state(view)?.map(|cluster| cluster.settings.leaf_lifetime);
    let is_listed = restore.is_pending || lifetime.is_some_and(|lifetime| now <= restore.at.plus(lifetime));
    let all = reports(view)?;
    let KeptTrust { mut revocations, mut distrusted, .. } = unconfirmed;
    for known in all.iter().filter(|known| known.counts && (known.report.is_listed || !is_listed)) {
        revocations
            .retain(|new| known.report.revocations.iter().all(|revocation| revocation.cert != new.cert));
        distrusted.retain(|new| known.report.distrusted.iter().all(|issuer| issuer.key_hash != new.key_hash));
    }
    revocations.truncate(REPORTED_AT_ONCE);
    distrusted.truncate(REPORTED_AT_ONCE - revocations.len());
    let report = Report { node: worker.clone(), revocations, distrusted, is_listed };
    let own = || all.iter().filter(|known| known.epoch.generation == restore.generation);
    let slot = own().map(|known| known.slot + 1).max().unwrap_or(0);
    let has_room = slot < REPORTS_MAX
        && own().filter(|known| known.report.node == *worker).count() < REPORTS_PER_WORKER
        && own().map(|known| known.report.count()).sum::<usize>() + report.count() <= REPORTED_MAX;
    let is_blocked = block(view, &BlockTarget::Id(worker.clone()))?.is_some();
    Ok((report.count() > 0 && has_room && !is_blocked).then_some((slot, report)))
}

/// Returns the revocations and issuers in a node's report that are unrecorded and have not expired.
///
/// Omits the certificates and issuers of current managers, which are revoked only by removing the manager.
pub fn unconfirmed(view: &dyn View, at: UnixTime, kept: &KeptTrust) -> Result<KeptTrust, StoreError> {
    let kept = kept.live(at, usize::MAX);
    let issuers = issuers::all_issuers(view, at)?;
    let known = |issuer: &IssuerRef| issuers.iter().find(|known| known.key_hash == issuer.key_hash);
    let ended = issuers::unrecorded_distrusted(view, at)?;
    let is_new = |issuer: &IssuerRef| {
        known(issuer).is_none() && ended.iter().all(|ended| ended.key_hash != issuer.key_hash)
    };
    let mut distrusted = Vec::new();
    for issuer in kept.distrusted {
        let is_unconfirmed = match known(&issuer) {
            Some(known) if known.state == IssuerState::Signing => {
                replay::has(view, Feature::SafeDefaults)? && issuers::manager_below(view, known)?.is_none()
            }
            Some(known) => known.state.is_trusted(),
            None => is_new(&issuer),
        };
        distrusted.extend(is_unconfirmed.then_some(issuer));
    }
    let mut revocations = Vec::new();
    for revocation in kept.revocations {
        if is_unconfirmed_revocation(view, &revocation.cert)? {
            revocations.push(revocation);
        }
    }
    Ok(KeptTrust::default()
        .with_revocations(revocations)
        .with_distrusted(distrusted)
        .with_accepted(kept.accepted.into_iter().filter(is_new).collect()))
}
