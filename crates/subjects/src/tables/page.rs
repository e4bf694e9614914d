//! Pages of a listing, and the cursor of the next one.

use super::{Row, Rows, Span, decode};
use crate::format::Document;
use crate::limits::{PAGE_MAX, ROWS_AT_ONCE, ROWS_READ_MAX};
use crate::store::{StoreError, View};

/// The position in a list: the last key read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cursor(pub(crate) Vec<u8>);

impl Cursor {
    /// Restores a cursor sent by a client.
    pub fn from_bytes(bytes: impl Into<Vec<u8>>) -> Cursor {
        Cursor(bytes.into())
    }

    /// Returns the cursor's bytes, to be sent to a client.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

/// One page of a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page<T> {
    /// The items.
    pub items: Vec<T>,
    /// The start of the next page; `None` at the end.
    pub next: Option<Cursor>,
}

/// Lists the values of `rows`.
pub(crate) fn page_of<K, V: Document>(
    view: &dyn View,
    rows: Rows<K, V>,
    after: Option<&Cursor>,
    limit: usize,
) -> Result<Page<V>, StoreError> {
    page(view, &[rows.span()], after, limit, |row, value| decode(row.table, value).map(Some))
}

/// Reads one page: the rows of `ranges` after `after` for which `pick` returns an item, at most `limit` items
/// from at most [`ROWS_READ_MAX`] rows. The ranges must be in order.
pub(crate) fn page<V, T>(
    view: &dyn View,
    ranges: &[Span<V>],
    after: Option<&Cursor>,
    limit: usize,
    mut pick: impl FnMut(&Row<V>, &[u8]) -> Result<Option<T>, StoreError>,
) -> Result<Page<T>, StoreError> {
    let limit = limit.clamp(1, PAGE_MAX);
    let mut last = after.map(|cursor| cursor.0.clone());
    let mut items = Vec::new();
    let mut read = 0;
    for range in ranges {
        // The cursor belongs to a later range. An invalid cursor beyond all ranges returns no rows.
        if last.as_ref().zip(range.to.as_ref()).is_some_and(|(last, to)| last >= to) {
            continue;
        }

        loop {
            if items.len() == limit || read >= ROWS_READ_MAX {
                return Ok(Page { items, next: last.map(Cursor) });
            }
            let within = last.as_deref().filter(|last| *last >= &range.from[..]);

            let chunk = (limit - items.len()).max(ROWS_AT_ONCE).min(ROWS_READ_MAX - read);
            let rows = range.scan(view, within, chunk)?;
            let ends = rows.len() < chunk;
            for (row, value) in rows {
                if items.len() == limit {
                    return Ok(Page { items, next: last.map(Cursor) });
                }
                read += 1;
                items.extend(pick(&row, &value)?);
                last = Some(row.key.into_owned());
            }
            if ends {
                break;
            }
        }
    }
    Ok(Page { items, next: None })
}
