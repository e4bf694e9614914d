//! A single voter prepared from three-voter storage and from a snapshot, as the next start reads it.

use std::ops::Bound;
use std::sync::Arc;

use certus_ca::store::{Store as _, Table, View as _};
use redb::backends::InMemoryBackend;

use super::*;
use crate::tests::Ledger;
use crate::types::{LogId, Vote};
use crate::{Outgoing, Replica};

const TERM: u64 = 7;

fn storage() -> Storage {
    Storage::on_backends(InMemoryBackend::new(), InMemoryBackend::new()).unwrap()
}

fn id(term: u64, leader: MemberId, index: u64) -> LogId {
    log_id(term, leader, index)
}

fn three() -> Membership {
    let member = |id: u64| (id, Member { address: format!("m{id}:7443") });
    Membership::from(BTreeMap::from([1, 2, 3].map(member)))
}

fn batch(index: u64, names: &[&str]) -> Entry {
    let commands = names.iter().map(|name| name.as_bytes().to_vec()).collect();
    let payload = EntryPayload::Normal(Batch { at: 100, commands });
    Entry { log_id: id(TERM, 2, index), payload }
}

/// The storage of one member of three, led by another one: entries up to 4, of which the state has applied
/// those up to 1; 3 was committed as far as this member knows, 4 possibly.
fn left_of_three() -> Storage {
    let storage = storage();
    let membership = Entry { log_id: id(TERM, 2, 0), payload: EntryPayload::Membership(three()) };
    let entries =
        [membership, batch(1, &["one"]), batch(2, &["two"]), batch(3, &["three"]), batch(4, &["four"])];
    let rows = entries.iter().map(|entry| (entry.log_id.index, codec::encode_entry(entry)));
    storage.append(rows, Some(&codec::encode_log_id(&id(TERM, 2, 3)))).unwrap();
    storage.set_log_meta(LogMeta::Vote, &codec::encode_vote(&Vote::new_committed(TERM, 2))).unwrap();
    let stored = StoredMembership::new(Some(id(TERM, 2, 0)), three());
    storage
        .write_state(|pending| {
            Ledger::apply(pending, 100, b"one").unwrap().unwrap();
            pending.put_meta(MetaRow::At, &100_i64.to_be_bytes())?;
            pending.put_meta(MetaRow::Applied, &codec::encode_log_id(&id(TERM, 2, 1)))?;
            pending.put_meta(MetaRow::AppliedNext, &2_u64.to_be_bytes())?;
            pending.put_meta(MetaRow::Membership, &codec::encode_stored_membership(&stored))?;
            Ok::<_, StorageError>(((), Durability::Immediate))
        })
        .unwrap();
    storage
}

async fn open(storage: Storage) -> Replica<Ledger> {
    Replica::open(storage, Arc::new(|| 200)).await.unwrap()
}

fn has(replica: &Replica<Ledger>, name: &str) -> bool {
    replica.view().unwrap().get(Table::Nodes, name.as_bytes()).unwrap().is_some()
}

#[tokio::test]
async fn the_last_of_three_voters_leads_alone_and_keeps_every_entry() {
    let storage = left_of_three();
    let before = group(&storage).unwrap();
    assert_eq!((before.voters.len(), before.applied, before.last), (3, Some(1), Some(4)));
    assert_eq!(before.members[&3], "m3:7443");

    make_single_voter::<Ledger>(&storage, 1, 150, &["generation".to_owned()]).unwrap();
    let replica = open(storage).await;
    let status = replica.status();
    assert!(status.leading && status.term > TERM, "{status:?}");
    for name in ["one", "two", "three", "four", "generation"] {
        assert!(has(&replica, name), "{name}");
    }
    replica.propose(&"after".to_owned()).await.unwrap().unwrap();
    replica.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_replay_tells_committed_entries_from_the_rest_and_changes_nothing() {
    let storage = left_of_three();
    let stopped = crate::replay_log::<Ledger>(&storage).unwrap();
    let rows = |view: &StateView| view.rows(Table::Nodes).unwrap();
    assert_eq!([&storage.view().unwrap(), &stopped.committed, &stopped.whole].map(rows), [1, 3, 4]);
    assert_eq!((stopped.last, applied_in(&stopped.whole).unwrap()), ([TERM, 2, 4], (TERM, 4)));
    let replica = open(storage).await;
    let running = replica.replay_log().unwrap();
    assert_eq!([&replica.view().unwrap(), &running.committed, &running.whole].map(rows), [3, 3, 4]);
    replica.shutdown().await.unwrap();
}

#[test]
fn a_fork_and_later_entries_do_not_see_each_other() {
    let storage = left_of_three();
    let before = storage.view().unwrap();
    storage.apply(|state| Ok::<_, StorageError>(state.put(Table::Nodes, b"later", b""))).unwrap().unwrap();
    let fork = before.forked(|state| state.put(Table::Nodes, b"forked", b"")).unwrap();
    let sees = |view: StateView| {
        ["later", "forked"].map(|key| view.get(Table::Nodes, key.as_bytes()).unwrap().is_some())
    };
    assert_eq!([storage.view().unwrap(), fork].map(sees), [[true, false], [false, true]]);
}

#[tokio::test]
async fn without_recovery_the_last_voter_waits_for_the_others() {
    let replica = open(left_of_three()).await;
    assert!(!replica.status().leading);
    replica.shutdown().await.unwrap();
}

#[tokio::test]
async fn an_uncommitted_joint_membership_is_replaced_too() {
    let storage = left_of_three();
    let joint = Membership::new(
        vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([2, 3])],
        three().nodes().map(|(id, member)| (*id, member.clone())).collect::<BTreeMap<_, _>>(),
    )
    .unwrap();
    let entry = Entry { log_id: id(TERM, 2, 5), payload: EntryPayload::Membership(joint) };
    storage.append([(5, codec::encode_entry(&entry))], None).unwrap();
    assert_eq!(group(&storage).unwrap().voters.len(), 3);
    make_single_voter::<Ledger>(&storage, 1, 150, &["generation".to_owned()]).unwrap();
    let replica = open(storage).await;
    assert!(replica.status().leading && has(&replica, "generation"));
    replica.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_single_voter_or_a_non_member_is_refused_and_nothing_is_written() {
    let storage = left_of_three();
    let entries = storage.entries(..).unwrap();
    let stranger = make_single_voter::<Ledger>(&storage, 9, 150, &["x".to_owned()]).unwrap_err();
    assert!(matches!(stranger, SingleVoterError::NotAMember { own: 9, .. }), "{stranger:?}");
    assert_eq!(storage.entries(..).unwrap(), entries);
    let empty = make_single_voter::<Ledger>(&self::storage(), 1, 150, &["x".to_owned()]).unwrap_err();
    assert!(matches!(empty, SingleVoterError::Empty), "{empty:?}");
    make_single_voter::<Ledger>(&storage, 1, 150, &["x".to_owned()]).unwrap();
    let again = make_single_voter::<Ledger>(&storage, 1, 150, &["x".to_owned()]).unwrap_err();
    assert!(matches!(again, SingleVoterError::Already), "{again:?}");
}

/// Rows of another group in this storage: they count as applied, the log begins after them, and time and
/// terms continue.
#[tokio::test]
async fn the_log_begins_after_rows_that_were_written_to_empty_storage() {
    let storage = storage();
    storage
        .write_state(|pending| {
            pending.put(Table::Nodes, b"restored", b"row").unwrap();
            pending.put(Table::Meta, b"revision", &41_u64.to_be_bytes()).unwrap();
            Ok::<_, StorageError>(((), Durability::None))
        })
        .unwrap();
    init_single_voter(&storage, 1, TERM, 900, &500_i64.to_be_bytes()).unwrap();
    let replica = open(storage).await;
    assert!(replica.status().leading && replica.status().term > TERM);
    assert!(replica.status().applied > Some(901));
    // The clock says 200; the restored state was at 500.
    assert_eq!(replica.propose(&"next".to_owned()).await.unwrap(), Ok((42, 500)));
    let first = replica.inner.storage.entries(..).unwrap()[0].0;
    assert_eq!(first, 902, "earlier entries are missing: a new member receives a snapshot");
    let mut outgoing = Outgoing::new(Arc::new(replica.view().unwrap()));
    let mut verifier = crate::SnapshotVerifier::default();
    while let Some(chunk) = outgoing.next_chunk().unwrap() {
        verifier.take(&chunk).unwrap();
    }
    let rows = replica.view().unwrap();
    let nodes = rows.scan(Table::Nodes, Bound::Unbounded, Bound::Unbounded, 10).unwrap();
    assert_eq!((verifier.rows(), nodes.len()), (3, 2));
    replica.shutdown().await.unwrap();
}
