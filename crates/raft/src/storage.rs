//! A manager's two files: the Raft log and the replicated state, both redb databases.
//!
//! The storage does not interpret its content: `raft::codec` encodes entries, `ca` encodes rows. A crash may
//! lose the newest writes of the state, but none of the log: when the replica opens, it replays the missing
//! entries.

mod integrity;
pub(crate) mod log;
mod open;
mod recent;
mod tables;

pub(crate) use self::recent::Applying;
pub use self::recent::StateView;
pub use self::tables::{MetaRow, Pending};

use std::error::Error;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use certus_os::files::FileError;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::error_code;
pub use certus_runtime::blocking;
use parking_lot::Mutex;
pub use redb::Durability;
use redb::{Database, ReadableDatabase};

/// The open log and state of one replica.
///
/// Dropping it closes both files without a barrier; call [`Storage::barrier`] to make the state durable.
#[derive(Debug)]
pub struct Storage {
    /// The newest state; `None` once it is closed. Dropped before the database that it reads.
    current: Mutex<Option<StateView>>,
    /// Locked while the state changes.
    writing: Mutex<()>,
    log: Slot,
    state: Slot,
    /// One more than the highest log index whose effects are durable in the state; 0 if there is none.
    durable_next: AtomicU64,
    /// The directory for a snapshot that is being received; `None` keeps it in memory (simulated disks).
    spool_directory: Option<PathBuf>,
    /// Locked until the spool file is unlinked: two snapshots must never share a file.
    spooling: Mutex<()>,
}

impl Storage {
    /// Makes every applied entry durable, so that a crash does not replay it and its log can be purged.
    ///
    /// Returns the log index up to which the state is durable.
    pub fn barrier(&self) -> Result<Option<u64>, StorageError> {
        let durable = self.durable_next.load(Ordering::Acquire);
        let applied_next = self.view()?.applied_next()?;
        if durable < applied_next {
            self.write_state(|_| Ok::<_, StorageError>(((), Durability::Immediate)))?;
        }
        Ok(self.durable_next.load(Ordering::Acquire).checked_sub(1))
    }

    /// Returns a consistent view of the current state. Entries that are applied later do not change it.
    ///
    /// A view keeps old pages from being reused: hold it for one request, not for a connection's lifetime.
    pub fn view(&self) -> Result<StateView, StorageError> {
        self.current.lock().clone().ok_or_else(|| StorageError::Closed { file: self.state.file.clone() })
    }

    /// Runs `change` on the state in memory. It is discarded if it fails.
    pub(crate) fn apply<T, E: From<StorageError>>(
        &self,
        change: impl FnOnce(&mut Applying) -> Result<T, E>,
    ) -> Result<T, E> {
        if self.view()?.recent_bytes() >= RECENT_BYTES {
            blocking(|| self.write_state(|_| Ok::<_, StorageError>(((), Durability::None))))?;
        }
        // A barrier of another task holds the lock during its fsync.
        let writing = self.writing.try_lock().unwrap_or_else(|| blocking(|| self.writing.lock()));
        let (next, out) = self.view()?.changed(change)?;
        let raises_format = next.raises_format();
        self.publish(next);
        drop(writing);
        // An older version must refuse the file also after a crash.
        if raises_format {
            blocking(|| self.barrier())?;
        }
        Ok(out)
    }

    fn publish(&self, next: StateView) {
        let former = self.current.lock().as_mut().map(|current| std::mem::replace(current, next));
        drop(former);
    }

    /// Runs `change` in one write transaction of the file, after the rows in memory. It is discarded if it fails.
    pub fn write_state<T, E: From<StorageError>>(
        &self,
        change: impl FnOnce(&mut Pending<'_>) -> Result<(T, Durability), E>,
    ) -> Result<T, E> {
        let _writing = self.writing.lock();
        let database = self.state.database()?;
        let mut txn =
            database.begin_write().map_err(|error| self.state.failed("starting to write", error))?;
        let (out, durability, applied_next) = {
            let mut pending = Pending::new(&txn, &self.state.file);
            self.view()?.copy_to(&mut pending)?;
            let (out, durability) = change(&mut pending)?;
            let applied_next = pending.applied_next()?;
            if matches!(durability, Durability::Immediate) {
                // The `Barrier` row keeps the commit from being empty: redb skips an empty commit.
                pending.put_meta(MetaRow::Barrier, &applied_next.to_be_bytes())?;
            }
            (out, durability, applied_next)
        };
        txn.set_durability(durability).map_err(|error| self.state.failed("choosing durability", error))?;
        // Measured on 1 M records: opening after a crash takes 0.21 s with quick repair, 7 s without.
        txn.set_quick_repair(matches!(durability, Durability::Immediate));
        txn.commit().map_err(|error| self.state.failed("committing", error))?;
        self.publish(self.state.view()?);
        if matches!(durability, Durability::Immediate) {
            self.durable_next.fetch_max(applied_next, Ordering::AcqRel);
        }
        Ok(out)
    }

    /// Returns the current state, and the entries of the log that it has not applied.
    pub(crate) fn unapplied(&self) -> Result<(StateView, Vec<Vec<u8>>), StorageError> {
        // Otherwise entries could be applied and purged between the two reads.
        let _writing = self.writing.lock();
        let view = self.view()?;
        let entries = self.entries(view.applied_next()?..)?;
        Ok((view, entries.into_iter().map(|(_, bytes)| bytes).collect()))
    }

    /// Returns one more than the highest log index whose effects are durable in the state.
    pub(crate) fn durable_next(&self) -> u64 {
        self.durable_next.load(Ordering::Acquire)
    }

    /// Creates an empty spool for a snapshot to be received.
    pub(crate) fn spool(&self) -> Result<Spool, StorageError> {
        let Some(directory) = &self.spool_directory else {
            return Ok(Spool::Memory(io::Cursor::default()));
        };
        let _spooling = self.spooling.lock();
        let path = directory.join(SPOOL_FILE);
        let file = open::private_file(&path, open::Existing::Truncated)?;
        // An unlinked file is deleted with its last handle, even after a crash.
        std::fs::remove_file(&path).map_err(|source| StorageError::Open { path, source })?;
        Ok(Spool::File(file))
    }

    /// Returns the error for a damaged log.
    pub(crate) fn log_damaged(&self, what: impl Into<String>) -> StorageError {
        StorageError::Damaged { file: self.log.file.clone(), what: what.into() }
    }

    /// Returns the error for a damaged state.
    pub fn state_damaged(&self, what: impl Into<String>) -> StorageError {
        StorageError::Damaged { file: self.state.file.clone(), what: what.into() }
    }

    /// Closes both files. Views that still exist cannot read them any more.
    pub fn close(&self) {
        drop(self.current.lock().take());
        self.log.close();
        self.state.close();
    }
}

/// A file and its database, which can be closed while handles to it remain.
#[derive(Debug)]
struct Slot {
    file: Arc<str>,
    database: Mutex<Option<Arc<Database>>>,
}

impl Slot {
    fn database(&self) -> Result<Arc<Database>, StorageError> {
        let slot = self.database.lock();
        slot.clone().ok_or_else(|| StorageError::Closed { file: self.file.clone() })
    }

    fn view(&self) -> Result<StateView, StorageError> {
        let txn = self.database()?.begin_read().map_err(|error| self.failed("starting to read", error))?;
        Ok(StateView::new(tables::FileView::new(txn, self.file.clone())))
    }

    fn close(&self) {
        let taken = self.database.lock().take();
        drop(taken);
    }

    fn failed(&self, doing: &'static str, error: impl Into<redb::Error>) -> StorageError {
        failed(&self.file, doing, error)
    }
}

/// The temporary storage for a received snapshot until it is complete.
#[derive(Debug)]
pub(crate) enum Spool {
    File(std::fs::File),
    Memory(io::Cursor<Vec<u8>>),
}

impl io::Write for Spool {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Spool::File(file) => file.write(bytes),
            Spool::Memory(memory) => memory.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl io::Read for Spool {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        match self {
            Spool::File(file) => file.read(out),
            Spool::Memory(memory) => memory.read(out),
        }
    }
}

impl io::Seek for Spool {
    fn seek(&mut self, to: io::SeekFrom) -> io::Result<u64> {
        match self {
            Spool::File(file) => file.seek(to),
            Spool::Memory(memory) => memory.seek(to),
        }
    }
}

/// The storage could not be opened, read or written.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StorageError {
    /// The directory or one of its files could not be created or opened.
    #[error("cannot open {path}")]
    Open {
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// Other users could read or change the file or directory.
    #[error("{path} is accessible to other users")]
    TooOpen {
        /// The file or directory.
        path: PathBuf,
        /// The actual and the accepted mode.
        why: Box<FileError>,
    },
    /// Another process has locked the files.
    #[error("{file} is in use by another process: only one manager can use it")]
    InUse {
        /// The file that is locked.
        file: Arc<str>,
    },
    /// A newer Certus wrote the file.
    #[error("{file} has format {found}, this version knows formats up to {known}")]
    NewerFormat {
        /// The file.
        file: Arc<str>,
        /// The format number it holds.
        found: u64,
        /// The newest format that this version reads.
        known: u64,
    },
    /// The file is a database, but not one of Certus, or not the expected one.
    #[error("{file} is not a Certus {expected} file (found {found})")]
    NotOurs {
        /// The file.
        file: Arc<str>,
        /// The expected file.
        expected: &'static str,
        /// The actual file.
        found: String,
    },
    /// The content cannot have been written by Certus.
    #[error("{file} is damaged: {what}")]
    Damaged {
        /// The file.
        file: Arc<str>,
        /// The expected and the actual content.
        what: String,
    },
    /// The disk or the database failed.
    #[error("{doing} {file} failed")]
    Failed {
        /// The file.
        file: Arc<str>,
        /// The failed operation.
        doing: &'static str,
        /// The database's error.
        source: Box<redb::Error>,
    },
    /// The storage has been closed.
    #[error("{file} has been closed")]
    Closed {
        /// The file.
        file: Arc<str>,
    },
}

impl Explain for StorageError {
    fn explain(&self) -> Diagnostic {
        let new = |code| Diagnostic::new(code, self.to_string());
        let diagnostic = match self {
            StorageError::NewerFormat { found, known, .. } => new(error_code::NEWER_FORMAT)
                .compared(format!("format {known} or older"), format!("format {found}"))
                .hint("use the version of certus that wrote it, or a newer one; nothing was changed"),
            StorageError::TooOpen { why, .. } => return why.explain(),
            StorageError::InUse { .. } => {
                new(error_code::STORE).hint("only one manager can use a directory: stop the other process")
            }
            StorageError::Open { source, .. } => {
                new(error_code::STORE).hint(certus_os::files::hint_of(source))
            }
            StorageError::NotOurs { .. } | StorageError::Damaged { .. } => {
                new(error_code::STORE).hint(REPLACE_STORE)
            }
            StorageError::Failed { .. } => new(error_code::STORE).hint(format!(
                "free space or repair the disk, and start the manager again; otherwise {REPLACE_STORE}"
            )),
            StorageError::Closed { .. } => new(error_code::STORE),
        };
        match self.source() {
            Some(because) => diagnostic.fact("because", because),
            None => diagnostic,
        }
    }
}

certus_pki::into_diagnostic!(StorageError);

fn failed(file: &Arc<str>, doing: &'static str, error: impl Into<redb::Error>) -> StorageError {
    match error.into() {
        redb::Error::DatabaseClosed => StorageError::Closed { file: file.clone() },
        redb::Error::Corrupted(what) => StorageError::Damaged { file: file.clone(), what },
        error => StorageError::Failed { file: file.clone(), doing, source: Box::new(error) },
    }
}

/// The bytes of rows that collect in memory before they go to the file: about 500 certificates.
const RECENT_BYTES: usize = 1 << 20;

/// The hint on how to replace a lost store.
const REPLACE_STORE: &str = "with other managers running: certus manager remove ID, certus token create \
    --role manager --id ID --replace, remove the data directory, certus manager join; with a single manager: \
    certus cluster restore FILE --data-dir NEW_DIR";

/// Holds a received snapshot until its hash is verified.
const SPOOL_FILE: &str = "snapshot.part";

#[cfg(test)]
mod tests;
