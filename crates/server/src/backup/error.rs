//! The errors of making, reading and restoring a backup, explained to the operator.

use std::io;
use std::path::{Path, PathBuf};

use certus_ca::store::StoreError;
use certus_node::admin::AdminError;
use certus_os::files::FileError;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{NodeId, Sha256, error_code};
use certus_raft::storage::StorageError;
use certus_raft::{OpenError, SnapshotError};
use certus_server_core::keys::KeysError;
use certus_server_core::keys::key_wrap::LockError;
use certus_server_core::state::replicated_state::StateError;

/// A backup could not be made, read or restored.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// The file is not a backup.
    #[error("the file is not a backup of a cluster")]
    NotABackup,
    /// A newer version wrote the backup.
    #[error("the backup has format {found}, this version knows formats up to {known}")]
    Newer {
        /// The backup's format.
        found: u16,
        /// The newest known format.
        known: u16,
    },
    /// The backup's key derivation parameters exceed the limits.
    #[error("the backup's key derivation parameters exceed the limits: {actual}")]
    Parameters {
        /// The parameters.
        actual: String,
    },
    /// The passphrase is wrong, or the header was modified.
    #[error("the passphrase does not match the backup")]
    WrongPassphrase,
    /// The file is truncated.
    #[error("the backup is truncated")]
    CutShort {
        /// The number of complete chunks.
        chunks: u64,
    },
    /// Data follow the end of the backup.
    #[error("data follow the end of the backup")]
    AfterEnd,
    /// A chunk was modified or damaged.
    #[error("chunk {chunk} of the backup was modified or is damaged")]
    Altered {
        /// Its number, from zero.
        chunk: u64,
    },
    /// The records are not in the order that this version writes.
    #[error("the backup has a record of kind {actual}, expected {expected}")]
    Record {
        /// The expected record.
        expected: &'static str,
        /// The actual kind.
        actual: u8,
    },
    /// The backup's metadata cannot be parsed.
    #[error("cannot parse the backup's metadata")]
    Json {
        /// The cause.
        #[source]
        error: serde_json::Error,
    },
    /// The backup's rows cannot be decoded.
    #[error("cannot decode the rows of the backup")]
    Rows(#[source] SnapshotError),
    /// The number of rows differs from the one in its end record.
    #[error("the backup has {found} rows, expected {expected}")]
    Totals {
        /// The number in its end record.
        expected: u64,
        /// The actual number.
        found: u64,
    },
    /// The file read back differs from the one written.
    #[error("{} differs from what was written", .path.display())]
    ReadBack {
        /// The file.
        path: PathBuf,
        /// SHA-256 of the data written.
        expected: String,
        /// SHA-256 of the data read.
        actual: String,
    },
    /// A record exceeds the size limit.
    #[error("a record is larger than any that certus writes")]
    TooLarge,
    /// Reading the file failed.
    #[error("cannot read the backup")]
    Reading {
        /// The system's error.
        #[source]
        error: io::Error,
    },
    /// An operation on a file or directory failed.
    #[error("cannot {verb} {}", .path.display())]
    Io {
        /// The operation.
        verb: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The system's error.
        #[source]
        error: io::Error,
    },
    /// The backup file exists already, or the data directory is not empty.
    #[error("{} already exists", .path.display())]
    Exists {
        /// The existing file or directory.
        path: PathBuf,
        /// True for a data directory that is not empty, false for a backup file.
        data: bool,
    },
    /// A directory has backups of several clusters, so its newest backup may be that of the wrong one.
    #[error("{} has backups of several clusters", .path.display())]
    SeveralClusters {
        /// The directory.
        path: PathBuf,
        /// The name of the newest backup of each cluster.
        newest: Vec<String>,
    },
    /// The manager's admin socket does not respond.
    #[error("the manager of this directory does not respond")]
    NoManager(#[source] AdminError),
    /// The manager cannot make a backup now.
    #[error("the manager made no backup: {why}")]
    Refused {
        /// The manager's message.
        why: String,
    },
    /// The backup is written, but the cluster has not confirmed it.
    #[error(
        "the backup is written, but it may lack the latest changes, and its time was not recorded: {why}"
    )]
    NotRecorded {
        /// The manager's message.
        why: String,
    },
    /// The random number generator failed.
    #[error("the system's random number generator failed")]
    NoRandomness,
    /// The key derivation or the encryption failed (a bug).
    #[error("the backup could not be encrypted")]
    NoKey,
    /// The node's files cannot be used.
    #[error(transparent)]
    Files(FileError),
    /// The manager's secrets cannot be used.
    #[error(transparent)]
    Keys(KeysError),
    /// The store cannot be used.
    #[error("the manager's store cannot be used")]
    Storage(#[source] StorageError),
    /// A table cannot be read or written.
    #[error("the manager's store is damaged")]
    Store(#[source] StoreError),
    /// The log cannot be opened.
    #[error("the manager's log cannot be opened")]
    Open(#[source] Box<OpenError>),
    /// An operation on the replicated state failed or was refused.
    #[error(transparent)]
    StateError(StateError),
    /// A dry run cannot create its directory.
    #[error("cannot create a temporary directory in {}", .path.display())]
    NoScratch {
        /// The parent directory.
        path: PathBuf,
        /// The system's error.
        #[source]
        error: io::Error,
    },
    /// A manager to be distrusted is not among the backup's other managers.
    #[error("{id} is not one of the other managers in the backup")]
    UnknownManager {
        /// Its id.
        id: NodeId,
        /// The other managers.
        known: Vec<NodeId>,
    },
    /// The given key is not the key of the backup's root.
    #[error("this is not the key of the backup's root")]
    AnotherRootKey {
        /// The hash of the root's key.
        expected: Sha256,
        /// The hash of the given key.
        actual: Sha256,
    },
    /// The restored manager got no certificate.
    #[error("{id} got no certificate: {}", .why.message)]
    NoCertificate {
        /// The manager's id.
        id: NodeId,
        /// The reason.
        why: Diagnostic,
    },
}

impl BackupError {
    pub(crate) fn no_certificate(manager: &certus_pki::SpiffeId, why: Diagnostic) -> BackupError {
        BackupError::NoCertificate { id: manager.id.clone(), why }
    }

    pub(crate) fn io(verb: &'static str, path: &Path, error: io::Error) -> BackupError {
        BackupError::Io { verb, path: path.to_owned(), error }
    }

    pub(crate) fn record(expected: &'static str, actual: u8) -> BackupError {
        BackupError::Record { expected, actual }
    }
}

const ANOTHER_COPY: &str =
    "use another copy of the backup; certus cluster restore FILE --verify checks a copy";

impl Explain for BackupError {
    fn explain(&self) -> Diagnostic {
        let new = |code| Diagnostic::new(code, self.to_string());
        let damaged = || new(error_code::BACKUP_DAMAGED).hint(ANOTHER_COPY);
        match self {
            BackupError::NotABackup => new(error_code::BACKUP_DAMAGED)
                .compared("a file made by certus cluster backup", "another file"),
            BackupError::Newer { found, known } => new(error_code::NEWER_FORMAT)
                .compared(format!("format {known} or older"), format!("format {found}"))
                .hint("use the version of certus that wrote it, or a newer one"),
            BackupError::WrongPassphrase => new(error_code::WRONG_PASSPHRASE)
                .compared("the passphrase it was made with", "another one, or a file with a modified header")
                .hint("pass the right one with --passphrase-file FILE"),
            BackupError::CutShort { chunks } => {
                damaged().compared("a chunk marked as the last one", format!("the end after {chunks} chunks"))
            }
            BackupError::ReadBack { expected, actual, .. } => new(error_code::BACKUP_DAMAGED)
                .compared(expected, actual)
                .hint("the disk does not store data correctly: use another one"),
            BackupError::Json { error } => damaged().fact("because", error),
            BackupError::Rows(error) => damaged().fact("because", error),
            BackupError::AfterEnd
            | BackupError::Altered { .. }
            | BackupError::Record { .. }
            | BackupError::Totals { .. }
            | BackupError::Parameters { .. }
            | BackupError::TooLarge => damaged(),
            BackupError::Reading { error } => new(error_code::FILE).fact("the system says", error),
            BackupError::Io { error, .. } => new(error_code::FILE).fact("the system says", error),
            BackupError::Exists { path, data: false } => new(error_code::ALREADY_EXISTS)
                .compared("a new file", path.display())
                .hint("choose another name, or replace the file with --force"),
            BackupError::Exists { path, data: true } => new(error_code::ALREADY_EXISTS)
                .compared("a directory that does not exist, or is empty", path.display())
                .hint("restore to another --data-dir: an existing manager is never overwritten"),
            BackupError::SeveralClusters { newest, .. } => new(error_code::USAGE)
                .fact("the newest", newest.join(", "))
                .hint("name the file instead of the directory"),
            BackupError::NoManager(error) => new(error_code::UNREACHABLE)
                .fact("socket", error.path.display())
                .fact("because", &error.error)
                .hint("start the manager (certus manager start) and run this command as the manager's user"),
            BackupError::Refused { .. }
            | BackupError::NotRecorded { .. }
            | BackupError::NoRandomness
            | BackupError::NoKey => new(error_code::UNAVAILABLE),
            BackupError::Files(error) => error.explain(),
            // The manager does not run yet, so it cannot be unlocked.
            BackupError::Keys(error @ KeysError::Locked { .. }) => error.explain().hint(
                "add --unlock-file FILE: an older version made this backup, which needs the unlock key of its time",
            ),
            BackupError::Keys(error @ KeysError::Lock(LockError::WrongKey { .. })) => {
                Diagnostic::new(error_code::WRONG_PASSPHRASE, error.to_string())
                    .compared("the unlock key at the time of the backup", "another one")
                    .hint("an older version made this backup: use the unlock key of its time, or a newer backup")
            }
            BackupError::Keys(error @ (KeysError::RootOffline { .. } | KeysError::RootNotHere { .. })) => {
                error
                    .explain()
                    .fact("needed", "to sign a new intermediate CA, because those in the backup expire too soon")
                    .hint("use a newer backup, or add --root-key FILE if the root's key was offline")
            }
            BackupError::NoScratch { error, .. } => new(error_code::FILE)
                .fact("the system says", error)
                .hint("set TMPDIR to a directory with room for a manager's data"),
            BackupError::UnknownManager { id, known } => {
                let known: Vec<&str> = known.iter().map(NodeId::as_str).collect();
                let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
                new(error_code::UNKNOWN_NODE).compared(known, id).hint(
                    "for a manager that joined after the backup, restore without it, then: certus approve --restored",
                )
            }
            BackupError::AnotherRootKey { expected, actual } => new(error_code::KEY_MISMATCH)
                .compared(expected.short(), actual.short())
                .hint("use the file that `certus cluster root take-offline` wrote before this backup"),
            BackupError::Keys(error) => error.explain(),
            BackupError::Storage(error) => error.explain(),
            BackupError::Store(error) => new(error_code::STORE).fact("because", error),
            BackupError::Open(error) => new(error_code::STORE).fact("because", error),
            BackupError::StateError(error) => error.explain(),
            BackupError::NoCertificate { why, .. } => {
                let mut diagnostic = why.clone();
                diagnostic.message = self.to_string();
                diagnostic
            }
        }
    }
}

certus_pki::into_diagnostic!(BackupError);
