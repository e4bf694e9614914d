//! The tables as they would be after some writes, which change nothing below.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};

use super::{Row, Span};
use crate::format::Document;
use crate::store::{StoreError, Table, View, count_below, first_writes, scan_below};

/// A view with writes on top.
pub struct Overlay<'a> {
    below: &'a dyn View,
    /// `None` for a deleted row.
    written: BTreeMap<(Table, Vec<u8>), Option<Vec<u8>>>,
}

impl<'a> Overlay<'a> {
    pub fn new(below: &'a dyn View) -> Overlay<'a> {
        Overlay { below, written: BTreeMap::new() }
    }

    pub fn write(&mut self, writes: Vec<Write>) {
        self.written.extend(writes.into_iter().map(|write| match write {
            Write::Put { table, key, value } => ((table, key), Some(value)),
            Write::Delete { table, key } => ((table, key), None),
        }));
    }

    pub(crate) fn put<V: Document>(&mut self, row: Row<V>, value: &V) {
        self.written.insert((row.table, row.key.into_owned()), Some(value.encode()));
    }

    pub(crate) fn mark(&mut self, row: Row<()>) {
        self.written.insert((row.table, row.key.into_owned()), Some(Vec::new()));
    }

    pub(crate) fn into_writes(self) -> Vec<Write> {
        let write = |((table, key), value)| match value {
            Some(value) => Write::Put { table, key, value },
            None => Write::Delete { table, key },
        };
        self.written.into_iter().map(write).collect()
    }

    /// Returns the rows of `span` that were written, with their encoded values; `None` for a deleted row.
    pub fn written<V>(&self, span: Span<V>) -> impl Iterator<Item = (Row<V>, Option<&[u8]>)> {
        let to = span.to.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let rows = Vec::from_iter(self.within(span.table, Bound::Included(&span.from), to));
        rows.into_iter().map(move |(key, value)| (span.row(key.to_vec()), value))
    }

    pub fn has_written<V>(&self, span: Span<V>) -> bool {
        self.written(span).next().is_some()
    }

    fn within<'b>(
        &'b self,
        table: Table,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
    ) -> impl Iterator<Item = (&'b [u8], Option<&'b [u8]>)> {
        let start = match from.map(|key| (table, key.to_vec())) {
            Bound::Unbounded => Bound::Included((table, Vec::new())),
            start => start,
        };
        let rows = self.written.range((start, Bound::Unbounded));
        rows.take_while(move |((of, key), _)| {
            *of == table && RangeBounds::<[u8]>::contains(&(Bound::Unbounded, to), &key[..])
        })
        .map(|((_, key), value)| (&key[..], value.as_deref()))
    }
}

impl View for Overlay<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        match self.written.get(&(table, key.to_vec())) {
            Some(value) => Ok(value.clone()),
            None => self.below.get(table, key),
        }
    }

    fn scan(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Vec<crate::store::Row>, StoreError> {
        let written = first_writes(self.within(table, from, to), limit);
        scan_below(self.below, written, table, (from, to), limit)
    }

    fn rows(&self, table: Table) -> Result<u64, StoreError> {
        count_below(self.below, self.within(table, Bound::Unbounded, Bound::Unbounded), table)
    }
}

/// A write to one row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    /// Sets a value.
    Put { table: Table, key: Vec<u8>, value: Vec<u8> },
    /// Removes a row.
    Delete { table: Table, key: Vec<u8> },
}
