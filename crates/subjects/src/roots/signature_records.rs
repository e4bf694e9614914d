//! The signatures of the cluster's roots by an external root CA.

use certus_pki::{CertId, Certificate, Sha256, UnixTime};

use crate::format::Persist;

/// A company's certificate for one of the cluster's roots. Nodes present it, and never trust it.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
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

    /// Returns the company's certificate for the root.
    pub fn certificate(&self) -> Option<Certificate> {
        Certificate::from_der(self.path.first()?).ok()
    }

    /// Returns the issuer and the serial of that certificate.
    pub fn cert_id(&self) -> Option<CertId> {
        let signer = Certificate::from_der(self.path.get(1)?).ok()?;
        Some(CertId { issuer: signer.key_hash(), serial: self.certificate()?.serial })
    }

    /// Returns the key of the company's root.
    pub(crate) fn company_key(&self) -> Option<Sha256> {
        Some(Certificate::from_der(self.path.last()?).ok()?.key_hash())
    }

    /// Returns the fingerprint of the company's certificate for the root.
    pub fn id(&self) -> Sha256 {
        Sha256::of(self.path.first().map_or(&[], Vec::as_slice))
    }

    /// Returns true until that certificate expires. A CA above it may expire earlier, and be renewed.
    pub(crate) fn is_live(&self, now: UnixTime) -> bool {
        self.certificate().is_some_and(|ca| now <= ca.not_after)
    }

    /// Returns the part of the path that chains contain: all but the company's root.
    pub(crate) fn presented(&self) -> Vec<Certificate> {
        let mut path = self.certificates();
        path.pop();
        path
    }
}

impl std::fmt::Display for RootSignature {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Some(ca) = self.certificate() else { return Ok(()) };
        write!(
            f,
            "serial {} of `{}` for root {}",
            ca.serial,
            certus_pki::escape::line(&ca.issuer),
            self.root.short()
        )
    }
}

/// The signatures on record, newest first. Each stays valid until the company revokes it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Persist)]
#[record(kind = 0x5c)]
pub struct RootSignatures {
    /// One for each root.
    pub installed: Vec<RootSignature>,
    /// Those that were renewed or removed.
    pub removed: Vec<RootSignature>,
}

impl RootSignatures {
    pub fn iter(&self) -> impl Iterator<Item = &RootSignature> {
        self.installed.iter().chain(&self.removed)
    }

    pub fn is_installed(&self, id: &Sha256) -> bool {
        self.installed.iter().any(|one| one.id() == *id)
    }

    /// Replaces the signature of its root.
    pub fn install(&mut self, signature: &RootSignature, now: UnixTime) {
        self.remove(|earlier| earlier.root == signature.root || earlier.not_after < now, now);
        self.removed.retain(|earlier| earlier.id() != signature.id());
        self.installed.insert(0, signature.clone());
    }

    pub fn remove(&mut self, matches: impl Fn(&RootSignature) -> bool, now: UnixTime) {
        self.removed.splice(..0, self.installed.extract_if(.., |one| matches(one)));
        self.removed.retain(|one| one.is_live(now));
    }
}
