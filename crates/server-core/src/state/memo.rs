//! Remembers the last results of a function, so that many callers compute each of them once.

use std::sync::Arc;

use parking_lot::Mutex;

/// The values of the last `N` keys. A key must contain everything that its value depends on.
pub(crate) struct Memo<K, V, const N: usize> {
    /// Newest first.
    entries: Mutex<Vec<(K, Arc<V>)>>,
}

impl<K: PartialEq, V, const N: usize> Memo<K, V, N> {
    /// Returns the value of `key`, and computes it if it is not remembered. No lock is held meanwhile, so callers on
    /// several threads may each compute it.
    pub(crate) fn get_or_compute<E>(
        &self,
        key: K,
        compute: impl FnOnce() -> Result<V, E>,
    ) -> Result<Arc<V>, E> {
        if let Some((_, value)) = self.entries.lock().iter().find(|(known, _)| *known == key) {
            return Ok(value.clone());
        }
        let value = Arc::new(compute()?);
        let mut entries = self.entries.lock();
        entries.retain(|(known, _)| *known != key);
        entries.truncate(N - 1);
        entries.insert(0, (key, value.clone()));
        Ok(value)
    }
}

impl<K, V, const N: usize> Default for Memo<K, V, N> {
    fn default() -> Self {
        Memo { entries: Mutex::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn i6_the_last_values_are_remembered_and_errors_are_not() {
        let memo = Memo::<char, u8, 2>::default();
        let get = |key, computed: Result<u8, ()>| memo.get_or_compute(key, || computed).map(|value| *value);
        assert_eq!([get('a', Err(())), get('a', Ok(1)), get('b', Ok(2))], [Err(()), Ok(1), Ok(2)]);
        assert_eq!(
            [get('a', Ok(3)), get('c', Ok(4)), get('b', Ok(5)), get('a', Ok(6))],
            [1, 4, 2, 6].map(Ok)
        );
    }
}
