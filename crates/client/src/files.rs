//! The files of a node: its credentials, its trust bundle, and the managers' addresses.
//!
//! A file is written under a temporary name, synced, then renamed. Secrets have mode 0600 in directories of
//! 0700; files that others can read are changed back to that.

mod identity;
mod key_encryption;
mod reserve;

use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use certus_pki::bundle::Bundle;
use certus_pki::{NodeId, PrivateKey, Role};
use parking_lot::Mutex;

#[doc(hidden)]
pub use certus_os::files::data_file::append_whole;
pub use certus_os::files::installation::installation;
pub use certus_os::files::modes::{keep_private, mode_of, restore_modes};
pub use certus_os::files::{FileError, hint_of};
pub(crate) use certus_os::system::SocketPath;
pub use identity::{IdentityDir, Stored, StoredInfo};
pub use key_encryption::KeyLock;

use certus_os::files::names::{ADMIN_SOCKET, CERTS, LOCK, MANAGERS};

/// The data directory of a daemon, locked by this process as long as the value lives.
pub struct NodeDir {
    root: PathBuf,
    /// The lock belongs to the open file, also in a process that received it. None once only that process
    /// holds it.
    lock: Mutex<Option<File>>,
}

/// How long to wait for a lock. A process that has just ended may have started another, which still holds the
/// inherited lock for a moment.
const LOCK_TIMEOUT: Duration = Duration::from_millis(500);
const LOCK_RETRY: Duration = Duration::from_millis(10);

impl NodeDir {
    /// Opens a data directory. Creates it with mode 0700 if it does not exist.
    ///
    /// # Errors
    /// Another process uses it, others can write into it, or an I/O error.
    pub fn open(root: &Path) -> Result<NodeDir, FileError> {
        let since = Instant::now();
        loop {
            match NodeDir::try_open(root) {
                Err(FileError::InUse { .. }) if since.elapsed() < LOCK_TIMEOUT => {
                    std::thread::sleep(LOCK_RETRY);
                }
                opened => return opened,
            }
        }
    }

    /// Opens like [`open`](NodeDir::open), without waiting for a process that is ending.
    #[doc(hidden)]
    pub fn try_open(root: &Path) -> Result<NodeDir, FileError> {
        certus_os::files::modes::restore_data_dir(root);
        certus_os::files::modes::make_dir(root)?;
        // Checked now, because a token may be used up before the socket is created.
        let socket = admin_socket(root);
        SocketPath::of(&socket).map_err(|error| FileError::io("create the socket", &socket, error))?;
        let path = root.join(LOCK);
        let lock = certus_os::files::data_file::open_own(&path)
            .map_err(|error| FileError::io("open", &path, error))?;
        match lock.try_lock() {
            Ok(()) => {
                certus_os::files::modes::warn_of_group(root);
                Ok(NodeDir::with_lock(root, lock.into()))
            }
            Err(fs::TryLockError::WouldBlock) => Err(FileError::InUse { path: root.to_owned() }),
            Err(fs::TryLockError::Error(error)) => Err(FileError::io("lock", &path, error)),
        }
    }

    /// Opens a directory with the lock that another process handed over.
    #[doc(hidden)]
    pub fn with_lock(root: &Path, lock: OwnedFd) -> NodeDir {
        NodeDir { root: root.to_owned(), lock: Mutex::new(Some(lock.into())) }
    }

    /// Returns a duplicate of the lock, for another process.
    #[doc(hidden)]
    pub fn lock(&self) -> io::Result<File> {
        let lock = self.lock.lock();
        lock.as_ref().ok_or(io::ErrorKind::NotFound)?.try_clone()
    }

    /// Releases this process's lock after another process has received it.
    #[doc(hidden)]
    pub fn unlock(&self) {
        *self.lock.lock() = None;
    }

    /// Returns the path of the directory.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the path of the admin socket.
    pub fn admin_socket(&self) -> PathBuf {
        admin_socket(&self.root)
    }

    /// Returns the directory of the credentials of `role` and `id`.
    pub fn identity(&self, role: Role, id: &NodeId) -> IdentityDir {
        IdentityDir::at(self.root.join(CERTS).join(format!("{role}-{id}")))
    }

    /// Deletes the pending request of an id that was only tried.
    #[doc(hidden)]
    pub fn forget_request(&self, role: Role, id: &NodeId) -> Result<(), FileError> {
        let tried = self.identity(role, id);
        tried.forget_pending_key()?;
        // The directory is kept if it is not empty.
        let _ = fs::remove_dir(tried.path());
        Ok(())
    }

    /// Returns the ids of `role` with credentials in this directory, sorted.
    pub fn enrolled(&self, role: Role) -> Result<Vec<NodeId>, FileError> {
        self.ids(role, IdentityDir::is_enrolled)
    }

    /// Returns the ids of `role` whose credentials file is missing.
    pub fn lost(&self, role: Role) -> Result<Vec<NodeId>, FileError> {
        self.ids(role, IdentityDir::has_lost_credentials)
    }

    fn ids(&self, role: Role, wanted: fn(&IdentityDir) -> bool) -> Result<Vec<NodeId>, FileError> {
        let path = self.root.join(CERTS);
        let entries = match fs::read_dir(&path) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(FileError::io("read", &path, error)),
        };
        let prefix = format!("{role}-");
        let mut ids: Vec<NodeId> = entries
            .filter_map(Result::ok)
            .filter_map(|entry| entry.file_name().to_str()?.strip_prefix(&prefix)?.parse().ok())
            .filter(|id| wanted(&self.identity(role, id)))
            .collect();
        ids.sort();
        Ok(ids)
    }

    /// Reads the managers' addresses that were in use last. Empty if none are stored.
    pub fn managers(&self) -> Result<Vec<String>, FileError> {
        let text = certus_os::files::data_file::read(&self.root.join(MANAGERS))?.unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        Ok(text.lines().map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned).collect())
    }

    /// Stores the managers' addresses for the next start.
    pub fn keep_managers(&self, addresses: &[String]) -> Result<(), FileError> {
        let text: String = addresses.iter().map(|address| format!("{address}\n")).collect();
        certus_os::files::data_file::write_if_changed(&self.root.join(MANAGERS), text.as_bytes())
    }

    /// Reads the source of the tokens by which an admission rule has admitted this directory's worker.
    #[doc(hidden)]
    pub fn token_source(&self) -> Result<Option<String>, FileError> {
        let text = certus_os::files::data_file::read(&self.root.join(TOKEN_SOURCE))?.unwrap_or_default();
        Ok(Some(String::from_utf8_lossy(&text).into_owned()).filter(|text| !text.is_empty()))
    }

    /// Stores that source; an empty text stands for none.
    #[doc(hidden)]
    pub fn keep_token_source(&self, source: &str) -> Result<(), FileError> {
        certus_os::files::data_file::write_if_changed(&self.root.join(TOKEN_SOURCE), source.as_bytes())
    }
}

/// The file with the value of `--oidc` with which a worker has joined.
const TOKEN_SOURCE: &str = "oidc";

/// Returns the path of the admin socket for the data directory `root`.
pub fn admin_socket(root: &Path) -> PathBuf {
    root.join(ADMIN_SOCKET)
}

/// Returns true if no process has the data directory `root` open; false if that is unknown. Creates nothing.
#[doc(hidden)]
pub fn is_unused(root: &Path) -> bool {
    fs::File::open(root.join(LOCK)).is_ok_and(|lock| lock.try_lock_shared().is_ok())
}

/// Returns the identities with credentials in `root`, sorted. Creates and locks nothing, so a daemon may be
/// running on it.
pub fn identities(root: &Path) -> Vec<IdentityDir> {
    let entries = fs::read_dir(root.join(CERTS)).into_iter().flatten().filter_map(Result::ok);
    let mut found: Vec<IdentityDir> = entries.map(|entry| IdentityDir::at(entry.path())).collect();
    found.retain(IdentityDir::is_enrolled);
    found.sort_by(|a, b| a.path().cmp(b.path()));
    found
}

/// Reads the managers' addresses stored in `root`. Empty if none are stored.
pub fn managers(root: &Path) -> Vec<String> {
    let text = fs::read_to_string(root.join(MANAGERS)).unwrap_or_default();
    text.lines().map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned).collect()
}

/// Credentials to store, from a join or a renewal.
pub struct NewCredentials<'a> {
    /// The private key, created on this machine.
    pub key: &'a PrivateKey,
    /// Leaf first, then its issuers.
    pub chain: &'a [Vec<u8>],
    /// The trust bundle.
    pub bundle: &'a Bundle,
}

/// Quotes a path for a shell, for commands to be pasted.
pub fn in_shell(path: &Path) -> String {
    certus_pki::diagnostic::in_shell(&path.display().to_string())
}
