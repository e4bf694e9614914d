//! The Raft log on disk: entries by index, and some metadata.
//!
//! Every change is on disk when the call returns.

use std::ops::RangeBounds;

use redb::{Durability, ReadableDatabase, ReadableTable, TableDefinition, WriteTransaction};

use super::{Slot, Storage, StorageError};

/// The log's metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LogMeta {
    /// The last vote.
    Vote,
    /// The log id of the last purged entry.
    Purged,
    /// The last position known to be committed; it may be outdated.
    Committed,
}

impl LogMeta {
    fn name(self) -> &'static str {
        match self {
            LogMeta::Vote => "vote",
            LogMeta::Purged => "purged",
            LogMeta::Committed => "committed",
        }
    }
}

impl Storage {
    /// Appends entries and, in the same transaction, the committed position.
    pub(crate) fn append(
        &self,
        entries: impl IntoIterator<Item = (u64, Vec<u8>)>,
        committed: Option<&[u8]>,
    ) -> Result<(), StorageError> {
        write(&self.log, "appending to", |txn| {
            let mut table = txn.open_table(ENTRIES)?;
            for (index, bytes) in entries {
                table.insert(index, bytes.as_slice())?;
            }
            if let Some(committed) = committed {
                txn.open_table(META)?.insert(LogMeta::Committed.name(), committed)?;
            }
            Ok(())
        })
    }

    /// Returns the entries in a range of indexes, in order.
    pub(crate) fn entries(&self, range: impl RangeBounds<u64>) -> Result<Vec<(u64, Vec<u8>)>, StorageError> {
        read(&self.log, |txn| {
            let bounds = (range.start_bound().cloned(), range.end_bound().cloned());
            txn.open_table(ENTRIES)?
                .range(bounds)?
                .map(|row| {
                    let (index, bytes) = row?;
                    Ok((index.value(), bytes.value().to_vec()))
                })
                .collect()
        })
    }

    /// Returns the first entries of a range, about `bytes_max` bytes of them but at least one.
    pub(crate) fn entries_within(
        &self,
        range: impl RangeBounds<u64>,
        bytes_max: usize,
    ) -> Result<Vec<(u64, Vec<u8>)>, StorageError> {
        read(&self.log, |txn| {
            let bounds = (range.start_bound().cloned(), range.end_bound().cloned());
            let mut rows = Vec::new();
            let mut bytes = 0;
            for row in txn.open_table(ENTRIES)?.range(bounds)? {
                let (index, entry) = row?;
                bytes += entry.value().len();
                if bytes > bytes_max && !rows.is_empty() {
                    break;
                }
                rows.push((index.value(), entry.value().to_vec()));
            }
            Ok(rows)
        })
    }

    /// Returns the entry with the highest index.
    pub(crate) fn last_entry(&self) -> Result<Option<(u64, Vec<u8>)>, StorageError> {
        read(&self.log, |txn| {
            let table = txn.open_table(ENTRIES)?;
            let last = table.last()?;
            Ok(last.map(|(index, bytes)| (index.value(), bytes.value().to_vec())))
        })
    }

    /// Reads a metadata value.
    pub(crate) fn log_meta(&self, key: LogMeta) -> Result<Option<Vec<u8>>, StorageError> {
        read(&self.log, |txn| Ok(txn.open_table(META)?.get(key.name())?.map(|bytes| bytes.value().to_vec())))
    }

    /// Writes a metadata value.
    pub(crate) fn set_log_meta(&self, key: LogMeta, bytes: &[u8]) -> Result<(), StorageError> {
        write(&self.log, "writing to", |txn| {
            txn.open_table(META)?.insert(key.name(), bytes)?;
            Ok(())
        })
    }

    /// Removes every entry from `index` on.
    pub(crate) fn truncate(&self, index: u64) -> Result<(), StorageError> {
        write(&self.log, "truncating", |txn| {
            txn.open_table(ENTRIES)?.retain_in(index.., |_, _| false).map_err(redb::Error::from)
        })
    }

    /// Removes every entry up to and including `index`, and records the log id of the last one.
    ///
    /// Makes their effects durable in the state first: a purged entry cannot be replayed.
    pub(crate) fn purge(&self, index: u64, purged: &[u8]) -> Result<(), StorageError> {
        let durable = self.barrier()?;
        if durable < Some(index) {
            let what = format!("cannot purge up to entry {index}: the state is durable up to {durable:?}");
            return Err(self.log_damaged(what));
        }
        write(&self.log, "purging", |txn| {
            txn.open_table(ENTRIES)?.retain_in(..=index, |_, _| false)?;
            txn.open_table(META)?.insert(LogMeta::Purged.name(), purged)?;
            Ok(())
        })
    }
}

/// Creates the tables of an empty log.
pub(super) fn create_tables(txn: &WriteTransaction) -> Result<(), redb::Error> {
    txn.open_table(ENTRIES)?;
    txn.open_table(META)?;
    Ok(())
}

fn write(
    slot: &Slot,
    doing: &'static str,
    change: impl FnOnce(&WriteTransaction) -> Result<(), redb::Error>,
) -> Result<(), StorageError> {
    let failed = |error| slot.failed(doing, error);
    let database = slot.database()?;
    let mut txn = database.begin_write().map_err(|error| failed(error.into()))?;
    txn.set_durability(Durability::Immediate).map_err(|error| failed(error.into()))?;
    change(&txn).map_err(failed)?;
    txn.commit().map_err(|error| failed(error.into()))
}

fn read<T>(
    slot: &Slot,
    query: impl FnOnce(&redb::ReadTransaction) -> Result<T, redb::Error>,
) -> Result<T, StorageError> {
    let failed = |error| slot.failed("reading", error);
    let database = slot.database()?;
    let txn = database.begin_read().map_err(|error| failed(error.into()))?;
    query(&txn).map_err(failed)
}

const ENTRIES: TableDefinition<'static, u64, &'static [u8]> = TableDefinition::new("entries");
/// The first release called the metadata `words`, and its files stay readable.
const META: TableDefinition<'static, &'static str, &'static [u8]> = TableDefinition::new("words");
