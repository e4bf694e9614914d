//! The replicated tables in redb: implements `View` and `Store` of [`ca::store`](certus_ca::store).
//!
//! Some metadata rows of the replica (last applied entry, membership, last time) are written in the same
//! transaction as the effects they describe.

use std::cell::OnceCell;
use std::ops::Bound;
use std::sync::{Arc, OnceLock};

use certus_ca::store::{Row, Store, StoreError, Table, View};
use redb::{
    ReadOnlyTable, ReadTransaction, ReadableTable, ReadableTableMetadata, TableDefinition, WriteTransaction,
};

use super::open::raise_format;
use super::{StorageError, failed};

/// A consistent view of the file.
pub(super) struct FileView {
    txn: ReadTransaction,
    pub(super) name: Arc<str>,
    open: [OnceLock<ReadOnlyTable<&'static [u8], &'static [u8]>>; TABLES],
}

impl FileView {
    pub(super) fn new(txn: ReadTransaction, file: Arc<str>) -> FileView {
        FileView { txn, name: file, open: [const { OnceLock::new() }; TABLES] }
    }

    /// Reads a metadata row.
    pub(crate) fn meta(&self, row: MetaRow) -> Result<Option<Vec<u8>>, StorageError> {
        let read = || -> Result<_, redb::Error> {
            Ok(self.txn.open_table(META)?.get(row.key())?.map(|bytes| bytes.value().to_vec()))
        };
        read().map_err(|error| failed(&self.name, "reading", error))
    }

    fn table(&self, table: Table) -> Result<&ReadOnlyTable<&'static [u8], &'static [u8]>, StoreError> {
        let slot = &self.open[table as usize];
        if let Some(open) = slot.get() {
            return Ok(open);
        }
        let open = self.txn.open_table(definition(table)).map_err(|error| fault(table, error))?;
        Ok(slot.get_or_init(|| open))
    }
}

impl View for FileView {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        get(table, self.table(table)?, key)
    }

    fn scan(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, StoreError> {
        scan(table, self.table(table)?, from, to, limit)
    }

    fn rows(&self, table: Table) -> Result<u64, StoreError> {
        self.table(table)?.len().map_err(|error| fault(table, error))
    }
}

/// The state inside a write transaction.
pub struct Pending<'t> {
    txn: &'t WriteTransaction,
    file: &'t Arc<str>,
    open: [OnceCell<redb::Table<'t, &'static [u8], &'static [u8]>>; TABLES],
    meta: OnceCell<redb::Table<'t, &'static str, &'static [u8]>>,
}

impl<'t> Pending<'t> {
    pub(super) fn new(txn: &'t WriteTransaction, file: &'t Arc<str>) -> Pending<'t> {
        Pending { txn, file, open: [const { OnceCell::new() }; TABLES], meta: OnceCell::new() }
    }

    fn meta_table(&self) -> Result<&redb::Table<'t, &'static str, &'static [u8]>, redb::Error> {
        if let Some(open) = self.meta.get() {
            return Ok(open);
        }
        let open = self.txn.open_table(META)?;
        Ok(self.meta.get_or_init(|| open))
    }

    /// Reads a metadata row.
    pub(crate) fn meta(&self, row: MetaRow) -> Result<Option<Vec<u8>>, StorageError> {
        let read = || -> Result<_, redb::Error> {
            let value = self.meta_table()?.get(row.key())?;
            Ok(value.map(|bytes| bytes.value().to_vec()))
        };
        read().map_err(|error| failed(self.file, "reading", error))
    }

    /// Writes a metadata row.
    pub fn put_meta(&mut self, row: MetaRow, bytes: &[u8]) -> Result<(), StorageError> {
        let mut write = || -> Result<_, redb::Error> {
            self.meta_table()?;
            if let Some(table) = self.meta.get_mut() {
                table.insert(row.key(), bytes)?;
            }
            Ok(())
        };
        write().map_err(|error| failed(self.file, "writing to", error))
    }

    /// Returns one more than the index of the last applied entry.
    pub(crate) fn applied_next(&self) -> Result<u64, StorageError> {
        number(self.file, MetaRow::AppliedNext, self.meta(MetaRow::AppliedNext)?)
    }

    /// Puts rows, and deletes those without a value.
    pub(super) fn write_all<'r>(
        &mut self,
        table: Table,
        rows: impl Iterator<Item = (&'r [u8], Option<&'r [u8]>)>,
    ) -> Result<(), StorageError> {
        let mut rows = rows.peekable();
        if rows.peek().is_none() {
            return Ok(());
        }
        self.open[table as usize] = OnceCell::new();
        let write = || -> Result<_, redb::Error> {
            let mut open = self.txn.open_table(definition(table))?;
            for (key, value) in rows {
                match value {
                    Some(value) => {
                        raise_format(self.txn, table, key, value)?;
                        open.insert(key, value)?
                    }
                    None => open.remove(key)?,
                };
            }
            Ok(())
        };
        write().map_err(|error| failed(self.file, "writing to", error))
    }

    /// Removes every row of every replicated table, before a snapshot replaces them.
    pub(crate) fn clear(&mut self) -> Result<(), StorageError> {
        for table in Table::ALL {
            self.open[table as usize] = OnceCell::new();
            let clear = || -> Result<_, redb::Error> {
                self.txn.delete_table(definition(table))?;
                self.txn.open_table(definition(table))?;
                Ok(())
            };
            clear().map_err(|error| failed(self.file, "clearing", error))?;
        }
        Ok(())
    }

    fn table(&self, table: Table) -> Result<&redb::Table<'t, &'static [u8], &'static [u8]>, StoreError> {
        let slot = &self.open[table as usize];
        if let Some(open) = slot.get() {
            return Ok(open);
        }
        let open = self.txn.open_table(definition(table)).map_err(|error| fault(table, error))?;
        Ok(slot.get_or_init(|| open))
    }

    fn table_mut(
        &mut self,
        table: Table,
    ) -> Result<&mut redb::Table<'t, &'static [u8], &'static [u8]>, StoreError> {
        self.table(table)?;
        self.open[table as usize]
            .get_mut()
            .ok_or_else(|| StoreError { table, what: "could not be opened for writing".to_owned() })
    }
}

impl View for Pending<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        get(table, self.table(table)?, key)
    }

    fn scan(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, StoreError> {
        scan(table, self.table(table)?, from, to, limit)
    }

    fn rows(&self, table: Table) -> Result<u64, StoreError> {
        self.table(table)?.len().map_err(|error| fault(table, error))
    }
}

impl Store for Pending<'_> {
    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        raise_format(self.txn, table, key, value).map_err(|error| fault(table, error))?;
        self.table_mut(table)?.insert(key, value).map(drop).map_err(|error| fault(table, error))
    }

    fn delete(&mut self, table: Table, key: &[u8]) -> Result<(), StoreError> {
        self.table_mut(table)?.remove(key).map(drop).map_err(|error| fault(table, error))
    }
}

/// A metadata row of the replica, outside the replicated tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MetaRow {
    /// One more than the index of the last applied entry.
    AppliedNext,
    /// The log id of the last applied entry.
    Applied,
    /// The last applied membership.
    Membership,
    /// The last applied time.
    At,
    /// The value of `AppliedNext` at the last barrier.
    Barrier,
    /// One more than the index of the last entry covered by a received snapshot. Older versions ignore this
    /// row.
    InstalledNext,
}

impl MetaRow {
    fn key(self) -> &'static str {
        match self {
            MetaRow::AppliedNext => "applied_next",
            MetaRow::Applied => "applied",
            MetaRow::Membership => "membership",
            MetaRow::At => "at",
            MetaRow::Barrier => "barrier",
            MetaRow::InstalledNext => "installed_next",
        }
    }
}

/// Creates the tables of an empty state.
pub(super) fn create_tables(txn: &WriteTransaction) -> Result<(), redb::Error> {
    txn.open_table(META)?;
    for table in Table::ALL {
        txn.open_table(definition(table))?;
    }
    Ok(())
}

fn get(
    name: Table,
    table: &impl ReadableTable<&'static [u8], &'static [u8]>,
    key: &[u8],
) -> Result<Option<Vec<u8>>, StoreError> {
    let value = table.get(key).map_err(|error| fault(name, error))?;
    Ok(value.map(|bytes| bytes.value().to_vec()))
}

fn scan(
    name: Table,
    table: &impl ReadableTable<&'static [u8], &'static [u8]>,
    from: Bound<&[u8]>,
    to: Bound<&[u8]>,
    limit: usize,
) -> Result<Vec<Row>, StoreError> {
    let rows = table.range((from, to)).map_err(|error| fault(name, error))?;
    rows.take(limit)
        .map(|row| {
            let (key, value) = row.map_err(|error| fault(name, error))?;
            Ok((key.value().to_vec(), value.value().to_vec()))
        })
        .collect()
}

pub(super) fn number(file: &Arc<str>, row: MetaRow, bytes: Option<Vec<u8>>) -> Result<u64, StorageError> {
    let Some(bytes) = bytes else { return Ok(0) };
    let array = <[u8; 8]>::try_from(bytes.as_slice()).map_err(|_| StorageError::Damaged {
        file: file.clone(),
        what: format!("{} has {} bytes, expected 8", row.key(), bytes.len()),
    })?;
    Ok(u64::from_be_bytes(array))
}

fn fault(table: Table, error: impl std::fmt::Display) -> StoreError {
    StoreError { table, what: error.to_string() }
}

fn definition(table: Table) -> TableDefinition<'static, &'static [u8], &'static [u8]> {
    TableDefinition::new(table.name())
}

pub(super) const TABLES: usize = Table::ALL.len();
const META: TableDefinition<'static, &'static str, &'static [u8]> = TableDefinition::new("replica");
