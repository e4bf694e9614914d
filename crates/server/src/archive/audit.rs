//! Reads the audit log as one sequence: first from the archive, then from the store.

use certus_ca::store::View;
use certus_ca::{AuditRecord, archive};
use certus_pki::Diagnostic;
use certus_server_core::state::replicated_state::StateError;

use super::files::Files;

/// Consecutive audit records.
#[derive(Default)]
pub(crate) struct AuditPage {
    /// The last number before these records whose file is absent; zero if none was skipped.
    pub(crate) absent_through: u64,
    pub(crate) records: Vec<AuditRecord>,
    pub(crate) has_more: bool,
}

/// Returns at most `limit` records after the number `after`. A page ends before an absent file.
pub(crate) fn page(
    view: &dyn View,
    files: &Files<'_>,
    mut after: u64,
    limit: usize,
) -> Result<AuditPage, Diagnostic> {
    let mut page = AuditPage::default();
    let archived = archive::progress(view).map_err(StateError::Store)?.audit_through;
    for segment in archive::segments_after(view, if after < archived { 0 } else { u64::MAX }) {
        let segment = segment.map_err(StateError::Store)?;
        if segment.audit_through <= after {
            continue;
        }
        match files.read(view, &segment, archive::Segment::audit)? {
            Some(records) => page.records.extend(records.into_iter().filter(|record| record.number > after)),
            None if page.records.is_empty() => page.absent_through = segment.audit_through,
            None => return Ok(AuditPage { has_more: true, ..page }),
        }
        if page.records.len() >= limit {
            page.records.truncate(limit);
            return Ok(AuditPage { has_more: true, ..page });
        }
        after = segment.audit_through;
    }
    let stored =
        certus_ca::list_audit(view, Some(&certus_ca::after_audit_record(after)), limit - page.records.len());
    let stored = stored.map_err(StateError::Store)?;
    page.records.extend(stored.items);
    Ok(AuditPage { has_more: stored.next.is_some(), ..page })
}
