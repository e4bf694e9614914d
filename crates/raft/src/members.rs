//! The group's members and their changes, one change at a time.
//!
//! Voters change in one log entry if each old majority overlaps each new one, and otherwise in two (joint consensus).
//! If a change is interrupted between them, the next leader finishes it (`leader_tasks`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::rt::WatchReceiver;
use openraft::{ChangeMembers, ServerState};
use tokio::time::timeout;

use super::error::{MembershipError, ProposeError};
use super::state_machine::Machine;
use super::types::{Member, MemberId, Metrics};
use super::{Replica, limits, proposer};

/// A member according to this replica's current membership.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberStatus {
    /// The member number.
    pub id: MemberId,
    /// The address at which the other members reach this member.
    pub address: String,
    /// True for a voter, false for a learner.
    pub voter: bool,
    /// True if the member is the last known leader.
    pub leader: bool,
    /// The last entry that the member is known to have. Only the leader knows.
    pub matched: Option<u64>,
}

impl<M: Machine> Replica<M> {
    /// Returns the members, by number.
    pub fn members(&self) -> Vec<MemberStatus> {
        let metrics = self.inner.raft.metrics();
        let now = metrics.borrow_watched();
        let membership = now.membership_config.membership();
        let voters: BTreeSet<MemberId> = membership.voter_ids().collect();
        let status = |(id, member): (&MemberId, &Member)| MemberStatus {
            id: *id,
            address: member.address.clone(),
            voter: voters.contains(id),
            leader: self.known_leader(now.current_leader) == Some(*id),
            matched: matched(&now, *id),
        };
        membership.nodes().map(status).collect()
    }

    /// Returns true if this replica is a member according to its own log. A new member then has everything
    /// that was committed before it was added.
    pub fn is_member(&self) -> bool {
        let metrics = self.inner.raft.metrics();
        let now = metrics.borrow_watched();
        now.membership_config.membership().get_node(&self.inner.member).is_some()
    }

    /// Waits until this replica is a member and has applied the entry that added it; `false` if the replica
    /// stops first.
    pub async fn wait_member(&self) -> bool {
        let mut metrics = self.inner.raft.metrics();
        let waited = metrics.wait_until(|now| {
            let membership = &now.membership_config;
            let applied = now.last_applied.map(|id| id.index);
            membership.membership().get_node(&now.id).is_some()
                && applied >= membership.log_id().map(|id| id.index)
        });
        waited.await.is_ok()
    }

    /// Adds a learner, on the leader. The learner need not be online yet. If it is a member already, its
    /// address is replaced.
    pub async fn add_member(&self, id: MemberId, member: Member) -> Result<(), MembershipError> {
        let known = self.members().into_iter().find(|known| known.id == id);
        match known.is_some_and(|known| known.address == member.address) {
            true => Ok(()),
            false => self.change(ChangeMembers::SetNodes(BTreeMap::from([(id, member)]))).await,
        }
    }

    /// Adds a learner and waits until it has caught up, also if it is a member already.
    pub async fn add_learner(&self, id: MemberId, member: Member) -> Result<(), MembershipError> {
        self.add_member(id, member).await?;
        self.wait_caught_up(id, limits::CATCH_UP).await
    }

    /// Returns true if a learner could become a voter now: it responds and has the newest entries. Only the
    /// leader knows.
    pub fn is_ready_to_vote(&self, id: MemberId) -> bool {
        let silence = self.inner.contacts.silences().get(&id).copied();
        let metrics = self.inner.raft.metrics();
        let now = metrics.borrow_watched();
        silence.is_some_and(|silence| silence < limits::QUORUM_SILENCE) && is_caught_up(&now, id, 0)
    }

    /// Waits at most `limit` until `id` is a voter and the membership change is complete; returns false otherwise.
    /// Until the change is complete, commits also need a majority of the former voters (joint consensus).
    pub async fn wait_votes(&self, id: MemberId, limit: Duration) -> bool {
        let mut metrics = self.inner.raft.metrics();
        let votes = metrics.wait_until(|now| {
            let membership = now.membership_config.membership();
            let last = now.membership_config.log_id();
            let over = membership.get_joint_config().len() == 1
                && now.last_applied.map(|id| id.index) >= last.map(|id| id.index);
            over && membership.voter_ids().any(|known| known == id)
        });
        matches!(timeout(limit, votes).await, Ok(Ok(_)))
    }

    /// Makes a learner a voter. It must have the newest entries first.
    pub async fn promote(&self, id: MemberId) -> Result<(), MembershipError> {
        match self.member(id)?.voter {
            // An interrupted change may have made it a voter already.
            true => self.change(ChangeMembers::AddVoterIds(BTreeSet::new())).await,
            false => {
                self.wait_caught_up(id, limits::CATCH_UP_TO_VOTE).await?;
                self.change(ChangeMembers::AddVoterIds(BTreeSet::from([id]))).await
            }
        }
    }

    /// Removes a voter or a learner. A leader may remove itself: it leads until that is committed.
    pub async fn remove(&self, id: MemberId) -> Result<(), MembershipError> {
        let ids = BTreeSet::from([id]);
        if !self.member(id)?.voter {
            return self.change(ChangeMembers::RemoveNodes(ids)).await;
        }
        if self.members().iter().filter(|member| member.voter).count() == 1 {
            return Err(MembershipError::LastVoter { id });
        }
        let silences = self.inner.contacts.silences();
        let has_contact = |id| silences.get(&id).is_some_and(|silence| *silence < limits::QUORUM_SILENCE);
        self.require_remaining_majority(id, has_contact)?;
        self.change(ChangeMembers::RemoveVoters(ids)).await
    }

    /// Checks that the remaining voters have a majority without `id`; `responds` says which of them
    /// respond. Both the remaining and the current voters have to commit the removal (joint consensus),
    /// and until then nothing else can be committed.
    pub fn require_remaining_majority(
        &self,
        id: MemberId,
        responds: impl Fn(MemberId) -> bool,
    ) -> Result<(), MembershipError> {
        let members = self.members().into_iter().filter(|member| member.voter && member.id != id);
        let stay: Vec<MemberId> = members.map(|member| member.id).collect();
        let is_silent = |member: &MemberId| *member != self.inner.member && !responds(*member);
        let silent: Vec<MemberId> = stay.iter().copied().filter(is_silent).collect();
        match stay.is_empty() || (stay.len() - silent.len()) * 2 > stay.len() {
            true => Ok(()),
            false => Err(MembershipError::TooFewLeft { id, voters: stay.len(), silent }),
        }
    }

    /// Sets the address of a member.
    pub async fn set_address(&self, id: MemberId, address: impl Into<String>) -> Result<(), MembershipError> {
        let member = Member::at(address);
        match self.member(id)?.address == member.address {
            true => Ok(()),
            false => self.change(ChangeMembers::SetNodes(BTreeMap::from([(id, member)]))).await,
        }
    }

    fn member(&self, id: MemberId) -> Result<MemberStatus, MembershipError> {
        proposer::leads(&self.inner.raft.metrics().borrow_watched()).map_err(to_membership_error)?;
        let members = self.members();
        let found = members.iter().find(|member| member.id == id).cloned();
        found.ok_or_else(|| MembershipError::NotAMember {
            id,
            members: members.iter().map(|member| member.id).collect(),
        })
    }

    async fn change(&self, changes: ChangeMembers<MemberId, Member>) -> Result<(), MembershipError> {
        let Ok(_changing) = self.inner.changing.try_lock() else { return Err(MembershipError::InProgress) };
        // openraft would merge a new change with an unfinished change. A leader that the unfinished change removes
        // would then panic at the new change.
        if self.is_joint() {
            self.apply_change(ChangeMembers::AddVoterIds(BTreeSet::new())).await?;
        }
        self.apply_change(changes).await
    }

    /// Finishes a change whose leader was lost after the first step.
    pub(super) async fn finish_change(&self) -> Result<(), MembershipError> {
        let Ok(_changing) = self.inner.changing.try_lock() else { return Err(MembershipError::InProgress) };
        match self.is_joint() {
            true => self.apply_change(ChangeMembers::AddVoterIds(BTreeSet::new())).await,
            false => Ok(()),
        }
    }

    /// Returns true if a change has completed its first step only.
    pub(super) fn is_joint(&self) -> bool {
        let metrics = self.inner.raft.metrics();
        let now = metrics.borrow_watched();
        now.membership_config.membership().get_joint_config().len() > 1
    }

    /// Makes the change. Removed voters are not kept as learners.
    async fn apply_change(&self, changes: ChangeMembers<MemberId, Member>) -> Result<(), MembershipError> {
        let raft = &self.inner.raft;
        let mut metrics = raft.metrics();
        // A new leader must commit an entry of its own first.
        let established = metrics.wait_until(|now| {
            now.state != ServerState::Leader
                || now.last_applied.is_some_and(|id| id.leader_id == now.vote.leader_id)
        });
        let _ = timeout(limits::QUORUM_SILENCE, established).await;
        let before = {
            let now = metrics.borrow_watched();
            proposer::leads(&now).map_err(to_membership_error)?;
            // A removed leader still leads for a moment, but openraft panics at a further change.
            if now.membership_config.membership().get_node(&now.id).is_none() {
                return Err(MembershipError::NotLeading { leader: None });
            }
            *now.membership_config.log_id()
        };
        let changed = timeout(limits::MEMBERSHIP, raft.change_membership(changes, false)).await;
        let Ok(changed) = changed else { return Err(MembershipError::Unknown) };
        // If the membership has changed although the call failed, only the second step is missing.
        let begun = *raft.metrics().borrow_watched().membership_config.log_id() != before;
        changed.map(drop).map_err(|error| match error {
            RaftError::APIError(_) if begun => MembershipError::Unknown,
            RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => match error {
                ChangeMembershipError::EmptyMembership(_) => {
                    MembershipError::LastVoter { id: self.inner.member }
                }
                ChangeMembershipError::LearnerNotFound(missing) => MembershipError::NotAMember {
                    id: missing.node_id,
                    members: self.members().iter().map(|member| member.id).collect(),
                },
                // An earlier entry is not committed yet. The other refusals are for changes that we do not make.
                _ => MembershipError::InProgress,
            },
            // As with commands: the entry may be in another member's log.
            RaftError::APIError(_) => MembershipError::Unknown,
            RaftError::Fatal(fatal) => to_membership_error(proposer::ended(&fatal, &self.inner.failures)),
        })
    }

    async fn wait_caught_up(&self, id: MemberId, limit: Duration) -> Result<(), MembershipError> {
        let mut metrics = self.inner.raft.metrics();
        let target = metrics.borrow_watched().membership_config.log_id().map_or(0, |id| id.index);
        let waited = metrics.wait_until(|now| {
            // Stop waiting if leadership is lost: only the leader knows a member's progress.
            now.replication.is_none() || is_caught_up(now, id, target)
        });
        let waited = timeout(limit, waited).await.map(|waited| waited.is_ok());
        let now = metrics.borrow_watched();
        if now.replication.is_none() {
            return Err(proposer::leads(&now).map_or_else(to_membership_error, |()| MembershipError::Unknown));
        }
        match waited {
            Ok(true) => Ok(()),
            Ok(false) => Err(MembershipError::Stopped),
            Err(_) => Err(MembershipError::NotCaughtUp {
                id,
                matched: matched(&now, id),
                last: now.last_log_index,
                waited_s: limit.as_secs(),
            }),
        }
    }
}

/// Returns true if member `id` has the newest entries, including the entry at index `target`.
fn is_caught_up<M: Machine>(now: &Metrics<M>, id: MemberId, target: u64) -> bool {
    let last = now.last_log_index.unwrap_or(0);
    let near = last.saturating_sub(limits::CAUGHT_UP_ENTRIES).max(target);
    matched(now, id).is_some_and(|matched| matched >= near)
}

pub(crate) fn matched<M: Machine>(now: &Metrics<M>, id: MemberId) -> Option<u64> {
    let log_id = now.replication.as_ref()?.get(&id)?.as_ref()?;
    Some(log_id.index)
}

/// Converts the error of a proposal.
fn to_membership_error(error: ProposeError) -> MembershipError {
    match error {
        ProposeError::NotLeading { leader } => MembershipError::NotLeading { leader },
        ProposeError::Failed(failure) => MembershipError::Failed(failure),
        ProposeError::Stopped => MembershipError::Stopped,
        ProposeError::TooLarge { .. }
        | ProposeError::ClockError { .. }
        | ProposeError::ClockJumped { .. }
        | ProposeError::Unknown => MembershipError::Unknown,
    }
}
