//! Ordered tables of bytes: the interface between the rules and the storage.
//!
//! Implemented by [`MemStore`] here and on redb in `certus-raft`. A [`StoreError`] means a damaged store and is never
//! sent to a client: the replica stops.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Bound;

/// A table of the cluster's state. Keys are ordered bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Table {
    /// Cluster name, settings, counters, the format number, the adopted CA, services.
    Meta,
    /// Root certificates, with their state and sealed key.
    Roots,
    /// Issuers by the SHA-256 of their public key.
    Issuers,
    /// Nodes by identity.
    Nodes,
    /// Certificates by issuer and serial.
    Certs,
    /// Index: (not_after, issuer, serial).
    ByExpiry,
    /// Index: (node, issued_at, issuer, serial).
    ByNode,
    /// Index: (token, public key hash) to the certificate issued for it.
    ByKey,
    /// Index: (renew_by, node), the renewal deadlines.
    Due,
    /// Tokens by their public id.
    Tokens,
    /// Revocations by issuer and serial.
    Revoked,
    /// Changes by revision, for watchers.
    Changes,
    /// Audit records, hash-chained, by number.
    Audit,
    /// Managers by their number.
    Managers,
}

impl Table {
    /// Every table, in a fixed order for snapshots and state hashes.
    pub const ALL: [Table; 14] = [
        Table::Meta,
        Table::Roots,
        Table::Issuers,
        Table::Nodes,
        Table::Certs,
        Table::ByExpiry,
        Table::ByNode,
        Table::ByKey,
        Table::Due,
        Table::Tokens,
        Table::Revoked,
        Table::Changes,
        Table::Audit,
        Table::Managers,
    ];

    /// Returns the table's name on disk. Part of the persisted format: never renamed.
    pub const fn name(self) -> &'static str {
        match self {
            Table::Meta => "meta",
            Table::Roots => "roots",
            Table::Issuers => "issuers",
            Table::Nodes => "nodes",
            Table::Certs => "certs",
            Table::ByExpiry => "by_expiry",
            Table::ByNode => "by_node",
            Table::ByKey => "by_key",
            Table::Due => "due",
            Table::Tokens => "tokens",
            Table::Revoked => "revoked",
            Table::Changes => "changes",
            Table::Audit => "audit",
            Table::Managers => "managers",
        }
    }
}

/// A key and its value.
pub type Row = (Vec<u8>, Vec<u8>);

/// A consistent view of the tables.
pub trait View {
    /// Returns the value of `key`, if it exists.
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError>;

    /// Returns the first rows of `from..to` in key order, at most `limit`.
    fn scan(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, StoreError>;

    /// Returns the number of rows of `table`, without reading them.
    fn rows(&self, table: Table) -> Result<u64, StoreError>;
}

/// A writable [`View`].
pub trait Store: View {
    /// Sets the value of `key`.
    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), StoreError>;

    /// Removes `key` if it exists.
    fn delete(&mut self, table: Table, key: &[u8]) -> Result<(), StoreError>;
}

/// Writes on top of a view, in key order; `None` is a deletion.
pub type Writes = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// The store failed or contains invalid data: the replica stops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreError {
    /// The affected table.
    pub table: Table,
    /// The cause, for the operator.
    pub what: String,
}

impl fmt::Display for StoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "table {}: {}", self.table.name(), self.what)
    }
}

impl std::error::Error for StoreError {}

/// Tables in memory, for tests and simulation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemStore {
    rows: BTreeMap<(Table, Vec<u8>), Vec<u8>>,
}

impl View for MemStore {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.rows.get(&(table, key.to_vec())).cloned())
    }

    fn scan(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, StoreError> {
        let after_from = |key: &[u8]| match from {
            Bound::Included(from) => key >= from,
            Bound::Excluded(from) => key > from,
            Bound::Unbounded => true,
        };
        let before_to = |key: &[u8]| match to {
            Bound::Included(to) => key <= to,
            Bound::Excluded(to) => key < to,
            Bound::Unbounded => true,
        };
        let start = match from {
            Bound::Included(from) | Bound::Excluded(from) => (table, from.to_vec()),
            Bound::Unbounded => (table, Vec::new()),
        };
        Ok(self
            .rows
            .range(start..)
            .take_while(|((row_table, key), _)| *row_table == table && before_to(key))
            .filter(|((_, key), _)| after_from(key))
            .take(limit)
            .map(|((_, key), value)| (key.clone(), value.clone()))
            .collect())
    }

    fn rows(&self, table: Table) -> Result<u64, StoreError> {
        let of_it = self.rows.range((table, Vec::new())..).take_while(|((one, _), _)| *one == table);
        Ok(of_it.count() as u64)
    }
}

impl Store for MemStore {
    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.rows.insert((table, key.to_vec()), value.to_vec());
        Ok(())
    }

    fn delete(&mut self, table: Table, key: &[u8]) -> Result<(), StoreError> {
        self.rows.remove(&(table, key.to_vec()));
        Ok(())
    }
}

/// Copies those of the ordered writes in a range that can affect its first `limit` rows.
pub fn first_writes<'a>(writes: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>, limit: usize) -> Writes {
    let mut rows = 0;
    let first = writes.take_while(|(_, value)| {
        rows += usize::from(value.is_some());
        rows <= limit
    });
    first.map(|(key, value)| (key.to_vec(), value.map(<[u8]>::to_vec))).collect()
}

/// Scans `below` as it would be after the [`first_writes`] of the range.
pub fn scan_below(
    below: &dyn View,
    writes: Writes,
    table: Table,
    (from, to): (Bound<&[u8]>, Bound<&[u8]>),
    limit: usize,
) -> Result<Vec<Row>, StoreError> {
    let deleted = writes.iter().filter(|(_, value)| value.is_none()).count();
    let stored = below.scan(table, from, to, limit.saturating_add(deleted))?;
    if writes.is_empty() {
        return Ok(stored);
    }
    let mut rows: BTreeMap<_, _> = stored.into_iter().collect();
    for (key, value) in writes {
        match value {
            Some(value) => rows.insert(key, value),
            None => rows.remove(&key),
        };
    }
    Ok(rows.into_iter().take(limit).collect())
}

/// Counts the rows of `below` as they would be after `writes`, one for each key.
pub fn count_below<'a>(
    below: &dyn View,
    mut writes: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    table: Table,
) -> Result<u64, StoreError> {
    writes.try_fold(below.rows(table)?, |count, (key, value)| {
        Ok(count + u64::from(value.is_some()) - u64::from(below.get(table, key)?.is_some()))
    })
}
