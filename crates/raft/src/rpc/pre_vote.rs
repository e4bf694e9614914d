//! Lets a member become a candidate only if it can win: Raft's pre-vote (Ongaro 2014, §9.6).
//!
//! Every election raises the candidate's term, and a higher term deposes the leader. So without this, members that are
//! cut off or lack entries depose each leader that the others elect. The elections themselves are unchanged.
//! openraft's own pre-vote knows no probation, and Certus 0.1.0 does not answer it.

use std::collections::BTreeSet;
use std::sync::Weak;
use std::sync::atomic::Ordering;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::ServerState;
use openraft::rt::WatchReceiver;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::network::NetworkFactory;
use crate::limits::{ELECTION_MARGIN, ELECTION_MAX, ELECTION_MIN, ELECTION_STAGGER, HEARTBEAT};
use crate::persistence::log;
use crate::probation::Probation;
use crate::state_machine::Machine;
use crate::storage::blocking;
use crate::types::{LogId, MemberId, Membership, Vote};
use crate::{Inner, Replica};

/// A pre-vote is an ordinary vote request for term 0, which never has a leader. So members of every version answer it.
pub(super) const PRE_VOTE_TERM: u64 = 0;

/// The number of failed rounds that are retried after one heartbeat: the other members' leases expire within a few
/// heartbeats. Later rounds are no more frequent than elections.
const QUICK_ROUNDS: u32 = 5;

/// Runs pre-vote rounds whenever there is no leader, until the replica is dropped.
pub(crate) async fn run<M: Machine>(replica: Weak<Inner<M>>, network: NetworkFactory) {
    let mut lost = 0;
    loop {
        let next = Instant::now() + if lost < QUICK_ROUNDS { HEARTBEAT } else { ELECTION_MIN };
        let turn = replica.upgrade().and_then(|inner| turn_of(&inner)).filter(|turn| *turn > Instant::now());
        sleep_until(turn.map_or(next, |turn| turn.min(next))).await;
        let round = match replica.upgrade() {
            Some(inner) if !inner.failures.stopping() => Round::if_due(&inner),
            _ => return,
        };
        let vote = round.as_ref().map(|round| round.vote);
        let can_win = match round {
            Some(round) => round.can_win(&network).await,
            None => false,
        };
        lost = if vote.is_some() && !can_win { QUICK_ROUNDS.min(lost + 1) } else { 0 };
        let Some(inner) = replica.upgrade() else { return };
        inner.can_win.store(can_win, Ordering::Relaxed);
        // A majority has lost the leader, so openraft's further wait would gain nothing.
        if let Some(vote) = vote
            && can_win
            && turn_of(&inner).is_some_and(|turn| turn <= Instant::now())
        {
            Replica { inner }.stand_after(vote).await;
        }
    }
}

/// Returns when this member stands if its leader stays silent. The followers take turns, by their numbers.
fn turn_of<M: Machine>(inner: &Inner<M>) -> Option<Instant> {
    let metrics = inner.raft.metrics();
    let now = metrics.borrow_watched();
    let earlier =
        now.membership_config.voter_ids().filter(|id| *id < now.id && Some(*id) != now.current_leader);
    Some(
        inner.contacts.lease_end()?
            + ELECTION_MARGIN
            + ELECTION_STAGGER * u32::try_from(earlier.count()).ok()?,
    )
}

/// One round of pre-vote requests to the other voters.
struct Round {
    own: MemberId,
    /// This member's vote when the round began.
    vote: Vote,
    last: Option<LogId>,
    membership: Membership,
    probation: Probation,
}

impl Round {
    /// Returns a round if this member is a voter and the leader's lease has expired. That is before the
    /// first election is due.
    fn if_due<M: Machine>(inner: &Inner<M>) -> Option<Round> {
        let (vote, membership) = {
            let metrics = inner.raft.metrics();
            let now = metrics.borrow_watched();
            let membership = now.membership_config.membership();
            // Until its removal is committed, a former voter may have the only log that can win.
            let mut voters = membership.voter_ids().chain(now.committed_membership_config.voter_ids());
            let votes = voters.any(|id| id == inner.member);
            let has_leader = now.state == ServerState::Leader || inner.contacts.has_lease();
            (votes && !has_leader && now.running_state.is_ok()).then(|| (now.vote, membership.clone()))?
        };
        // A log that cannot be read stops the replica at its next use.
        let last = blocking(|| log::last(&inner.storage)).ok()?;
        Some(Round { own: inner.member, vote, last, membership, probation: inner.probation.clone() })
    }

    /// Returns true if a majority grants the pre-vote: these voters have no leader, and their logs are not longer than
    /// ours. Soon after a restart, returns false if any voter has reported a longer log.
    async fn can_win(&self, network: &NetworkFactory) -> bool {
        let others = self.membership.voter_ids().filter(|id| *id != self.own);
        let mut answers: FuturesUnordered<_> = others
            .filter_map(|id| Some((id, self.membership.get_node(&id)?)))
            .map(|(id, member)| async move { (id, network.pre_vote(self.own, self.last, id, member).await) })
            .collect();
        let mut supporters = BTreeSet::from([self.own]);
        let deadline = Instant::now() + ELECTION_MAX;
        while !self.is_majority(&supporters) || self.probation.prefers_longest_log() {
            let Ok(Some((id, answer))) = timeout_at(deadline, answers.next()).await else { break };
            let Ok(answer) = answer else { continue };
            self.probation.saw_log(answer.last_log_id);
            supporters.extend(answer.vote_granted.then_some(id));
        }
        self.is_majority(&supporters) && !self.probation.opposes(self.last)
    }

    /// Returns true if `supporters` are a quorum. During a membership change, both the old and the new voters
    /// need a majority.
    fn is_majority(&self, supporters: &BTreeSet<MemberId>) -> bool {
        let mut groups = self.membership.get_joint_config().iter();
        groups.all(|voters| 2 * voters.intersection(supporters).count() > voters.len())
    }
}
