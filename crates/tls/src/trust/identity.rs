//! The identity of this process: a private key and its certificate chain.

use std::sync::Arc;

use certus_pki::cert::{Certificate, CertificateError, NoIdentity};
use certus_pki::key::{KeyError, SigningError};
use certus_pki::{
    CertId, Diagnostic, Explain, PrivateKey, PublicKey, Sha256, Signer, SpiffeId, TrustedRoots, UnixTime,
    error_code, verify,
};
use rustls::SignatureScheme;
use rustls::sign::{CertifiedKey, SigningKey};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

/// A private key and its certificate chain, leaf first, up to and including the issuer.
///
/// Immutable: a renewal creates a new one. Has no `Debug` (I7).
pub struct Identity {
    key: Arc<dyn SigningKey>,
    chain: Vec<Vec<u8>>,
    /// The chain as it was given, before any change of the roots.
    issued: Arc<[Vec<u8>]>,
    /// The expiry of each of the cross-certificates, which are the certificates above the issuer.
    cross_expiries: Vec<UnixTime>,
    leaf: Certificate,
    id: Option<SpiffeId>,
    cert: Option<CertId>,
    /// True if a CA other than the trusted ones may have issued the certificate.
    foreign: bool,
}

impl Identity {
    /// Creates the identity of a cluster's node. Its trust is checked against the bundle when it is
    /// published.
    ///
    /// # Errors
    /// The chain is empty, too long or malformed, or the leaf is for another key or has no SPIFFE ID of a
    /// cluster.
    pub fn new(key: &PrivateKey, chain: Vec<Vec<u8>>) -> Result<Identity, IdentityError> {
        let identity = Identity::of_any_authority(key, chain)?;
        identity.leaf.identity().map_err(IdentityError::NoIdentity)?;
        Ok(Identity { foreign: false, ..identity })
    }

    /// Creates an identity with a certificate of any CA, which needs no SPIFFE ID.
    ///
    /// # Errors
    /// The chain is empty, too long or malformed, or the leaf is for another key.
    pub fn of_any_authority(key: &PrivateKey, chain: Vec<Vec<u8>>) -> Result<Identity, IdentityError> {
        if !(1..=verify::CHAIN_MAX).contains(&chain.len()) {
            return Err(IdentityError::ChainLength { came: chain.len() });
        }
        let mut parsed = Vec::with_capacity(chain.len());
        for (place, der) in chain.iter().enumerate() {
            let certificate = Certificate::from_der(der);
            parsed.push(certificate.map_err(|error| IdentityError::Certificate { place, error })?);
        }
        let cross_expiries = parsed.iter().skip(2).map(|above| above.not_after).collect();
        let leaf = parsed.swap_remove(0);
        let expected = leaf.key_hash();
        let came = key.public_key().hash();
        if expected != came {
            return Err(IdentityError::KeyMismatch { expected, came });
        }
        let id = leaf.identity().ok();
        // Revocations name a certificate by the key of its issuer, which only the issuer's certificate has.
        let issuer = parsed.iter().find(|above| above.subject_der == leaf.issuer_der);
        let cert = issuer.map(|issuer| CertId { issuer: issuer.key_hash(), serial: leaf.serial });
        let pkcs8 = key.to_pkcs8_der().map_err(IdentityError::Key)?;
        let pkcs8 = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(&pkcs8[..]));
        let key = rustls::crypto::aws_lc_rs::sign::any_supported_type(&pkcs8)
            .map_err(|_| IdentityError::Key(KeyError::Unreadable))?;
        Ok(Identity {
            key,
            issued: chain.as_slice().into(),
            chain,
            cross_expiries,
            leaf,
            id,
            cert,
            foreign: true,
        })
    }

    /// Returns the SPIFFE ID; always set in a cluster.
    pub fn id(&self) -> Option<&SpiffeId> {
        self.id.as_ref()
    }

    /// Returns the issuer and serial of the leaf; `None` if the issuer is not in the chain.
    pub fn cert_id(&self) -> Option<CertId> {
        self.cert
    }

    pub(crate) fn is_foreign(&self) -> bool {
        self.foreign
    }

    /// Returns the leaf certificate.
    pub fn leaf(&self) -> &Certificate {
        &self.leaf
    }

    /// Returns the chain in DER, leaf first.
    pub fn chain(&self) -> &[Vec<u8>] {
        &self.chain
    }

    /// Returns the key, for signatures outside TLS.
    #[doc(hidden)]
    pub fn signer(&self) -> impl Signer {
        IdentitySigner(self)
    }

    /// Returns the same identity with the chain that leads to `trusted`: after the root was replaced, the
    /// issuer has another certificate.
    pub(crate) fn below(self: &Arc<Identity>, trusted: &TrustedRoots) -> Arc<Identity> {
        let chain =
            if self.foreign { self.chain.clone() } else { trusted.chain_after(&self.issued, &self.chain) };
        if chain == self.chain {
            return self.clone();
        }
        let key = self.key.clone();
        let leaf = self.leaf.clone();
        let id = self.id.clone();
        let above = chain.iter().skip(2).filter_map(|der| Certificate::from_der(der).ok());
        let cross_expiries = above.map(|above| above.not_after).collect();
        let issued = self.issued.clone();
        Arc::new(Identity {
            key,
            chain,
            issued,
            cross_expiries,
            leaf,
            id,
            cert: self.cert,
            foreign: self.foreign,
        })
    }

    /// Returns the number of certificates to present at `now`. An expired cross-certificate and those above
    /// it are left out, because some verifiers would reject the whole chain. A configured chain stays as it
    /// is.
    pub(crate) fn presented(&self, now: UnixTime) -> usize {
        let expired = self.cross_expiries.iter().skip_while(|end| now <= **end).count();
        if self.foreign { self.chain.len() } else { self.chain.len() - expired }
    }

    /// Returns true if `other` is the same identity, perhaps with another chain.
    pub(crate) fn is_same(&self, other: &Identity) -> bool {
        Arc::ptr_eq(&self.key, &other.key) && self.leaf.der == other.leaf.der
    }

    /// Returns the key and chain for rustls, as they are presented at `now`. `roots` stand before the
    /// cross-certificates: a joining node looks for the root that it pins, and a cross-certificate has the
    /// key of a root too.
    pub(crate) fn certified<'a>(
        &'a self,
        roots: impl Iterator<Item = &'a [u8]>,
        now: UnixTime,
    ) -> Arc<CertifiedKey> {
        let chain = &self.chain[..self.presented(now)];
        let (below, above) = chain.split_at(chain.len().min(2));
        let mut chain: Vec<&[u8]> = below.iter().map(Vec::as_slice).collect();
        for der in roots.chain(above.iter().map(Vec::as_slice)) {
            if !chain.contains(&der) {
                chain.push(der);
            }
        }
        chain.truncate(verify::CHAIN_MAX);
        let chain = chain.into_iter().map(|der| CertificateDer::from(der.to_vec())).collect();
        Arc::new(CertifiedKey::new(chain, self.key.clone()))
    }
}

struct IdentitySigner<'a>(&'a Identity);

impl Signer for IdentitySigner<'_> {
    fn public_key(&self) -> &PublicKey {
        &self.0.leaf.public_key
    }

    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, SigningError> {
        use SignatureScheme::{ECDSA_NISTP256_SHA256, ECDSA_NISTP384_SHA384, ED25519, RSA_PKCS1_SHA256};
        // The schemes of `PrivateKey`, one for each type of key.
        let signer = self.0.key.choose_scheme(&[
            ECDSA_NISTP256_SHA256,
            ECDSA_NISTP384_SHA384,
            ED25519,
            RSA_PKCS1_SHA256,
        ]);
        let signature = signer.and_then(|signer| signer.sign(message).ok());
        signature.ok_or(SigningError { key_type: self.public_key().key_type() })
    }
}

/// The reason why a key and a chain are not a valid identity.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum IdentityError {
    /// The chain is empty or too long.
    #[error("the chain has {came} certificates, expected 1 to {max}", max = verify::CHAIN_MAX)]
    ChainLength {
        /// The number of certificates.
        came: usize,
    },
    /// A certificate is malformed.
    #[error("certificate {place} of the chain cannot be parsed (the leaf is number 0)")]
    Certificate {
        /// The certificate's position in the chain; the leaf is 0.
        place: usize,
        /// The reason.
        #[source]
        error: CertificateError,
    },
    /// The leaf is for another key.
    #[error("the private key does not belong to the certificate")]
    KeyMismatch {
        /// The hash of the public key in the leaf.
        expected: Sha256,
        /// The hash of the given key.
        came: Sha256,
    },
    /// The leaf has no SPIFFE ID of a cluster.
    #[error("the certificate has no identity")]
    NoIdentity(#[source] NoIdentity),
    /// The key cannot be used for TLS.
    #[error("the private key cannot be used")]
    Key(#[source] KeyError),
}

impl Explain for IdentityError {
    fn explain(&self) -> Diagnostic {
        match self {
            IdentityError::ChainLength { .. } => {
                Diagnostic::new(error_code::MALFORMED_CERTIFICATE, self.to_string())
            }
            IdentityError::Certificate { place, error } => error.explain().fact("place in the chain", place),
            IdentityError::KeyMismatch { expected, came } => Diagnostic::new(
                error_code::KEY_MISMATCH,
                self.to_string(),
            )
            .compared(expected.short(), came.short())
            .hint("the certificate and the key are from different renewals: restore both from the same one"),
            IdentityError::NoIdentity(_) => Diagnostic::new(error_code::NO_IDENTITY, self.to_string())
                .compared("one URI name spiffe://CLUSTER/ROLE/ID", "none, several, or one in another form"),
            IdentityError::Key(bad) => bad.explain(),
        }
    }
}

certus_pki::into_diagnostic!(IdentityError);
