//! Reads the audit log.

use certus_pki::{Sha256, UnixTime};

use super::{AUDIT, AUDIT_HEAD, AuditRecord};
use crate::cluster::{self, TimeCorrection};
use crate::format::Document;
use crate::store::{StoreError, View};
use crate::tables::{Cursor, Page, page_of};

/// Calls `each` for every change in the audit log, oldest first. Each time is adjusted for later clock corrections.
///
/// The cost grows with the age of the cluster. Only migrations and the response to a compromise may call this; other
/// decisions read the [`History`](crate::history::History). Old routine records are missing: see `archive/entries.rs`.
pub fn each_change(view: &dyn View, mut each: impl FnMut(AuditRecord)) -> Result<(), StoreError> {
    let corrections = cluster::time_corrections(view)?;
    for record in AUDIT.span().values(view) {
        let record = record?;
        if record.refused.is_none() {
            let at = corrected_time(&corrections, &record);
            each(AuditRecord { at, ..record });
        }
    }
    Ok(())
}

/// Returns the time of a record, adjusted for later clock corrections.
pub(crate) fn corrected_time(corrections: &[TimeCorrection], record: &AuditRecord) -> UnixTime {
    let later = corrections.iter().filter(|correction| correction.audit > record.number);
    later.fold(record.at, |at, correction| at.min(correction.to))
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

/// Lists the audit records in the store, oldest first. Of the archived ones, it has only some.
pub fn list_audit(
    view: &dyn View,
    after: Option<&Cursor>,
    limit: usize,
) -> Result<Page<AuditRecord>, StoreError> {
    page_of(view, AUDIT, after, limit)
}
