//! Reads the state that a member's whole log leads to, without changing the storage.
//!
//! A member stores an entry before it learns of the commit. So without a leader, the end of its log may hold an
//! acknowledged entry, or one that another leader has replaced.

use super::state::{MachineError, apply_entries};
use crate::codec;
use crate::state_machine::Machine;
use crate::storage::log::LogMeta;
use crate::storage::{MetaRow, StateView, Storage};
use crate::types::Entry;

/// The states that a log leads to.
#[derive(Debug)]
pub struct Replayed {
    /// After the entries that are known to be committed.
    pub committed: StateView,
    /// After all entries.
    pub whole: StateView,
    /// The term, leader and index of the last entry. Raft's elections compare logs by this.
    pub last: [u64; 3],
}

/// The log cannot be read or applied.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct ReplayError(MachineError);

/// Applies the log to a copy of the state in memory.
pub fn replay_log<M: Machine>(storage: &Storage) -> Result<Replayed, ReplayError> {
    replay::<M>(storage).map_err(ReplayError)
}

fn replay<M: Machine>(storage: &Storage) -> Result<Replayed, MachineError> {
    let log_id = |bytes: Option<Vec<u8>>| bytes.map(|bytes| codec::decode_log_id(&bytes)).transpose();
    // Read before the entries, which a new leader may replace until they are committed.
    let commit_index = log_id(storage.log_meta(LogMeta::Committed)?)?.map(|id| id.index);
    let (applied, entries) = storage.unapplied()?;
    let entries =
        entries.into_iter().map(|bytes| codec::decode_entry(&bytes)).collect::<Result<Vec<_>, _>>()?;
    let (known, rest) =
        entries.split_at(entries.partition_point(|entry| Some(entry.log_id.index) <= commit_index));
    let committed = after::<M>(&applied, known)?;
    let whole = after::<M>(&committed, rest)?;
    let last = log_id(whole.meta(MetaRow::Applied)?)?
        .map_or([0; 3], |id| [id.leader_id.term, id.leader_id.node_id, id.index]);
    Ok(Replayed { committed, whole, last })
}

fn after<M: Machine>(view: &StateView, entries: &[Entry]) -> Result<StateView, MachineError> {
    if entries.is_empty() {
        Ok(view.clone())
    } else {
        view.forked(|state| apply_entries::<M>(state, entries).map(drop))
    }
}
