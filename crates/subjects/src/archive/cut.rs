//! Decides when records are due, and moves them into segments.

use certus_pki::{Lifetime, Sha256, SpiffeId, UnixTime};

use super::{
    ArchiveStep, PROGRESS, Progress, SEGMENTS, STORED, Segment, SegmentInfo, Stored, WAITING, certs, entries,
    progress, stored_by_managers,
};
use crate::decision::{Abort, ChangeSet, Refusal, Reply};
use crate::format::Document;
use crate::limits::{CUTOFF_INTERVAL, CUTOFF_STEP_MAX, SEGMENT_BYTES};
use crate::managers;
use crate::settings::{POLICY, Policy, policy};
use crate::store::{StoreError, View};

pub fn step(change_set: &mut ChangeSet<'_>, step: ArchiveStep, by: &SpiffeId) -> Result<Reply, Abort> {
    change_set.require_manager(by)?;
    let view = change_set.view;
    match step {
        ArchiveStep::Begin(period) => {
            let policy = Policy { archive_after: Some(period), ..policy(view)? };
            if PROGRESS.exists(view)?
                || policy.out_of_bounds().is_some()
                || !change_set.has_safe_defaults()?
            {
                return Err(Refusal::out_of_bounds("archive", "that of a new cluster", period).into());
            }
            follow(change_set, policy)?;
            change_set.put(POLICY, &policy);
        }
        ArchiveStep::Cut => cut(change_set)?,
        ArchiveStep::Stored(through) => {
            if let Some(manager) = managers::manager(view, by)? {
                let through = through.min(progress(view)?.segments);
                change_set.put(STORED.at(manager.member), &Stored { through });
            }
        }
    }
    Ok(Reply::Done { revision: change_set.next_epoch().revision })
}

/// Applies a new period at once. The admin who sets it vouches for the clock.
pub fn follow(change_set: &mut ChangeSet<'_>, new: Policy) -> Result<(), StoreError> {
    let former = policy(change_set.view)?.archive_after;
    if let Some(period) = new.archive_after.filter(|period| former != Some(*period)) {
        let (advanced_at, cutoff) = (change_set.at, change_set.at.minus(period));
        let position = (cutoff > change_set.cluster.founded_at).then(Vec::new);
        change_set.put(PROGRESS, &Progress { cutoff, advanced_at, position, ..progress(change_set.view)? });
    }
    Ok(())
}

/// Returns true if [`ArchiveStep::Cut`] would change anything at `now`.
pub fn is_cut_due(view: &dyn View, now: UnixTime) -> Result<bool, StoreError> {
    let progress = progress(view)?;
    if WAITING.exists(view)? {
        return is_stored_everywhere(view, &progress);
    }
    Ok(policy(view)?.archive_after.is_some_and(|period| advanced(progress, period, now).position.is_some()))
}

fn is_stored_everywhere(view: &dyn View, progress: &Progress) -> Result<bool, StoreError> {
    let least = stored_by_managers(view)?.into_iter().map(|(_, through)| through).min();
    Ok(least >= Some(progress.segments))
}

/// Moves the cutoff once a day. A clock that jumps ahead cannot move it further than usual.
fn advanced(progress: Progress, period: Lifetime, now: UnixTime) -> Progress {
    if now < progress.advanced_at.plus(CUTOFF_INTERVAL) {
        return progress;
    }
    let cutoff = now.minus(period).min(progress.cutoff.plus(CUTOFF_STEP_MAX));
    Progress { cutoff, advanced_at: now, position: Some(Vec::new()), ..progress }
}

fn cut(change_set: &mut ChangeSet<'_>) -> Result<(), StoreError> {
    let view = change_set.view;
    let progress = progress(view)?;
    if WAITING.exists(view)? {
        if !is_stored_everywhere(view, &progress)? {
            return Ok(());
        }
        change_set.delete(WAITING);
    }
    let Some(period) = policy(view)?.archive_after else { return Ok(()) };
    let mut progress = advanced(progress, period, change_set.at);
    let Some(position) = progress.position.take() else { return Ok(()) };
    let (cutoff, mut room) = (progress.cutoff, SEGMENT_BYTES);
    let (audit, audit_until) = entries::take(change_set, progress.audit_through, cutoff, &mut room)?;
    let service_certs = certs::take_of_services(change_set, cutoff, &mut room)?;
    let (node_certs, position) = certs::take_of_nodes(change_set, position, cutoff, &mut room)?;
    progress.position = position;
    progress.audit_through += audit.len() as u64;
    let certs = (service_certs.len() + node_certs.len()) as u64;
    let segment = Segment { audit, node_certs, service_certs };
    if segment != Segment::default() {
        progress.segments += 1;
        let bytes = segment.encode();
        let (number, audit_through, hash) = (progress.segments, progress.audit_through, Sha256::of(&bytes));
        change_set.put(SEGMENTS.at(number), &SegmentInfo { number, hash, audit_through, audit_until, certs });
        change_set.put_encoded(WAITING, bytes);
    }
    change_set.put(PROGRESS, &progress);
    Ok(())
}
