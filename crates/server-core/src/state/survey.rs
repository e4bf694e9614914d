//! Reuses an answer that took a pass over many records, so that a large cluster need not repeat the pass for each caller.

use std::cell::Cell;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Instant;

use certus_ca::store::{Row, StoreError, Table, View};
use parking_lot::Mutex;

/// An answer that takes up to this many lookups is never reused.
const ALWAYS_CURRENT: usize = 5_000;
/// A larger pass is reused for this many times its duration, so its callers take at most 1 % of a core.
const REUSED_FOR_PASSES: u32 = 100;

/// The last large pass for one question. The answer can be outdated, so it is only for display.
pub struct Survey<K, T>(Mutex<Option<Pass<K, T>>>);

struct Pass<K, T> {
    key: K,
    answer: Arc<T>,
    until: Instant,
}

impl<K: PartialEq, T> Survey<K, T> {
    /// Returns the answer of `read`, or a recent one that had the same `key`. Waits for a pass that is under way.
    pub fn get(
        &self,
        view: &dyn View,
        key: K,
        read: impl FnOnce(&dyn View) -> Result<T, StoreError>,
    ) -> Result<Arc<T>, StoreError> {
        let mut last = self.0.lock();
        if let Some(pass) = last.as_ref().filter(|pass| pass.key == key && Instant::now() < pass.until) {
            return Ok(pass.answer.clone());
        }
        let (begin, counted) = (Instant::now(), Counted { view, lookups: Cell::new(0) });
        let answer = Arc::new(read(&counted)?);
        let until = begin + begin.elapsed() * REUSED_FOR_PASSES;
        *last = (counted.lookups.get() > ALWAYS_CURRENT).then(|| Pass { key, answer: answer.clone(), until });
        Ok(answer)
    }
}

impl<K, T> Default for Survey<K, T> {
    fn default() -> Self {
        Survey(Mutex::default())
    }
}

/// A view that counts its lookups.
struct Counted<'a> {
    view: &'a dyn View,
    lookups: Cell<usize>,
}

impl View for Counted<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.lookups.update(|count| count + 1);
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use certus_ca::store::MemStore;

    use super::*;

    #[test]
    fn only_a_large_pass_is_reused_and_only_for_its_key_and_time() {
        let (survey, store) = (Survey::default(), MemStore::default());
        let ask = |key, lookups, answer| {
            let read = |view: &dyn View| {
                (0..lookups).try_for_each(|_| view.get(Table::Meta, b"").map(drop))?;
                Ok(answer)
            };
            *survey.get(&store, key, read).unwrap()
        };
        let reuse_until = |until| survey.0.lock().as_mut().unwrap().until = until;
        let later = Instant::now() + Duration::from_hours(1);

        assert_eq!([ask('a', ALWAYS_CURRENT, 1), ask('a', ALWAYS_CURRENT + 1, 2)], [1, 2]);
        reuse_until(later);
        assert_eq!([ask('a', 0, 3), ask('b', ALWAYS_CURRENT + 1, 4)], [2, 4]);
        reuse_until(Instant::now());
        assert_eq!([ask('b', 0, 5), ask('b', 0, 6)], [5, 6]);
    }
}
