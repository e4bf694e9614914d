//! Verifies the hash chain of the audit log, page by page.

use std::fmt;

use certus_wire::v1;

/// A verifier of the hash chain: no entry is missing, and each entry has the hash of its predecessor.
#[derive(Default)]
pub struct Chain {
    /// The number of the last entry; zero before the first one.
    number: u64,
    /// Its hash; empty before the first entry.
    hash: Vec<u8>,
    broken: Option<Broken>,
    absent: Option<Absent>,
}

/// Entries in files of the archive that the manager lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Absent {
    /// How many they are.
    pub count: u64,
    /// The number of the last.
    pub last: u64,
}

impl fmt::Display for Absent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Absent { count, last } = self;
        write!(
            f,
            "not read: {count} entries up to number {last}, in files of the archive that this manager lacks"
        )
    }
}

/// The first entry that is missing or was modified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Broken {
    /// The number of the entry.
    pub number: u64,
    what: &'static str,
}

impl fmt::Display for Broken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "entry {} {}: the log was changed", self.number, self.what)
    }
}

impl Chain {
    /// Returns a verifier for the entries after this number.
    pub fn after(number: u64) -> Chain {
        Chain { number, ..Chain::default() }
    }

    /// Returns the number of the last entry that was checked.
    pub fn last_number(&self) -> u64 {
        self.number
    }

    /// Returns the first fault found so far.
    pub fn broken(&self) -> Option<Broken> {
        self.broken
    }

    /// Returns the entries so far that could not be checked.
    pub fn absent(&self) -> Option<Absent> {
        self.absent
    }

    /// Checks the next page of a listing, which answers `request`.
    pub fn check(&mut self, request: &v1::ListAuditRequest, page: &v1::AuditList) {
        if request.last > 0 {
            self.number = page.last_number.saturating_sub(request.last);
        }
        if request.since.is_some() {
            self.number = page.skipped;
        }
        if page.absent_through > self.number {
            let count = self.absent.map_or(0, |absent| absent.count) + page.absent_through - self.number;
            self.absent = Some(Absent { count, last: page.absent_through });
            (self.number, self.hash) = (page.absent_through, Vec::new());
        }
        page.entries.iter().for_each(|entry| self.check_entry(entry));
        if page.next.is_empty() {
            self.check_end(page);
        }
    }

    fn check_entry(&mut self, entry: &v1::AuditEntry) {
        if entry.number != self.number + 1 {
            self.fail(self.number + 1, "is missing");
        } else if !self.hash.is_empty() && entry.previous != self.hash {
            self.fail(entry.number, "does not link to the entry before it");
        }
        self.number = entry.number;
        self.hash = entry.hash.clone();
    }

    /// Checks the end of the log, where no later entry would reveal a change. A lagging manager may report a
    /// lower number than the manager that sent the previous page.
    fn check_end(&mut self, page: &v1::AuditList) {
        if page.last_number > self.number {
            self.fail(self.number + 1, "is missing");
        } else if page.last_number == self.number && !self.hash.is_empty() && page.last_hash != self.hash {
            self.fail(self.number, "has another hash than when it was written");
        }
    }

    fn fail(&mut self, number: u64, what: &'static str) {
        self.broken.get_or_insert(Broken { number, what });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A listing in one page, whose entries have the hash of their number and that of the one before.
    fn listed(numbers: &[u64], last_number: u64) -> v1::AuditList {
        let hash = |number: u64| vec![number as u8; 32];
        let entry = |number: &u64| v1::AuditEntry {
            number: *number,
            previous: hash(number - 1),
            hash: hash(*number),
            ..v1::AuditEntry::default()
        };
        let entries = numbers.iter().map(entry).collect();
        v1::AuditList { entries, last_number, last_hash: hash(last_number), ..v1::AuditList::default() }
    }

    fn broken(last: u64, page: &v1::AuditList) -> Option<(u64, &'static str)> {
        let mut chain = Chain::default();
        chain.check(&v1::ListAuditRequest { last, ..v1::ListAuditRequest::default() }, page);
        chain.broken.map(|broken| (broken.number, broken.what))
    }

    #[test]
    fn a_missing_entry_is_named() {
        assert_eq!(broken(0, &listed(&[1, 2, 3], 3)), None);
        for (numbers, missing) in [(&[2, 3][..], 1), (&[1, 3], 2), (&[1, 2], 3), (&[], 1)] {
            assert_eq!(broken(0, &listed(numbers, 3)), Some((missing, "is missing")), "{numbers:?}");
        }
        // The newest entries begin where the request says.
        assert_eq!(broken(2, &listed(&[4, 5], 5)), None);
        assert_eq!(broken(9, &listed(&[1, 2], 2)), None);
        assert_eq!(broken(2, &listed(&[5], 5)), Some((4, "is missing")));
    }

    #[test]
    fn a_period_begins_after_the_skipped_entries() {
        for (numbers, missing) in [(&[4, 5][..], None), (&[5], Some(4))] {
            let mut chain = Chain::default();
            let request = v1::ListAuditRequest { since: Some(1), ..v1::ListAuditRequest::default() };
            chain.check(&request, &v1::AuditList { skipped: 3, ..listed(numbers, 5) });
            assert_eq!(chain.broken.map(|broken| broken.number), missing);
        }
    }

    #[test]
    fn entries_in_absent_files_are_counted_and_break_nothing() {
        let (mut chain, request) = (Chain::default(), v1::ListAuditRequest::default());
        chain.check(&request, &v1::AuditList { absent_through: 2, next: vec![3], ..listed(&[3], 9) });
        chain.check(&request, &v1::AuditList { absent_through: 7, ..listed(&[8, 9], 9) });
        assert_eq!((chain.broken, chain.absent), (None, Some(Absent { count: 6, last: 7 })));
    }

    #[test]
    fn a_changed_entry_is_named() {
        let changed = |number: usize| {
            let mut page = listed(&[1, 2, 3], 3);
            page.entries[number - 1].hash = vec![9; 32];
            broken(0, &page)
        };
        assert_eq!(changed(1), Some((2, "does not link to the entry before it")));
        assert_eq!(changed(3), Some((3, "has another hash than when it was written")));
    }
}
