//! The messages between members: appends, votes, the header of a snapshot, and their responses.
//!
//! Like everything persisted, they begin with a version and a kind, so that a member of another version gets
//! a clear error. Each request names its addressee; Raft's own responses carry the sender's clock.

use openraft::raft::AppendEntriesRequest;

use crate::binary_format::{
    DecodeError, KIND_APPEND, KIND_APPEND_ANSWER, KIND_SNAPSHOT_ANSWER, KIND_SNAPSHOT_HEAD, KIND_STAND,
    KIND_STAND_ANSWER, KIND_VOTE_ANSWER, KIND_VOTE_REQUEST, Reader, Writer,
};
use crate::codec;
use crate::state_machine::Machine;
use crate::types::{LogId, MemberId, SnapshotMeta, StoredMembership, Types, Vote};

/// A request of another member.
#[derive(Debug)]
pub(super) enum Request<M: Machine> {
    Append(AppendEntriesRequest<Types<M>>),
    Vote(Candidacy),
    /// The leader with this vote asks for an election.
    Stand(Vote),
}

/// A request for a vote or a pre-vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Candidacy {
    pub(crate) vote: Vote,
    pub(crate) last_log_id: Option<LogId>,
}

/// The response to a [`Candidacy`], with the voter's own vote and last entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ballot {
    pub(super) vote: Vote,
    pub(super) vote_granted: bool,
    pub(super) last_log_id: Option<LogId>,
}

/// The response to an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Appended {
    Success,
    /// The member lacks the entry before those sent.
    Conflict,
    HigherVote(Vote),
}

/// The header of a snapshot, sent before its chunks.
#[derive(Debug)]
pub(super) struct Head {
    pub(super) vote: Vote,
    pub(super) meta: SnapshotMeta,
}

/// A response with the clock of its sender.
#[derive(Debug)]
pub(super) struct Answer<A> {
    pub(super) clock: i64,
    pub(super) answer: A,
}

/// Returns the sender and the addressee of a request or of a snapshot's header.
pub(super) fn parties(bytes: &[u8]) -> Result<(MemberId, MemberId), DecodeError> {
    let mut input = Reader::new(REQUEST, bytes);
    input.head(&[KIND_APPEND, KIND_VOTE_REQUEST, KIND_SNAPSHOT_HEAD, KIND_STAND], "9, 11, 13 or 15")?;
    let to = input.u64()?;
    // A member sends requests in its own name only: as the leader or as a candidate.
    Ok((input.vote()?.leader_id.node_id, to))
}

/// Encodes an append with as many entries as fit into `bytes_max`, but at least one; also returns their
/// number.
pub(super) fn encode_append<M: Machine>(
    to: MemberId,
    request: &AppendEntriesRequest<Types<M>>,
    bytes_max: usize,
) -> (Vec<u8>, usize) {
    let mut entries = Vec::new();
    let mut bytes = 0;
    for entry in &request.entries {
        let encoded = codec::encode_entry(entry);
        bytes += encoded.len();
        if bytes > bytes_max && !entries.is_empty() {
            break;
        }
        entries.push(encoded);
    }
    let mut out = Writer::new(KIND_APPEND);
    out.u64(to);
    out.vote(&request.vote);
    out.optional_log_id(request.prev_log_id.as_ref());
    out.optional_log_id(request.leader_commit.as_ref());
    out.length(entries.len());
    for entry in &entries {
        out.bytes(entry);
    }
    (out.0, entries.len())
}

pub(crate) fn encode_vote_request(to: MemberId, request: &Candidacy) -> Vec<u8> {
    let mut out = Writer::new(KIND_VOTE_REQUEST);
    out.u64(to);
    out.vote(&request.vote);
    out.optional_log_id(request.last_log_id.as_ref());
    out.0
}

pub(crate) fn encode_stand(to: MemberId, leader: &Vote) -> Vec<u8> {
    let mut out = Writer::new(KIND_STAND);
    out.u64(to);
    out.vote(leader);
    out.0
}

pub(crate) fn encode_stand_answer(stands: bool) -> Vec<u8> {
    let mut out = Writer::new(KIND_STAND_ANSWER);
    out.u8(u8::from(stands));
    out.0
}

/// Passes `bytes` to the decoder of each message and each stored value, for the fuzz target `state`.
#[doc(hidden)]
pub fn fuzz_decoders<M: Machine>(bytes: &[u8]) {
    let _ = (parties(bytes), decode_request::<M>(bytes), decode_head(bytes));
    let _ = (decode_append_answer(bytes), decode_vote_answer(bytes), decode_snapshot_answer(bytes));
    let _ = (codec::decode_vote(bytes), codec::decode_log_id(bytes), codec::decode_stored_membership(bytes));
    let _ = (codec::decode_entry(bytes), codec::decode_entry_log_id(bytes));
}

/// Decodes a request and its addressee.
pub(super) fn decode_request<M: Machine>(bytes: &[u8]) -> Result<(MemberId, Request<M>), DecodeError> {
    let mut input = Reader::new(REQUEST, bytes);
    let kind = input.head(&[KIND_APPEND, KIND_VOTE_REQUEST, KIND_STAND], "9, 11 or 15")?;
    let to = input.u64()?;
    let vote = input.vote()?;
    let request = match kind {
        KIND_STAND => Request::Stand(vote),
        KIND_APPEND => {
            let first = input.optional_log_id()?;
            let leader_commit = input.optional_log_id()?;
            let mut entries = Vec::new();
            let mut next = first.as_ref().map_or(0, |id| id.index.saturating_add(1));
            for _ in 0..input.length()? {
                let entry = codec::decode_entry(input.bytes()?)?;
                if entry.log_id.index != next {
                    return Err(DecodeError::Order { found: entry.log_id.index, expected: next });
                }
                next = next.saturating_add(1);
                entries.push(entry);
            }
            Request::Append(AppendEntriesRequest { vote, prev_log_id: first, entries, leader_commit })
        }
        _ => Request::Vote(Candidacy { vote, last_log_id: input.optional_log_id()? }),
    };
    input.end()?;
    Ok((to, request))
}

pub(super) fn encode_append_answer(clock: i64, answer: &Appended) -> Vec<u8> {
    let mut out = answer_writer(KIND_APPEND_ANSWER, clock);
    match answer {
        Appended::Success => out.u8(SUCCESS),
        Appended::Conflict => out.u8(CONFLICT),
        Appended::HigherVote(vote) => {
            out.u8(HIGHER_VOTE);
            out.vote(vote);
        }
    }
    out.0
}

pub(super) fn decode_append_answer(bytes: &[u8]) -> Result<Answer<Appended>, DecodeError> {
    let (mut input, clock) = answer_reader(KIND_APPEND_ANSWER, "10", bytes)?;
    let answer = match input.u8()? {
        SUCCESS => Appended::Success,
        CONFLICT => Appended::Conflict,
        HIGHER_VOTE => Appended::HigherVote(input.vote()?),
        found => return Err(DecodeError::Tag { what: ANSWER, found, expected: "1, 3 or 4" }),
    };
    input.end()?;
    Ok(Answer { clock, answer })
}

pub(super) fn encode_vote_answer(clock: i64, answer: &Ballot) -> Vec<u8> {
    let mut out = answer_writer(KIND_VOTE_ANSWER, clock);
    out.vote(&answer.vote);
    out.u8(u8::from(answer.vote_granted));
    out.optional_log_id(answer.last_log_id.as_ref());
    out.0
}

pub(super) fn decode_vote_answer(bytes: &[u8]) -> Result<Answer<Ballot>, DecodeError> {
    let (mut input, clock) = answer_reader(KIND_VOTE_ANSWER, "12", bytes)?;
    let vote = input.vote()?;
    let vote_granted = input.u8()? != 0;
    let last_log_id = input.optional_log_id()?;
    input.end()?;
    Ok(Answer { clock, answer: Ballot { vote, vote_granted, last_log_id } })
}

pub(super) fn encode_head(to: MemberId, head: &Head) -> Vec<u8> {
    let mut out = Writer::new(KIND_SNAPSHOT_HEAD);
    out.u64(to);
    out.vote(&head.vote);
    out.optional_log_id(head.meta.last_log_id.as_ref());
    out.optional_log_id(head.meta.last_membership.log_id().as_ref());
    out.membership(head.meta.last_membership.membership());
    // An id for the snapshot, which no version uses.
    out.bytes(b"");
    out.0
}

/// Decodes the header of a snapshot and its addressee.
pub(super) fn decode_head(bytes: &[u8]) -> Result<(MemberId, Head), DecodeError> {
    let mut input = Reader::new("a snapshot's header", bytes);
    input.head(&[KIND_SNAPSHOT_HEAD], "13")?;
    let to = input.u64()?;
    let vote = input.vote()?;
    let last_log_id = input.optional_log_id()?;
    let membership_id = input.optional_log_id()?;
    let last_membership = StoredMembership::new(membership_id, input.membership()?);
    input.bytes()?;
    input.end()?;
    Ok((to, Head { vote, meta: SnapshotMeta { last_log_id, last_membership } }))
}

pub(super) fn encode_snapshot_answer(clock: i64, vote: &Vote) -> Vec<u8> {
    let mut out = answer_writer(KIND_SNAPSHOT_ANSWER, clock);
    out.vote(vote);
    out.0
}

pub(super) fn decode_snapshot_answer(bytes: &[u8]) -> Result<Answer<Vote>, DecodeError> {
    let (mut input, clock) = answer_reader(KIND_SNAPSHOT_ANSWER, "14", bytes)?;
    let vote = input.vote()?;
    input.end()?;
    Ok(Answer { clock, answer: vote })
}

fn answer_writer(kind: u8, clock: i64) -> Writer {
    let mut out = Writer::new(kind);
    out.u64(clock.cast_unsigned());
    out
}

fn answer_reader<'b>(
    kind: u8,
    expected: &'static str,
    bytes: &'b [u8],
) -> Result<(Reader<'b>, i64), DecodeError> {
    let mut input = Reader::new(ANSWER, bytes);
    input.head(&[kind], expected)?;
    let clock = input.u64()?.cast_signed();
    Ok((input, clock))
}

const REQUEST: &str = "a request of another manager";
const ANSWER: &str = "a response of another manager";

const SUCCESS: u8 = 1;
const CONFLICT: u8 = 3;
const HIGHER_VOTE: u8 = 4;

#[cfg(test)]
mod tests;
