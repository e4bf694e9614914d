//! Prepares storage for a single voter: after a restore, and after the loss of a majority.
//!
//! The storage must not be in use. The invariants that openraft expects at startup are preserved: purged entries are
//! applied, the log has no gap, and no term is used twice.

use std::collections::{BTreeMap, BTreeSet};

use openraft::EntryPayload;

use super::log::refuse_truncated;
use super::replay::ReplayError;
use crate::binary_format::DecodeError;
use crate::codec;
use crate::limits::REPLICATE_ENTRIES;
use crate::snapshot::SnapshotError;
use crate::state_machine::Machine;
use crate::storage::log::LogMeta;
use crate::storage::{Durability, MetaRow, StateView, Storage, StorageError};
use crate::types::{Batch, Entry, LogId, Member, MemberId, Membership, Payload, StoredMembership, log_id};

/// Returns the term and index of the last entry that a state has applied.
pub fn applied_in(view: &StateView) -> Result<(u64, u64), SnapshotError> {
    let Some(bytes) = view.meta(MetaRow::Applied)? else { return Ok((0, 0)) };
    let id = codec::decode_log_id(&bytes)?;
    Ok((id.leader_id.term, id.index))
}

/// Turns rows that were written to empty storage into the applied state of a new group whose only voter is
/// `own`.
///
/// `term` and `applied` are the last term and index of the former group; the new group continues after them. The new
/// log counts as purged up to its start, so that a new member receives a snapshot and not only the log.
pub fn init_single_voter(
    storage: &Storage,
    own: MemberId,
    term: u64,
    applied: u64,
    at: &[u8],
) -> Result<(), StorageError> {
    let begin = log_id(term + 1, own, applied + 1);
    let membership = Membership::from(BTreeMap::from([(own, Member::default())]));
    let stored = codec::encode_stored_membership(&StoredMembership::new(Some(begin), membership));
    let id = codec::encode_log_id(&begin);
    storage.write_state(|pending| {
        pending.put_meta(MetaRow::Applied, &id)?;
        pending.put_meta(MetaRow::AppliedNext, &(begin.index + 1).to_be_bytes())?;
        pending.put_meta(MetaRow::Membership, &stored)?;
        if !at.is_empty() {
            pending.put_meta(MetaRow::At, at)?;
        }
        Ok::<_, StorageError>(((), Durability::Immediate))
    })?;
    let vote = codec::encode_vote(&crate::types::Vote::new(term + 1, own));
    storage.set_log_meta(LogMeta::Vote, &vote)?;
    storage.set_log_meta(LogMeta::Purged, &id)?;
    storage.set_log_meta(LogMeta::Committed, &id)
}

/// The group that a manager's storage belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// The voters of the current membership; of a joint one, those of both configurations.
    pub voters: BTreeSet<MemberId>,
    /// All members, with their addresses.
    pub members: BTreeMap<MemberId, String>,
    /// The last applied entry.
    pub applied: Option<u64>,
    /// The last entry of the log.
    pub last: Option<u64>,
}

/// Reads the group from a storage.
pub fn group(storage: &Storage) -> Result<Group, SingleVoterError> {
    let stored = StoredState::read(storage)?;
    let membership = &stored.membership;
    Ok(Group {
        voters: membership.voter_ids().collect(),
        members: membership.nodes().map(|(id, member)| (*id, member.address.clone())).collect(),
        applied: stored.applied.map(|id| id.index),
        last: stored.last.map(|id| id.index),
    })
}

/// Visits the entries after `applied`, up to `last`.
fn each_entry(
    storage: &Storage,
    applied: Option<LogId>,
    last: Option<LogId>,
    mut visit: impl FnMut(Payload) -> Result<(), SingleVoterError>,
) -> Result<(), SingleVoterError> {
    let mut next = applied.map_or(0, |id| id.index + 1);
    let end = last.map_or(0, |id| id.index + 1);
    while next < end {
        for (_, bytes) in storage.entries(next..end.min(next + REPLICATE_ENTRIES))? {
            visit(codec::decode_entry(&bytes)?.payload)?;
        }
        next += REPLICATE_ENTRIES;
    }
    Ok(())
}

/// Makes `own` the only voter of the group and appends `commands` at time `at`. Both are one write, so that
/// neither exists without the other.
///
/// Every log entry is kept, because this log may hold the only copy of an acknowledged entry. Uncommitted entries
/// become committed, which is one of their two possible outcomes.
pub fn make_single_voter<M: Machine>(
    storage: &Storage,
    own: MemberId,
    at: i64,
    commands: &[M::Command],
) -> Result<(), SingleVoterError> {
    let stored = StoredState::read(storage)?;
    let last = stored.last.ok_or(SingleVoterError::Empty)?;
    let voters: BTreeSet<MemberId> = stored.membership.voter_ids().collect();
    if voters == BTreeSet::from([own]) {
        return Err(SingleVoterError::Already);
    }
    let member = stored.membership.get_node(&own).cloned();
    let member = member.ok_or(SingleVoterError::NotAMember { own, voters })?;
    let term = stored.term.max(last.leader_id.term) + 1;
    let membership = Membership::from(BTreeMap::from([(own, member)]));
    let entries: [Entry; 2] = [
        Entry { log_id: log_id(term, own, last.index + 1), payload: EntryPayload::Membership(membership) },
        Entry {
            log_id: log_id(term, own, last.index + 2),
            payload: EntryPayload::Normal(Batch { at, commands: commands.iter().map(M::encode).collect() }),
        },
    ];
    // Write the vote first: a higher vote alone is harmless, but entries with a term above the vote's are not.
    storage.set_log_meta(LogMeta::Vote, &codec::encode_vote(&crate::types::Vote::new(term, own)))?;
    let rows: Vec<_> = entries.iter().map(|entry| (entry.log_id.index, codec::encode_entry(entry))).collect();
    Ok(storage.append(rows, None)?)
}

/// Extends the group of a single first member to three voters, two of which never existed. For tests.
pub fn make_three(storage: &Storage) -> Result<(), SingleVoterError> {
    let stored = StoredState::read(storage)?;
    let last = stored.last.ok_or(SingleVoterError::Empty)?;
    let member = |id: MemberId| (id, Member { address: format!("m{id}:7443") });
    let membership = Membership::from(BTreeMap::from([1, 2, 3].map(member)));
    let log_id = LogId::new(last.leader_id, last.index + 1);
    let entry: Entry = Entry { log_id, payload: EntryPayload::Membership(membership) };
    Ok(storage.append([(log_id.index, codec::encode_entry(&entry))], None)?)
}

/// The Raft state in a storage.
struct StoredState {
    term: u64,
    applied: Option<LogId>,
    last: Option<LogId>,
    membership: Membership,
}

impl StoredState {
    fn read(storage: &Storage) -> Result<StoredState, SingleVoterError> {
        refuse_truncated(storage)?;
        let view = storage.view()?;
        let applied = view.meta(MetaRow::Applied)?.map(|bytes| codec::decode_log_id(&bytes)).transpose()?;
        let stored = match view.meta(MetaRow::Membership)? {
            Some(bytes) => codec::decode_stored_membership(&bytes)?,
            None => StoredMembership::default(),
        };
        let vote = storage.log_meta(LogMeta::Vote)?.map(|bytes| codec::decode_vote(&bytes)).transpose()?;
        let purged =
            storage.log_meta(LogMeta::Purged)?.map(|bytes| codec::decode_log_id(&bytes)).transpose()?;
        let entry = storage.last_entry()?;
        let last = entry.map(|(_, bytes)| codec::decode_entry_log_id(&bytes)).transpose()?;
        let last = last.max(purged).max(applied);
        // A membership is in force from its entry on, whether that is applied or not.
        let mut membership = stored.membership().clone();
        each_entry(storage, applied, last, |payload| {
            if let EntryPayload::Membership(newer) = payload {
                membership = newer;
            }
            Ok(())
        })?;
        Ok(StoredState { term: vote.map_or(0, |vote| vote.leader_id.term), applied, last, membership })
    }
}

/// A storage cannot be prepared for a single voter.
#[derive(Debug, thiserror::Error)]
pub enum SingleVoterError {
    /// The storage is empty.
    #[error("the log is empty: this manager never belonged to a group")]
    Empty,
    /// The group has a single voter already.
    #[error("this manager already is the only voter of its group")]
    Already,
    /// The stored group does not contain this member.
    #[error("member {own} does not belong to its group (voters: {voters:?})")]
    NotAMember {
        /// This member's number.
        own: MemberId,
        /// The group's voters.
        voters: BTreeSet<MemberId>,
    },
    /// The storage cannot be read or written.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The stored data cannot be decoded.
    #[error("cannot decode the manager's log")]
    Decode(#[from] DecodeError),
    /// An entry cannot be applied.
    #[error("cannot apply the manager's log: {0}")]
    Apply(#[from] ReplayError),
}

#[cfg(test)]
mod tests;
