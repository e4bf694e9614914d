//! The errors of a replica.
//!
//! The error of a failed proposal says whether the command was surely not proposed, or may still be
//! committed.

use certus_ca::store::StoreError;

use super::binary_format::DecodeError;
use super::failure::Failure;
use super::peers::PeerError;
use super::snapshot::SnapshotError;
use super::types::MemberId;
use crate::storage::StorageError;

/// The replica could not be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The storage cannot be read.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The state cannot be read.
    #[error("the replicated state cannot be read")]
    State(#[source] StoreError),
    /// The disk or the state failed while the log was replayed.
    #[error(transparent)]
    Failed(Failure),
    /// A single voter was not elected.
    #[error("the only manager does not lead after {waited_s} s, expected at once")]
    NotSettled {
        /// The time waited, in seconds.
        waited_s: u64,
    },
    /// Our own limits contradict each other (a bug).
    #[error("the replica's limits are inconsistent")]
    Limits(#[source] Box<openraft::ConfigError>),
}

/// The replica could not initialise a cluster.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum InitializeReplicaError {
    /// The storage already holds a cluster.
    #[error("the storage already holds a cluster (applied up to entry {applied:?}), expected none")]
    AlreadyInitialized {
        /// The last applied entry.
        applied: Option<u64>,
    },
    /// Raft refused the membership (a bug).
    #[error("the first membership was refused: {0}")]
    Refused(String),
    /// The replica stopped, or was not elected.
    #[error(transparent)]
    Open(#[from] OpenError),
}

/// A command was not committed, or its outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProposeError {
    /// The command exceeds the size limit. It was not proposed.
    #[error("the command has {found} bytes, expected at most {expected}")]
    TooLarge {
        /// The command's size.
        found: usize,
        /// The limit.
        expected: usize,
    },
    /// Another manager leads, or none does, or this leader has lost contact with the majority. The command
    /// was not proposed: it can safely be sent to the leader.
    #[error("this manager is not the leader (leader: {leader:?})")]
    NotLeading {
        /// The leader, if known.
        leader: Option<MemberId>,
    },
    /// This manager's clock differs far from the majority's. The command was not proposed.
    #[error("this manager's clock says {}, but the other managers' clocks say {}", at(*.own), at(*.others))]
    ClockError {
        /// Our clock, in Unix seconds.
        own: i64,
        /// The median of the others' clocks.
        others: i64,
    },
    /// This manager's clock has jumped, and nobody has confirmed the new time. The command was not proposed.
    #[error("this manager's clock has jumped to {}, from {}", at(*.own), at(*.known))]
    ClockJumped {
        /// Our clock, in Unix seconds.
        own: i64,
        /// The expected time: the last accepted time plus the time elapsed since.
        known: i64,
    },
    /// The command was proposed, but this manager lost the leadership or the majority before the commit. It
    /// may be committed, now or later.
    #[error("this manager lost the leadership or the quorum: the command may or may not be committed")]
    Unknown,
    /// The replica was shut down. The command may have been committed.
    #[error("the replica has been shut down")]
    Stopped,
    /// The disk or the state failed. The command may have been committed.
    #[error(transparent)]
    Failed(Failure),
}

/// Converts Unix seconds to a time that can be displayed.
const fn at(secs: i64) -> certus_pki::UnixTime {
    certus_pki::UnixTime::from_secs(secs)
}

/// The membership could not be changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MembershipError {
    /// Another manager leads, or none does. Nothing was changed.
    #[error("this manager is not the leader (leader: {leader:?})")]
    NotLeading {
        /// The leader, if known.
        leader: Option<MemberId>,
    },
    /// Another change is in progress. Nothing was changed.
    #[error("another membership change is in progress")]
    InProgress,
    /// No member has this number. Nothing was changed.
    #[error("no manager has number {id} (members: {members:?})")]
    NotAMember {
        /// The number.
        id: MemberId,
        /// The existing members.
        members: Vec<MemberId>,
    },
    /// The group would have no voter left. Nothing was changed.
    #[error("manager {id} is the only voter, expected another one to stay")]
    LastVoter {
        /// The voter.
        id: MemberId,
    },
    /// The remaining voters would have no majority, because too many of them do not respond. Nothing was
    /// changed.
    #[error("without manager {id} there are {voters} voters, of which {silent:?} do not respond")]
    TooFewLeft {
        /// The voter to be removed.
        id: MemberId,
        /// The number of remaining voters.
        voters: usize,
        /// The remaining voters without recent contact.
        silent: Vec<MemberId>,
    },
    /// The member has not caught up with the log. It stays a learner.
    #[error("manager {id} has the log up to entry {matched:?} after {waited_s} s, expected {last:?}")]
    NotCaughtUp {
        /// The member.
        id: MemberId,
        /// The last entry that the member is known to have.
        matched: Option<u64>,
        /// The last entry of the log.
        last: Option<u64>,
        /// The time waited, in seconds.
        waited_s: u64,
    },
    /// This manager lost the leadership or the majority during the change. The change may or may not have been
    /// committed; try again.
    #[error("this manager lost the leadership or the quorum: the members may or may not have changed")]
    Unknown,
    /// The replica was shut down.
    #[error("the replica has been shut down")]
    Stopped,
    /// The disk or the state failed.
    #[error(transparent)]
    Failed(Failure),
}

/// A request of another member could not be answered.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AnswerError {
    /// This version cannot decode the message.
    #[error("cannot decode a message of another manager")]
    Message(#[from] DecodeError),
    /// The message is for another manager: two managers have the same address.
    #[error("the message is for manager {found}, this is manager {expected}")]
    Misdirected {
        /// The addressee.
        found: MemberId,
        /// This manager.
        expected: MemberId,
    },
    /// A chunk of a snapshot is corrupt, or could not be stored.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The replica was shut down.
    #[error("the replica has been shut down")]
    Stopped,
    /// The disk or the state failed.
    #[error(transparent)]
    Failed(Failure),
}

/// A call to a member failed.
#[derive(Debug, thiserror::Error)]
#[error("manager {target}: {cause}")]
pub(super) struct CallError {
    pub(super) target: MemberId,
    pub(super) cause: CallFailure,
}

/// The cause of a failed call.
#[derive(Debug, thiserror::Error)]
pub(super) enum CallFailure {
    #[error(transparent)]
    Peer(PeerError),
    #[error("cannot decode its response: {0}")]
    Answer(DecodeError),
    #[error("the snapshot was not transferred within {waited_s} s")]
    Slow { waited_s: u64 },
    #[error("cannot send a received snapshot, expected one of our own")]
    NotLive,
}
