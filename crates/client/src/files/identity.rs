//! The files of one identity: the authoritative credentials file, the PEM files derived from it, and a
//! pending key.

use std::collections::HashMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use certus_os::files::names::{
    BUNDLE, CERTIFICATE, CLIENT_CERTIFICATE, CLIENT_KEY, CREDENTIALS, KEY, MANAGERS, PENDING_KEY, REFUSED,
    REJOINING_KEY, REMOVED, ROOTS,
};
use certus_os::files::{FileError, data_file, modes};
use certus_pki::cert::Certificate;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{Bundle, KeyType, PrivateKey, PublicKey, Role, Signer, SpiffeId, error_code, pem};
use certus_runtime::clock::system_clock;
use certus_tls::{Clock, Identity, IdentityError, Publisher, Snapshot};
use certus_wire::{bundle_from_wire, bundle_to_wire, v1};
use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use zeroize::Zeroizing;

use super::{KeyLock, NewCredentials, reserve};

/// The directory of one identity, `certs/ROLE-ID`.
#[derive(Clone)]
pub struct IdentityDir {
    path: PathBuf,
    lock: Option<Arc<KeyLock>>,
    /// True if several processes write here.
    is_shared: bool,
    /// New keys that could not be written, by the name of their file.
    unwritten: Arc<Mutex<HashMap<&'static str, UnwrittenKey>>>,
}

/// A new key that is in memory only.
struct UnwrittenKey {
    /// The key that it is to replace.
    replaces: PublicKey,
    pem: Zeroizing<String>,
}

/// Credentials loaded from disk.
pub struct Stored {
    /// The node's identity.
    pub identity: SpiffeId,
    /// The private key.
    pub key: PrivateKey,
    /// Leaf first, then its issuers.
    pub chain: Vec<Vec<u8>>,
    /// The leaf.
    pub leaf: Certificate,
    /// The trust bundle that was in force last.
    pub bundle: Bundle,
}

/// Credentials as read by a command that changes nothing.
pub struct StoredInfo {
    /// The node's identity.
    pub identity: SpiffeId,
    /// The private key. None if it is encrypted.
    pub key: Option<PrivateKey>,
    /// Leaf first, then its issuers.
    pub chain: Vec<Vec<u8>>,
    /// The leaf.
    pub leaf: Certificate,
    /// The trust bundle that was in force last.
    pub bundle: Bundle,
    /// True if a manager reported that the node was removed from the cluster.
    pub removed: bool,
}

impl Stored {
    /// Puts these credentials in force, for the clients and servers of this process.
    ///
    /// # Errors
    /// The key and the chain form no identity.
    pub fn publisher(&self, clock: Clock) -> Result<Publisher, IdentityError> {
        let identity = Identity::new(&self.key, self.chain.clone())?;
        let snapshot = Snapshot::new(Some(Arc::new(identity)), Arc::new(self.bundle.clone()));
        Ok(Publisher::new(snapshot, clock))
    }
}

impl IdentityDir {
    /// Returns the files of an identity in any directory.
    pub fn at(path: PathBuf) -> IdentityDir {
        IdentityDir { path, lock: None, is_shared: false, unwritten: Arc::default() }
    }

    /// Returns the files of an operator, whose commands may run at the same time.
    pub(crate) fn shared(path: PathBuf) -> IdentityDir {
        IdentityDir { is_shared: true, ..IdentityDir::at(path) }
    }

    /// Returns the same directory, with the private key encrypted while `lock` is on.
    #[must_use]
    pub fn under(self, lock: KeyLock) -> IdentityDir {
        IdentityDir { lock: Some(Arc::new(lock)), ..self }
    }

    /// Encrypts or decrypts the private key on disk, for this value and its clones.
    ///
    /// # Errors
    /// The files cannot be read or written. They stay usable; a later load completes the change.
    pub fn set_lock(&self, on: bool) -> Result<(), FileError> {
        if let Some(lock) = &self.lock {
            lock.set(on);
        }
        self.load().map(drop)
    }

    /// Returns the path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns true if credentials are stored here, usable or not.
    pub fn is_enrolled(&self) -> bool {
        self.path.join(CREDENTIALS).exists()
    }

    /// Returns true if the credentials file is missing while files derived from it exist.
    pub fn has_lost_credentials(&self) -> bool {
        !self.is_enrolled() && self.path.join(CERTIFICATE).exists()
    }

    /// Stores key, chain and bundle. Key and chain are replaced together. The bundle is written first,
    /// because an old chain with a newer bundle is still usable.
    pub fn store(&self, fresh: &NewCredentials<'_>) -> Result<(), FileError> {
        modes::make_dir(&self.path)?;
        let _guard = self.writing();
        self.store_unlocked(fresh)
    }

    fn store_unlocked(&self, fresh: &NewCredentials<'_>) -> Result<(), FileError> {
        self.store_bundle_unlocked(fresh.bundle)?;
        let key = self.store_credentials(fresh.key, fresh.chain)?;
        self.store_derived(&key, fresh.chain, fresh.bundle)?;
        self.remove_pending()
    }

    /// Stores a renewed key and its chain, on a full disk in the space that [`IdentityDir::reserve`] holds.
    /// The other files may stay as they are until there is space: the bundle, and the files derived from the
    /// credentials.
    ///
    /// # Errors
    /// There is no space for the credentials either. The old ones are unchanged then.
    pub fn store_renewed(&self, fresh: &NewCredentials<'_>) -> Result<(), FileError> {
        let _guard = self.writing();
        ignore_full_disk(self.store_bundle_unlocked(fresh.bundle))?;
        let key = self.store_credentials(fresh.key, fresh.chain)?;
        ignore_full_disk(self.store_derived(&key, fresh.chain, fresh.bundle))?;
        self.remove_pending()
    }

    /// Reserves disk space for one renewal.
    ///
    /// # Errors
    /// The disk has not enough space.
    pub fn reserve(&self) -> Result<(), FileError> {
        modes::make_dir(&self.path)?;
        reserve::fill(&self.path).map_err(|error| FileError::io("reserve space in", &self.path, error))
    }

    /// Writes the authoritative file. Returns the key as written there.
    fn store_credentials(&self, key: &PrivateKey, chain: &[Vec<u8>]) -> Result<Zeroizing<String>, FileError> {
        let path = self.path.join(CREDENTIALS);
        let key = self.key_pem(key, &path)?;
        let mut text = Zeroizing::new(String::with_capacity(16 << 10));
        text.push_str(&key);
        text.push_str(&certificates(chain));
        reserve::write_reserved(&path, text.as_bytes())?;
        Ok(key)
    }

    fn remove_pending(&self) -> Result<(), FileError> {
        data_file::remove(&self.path.join(REMOVED))?;
        data_file::remove(&self.path.join(REJOINING_KEY))?;
        data_file::remove(&self.path.join(PENDING_KEY))
    }

    /// Stores the trust bundle in force.
    pub fn store_bundle(&self, bundle: &Bundle) -> Result<(), FileError> {
        let _guard = self.writing();
        self.store_bundle_unlocked(bundle)?;
        // A rotation of the root, or a restore from before one, gives the same certificate another chain.
        // Other programs read it from its file.
        let path = self.path.join(CREDENTIALS);
        let Some(text) = read_text(&path)? else { return Ok(()) };
        let chain = stored_chain(&path, &text)?;
        let derived = self.path.join(derived_names(&chain).0);
        // After a renewal on a full disk, the files may still have the former certificate and its key.
        let leaf = certificates(chain.get(..1).unwrap_or_default());
        if !read_text(&derived)?.is_some_and(|text| text.starts_with(&leaf)) {
            return Ok(());
        }
        data_file::write_if_changed(&derived, certificates(&current_chain(bundle, &chain)).as_bytes())
    }

    /// Writes the derived files again if a full disk has left them outdated.
    #[doc(hidden)]
    pub fn restore_derived(&self, bundle: &Bundle) -> Result<(), FileError> {
        let _guard = self.writing();
        let path = self.path.join(CREDENTIALS);
        let Some(text) = read_text(&path)? else { return Ok(()) };
        self.store_derived(&stored_key(&text), &stored_chain(&path, &text)?, bundle)
    }

    fn store_bundle_unlocked(&self, bundle: &Bundle) -> Result<(), FileError> {
        modes::make_dir(&self.path)?;
        let text = pem::encode(BUNDLE_LABEL, &bundle_to_wire(bundle).encode_to_vec());
        data_file::write_if_changed(&self.path.join(BUNDLE), text.as_bytes())?;
        let roots: Vec<Vec<u8>> = bundle.roots().iter().map(|root| root.der().to_vec()).collect();
        data_file::write_if_changed(&self.path.join(ROOTS), certificates(&roots).as_bytes())
    }

    /// Loads the stored credentials. None if there are none.
    ///
    /// Derived files that a crash left outdated are written again.
    pub fn load(&self) -> Result<Option<Stored>, FileError> {
        // A directory that appears now could not be locked.
        if matches!(self.path.try_exists(), Ok(false)) {
            return Ok(None);
        }
        let _guard = self.writing();
        let path = self.path.join(CREDENTIALS);
        let Some(text) = read_text(&path)? else { return Ok(None) };
        let to_error = |why| FileError::content(&path, why);
        let passphrase = self.lock.as_ref().map(|lock| &lock.passphrase);
        let key = PrivateKey::from_pem_with(&text, passphrase).map_err(|error| to_error(error.explain()))?;
        let certificates = Certificate::many_from_pem(&text).map_err(|error| to_error(error.explain()))?;
        let leaf = certificates[0].clone();
        if leaf.public_key != *key.public_key() {
            let expected = leaf.key_hash().short();
            let actual = key.public_key().hash().short();
            let why = Diagnostic::new(error_code::KEY_MISMATCH, "the key does not match the certificate");
            return Err(to_error(why.compared(expected, actual)));
        }
        let no_identity = |error: certus_pki::cert::NoIdentity| {
            to_error(Diagnostic::new(error_code::NO_IDENTITY, error.to_string()))
        };
        let identity = leaf.identity().map_err(no_identity)?;
        let chain: Vec<Vec<u8>> = certificates.into_iter().map(|certificate| certificate.der).collect();
        let bundle = self.load_bundle()?;
        let is_locked = text.contains(pem::ENCRYPTED_PRIVATE_KEY);
        if self.is_locked() == is_locked {
            let key = match is_locked {
                false => self.key_pem(&key, &path)?,
                // The stored text: encrypting the key again would give another one each time.
                true => stored_key(&text),
            };
            ignore_full_disk(self.store_derived(&key, &chain, &bundle))?;
        } else {
            // The lock was switched, or a crash interrupted that.
            self.store_unlocked(&NewCredentials { key: &key, chain: &chain, bundle: &bundle })?;
        }
        Ok(Some(Stored { identity, key, chain, leaf, bundle }))
    }

    /// Loads the stored credentials without writing anything: also while a daemon uses them, and if the key
    /// is encrypted.
    ///
    /// # Errors
    /// A file cannot be read, or its content is invalid.
    pub fn look(&self) -> Result<Option<StoredInfo>, FileError> {
        let path = self.path.join(CREDENTIALS);
        let Some(text) = read_text(&path)? else { return Ok(None) };
        let to_error = |why| FileError::content(&path, why);
        let mut certificates =
            Certificate::many_from_pem(&text).map_err(|error| to_error(error.explain()))?;
        let chain = certificates.iter().map(|certificate| certificate.der.clone()).collect();
        let leaf = certificates.swap_remove(0);
        let key = match text.contains(pem::ENCRYPTED_PRIVATE_KEY) {
            true => None,
            false => Some(PrivateKey::from_pem_with(&text, None).map_err(|error| to_error(error.explain()))?),
        };
        if let Some(key) = key.as_ref().filter(|key| *key.public_key() != leaf.public_key) {
            let expected = leaf.key_hash().short();
            let actual = key.public_key().hash().short();
            let why = Diagnostic::new(error_code::KEY_MISMATCH, "the key does not match the certificate");
            return Err(to_error(why.compared(expected, actual)));
        }
        let identity = leaf
            .identity()
            .map_err(|error| to_error(Diagnostic::new(error_code::NO_IDENTITY, error.to_string())))?;
        let bundle = self.load_bundle()?;
        let removed = self.is_removed(&leaf)?;
        Ok(Some(StoredInfo { identity, key, chain, leaf, bundle, removed }))
    }

    /// Returns the key for the next certificate, which is stored until that is issued. If an answer is lost,
    /// the request is repeated with the same key, and the manager returns the same certificate.
    ///
    /// It has the type of the current key; without one, P-256.
    pub fn pending_key(&self, current: Option<&PublicKey>) -> Result<PrivateKey, FileError> {
        self.pending(PENDING_KEY, current, current.map_or(KeyType::P256, PublicKey::key_type))
    }

    /// Returns the key to join with: that of an earlier attempt, of any type, or else a new key of
    /// `key_type`.
    ///
    /// # Errors
    /// It cannot be created, read or stored.
    pub fn joining_key(&self, key_type: KeyType) -> Result<PrivateKey, FileError> {
        match self.look().ok().flatten() {
            Some(stored) => self.pending(REJOINING_KEY, Some(&stored.leaf.public_key), key_type),
            None => self.pending(PENDING_KEY, None, key_type),
        }
    }

    fn pending(
        &self,
        name: &str,
        current: Option<&PublicKey>,
        key_type: KeyType,
    ) -> Result<PrivateKey, FileError> {
        modes::make_dir(&self.path)?;
        let path = self.path.join(name);
        let to_error = |why| FileError::content(&path, why);
        if let Some(text) = read_text(&path)?
            && let Ok(key) = PrivateKey::from_pem_with(&text, self.lock.as_ref().map(|lock| &lock.passphrase))
            // A crash can leave the pending key although its certificate is stored.
            && current.is_none_or(|current| current != key.public_key())
        {
            return Ok(key);
        }
        let key = PrivateKey::generate(key_type).map_err(|error| to_error(error.explain()))?;
        reserve::write_reserved(&path, self.key_pem(&key, &path)?.as_bytes())?;
        Ok(key)
    }

    /// Returns the pending key for a renewal. If the disk cannot be written, this value and its clones keep
    /// the key in memory. The key must stay the same: after a lost answer, managers renew an expired
    /// certificate only for that key.
    ///
    /// # Errors
    /// The system provides no random numbers.
    pub fn renewal_key(&self, current: &PublicKey) -> Result<PrivateKey, FileError> {
        self.pending_or_unwritten(PENDING_KEY, current)
    }

    /// Returns a key like [`renewal_key`](Self::renewal_key), for a running node that joins again.
    #[doc(hidden)]
    pub fn rejoining_key(&self, current: &PublicKey) -> Result<PrivateKey, FileError> {
        self.pending_or_unwritten(REJOINING_KEY, current)
    }

    /// Deletes the key for joining again, after the managers refused it.
    #[doc(hidden)]
    pub fn forget_rejoining_key(&self) -> Result<(), FileError> {
        self.unwritten.lock().remove(REJOINING_KEY);
        data_file::remove(&self.path.join(REJOINING_KEY))
    }

    fn pending_or_unwritten(&self, name: &'static str, current: &PublicKey) -> Result<PrivateKey, FileError> {
        let to_error =
            |error: certus_pki::key::KeyError| FileError::content(&self.path.join(name), error.explain());
        let mut unwritten = self.unwritten.lock();
        unwritten.retain(|_, key| key.replaces == *current);
        if let Some(key) = unwritten.get(name) {
            return PrivateKey::from_pem(&key.pem).map_err(to_error);
        }
        self.pending(name, Some(current), current.key_type()).or_else(|error| {
            tracing::debug!(why = %error.explain(), "the new key is in memory only");
            let key = PrivateKey::generate(current.key_type()).map_err(to_error)?;
            unwritten.insert(
                name,
                UnwrittenKey { replaces: current.clone(), pem: key.to_pem().map_err(to_error)? },
            );
            Ok(key)
        })
    }

    /// Records that the node with the certificate `leaf` was removed from the cluster.
    pub fn mark_removed(&self, leaf: &Certificate) -> Result<(), FileError> {
        data_file::write(&self.path.join(REMOVED), leaf.fingerprint().to_string().as_bytes())
    }

    /// Returns true if the removal was recorded for the certificate `leaf`.
    pub fn is_removed(&self, leaf: &Certificate) -> Result<bool, FileError> {
        let marked = data_file::read(&self.path.join(REMOVED))?;
        Ok(marked.is_some_and(|mark| *mark == leaf.fingerprint().to_string().into_bytes()))
    }

    /// Records that a manager refused to renew the certificate `leaf`.
    #[doc(hidden)]
    pub fn mark_refused(&self, leaf: &Certificate) -> Result<(), FileError> {
        data_file::write(&self.path.join(REFUSED), leaf.fingerprint().to_string().as_bytes())
    }

    /// Returns true if a refusal was recorded for the certificate `leaf`.
    #[doc(hidden)]
    pub fn is_refused(&self, leaf: &Certificate) -> Result<bool, FileError> {
        let marked = data_file::read(&self.path.join(REFUSED))?;
        Ok(marked.is_some_and(|mark| *mark == leaf.fingerprint().to_string().into_bytes()))
    }

    /// Reads the managers' addresses that managers reported. Empty if none are stored.
    pub fn managers(&self) -> Result<Vec<String>, FileError> {
        let text = read_text(&self.path.join(MANAGERS))?;
        let lines = text.iter().flat_map(|text| text.lines());
        Ok(lines.map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned).collect())
    }

    /// Stores the managers' addresses that managers reported. They help if all configured managers are gone.
    pub fn keep_managers(&self, addresses: &[String]) -> Result<(), FileError> {
        modes::make_dir(&self.path)?;
        let text: String = addresses.iter().map(|address| format!("{address}\n")).collect();
        data_file::write_if_changed(&self.path.join(MANAGERS), text.as_bytes())
    }

    /// Deletes the identity with its key, after the node left the cluster on its own request.
    pub fn forget(&self) -> Result<(), FileError> {
        match std::fs::remove_dir_all(&self.path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(FileError::io("remove", &self.path, error))
            }
            _ => Ok(()),
        }
    }

    /// Deletes a pending key and the reserved space, after its request was refused for good.
    pub fn forget_pending_key(&self) -> Result<(), FileError> {
        reserve::release(&self.path);
        data_file::remove(&self.path.join(REJOINING_KEY))?;
        data_file::remove(&self.path.join(PENDING_KEY))
    }

    fn is_locked(&self) -> bool {
        self.lock.as_ref().is_some_and(|lock| lock.is_on())
    }

    /// Serialises access to the files if their encryption may change, or other processes write them.
    fn writing(&self) -> (Option<MutexGuard<'_, ()>>, Option<File>) {
        // Some network file systems have no locks. Commands then work as long as they run one at a time.
        let directory = self.is_shared.then(|| File::open(&self.path).ok()).flatten();
        (self.lock.as_ref().map(|lock| lock.writing.lock()), directory.filter(|file| file.lock().is_ok()))
    }

    fn key_pem(&self, key: &PrivateKey, path: &Path) -> Result<Zeroizing<String>, FileError> {
        let text = match &self.lock {
            Some(lock) if lock.is_on() => key.to_encrypted_pem(&lock.passphrase).map(Zeroizing::new),
            _ => key.to_pem(),
        };
        text.map_err(|error| FileError::content(path, error.explain()))
    }

    fn load_bundle(&self) -> Result<Bundle, FileError> {
        let path = self.path.join(BUNDLE);
        let to_error =
            |what: &str| FileError::content(&path, Diagnostic::new(error_code::BAD_ENCODING, what));
        let text = read_text(&path)?.ok_or_else(|| to_error("the file is missing"))?;
        let blocks = pem::decode(&text).map_err(|error| FileError::content(&path, error.explain()))?;
        let block = blocks.iter().find(|block| block.label == BUNDLE_LABEL);
        let block = block.ok_or_else(|| to_error("it contains no bundle"))?;
        let bundle = v1::Bundle::decode(block.der.as_slice());
        let bundle = bundle.map_err(|_| to_error("its bundle is malformed"))?;
        bundle_from_wire(&bundle).map_err(|error| FileError::content(&path, error.explain()))
    }

    /// Writes the same credentials as the three files that other programs expect.
    fn store_derived(&self, key: &str, chain: &[Vec<u8>], bundle: &Bundle) -> Result<(), FileError> {
        let roots: Vec<Vec<u8>> = bundle.roots().iter().map(|root| root.der().to_vec()).collect();
        let chain = current_chain(bundle, chain);
        let names = derived_names(&chain);
        for (name, usual, text) in [(names.0, CERTIFICATE, &certificates(&chain)[..]), (names.1, KEY, key)] {
            let path = self.path.join(name);
            if !data_file::has_content(&path, text.as_bytes()) {
                reserve::write_reserved(&path, text.as_bytes())?;
            }
            if name != usual {
                data_file::link(&self.path.join(usual), name)?;
            }
        }
        data_file::write_if_changed(&self.path.join(ROOTS), certificates(&roots).as_bytes())
    }
}

/// Returns the chain for other programs, without what has expired by the machine's clock: they present all of
/// it.
fn current_chain(bundle: &Bundle, chain: &[Vec<u8>]) -> Vec<Vec<u8>> {
    bundle.trusted_roots().without_expired(system_clock()()).chain_for(chain)
}

/// Returns the names of the files with certificate and key for other programs.
fn derived_names(chain: &[Vec<u8>]) -> (&'static str, &'static str) {
    let leaf = chain.first().and_then(|der| Certificate::from_der(der).ok());
    match leaf.and_then(|leaf| leaf.identity().ok()) {
        Some(identity) if identity.role == Role::Client => (CLIENT_CERTIFICATE, CLIENT_KEY),
        _ => (CERTIFICATE, KEY),
    }
}

/// The label of a bundle's block: the bytes are a `certus.v1.Bundle`.
const BUNDLE_LABEL: &str = "CERTUS BUNDLE";

fn certificates(chain: &[Vec<u8>]) -> String {
    chain.iter().map(|der| pem::encode(pem::CERTIFICATE, der)).collect()
}

/// Returns the key in the text of the authoritative file, as it is written there.
fn stored_key(text: &str) -> Zeroizing<String> {
    Zeroizing::new(text.split("-----BEGIN CERTIFICATE").next().unwrap_or_default().to_owned())
}

fn stored_chain(path: &Path, text: &str) -> Result<Vec<Vec<u8>>, FileError> {
    let chain =
        Certificate::many_from_pem(text).map_err(|error| FileError::content(path, error.explain()))?;
    Ok(chain.into_iter().map(|certificate| certificate.der).collect())
}

/// Ignores, with a warning, that a full disk delays a file that can be written later.
fn ignore_full_disk(written: Result<(), FileError>) -> Result<(), FileError> {
    match written {
        Err(error) if error.is_disk_full() => {
            let why = error.explain();
            tracing::warn!(code = %why.code, %why, hint = why.hint, "the disk is full: this file will be written later");
            Ok(())
        }
        written => written,
    }
}

fn read_text(path: &Path) -> Result<Option<Zeroizing<String>>, FileError> {
    let Some(bytes) = data_file::read(path)? else { return Ok(None) };
    let text = std::str::from_utf8(&bytes).map(|text| Zeroizing::new(text.to_owned()));
    let not_text =
        |_| FileError::content(path, Diagnostic::new(error_code::BAD_ENCODING, "it is not UTF-8 text"));
    text.map(Some).map_err(not_text)
}
