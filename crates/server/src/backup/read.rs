//! Reads and verifies a backup.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::Path;

use aws_lc_rs::digest;
use certus_pki::{Passphrase, Sha256, UnixTime};

use super::encryption::{BackupKey, HEAD, Head, Opener};
use super::records::{self, Discard, FileCounts, Manifest, Sink, Totals, Unconfirmed};
use super::{AbsentKey, BackupError, KeyOf};

/// A complete and unmodified backup.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Backup {
    /// The cluster's name.
    pub cluster: String,
    /// The generation of its epoch.
    pub generation: u64,
    /// The revision of its epoch.
    pub revision: u64,
    /// When it was made, by the manager's clock.
    pub made_at: UnixTime,
    /// The manager that made it.
    pub manager: String,
    /// The version of certus that made it.
    pub version: String,
    /// The number of rows.
    pub rows: u64,
    /// Rows by table.
    pub tables: BTreeMap<String, u64>,
    /// The number of the manager's secret files.
    pub secrets: usize,
    /// The number of files of the archive that it contains.
    pub archive_files: u64,
    /// The number of those that its manager lacked, or that were damaged.
    pub archive_absent: u64,
    /// The keys that it does not contain.
    pub absent_keys: Vec<AbsentKey>,
    /// The file's size.
    pub bytes: u64,
    /// SHA-256 of the file.
    pub sha256: String,
    /// Raft's term at that time.
    pub(crate) term: u64,
    /// The index of the last log entry that it includes.
    pub(crate) applied: u64,
    pub(crate) unconfirmed: Option<Unconfirmed>,
    pub(crate) autolock: bool,
    pub(crate) cluster_id: Option<String>,
}

impl Backup {
    /// Returns true if the root's key is in a PKCS#11 token.
    pub fn has_root_in_token(&self) -> bool {
        self.absent_keys.iter().any(|key| key.of == KeyOf::Root && key.uri.is_some())
    }

    /// Returns the time from which it may lack changes, if its manager had no majority.
    pub fn unconfirmed_since(&self) -> Option<UnixTime> {
        self.unconfirmed.map(|unconfirmed| UnixTime::from_secs(unconfirmed.since))
    }
}

/// The progress of a long operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Progress {
    /// Writing the backup.
    Writing {
        /// The bytes written so far.
        bytes: u64,
    },
    /// Verifying the rows.
    Checking {
        /// The rows verified so far.
        rows: u64,
    },
    /// Writing the rows to the new store.
    Restoring {
        /// The rows written so far.
        rows: u64,
        /// The number of all rows.
        of: u64,
    },
}

/// Verifies a complete backup; changes nothing.
///
/// # Errors
/// The file is no backup, is damaged or has a newer format, or the passphrase is wrong.
pub fn verify(
    file: &Path,
    passphrase: &Passphrase,
    mut progress: impl FnMut(Progress),
) -> Result<Backup, BackupError> {
    let (head, input) = open(file)?;
    let key = BackupKey::of(&head, passphrase)?;
    read_with(&key, head, input, &mut Discard, |rows| progress(Progress::Checking { rows }))
}

/// Returns the name of a backup's cluster, without reading its rows.
pub(crate) fn cluster_of(file: &Path, passphrase: &Passphrase) -> Result<String, BackupError> {
    let (head, input) = open(file)?;
    let key = BackupKey::of(&head, passphrase)?;
    Ok(records::manifest(Opener::new(head, &key, input)?)?.cluster)
}

/// Reads the header of a backup; returns it with the rest of the file.
pub(crate) fn open(file: &Path) -> Result<(Head, Hashing<BufReader<File>>), BackupError> {
    let opened = File::open(file).map_err(|error| BackupError::io("open", file, error))?;
    let mut input = Hashing::new(BufReader::with_capacity(256 << 10, opened));
    let mut head = Vec::with_capacity(HEAD);
    input.by_ref().take(HEAD as u64).read_to_end(&mut head).map_err(super::encryption::reading)?;
    Ok((Head::from_bytes(&head)?, input))
}

/// Reads everything after a header.
pub(crate) fn read_with<R: Read>(
    key: &BackupKey,
    head: Head,
    mut input: Hashing<R>,
    sink: &mut dyn Sink,
    on_progress: impl FnMut(u64),
) -> Result<Backup, BackupError> {
    let opener = Opener::new(head, key, &mut input)?;
    let (manifest, totals, files) = records::read(opener, sink, on_progress)?;
    let (bytes, sha256) = input.finish();
    Ok(describe_backup(manifest, totals, &files, bytes, sha256))
}

fn describe_backup(
    manifest: Manifest,
    totals: Totals,
    files: &FileCounts,
    bytes: u64,
    sha256: Sha256,
) -> Backup {
    Backup {
        cluster: manifest.cluster,
        generation: manifest.generation,
        revision: manifest.revision,
        made_at: UnixTime::from_secs(manifest.made_at),
        manager: manifest.manager,
        version: manifest.version,
        rows: totals.rows,
        tables: totals.tables,
        secrets: files.secrets,
        archive_files: files.segments,
        archive_absent: manifest.segments.unwrap_or(0).saturating_sub(files.segments),
        absent_keys: manifest.absent_keys,
        bytes,
        sha256: sha256.to_string(),
        term: manifest.term,
        applied: manifest.applied,
        unconfirmed: manifest.unconfirmed,
        autolock: manifest.autolock,
        cluster_id: manifest.cluster_id,
    }
}

/// Hashes everything that is read or written through it.
pub(crate) struct Hashing<R> {
    inner: R,
    hash: digest::Context,
    bytes: u64,
}

impl<R> Hashing<R> {
    pub(crate) fn new(inner: R) -> Hashing<R> {
        Hashing { inner, hash: digest::Context::new(&digest::SHA256), bytes: 0 }
    }

    /// Returns the number of bytes and their hash.
    pub(crate) fn finish(self) -> (u64, Sha256) {
        let digest = self.hash.finish();
        let bytes = <[u8; 32]>::try_from(digest.as_ref()).expect("SHA-256 has 32 bytes");
        (self.bytes, Sha256::from_bytes(bytes))
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    fn note(&mut self, bytes: &[u8]) {
        self.hash.update(bytes);
        self.bytes += bytes.len() as u64;
    }
}

impl<R: Read> Read for Hashing<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(out)?;
        self.note(&out[..count]);
        Ok(count)
    }
}

impl<W: io::Write> io::Write for Hashing<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.inner.write(bytes)?;
        self.note(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}
