//! The signatures of the cluster's roots by an external root CA.

use certus_pki::{CertId, Certificate, Sha256, UnixTime};

use crate::format::Persist;

/// An external CA's certificate for one of the cluster's roots. Nodes present it, but never trust it.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct RootSignature {
    /// The key of the cluster's root.
    pub root: Sha256,
    /// The certificate, the external intermediate CAs, and the external root CA, in DER.
    pub path: Vec<Vec<u8>>,
    /// The earliest expiry in the path.
    pub not_after: UnixTime,
    /// The number of cross-certificates to later roots that fit below the certificate.
    pub room: u16,
    /// True if the path has name constraints, and the managers refuse names outside them.
    pub limits_names: bool,
}

impl RootSignature {
    /// Returns the path. Each certificate was parsed before it was recorded.
    pub fn certificates(&self) -> Vec<Certificate> {
        self.path.iter().filter_map(|der| Certificate::from_der(der).ok()).collect()
    }

    /// Returns the external CA's certificate for the root.
    pub fn certificate(&self) -> Option<Certificate> {
        Certificate::from_der(self.path.first()?).ok()
    }

    /// Returns the issuer and the serial of the external CA's certificate for the root.
    pub fn cert_id(&self) -> Option<CertId> {
        let signer = Certificate::from_der(self.path.get(1)?).ok()?;
        Some(CertId { issuer: signer.key_hash(), serial: self.certificate()?.serial })
    }

    /// Returns the key of the external root CA.
    pub(crate) fn company_key(&self) -> Option<Sha256> {
        Some(Certificate::from_der(self.path.last()?).ok()?.key_hash())
    }

    /// Returns the fingerprint of the external CA's certificate for the root.
    pub fn id(&self) -> Sha256 {
        Sha256::of(self.path.first().map_or(&[], Vec::as_slice))
    }

    /// Returns true until the certificate for the root expires. A CA above it may expire earlier, and be renewed.
    pub(crate) fn is_live(&self, now: UnixTime) -> bool {
        self.certificate().is_some_and(|ca| now <= ca.not_after)
    }

    /// Returns the part of the path that chains contain: all but the external root CA.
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

/// The recorded signatures, newest first. Each stays valid until the external CA revokes it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Persist)]
#[record(kind = 0x5c)]
pub struct RootSignatures {
    /// One signature for each root.
    pub installed: Vec<RootSignature>,
    /// The signatures that were renewed or removed.
    pub removed: Vec<RootSignature>,
}

impl RootSignatures {
    pub fn iter(&self) -> impl Iterator<Item = &RootSignature> {
        self.installed.iter().chain(&self.removed)
    }

    pub fn is_installed(&self, id: &Sha256) -> bool {
        self.installed.iter().any(|known| known.id() == *id)
    }

    /// Installs `signature` in place of the earlier signature of the same root.
    pub fn install(&mut self, signature: &RootSignature, now: UnixTime) {
        self.remove(|earlier| earlier.root == signature.root || earlier.not_after < now, now);
        self.removed.retain(|earlier| earlier.id() != signature.id());
        self.installed.insert(0, signature.clone());
    }

    pub fn remove(&mut self, matches: impl Fn(&RootSignature) -> bool, now: UnixTime) {
        self.removed.splice(..0, self.installed.extract_if(.., |known| matches(known)));
        self.removed.retain(|signature| signature.is_live(now));
    }
}
