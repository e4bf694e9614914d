//! A manager's secrets on disk: the cluster key, and the keys that it seals.
//!
//! `manager/cluster.key` has 32 bytes and mode 0600, or is encrypted with a passphrase (`key_wrap`). It seals
//! (`sealing`) the issuers' keys (`issuer_files`) and the root data key (`root_data_key`), which in turn
//! seals the root's key in the replicated state (`signing_root`). No file here is replicated: a new manager
//! gets the cluster key and the root data key through HPKE (`cluster_keys`).

pub mod cluster_keys;
mod issuer_files;
pub mod key_wrap;
pub mod list_files;
mod root_data_key;
pub mod sealing;
pub mod signing_key;
pub mod signing_root;
pub mod tokens;

use std::fs;
use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use aws_lc_rs::rand::fill;
use certus_ca::IssuerPurpose;
use certus_os::files::FileError;
use certus_os::files::replace::{Replacement, SECRET_MODE, sync_dir};
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::issue::IssueError;
use certus_pki::key::{KeyError, Passphrase};
use certus_pki::{ClusterName, Issuer, LeafPlan, NodeSubject, PublicUrl, Serial, Sha256, error_code};
use tracing::warn;
use zeroize::Zeroizing;

use crate::keys::key_wrap::{Argon2Cost, LockError, WrappedKey};
use crate::keys::sealing::{SealError, SealingKey};
use crate::keys::signing_key::SigningKey;

pub const CLUSTER_KEY: &str = "cluster.key";
const ROOT_DATA_KEY: &str = "root-data-key.sealed";
/// The file with the data key of a new root, until that root becomes the signing root.
const NEXT_ROOT_DATA_KEY: &str = "root-data-key-next.sealed";
const STORE: &str = "store";
const LISTEN: &str = "listen";
const ADVERTISE: &str = "advertise";
const MEMBER: &str = "member";

/// The maximum size of a file in this directory: a sealed RSA-4096 key has about 2.4 KiB.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// A manager's directory: its secrets and its store. Clones share the cluster key.
#[derive(Clone)]
pub struct ManagerDir {
    pub path: PathBuf,
    cluster_key: Arc<OnceLock<SealingKey>>,
    /// True if the cluster key's file is encrypted with an unlock key.
    autolock: Arc<AtomicBool>,
    pub tokens: Arc<tokens::Tokens>,
}

/// The cluster key as its file contains it.
pub enum StoredKey {
    /// Unencrypted.
    Plain(SealingKey),
    /// Encrypted with a passphrase.
    Locked(WrappedKey),
}

impl ManagerDir {
    /// Returns the directory of the manager whose data is in `data_dir`.
    pub fn of(data_dir: &Path) -> ManagerDir {
        ManagerDir::at(data_dir.join("manager"))
    }

    /// Returns the directory in which a new manager is built, until a rename gives it its final name.
    pub fn unfinished(data_dir: &Path) -> ManagerDir {
        ManagerDir::at(data_dir.join("manager.unfinished"))
    }

    fn at(path: PathBuf) -> ManagerDir {
        ManagerDir { path, cluster_key: Arc::default(), autolock: Arc::default(), tokens: Arc::default() }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn store(&self) -> PathBuf {
        self.path.join(STORE)
    }

    /// Returns true if the directory exists. A denied permission is an error, not `false`.
    pub fn exists(&self) -> Result<bool, KeysError> {
        self.path.try_exists().map_err(|error| KeysError::file("look at", &self.path, error))
    }

    pub fn create(&self) -> Result<(), KeysError> {
        let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.path);
        made.map_err(|error| KeysError::file("create", &self.path, error))
    }

    /// Renames this complete directory to `target`. From then on the manager exists.
    ///
    /// A failure after the rename is only logged: if an error were returned, the user would never see
    /// the manager's only unlock key.
    pub fn rename_to(&self, target: &ManagerDir) -> std::io::Result<()> {
        sync_dir(&self.path)?;
        fs::rename(&self.path, &target.path)?;
        if let Some(Err(error)) = target.path.parent().map(sync_dir) {
            warn!(%error, path = %target.path.display(), "a power failure now could still undo the rename");
        }
        Ok(())
    }

    /// Writes every secret of a new manager. If `lock` is given, the cluster key is encrypted with it.
    pub(crate) fn write(
        &self,
        cluster: &ClusterName,
        cluster_key: &SealingKey,
        root_hash: &Sha256,
        root_data_key: &SealingKey,
        issuing: &IssuingKey,
        lock: Option<&Passphrase>,
    ) -> Result<(), KeysError> {
        self.write_cluster_key(cluster, cluster_key, lock)?;
        self.write_root_data_key(cluster, cluster_key, root_hash, root_data_key)?;
        self.write_issuer(IssuerPurpose::Nodes, cluster, cluster_key, issuing, &[])
    }

    /// Writes the cluster key atomically, encrypted with `lock` if that is given. The old file's content
    /// is overwritten.
    pub fn write_cluster_key(
        &self,
        cluster: &ClusterName,
        cluster_key: &SealingKey,
        lock: Option<&Passphrase>,
    ) -> Result<(), KeysError> {
        match lock {
            None => self.put_and_overwrite(CLUSTER_KEY, cluster_key.reveal()),
            Some(passphrase) => {
                let wrapped = WrappedKey::wrap(cluster_key, cluster, passphrase, Argon2Cost::DEFAULT);
                self.put_and_overwrite(CLUSTER_KEY, &wrapped.map_err(KeysError::Lock)?.to_bytes())
            }
        }
    }

    /// Reads the cluster key's file, without decrypting it.
    pub fn stored_cluster_key(&self) -> Result<StoredKey, KeysError> {
        let bytes = self.get(CLUSTER_KEY)?;
        if bytes.len() == SealingKey::BYTES {
            return SealingKey::from_bytes(&bytes).map(StoredKey::Plain).map_err(KeysError::Seal);
        }
        WrappedKey::from_bytes(&bytes).map(StoredKey::Locked).map_err(KeysError::Lock)
    }

    /// Keeps the cluster key in memory until the last clone of this `ManagerDir` is dropped.
    pub fn hold(&self, cluster_key: SealingKey) {
        // If a key is already held, it is the same key: both decrypted the secrets in this directory.
        let _ = self.cluster_key.set(cluster_key);
    }

    /// Returns true if autolock is on: the cluster key's file is encrypted with an unlock key.
    pub fn autolock(&self) -> bool {
        self.autolock.load(Ordering::Relaxed)
    }

    /// Sets the autolock flag in memory.
    pub fn set_autolock(&self, on: bool) {
        self.autolock.store(on, Ordering::Relaxed);
    }

    /// Overwrites and removes files that a crash left half written. They may hold the plaintext of a key
    /// that has since been encrypted.
    pub fn remove_unfinished(&self) -> Result<(), KeysError> {
        let entries = fs::read_dir(&self.path).map_err(|error| KeysError::file("read", &self.path, error))?;
        for path in entries.filter_map(Result::ok).map(|entry| entry.path()) {
            if path.extension().is_some_and(|extension| extension == UNFINISHED) {
                let gone = open_to_overwrite(&path).and_then(|old| fs::remove_file(&path).map(|()| old));
                gone.and_then(overwrite).map_err(|error| KeysError::file("remove", &path, error))?;
            }
        }
        Ok(())
    }

    fn forget(&self, name: &str) -> Result<(), KeysError> {
        let path = self.path.join(name);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(KeysError::file("remove", &path, error))
            }
            _ => Ok(()),
        }
    }

    /// Returns the hashes that precede `suffix` in the names of files.
    fn key_hashes(&self, suffix: &str) -> Result<Vec<Sha256>, KeysError> {
        let entries = fs::read_dir(&self.path).map_err(|error| KeysError::file("read", &self.path, error))?;
        Ok(entries
            .filter_map(|entry| {
                entry.ok()?.file_name().to_str()?.strip_suffix(suffix)?.strip_suffix('.')?.parse().ok()
            })
            .collect())
    }

    /// Removes the whole directory, the keys first.
    pub fn remove(&self) -> std::io::Result<()> {
        for entry in fs::read_dir(&self.path)?.filter_map(Result::ok) {
            if entry.file_type()?.is_file() {
                fs::remove_file(entry.path())?;
            }
        }
        fs::remove_dir_all(&self.path)
    }

    /// Writes the address where the API listens.
    pub fn write_listen(&self, address: SocketAddr) -> Result<(), KeysError> {
        self.put(LISTEN, format!("{address}\n").as_bytes())
    }

    /// Reads the address where the API listened last. Every manager has that file from its creation.
    pub fn listen(&self) -> Result<SocketAddr, KeysError> {
        let path = self.path.join(LISTEN);
        let text = match self.get(LISTEN) {
            Err(KeysError::File { error, .. }) if error.kind() == std::io::ErrorKind::NotFound => {
                return Err(KeysError::NotAnAddress { path });
            }
            text => text?,
        };
        let address = std::str::from_utf8(&text).ok().and_then(|text| text.trim().parse().ok());
        address.ok_or(KeysError::NotAnAddress { path })
    }

    /// Returns the cluster key: from memory if it was loaded, otherwise from its file if that is not locked.
    pub fn cluster_key(&self) -> Result<SealingKey, KeysError> {
        if let Some(key) = self.cluster_key.get() {
            return SealingKey::from_bytes(key.reveal()).map_err(KeysError::Seal);
        }
        match self.stored_cluster_key()? {
            StoredKey::Plain(key) => Ok(key),
            StoredKey::Locked(wrapped) => Err(KeysError::Locked { cluster: wrapped.cluster().clone() }),
        }
    }

    /// Checks that a start would find the keys that this process has in memory.
    pub fn check_key_files(&self, cluster: &ClusterName) -> Result<(), KeysError> {
        let key = match self.stored_cluster_key()? {
            StoredKey::Plain(key) => key,
            StoredKey::Locked(_) => self.cluster_key()?,
        };
        let mut purposes = vec![IssuerPurpose::Nodes];
        purposes.extend(Some(IssuerPurpose::Services).filter(|purpose| self.has_issuer(*purpose)));
        purposes.into_iter().try_for_each(|purpose| self.issuing_key(purpose, cluster, &key).map(drop))
    }

    /// Writes this manager's number in Raft's membership.
    pub fn write_member(&self, member: u64) -> Result<(), KeysError> {
        self.put(MEMBER, format!("{member}\n").as_bytes())
    }

    /// Reads this manager's Raft member number; `None` for the first manager, which has number 1.
    pub fn member(&self) -> Result<Option<u64>, KeysError> {
        let path = self.path.join(MEMBER);
        if !path.exists() {
            return Ok(None);
        }
        let text = self.get(MEMBER)?;
        let number = std::str::from_utf8(&text).ok().and_then(|text| text.trim().parse().ok());
        number.map(Some).ok_or(KeysError::NotANumber { path })
    }

    /// Writes this manager's advertised address.
    pub fn write_advertise(&self, address: &str) -> Result<(), KeysError> {
        self.put(ADVERTISE, format!("{address}\n").as_bytes())
    }

    /// Reads this manager's advertised address, if it was configured.
    pub fn advertise(&self) -> Option<String> {
        let text = self.get(ADVERTISE).ok()?;
        std::str::from_utf8(&text).ok().map(|text| text.trim().to_owned())
    }

    /// Replaces a file like `put`, and also overwrites the old content, whose disk blocks would outlive the
    /// replaced file. Copy-on-write file systems and some disks keep the old blocks anyway.
    fn put_and_overwrite(&self, name: &str, bytes: &[u8]) -> Result<(), KeysError> {
        let path = self.path.join(name);
        let old = match open_to_overwrite(&path) {
            Ok(old) => Some(old),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
            Err(error) => return Err(KeysError::file("open", &path, error)),
        };
        self.put(name, bytes)?;
        // The new content is in force, and its caller must not take that for a failure.
        if let Err(error) = old.map_or(Ok(()), overwrite) {
            tracing::warn!(%error, file = %path.display(), "the former content of a key file was not overwritten");
        }
        Ok(())
    }

    pub fn put(&self, name: &str, bytes: &[u8]) -> Result<(), KeysError> {
        let path = self.path.join(name);
        let written = Replacement::by_only_writer(&path).write(bytes, SECRET_MODE);
        written.map_err(|error| KeysError::file("write", &path, error))
    }

    pub fn get(&self, name: &str) -> Result<Zeroizing<Vec<u8>>, KeysError> {
        let path = self.path.join(name);
        let read_error = |error| KeysError::file("read", &path, error);
        let metadata = fs::metadata(&path).map_err(read_error)?;
        certus_os::files::modes::keep_private(&path, &metadata)
            .map_err(|open| KeysError::Mode(open.into()))?;
        if metadata.len() > FILE_BYTES_MAX {
            return Err(KeysError::TooLong { path, actual: metadata.len() });
        }
        fs::read(&path).map(Zeroizing::new).map_err(read_error)
    }
}

/// The extension of a file that is not complete.
const UNFINISHED: &str = "new";

fn open_to_overwrite(path: &Path) -> std::io::Result<fs::File> {
    fs::OpenOptions::new().write(true).open(path)
}

fn overwrite(mut old: fs::File) -> std::io::Result<()> {
    let length = old.metadata()?.len().min(FILE_BYTES_MAX);
    old.write_all(&vec![0; usize::try_from(length).unwrap_or(0)])?;
    old.sync_all()
}

/// A CA certificate with its private key. No `Debug` (I7).
pub struct IssuingKey {
    pub issuer: Issuer,
    pub key: SigningKey,
}

impl IssuingKey {
    /// Signs a planned certificate, with a serial of 128 new random bits (I5). `url` is where the cluster
    /// publishes its revocation lists.
    pub fn sign(
        &self,
        plan: &LeafPlan,
        form: NodeSubject,
        url: Option<PublicUrl>,
    ) -> Result<Vec<u8>, KeysError> {
        let issuer = self.issuer.clone().published_at(url);
        let serial = fresh_serial()?;
        self.key.sign(|key| issuer.sign_leaf(form, plan, serial, key))
    }
}

/// Generates a serial from 128 random bits.
pub fn fresh_serial() -> Result<Serial, KeysError> {
    serial_bits().map(Serial::from_random)
}

/// Generates the random bits for a serial.
pub(crate) fn serial_bits() -> Result<[u8; 16], KeysError> {
    let mut random = [0; 16];
    fill(&mut random).map_err(|_| KeysError::Seal(SealError::NoRandomness))?;
    Ok(random)
}

/// A manager's secrets could not be written, read or used.
#[derive(Debug, thiserror::Error)]
pub enum KeysError {
    /// A file could not be read or written.
    #[error("could not {what} {}", .path.display())]
    File {
        /// The action that failed.
        what: &'static str,
        /// The file.
        path: PathBuf,
        /// The system's error.
        #[source]
        error: std::io::Error,
    },
    /// A secret that other users can read.
    #[error(transparent)]
    Mode(Box<FileError>),
    /// A file that is too long to be valid.
    #[error("{} has {actual} bytes, at most {FILE_BYTES_MAX} are read", .path.display())]
    TooLong {
        /// The file.
        path: PathBuf,
        /// Its length.
        actual: u64,
    },
    /// A file that should hold a number.
    #[error("{} holds no number", .path.display())]
    NotANumber {
        /// The file.
        path: PathBuf,
    },
    /// A file that should hold the address that the API listens on.
    #[error("{} does not say where the API listens", .path.display())]
    NotAnAddress {
        /// The file.
        path: PathBuf,
    },
    /// A secret could not be sealed or opened.
    #[error(transparent)]
    Seal(SealError),
    /// The cluster key cannot be encrypted or decrypted.
    #[error(transparent)]
    Lock(LockError),
    /// The cluster key is encrypted, and no passphrase was given.
    #[error("the manager of cluster {cluster} is locked")]
    Locked {
        /// The cluster.
        cluster: ClusterName,
    },
    /// The root's key is kept outside the cluster.
    #[error("the key of root {} is offline", .root.short())]
    RootOffline {
        /// The root.
        root: Sha256,
    },
    /// The root's key is in the cluster, but the root data key is not on this manager.
    #[error("this manager does not hold the key that decrypts the key of root {}", .root.short())]
    RootNotHere {
        /// The root.
        root: Sha256,
    },
    /// A malformed key.
    #[error("the manager's key cannot be used")]
    Key(#[source] KeyError),
    /// A certificate was not issued, or the issuer's certificate is malformed.
    #[error(transparent)]
    Issuer(IssueError),
    /// A key could not be made, read or used, for example because its PKCS#11 token is absent.
    #[error("{}", .0.message)]
    Explained(Diagnostic),
}

impl KeysError {
    fn file(what: &'static str, path: &Path, error: std::io::Error) -> KeysError {
        KeysError::File { what, path: path.to_owned(), error }
    }
}

impl Explain for KeysError {
    fn explain(&self) -> Diagnostic {
        match self {
            KeysError::File { error, .. } => Diagnostic::new(error_code::FILE, self.to_string())
                .fact("because", error)
                .hint(certus_os::files::hint_of(error)),
            KeysError::Mode(error) => error.explain(),
            KeysError::TooLong { .. } | KeysError::NotANumber { .. } => {
                Diagnostic::new(error_code::FILE, self.to_string()).hint(
                    "the file was changed: restore it, or certus cluster restore FILE --data-dir NEW_DIR",
                )
            }
            KeysError::NotAnAddress { .. } => Diagnostic::new(error_code::FILE, self.to_string())
                .compared("an address and a port, like 192.0.2.7:7443", "something else, or nothing")
                .hint("certus manager start --listen ADDRESS:PORT; later starts use it too"),
            KeysError::Seal(error) => error.explain(),
            KeysError::Lock(error) => error.explain(),
            KeysError::Locked { .. } => Diagnostic::new(error_code::LOCKED, self.to_string())
                .hint("certus node unlock --data-dir DIR"),
            KeysError::RootOffline { .. } => Diagnostic::new(error_code::ROOT_OFFLINE, self.to_string())
                .hint("on a manager's machine: certus cluster root bring-online FILE|URI --data-dir DIR"),
            KeysError::RootNotHere { .. } => Diagnostic::new(error_code::ROOT_OFFLINE, self.to_string())
                .hint(
                    "the managers copy it within seconds: try again then, or at the manager where it was \
                     brought online",
                ),
            KeysError::Key(error) => error.explain(),
            KeysError::Issuer(error) => error.explain(),
            KeysError::Explained(why) => why.clone(),
        }
    }
}

certus_pki::into_diagnostic!(KeysError);

#[cfg(test)]
mod tests;
