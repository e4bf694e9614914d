//! The records of intermediate CAs.

use certus_pki::{Certificate, Serial, Sha256, SpiffeId, UnixTime};

use crate::format::Persist;

/// An issuer of leaf certificates.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x14, events(added_at), fixed(not_after))]
pub struct IssuerRecord {
    /// The SHA-256 of the key's SubjectPublicKeyInfo.
    pub key_hash: Sha256,
    /// The issuer's certificate.
    pub der: Vec<u8>,
    /// The issuer's subject in DER: the issuer name in its leaf certificates.
    pub subject_der: Vec<u8>,
    /// The end of the validity period.
    pub not_after: UnixTime,
    /// True if the issuer's leaf certificates are accepted.
    pub active: bool,
    pub added_at: UnixTime,
}

/// The retirement or distrust of an issuer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x52, events(at))]
pub struct IssuerEnd {
    pub at: UnixTime,
    /// True if the issuer's key may have leaked. False if the issuer has retired.
    pub distrusted: bool,
}

/// One certificate of an issuer. An issuer has a certificate from each root that signed it.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x53, fixed(not_after))]
pub struct IssuerCert {
    /// The key identifier of the root that signed the certificate.
    pub root_id: Vec<u8>,
    pub serial: Serial,
    pub not_after: UnixTime,
}

impl IssuerCert {
    pub(crate) fn of(certificate: &Certificate) -> IssuerCert {
        let root_id = certificate.authority_key_id.clone().unwrap_or_default();
        IssuerCert { root_id, serial: certificate.serial, not_after: certificate.not_after }
    }
}

/// The private key of an issuer that its manager has shared.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x74)]
pub struct SharedKey {
    /// Empty once the root data key that sealed the private key is destroyed.
    pub sealed: Vec<u8>,
}

/// A manager's issuer of certificates for applications.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x44, events(added_at), fixed(not_after))]
pub struct ServiceIssuer {
    pub manager: SpiffeId,
    /// The SHA-256 of the key's SubjectPublicKeyInfo.
    pub key_hash: Sha256,
    /// The issuer's certificate, which is signed again after a root rotation.
    pub der: Vec<u8>,
    /// The end of the validity period.
    pub not_after: UnixTime,
    /// True if the manager may sign with this issuer. False if its key may be compromised.
    pub active: bool,
    pub added_at: UnixTime,
}
