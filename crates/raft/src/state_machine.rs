//! The interface between the replicated log and the state that its commands change.
//!
//! The replica treats commands as bytes; a [`Machine`] applies them to the tables.

use std::fmt::Debug;

use certus_ca::store::{Store, StoreError, View};

/// The encoding and the effects of replicated commands. Its functions are pure: equal logs give equal state
/// (I2).
pub trait Machine: Copy + Debug + Default + Ord + Send + Sync + 'static {
    /// The command type.
    type Command: Send + Sync;
    /// The result of a command: a reply or a refusal, never a storage error.
    type Reply: Debug + Send + Sync + 'static;

    /// Returns the persisted bytes of a command.
    fn encode(command: &Self::Command) -> Vec<u8>;

    /// Applies the bytes of one command at the log's time (Unix seconds). Only a command that
    /// [sets the time](Machine::sets_time) moves that back.
    ///
    /// A refused command writes nothing (I8). A [`StoreError`] stops the replica.
    fn apply(store: &mut dyn Store, at: i64, command: &[u8]) -> Result<Self::Reply, StoreError>;

    /// Returns true if the log's time becomes that of this command's entry, even if it was later.
    fn sets_time(_command: &[u8]) -> bool {
        false
    }

    /// Returns the number of the last change. It only grows (I5).
    fn revision(view: &dyn View) -> Result<u64, StoreError>;
}

/// Returns the time at which `command` is applied, if its entry has the time `proposed`, and the log's time is `last`.
///
/// The leader cannot keep the time from going back: it may propose before it has applied every entry of the previous one.
pub(crate) fn time_of<M: Machine>(command: &[u8], proposed: i64, last: i64) -> i64 {
    if M::sets_time(command) { proposed } else { last.max(proposed) }
}
