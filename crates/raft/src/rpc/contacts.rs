//! When this member last heard from a leader, and from each other member.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::limits::{ELECTION_MAX, QUORUM_SILENCE};
use crate::types::MemberId;

/// Clones share their state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Contacts(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// The time of the last message of a leader.
    leader_contact: Option<Instant>,
    /// True if the leader has been silent for longer than `QUORUM_SILENCE`, and is therefore forgotten.
    has_lost_leader: bool,
    /// The last contact with each of the other members.
    contacts: BTreeMap<MemberId, Instant>,
}

impl Contacts {
    /// Records a message of a leader.
    pub(super) fn saw_leader(&self) {
        let mut state = self.state();
        state.leader_contact = Some(Instant::now());
        state.has_lost_leader = false;
    }

    /// Forgets a leader that has been silent for [`QUORUM_SILENCE`]. openraft forgets a leader only when it starts an
    /// election, and a member that cannot win never starts an election.
    pub(crate) fn forget_silent_leader(&self) {
        let mut state = self.state();
        state.has_lost_leader = state.leader_contact.is_none_or(|at| at.elapsed() > QUORUM_SILENCE);
    }

    /// Returns `leader`, unless it is another member and was forgotten as silent.
    pub(crate) fn known_leader(&self, own: MemberId, leader: Option<MemberId>) -> Option<MemberId> {
        leader.filter(|leader| *leader == own || !self.state().has_lost_leader)
    }

    /// Returns true while the leader's lease lasts: its last message is so recent that members vote for
    /// no other candidate.
    pub(super) fn has_lease(&self) -> bool {
        self.lease_end().is_some_and(|end| Instant::now() < end)
    }

    /// Returns the end of the last lease; `None` if there was no leader since the start.
    pub(super) fn lease_end(&self) -> Option<Instant> {
        self.state().leader_contact.map(|at| at + ELECTION_MAX)
    }

    /// Records a request or response of another member.
    pub(super) fn saw_member(&self, member: MemberId) {
        self.state().contacts.insert(member, Instant::now());
    }

    /// Returns the time since the last contact with each of the others. A leader has contact with all that
    /// are up.
    pub(crate) fn silences(&self) -> BTreeMap<MemberId, Duration> {
        self.state().contacts.iter().map(|(member, at)| (*member, at.elapsed())).collect()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}
