//! The rows of intermediate CAs, by the hash of their key.

use certus_pki::{IssuerRef, Serial, Sha256};

use super::{IssuerCert, IssuerEnd, IssuerRecord, ServiceIssuer, SharedKey};
use crate::cluster::{Since, Until};
use crate::tables::{Slash, rows};

rows! {
    ISSUERS[Sha256]: IssuerRecord = Table::Issuers;
    SERVICE_ISSUERS[Sha256]: ServiceIssuer = "service issuer/";
    ISSUER_CERTS[Slash<Sha256>, Serial]: IssuerCert = "issuer cert/";
    ISSUER_ENDS[Sha256]: IssuerEnd = "issuer end/";
    SHARED_KEYS[Sha256]: SharedKey = "shared key/";
    /// The latest expiry of the issuer's certificates that outlive node certificates.
    SIGNED_UNTIL[Sha256]: Until = "signed until/";
    /// The issuers that their manager has abandoned.
    ABANDONED_ISSUERS[Sha256]: Since = "abandoned issuer/";
    /// The abandoned issuers that still sign their CRLs.
    LISTING_ISSUERS[Sha256]: Since = "listing issuer/";
    /// The distrusted issuers whose certificates a restore has lost.
    UNRECORDED_DISTRUSTED[Sha256]: IssuerRef = "unrecorded distrusted/";
    /// By a manager's oldest issuer, and by an issuer of that manager that a restore has lost.
    LOST_ISSUERS[Sha256, Sha256]: () = "lost issuer/";
}
