//! The keys of a CA directory: decrypting them, and writing them for their owner only.

use std::path::{Path, PathBuf};

use certus_hsm::{CaKey, KeyPlace, KeyUri, TokenKey};
use certus_pki::key::{KeyError, Passphrase};
use certus_pki::{KeyType, PrivateKey, Sha256, Signer, reader};
use zeroize::Zeroizing;

use crate::dir::CaDir;
use crate::error::CaDirError;
use crate::layout::TOKEN_MARK;
use crate::read::{read_bytes, read_secret};

/// The secrets that a user supplies for signing: a passphrase, or the path of a key. It has no `Debug` and no
/// `Display` (I7).
#[derive(Clone, Default)]
pub struct Secrets {
    /// The passphrase that decrypts the CA's keys, and encrypts them when the CA is created.
    pub passphrase: Option<Passphrase>,
    /// The path or the PKCS#11 URI of the signing key, if it is not in the directory.
    pub ca_key: Option<PathBuf>,
}

impl Secrets {
    /// Opens a CA's key. `path` is a PKCS#11 URI, a file with a reference to a token, or a file with the key.
    pub fn open(&self, path: &Path) -> Result<CaKey, CaDirError> {
        let opened = match (KeyUri::of_path(path).map_err(|why| CaDirError::pki(&why))?, reference_in(path)) {
            (Some(uri), _) => TokenKey::open(&uri).map_err(|why| CaDirError::pki(&why)),
            (None, Some(text)) => {
                // The file names a module and a PIN, so it has the mode of a key.
                read_secret(path)?;
                TokenKey::from_reference(&text)
                    .and_then(|key| key.check().map(|()| key))
                    .map_err(|why| CaDirError::pki_in(path, &why))
            }
            (None, None) => return self.open_file(path).map(CaKey::Memory),
        };
        opened.map(CaKey::Token)
    }

    /// Reads a key from a file.
    pub fn open_file(&self, path: &Path) -> Result<PrivateKey, CaDirError> {
        let passphrase = self.passphrase.as_ref();
        let text = reader::pem_text(&read_secret(path)?, passphrase);
        let text = text.map_err(|error| CaDirError::pki_in(path, &error))?;
        PrivateKey::from_pem_with(&text, passphrase).map_err(|error| CaDirError::pki_in(path, &error))
    }

    /// Encodes a CA's key for its file. With a passphrase, it is encrypted. A key in a token gets a reference.
    pub(crate) fn close(&self, key: &CaKey) -> Result<Zeroizing<String>, CaDirError> {
        let key = match key {
            CaKey::Memory(key) => key,
            CaKey::Token(key) => return Ok(Zeroizing::new(key.keep())),
        };
        let wrong = |error: KeyError| CaDirError::pki(&error);
        match &self.passphrase {
            Some(passphrase) => key.to_encrypted_pem(passphrase).map(Zeroizing::new).map_err(wrong),
            None => key.to_pem().map_err(wrong),
        }
    }
}

impl CaDir {
    /// Returns the URI in a key's file, if the key is in a PKCS#11 token.
    pub fn key_uri(&self, key_file: &str) -> Option<KeyUri> {
        token_of(&self.file(key_file))
    }

    /// Returns the place for the key of the next issuer: the requested one, or else that of the newest issuer, or of a
    /// pending request.
    pub(crate) fn issuer_place(&self, requested: Option<&KeyPlace>) -> Result<KeyPlace, CaDirError> {
        let pending = Some(self.next_request().files).filter(|files| self.has(&files.key));
        match (requested, pending.or_else(|| Some(self.issuers().pop()?.1))) {
            (Some(place), _) => Ok(place.clone()),
            (None, former) => {
                let former = former.unwrap_or_else(|| self.next_request().files);
                self.place_after(&self.file(&former.key), "add --issuer-key URI, or --issuer-key file")
            }
        }
    }

    /// Returns the place of the key that follows `former`, a file or a URI. If that is missing or damaged in a directory that
    /// has used a token, the user must choose: the next key must not go into a file unasked.
    pub(crate) fn place_after(&self, former: &Path, hint: &'static str) -> Result<KeyPlace, CaDirError> {
        match token_of(former) {
            Some(uri) => Ok(KeyPlace::Beside(uri)),
            None if self.has(TOKEN_MARK) && !is_key_file(former) => Err(CaDirError::Order {
                what: "this directory has used a PKCS#11 token, and the previous key is missing or unreadable: say where the new one goes",
                hint,
            }),
            None => Ok(KeyPlace::File),
        }
    }

    /// Creates the key of a new CA. A key that exists in a token must not be that of another CA here.
    pub(crate) fn create_key(&self, place: &KeyPlace, key_type: KeyType) -> Result<CaKey, CaDirError> {
        let key = CaKey::create(place, key_type).map_err(|why| CaDirError::pki(&why))?;
        if key.in_token().is_some() && self.has_root() && self.has_had_key(&key.public_key().hash())? {
            return Err(key_in_use());
        }
        Ok(key)
    }

    /// Returns true if a root on record or an issuer has this key. A root is its own issuer.
    fn has_had_key(&self, key: &Sha256) -> Result<bool, CaDirError> {
        let mut issuers = self.issuers().into_iter().filter_map(|(_, files)| self.first_in(&files.cert));
        Ok(issuers.any(|issuer| issuer.key_hash() == *key)
            || self.inventory()?.authorities.iter().any(|ca| ca.issuer == *key))
    }
}

pub(crate) fn key_in_use() -> CaDirError {
    CaDirError::Order {
        what: "this key in the PKCS#11 token belongs to another CA of the directory",
        hint: "choose another `object` in the URI",
    }
}

/// Returns true if `path` is a file or a PKCS#11 URI.
pub(crate) fn names_key(path: &Path) -> bool {
    KeyUri::is_one(path.as_os_str().as_encoded_bytes()) || path.exists()
}

/// Returns the URI that `path` is, or that its file refers to.
pub fn token_of(path: &Path) -> Option<KeyUri> {
    KeyUri::of_path(path).ok()?.or_else(|| reference_in(path)?.lines().next()?.parse().ok())
}

/// Returns true if `path` has a private key itself. A pipe is not read, because that works only once.
fn is_key_file(path: &Path) -> bool {
    let has_key = |bytes: &[u8]| reader::text(bytes).map_or(true, |text| text.contains("PRIVATE KEY"));
    path.exists() && (!path.is_file() || read_bytes(path).is_ok_and(|bytes| has_key(&bytes)))
}

fn reference_in(path: &Path) -> Option<String> {
    // A pipe can be read only once.
    let bytes = path.is_file().then(|| read_bytes(path).ok())??;
    let text = reader::text(&bytes).ok()?;
    KeyUri::is_one(text.as_bytes()).then(|| text.to_string())
}
