//! Opens the two files in a directory, or on any backend (a simulated disk).
//!
//! Files that other users can read, that another process has locked, or that a newer version wrote are
//! refused, each with its own error.

use std::fs::{self, DirBuilder, File, Metadata, OpenOptions};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use certus_os::files::replace::sync_dir;
use parking_lot::Mutex;
use redb::backends::FileBackend;
use redb::{
    Database, DatabaseError, ReadableDatabase, ReadableTable, StorageBackend, TableDefinition, TableHandle,
};

use super::integrity::refuse_damaged;
use super::tables::create_tables;
use super::{Slot, Storage, StorageError, failed, log};

impl Storage {
    /// Opens `log.redb` and `state.redb` in `directory`; creates them if neither exists.
    ///
    /// Use this for a new directory. Open an existing manager's directory with
    /// [`Storage::open_existing`], which never creates a file.
    pub fn in_directory(directory: &Path) -> Result<Storage, StorageError> {
        private_directory(directory)?;
        let paths = [LOG_FILE, STATE_FILE].map(|file| directory.join(file));
        if paths.iter().any(|path| path.exists()) {
            return Storage::open_existing(directory);
        }
        let storage = Storage::open_files(directory)?;
        sync_dir(directory).map_err(|source| StorageError::Open { path: directory.to_owned(), source })?;
        Ok(storage)
    }

    /// Opens the existing files in `directory`; never creates one.
    ///
    /// A manager that replaced a lost file by an empty one would vote as if it had never acknowledged an
    /// entry.
    pub fn open_existing(directory: &Path) -> Result<Storage, StorageError> {
        for path in [LOG_FILE, STATE_FILE].map(|file| directory.join(file)) {
            let damaged = |what: &str| {
                Err(StorageError::Damaged { file: path.display().to_string().into(), what: what.to_owned() })
            };
            match fs::metadata(&path) {
                Ok(metadata) if metadata.len() == 0 => return damaged("the file is empty"),
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                    return damaged("the file is missing");
                }
                // Opening the file reports other errors.
                _ => {}
            }
        }
        private_directory(directory)?;
        Storage::open_files(directory)
    }

    fn open_files(directory: &Path) -> Result<Storage, StorageError> {
        let log_path = directory.join(LOG_FILE);
        let state_path = directory.join(STATE_FILE);
        refuse_newer(&log_path, Kind::Log)?;
        refuse_newer(&state_path, Kind::State)?;
        refuse_damaged(&log_path)?;
        refuse_damaged(&state_path)?;
        let log = file_backend(&log_path)?;
        let state = file_backend(&state_path)?;
        let mut storage =
            Storage::open(log, log_path.display().to_string(), state, state_path.display().to_string())?;
        storage.spool_directory = Some(directory.to_owned());
        Ok(storage)
    }

    /// Returns the errors that [`Storage::in_directory`] would report for damaged files; changes nothing.
    ///
    /// # Errors
    /// A file cannot be read, or is damaged.
    pub fn check_integrity(directory: &Path) -> Result<(), StorageError> {
        [LOG_FILE, STATE_FILE].iter().try_for_each(|file| refuse_damaged(&directory.join(file)))
    }

    /// Opens the two databases on other backends.
    pub fn on_backends(
        log: impl StorageBackend,
        state: impl StorageBackend,
    ) -> Result<Storage, StorageError> {
        Storage::open(log, LOG_FILE.to_owned(), state, STATE_FILE.to_owned())
    }

    fn open(
        log: impl StorageBackend,
        log_file: String,
        state: impl StorageBackend,
        state_file: String,
    ) -> Result<Storage, StorageError> {
        let log = open_slot(log, log_file, LOG_CACHE_BYTES, Kind::Log)?;
        let state = open_slot(state, state_file, STATE_CACHE_BYTES, Kind::State)?;
        let storage = Storage {
            current: Mutex::new(Some(state.view()?)),
            writing: Mutex::new(()),
            log,
            state,
            durable_next: AtomicU64::new(0),
            spool_directory: None,
            spooling: Mutex::new(()),
        };
        // The content of a freshly opened file is durable.
        let durable_next = storage.view()?.applied_next()?;
        storage.durable_next.store(durable_next, std::sync::atomic::Ordering::Release);
        Ok(storage)
    }
}

#[derive(Clone, Copy)]
enum Kind {
    Log,
    State,
}

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Kind::Log => "log",
            Kind::State => "state",
        }
    }

    fn format(self) -> u64 {
        match self {
            Kind::Log => LOG_FORMAT,
            Kind::State => STATE_FORMAT,
        }
    }

    fn newest(self) -> u64 {
        match self {
            Kind::Log => LOG_FORMAT,
            Kind::State => certus_ca::NEWEST_STORE_FORMAT,
        }
    }
}

/// Raises the format of the state if this row needs that.
pub(super) fn raise_format(
    txn: &redb::WriteTransaction,
    table: certus_ca::store::Table,
    key: &[u8],
    value: &[u8],
) -> Result<(), redb::Error> {
    if let Some(format) = certus_ca::store_format(table, key, value) {
        txn.open_table(FORMAT)?.insert(Kind::State.name(), format)?;
    }
    Ok(())
}

fn open_slot(
    backend: impl StorageBackend,
    file: String,
    cache_bytes: usize,
    kind: Kind,
) -> Result<Slot, StorageError> {
    let file: Arc<str> = file.into();
    let database =
        Database::builder().set_cache_size(cache_bytes).create_with_backend(backend).map_err(|error| {
            match error {
                DatabaseError::DatabaseAlreadyOpen | DatabaseError::LockProtocolMismatch => {
                    StorageError::InUse { file: file.clone() }
                }
                error => failed(&file, "opening", error),
            }
        })?;
    check_format(&database, &file, kind)?;
    Ok(Slot { file, database: Mutex::new(Some(Arc::new(database))) })
}

/// Checks the format number; creates the tables of an empty file.
fn check_format(database: &Database, file: &Arc<str>, kind: Kind) -> Result<(), StorageError> {
    let reading = |error: redb::Error| failed(file, "reading", error);
    let txn = database.begin_read().map_err(|error| reading(error.into()))?;
    let names: Vec<String> = txn
        .list_tables()
        .map_err(|error| reading(error.into()))?
        .map(|table| table.name().to_owned())
        .collect();
    if names.is_empty() {
        return initialise(database, file, kind);
    }
    let wrong_file =
        |found: String| StorageError::NotOurs { file: file.clone(), expected: kind.name(), found };
    if !names.iter().any(|name| name == FORMAT.name()) {
        return Err(wrong_file(format!("tables {}", names.join(", "))));
    }
    let table = txn.open_table(FORMAT).map_err(|error| reading(error.into()))?;
    let value = table.get(kind.name()).map_err(|error| reading(error.into()))?;
    let Some(found) = value.map(|guard| guard.value()) else {
        return Err(wrong_file("a file of the other kind".to_owned()));
    };
    drop(table);
    drop(txn);
    if found > kind.newest() {
        return Err(StorageError::NewerFormat { file: file.clone(), found, known: kind.newest() });
    }
    // An older format is readable as it is and gets the missing tables. The number is raised, because an
    // older version could not read what is written from now on.
    if found < kind.format() { initialise(database, file, kind) } else { Ok(()) }
}

/// Refuses files of a newer format before either file is changed. A file that needs a repair first is checked
/// when it is opened.
fn refuse_newer(path: &Path, kind: Kind) -> Result<(), StorageError> {
    let number = || -> Result<Option<u64>, redb::Error> {
        let database = redb::ReadOnlyDatabase::open(path)?;
        let txn = database.begin_read()?;
        let table = txn.open_table(FORMAT)?;
        Ok(table.get(kind.name())?.map(|number| number.value()))
    };
    // redb panics on some unexpected content; the verification that follows reports damage.
    match std::panic::catch_unwind(std::panic::AssertUnwindSafe(number)).unwrap_or(Ok(None)) {
        Ok(Some(found)) if found > kind.newest() => {
            let file = path.display().to_string().into();
            Err(StorageError::NewerFormat { file, found, known: kind.newest() })
        }
        // Opening the file reports other errors.
        _ => Ok(()),
    }
}

/// Writes the format number and creates the missing tables.
fn initialise(database: &Database, file: &Arc<str>, kind: Kind) -> Result<(), StorageError> {
    let writing = |error: redb::Error| failed(file, "initialising", error);
    let mut txn = database.begin_write().map_err(|error| writing(error.into()))?;
    txn.set_quick_repair(true);
    {
        let mut table = txn.open_table(FORMAT).map_err(|error| writing(error.into()))?;
        table.insert(kind.name(), kind.format()).map_err(|error| writing(error.into()))?;
    }
    match kind {
        Kind::Log => log::create_tables(&txn).map_err(writing)?,
        Kind::State => create_tables(&txn).map_err(writing)?,
    }
    txn.commit().map_err(|error| writing(error.into()))
}

fn private_directory(path: &Path) -> Result<(), StorageError> {
    let opening = |source| StorageError::Open { path: path.to_owned(), source };
    DirBuilder::new().recursive(true).mode(DIRECTORY_MODE).create(path).map_err(opening)?;
    let metadata = fs::metadata(path).map_err(opening)?;
    check_mode(path, &metadata)
}

fn file_backend(path: &Path) -> Result<FileBackend, StorageError> {
    private_file(path, Existing::Kept).map(FileBackend::new)
}

/// The action to take if the file exists.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Existing {
    Kept,
    Truncated,
}

pub(super) fn private_file(path: &Path, existing: Existing) -> Result<File, StorageError> {
    let opening = |source| StorageError::Open { path: path.to_owned(), source };
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(existing == Existing::Truncated)
        .mode(FILE_MODE)
        .open(path)
        .map_err(opening)?;
    let metadata = file.metadata().map_err(opening)?;
    check_mode(path, &metadata)?;
    Ok(file)
}

/// Checks the permissions of `path`. The directory contains only the store, so the rules for files apply to
/// it too.
fn check_mode(path: &Path, metadata: &Metadata) -> Result<(), StorageError> {
    certus_os::files::modes::keep_private(path, metadata)
        .map_err(|why| StorageError::TooOpen { path: path.to_owned(), why: why.into() })
}

/// The Raft log: every append is durable before it is acknowledged.
pub(super) const LOG_FILE: &str = "log.redb";
/// The replicated state: durable at barriers, completed from the log after a crash.
pub(super) const STATE_FILE: &str = "state.redb";

/// The newest format of `log.redb` that this version reads, and the one it writes. Raised with every new kind
/// of command or entry, because an older version could not read it. 2: managers, the offline root, restores
/// and recoveries.
pub(super) const LOG_FORMAT: u64 = 2;
/// The format that `state.redb` gets when it is opened; `ca::format` numbers the rows. 2: the table of managers.
/// Features raise it: see [`certus_ca::store_format`].
pub(super) const STATE_FORMAT: u64 = 2;

/// Normally only the end of the log is read, soon after it was written.
const LOG_CACHE_BYTES: usize = 2 << 20;
/// The inner pages of the indexes. The kernel caches the rest, and can take that memory back.
const STATE_CACHE_BYTES: usize = 16 << 20;

/// The files contain encrypted keys and the cluster's members: only for the manager's user.
const FILE_MODE: u32 = 0o600;
const DIRECTORY_MODE: u32 = 0o700;

const FORMAT: TableDefinition<'static, &'static str, u64> = TableDefinition::new("certus_format");
