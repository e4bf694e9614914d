//! Detects a member whose log has lost entries: an older copy of its data was restored.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use crate::types::{LogId, MemberId};

/// The newest entry that each of the other members is known to have had. Clones share their state.
#[derive(Clone, Debug, Default)]
pub(crate) struct KnownEntries(Arc<Mutex<HashMap<MemberId, LogId>>>);

impl KnownEntries {
    /// Records that a member sent or acknowledged `last`.
    pub(super) fn record(&self, member: MemberId, last: Option<LogId>) {
        let Some(last) = last else { return };
        let mut entries = self.entries();
        let entries = entries.entry(member).or_insert(last);
        *entries = last.max(*entries);
    }

    /// Handles a response that the member lacks `entry`. If the member is known to have had `entry`,
    /// returns the newest entry that it had.
    ///
    /// Only entries of the same leader are compared: a member that had a later entry of that leader also had the
    /// earlier entries. Entries of other leaders may have been overwritten by normal replication.
    pub(super) fn missing(&self, member: MemberId, entry: Option<LogId>) -> Option<LogId> {
        let mut entries = self.entries();
        let had = *entries.get(&member)?;
        let went_back =
            entry.is_some_and(|entry| entry.leader_id == had.leader_id && entry.index <= had.index);
        went_back.then(|| {
            entries.remove(&member);
            had
        })
    }

    /// Handles a member's response that its log ends with `last`. If the member is known to have had a later entry,
    /// returns the newest entry that it had.
    pub(super) fn log_end(&self, member: MemberId, last: Option<LogId>) -> Option<LogId> {
        let mut entries = self.entries();
        let had = entries.get(&member).copied().filter(|had| last < Some(*had));
        if had.is_some() {
            entries.remove(&member);
        }
        had
    }

    fn entries(&self) -> MutexGuard<'_, HashMap<MemberId, LogId>> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::log_id;

    fn entry(term: u64, index: u64) -> Option<LogId> {
        Some(log_id(term, 1, index))
    }

    #[test]
    fn a_reverted_log_is_reported_once() {
        let known_entries = KnownEntries::default();
        assert_eq!(known_entries.missing(2, entry(4, 1)), None, "unknown member");
        known_entries.record(2, entry(4, 20));
        known_entries.record(2, entry(4, 18));
        assert_eq!(known_entries.missing(2, entry(4, 21)), None, "it never had this entry");
        assert_eq!(known_entries.missing(3, entry(4, 20)), None, "another member");
        assert_eq!(known_entries.missing(2, entry(4, 19)), entry(4, 20));
        assert_eq!(known_entries.missing(2, entry(4, 19)), None, "reported only once");

        known_entries.record(3, entry(4, 20));
        assert_eq!(known_entries.log_end(3, entry(4, 20)), None);
        assert_eq!(known_entries.log_end(3, entry(5, 18)), None, "replaced by entries of a later term");
        assert_eq!(known_entries.log_end(3, entry(3, 30)), entry(4, 20));
        assert_eq!(known_entries.log_end(3, None), None, "reported only once");
    }

    #[test]
    fn entries_replaced_in_order_are_not_reported_as_missing() {
        let known_entries = KnownEntries::default();
        known_entries.record(2, entry(4, 20));
        assert_eq!(known_entries.missing(2, entry(3, 17)), None);
        assert_eq!(known_entries.missing(2, entry(5, 18)), None);
    }
}
