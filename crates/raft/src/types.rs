//! The types for openraft.

use std::fmt;
use std::marker::PhantomData;

use openraft::impls::{BoxedErrorSource, InlineBatch, ProgressResponder};
use openraft::{ChangeMembers, OptionalSend, RaftMetrics, RaftTypeConfig};

use super::runtime::Runtime;
use super::snapshot::SnapshotData;
use super::state_machine::Machine;

/// A manager's number in Raft. It is never reused for another manager.
pub type MemberId = u64;

/// A manager in the Raft membership.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// The address at which the other managers reach this manager; empty in a cluster of one.
    pub address: String,
}

impl Member {
    /// Creates a manager with this address.
    pub fn at(address: impl Into<String>) -> Member {
        Member { address: address.into() }
    }
}

/// A log entry: commands that were proposed together, with one time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The leader's clock, in Unix seconds. `apply` never lets the time go back.
    pub at: i64,
    /// The commands in the machine's persisted encoding.
    pub commands: Vec<Vec<u8>>,
}

impl fmt::Display for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} commands at {}", self.commands.len(), self.at)
    }
}

/// The replies to the commands of a batch, in order.
#[derive(Debug)]
pub struct Replies<M: Machine>(pub Vec<M::Reply>);

/// openraft's configuration for a machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Types<M>(PhantomData<M>);

impl<M: Machine> RaftTypeConfig for Types<M> {
    type D = Batch;
    type R = Replies<M>;
    type NodeId = MemberId;
    type Node = Member;
    type Term = u64;
    type LeaderId = LeaderId;
    type Vote = Vote;
    type Membership = Membership;
    type MembershipEdit = ChangeMembers<MemberId, Member>;
    type Payload = Payload;
    type Entry = Entry;
    type Responder<T: OptionalSend + 'static> = ProgressResponder<Self, T>;
    type Batch<T: OptionalSend + 'static> = InlineBatch<T>;
    type AsyncRuntime = Runtime;
    type ErrorSource = BoxedErrorSource;
}

pub(super) type Metrics<M> = RaftMetrics<Types<M>>;
/// A term and its leader. One term can have several leaders, in the order of their numbers.
pub(super) type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, MemberId>;
pub(super) type LogId = openraft::LogId<LeaderId>;
pub(super) type Vote = openraft::Vote<LeaderId>;
pub(super) type Entry = openraft::Entry<LeaderId, Payload>;
pub(super) type Payload = openraft::EntryPayload<Batch, Membership>;
/// The members and voters.
pub(super) type Membership = openraft::Membership<MemberId, Member>;
/// The membership, with the log id of its entry.
pub(super) type StoredMembership = openraft::StoredMembership<LeaderId, Membership>;
pub(super) type Snapshot = openraft::Snapshot<LeaderId, Membership, SnapshotData>;
pub(super) type SnapshotMeta = openraft::SnapshotMeta<LeaderId, Membership>;

/// Returns the id of the entry that `leader` appended at `index` in `term`.
pub(super) fn log_id(term: u64, leader: MemberId, index: u64) -> LogId {
    LogId::new(LeaderId { term, node_id: leader }, index)
}
