//! Messages survive a round trip, and no truncated, extended or corrupted one causes a panic.

use std::collections::BTreeMap;

use openraft::EntryPayload;
use proptest::prelude::*;

use super::*;
use crate::tests::Ledger;
use crate::types::{Batch, Entry, Member, Membership, Payload, log_id};

fn vote() -> impl Strategy<Value = Vote> {
    (any::<u64>(), any::<u64>(), any::<bool>()).prop_map(|(term, member, committed)| match committed {
        true => Vote::new_committed(term, member),
        false => Vote::new(term, member),
    })
}

fn id_at(index: impl Strategy<Value = u64>) -> impl Strategy<Value = LogId> {
    (any::<u64>(), any::<u64>(), index).prop_map(|(term, member, index)| log_id(term, member, index))
}

fn membership() -> impl Strategy<Value = Membership> {
    let voters = prop::collection::vec(prop::collection::btree_set(any::<u64>(), 1..4), 1..3);
    let nodes = prop::collection::btree_map(any::<u64>(), "[a-z0-9.:]{0,12}", 0..4);
    (voters, nodes).prop_map(|(voters, nodes)| {
        let without_address = voters.iter().flatten().map(|id| (*id, String::new()));
        let nodes: BTreeMap<_, _> =
            without_address.chain(nodes).map(|(id, at)| (id, Member::at(at))).collect();
        Membership::new(voters, nodes).unwrap()
    })
}

fn payload() -> impl Strategy<Value = Payload> {
    let commands = prop::collection::vec(prop::collection::vec(any::<u8>(), 0..40), 0..4);
    prop_oneof![
        Just(EntryPayload::Blank),
        membership().prop_map(EntryPayload::Membership),
        (any::<i64>(), commands).prop_map(|(at, commands)| EntryPayload::Normal(Batch { at, commands })),
    ]
}

fn append() -> impl Strategy<Value = AppendEntriesRequest<Types<Ledger>>> {
    let entries = prop::collection::vec((id_at(Just(0)), payload()), 0..4);
    let before = prop::option::of(id_at(0..u64::MAX / 2));
    (vote(), before, entries, prop::option::of(id_at(any::<u64>()))).prop_map(
        |(vote, prev_log_id, entries, leader_commit)| {
            let first = prev_log_id.map_or(0, |id| id.index + 1);
            let numbered = entries.into_iter().zip(first..);
            let entries = numbered
                .map(|((id, payload), index)| Entry { log_id: LogId::new(id.leader_id, index), payload })
                .collect();
            AppendEntriesRequest { vote, prev_log_id, entries, leader_commit }
        },
    )
}

/// Decodes the bytes as every message type; it must not panic.
fn decode_any(bytes: &[u8]) -> [bool; 6] {
    [
        parties(bytes).is_ok(),
        decode_request::<Ledger>(bytes).is_ok(),
        decode_append_answer(bytes).is_ok(),
        decode_vote_answer(bytes).is_ok(),
        decode_head(bytes).is_ok(),
        decode_snapshot_answer(bytes).is_ok(),
    ]
}

/// Truncated and extended messages are refused, and flipped bits cause no panic.
fn mistreat(bytes: &[u8]) {
    for length in 0..bytes.len() {
        assert_eq!(decode_any(&bytes[..length])[1..], [false; 5], "cut to {length} of {bytes:?}");
    }
    assert_eq!(decode_any(&[bytes, b"x"].concat())[1..], [false; 5]);
    let mut flipped = bytes.to_vec();
    for byte_index in 0..flipped.len() {
        for bit in 0..8 {
            flipped[byte_index] ^= 1 << bit;
            decode_any(&flipped);
            flipped[byte_index] ^= 1 << bit;
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn appends_survive_a_round_trip(request in append(), to: u64) {
        let bytes = encode_append(to, &request, usize::MAX).0;
        prop_assert_eq!(parties(&bytes).unwrap(), (request.vote.leader_id.node_id, to));
        let (for_whom, decoded) = decode_request::<Ledger>(&bytes).unwrap();
        let Request::Append(decoded) = decoded else { panic!("{decoded:?}") };
        prop_assert_eq!(for_whom, to);
        prop_assert_eq!(format!("{decoded:?}"), format!("{request:?}"));
        mistreat(&bytes);
    }

    #[test]
    fn votes_survive_a_round_trip(vote in vote(), last in prop::option::of(id_at(any::<u64>())), to: u64, clock: i64) {
        let bytes = encode_vote_request(to, &Candidacy { vote, last_log_id: last });
        prop_assert_eq!(parties(&bytes).unwrap(), (vote.leader_id.node_id, to));
        let (for_whom, decoded) = decode_request::<Ledger>(&bytes).unwrap();
        let Request::Vote(decoded) = decoded else { panic!("{decoded:?}") };
        prop_assert_eq!((for_whom, decoded.vote, decoded.last_log_id), (to, vote, last));
        mistreat(&bytes);
        let answer = Ballot { vote, vote_granted: to % 2 == 0, last_log_id: last };
        let bytes = encode_vote_answer(clock, &answer);
        let decoded = decode_vote_answer(&bytes).unwrap();
        prop_assert_eq!((decoded.clock, decoded.answer), (clock, answer));
        mistreat(&bytes);
    }

    #[test]
    fn append_responses_survive_a_round_trip(
        vote in vote(), clock: i64, which in 0..3,
    ) {
        let answer = || match which {
            0 => Appended::Success,
            1 => Appended::Conflict,
            _ => Appended::HigherVote(vote),
        };
        let bytes = encode_append_answer(clock, &answer());
        let decoded = decode_append_answer(&bytes).unwrap();
        prop_assert_eq!((decoded.clock, decoded.answer), (clock, answer()));
        mistreat(&bytes);
        let bytes = encode_snapshot_answer(clock, &vote);
        let decoded = decode_snapshot_answer(&bytes).unwrap();
        prop_assert_eq!((decoded.clock, decoded.answer), (clock, vote));
        mistreat(&bytes);
    }

    #[test]
    fn snapshot_heads_survive_a_round_trip(
        vote in vote(), last in prop::option::of(id_at(any::<u64>())), membership in membership(),
        at in prop::option::of(id_at(any::<u64>())), to: u64,
    ) {
        let last_membership = StoredMembership::new(at, membership);
        let meta = SnapshotMeta { last_log_id: last, last_membership };
        let bytes = encode_head(to, &Head { vote, meta: meta.clone() });
        let (for_whom, decoded) = decode_head(&bytes).unwrap();
        prop_assert_eq!((for_whom, decoded.vote, decoded.meta), (to, vote, meta));
        mistreat(&bytes);
    }

    #[test]
    fn noise_is_refused(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        // With the version and a kind of message in front, random bytes can be a message.
        prop_assume!(!matches!(bytes[..], [1, 9..=14, ..]));
        prop_assert_eq!(decode_any(&bytes), [false; 6]);
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn messages_have_golden_bytes() {
    let id = log_id(3, 1, 258);
    let (id_hex, vote_hex) =
        ("000000000000000300000000000000010000000000000102", "000000000000000400000000000000010");
    let vote = Vote::new_committed(4, 1);
    let entry = Entry { log_id: log_id(4, 1, 259), payload: EntryPayload::Blank };
    let append: AppendEntriesRequest<Types<Ledger>> =
        AppendEntriesRequest { vote, prev_log_id: Some(id), entries: vec![entry], leader_commit: None };
    let entry_hex = "0104000000000000000400000000000000010000000000000103";
    assert_eq!(
        hex(&encode_append(2, &append, usize::MAX).0),
        format!("01090000000000000002{vote_hex}101{id_hex}00000000010000001a{entry_hex}")
    );
    assert_eq!(
        hex(&encode_append_answer(-2, &Appended::HigherVote(vote))),
        format!("010afffffffffffffffe04{vote_hex}1")
    );
    assert_eq!(
        hex(&encode_vote_request(2, &Candidacy { vote: Vote::new(4, 1), last_log_id: Some(id) })),
        format!("010b0000000000000002{vote_hex}001{id_hex}")
    );
    let granted = Ballot { vote, vote_granted: true, last_log_id: None };
    assert_eq!(hex(&encode_vote_answer(1, &granted)), format!("010c0000000000000001{vote_hex}10100"));
    assert_eq!(hex(&encode_snapshot_answer(1, &vote)), format!("010e0000000000000001{vote_hex}1"));
    let nodes = BTreeMap::from([(1, Member::at("m1:7443"))]);
    let last_membership = StoredMembership::new(Some(id), Membership::new(vec![[1].into()], nodes).unwrap());
    let meta = SnapshotMeta { last_log_id: Some(id), last_membership };
    assert_eq!(
        hex(&encode_head(2, &Head { vote, meta })),
        format!(
            "010d0000000000000002{vote_hex}101{id_hex}01{id_hex}{}{}{}",
            "00000001000000010000000000000001", "000000010000000000000001000000076d313a37343433", "00000000"
        )
    );
}

#[test]
fn a_newer_member_is_refused_with_a_reason() {
    let mut bytes = encode_vote_request(2, &Candidacy { vote: Vote::new(4, 1), last_log_id: None });
    bytes[0] = 2;
    let text = decode_request::<Ledger>(&bytes).unwrap_err().to_string();
    assert_eq!(
        text,
        "a request of another manager begins with version 2, kind 11; expected version 1, kind 9, 11 or 15"
    );
}

#[test]
fn entries_with_a_gap_are_refused() {
    let entry = |index| Entry { log_id: log_id(4, 1, index), payload: Payload::Blank };
    let request = AppendEntriesRequest::<Types<Ledger>> {
        vote: Vote::new_committed(4, 1),
        prev_log_id: None,
        entries: vec![entry(0), entry(2)],
        leader_commit: None,
    };
    let text = decode_request::<Ledger>(&encode_append(2, &request, usize::MAX).0).unwrap_err().to_string();
    assert_eq!(text, "found entry 2, expected entry 1");
}
