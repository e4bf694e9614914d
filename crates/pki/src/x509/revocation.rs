//! Revocations of certificates: time and reason.

use std::fmt;
use std::str::FromStr;

use crate::base::escape::shorten;
use crate::base::hash::Sha256;
use crate::base::time::UnixTime;
use crate::x509::serial::Serial;

/// The globally unique id of a certificate: its issuer's public key and its serial number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CertId {
    /// The SHA-256 of the issuer's SubjectPublicKeyInfo.
    pub issuer: Sha256,
    /// The serial number, unique under that issuer.
    pub serial: Serial,
}

/// A revoked certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Revocation {
    /// The certificate.
    pub cert: CertId,
    /// The time of the revocation in the cluster.
    pub at: UnixTime,
    /// The reason.
    pub reason: Reason,
    /// The expiry of the certificate, after which the revocation may be removed.
    pub not_after: UnixTime,
}

/// The reason of a revocation: those of RFC 5280 5.3.1 that an operator can give.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Reason {
    /// No reason was given.
    Unspecified,
    /// The private key may be known to others.
    KeyCompromise,
    /// The names or the role changed.
    AffiliationChanged,
    /// Another certificate replaced it.
    Superseded,
    /// The node does not exist any more.
    CessationOfOperation,
    /// The permission to use it was withdrawn.
    PrivilegeWithdrawn,
}

impl Reason {
    /// Every reason.
    pub const ALL: [Reason; 6] = [
        Reason::Unspecified,
        Reason::KeyCompromise,
        Reason::AffiliationChanged,
        Reason::Superseded,
        Reason::CessationOfOperation,
        Reason::PrivilegeWithdrawn,
    ];

    /// Returns the reason as text.
    pub const fn as_str(self) -> &'static str {
        match self {
            Reason::Unspecified => "unspecified",
            Reason::KeyCompromise => "key-compromise",
            Reason::AffiliationChanged => "affiliation-changed",
            Reason::Superseded => "superseded",
            Reason::CessationOfOperation => "cessation-of-operation",
            Reason::PrivilegeWithdrawn => "privilege-withdrawn",
        }
    }

    /// Returns the code of RFC 5280 5.3.1.
    pub const fn number(self) -> u8 {
        match self {
            Reason::Unspecified => 0,
            Reason::KeyCompromise => 1,
            Reason::AffiliationChanged => 3,
            Reason::Superseded => 4,
            Reason::CessationOfOperation => 5,
            Reason::PrivilegeWithdrawn => 9,
        }
    }

    /// Returns the reason with this code.
    pub fn from_number(number: u8) -> Option<Reason> {
        Reason::ALL.into_iter().find(|reason| reason.number() == number)
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl FromStr for Reason {
    type Err = ReasonError;

    fn from_str(text: &str) -> Result<Reason, ReasonError> {
        // OpenSSL and easy-rsa write `keyCompromise`, as RFC 5280 does.
        let is_it = |reason: &Reason| {
            reason.as_str() == text || reason.as_str().replace('-', "").eq_ignore_ascii_case(text)
        };
        let found = Reason::ALL.into_iter().find(is_it);
        found.ok_or_else(|| ReasonError(shorten(text, 40)))
    }
}

/// Text that is not a reason.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{0}` is not a reason, expected unspecified, key-compromise, affiliation-changed, superseded, cessation-of-operation or privilege-withdrawn"
)]
pub struct ReasonError(String);
