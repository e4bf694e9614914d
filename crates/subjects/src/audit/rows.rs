//! The rows of the audit log.

use super::AuditRecord;
use crate::cluster::AuditHead;
use crate::tables::rows;

rows! {
    AUDIT_HEAD: AuditHead = "audit";
    AUDIT[u64]: AuditRecord = Table::Audit;
}
