//! Certificates and keys in containers for other programs: PKCS#12 (RFC 7292) with current or legacy
//! encryption, and PKCS#7 (RFC 2315) with certificates only.
//!
//! Every kind of certificate and key can be written. The caller ensures that a key belongs to its
//! certificate.

use const_oid::db::rfc5911;
use der::asn1::{Any, AnyRef, SetOfVec};
use der::{Decode, Encode, Tag, TagNumber};
use p12_keystore::{EncryptionAlgorithm, KeyStore, KeyStoreEntry, MacAlgorithm, PrivateKeyChain};

use crate::base::hash::Sha256;
use crate::formats::pkcs12::Pkcs12Error;
use crate::inspect::AnyPrivateKey;
use crate::key::Passphrase;

mod open_store;

/// The encryption of a PKCS#12 container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Strength {
    /// PBES2 with PBKDF2-HMAC-SHA256 and AES-256-CBC, as openssl 3 and Java 17 write it.
    #[default]
    Present,
    /// 3DES and SHA-1, the only form that macOS before 15, Windows before 10 and Server 2016 read. A weak passphrase is
    /// quickly guessed.
    Older,
}

impl Strength {
    /// Returns the encryption, the MAC, and the number of iterations: those of [`crate::pkcs12::write`], or
    /// of openssl with `-legacy`.
    const fn algorithms(self) -> (EncryptionAlgorithm, MacAlgorithm, u32) {
        match self {
            Strength::Present => {
                (EncryptionAlgorithm::PbeWithHmacSha256AndAes256, MacAlgorithm::HmacSha256, 100_000)
            }
            Strength::Older => {
                (EncryptionAlgorithm::PbeWithShaAnd3KeyTripleDesCbc, MacAlgorithm::HmacSha1, 2048)
            }
        }
    }
}

/// Writes a container with a key and its certificates, the leaf first. `name` is the friendly name. An empty
/// passphrase is accepted, but protects nothing.
///
/// # Errors
/// The bytes are not a key or not certificates.
pub fn identity_to_pkcs12(
    name: &str,
    key: &AnyPrivateKey,
    certificates: &[&[u8]],
    passphrase: &Passphrase,
    strength: Strength,
) -> Result<Vec<u8>, Pkcs12Error> {
    let leaf = certificates.first().ok_or(Pkcs12Error::NoCertificate)?;
    let key = p12_keystore::PrivateKey::from_der(key.pkcs8_der()).map_err(write_error)?;
    let chain = certificates.iter().map(|der| certificate(der)).collect::<Result<Vec<_>, _>>()?;
    // An identifier links the key to its certificate. openssl and Java use a digest.
    let digest = Sha256::of(leaf);
    let mut store = KeyStore::new();
    let entry = PrivateKeyChain::new(digest.key_id(), key, chain);
    store.add_entry(name, KeyStoreEntry::PrivateKeyChain(entry));
    encrypt_store(&store, passphrase, strength)
}

/// Writes a container of trusted certificates with their names, as in Java's trust stores.
///
/// With an empty passphrase and [`Strength::Present`], it is not encrypted: Java takes an empty
/// password for none, and then skips encrypted certificates.
///
/// # Errors
/// The bytes are not certificates.
pub fn trust_to_pkcs12(
    certificates: &[(String, &[u8])],
    passphrase: &Passphrase,
    strength: Strength,
) -> Result<Vec<u8>, Pkcs12Error> {
    if passphrase.is_empty() && strength == Strength::Present {
        return open_store::write(certificates)
            .map_err(|error| Pkcs12Error::NotMade { why: error.to_string() });
    }
    let mut store = KeyStore::new();
    for (name, der) in certificates {
        store.add_entry(name, KeyStoreEntry::Certificate(certificate(der)?));
    }
    encrypt_store(&store, passphrase, strength)
}

fn certificate(der: &[u8]) -> Result<p12_keystore::Certificate, Pkcs12Error> {
    p12_keystore::Certificate::from_der(der).map_err(write_error)
}

fn encrypt_store(
    store: &KeyStore,
    passphrase: &Passphrase,
    strength: Strength,
) -> Result<Vec<u8>, Pkcs12Error> {
    let (encryption, mac, rounds) = strength.algorithms();
    store
        .writer(passphrase.as_str())
        .encryption_algorithm(encryption)
        .encryption_iterations(rounds)
        .mac_algorithm(mac)
        .mac_iterations(rounds)
        .write()
        .map_err(write_error)
}

fn write_error(error: p12_keystore::error::Error) -> Pkcs12Error {
    Pkcs12Error::NotMade { why: error.to_string() }
}

/// ContentInfo (RFC 5652 3).
#[derive(der::Sequence)]
struct ContentInfo {
    content_type: const_oid::ObjectIdentifier,
    #[asn1(context_specific = "0", tag_mode = "EXPLICIT", optional = "true")]
    content: Option<SignedData>,
}

/// SignedData (RFC 5652 5.1) without signers: the usual container of certificates.
#[derive(der::Sequence)]
struct SignedData {
    version: u8,
    digest_algorithms: SetOfVec<Any>,
    content: EmptyContent,
    certificates: Any,
    signers: SetOfVec<Any>,
}

#[derive(der::Sequence)]
struct EmptyContent {
    content_type: const_oid::ObjectIdentifier,
}

/// Writes certificates as a PKCS#7 file (DER), which Windows and Java call `.p7b`.
///
/// # Errors
/// The bytes are not certificates.
pub fn to_pkcs7(certificates: &[&[u8]]) -> Result<Vec<u8>, der::Error> {
    let mut content = Vec::new();
    for der in certificates {
        AnyRef::from_der(der)?.encode_to_vec(&mut content)?;
    }
    let signed = SignedData {
        version: 1,
        digest_algorithms: SetOfVec::new(),
        content: EmptyContent { content_type: rfc5911::ID_DATA },
        certificates: Any::new(Tag::ContextSpecific { constructed: true, number: TagNumber(0) }, content)?,
        signers: SetOfVec::new(),
    };
    ContentInfo { content_type: rfc5911::ID_SIGNED_DATA, content: Some(signed) }.to_der()
}
