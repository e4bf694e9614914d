//! PKCS#12 containers (RFC 7292): a key with its chain, or trusted certificates, under a passphrase.
//!
//! Containers are written with PBES2 (PBKDF2-HMAC-SHA256, AES-256-CBC) and an HMAC-SHA256, which openssl 3
//! and Java 17 read. Older ciphers are only read.

use der::asn1::AnyRef;
use der::{Decode, Tag, Tagged};
use p12_keystore::error::Error;
use p12_keystore::{
    CertificateBag, EncryptionAlgorithm, KeyStore, KeyStoreEntry, MacAlgorithm, Pkcs12Archive, PrivateKeyBag,
    PrivateKeyChain,
};
use zeroize::Zeroizing;

use crate::base::diagnostic::{Diagnostic, Explain};
use crate::base::error_code;
use crate::base::hash::Sha256;
use crate::key::{KeyError, Passphrase, PrivateKey, Signer};
use crate::x509::cert::{Certificate, CertificateError};

/// The largest container that is read. One with a key and its chain is smaller.
pub const PKCS12_BYTES_MAX: usize = 4 << 20;

/// The maximum number of certificates in a container. Chains and trust stores of private CAs have fewer.
pub const CERTIFICATES_MAX: usize = 1000;

/// The number of iterations of the key derivation, which makes guessing expensive. Java 17 rejects more than
/// five million.
const ROUNDS: u32 = 100_000;

/// The content of a container.
pub struct Contents {
    /// The keys with their names.
    pub keys: Vec<(Option<String>, PrivateKey)>,
    /// The certificates in their order.
    pub certificates: Vec<Certificate>,
}

impl Contents {
    /// Returns the only key and its chain: the key's certificate first, then each issuer, as far as the
    /// container has it.
    ///
    /// # Errors
    /// There is no key or more than one, or no certificate belongs to the key.
    pub fn identity(mut self) -> Result<(PrivateKey, Vec<Certificate>), Pkcs12Error> {
        let actual = self.keys.len();
        let Some((_, key)) = self.keys.pop().filter(|_| actual == 1) else {
            return Err(Pkcs12Error::NotOneKey { came: actual });
        };
        let matches_key = |certificate: &Certificate| certificate.public_key == *key.public_key();
        let leaf = self.certificates.iter().find(|c| matches_key(c)).ok_or(Pkcs12Error::NoCertificate)?;
        let mut chain = vec![leaf.clone()];
        while let Some(next) = chain.last().and_then(|last| {
            let above = |c: &&Certificate| c.subject_der == last.issuer_der && !chain.contains(c);
            self.certificates.iter().find(above)
        }) {
            chain.push(next.clone());
        }
        Ok((key, chain))
    }
}

/// Writes a container with a key and its chain, which begins with the leaf.
///
/// # Errors
/// The key does not belong to the first certificate, the passphrase is empty, or there are too many
/// certificates.
pub fn write(
    name: &str,
    key: &PrivateKey,
    chain: &[Certificate],
    passphrase: &Passphrase,
) -> Result<Vec<u8>, Pkcs12Error> {
    let leaf = chain.first().ok_or(Pkcs12Error::NoCertificate)?;
    if leaf.public_key != *key.public_key() {
        let expected = leaf.key_hash();
        let actual = key.public_key().hash();
        return Err(Pkcs12Error::WrongKey { expected, came: actual });
    }
    let document = key.to_pkcs8_der().map_err(Pkcs12Error::Key)?;
    let key = p12_keystore::PrivateKey::from_der(&document).map_err(write_error)?;
    let chain = chain
        .iter()
        .map(|certificate| p12_keystore::Certificate::from_der(&certificate.der).map_err(write_error))
        .collect::<Result<Vec<_>, _>>()?;
    let mut store = KeyStore::new();
    // An identifier links the key to its certificate. openssl and Java use a digest.
    let digest = leaf.fingerprint();
    let id = digest.key_id();
    store.add_entry(name, KeyStoreEntry::PrivateKeyChain(PrivateKeyChain::new(id, key, chain)));
    encrypt_store(&store, passphrase)
}

/// Writes a container of trusted certificates, as in Java's trust stores.
pub fn write_trust(
    certificates: &[(String, Certificate)],
    passphrase: &Passphrase,
) -> Result<Vec<u8>, Pkcs12Error> {
    let mut store = KeyStore::new();
    for (name, certificate) in certificates {
        let certificate = p12_keystore::Certificate::from_der(&certificate.der).map_err(write_error)?;
        store.add_entry(name, KeyStoreEntry::Certificate(certificate));
    }
    encrypt_store(&store, passphrase)
}

/// The identifier that links a key to its certificate.
type LocalId = Option<Vec<u8>>;

/// The unparsed content of a container.
pub(crate) struct Opened {
    /// The keys, PKCS#8.
    pub(crate) keys: Vec<(LocalId, Zeroizing<Vec<u8>>)>,
    /// The friendly name of each key.
    pub(crate) aliases: Vec<Option<String>>,
    /// The certificates.
    pub(crate) certificates: Vec<(LocalId, Vec<u8>)>,
}

/// Decrypts a container without parsing its content.
pub(crate) fn open(der: &[u8], passphrase: &Passphrase) -> Result<Opened, Pkcs12Error> {
    let archive = decrypt_archive(der, passphrase)?;
    let key = |bag: &PrivateKeyBag| {
        (bag.local_key_id.as_ref().map(|id| id.0.clone()), Zeroizing::new(bag.key.as_der().to_vec()))
    };
    let certificate = |bag: &CertificateBag| (bag.local_key_id.clone(), bag.cert.as_der().to_vec());
    Ok(Opened {
        keys: archive.keys.iter().map(key).collect(),
        aliases: archive.keys.iter().map(|bag| bag.friendly_name.clone()).collect(),
        certificates: archive.certs.iter().map(certificate).collect(),
    })
}

/// Reads a container.
///
/// # Errors
/// [`Pkcs12Error::WrongPassphrase`], the bytes are not a container, or a key or certificate is not supported.
pub fn read(der: &[u8], passphrase: &Passphrase) -> Result<Contents, Pkcs12Error> {
    let archive = decrypt_archive(der, passphrase)?;
    let keys = archive
        .keys
        .iter()
        .map(|bag| Ok((bag.friendly_name.clone(), PrivateKey::from_pkcs8_der(bag.key.as_der())?)))
        .collect::<Result<_, _>>()
        .map_err(Pkcs12Error::Key)?;
    let certificates = archive.certs.iter().map(|bag| Certificate::from_der(bag.cert.as_der()));
    let certificates = certificates.collect::<Result<_, _>>().map_err(Pkcs12Error::Certificate)?;
    Ok(Contents { keys, certificates })
}

fn decrypt_archive(der: &[u8], passphrase: &Passphrase) -> Result<Pkcs12Archive, Pkcs12Error> {
    if der.len() > PKCS12_BYTES_MAX {
        return Err(Pkcs12Error::TooLong { bytes: der.len() });
    }
    if der.get(1) == Some(&INDEFINITE) {
        return Err(Pkcs12Error::Malformed {
            why: "it has indefinite lengths, as Firefox and NSS write them".to_owned(),
        });
    }
    // Without a MAC, anyone could have added a certificate.
    if !has_mac(der).map_err(|error| Pkcs12Error::Malformed { why: error.to_string() })? {
        return Err(Pkcs12Error::NoMac);
    }
    let opened = Pkcs12Archive::from_pkcs12(der, passphrase.as_str()).map_err(read_error);
    let archive = match (opened, passphrase.older()) {
        (Err(Pkcs12Error::WrongPassphrase), Some(older)) => {
            Pkcs12Archive::from_pkcs12(der, older.as_str()).map_err(read_error)?
        }
        (opened, _) => opened?,
    };
    if archive.certs.len() > CERTIFICATES_MAX {
        return Err(Pkcs12Error::TooMany { came: archive.certs.len() });
    }
    Ok(archive)
}

fn encrypt_store(store: &KeyStore, passphrase: &Passphrase) -> Result<Vec<u8>, Pkcs12Error> {
    if passphrase.is_empty() {
        return Err(Pkcs12Error::EmptyPassphrase);
    }
    store
        .writer(passphrase.as_str())
        .encryption_algorithm(EncryptionAlgorithm::PbeWithHmacSha256AndAes256)
        .encryption_iterations(ROUNDS)
        .mac_algorithm(MacAlgorithm::HmacSha256)
        .mac_iterations(ROUNDS)
        .write()
        .map_err(write_error)
}

/// The BER indefinite-length marker: two zeros end the value (X.690 8.1.3.6). DER does not allow it.
const INDEFINITE: u8 = 0x80;

/// Returns true if a PFX (RFC 7292 4) has its third part, the MAC.
fn has_mac(der: &[u8]) -> der::Result<bool> {
    let pfx = AnyRef::from_der(der)?;
    pfx.tag().assert_eq(Tag::Sequence)?;
    pfx.sequence(|fields| {
        use der::Reader;
        u8::decode(fields)?;
        AnyRef::decode(fields)?;
        let has = !fields.is_finished();
        if has {
            AnyRef::decode(fields)?;
        }
        Ok(has)
    })
}

fn write_error(error: Error) -> Pkcs12Error {
    Pkcs12Error::NotMade { why: error.to_string() }
}

fn read_error(error: Error) -> Pkcs12Error {
    match error {
        Error::MacError(_) => Pkcs12Error::WrongPassphrase,
        other => Pkcs12Error::Malformed { why: other.to_string() },
    }
}

/// A container that cannot be read or written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Pkcs12Error {
    /// The bytes are not a container, or its ciphers are not supported.
    #[error("the PKCS#12 container cannot be read: {why}")]
    Malformed {
        /// The reason.
        why: String,
    },
    /// The input exceeds the size limit.
    #[error("the PKCS#12 container has {bytes} bytes, at most {PKCS12_BYTES_MAX} are read")]
    TooLong {
        /// The size of the input.
        bytes: usize,
    },
    /// There are too many certificates.
    #[error("the PKCS#12 container has {came} certificates, at most {CERTIFICATES_MAX} are read")]
    TooMany {
        /// The number of certificates.
        came: usize,
    },
    /// The passphrase is wrong.
    #[error("the passphrase does not decrypt the PKCS#12 container")]
    WrongPassphrase,
    /// The passphrase is empty, and would protect nothing.
    #[error("the passphrase is empty, and would protect nothing")]
    EmptyPassphrase,
    /// The container has no MAC that protects its content.
    #[error("the PKCS#12 container has no integrity tag (MAC)")]
    NoMac,
    /// There is no key, or more than one.
    #[error("the PKCS#12 container has {came} keys, expected one")]
    NotOneKey {
        /// The number of keys.
        came: usize,
    },
    /// No certificate belongs to the key.
    #[error("there is no certificate for the key")]
    NoCertificate,
    /// The key belongs to another certificate.
    #[error("the key does not belong to the first certificate")]
    WrongKey {
        /// The certificate's key.
        expected: Sha256,
        /// The key that was given.
        came: Sha256,
    },
    /// The key is not supported.
    #[error("a key in the PKCS#12 container is not supported")]
    Key(#[source] KeyError),
    /// A certificate cannot be parsed.
    #[error("a certificate in the PKCS#12 container cannot be read")]
    Certificate(#[source] CertificateError),
    /// The container cannot be encoded.
    #[error("the PKCS#12 container could not be made: {why}")]
    NotMade {
        /// The reason.
        why: String,
    },
}

impl Explain for Pkcs12Error {
    fn explain(&self) -> Diagnostic {
        let new = Diagnostic::new(error_code::BAD_PKCS12, self.to_string());
        match self {
            Pkcs12Error::Key(bad) => bad.explain(),
            Pkcs12Error::Certificate(bad) => bad.explain(),
            Pkcs12Error::WrongPassphrase => Diagnostic::new(error_code::WRONG_PASSPHRASE, self.to_string())
                .hint("the line end of a passphrase file is not part of the passphrase, but a space is"),
            Pkcs12Error::WrongKey { expected, came } => {
                Diagnostic::new(error_code::KEY_MISMATCH, self.to_string()).compared(expected, came)
            }
            Pkcs12Error::Malformed { .. } => {
                new.hint("openssl reads more containers: openssl pkcs12 -in OLD -out NEW.pem")
            }
            Pkcs12Error::NoMac => new.hint("openssl pkcs12 -export writes one; -nomac leaves it out"),
            _ => new,
        }
    }
}

crate::into_diagnostic!(Pkcs12Error);
