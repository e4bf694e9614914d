//! A disk that loses power: writes that were not synced may be kept, lost or torn.
//!
//! It can also fill up and fail on request. No real file is touched.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use redb::{BackendError, StorageBackend};

use crate::rng::SeededRng;

/// A machine's disk with some files. Clones share it.
#[derive(Clone)]
pub struct SimDisk {
    inner: Arc<Mutex<Inner>>,
}

/// The content of a disk at some time.
#[derive(Clone, Debug)]
pub struct DiskCopy(BTreeMap<&'static str, Vec<u8>>);

struct Inner {
    rng: SeededRng,
    files: BTreeMap<&'static str, Content>,
    /// The number of the current process: file handles of earlier ones are invalid.
    process_number: u64,
    operations: u64,
    syncs: u64,
    fault: Option<Fault>,
    capacity: Option<u64>,
}

#[derive(Default)]
struct Content {
    /// The content that surely survives a power cut.
    durable: Vec<u8>,
    /// The content that the process reads.
    seen: Vec<u8>,
    /// The changes since the last sync, in order.
    unsynced: Vec<Change>,
}

enum Change {
    Write { offset: usize, bytes: Vec<u8> },
    Length(usize),
}

#[derive(Clone, Copy, Debug)]
struct Fault {
    /// The number of the operation that fails, counted from the beginning.
    at: u64,
    what: FaultKind,
}

/// The kind of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// A power cut: this and every later operation fails.
    PowerCut,
    /// One operation fails (EIO); later ones work.
    Io,
}

impl SimDisk {
    /// An empty disk whose random faults follow from `seed`.
    pub fn new(seed: u64) -> SimDisk {
        SimDisk {
            inner: Arc::new(Mutex::new(Inner {
                rng: SeededRng::new(seed),
                files: BTreeMap::new(),
                process_number: 0,
                operations: 0,
                syncs: 0,
                fault: None,
                capacity: None,
            })),
        }
    }

    /// Opens a file and creates it if necessary. The handle becomes invalid when the process ends.
    pub fn open(&self, name: &'static str) -> SimFile {
        let mut inner = self.lock();
        inner.files.entry(name).or_default();
        SimFile { disk: self.clone(), name, process_number: inner.process_number }
    }

    /// Schedules a fault after `operations` more operations.
    pub fn fail_after(&self, operations: u64, what: FaultKind) {
        let mut inner = self.lock();
        let at = inner.operations + operations;
        inner.fault = Some(Fault { at, what });
    }

    /// Limits the free space to `bytes`; `None` removes the limit.
    pub fn leave_room(&self, bytes: Option<u64>) {
        let mut inner = self.lock();
        let used = inner.used();
        inner.capacity = bytes.map(|bytes| used + bytes);
    }

    /// Removes all scheduled faults and the limit.
    pub fn repair(&self) {
        let mut inner = self.lock();
        inner.fault = None;
        inner.capacity = None;
    }

    /// Ends the process but not the machine: all writes are kept, synced or not.
    pub fn kill(&self) {
        let mut inner = self.lock();
        inner.process_number += 1;
        inner.fault = None;
    }

    /// Cuts the power: every write that was not synced is kept, lost or torn.
    pub fn cut_power(&self) {
        let mut inner = self.lock();
        inner.process_number += 1;
        inner.fault = None;
        let Inner { rng, files, .. } = &mut *inner;
        for content in files.values_mut() {
            content.lose_unsynced(rng);
        }
    }

    /// A snapshot of the disk, with the content that surely survives a power cut.
    pub fn copy(&self) -> DiskCopy {
        let inner = self.lock();
        DiskCopy(inner.files.iter().map(|(name, content)| (*name, content.durable.clone())).collect())
    }

    /// Replaces the content by a snapshot. No process may be running.
    pub fn restore(&self, copy: &DiskCopy) {
        let mut inner = self.lock();
        inner.process_number += 1;
        let content =
            |bytes: &Vec<u8>| Content { durable: bytes.clone(), seen: bytes.clone(), unsynced: Vec::new() };
        inner.files = copy.0.iter().map(|(name, bytes)| (*name, content(bytes))).collect();
    }

    /// The numbers of operations and syncs so far.
    pub fn counts(&self) -> (u64, u64) {
        let inner = self.lock();
        (inner.operations, inner.syncs)
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }
}

impl fmt::Debug for SimDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let inner = self.lock();
        write!(f, "SimDisk {{ process: {}, operations: {} }}", inner.process_number, inner.operations)
    }
}

impl Inner {
    fn used(&self) -> u64 {
        self.files.values().map(|file| file.seen.len() as u64).sum()
    }

    /// Counts an operation, and fails it if a fault is due.
    fn operate(&mut self, file: &SimFile) -> io::Result<&mut Content> {
        if file.process_number != self.process_number {
            return Err(io::Error::other("the process that held this file is dead"));
        }
        self.operations += 1;
        if let Some(fault) = self.fault.filter(|fault| self.operations >= fault.at) {
            match fault.what {
                FaultKind::PowerCut => return Err(io::Error::other("the power is off")),
                FaultKind::Io => {
                    self.fault = None;
                    return Err(io::Error::from_raw_os_error(EIO));
                }
            }
        }
        self.files.get_mut(file.name).ok_or_else(|| io::Error::other("no such file"))
    }

    fn check_room(&self, growth: u64) -> io::Result<()> {
        match self.capacity {
            Some(capacity) if growth > 0 && self.used() + growth > capacity => {
                Err(io::Error::from_raw_os_error(ENOSPC))
            }
            _ => Ok(()),
        }
    }
}

impl Content {
    fn write(bytes: &mut Vec<u8>, offset: usize, data: &[u8]) {
        let end = offset + data.len();
        if bytes.len() < end {
            bytes.resize(end, 0);
        }
        bytes[offset..end].copy_from_slice(data);
    }

    fn lose_unsynced(&mut self, rng: &mut SeededRng) {
        // Besides a random choice for each change, all may be lost or all kept.
        let outcome = rng.below(4);
        for change in self.unsynced.drain(..) {
            let written = match outcome {
                0 => 0,
                1 => 1,
                _ => rng.below(3),
            };
            match (change, written) {
                (_, 0) => {}
                (Change::Length(length), _) => self.durable.resize(length, 0),
                (Change::Write { offset, bytes }, 1) => {
                    Content::write(&mut self.durable, offset, &bytes);
                }
                (Change::Write { offset, bytes }, _) => {
                    write_partially(&mut self.durable, offset, &bytes, rng);
                }
            }
        }
        self.seen = self.durable.clone();
    }
}

/// Writes each sector or omits it. Sectors count from the start of the disk, not of the write.
fn write_partially(durable: &mut Vec<u8>, offset: usize, bytes: &[u8], rng: &mut SeededRng) {
    let mut from = offset;
    let end = offset + bytes.len();
    while from < end {
        let to = end.min((from / SECTOR_BYTES + 1) * SECTOR_BYTES);
        if rng.once_in(2) {
            Content::write(durable, from, &bytes[from - offset..to - offset]);
        }
        from = to;
    }
}

/// A file on a simulated disk.
#[derive(Debug)]
pub struct SimFile {
    disk: SimDisk,
    name: &'static str,
    process_number: u64,
}

impl StorageBackend for SimFile {
    fn len(&self) -> Result<u64, BackendError> {
        let mut inner = self.disk.lock();
        Ok(inner.operate(self)?.seen.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let mut inner = self.disk.lock();
        let seen = &inner.operate(self)?.seen;
        let from = place(offset)?;
        let bytes = from
            .checked_add(out.len())
            .and_then(|to| seen.get(from..to))
            .ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?;
        out.copy_from_slice(bytes);
        Ok(())
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        let mut inner = self.disk.lock();
        let length = place(length)?;
        let before = inner.operate(self)?.seen.len();
        inner.check_room(length.saturating_sub(before) as u64)?;
        if let Some(content) = inner.files.get_mut(self.name) {
            content.seen.resize(length, 0);
            content.unsynced.push(Change::Length(length));
        }
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let mut inner = self.disk.lock();
        let content = inner.operate(self)?;
        content.unsynced.clear();
        content.durable.clone_from(&content.seen);
        inner.syncs += 1;
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut inner = self.disk.lock();
        let offset = place(offset)?;
        let before = inner.operate(self)?.seen.len();
        inner.check_room((offset + data.len()).saturating_sub(before) as u64)?;
        if let Some(content) = inner.files.get_mut(self.name) {
            Content::write(&mut content.seen, offset, data);
            content.unsynced.push(Change::Write { offset, bytes: data.to_vec() });
        }
        Ok(())
    }
}

fn place(offset: u64) -> io::Result<usize> {
    usize::try_from(offset).map_err(io::Error::other)
}

/// The unit that a disk writes completely or not at all.
const SECTOR_BYTES: usize = 512;
/// Linux's error numbers, so that the messages are the real ones.
const EIO: i32 = 5;
const ENOSPC: i32 = 28;
