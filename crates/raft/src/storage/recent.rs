//! The newest rows of the state, in memory on top of the file.
//!
//! A commit of redb copies every page that it touches, and most entries touch the same pages. So entries are applied
//! here, and reach the file a few hundred at a time. The log has all of them, as it has for a commit without fsync.
//!
//! Each key keeps its values by version, and a view reads those up to its own.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use certus_ca::store::{Row, Store, StoreError, Table, View, count_below, first_writes, scan_below};
use parking_lot::RwLock;

use super::StorageError;
use super::tables::{FileView, MetaRow, Pending, TABLES, number};

/// The values of one key with their versions, oldest first; `None` is a deletion.
#[derive(Clone, Default)]
struct History(Vec<(u64, Option<Vec<u8>>)>);

impl History {
    /// Returns `None` if the key was first written after `version`.
    fn at(&self, version: u64) -> Option<Option<&[u8]>> {
        self.0.iter().rfind(|(since, _)| *since <= version).map(|(_, value)| value.as_deref())
    }

    fn set(&mut self, version: u64, value: Option<&[u8]>) {
        self.0.pop_if(|(since, _)| *since == version);
        self.0.reserve_exact(usize::from(self.0.is_empty()));
        self.0.push((version, value.map(<[u8]>::to_vec)));
    }
}

#[derive(Clone, Default)]
struct Recent {
    tables: [BTreeMap<Vec<u8>, History>; TABLES],
    meta: BTreeMap<MetaRow, History>,
    bytes: usize,
    /// True if a row raises the format of the file.
    raises_format: bool,
}

impl Recent {
    fn discard_after(&mut self, version: u64) {
        for history in self.tables.iter_mut().flat_map(BTreeMap::values_mut).chain(self.meta.values_mut()) {
            history.0.retain(|(since, _)| *since <= version);
        }
    }
}

/// A consistent view of the state.
#[derive(Clone)]
pub struct StateView {
    /// Shared by all views until the file is written again.
    layers: Arc<(Arc<FileView>, RwLock<Recent>)>,
    version: u64,
}

impl StateView {
    pub(super) fn new(file: FileView) -> StateView {
        StateView { layers: Arc::new((Arc::new(file), RwLock::default())), version: 0 }
    }

    fn file(&self) -> &FileView {
        &self.layers.0
    }

    fn recent(&self) -> &RwLock<Recent> {
        &self.layers.1
    }

    /// Reads a metadata row.
    pub(crate) fn meta(&self, row: MetaRow) -> Result<Option<Vec<u8>>, StorageError> {
        if let Some(value) = self.recent().read().meta.get(&row).and_then(|history| history.at(self.version))
        {
            return Ok(value.map(<[u8]>::to_vec));
        }
        self.file().meta(row)
    }

    /// Returns one more than the index of the last applied entry.
    pub fn applied_next(&self) -> Result<u64, StorageError> {
        number(&self.file().name, MetaRow::AppliedNext, self.meta(MetaRow::AppliedNext)?)
    }

    /// Returns one more than the index of the last entry covered by a received snapshot; 0 if there is none.
    pub(crate) fn installed_next(&self) -> Result<u64, StorageError> {
        number(&self.file().name, MetaRow::InstalledNext, self.meta(MetaRow::InstalledNext)?)
    }

    /// Returns the last applied time in Unix seconds; `i64::MIN` for an empty state.
    pub fn at(&self) -> Result<i64, StorageError> {
        match self.meta(MetaRow::At)? {
            None => Ok(i64::MIN),
            bytes => number(&self.file().name, MetaRow::At, bytes).map(u64::cast_signed),
        }
    }

    /// Returns true if writing the file would raise its format.
    pub(super) fn raises_format(&self) -> bool {
        self.recent().read().raises_format
    }

    /// Returns the bytes that were written since the file was.
    pub(super) fn recent_bytes(&self) -> usize {
        self.recent().read().bytes
    }

    /// Writes the rows in memory to a transaction of the file.
    pub(super) fn copy_to(&self, pending: &mut Pending<'_>) -> Result<(), StorageError> {
        let recent = self.recent().read();
        for table in Table::ALL {
            pending.write_all(table, self.written(&recent, table, Bound::Unbounded))?;
        }
        for (row, history) in &recent.meta {
            if let Some(Some(bytes)) = history.at(self.version) {
                pending.put_meta(*row, bytes)?;
            }
        }
        Ok(())
    }

    /// Returns the view after `change`, whose writes are discarded if it fails. Call this on the newest view only, and
    /// from one thread at a time.
    pub(super) fn changed<T, E>(
        self,
        change: impl FnOnce(&mut Applying) -> Result<T, E>,
    ) -> Result<(StateView, T), E> {
        let version = self.version + 1;
        let mut next = Applying { view: StateView { version, ..self } };
        let out = change(&mut next).inspect_err(|_| next.view.recent().write().discard_after(version - 1))?;
        Ok((next.view, out))
    }

    /// Returns a copy of this view with the writes of `change`, which no other view sees.
    pub(crate) fn forked<E>(
        &self,
        change: impl FnOnce(&mut Applying) -> Result<(), E>,
    ) -> Result<StateView, E> {
        let mut recent = self.recent().read().clone();
        recent.discard_after(self.version);
        let layers = Arc::new((self.layers.0.clone(), RwLock::new(recent)));
        Ok(StateView { layers, version: self.version }.changed(change)?.0)
    }

    fn written<'r>(
        &self,
        recent: &'r Recent,
        table: Table,
        from: Bound<&[u8]>,
    ) -> impl Iterator<Item = (&'r [u8], Option<&'r [u8]>)> {
        let rows = recent.tables[table as usize].range::<[u8], _>((from, Bound::Unbounded));
        rows.filter_map(|(key, history)| Some((&key[..], history.at(self.version)?)))
    }
}

impl std::fmt::Debug for StateView {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "StateView({}, version {})", self.file().name, self.version)
    }
}

impl View for StateView {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        if let Some(value) =
            self.recent().read().tables[table as usize].get(key).and_then(|history| history.at(self.version))
        {
            return Ok(value.map(<[u8]>::to_vec));
        }
        self.file().get(table, key)
    }

    fn scan(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, StoreError> {
        // The guard is dropped before the file is read, so that a slow disk does not hold up the writer.
        let is_within = |key: &[u8]| RangeBounds::<[u8]>::contains(&(Bound::Unbounded, to), key);
        let written = first_writes(
            self.written(&self.recent().read(), table, from).take_while(|(key, _)| is_within(key)),
            limit,
        );
        scan_below(self.file(), written, table, (from, to), limit)
    }

    fn rows(&self, table: Table) -> Result<u64, StoreError> {
        count_below(self.file(), self.written(&self.recent().read(), table, Bound::Unbounded), table)
    }
}

/// The state while entries are applied. No other view sees its writes yet.
pub(crate) struct Applying {
    pub(crate) view: StateView,
}

impl Applying {
    /// Writes a metadata row.
    pub(crate) fn put_meta(&mut self, row: MetaRow, bytes: &[u8]) {
        let mut recent = self.view.recent().write();
        recent.bytes += bytes.len();
        recent.meta.entry(row).or_default().set(self.view.version, Some(bytes));
    }

    fn write(&mut self, table: Table, key: &[u8], value: Option<&[u8]>) {
        let mut recent = self.view.recent().write();
        recent.bytes += key.len() + value.map_or(0, <[u8]>::len);
        recent.raises_format |=
            value.is_some_and(|value| certus_ca::store_format(table, key, value).is_some());
        recent.tables[table as usize].entry(key.to_vec()).or_default().set(self.view.version, value);
    }
}

impl View for Applying {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.view.get(table, key)
    }

    fn scan(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, StoreError> {
        self.view.scan(table, from, to, limit)
    }

    fn rows(&self, table: Table) -> Result<u64, StoreError> {
        self.view.rows(table)
    }
}

impl Store for Applying {
    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.write(table, key, Some(value));
        Ok(())
    }

    fn delete(&mut self, table: Table, key: &[u8]) -> Result<(), StoreError> {
        self.write(table, key, None);
        Ok(())
    }
}
