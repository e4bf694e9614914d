//! Typed rows. Each kind of row is declared once with `rows`, with its key and its value.

mod hash;
mod key;
mod overlay;
mod page;

use std::borrow::Cow;
use std::marker::PhantomData;
use std::ops::Bound;

use certus_pki::{CertId, Serial, SerialPart, Sha256, UnixTime};

use crate::format::Document;
use crate::limits::CHUNK;
use crate::store::{StoreError, Table, View};

pub use hash::*;
pub use key::*;
pub use overlay::*;
pub use page::*;

/// Declares the rows of a subject.
///
/// - `NAME: Value = "key";` is a single row of [`Table::Meta`].
/// - `NAME[Key, …]: Value = "prefix/";` are the rows of that table with the prefix.
/// - `NAME[Key, …]: Value = Table::Name;` is a whole table.
///
/// An index has the value `()`. The macro also declares `DECLARED`, which is reported as unused until the correction of the
/// cluster's time lists it.
macro_rules! rows {
    ($($(#[$doc:meta])* $name:ident $([$($key:ty),+])? : $value:ty = $($prefix:literal)? $(Table::$table:ident)?;)*) => {
        $($crate::tables::rows!(@one $(#[$doc])* $name $([$($key),+])? $value, $($prefix)? $(Table::$table)?);)*
        pub(crate) const DECLARED: &[fn() -> $crate::tables::Declared] = &[$(|| $name.span().declared()),*];
    };
    (@one $(#[$doc:meta])* $name:ident [$($key:ty),+] $value:ty, $prefix:literal) => {
        $crate::tables::rows!(@rows $(#[$doc])* $name ($($key),+), $value, Meta, $prefix);
    };
    (@one $(#[$doc:meta])* $name:ident [$($key:ty),+] $value:ty, Table::$table:ident) => {
        $crate::tables::rows!(@rows $(#[$doc])* $name ($($key),+), $value, $table, "");
    };
    (@one $(#[$doc:meta])* $name:ident $value:ty, $key:literal) => {
        $(#[$doc])*
        pub const $name: $crate::tables::Row<$value> = $crate::tables::Row::single($key);
    };
    (@rows $(#[$doc:meta])* $name:ident $key:ty, $value:ty, $table:ident, $prefix:literal) => {
        $(#[$doc])*
        #[allow(unused_parens, reason = "a key of one part is no tuple")]
        pub const $name: $crate::tables::Rows<$key, $value> =
            $crate::tables::Rows::new($crate::store::Table::$table, $prefix);
    };
}
pub(crate) use rows;

/// The rows of one kind, with keys of the type `K` and values of the type `V`.
pub struct Rows<K, V> {
    table: Table,
    prefix: &'static str,
    types: PhantomData<fn(K) -> V>,
}

impl<K, V> Rows<K, V> {
    pub(crate) const fn new(table: Table, prefix: &'static str) -> Rows<K, V> {
        Rows { table, prefix, types: PhantomData }
    }

    /// Returns the row with this key.
    pub fn at(&self, key: impl Key<Of = K>) -> Row<V> {
        self.raw(key)
    }

    /// Returns the row whose key has the same encoding as `key`, such as the [`Row::suffix`] of an index.
    pub(crate) fn raw(&self, key: impl Key) -> Row<V> {
        let key = Cow::Owned((self.prefix, key).encode());
        Row { table: self.table, key, prefix_len: self.prefix.len(), value: PhantomData }
    }

    /// Returns the key after the prefix, if the row is of this kind.
    pub(crate) fn suffix_of<'a>(&self, table: Table, key: &'a [u8]) -> Option<&'a [u8]> {
        key.strip_prefix(self.prefix.as_bytes()).filter(|_| table == self.table)
    }

    /// Returns all these rows.
    pub fn span(&self) -> Span<V> {
        self.under("")
    }

    /// Returns the rows whose keys begin with `start`.
    pub(crate) fn under(&self, start: impl Key) -> Span<V> {
        let from = (self.prefix, start).encode();
        Span {
            table: self.table,
            to: after_prefix(&from),
            common_len: from.len(),
            prefix_len: self.prefix.len(),
            from,
            value: PhantomData,
        }
    }
}

impl<V> Rows<CertId, V> {
    /// Returns the rows of an issuer whose serial matches `part`. Only its first digits narrow the search: four of them
    /// select one in 65,536.
    pub(crate) fn like(
        &self,
        view: &dyn View,
        issuer: &Sha256,
        part: &SerialPart,
    ) -> impl Iterator<Item = Result<Row<V>, StoreError>> {
        let digits = &part.begins;
        // Serials are written without leading zeros, so any length can match.
        let spans =
            (digits.len().next_multiple_of(2)..=2 * Serial::BYTES_MAX).step_by(2).filter_map(move |width| {
                let edges = [format!("{digits:0<width$}"), format!("{digits:f<width$}")];
                let [from, to] = edges.map(|edge| edge.parse::<Serial>().ok());
                Some(self.under(issuer).since(from?).before(Nul(to?)))
            });
        let is_other = |row: &Row<V>| row.cert().is_ok_and(|cert| !part.is_of(&cert.serial));
        spans.flat_map(move |span| span.keys(view)).filter(move |row| !row.as_ref().is_ok_and(is_other))
    }
}

/// One row with a value of the type `V`. It need not exist.
pub struct Row<V> {
    pub table: Table,
    pub key: Cow<'static, [u8]>,
    prefix_len: usize,
    value: PhantomData<fn() -> V>,
}

impl<V> Row<V> {
    pub(crate) const fn single(key: &'static str) -> Row<V> {
        Row {
            table: Table::Meta,
            key: Cow::Borrowed(key.as_bytes()),
            prefix_len: key.len(),
            value: PhantomData,
        }
    }

    pub fn exists(&self, view: &dyn View) -> Result<bool, StoreError> {
        Ok(view.get(self.table, &self.key)?.is_some())
    }

    pub(crate) fn is(&self, table: Table, key: &[u8]) -> bool {
        self.table == table && *self.key == *key
    }

    /// Returns the key without the prefix of its kind.
    pub fn suffix(&self) -> &[u8] {
        &self.key[self.prefix_len..]
    }

    /// Decodes the certificate at the end of the key.
    pub(crate) fn cert(&self) -> Result<CertId, StoreError> {
        let broken = || StoreError { table: self.table, what: "a key is too short".to_owned() };
        let (rest, serial) = self.key.split_last_chunk::<{ Serial::BYTES_MAX }>().ok_or_else(broken)?;
        let issuer = Sha256::from_bytes(*rest.last_chunk().ok_or_else(broken)?);
        Ok(CertId { issuer, serial: Serial::from_be_bytes(serial).ok_or_else(broken)? })
    }

    /// Returns the span of this row alone.
    pub fn span(&self) -> Span<V> {
        let (from, to) = (self.key.to_vec(), Some([&self.key[..], &[0]].concat()));
        let Row { table, prefix_len, value, .. } = *self;
        Span { table, common_len: from.len(), from, to, prefix_len, value }
    }
}

impl<V: Document> Row<V> {
    pub fn get(&self, view: &dyn View) -> Result<Option<V>, StoreError> {
        view.get(self.table, &self.key)?.map(|bytes| decode(self.table, &bytes)).transpose()
    }

    /// Reads a value that must exist because another row refers to it.
    pub fn required(&self, view: &dyn View) -> Result<V, StoreError> {
        let what = "a row that another one refers to is missing";
        self.get(view)?.ok_or_else(|| StoreError { table: self.table, what: what.to_owned() })
    }
}

/// An index can have the whole key of another row in its own.
impl<V> Key for Row<V> {
    type Of = Row<V>;

    fn push(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.key);
    }
}

/// A row with its encoded value.
type Encoded<V> = (Row<V>, Vec<u8>);

/// Adjacent rows of one kind, in the order of their keys.
pub struct Span<V> {
    pub(crate) table: Table,
    pub(crate) from: Vec<u8>,
    /// Excluded; `None` for the end of the table.
    pub(crate) to: Option<Vec<u8>>,
    /// The length of the start that all keys share.
    common_len: usize,
    prefix_len: usize,
    value: PhantomData<fn() -> V>,
}

impl<V> Span<V> {
    /// Leaves out the rows whose keys continue with less than `next`.
    pub fn since(self, next: impl Key) -> Span<V> {
        Span { from: (&self.from[..self.common_len], next).encode(), ..self }
    }

    /// Leaves out the rows whose keys continue with `next` or more.
    pub(crate) fn before(self, next: impl Key) -> Span<V> {
        Span { to: Some((&self.from[..self.common_len], next).encode()), ..self }
    }

    /// Applies [`Span::since`] and [`Span::before`] with the limits that are given.
    pub(crate) fn between<K: Key>(self, since: Option<K>, before: Option<K>) -> Span<V> {
        let span = since.into_iter().fold(self, Span::since);
        before.into_iter().fold(span, Span::before)
    }

    /// Reads at most `limit` rows, after the key `last` if there is one.
    pub(crate) fn scan(
        &self,
        view: &dyn View,
        last: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Encoded<V>>, StoreError> {
        let from = last.map_or(Bound::Included(&self.from[..]), Bound::Excluded);
        let rows =
            view.scan(self.table, from, self.to.as_deref().map_or(Bound::Unbounded, Bound::Excluded), limit)?;
        Ok(rows.into_iter().map(|(key, value)| (self.row(key), value)).collect())
    }

    pub(crate) fn row(&self, key: Vec<u8>) -> Row<V> {
        Row { table: self.table, key: Cow::Owned(key), prefix_len: self.prefix_len, value: PhantomData }
    }

    /// Reads the rows with their encoded values, `CHUNK` at a time.
    pub fn encoded(self, view: &dyn View) -> impl Iterator<Item = Result<Encoded<V>, StoreError>> {
        let (mut chunk, mut last, mut has_more) = (Vec::new().into_iter(), None, true);
        std::iter::from_fn(move || {
            if chunk.len() == 0 && std::mem::take(&mut has_more) {
                let rows = match self.scan(view, last.as_deref(), CHUNK) {
                    Ok(rows) => rows,
                    Err(error) => return Some(Err(error)),
                };
                has_more = rows.len() == CHUNK;
                last = rows.last().filter(|_| has_more).map(|(row, _)| row.key.to_vec());
                chunk = rows.into_iter();
            }
            chunk.next().map(Ok)
        })
    }

    pub fn keys(self, view: &dyn View) -> impl Iterator<Item = Result<Row<V>, StoreError>> {
        self.encoded(view).map(|row| Ok(row?.0))
    }

    pub fn is_empty(&self, view: &dyn View) -> Result<bool, StoreError> {
        Ok(self.scan(view, None, 1)?.is_empty())
    }

    pub(crate) fn declared(self) -> Declared
    where
        V: Value,
    {
        let Span { table, from, to, common_len, prefix_len, .. } = self;
        Declared {
            span: Span { table, from, to, common_len, prefix_len, value: PhantomData },
            set_back: V::SET_BACK,
        }
    }
}

impl<V: Document> Span<V> {
    pub(crate) fn rows(self, view: &dyn View) -> impl Iterator<Item = Result<(Row<V>, V), StoreError>> {
        let table = self.table;
        self.encoded(view).map(move |row| row.and_then(|(row, value)| Ok((row, decode(table, &value)?))))
    }

    pub fn values(self, view: &dyn View) -> impl Iterator<Item = Result<V, StoreError>> {
        self.rows(view).map(|row| Ok(row?.1))
    }

    pub fn all(self, view: &dyn View) -> Result<Vec<V>, StoreError> {
        self.values(view).collect()
    }

    /// Returns the values that match.
    pub fn filter(self, view: &dyn View, matches: impl Fn(&V) -> bool) -> Result<Vec<V>, StoreError> {
        self.values(view).filter(|value| value.as_ref().map_or(true, &matches)).collect()
    }

    pub(crate) fn first(&self, view: &dyn View) -> Result<Option<V>, StoreError> {
        self.scan(view, None, 1)?.pop().map(|(_, value)| decode(self.table, &value)).transpose()
    }
}

/// A kind of row without its types.
pub struct Declared {
    pub span: Span<()>,
    /// `None` if the values have no times of events.
    pub set_back: Option<SetBack>,
}

/// Applies [`Document::set_back`] to an encoded value.
type SetBack = fn(Table, &[u8], UnixTime) -> Result<Vec<u8>, StoreError>;

/// The value of a declared row.
pub(crate) trait Value {
    const SET_BACK: Option<SetBack> = None;
}

impl Value for () {}

impl<V: Document> Value for V {
    const SET_BACK: Option<SetBack> = match V::HAS_EVENTS {
        false => None,
        true => Some(|table, bytes, to| {
            let mut value: V = decode(table, bytes)?;
            value.set_back(to);
            Ok(value.encode())
        }),
    };
}

/// Decodes a row's value.
pub fn decode<T: Document>(table: Table, bytes: &[u8]) -> Result<T, StoreError> {
    T::decode(bytes).map_err(|error| StoreError { table, what: error.to_string() })
}

#[cfg(test)]
mod tests;
