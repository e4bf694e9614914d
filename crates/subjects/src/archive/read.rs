//! Reads the state of the archive.

use certus_pki::{SpiffeId, UnixTime};

use super::{PROGRESS, Progress, SEGMENTS, STORED, SegmentInfo, WAITING};
use crate::audit::{AUDIT, AUDIT_HEAD};
use crate::limits::AUDIT_DISORDER_MAX;
use crate::store::{StoreError, View};
use crate::{cluster, managers};

/// Returns the default if the archive has never been on.
pub fn progress(view: &dyn View) -> Result<Progress, StoreError> {
    Ok(PROGRESS.get(view)?.unwrap_or_default())
}

/// Returns the segments after the one with this number.
pub fn segments_after(view: &dyn View, number: u64) -> impl Iterator<Item = Result<SegmentInfo, StoreError>> {
    SEGMENTS.span().since(number.saturating_add(1)).values(view)
}

/// Returns the encoded segment with this number, if it is still in the store.
pub fn waiting_segment(view: &dyn View, number: u64) -> Result<Option<Vec<u8>>, StoreError> {
    if progress(view)?.segments != number {
        return Ok(None);
    }
    view.get(WAITING.table, &WAITING.key)
}

/// Returns the present managers, each with the number of the last segment that it has stored.
pub fn stored_by_managers(view: &dyn View) -> Result<Vec<(SpiffeId, u64)>, StoreError> {
    let present = managers::all_managers(view)?.into_iter().filter(|manager| manager.removed_at.is_none());
    let through = |member| Ok(STORED.at(member).get(view)?.map_or(0, |stored| stored.through));
    present.map(|manager| Ok((manager.node, through(manager.member)?))).collect()
}

/// Returns true if `manager` has files that are neither in the store nor copied by another manager yet.
pub fn has_only_copy(view: &dyn View, manager: &SpiffeId) -> Result<bool, StoreError> {
    let (own, others): (Vec<_>, Vec<_>) =
        stored_by_managers(view)?.into_iter().partition(|(node, _)| node == manager);
    let last = |managers: &[(SpiffeId, u64)]| managers.iter().map(|(_, through)| *through).max();
    let left_store = progress(view)?.segments - u64::from(WAITING.exists(view)?);
    Ok(last(&others).is_some_and(|copied| Some(copied) < last(&own) && copied < left_store))
}

/// Returns a number of records at the start of the audit log that are all older than `since`.
pub fn audit_records_before(view: &dyn View, since: UnixTime) -> Result<u64, StoreError> {
    let since = since.minus(AUDIT_DISORDER_MAX);
    // After a correction of the clock, later times stand before earlier ones.
    if cluster::was_ahead_of(view, since)? {
        return Ok(0);
    }
    let archived = progress(view)?.audit_through;
    let (mut older, mut end) = (archived, AUDIT_HEAD.get(view)?.map_or(0, |head| head.count));
    while older < end {
        let middle = (older + end).div_ceil(2);
        match AUDIT.at(middle).get(view)?.is_some_and(|record| record.at < since) {
            true => older = middle,
            false => end = middle - 1,
        }
    }
    if older > archived {
        return Ok(older);
    }
    older = 0;
    for segment in segments_after(view, 0) {
        let segment = segment?;
        if segment.audit_until >= Some(since) {
            break;
        }
        older = segment.audit_through;
    }
    Ok(older)
}
