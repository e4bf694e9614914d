//! An open CA directory: its lock, its ledger and its files.

mod outside;

use std::fs::TryLockError;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use certus_os::system::can_write;
use certus_pki::file_mode::DATA_LINK;
use certus_pki::{Certificate, UnixTime};

use crate::disk::{Disk, SECRET_MODE};
use crate::error::CaDirError;
use crate::layout::{LEDGER, Layout, Pair, Role, TOKEN_MARK};
use crate::ledger::{self, BadLine, Record};
use crate::other_tools;
use crate::read::{LEDGER_BYTES_MAX, read_certificates};
use crate::transaction;
use crate::transaction::Transaction;

/// The time limit for getting the lock. Issuing for a thousand hosts takes a few seconds. A longer wait means
/// that the other process hangs.
const LOCK_WAIT: Duration = Duration::from_secs(60);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A dangling link fails like a directory that was just removed, but every time.
const CREATE_ATTEMPTS: u32 = 10;
/// How many of the directory's former places are searched for the files outside it.
const MOVES_MAX: usize = 4;

/// An open CA directory. Other processes cannot change it until it is dropped.
#[derive(Debug)]
pub struct CaDir {
    path: PathBuf,
    layout: Layout,
    /// The root's files: those of the layout, or of another tool.
    root: Pair,
    access: Access,
    ledger: Option<File>,
    disk: Disk,
    /// True if the ledger has its first line.
    begun: bool,
    /// The directories that were created to open it, innermost first.
    made: Vec<PathBuf>,
    /// Directories elsewhere in which OpenSSL keeps the records of this CA.
    pub(crate) other_homes: Vec<PathBuf>,
}

/// The kind of access to a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Reading, shared with other readers.
    Read,
    /// Changing, exclusively.
    Change,
}

impl CaDir {
    /// Opens the CA directory at `path`, which must contain one. An interrupted transaction is completed or
    /// undone.
    pub fn open(path: &Path, access: Access) -> Result<CaDir, CaDirError> {
        let none = || CaDirError::NoCa { path: path.to_owned() };
        // Check this before anything is created in a directory of another program.
        let files = [LEDGER.to_owned(), Layout::Mesh.root().cert, Layout::Dev.root().cert];
        if !files.iter().any(|file| path.join(file).exists()) && other_tools::root_in(path).is_none() {
            return Err(none());
        }
        let mut dir = CaDir::at(path, access, None, Disk::default())?;
        if dir.has_root() {
            dir.root.key = other_tools::key_of(&dir.path, &dir.root.cert);
        } else {
            dir.root = dir.recorded_root()?.or_else(|| other_tools::root_in(&dir.path)).ok_or_else(none)?;
        }
        Ok(dir)
    }

    /// Opens the CA whose certificate is in `file`, regardless of the file's name. Any other file of a CA
    /// directory selects that directory.
    pub fn open_by_file(file: &Path, access: Access) -> Result<CaDir, CaDirError> {
        let path = file.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let name = file.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let is_ca = other_tools::ca_in(file).is_some();
        if Layout::names_ca(&name) || !is_ca {
            match CaDir::open(path, access) {
                // An intermediate without its root.
                Err(CaDirError::NoCa { .. }) if is_ca => {}
                opened => return opened,
            }
        }
        let mut dir = CaDir::at(path, access, None, Disk::default())?;
        dir.root = Pair { key: other_tools::key_of(&dir.path, &name), cert: name };
        Ok(dir)
    }

    /// Opens a directory for a new CA, and creates it if it is missing.
    pub fn make(path: &Path, layout: Layout) -> Result<CaDir, CaDirError> {
        CaDir::at(path, Access::Change, Some(layout), Disk::default())
    }

    /// Opens a directory on the given disk.
    pub(crate) fn at(
        path: &Path,
        access: Access,
        new: Option<Layout>,
        disk: Disk,
    ) -> Result<CaDir, CaDirError> {
        let path = std::path::absolute(path).map_err(|error| CaDirError::io("find", path, error))?;
        if new.is_none() && !path.is_dir() {
            return Err(CaDirError::NoCa { path });
        }
        let made = path.ancestors().take_while(|above| !above.exists()).map(Path::to_owned).collect();
        // A committed transaction must be completed first, which needs exclusive access.
        let access = if transaction::is_pending(&path) { Access::Change } else { access };
        let mut ledger = locked_ledger(&path, access, new.is_some(), &disk)?;
        if let Some(ledger) = &mut ledger
            && access == Access::Change
        {
            transaction::recover(&path, ledger, &disk)?;
        }
        let first = ledger.as_mut().map(|file| first_line(file, &path)).transpose()?.flatten();
        let layout = first.or(new).unwrap_or_else(|| detected_layout(&path));
        let root = layout.root();
        let begun = first.is_some();
        Ok(CaDir { path, layout, root, access, ledger, disk, begun, made, other_homes: Vec::new() })
    }

    /// Lets the guard for other tools' revocations also search around a certificate or a key of this CA, behind any link.
    pub fn search_around(&mut self, file: &Path) {
        self.other_homes.extend(other_tools::openssl_home_of(file));
    }

    /// Returns the path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns true if this process can change the directory. A Kubernetes Secret is replaced as a whole, so
    /// that a ledger in it would be lost, even if it could be written.
    pub fn is_writable(&self) -> bool {
        let ledger = self.path.join(LEDGER);
        let is_secret = self.path.join(DATA_LINK).symlink_metadata().is_ok();
        !is_secret && can_write(&self.path) && (can_write(&ledger) || !ledger.exists())
    }

    /// Returns the layout of the file names.
    pub fn layout(&self) -> Layout {
        self.layout
    }

    /// Returns the files of the root.
    pub fn root_files(&self) -> Pair {
        self.root.clone()
    }

    /// Returns true if there is a root.
    pub fn has_root(&self) -> bool {
        self.has(&self.root.cert)
    }

    /// Returns true if another tool named the root's files. There may then be other CAs in the directory.
    pub(crate) fn has_foreign_root(&self) -> bool {
        self.root.cert != self.layout.root().cert
    }

    /// Returns the root of another tool that the ledger records, if its file is there.
    fn recorded_root(&self) -> Result<Option<Pair>, CaDirError> {
        let records = self.records()?;
        let roots = records.iter().rev().filter_map(|record| match record {
            Record::Authority(issued) if issued.role == Role::Root => Some(&issued.file),
            _ => None,
        });
        let mut foreign = roots.filter(|cert| !cert.is_empty() && !Layout::names_ca(cert));
        let cert = foreign.find(|cert| self.has(cert));
        Ok(cert.map(|cert| Pair { cert: cert.clone(), key: other_tools::key_of(&self.path, cert) }))
    }

    /// Returns the path of a file in the directory.
    pub fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// Returns true if the file exists.
    pub fn has(&self, name: &str) -> bool {
        self.file(name).exists()
    }

    /// Returns the certificates of a file.
    pub fn certificates(&self, name: &str) -> Result<Vec<Certificate>, CaDirError> {
        read_certificates(&self.file(name))
    }

    /// Returns all records of the ledger in order. A directory of another tool has none.
    pub fn records(&self) -> Result<Vec<Record>, CaDirError> {
        let path = self.file(LEDGER);
        let Some(mut file) = self.ledger.as_ref() else { return Ok(Vec::new()) };
        let wrong = |error| CaDirError::io("read", &path, error);
        let length = file.metadata().map_err(wrong)?.len();
        if length > LEDGER_BYTES_MAX {
            return Err(wrong(io::Error::other(format!(
                "{length} bytes, at most {LEDGER_BYTES_MAX} are read"
            ))));
        }
        file.seek(SeekFrom::Start(0)).map_err(wrong)?;
        let mut text = String::with_capacity(usize::try_from(length).unwrap_or(0));
        file.read_to_string(&mut text).map_err(wrong)?;
        let records = ledger::records(&text);
        let records = records.map(|(line, record)| record.map_err(|bad| bad_line(bad, &path, line)));
        let mut records = records.collect::<Result<Vec<_>, _>>()?;
        let mut left = Vec::from_iter(records.iter().rev().filter_map(|record| match record {
            Record::Leaf(issued) | Record::Authority(issued) => Some(outside::parts(&issued.file)?.0),
            _ => None,
        }));
        left.dedup();
        let left =
            Vec::from_iter(left.into_iter().filter(|dir| !dir.exists()).take(MOVES_MAX).map(Path::to_owned));
        self.convert_files(&mut records, |dir, file| outside::resolved(dir, &left, file, Path::exists));
        Ok(records)
    }

    /// Converts each absolute path in `records`. `convert` also gets this directory, without links.
    fn convert_files(&self, records: &mut [Record], convert: impl Fn(&Path, &str) -> String) {
        let dir = self.path.canonicalize().unwrap_or_else(|_| self.path.clone());
        for record in records {
            if let Record::Leaf(issued) | Record::Authority(issued) = record
                && issued.file.starts_with('/')
            {
                issued.file = convert(&dir, &issued.file);
            }
        }
    }

    /// Commits a transaction. The first one also writes the ledger's first line, and the record of a root that
    /// the ledger lacks. That record later distinguishes the certificates of that root from those of others.
    pub(crate) fn commit(&mut self, mut transaction: Transaction, at: UnixTime) -> Result<(), CaDirError> {
        if transaction.writes_reference() {
            transaction.public(self.file(TOKEN_MARK), "");
        }
        if let Some(root) = self.unrecorded_root()? {
            transaction.record_first(root);
        }
        self.convert_files(transaction.records_mut(), outside::recorded);
        let Some(ledger) = &mut self.ledger else {
            return Err(CaDirError::io("write", &self.path.join(LEDGER), io::ErrorKind::NotFound.into()));
        };
        if !self.begun {
            transaction.record_first(Record::Begun { at, layout: self.layout });
        }
        let committed = transaction.commit(&self.path, ledger, &self.disk);
        self.begun |= matches!(committed, Ok(()) | Err(CaDirError::NotReplaced { .. }));
        committed
    }

    /// Returns the record for a root of another tool, if the ledger has none.
    fn unrecorded_root(&self) -> Result<Option<Record>, CaDirError> {
        // Roots that were created here have a record.
        if !self.has_root() || (self.begun && !self.has_foreign_root()) {
            return Ok(None);
        }
        let Ok(root) = self.root() else { return Ok(None) };
        let key = root.key_hash();
        let is_root = |record: &Record| matches!(record, Record::Authority(ca) if ca.role == Role::Root && ca.issuer == key);
        if self.begun && self.records()?.iter().any(is_root) {
            return Ok(None);
        }
        Ok(Some(Record::authority(Role::Root, &root, key, &self.root, root.not_before)))
    }
}

impl Drop for CaDir {
    /// Removes the ledger and the new directories if nothing was recorded.
    fn drop(&mut self) {
        let Some(ledger) = self.ledger.take().filter(|_| !self.begun) else { return };
        if self.access == Access::Read {
            return;
        }
        let is_empty = ledger.metadata().is_ok_and(|meta| meta.len() == 0);
        if is_empty && !transaction::is_pending(&self.path) {
            let _ = self.disk.remove(&self.path.join(LEDGER));
            // Only empty directories are removed.
            self.made.iter().for_each(|made| drop(self.disk.remove_dir(made)));
        }
    }
}

/// Opens and locks the ledger. Returns `None` for reading if there is no ledger.
fn locked_ledger(dir: &Path, access: Access, is_new: bool, disk: &Disk) -> Result<Option<File>, CaDirError> {
    let path = dir.join(LEDGER);
    loop {
        let opened = if is_new {
            create_ledger(dir, access, disk)?
        } else {
            open_ledger(dir, access).map_err(|error| CaDirError::io("open", &path, error))?
        };
        let Some(file) = opened else { return Ok(None) };
        lock(&file, dir, access)?;
        // While this process waited, another one removed the ledger that it had created and not used.
        let id = |meta: std::fs::Metadata| (meta.dev(), meta.ino());
        if file.metadata().map(id).ok() == path.metadata().map(id).ok() {
            return Ok(Some(file));
        }
    }
}

/// Creates the directory, and opens the ledger in it. Between the two, another process may remove the directories
/// that it had created and not used.
fn create_ledger(dir: &Path, access: Access, disk: &Disk) -> Result<Option<File>, CaDirError> {
    let mut attempts = 1;
    loop {
        let (action, path, error) = match disk.make_dir(dir).map(|()| open_ledger(dir, access)) {
            Ok(Ok(file)) => return Ok(file),
            Ok(Err(error)) => ("open", dir.join(LEDGER), error),
            Err(error) => ("make", dir.to_owned(), error),
        };
        let may_be_race = matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::AlreadyExists);
        if !may_be_race || attempts == CREATE_ATTEMPTS {
            return Err(CaDirError::io(action, &path, error));
        }
        attempts += 1;
        std::thread::sleep(LOCK_POLL_INTERVAL);
    }
}

/// Opens the ledger's file. Returns `None` for reading if there is no ledger.
fn open_ledger(dir: &Path, access: Access) -> io::Result<Option<File>> {
    let path = dir.join(LEDGER);
    let mut options = OpenOptions::new();
    options.read(true);
    if access == Access::Change {
        options.append(true).create(true).mode(SECRET_MODE);
    }
    match options.open(&path) {
        Ok(file) => Ok(Some(file)),
        Err(error) if error.kind() == io::ErrorKind::NotFound && access == Access::Read => Ok(None),
        Err(error) => Err(error),
    }
}

/// Waits for the file lock. The system releases it when its holder exits.
fn lock(ledger: &File, dir: &Path, access: Access) -> Result<(), CaDirError> {
    let try_lock = match access {
        Access::Read => File::try_lock_shared,
        Access::Change => File::try_lock,
    };
    let start = Instant::now();
    loop {
        match try_lock(ledger) {
            Ok(()) => return Ok(()),
            Err(TryLockError::Error(error)) => return Err(CaDirError::io("lock", dir, error)),
            Err(_) if start.elapsed() > LOCK_WAIT => return Err(CaDirError::Busy { path: dir.to_owned() }),
            Err(_) => std::thread::sleep(LOCK_POLL_INTERVAL),
        }
    }
}

/// Reads the ledger's first line. Returns `None` for an empty ledger.
fn first_line(file: &mut File, dir: &Path) -> Result<Option<Layout>, CaDirError> {
    /// The first line is much shorter in every version.
    const FIRST_BYTES: u64 = 1024;
    let path = dir.join(LEDGER);
    let mut start = Vec::new();
    let read = file.seek(SeekFrom::Start(0)).and_then(|_| (&*file).take(FIRST_BYTES).read_to_end(&mut start));
    read.map_err(|error| CaDirError::io("read", &path, error))?;
    if start.is_empty() {
        return Ok(None);
    }
    let text = String::from_utf8_lossy(&start);
    let line = text.lines().next().unwrap_or_default();
    match Record::parse(line) {
        Ok(Record::Begun { layout, .. }) => Ok(Some(layout)),
        Ok(_) => Err(CaDirError::Damaged { path, line: 1, why: "it is not the first line of a ledger" }),
        Err(bad) => Err(bad_line(bad, &path, 1)),
    }
}

pub(crate) fn bad_line(bad: BadLine, path: &Path, line: usize) -> CaDirError {
    let path = path.to_owned();
    match bad {
        BadLine::Newer(came) => CaDirError::Newer { path, came },
        BadLine::Damaged(why) => CaDirError::Damaged { path, line, why },
    }
}

/// Returns the layout of a directory of another tool, by its files.
fn detected_layout(dir: &Path) -> Layout {
    let has = |name: &str| dir.join(name).exists();
    let fleet = || {
        let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
        entries.take(1000).any(|entry| entry.path().join("server.crt").exists())
    };
    if has("ca-cert.pem") && !has("ca.crt") {
        Layout::Dev
    } else if has("intermediate.crt") {
        Layout::Private
    } else if fleet() {
        Layout::Fleet
    } else {
        Layout::Mesh
    }
}

#[cfg(test)]
mod tests;
