//! Private and public keys. aws-lc-rs does all cryptography.

use std::fmt;
use std::str::FromStr;

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use aws_lc_rs::encoding::{AsDer, Pkcs8V1Der, PublicKeyX509Der};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::{self, KeySize};
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_ASN1_SIGNING, ECDSA_P384_SHA384_ASN1_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair,
    RSA_PKCS1_SHA256, RsaKeyPair,
};
use const_oid::ObjectIdentifier;
use const_oid::db::{rfc5912, rfc8410};
use der::Decode;
use spki::SubjectPublicKeyInfoRef;
use zeroize::Zeroizing;

use crate::base::diagnostic::{Diagnostic, Explain};
use crate::base::error_code;
use crate::base::escape::shorten;
use crate::base::hash::Sha256;
use crate::encoding::pem;
use crate::formats::reader::UnsupportedFormat;

mod encoding;
mod kind;
mod verification;

pub(crate) use encoding::form_of;
pub use encoding::{KeyForm, KeyInfo, Passphrase};

pub(crate) use kind::{kind_of, rsa_public_key};
pub(crate) use verification::is_valid_signature;

/// The supported types of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum KeyType {
    /// ECDSA on P-256 with SHA-256: the default.
    P256,
    /// ECDSA on P-384 with SHA-384.
    P384,
    /// Ed25519 (RFC 8410).
    Ed25519,
    /// RSA with this number of bits, signing PKCS#1 v1.5 with SHA-256.
    Rsa(u16),
}

impl FromStr for KeyType {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<KeyType, KeyError> {
        match text {
            "p256" => Ok(KeyType::P256),
            "p384" => Ok(KeyType::P384),
            "ed25519" => Ok(KeyType::Ed25519),
            "rsa2048" => Ok(KeyType::Rsa(2048)),
            "rsa3072" => Ok(KeyType::Rsa(3072)),
            "rsa4096" => Ok(KeyType::Rsa(4096)),
            _ => Err(KeyError::UnknownType { came: shorten(text, 40) }),
        }
    }
}

impl fmt::Display for KeyType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            KeyType::P256 => f.pad("P-256"),
            KeyType::P384 => f.pad("P-384"),
            KeyType::Ed25519 => f.pad("Ed25519"),
            KeyType::Rsa(bits) => write!(f, "RSA-{bits}"),
        }
    }
}

/// A key that can sign: a [`PrivateKey`], or a key in hardware.
pub trait Signer {
    /// Returns the public key.
    fn public_key(&self) -> &PublicKey;

    /// Signs `message`. Returns the signature in the form of X.509.
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, SigningError>;
}

/// A key failed to sign.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the {key_type} key could not sign")]
pub struct SigningError {
    /// The key's type.
    pub key_type: KeyType,
}

/// A private key in memory. It has no `Debug` and no `Display`, and aws-lc zeroes it on drop (I7).
pub struct PrivateKey {
    pair: Pair,
    public: PublicKey,
}

enum Pair {
    Ecdsa(EcdsaKeyPair),
    Ed25519(Ed25519KeyPair),
    Rsa(RsaKeyPair),
}

impl PrivateKey {
    /// Generates a key with the provider's random number generator.
    pub fn generate(key_type: KeyType) -> Result<PrivateKey, KeyError> {
        let failed = |_| KeyError::NotMade { key_type };
        let rsa_size = |bits| match bits {
            2048 => Ok(KeySize::Rsa2048),
            3072 => Ok(KeySize::Rsa3072),
            4096 => Ok(KeySize::Rsa4096),
            _ => Err(KeyError::NotMade { key_type }),
        };
        let pair = match key_type {
            KeyType::P256 => {
                Pair::Ecdsa(EcdsaKeyPair::generate(&ECDSA_P256_SHA256_ASN1_SIGNING).map_err(failed)?)
            }
            KeyType::P384 => {
                Pair::Ecdsa(EcdsaKeyPair::generate(&ECDSA_P384_SHA384_ASN1_SIGNING).map_err(failed)?)
            }
            KeyType::Ed25519 => Pair::Ed25519(Ed25519KeyPair::generate().map_err(failed)?),
            KeyType::Rsa(bits) => Pair::Rsa(rsa::KeyPair::generate(rsa_size(bits)?).map_err(failed)?),
        };
        PrivateKey::of(pair)
    }

    /// Reads a PKCS#8 document (RFC 5958).
    pub fn from_pkcs8_der(der: &[u8]) -> Result<PrivateKey, KeyError> {
        let ecdsa = [&ECDSA_P256_SHA256_ASN1_SIGNING, &ECDSA_P384_SHA384_ASN1_SIGNING]
            .into_iter()
            .find_map(|algorithm| EcdsaKeyPair::from_pkcs8(algorithm, der).ok())
            .map(Pair::Ecdsa);
        let pair = ecdsa
            .or_else(|| Ed25519KeyPair::from_pkcs8(der).ok().map(Pair::Ed25519))
            .or_else(|| RsaKeyPair::from_pkcs8(der).ok().map(Pair::Rsa))
            .ok_or_else(|| kind::refusal_of_pkcs8(der))?;
        PrivateKey::of(pair)
    }

    /// Returns the key as a PKCS#8 document, to be encrypted or written to a file of mode 0600.
    pub fn to_pkcs8_der(&self) -> Result<Zeroizing<Vec<u8>>, KeyError> {
        let not_made = KeyError::NotMade { key_type: self.public.key_type };
        let document: Result<Pkcs8V1Der<'_>, _> = match &self.pair {
            Pair::Ecdsa(pair) => {
                let document = pair.to_pkcs8v1().map_err(|_| not_made)?;
                return Ok(Zeroizing::new(document.as_ref().to_vec()));
            }
            Pair::Ed25519(pair) => pair.as_der(),
            Pair::Rsa(pair) => pair.as_der(),
        };
        Ok(Zeroizing::new(document.map_err(|_| not_made)?.as_ref().to_vec()))
    }

    /// Returns the key as PEM, to be written to a file of mode 0600.
    pub fn to_pem(&self) -> Result<Zeroizing<String>, KeyError> {
        Ok(Zeroizing::new(pem::encode(pem::PRIVATE_KEY, &self.to_pkcs8_der()?)))
    }

    fn of(pair: Pair) -> Result<PrivateKey, KeyError> {
        let spki: Result<PublicKeyX509Der<'_>, _> = match &pair {
            Pair::Ecdsa(pair) => pair.public_key().as_der(),
            Pair::Ed25519(pair) => pair.public_key().as_der(),
            Pair::Rsa(pair) => pair.public_key().as_der(),
        };
        let public = PublicKey::from_spki_der(spki.map_err(|_| KeyError::Unreadable)?.as_ref())?;
        Ok(PrivateKey { pair, public })
    }
}

impl Signer for PrivateKey {
    fn public_key(&self) -> &PublicKey {
        &self.public
    }

    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, SigningError> {
        let failed = |_| SigningError { key_type: self.public.key_type };
        let rng = SystemRandom::new();
        match &self.pair {
            Pair::Ecdsa(pair) => Ok(pair.sign(&rng, message).map_err(failed)?.as_ref().to_vec()),
            Pair::Ed25519(pair) => Ok(pair.try_sign(message).map_err(failed)?.as_ref().to_vec()),
            Pair::Rsa(pair) => {
                let mut signature = vec![0; pair.public_modulus_len()];
                pair.sign(&RSA_PKCS1_SHA256, &rng, message, &mut signature).map_err(failed)?;
                Ok(signature)
            }
        }
    }
}

/// A public key in the form of a SubjectPublicKeyInfo (RFC 5280 4.1.2.7).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicKey {
    spki: Vec<u8>,
    hash: Sha256,
    key_type: KeyType,
}

impl PublicKey {
    /// Reads a SubjectPublicKeyInfo. Unsupported types and sizes are an error.
    pub fn from_spki_der(der: &[u8]) -> Result<PublicKey, KeyError> {
        let info = SubjectPublicKeyInfoRef::from_der(der).map_err(|_| KeyError::Unreadable)?;
        let key_type = key_type_of(&info)?;
        Ok(PublicKey { spki: der.to_vec(), hash: Sha256::of(der), key_type })
    }

    /// Returns the SubjectPublicKeyInfo.
    pub fn spki_der(&self) -> &[u8] {
        &self.spki
    }

    /// Returns the SHA-256 of the SubjectPublicKeyInfo, which identifies the key.
    pub fn hash(&self) -> Sha256 {
        self.hash
    }

    /// Returns the key identifier that most CAs compute: the SHA-1 of the key's bits (RFC 5280 4.2.1.2, method 1).
    /// It only selects a certificate; no trust depends on it.
    pub fn sha1_key_id(&self) -> Vec<u8> {
        let info = SubjectPublicKeyInfoRef::from_der(&self.spki).expect("`from_spki_der` has parsed it");
        digest(&SHA1_FOR_LEGACY_USE_ONLY, info.subject_public_key.raw_bytes()).as_ref().to_vec()
    }

    /// Returns the type.
    pub fn key_type(&self) -> KeyType {
        self.key_type
    }
}

/// Smaller RSA keys are too weak (NIST SP 800-131A), larger ones take too long to verify.
const RSA_BITS: std::ops::RangeInclusive<usize> = 2048..=8192;

fn key_type_of(info: &SubjectPublicKeyInfoRef<'_>) -> Result<KeyType, KeyError> {
    let other = || KeyError::NotAccepted {
        came: kind_of(&info.algorithm, Some(info.subject_public_key.raw_bytes())),
    };
    match info.algorithm.oid {
        rfc5912::ID_EC_PUBLIC_KEY => {
            let curve = info.algorithm.parameters.and_then(|any| any.decode_as::<ObjectIdentifier>().ok());
            match curve {
                Some(rfc5912::SECP_256_R_1) => Ok(KeyType::P256),
                Some(rfc5912::SECP_384_R_1) => Ok(KeyType::P384),
                _ => Err(other()),
            }
        }
        rfc8410::ID_ED_25519 => Ok(KeyType::Ed25519),
        rfc5912::RSA_ENCRYPTION => {
            let bits = rsa_bits(info.subject_public_key.raw_bytes()).ok_or(KeyError::Unreadable)?;
            if RSA_BITS.contains(&bits) { Ok(KeyType::Rsa(bits as u16)) } else { Err(other()) }
        }
        _ => Err(other()),
    }
}

/// Returns the length of the modulus of an RSAPublicKey (RFC 8017 A.1.1).
fn rsa_bits(key: &[u8]) -> Option<usize> {
    #[derive(der::Sequence)]
    struct RsaPublicKey<'a> {
        modulus: der::asn1::UintRef<'a>,
        exponent: der::asn1::UintRef<'a>,
    }
    let key = RsaPublicKey::from_der(key).ok()?;
    let modulus = key.modulus.as_bytes();
    let _ = key.exponent;
    Some(modulus.len() * 8 - modulus.first()?.leading_zeros() as usize)
}

/// A key that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The text names no key type.
    #[error("`{came}` is not a key type, expected p256, p384, ed25519, rsa2048, rsa3072 or rsa4096")]
    UnknownType {
        /// The text.
        came: String,
    },
    /// The type or size of a public key is not supported.
    #[error("the key is {came}, expected P-256, P-384, Ed25519 or RSA of 2048 to 8192 bits")]
    NotAccepted {
        /// The type and size.
        came: String,
    },
    /// The bytes are not a key.
    #[error("the bytes are not a private or public key of a supported type")]
    Unreadable,
    /// The encoding of a private key is not supported.
    #[error(
        "the key is in the form `{came}`, expected PRIVATE KEY, ENCRYPTED PRIVATE KEY, EC PRIVATE KEY or \
         RSA PRIVATE KEY"
    )]
    Form {
        /// The key's PEM label.
        came: String,
    },
    /// The key is encrypted, and no passphrase was given.
    #[error("the key is encrypted, and no passphrase was given")]
    PassphraseNeeded,
    /// The passphrase is wrong.
    #[error("the passphrase does not decrypt the key")]
    WrongPassphrase,
    /// The passphrase is empty, and would protect nothing.
    #[error("the passphrase is empty, and would protect nothing")]
    EmptyPassphrase,
    /// The encryption is not supported, or takes too long to decrypt.
    #[error("the key is encrypted with {came}")]
    Encryption {
        /// The encryption.
        came: String,
    },
    /// There is no private key, or more than one.
    #[error("the file contains {came} private keys, expected one")]
    NotOne {
        /// The number of keys.
        came: usize,
    },
    /// The text is not PEM.
    #[error("the text with the key is not PEM")]
    Pem(#[source] pem::PemError),
    /// The provider could not generate or encode a key.
    #[error("a {key_type} key could not be made")]
    NotMade {
        /// The requested type.
        key_type: KeyType,
    },
}

impl Explain for KeyError {
    fn explain(&self) -> Diagnostic {
        match self {
            KeyError::Pem(bad) => bad.explain(),
            KeyError::Form { came } => {
                let known = UnsupportedFormat::key_form(came);
                let conversion = known
                    .map_or("openssl pkcs8 -topk8 -nocrypt -in OLD -out NEW", |known| known.conversion());
                Diagnostic::new(error_code::BAD_KEY, self.to_string()).hint(conversion)
            }
            KeyError::PassphraseNeeded => Diagnostic::new(error_code::PASSPHRASE_NEEDED, self.to_string())
                .compared("a passphrase", "none")
                .hint("--passphrase-file FILE"),
            KeyError::WrongPassphrase => Diagnostic::new(error_code::WRONG_PASSPHRASE, self.to_string())
                .hint("the line end of a passphrase file is not part of the passphrase, but a space is"),
            KeyError::Encryption { came } => Diagnostic::new(error_code::BAD_KEY, self.to_string())
                .compared("PBES2 with PBKDF2 or scrypt, and AES or 3DES, at acceptable cost", came)
                .hint(match encoding::is_legacy(came) {
                    // In openssl 3, the legacy provider has the oldest ciphers.
                    true => {
                        "openssl pkcs8 -topk8 -v2 aes-256-cbc -provider legacy -provider default -in \
                             OLD -out NEW"
                    }
                    false => "openssl pkcs8 -topk8 -v2 aes-256-cbc -in OLD -out NEW",
                }),
            KeyError::NotOne { came: 2.. } => Diagnostic::new(error_code::BAD_KEY, self.to_string()).hint(
                "put the key into a file of its own. From PKCS#12: certus cert export FILE --alias NAME --format pem --output NEW",
            ),
            _ => Diagnostic::new(error_code::BAD_KEY, self.to_string()),
        }
    }
}

crate::into_diagnostic!(KeyError);

impl Explain for SigningError {
    fn explain(&self) -> Diagnostic {
        Diagnostic::new(error_code::SIGNING_FAILED, self.to_string())
    }
}

crate::into_diagnostic!(SigningError);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_every_type_are_written_and_read() {
        for key_type in [KeyType::P256, KeyType::P384, KeyType::Ed25519, KeyType::Rsa(2048)] {
            let key = PrivateKey::generate(key_type).ok().unwrap();
            assert_eq!(key.public_key().key_type(), key_type);
            let back = PrivateKey::from_pem(&key.to_pem().unwrap()).ok().unwrap();
            assert_eq!(back.public_key(), key.public_key());
            assert!(!key.sign(b"message").unwrap().is_empty());
        }
    }

    #[test]
    fn unsupported_keys_are_rejected() {
        assert!(PrivateKey::from_pkcs8_der(b"nonsense").is_err());
        assert!(PrivateKey::from_pem("").is_err());
        let sec1 = pem::encode("EC PRIVATE KEY", b"x");
        assert!(matches!(PrivateKey::from_pem(&sec1), Err(KeyError::Unreadable)));
        let dsa = pem::encode("DSA PRIVATE KEY", b"x");
        assert!(matches!(PrivateKey::from_pem(&dsa), Err(KeyError::Form { .. })));
    }
}
