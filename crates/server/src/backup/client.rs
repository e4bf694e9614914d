//! The operator's side: writes a backup to a file, and keeps it only after it was read back and verified.

use std::fs::{self, File, OpenOptions};
use std::io::{BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use axum::http::StatusCode;
use certus_client::files::admin_socket;
use certus_node::admin::{self, Streamed};
use certus_os::files::replace;
use certus_pki::{Passphrase, UnixTime};
use certus_raft::storage::blocking;

use super::encryption::{BACKUP_FORMAT, BackupKey, Head};
use super::read::{self, Backup, Hashing, Progress};
use super::records::Discard;
use super::{BackupError, directory};

/// The options of a backup.
#[derive(Clone)]
#[non_exhaustive]
pub struct BackupOptions {
    /// The data directory of the running manager.
    pub data_dir: PathBuf,
    /// The backup file.
    pub file: PathBuf,
    /// If set, `file` is a directory, in which the backup is named by this time, its cluster and its manager.
    pub named_at: Option<UnixTime>,
    /// The passphrase that encrypts it.
    pub passphrase: Passphrase,
    /// If true, an existing file is replaced.
    pub force: bool,
}

impl BackupOptions {
    /// Creates the options for a new file.
    pub fn new(data_dir: PathBuf, file: PathBuf, passphrase: Passphrase) -> BackupOptions {
        BackupOptions { data_dir, file, named_at: None, passphrase, force: false }
    }

    /// Returns the file of a backup that was made with these options.
    pub fn file_of(&self, backup: &Backup) -> PathBuf {
        self.named_at
            .map_or_else(|| self.file.clone(), |time| self.file.join(directory::name_of(backup, time)))
    }

    fn refuse_replacing(&self, file: &Path) -> Result<(), BackupError> {
        match !self.force && fs::symlink_metadata(file).is_ok() {
            true => Err(BackupError::Exists { path: file.to_owned(), data: false }),
            false => Ok(()),
        }
    }
}

/// Makes a backup of the cluster with the help of this machine's running manager.
///
/// Writes and syncs a temporary file, verifies it by reading it back, and only then renames it.
///
/// # Errors
/// The manager does not run, the disk fails, or the file read back differs from the one written. No file is
/// left then.
pub async fn backup(
    options: &BackupOptions,
    mut progress: impl FnMut(Progress) + Send,
) -> Result<Backup, BackupError> {
    backup_with_progress(options, &mut progress).await
}

async fn backup_with_progress(
    options: &BackupOptions,
    progress: &mut (dyn FnMut(Progress) + Send),
) -> Result<Backup, BackupError> {
    let temporary = match options.named_at {
        Some(time) => {
            // Remove unfinished backups first, because they may fill the disk.
            remove_unfinished(&options.file);
            temporary(&options.file.join(directory::provisional_name(time)?))
        }
        None => options.refuse_replacing(&options.file).map(|()| temporary(&options.file))?,
    };
    let made = write_and_verify(options, &temporary, progress).await;
    if made.is_err() {
        let _ = fs::remove_file(&temporary);
    }
    made
}

async fn write_and_verify(
    options: &BackupOptions,
    temporary: &Path,
    progress: &mut (dyn FnMut(Progress) + Send),
) -> Result<Backup, BackupError> {
    let writing = |error| BackupError::io("write", temporary, error);
    // A file left by a crash may have any mode.
    let _ = fs::remove_file(temporary);
    let file =
        OpenOptions::new().create_new(true).write(true).mode(0o600).open(temporary).map_err(writing)?;
    // The lock tells `remove_unfinished` that the file is in use. On a file system without locks,
    // `remove_unfinished` removes nothing.
    let _ = file.try_lock();
    let (head, key) = blocking(|| BackupKey::new(&options.passphrase, BACKUP_FORMAT))?;
    let (bytes, written) = write(options, &file, temporary, &head, &key, progress).await?;
    let backup = blocking(|| {
        let (head, input) = read::open(temporary)?;
        read::read_with(&key, head, input, &mut Discard, |rows| progress(Progress::Checking { rows }))
    })?;
    let path = options.file_of(&backup);
    if (backup.bytes, &backup.sha256) != (bytes, &written) {
        let actual = backup.sha256;
        return Err(BackupError::ReadBack { path, expected: written, actual });
    }
    options.refuse_replacing(&path)?;
    replace::rename(temporary, &path).map_err(|error| BackupError::io("put in place", &path, error))?;
    Ok(backup)
}

/// Writes what the manager exports; returns the file's size and hash.
async fn write(
    options: &BackupOptions,
    file: &File,
    temporary: &Path,
    head: &Head,
    key: &BackupKey,
    progress: &mut (dyn FnMut(Progress) + Send),
) -> Result<(u64, String), BackupError> {
    let writing = |error| BackupError::io("write", temporary, error);
    let mut out = Hashing::new(BufWriter::with_capacity(256 << 10, file));
    let mut body = zeroize::Zeroizing::new(head.as_bytes().to_vec());
    body.extend_from_slice(key.reveal());
    let socket = admin_socket(&options.data_dir);
    let streamed = admin::post_streamed(&socket, "/backup", &body, |piece| {
        blocking(|| out.write_all(piece))?;
        progress(Progress::Writing { bytes: out.bytes() });
        Ok::<(), std::io::Error>(())
    });
    match streamed.await.map_err(BackupError::NoManager)? {
        Streamed::Whole => {}
        Streamed::Stopped(error) => return Err(writing(error)),
        Streamed::Refused(_, why) => {
            return Err(BackupError::Refused { why: why.trim().to_owned() });
        }
        Streamed::BrokeOff(error) => {
            let why = format!("the transfer was aborted ({error}): see the manager's log");
            return Err(BackupError::Refused { why });
        }
    }
    blocking(|| {
        out.flush()?;
        file.sync_all()?;
        // Makes the verification read from the disk instead of the cache.
        certus_os::system::evict_from_cache(file);
        Ok(())
    })
    .map_err(writing)?;
    let (bytes, sha256) = out.finish();
    Ok((bytes, sha256.to_string()))
}

/// Tells the manager in `data_dir` that a backup is complete, so that the cluster records the time of the
/// backup.
///
/// # Errors
/// The manager does not respond, or the managers cannot commit a change now.
pub async fn record_backup(data_dir: &Path) -> Result<(), BackupError> {
    match admin::post(&admin_socket(data_dir), "/backup/done", String::new())
        .await
        .map_err(BackupError::NoManager)?
    {
        (StatusCode::OK, _) => Ok(()),
        (_, why) => Err(BackupError::NotRecorded { why }),
    }
}

/// Removes the temporary backup files that killed processes left in `dir`. A file that a running process has locked stays.
fn remove_unfinished(dir: &Path) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let is_unfinished =
            name.to_str().and_then(|name| name.strip_suffix(UNFINISHED)).is_some_and(directory::is_name);
        if is_unfinished
            && OpenOptions::new().write(true).open(entry.path()).is_ok_and(|file| file.try_lock().is_ok())
        {
            // The next backup tries again.
            let _ = fs::remove_file(entry.path());
        }
    }
}

/// The suffix of a backup that is being written.
const UNFINISHED: &str = ".new";

fn temporary(file: &Path) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(UNFINISHED);
    PathBuf::from(name)
}
