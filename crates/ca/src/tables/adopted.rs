//! The rows of an imported CA.

use certus_pki::{CertId, Sha256};

use super::rows;
use crate::record::{AdoptedCa, AdoptedCert, AdoptedIssuer};

rows! {
    ADOPTED_CA: AdoptedCa = "adopted ca";
    ADOPTED_CERTS[CertId]: AdoptedCert = "adopted cert/";
    /// The imported CAs whose CRLs the cluster publishes.
    ADOPTED_ISSUERS[Sha256]: AdoptedIssuer = "adopted issuer/";
}
