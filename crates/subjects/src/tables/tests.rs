//! Tests of the declared rows, and of records that have grown.

use crate::declared_rows;
use certus_pki::{Lifetime, Sha256, UnixTime};

use super::Rows;
use crate::format::{Document, Malformed, Persist};
use crate::limits::CHUNK;
use crate::store::{MemStore, Store, Table};

#[derive(Debug, PartialEq, Persist)]
#[record(kind = 0xf0, events(at))]
struct First {
    at: UnixTime,
}

#[derive(Debug, PartialEq, Persist)]
#[record(kind = 0xf0, events(at), fixed(until), appended(lifetime, until))]
struct Third {
    at: UnixTime,
    lifetime: Option<Lifetime>,
    until: Option<UnixTime>,
}

#[test]
fn no_two_kinds_of_rows_share_a_key() {
    let mut spans = Vec::from_iter(declared_rows().map(|declared| declared.span));
    spans.sort_by_key(|span| (span.table, span.from.clone()));
    for [first, second] in spans.array_windows().filter(|[first, second]| first.table == second.table) {
        let is_before = first.to.as_ref().is_some_and(|to| *to <= second.from);
        assert!(is_before, "{}", String::from_utf8_lossy(&second.from));
    }
}

#[test]
fn a_span_has_exactly_the_rows_with_its_start_whichever_byte_that_ends_in() {
    const ROWS: Rows<(Sha256, u64), ()> = Rows::new(Table::Meta, "rows/");
    let starts =
        [[0; 32], [0xfe; 32], [0xff; 32], std::array::from_fn(|place| if place == 0 { 0 } else { 0xff })];
    let count = 2 * CHUNK as u64 + 1;
    let mut store = MemStore::default();
    store.put(Table::Meta, b"rows0", &[]).unwrap();
    for (start, number) in starts.iter().flat_map(|start| (0..count).map(move |number| (*start, number))) {
        store.put(Table::Meta, &ROWS.at((Sha256::from_bytes(start), number)).key, &[]).unwrap();
    }
    for start in starts.map(Sha256::from_bytes) {
        let found = Vec::from_iter(ROWS.under(start).keys(&store).map(|row| row.unwrap().key));
        assert_eq!(found, Vec::from_iter((0..count).map(|number| ROWS.at((start, number)).key)));
        assert_eq!(ROWS.under(start).between(Some(3_u64), Some(7)).keys(&store).count(), 4);
    }
}

#[test]
fn a_record_that_has_grown_reads_old_rows_and_keeps_their_bytes() {
    let (at, lifetime, until) =
        (UnixTime::from_secs(1), Some(Lifetime::from_secs(2)), Some(UnixTime::from_secs(3)));
    let cases: [(Third, u8, &[u8]); 4] = [
        (Third { at, lifetime: None, until: None }, 1, &[]),
        (Third { at, lifetime, until: None }, 2, &[0, 0, 0, 2]),
        (Third { at, lifetime: None, until }, 3, &[0, 0, 0, 0, 0, 0, 0, 0, 3]),
        (Third { at, lifetime, until }, 3, &[1, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 3]),
    ];
    for (record, version, appended) in cases {
        let bytes = [&[0xf0, version, 0, 0, 0, 0, 0, 0, 0, 1], appended].concat();
        assert_eq!(record.encode(), bytes);
        assert_eq!(Third::decode(&bytes), Ok(record));
        let too_new = Malformed::Version { kind: 0xf0, expected: 1, actual: version };
        assert_eq!(First::decode(&bytes), if version == 1 { Ok(First { at }) } else { Err(too_new) });
    }
}

#[test]
fn a_correction_of_the_time_moves_events_and_no_deadline() {
    let (late, to) = (UnixTime::from_secs(9), UnixTime::from_secs(5));
    let mut record = Third { at: late, lifetime: None, until: Some(late) };
    record.set_back(to);
    assert_eq!(record, Third { at: to, lifetime: None, until: Some(late) });
}
