//! Reads the audit log.

use certus_pki::{Lifetime, Sha256, UnixTime};

use super::{AUDIT, AUDIT_HEAD, AuditRecord};
use crate::cluster;
use crate::format::Document;
use crate::store::{StoreError, View};
use crate::tables::{Cursor, Page, page_of};

/// A refusal does not advance the cluster's time. So the next leader's records can be earlier, by the difference of their clocks.
const AUDIT_DISORDER_MAX: Lifetime = Lifetime::from_secs(60);

/// Calls `each` for every change in the audit log, oldest first. Each time is adjusted for later clock corrections.
///
/// The cost grows with the age of the cluster. Only migrations and the response to a compromise may call this; other
/// decisions read the [`History`](crate::history::History).
pub fn each_change(view: &dyn View, mut each: impl FnMut(AuditRecord)) -> Result<(), StoreError> {
    let corrections = cluster::time_corrections(view)?;
    for record in AUDIT.span().values(view) {
        let record = record?;
        if record.refused.is_none() {
            let later = corrections.iter().filter(|correction| correction.audit > record.number);
            let at = later.fold(record.at, |at, correction| at.min(correction.to));
            each(AuditRecord { at, ..record });
        }
    }
    Ok(())
}

/// Returns the cursor before the last `count` audit records; `None` if there are no more than that.
pub fn before_last(view: &dyn View, count: u64) -> Result<Option<Cursor>, StoreError> {
    let head = AUDIT_HEAD.get(view)?;
    let before = head.map_or(0, |head| head.count).saturating_sub(count);
    Ok((before > 0).then(|| after_audit_record(before)))
}

/// Returns a number of records at the start of the log that are all older than `since`, by binary search.
pub fn audit_records_before(view: &dyn View, since: UnixTime) -> Result<u64, StoreError> {
    let since = since.minus(AUDIT_DISORDER_MAX);
    let (mut older, mut end) = (0, AUDIT_HEAD.get(view)?.map_or(0, |head| head.count));
    // After a correction of the clock, later times stand before earlier ones.
    if cluster::was_ahead_of(view, since)? {
        return Ok(0);
    }
    while older < end {
        let middle = (older + end).div_ceil(2);
        match AUDIT.at(middle).get(view)?.is_some_and(|record| record.at < since) {
            true => older = middle,
            false => end = middle - 1,
        }
    }
    Ok(older)
}

/// Returns the cursor after the audit record with this number.
pub fn after_audit_record(number: u64) -> Cursor {
    Cursor(AUDIT.at(number).key.into_owned())
}

/// Returns the number and the hash of the newest audit record, as they were when it was written. The table
/// does not show whether its last records were deleted or changed.
pub fn audit_end(view: &dyn View) -> Result<Option<(u64, Sha256)>, StoreError> {
    let head = AUDIT_HEAD.get(view)?;
    Ok(head.map(|head| (head.count, head.hash)))
}

/// Returns the hash of an audit record, which the next record has as [`AuditRecord::previous`].
pub fn audit_hash(record: &AuditRecord) -> Sha256 {
    Sha256::of(&record.encode())
}

/// Lists audit records, oldest first.
pub fn list_audit(
    view: &dyn View,
    after: Option<&Cursor>,
    limit: usize,
) -> Result<Page<AuditRecord>, StoreError> {
    page_of(view, AUDIT, after, limit)
}
