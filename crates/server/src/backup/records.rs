//! The content of a backup: records, each with a kind, a length and its bytes.
//!
//! Their order: the manifest, the manager's secret files, its revocation lists, its archive, the rows of the state as
//! in a snapshot, the totals.

use std::collections::BTreeMap;
use std::io::Read;

use certus_ca::store::Table;
use certus_pki::Sha256;
use certus_raft::{SnapshotEnd, SnapshotRows, SnapshotVerifier};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::encryption::Opener;
use super::{AbsentKey, BackupError};
use crate::archive::files::ARCHIVE;

/// The kind of a record. Numbers are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A [`Manifest`] as JSON.
    Manifest = 1,
    /// A file of the manager's directory: one byte with the length of its name, its name, its content.
    Secret = 2,
    /// A chunk of the snapshot, including its last one.
    Rows = 3,
    /// The [`Totals`] as JSON, as the last record.
    End = 4,
    /// A file with a revocation list or a responder certificate, encoded like a secret. Since format 2.
    List = 5,
    /// A file of the archive, encoded like a secret. Only beside rows of store format 4.
    Archive = 6,
}

/// The size of kind and length in bytes.
pub(crate) const RECORD_HEAD: usize = 5;
/// The maximum size of a record: far larger than any chunk of rows. A chunk exceeds 256 KiB by at most 64
/// rows, and the largest rows have 4 MiB.
const RECORD_BYTES_MAX: u32 = 512 << 20;
/// The maximum number of secret files. A manager's directory contains about five.
const SECRETS_MAX: usize = 64;

/// The folder of the revocation lists in a manager's directory.
pub(crate) const LISTS: &str = "lists";

/// The description of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) cluster: String,
    pub(crate) generation: u64,
    pub(crate) revision: u64,
    /// Unix seconds, according to the manager's clock.
    pub(crate) made_at: i64,
    /// The SPIFFE id of the manager that made it.
    pub(crate) manager: String,
    /// The version of certus that made it.
    pub(crate) version: String,
    /// Raft's term and the index of the last applied entry.
    pub(crate) term: u64,
    pub(crate) applied: u64,
    /// Present if the manager had no majority.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) unconfirmed: Option<Unconfirmed>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) absent_keys: Vec<AbsentKey>,
    /// True if the manager had autolock. The backup has the plain cluster key, and a restore locks it again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) autolock: bool,
    /// Tells clusters of one name apart. Older managers write none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cluster_id: Option<String>,
    /// The number of files that the archive should have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) segments: Option<u64>,
}

/// The numbers of files in a backup.
#[derive(Default)]
pub(crate) struct FileCounts {
    pub(crate) secrets: usize,
    pub(crate) segments: u64,
}

/// The point after which no majority has confirmed the rows. They include the manager's whole log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Unconfirmed {
    /// The last revision that is known to be committed.
    pub(crate) after: u64,
    /// The manager's last entry or contact with a majority, in Unix seconds.
    pub(crate) since: i64,
}

/// The totals, for verification.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Totals {
    pub(crate) rows: u64,
    /// SHA-256 of the row chunks.
    pub(crate) sha256: String,
    /// Rows by table.
    pub(crate) tables: BTreeMap<String, u64>,
}

/// Receives the content of a backup.
pub(crate) trait Sink {
    /// Receives a secret file, before any row.
    fn secret(&mut self, name: &str, content: &[u8]) -> Result<(), BackupError>;
    /// Receives a file of the revocation lists or of the archive, before any row.
    fn file(&mut self, _folder: &str, _name: &str, _content: &[u8]) -> Result<(), BackupError> {
        Ok(())
    }
    /// Receives a chunk of rows of one table. Chunks arrive in order.
    fn rows(&mut self, rows: &SnapshotRows<'_>) -> Result<(), BackupError>;
    /// Receives the end of the snapshot, after all rows were verified.
    fn end(&mut self, end: &SnapshotEnd) -> Result<(), BackupError>;
}

/// Discards everything: for verification.
pub(crate) struct Discard;

impl Sink for Discard {
    fn secret(&mut self, _name: &str, _content: &[u8]) -> Result<(), BackupError> {
        Ok(())
    }

    fn rows(&mut self, _rows: &SnapshotRows<'_>) -> Result<(), BackupError> {
        Ok(())
    }

    fn end(&mut self, _end: &SnapshotEnd) -> Result<(), BackupError> {
        Ok(())
    }
}

/// Encodes a record's header.
pub(crate) fn head(kind: Kind, length: usize) -> Result<[u8; RECORD_HEAD], BackupError> {
    let length = u32::try_from(length).ok().filter(|length| *length <= RECORD_BYTES_MAX);
    let [a, b, c, d] = length.ok_or(BackupError::TooLarge)?.to_be_bytes();
    Ok([kind as u8, a, b, c, d])
}

/// Encodes the record of a secret file.
pub(crate) fn secret(name: &str, content: &[u8]) -> Result<Zeroizing<Vec<u8>>, BackupError> {
    let length = u8::try_from(name.len()).map_err(|_| BackupError::TooLarge)?;
    let mut bytes = Zeroizing::new(Vec::with_capacity(1 + name.len() + content.len()));
    bytes.push(length);
    bytes.extend_from_slice(name.as_bytes());
    bytes.extend_from_slice(content);
    Ok(bytes)
}

/// Reads and verifies a complete backup, and passes its content to `sink`.
pub(crate) fn read<R: Read>(
    opener: Opener<R>,
    sink: &mut dyn Sink,
    mut on_progress: impl FnMut(u64),
) -> Result<(Manifest, Totals, FileCounts), BackupError> {
    let mut input = Records::new(opener);
    let manifest = input.manifest()?;
    let mut files = FileCounts::default();
    let mut verifier = SnapshotVerifier::default();
    let mut tables = BTreeMap::new();
    let mut ended = None;
    loop {
        let (kind, bytes) = input.next()?;
        if kind == Kind::Secret as u8 && tables.is_empty() && files.secrets < SECRETS_MAX {
            files.secrets += 1;
            let (name, content) = decode_file_record(&bytes)?;
            sink.secret(name, content)?;
        } else if (kind == Kind::List as u8 || kind == Kind::Archive as u8) && tables.is_empty() {
            let (name, content) = decode_file_record(&bytes)?;
            files.segments += u64::from(kind == Kind::Archive as u8);
            sink.file(if kind == Kind::List as u8 { LISTS } else { ARCHIVE }, name, content)?;
        } else if kind == Kind::Rows as u8 && ended.is_none() {
            match verifier.take(&bytes).map_err(BackupError::Rows)? {
                None => {
                    let rows = SnapshotRows::of(&bytes).map_err(BackupError::Rows)?;
                    *tables.entry(rows.table.name().to_owned()).or_insert(0) += rows.rows.len() as u64;
                    sink.rows(&rows)?;
                }
                Some(end) => {
                    sink.end(&end)?;
                    ended = Some(end);
                }
            }
            on_progress(verifier.rows());
        } else if kind == Kind::End as u8 {
            let end = ended.ok_or_else(|| BackupError::record("the end of the rows", kind))?;
            let expected_totals: Totals = json(&bytes)?;
            let found = Totals { rows: end.rows, sha256: end.hash.to_string(), tables };
            input.require_end()?;
            if expected_totals != found {
                return Err(BackupError::Totals { expected: expected_totals.rows, found: found.rows });
            }
            return Ok((manifest, found, files));
        } else {
            return Err(BackupError::record("secrets, rows, then the end record", kind));
        }
    }
}

/// Reads only the manifest of a backup.
pub(crate) fn manifest<R: Read>(opener: Opener<R>) -> Result<Manifest, BackupError> {
    Records::new(opener).manifest()
}

/// Builds the totals for the end record.
pub(crate) fn totals(rows: u64, hash: Sha256, tables: BTreeMap<Table, u64>) -> Totals {
    let tables = tables.into_iter().map(|(table, rows)| (table.name().to_owned(), rows)).collect();
    Totals { rows, sha256: hash.to_string(), tables }
}

fn json<T: for<'de> Deserialize<'de>>(bytes: &[u8]) -> Result<T, BackupError> {
    serde_json::from_slice(bytes).map_err(|error| BackupError::Json { error })
}

/// Decodes a secret file's record. Its name must not lead out of the directory.
fn decode_file_record(bytes: &[u8]) -> Result<(&str, &[u8]), BackupError> {
    let wrong = || BackupError::record("a file's name", Kind::Secret as u8);
    let (length, rest) = bytes.split_first().ok_or_else(wrong)?;
    let (name, content) = rest.split_at_checked(usize::from(*length)).ok_or_else(wrong)?;
    let name = std::str::from_utf8(name).map_err(|_| wrong())?;
    if is_plain_name(name) { Ok((name, content)) } else { Err(wrong()) }
}

/// Returns true if `name` has only lower-case letters, digits, dots, hyphens and underscores, and begins
/// with a letter or digit.
pub(crate) fn is_plain_name(name: &str) -> bool {
    let plain = |c: u8| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, b'.' | b'-' | b'_');
    name.bytes().all(plain) && name.bytes().next().is_some_and(|first| first.is_ascii_alphanumeric())
}

/// Reads records from decrypted chunks.
struct Records<R> {
    opener: Opener<R>,
    chunk: Zeroizing<Vec<u8>>,
    at: usize,
}

impl<R: Read> Records<R> {
    fn new(opener: Opener<R>) -> Records<R> {
        Records { opener, chunk: Zeroizing::new(Vec::new()), at: 0 }
    }

    fn manifest(&mut self) -> Result<Manifest, BackupError> {
        match self.next()? {
            (kind, bytes) if kind == Kind::Manifest as u8 => json(&bytes),
            (kind, _) => Err(BackupError::record("a manifest", kind)),
        }
    }

    fn next(&mut self) -> Result<(u8, Zeroizing<Vec<u8>>), BackupError> {
        let mut head = [0; RECORD_HEAD];
        self.fill(&mut head)?;
        let [kind, length @ ..] = head;
        let length = u32::from_be_bytes(length);
        if length > RECORD_BYTES_MAX {
            return Err(BackupError::TooLarge);
        }
        let length = length as usize;
        // The length is authenticated, so it can be trusted.
        let mut bytes = Zeroizing::new(vec![0; length]);
        self.fill(&mut bytes)?;
        Ok((kind, bytes))
    }

    fn fill(&mut self, mut out: &mut [u8]) -> Result<(), BackupError> {
        while !out.is_empty() {
            if self.at == self.chunk.len() {
                self.chunk = self.opener.next_chunk()?.ok_or(BackupError::CutShort { chunks: 0 })?;
                self.at = 0;
                continue;
            }
            let count = out.len().min(self.chunk.len() - self.at);
            out[..count].copy_from_slice(&self.chunk[self.at..self.at + count]);
            self.at += count;
            out = &mut out[count..];
        }
        Ok(())
    }

    fn require_end(&mut self) -> Result<(), BackupError> {
        if self.at < self.chunk.len() || self.opener.next_chunk()?.is_some_and(|chunk| !chunk.is_empty()) {
            return Err(BackupError::AfterEnd);
        }
        Ok(())
    }
}
