//! The signature algorithms of JWS (RFC 7518 §3, RFC 8037, RFC 9864), and the public keys that verify them.

use std::panic::AssertUnwindSafe;
use std::sync::{Arc, OnceLock};

use aws_lc_rs::signature::{self, ParsedPublicKey, UnparsedPublicKey, VerificationAlgorithm};
use const_oid::db::rfc5912;
use der::Decode;
use spki::SubjectPublicKeyInfoRef;

use crate::key::{KeyError, KeyType, PublicKey};

/// The kind of a key. Unlike certificates, tokens may use P-521.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyKind {
    P256,
    P384,
    P521,
    Ed25519,
    Rsa,
}

/// Certus signs with the first algorithm of each kind.
static ALGORITHMS: [(&str, KeyKind, &dyn VerificationAlgorithm); 11] = [
    ("ES256", KeyKind::P256, &signature::ECDSA_P256_SHA256_FIXED),
    ("ES384", KeyKind::P384, &signature::ECDSA_P384_SHA384_FIXED),
    ("ES512", KeyKind::P521, &signature::ECDSA_P521_SHA512_FIXED),
    ("EdDSA", KeyKind::Ed25519, &signature::ED25519),
    ("Ed25519", KeyKind::Ed25519, &signature::ED25519),
    ("RS256", KeyKind::Rsa, &signature::RSA_PKCS1_2048_8192_SHA256),
    ("RS384", KeyKind::Rsa, &signature::RSA_PKCS1_2048_8192_SHA384),
    ("RS512", KeyKind::Rsa, &signature::RSA_PKCS1_2048_8192_SHA512),
    ("PS256", KeyKind::Rsa, &signature::RSA_PSS_2048_8192_SHA256),
    ("PS384", KeyKind::Rsa, &signature::RSA_PSS_2048_8192_SHA384),
    ("PS512", KeyKind::Rsa, &signature::RSA_PSS_2048_8192_SHA512),
];

impl KeyKind {
    /// Returns the `alg` values for this kind of key.
    pub(super) fn algorithms(self) -> impl Iterator<Item = &'static str> {
        ALGORITHMS.iter().filter(move |(_, kind, _)| *kind == self).map(|(name, ..)| *name)
    }

    /// Returns the algorithm that Certus signs with.
    pub(super) fn default_algorithm(self) -> &'static str {
        self.algorithms().next().expect("each kind has an algorithm")
    }
}

impl From<KeyType> for KeyKind {
    fn from(key_type: KeyType) -> KeyKind {
        match key_type {
            KeyType::P256 => KeyKind::P256,
            KeyType::P384 => KeyKind::P384,
            KeyType::Ed25519 => KeyKind::Ed25519,
            KeyType::Rsa(_) => KeyKind::Rsa,
        }
    }
}

/// A public key of a supported kind.
#[derive(Clone)]
pub(super) struct VerifyingKey {
    pub(super) kind: KeyKind,
    /// The content of `subjectPublicKey`.
    pub(super) bytes: Vec<u8>,
    /// The key for its default algorithm, from its first use on. It keeps the Montgomery context of an RSA key.
    parsed: Arc<AssertUnwindSafe<OnceLock<Option<ParsedPublicKey>>>>,
}

impl VerifyingKey {
    /// Reads a SubjectPublicKeyInfo.
    pub(super) fn from_spki(der: &[u8]) -> Result<VerifyingKey, KeyError> {
        let info = SubjectPublicKeyInfoRef::from_der(der).map_err(|_| KeyError::Unreadable)?;
        let kind = match info.algorithm.oids() {
            Ok((rfc5912::ID_EC_PUBLIC_KEY, Some(rfc5912::SECP_521_R_1))) => KeyKind::P521,
            _ => PublicKey::from_spki_der(der)?.key_type().into(),
        };
        Ok(VerifyingKey { kind, bytes: info.subject_public_key.raw_bytes().to_vec(), parsed: Arc::default() })
    }

    /// Returns true if `algorithm` fits the kind of the key, and the signature verifies with it.
    pub(super) fn verifies(&self, algorithm: &str, signed: &str, signature: &[u8]) -> bool {
        let found = ALGORITHMS.iter().find(|(name, kind, _)| *name == algorithm && *kind == self.kind);
        let Some((.., verifier)) = found else { return false };
        if algorithm != self.kind.default_algorithm() {
            return UnparsedPublicKey::new(*verifier, &self.bytes)
                .verify(signed.as_bytes(), signature)
                .is_ok();
        }
        let parsed = self.parsed.get_or_init(|| ParsedPublicKey::new(*verifier, &self.bytes).ok());
        parsed.as_ref().is_some_and(|key| key.verify_sig(signed.as_bytes(), signature).is_ok())
    }
}

impl From<&PublicKey> for VerifyingKey {
    fn from(key: &PublicKey) -> VerifyingKey {
        VerifyingKey::from_spki(key.spki_der()).expect("it was read before")
    }
}
