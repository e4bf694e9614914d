//! Reads the records of intermediate CAs.

use certus_pki::cert::CertificateError;
use certus_pki::{Certificate, Sha256};

use super::{ISSUERS, IssuerRecord, SERVICE_ISSUERS, ServiceIssuer};
use crate::store::{StoreError, Table, View};

/// Returns the issuer with this key.
pub fn issuer(view: &dyn View, key_hash: &Sha256) -> Result<Option<IssuerRecord>, StoreError> {
    ISSUERS.at(key_hash).get(view)
}

/// Returns all issuers for nodes, including inactive ones, by key.
pub fn node_issuers(view: &dyn View) -> Result<Vec<IssuerRecord>, StoreError> {
    ISSUERS.span().all(view)
}

pub(crate) fn parse_stored(table: Table, der: &[u8]) -> Result<Certificate, StoreError> {
    let broken = |error: CertificateError| StoreError { table, what: format!("cannot decode a CA: {error}") };
    Certificate::from_der(der).map_err(broken)
}

/// Returns all managers' issuers for applications, including inactive ones, by key.
pub(crate) fn service_issuers(view: &dyn View) -> Result<Vec<ServiceIssuer>, StoreError> {
    SERVICE_ISSUERS.span().all(view)
}

/// Returns the issuer for applications with this key identifier: the first 20 bytes of its key's hash (RFC 7093
/// §2).
pub fn service_issuer(view: &dyn View, key_id: &[u8]) -> Result<Option<ServiceIssuer>, StoreError> {
    if key_id.len() != 20 {
        return Ok(None);
    }
    SERVICE_ISSUERS.under(key_id).first(view)
}
