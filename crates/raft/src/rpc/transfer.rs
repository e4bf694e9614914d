//! Leadership transfer (Ongaro 2014, §3.10): the leader asks followers to stand at once.
//!
//! The election is an ordinary one, so the request cannot affect safety. A follower refuses its vote while the leader's
//! lease lasts, but a candidate votes for one with a higher number. So followers are asked in the order of their
//! numbers, until they are a majority with the leader. No further one is asked: it would depose the winner. A follower
//! of an earlier version refuses the request.

use openraft::ServerState;
use openraft::rt::WatchReceiver;
use tokio::time::{Instant, sleep, timeout};

use crate::Replica;
use crate::limits::{ELECTION_MAX, TRANSFER, TRANSFER_CATCH_UP, TRANSFER_STEP};
use crate::state_machine::Machine;
use crate::types::{Member, MemberId, Metrics, Vote};

impl<M: Machine> Replica<M> {
    /// Lets another voter take over, if this one leads. Returns true if another one leads now. Meanwhile proposals
    /// wait, and then fail with the new leader's number.
    pub async fn transfer_leadership(&self) -> bool {
        self.leads() && !self.is_alone() && timeout(TRANSFER, self.transfer()).await.unwrap_or(false)
    }

    /// Transfers the leadership if the others can commit while this member is stopped. They get a moment for that: in a
    /// rolling restart, the last one may have started just now, and could not vote during its probation.
    pub async fn transfer_before_stop(&self) -> bool {
        let deadline = Instant::now() + ELECTION_MAX;
        while !self.has_majority_without_leader() {
            if !self.leads() || self.is_alone() || Instant::now() >= deadline {
                return false;
            }
            sleep(TRANSFER_CATCH_UP).await;
        }
        self.transfer_leadership().await
    }

    /// Returns true if the other voters that answer this leader are a majority.
    fn has_majority_without_leader(&self) -> bool {
        let silences = self.silences();
        let voters: Vec<_> = self.members().into_iter().filter(|member| member.voter).collect();
        let answering = voters
            .iter()
            .filter(|voter| silences.get(&voter.id).is_some_and(|silence| *silence < ELECTION_MAX));
        2 * answering.count() > voters.len()
    }

    async fn transfer(&self) -> bool {
        let inner = &self.inner;
        let _no_change = inner.changing.lock().await;
        let _no_entry = inner.proposing.lock().await;
        let mut metrics = inner.raft.metrics();
        let voters = metrics.borrow_watched().membership_config.voter_ids().count();
        let _ =
            timeout(TRANSFER_CATCH_UP, metrics.wait_until(|now| successors(now).len() + 1 == voters)).await;
        let (vote, mut successors) = {
            let now = metrics.borrow_watched();
            (now.vote, successors(&now))
        };
        let silences = self.silences();
        successors.retain(|(id, _)| silences.get(id).is_some_and(|silence| *silence < ELECTION_MAX));
        let mut votes = 1;
        let is_majority = |votes: usize| 2 * votes > voters;
        if !is_majority(votes + successors.len()) {
            return false;
        }
        let mut unanswered = 0;
        for (id, member) in &successors {
            match timeout(TRANSFER_STEP, inner.network.ask_to_stand(vote, *id, member)).await {
                Ok(stands) => votes += usize::from(stands),
                Err(_) => unanswered += 1,
            }
            // A slow follower stands too, if this leader has voted for it meanwhile.
            let has_voted = metrics.borrow_watched().vote != vote;
            if is_majority(votes + usize::from(has_voted && unanswered > 0)) {
                break;
            }
        }
        let has_other = |now: &Metrics<M>| now.current_leader.is_some_and(|id| id != now.id);
        is_majority(votes + unanswered) && metrics.wait_until(has_other).await.is_ok()
    }

    /// Starts an election, if `leader` is still this member's leader. Returns whether it did.
    pub(super) async fn stand_after(&self, leader: Vote) -> bool {
        // Not by the metrics: they are outdated while the core writes the vote for a new leader.
        let follows = self.inner.raft.with_raft_state(move |state| {
            leader.committed && *state.vote_ref() == leader && state.server_state == ServerState::Follower
        });
        follows.await.unwrap_or(false)
            && !self.inner.probation.is_active()
            && self.clock_error().is_none()
            && self.inner.raft.trigger().elect(false).await.is_ok()
    }
}

/// Returns the other voters that have the whole log, by number.
fn successors<M: Machine>(now: &Metrics<M>) -> Vec<(MemberId, Member)> {
    let membership = now.membership_config.membership();
    let complete = membership
        .voter_ids()
        .filter(|id| *id != now.id && crate::members::matched(now, *id) == now.last_log_index);
    complete.filter_map(|id| Some((id, membership.get_node(&id)?.clone()))).collect()
}
