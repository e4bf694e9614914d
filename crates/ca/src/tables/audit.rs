//! The rows of the audit log.

use super::rows;
use crate::record::AuditRecord;
use crate::record::meta::AuditHead;

rows! {
    AUDIT_HEAD: AuditHead = "audit";
    AUDIT[u64]: AuditRecord = Table::Audit;
}
