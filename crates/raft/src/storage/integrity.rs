//! Verifies the checksums of a database file before it is opened.
//!
//! The verification never changes the file. A normal open would: redb rolls back the last commit if its pages are
//! damaged, even though that commit may have been acknowledged.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use parking_lot::{Mutex, MutexGuard};
use redb::{BackendError, Database, DatabaseError, StorageBackend};

use super::{StorageError, failed};

/// Larger files are not verified, to keep startup short. A file of this size holds about 100,000
/// certificates, and is read in a second.
const VERIFIED_BYTES_MAX: u64 = 256 << 20;
/// The cache size during verification, which reads each page once.
const CACHE_BYTES: usize = 8 << 20;
/// The verification's own writes are kept in memory, in blocks of this size.
const BLOCK: u64 = 4096;

/// Returns an error if the database's checksums do not match. A missing file, or one that is too large,
/// passes.
pub(super) fn refuse_damaged(path: &Path) -> Result<(), StorageError> {
    let opening = |source| StorageError::Open { path: path.to_owned(), source };
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(opening(error)),
    };
    let length = file.metadata().map_err(opening)?.len();
    if length == 0 || length > VERIFIED_BYTES_MAX {
        return Ok(());
    }
    let name = path.display().to_string().into();
    let damaged =
        |what: &str| StorageError::Damaged { file: path.display().to_string().into(), what: what.into() };
    let verify = || {
        let builder = &mut Database::builder();
        let opened = builder.set_cache_size(CACHE_BYTES).create_with_backend(ReadOnlyFile::new(file, length));
        opened.and_then(|mut database| database.check_integrity())
    };
    // redb panics on some unexpected content; no state outlives the panic.
    let Ok(verified) = std::panic::catch_unwind(std::panic::AssertUnwindSafe(verify)) else {
        return Err(damaged("its pages are invalid"));
    };
    match verified {
        Ok(true) => Ok(()),
        Ok(false) => Err(damaged("the checksums of its newest pages do not match")),
        Err(DatabaseError::Storage(redb::StorageError::Corrupted(what))) => Err(damaged(&what)),
        Err(DatabaseError::Storage(redb::StorageError::Io(error)))
            if error.kind() == io::ErrorKind::InvalidData =>
        {
            Err(damaged(&error.to_string()))
        }
        // A file of another redb version is reported later, when it is opened.
        Err(DatabaseError::UpgradeRequired(_)) => Ok(()),
        Err(error) => Err(failed(&name, "verifying", error)),
    }
}

/// A read-only view of a file for redb: writes stay in memory.
#[derive(Debug)]
struct ReadOnlyFile {
    file: File,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    length: u64,
    /// The file's content is valid up to this offset; the rest was truncated and reads as zero.
    file_length: u64,
    written: BTreeMap<u64, Vec<u8>>,
}

impl ReadOnlyFile {
    fn new(file: File, length: u64) -> ReadOnlyFile {
        let state = State { length, file_length: length, written: BTreeMap::new() };
        ReadOnlyFile { file, state: Mutex::new(state) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Returns the current content of one block.
    fn block(&self, state: &State, number: u64) -> io::Result<Vec<u8>> {
        if let Some(block) = state.written.get(&number) {
            return Ok(block.clone());
        }
        let mut block = vec![0; BLOCK as usize];
        let start = number * BLOCK;
        let from_file = state.file_length.saturating_sub(start).min(BLOCK) as usize;
        self.file.read_exact_at(&mut block[..from_file], start)?;
        Ok(block)
    }
}

/// Splits a range at block boundaries: yields block number, offset in the block, and range within the buffer.
fn pieces(offset: u64, length: usize) -> impl Iterator<Item = (u64, usize, std::ops::Range<usize>)> {
    let mut done = 0;
    std::iter::from_fn(move || {
        let at = offset + done as u64;
        let within = (at % BLOCK) as usize;
        let piece = (BLOCK as usize - within).min(length - done);
        let from = done;
        done += piece;
        (piece > 0).then_some((at / BLOCK, within, from..from + piece))
    })
}

impl StorageBackend for ReadOnlyFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.state().length)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let state = self.state();
        if offset.checked_add(out.len() as u64).is_none_or(|end| end > state.length) {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        for (number, within, range) in pieces(offset, out.len()) {
            let block = self.block(&state, number)?;
            let length = range.len();
            out[range].copy_from_slice(&block[within..within + length]);
        }
        Ok(())
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        let mut state = self.state();
        if length < state.length {
            let last = length / BLOCK;
            let mut block = self.block(&state, last)?;
            block[(length % BLOCK) as usize..].fill(0);
            state.written.retain(|number, _| *number < last);
            state.written.insert(last, block);
            state.file_length = state.file_length.min(length);
        }
        state.length = length;
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut state = self.state();
        for (number, within, range) in pieces(offset, data.len()) {
            let mut block = self.block(&state, number)?;
            let length = range.len();
            block[within..within + length].copy_from_slice(&data[range]);
            state.written.insert(number, block);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::storage::Storage;

    /// Fills a store, and closes it or simulates a crash.
    fn written(directory: &Path, kill: bool) {
        let storage = Storage::in_directory(directory).unwrap();
        for index in 0..200 {
            storage.append([(index, vec![index as u8; 700])], None).unwrap();
        }
        if kill {
            std::mem::forget(storage);
        } else {
            storage.close();
        }
    }

    #[test]
    fn a_changed_byte_is_detected_or_harmless() {
        for kill in [false, true] {
            let parent = tempfile::tempdir().unwrap();
            let directory = parent.path().join("store");
            written(&directory, kill);
            // A copy, because the forgotten store still locks its files.
            let log = fs::read(directory.join("log.redb")).unwrap();
            let state = fs::read(directory.join("state.redb")).unwrap();
            let copy = parent.path().join("copy");
            let mut detected = 0;
            // The header in small steps, and most pages.
            for at in (0..512).step_by(61).chain((512..log.len()).step_by(4099)) {
                let mut bytes = log.clone();
                bytes[at] ^= 0x10;
                drop(fs::remove_dir_all(&copy));
                drop(Storage::in_directory(&copy).unwrap());
                fs::write(copy.join("log.redb"), &bytes).unwrap();
                fs::write(copy.join("state.redb"), &state).unwrap();
                match Storage::in_directory(&copy) {
                    Err(error) => {
                        detected += 1;
                        assert!(matches!(error, StorageError::Damaged { .. }), "byte {at}: {error:?}");
                        assert_eq!(fs::read(copy.join("log.redb")).unwrap(), bytes, "the file is unchanged");
                    }
                    Ok(storage) => {
                        let entries = storage.entries(..).unwrap();
                        let last = entries.last().unwrap().0;
                        assert!(last == 199 || (kill && last == 198), "byte {at}: up to {last}");
                        let whole = entries.iter().all(|(index, entry)| *entry == vec![*index as u8; 700]);
                        assert!(whole, "byte {at} changed an entry without an error");
                    }
                }
            }
            assert!(detected > 20, "{detected} of {}", log.len() / 4099);
        }
    }
}
