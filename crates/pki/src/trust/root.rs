//! A trusted root certificate, parsed once for many handshakes.

use der::Decode;
use rustls_pki_types::{CertificateDer, Der, TrustAnchor};
use x509_cert::certificate::Version;
use x509_cert::ext::pkix::BasicConstraints;

use crate::base::hash::Sha256;
use crate::base::time::UnixTime;
use crate::chain::check_root;
use crate::x509::cert::{Certificate, CertificateError};

/// A trusted root. It stores the validity, which webpki's trust anchors do not have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Root {
    der: Vec<u8>,
    subject_der: Vec<u8>,
    /// Parsed once, not in every handshake.
    anchor: TrustAnchor<'static>,
    is_sound: bool,
    fingerprint: Sha256,
    key_hash: Sha256,
    key_id: Vec<u8>,
    uris: Vec<String>,
    not_before: UnixTime,
    not_after: UnixTime,
}

impl Root {
    /// Reads a CA certificate that can anchor a chain. Its own signature is not checked: the source of the
    /// root vouches for it.
    pub fn from_der(der: &[u8]) -> Result<Root, CertificateError> {
        let certificate = Certificate::from_der(der)?;
        if !certificate.is_ca {
            let why = "a root must be a CA certificate (basicConstraints CA:true)".to_owned();
            return Err(CertificateError::Malformed { why });
        }
        Root::new(certificate)
    }

    /// Reads a certificate of a file with trusted roots: a CA's, or a peer's self-signed one. A peer's
    /// certificate anchors no chain, and is trusted only as itself.
    pub fn from_trusted_der(der: &[u8]) -> Result<Root, CertificateError> {
        let certificate = Certificate::from_der(der)?;
        if certificate.is_ca || certificate.is_self_signed_peer() {
            return Root::new(certificate);
        }
        let why = format!(
            "a root must be a CA certificate (basicConstraints CA:true) or self-signed: use that of its issuer, {}",
            certificate.issuer
        );
        Err(CertificateError::Malformed { why })
    }

    fn new(certificate: Certificate) -> Result<Root, CertificateError> {
        let der = certificate.der.as_slice();
        // If webpki could not read one root, it would reject every peer.
        let anchor = webpki::anchor_from_trusted_cert(&CertificateDer::from(der))
            .map(|anchor| anchor.to_owned())
            .map_err(|error| CertificateError::Malformed {
                why: format!("it cannot anchor a chain: {error}"),
            })?;
        Ok(Root {
            anchor,
            is_sound: check_root(der).is_ok(),
            fingerprint: certificate.fingerprint(),
            key_hash: certificate.key_hash(),
            key_id: certificate.key_id(),
            not_before: certificate.not_before,
            not_after: certificate.not_after,
            subject_der: certificate.subject_der,
            uris: certificate.uris,
            der: certificate.der,
        })
    }

    /// Returns the URIs among the alternative names.
    pub(crate) fn uris(&self) -> &[String] {
        &self.uris
    }

    /// Returns the name of a well-formed CA certificate that [`Root::from_der`] rejects, for example because
    /// its key type is not supported. Such a root never was trusted here, so that a set of roots stays the
    /// same without it. Returns `None` for bytes that are not a certificate, and for certificates that are
    /// not a CA's: those are in a set of roots by mistake.
    pub fn unusable_name(der: &[u8]) -> Option<String> {
        let certificate = x509_cert::Certificate::from_der(der).ok()?;
        let tbs = certificate.tbs_certificate();
        let names_itself = tbs.issuer() == tbs.subject();
        let is_ca = match tbs.get_extension::<BasicConstraints>().ok()? {
            Some((_, basic)) => basic.ca,
            // Version 1 has no extensions. Some roots in use are of that version.
            None => names_itself && tbs.version() == Version::V1,
        };
        (is_ca && Root::from_der(der).is_err()).then(|| tbs.subject().to_string())
    }

    /// Returns the certificate, DER.
    pub fn der(&self) -> &[u8] {
        &self.der
    }

    /// Returns the subject, DER.
    pub fn subject_der(&self) -> &[u8] {
        &self.subject_der
    }

    /// Returns the root as a trust anchor of webpki.
    pub(crate) fn anchor(&self) -> TrustAnchor<'_> {
        let TrustAnchor { subject, subject_public_key_info, name_constraints } = &self.anchor;
        TrustAnchor {
            subject: Der::from_slice(subject),
            subject_public_key_info: Der::from_slice(subject_public_key_info),
            name_constraints: name_constraints.as_deref().map(Der::from_slice),
        }
    }

    /// Returns the SHA-256 of the certificate.
    pub(crate) fn fingerprint(&self) -> Sha256 {
        self.fingerprint
    }

    /// Returns true if the root may anchor chains of peers outside clusters (see [`check_root`]).
    pub(crate) fn is_sound(&self) -> bool {
        self.is_sound
    }

    /// Returns the SHA-256 of the root's SubjectPublicKeyInfo, which tokens pin.
    pub fn key_hash(&self) -> Sha256 {
        self.key_hash
    }

    /// Returns the identifier by which the certificates that the root signs name its key.
    pub fn key_id(&self) -> &[u8] {
        &self.key_id
    }

    /// Returns the start of the validity.
    pub fn not_before(&self) -> UnixTime {
        self.not_before
    }

    /// Returns the end of the validity.
    pub fn not_after(&self) -> UnixTime {
        self.not_after
    }

    /// Returns true if the root is valid at `now`.
    pub fn valid_at(&self, now: UnixTime) -> bool {
        self.not_before <= now && now <= self.not_after
    }
}
