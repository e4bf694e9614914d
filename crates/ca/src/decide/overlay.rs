//! The tables as they would be after some writes, which change nothing below.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};

use super::Write;
use crate::store::{Row, StoreError, Table, View, count_below, first_writes, scan_below};

/// A view with writes on top.
pub(crate) struct Overlay<'a> {
    below: &'a dyn View,
    /// `None` for a deleted row.
    written: BTreeMap<(Table, Vec<u8>), Option<Vec<u8>>>,
}

impl<'a> Overlay<'a> {
    pub(crate) fn new(below: &'a dyn View) -> Overlay<'a> {
        Overlay { below, written: BTreeMap::new() }
    }

    pub(crate) fn write(&mut self, writes: Vec<Write>) {
        self.written.extend(writes.into_iter().map(|write| match write {
            Write::Put { table, key, value } => ((table, key), Some(value)),
            Write::Delete { table, key } => ((table, key), None),
        }));
    }

    /// Returns the rows of `table` that were written or deleted, and whose keys begin with `prefix`.
    pub(crate) fn written<'b>(
        &'b self,
        table: Table,
        prefix: &'b [u8],
    ) -> impl Iterator<Item = (&'b [u8], Option<&'b [u8]>)> {
        let rows = self.written.range((table, prefix.to_vec())..);
        let rows = rows.take_while(move |((of, key), _)| *of == table && key.starts_with(prefix));
        rows.map(|((_, key), value)| (&key[..], value.as_deref()))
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
    ) -> Result<Vec<Row>, StoreError> {
        let is_within = |key: &[u8]| RangeBounds::<[u8]>::contains(&(from, to), key);
        let written = first_writes(self.written(table, &[]).filter(|(key, _)| is_within(key)), limit);
        scan_below(self.below, written, table, (from, to), limit)
    }

    fn rows(&self, table: Table) -> Result<u64, StoreError> {
        count_below(self.below, self.written(table, &[]), table)
    }
}
