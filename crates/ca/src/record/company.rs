//! A company's signatures of the cluster's roots.

use certus_pki::{Certificate, Sha256, UnixTime};

/// A company's certificate for one of the cluster's roots. Nodes present it, and never trust it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RootSignature {
    /// The key of the cluster's root.
    pub root: Sha256,
    /// The certificate, the company's intermediates, and the company's root, DER.
    pub path: Vec<Vec<u8>>,
    /// The earliest expiry in the path.
    pub not_after: UnixTime,
    /// The number of cross-certificates to later roots that fit below it.
    pub room: u16,
    /// True if the path has name constraints, and the managers refuse names outside them.
    pub limits_names: bool,
}

impl RootSignature {
    /// Returns the path. Each certificate was parsed before it was recorded.
    pub fn certificates(&self) -> Vec<Certificate> {
        self.path.iter().filter_map(|der| Certificate::from_der(der).ok()).collect()
    }

    /// Returns the part of the path that chains contain: all but the company's root.
    pub(crate) fn presented(&self) -> Vec<Certificate> {
        let mut path = self.certificates();
        path.pop();
        path
    }
}

/// The signatures on record, newest first. Only the newest one of a root is presented. The company must revoke all
/// of them if that root is compromised.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RootSignatures {
    pub(crate) all: Vec<RootSignature>,
    /// Those that an operator has removed. They stay valid until the company revokes them.
    pub(crate) removed: Vec<RootSignature>,
}
