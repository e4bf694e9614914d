//! Examples of every encoding in the log, in the state's metadata and in snapshots.
//!
//! `tests/golden/replica.hex` contains what the first version wrote; it must stay readable.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use certus_ca::store::{Store as _, Table};
use openraft::EntryPayload;
use redb::backends::InMemoryBackend;

use super::super::types::{Batch, Entry, LogId, Member, Membership, Payload, StoredMembership, Vote, log_id};
use super::super::{Outgoing, SnapshotVerifier, codec};
use crate::storage::{Durability, MetaRow, Storage, StorageError};

const GOLDEN: &str = include_str!("../../tests/golden/replica.hex");

fn id() -> LogId {
    log_id(3, 1, 258)
}

fn membership() -> Membership {
    let member = |address: &str| Member { address: address.to_owned() };
    let nodes = BTreeMap::from([(1, member("m1:7443")), (2, member("m2:7443")), (3, member(""))]);
    Membership::new(vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2])], nodes).unwrap()
}

fn entry(payload: Payload) -> Vec<u8> {
    codec::encode_entry(&Entry { log_id: id(), payload })
}

fn snapshot() -> Vec<Vec<u8>> {
    let storage = Storage::on_backends(InMemoryBackend::new(), InMemoryBackend::new()).unwrap();
    let filled = storage.write_state(|pending| {
        pending.put(Table::Meta, b"counters", b"value").unwrap();
        pending.put(Table::Nodes, b"worker/web-1", b"record").unwrap();
        pending.put(Table::Nodes, b"worker/web-2", b"").unwrap();
        pending.put_meta(MetaRow::At, &1_795_305_600_i64.to_be_bytes())?;
        Ok::<_, StorageError>(((), Durability::Immediate))
    });
    filled.unwrap();
    let mut outgoing = Outgoing::new(Arc::new(storage.view().unwrap()));
    std::iter::from_fn(|| outgoing.next_chunk().unwrap()).collect()
}

fn today() -> Vec<(String, Vec<u8>)> {
    let batch = Batch { at: 1_795_305_600, commands: vec![b"one".to_vec(), Vec::new()] };
    let stored = |id| codec::encode_stored_membership(&StoredMembership::new(id, membership()));
    let mut all: Vec<(String, Vec<u8>)> = [
        ("vote", codec::encode_vote(&Vote::new(7, 2))),
        ("vote-committed", codec::encode_vote(&Vote::new_committed(7, 2))),
        ("log-id", codec::encode_log_id(&id())),
        ("membership-stored", stored(Some(id()))),
        ("membership-stored-first", stored(None)),
        ("entry-blank", entry(EntryPayload::Blank)),
        ("entry-batch", entry(EntryPayload::Normal(batch))),
        ("entry-membership", entry(EntryPayload::Membership(membership()))),
    ]
    .map(|(name, bytes)| (name.to_owned(), bytes))
    .into();
    all.extend(snapshot().into_iter().enumerate().map(|(n, chunk)| (format!("snapshot-{}", n + 1), chunk)));
    all
}

/// If this fails, an encoding has changed: keep the existing line, keep it readable, and add the new encoding
/// under a new name.
#[test]
fn the_current_encodings_match_the_examples() {
    let today: String = today().iter().map(|(name, bytes)| format!("{name} {}\n", hex(bytes))).collect();
    assert!(today == GOLDEN, "replica.hex would now be:\n{today}");
}

#[test]
fn every_example_can_be_decoded() {
    let mut verifier = SnapshotVerifier::default();
    let mut ended = None;
    for line in GOLDEN.lines() {
        let (name, text) = line.split_once(' ').unwrap();
        let bytes = unhex(text);
        match name.split('-').next().unwrap() {
            "vote" => drop(codec::decode_vote(&bytes).unwrap()),
            "log" => assert_eq!(codec::decode_log_id(&bytes).unwrap(), id()),
            "membership" => {
                assert_eq!(codec::decode_stored_membership(&bytes).unwrap().membership(), &membership());
            }
            "entry" => assert_eq!(codec::decode_entry(&bytes).unwrap().log_id, id()),
            "snapshot" => ended = verifier.take(&bytes).unwrap(),
            other => panic!("no decoder for {other}"),
        }
    }
    assert_eq!(ended.unwrap().rows, 3);
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn unhex(text: &str) -> Vec<u8> {
    let digits = text.as_bytes().chunks(2);
    digits.map(|pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap()).collect()
}
