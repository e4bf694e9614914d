//! The records of a CA that the cluster has adopted.

use crate::format::Persist;
use certus_pki::{CertId, Reason, UnixTime};

/// A CA outside the cluster whose certificates nodes accept by their names.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x21, fixed(adopted_at))]
pub struct AdoptedCa {
    /// The adopted CA's root certificate.
    pub root_der: Vec<u8>,
    /// The time at which the CA was adopted.
    pub adopted_at: UnixTime,
}

/// A certificate that an adopted CA issued before its adoption.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x22, events(revoked), fixed(issued_at, not_after))]
pub struct AdoptedCert {
    /// The certificate's issuer and serial.
    pub cert: CertId,
    /// The certificate's common name.
    pub name: String,
    /// The certificate's alternative names, as `dns:db.example.org`.
    pub names: Vec<String>,
    /// The time at which the certificate was issued.
    pub issued_at: UnixTime,
    /// The end of the validity period.
    pub not_after: UnixTime,
    /// The time and reason of the certificate's revocation.
    pub revoked: Option<(UnixTime, Reason)>,
}

impl AdoptedCert {
    /// Returns true if this is the certificate's common name, or one of its DNS names or e-mail addresses. Certificates that
    /// share a serial number have one record, with the other common names as `cn:NAME`.
    pub fn has_name(&self, name: &str) -> bool {
        let is_it = |one: &String| matches!(one.split_once(':'), Some(("dns" | "email" | "cn", value)) if value == name);
        self.name == name || self.names.iter().any(is_it)
    }
}

/// The adopted root, or a CA below it, whose CRL the cluster publishes.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x25)]
pub struct AdoptedIssuer {
    /// The CA's certificate.
    pub der: Vec<u8>,
    /// The CA's key, sealed with the cluster key. Without it, the managers publish the CRL that they were given last.
    pub key_sealed: Vec<u8>,
    /// The highest CRL number from before the adoption.
    pub list_number: u64,
}
