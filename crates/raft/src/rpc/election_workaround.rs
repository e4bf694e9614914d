//! Starts an election where openraft 0.9 would still wait although this follower's log is complete.
//!
//! openraft 0.9 delays a member's elections once it has learnt that another member's log is longer, and
//! resets this only when the member becomes a candidate again. A member that has long caught up would leave
//! the group without a leader for another `2 * ELECTION_MAX`. The election itself is unchanged: members grant
//! and refuse votes as usual.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use openraft::{RaftMetrics, ServerState};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::limits::{ELECTION_MAX, ELECTION_MIN, ELECTION_STAGGER, QUORUM_SILENCE};
use crate::types::{LogId, Member, MemberId, Vote};

/// A member's knowledge of leaders and of the other members' logs. Clones share their state.
#[derive(Clone, Debug, Default)]
pub(crate) struct ElectionTracker(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// The time and term of the last message of a leader.
    leader_contact: Option<(Instant, u64)>,
    /// True if the leader has been silent for longer than `QUORUM_SILENCE`, and is therefore forgotten.
    has_lost_leader: bool,
    /// The time at which another member last turned out to have a longer log.
    longer_log: Option<Instant>,
    /// The current vote, and since when.
    vote: Option<(Vote, Instant)>,
    /// The last contact with each of the other members.
    contacts: BTreeMap<MemberId, Instant>,
}

impl ElectionTracker {
    /// Records a message of the leader of `term`.
    pub(super) fn saw_leader(&self, term: u64) {
        let mut state = self.state();
        state.leader_contact = Some((Instant::now(), term));
        state.has_lost_leader = false;
    }

    /// Forgets a leader that has been silent for [`QUORUM_SILENCE`]. openraft forgets a leader only when it starts an
    /// election, and a member that cannot win never starts an election.
    pub(crate) fn forget_silent_leader(&self) {
        let mut state = self.state();
        state.has_lost_leader = state.leader_contact.is_none_or(|(at, _)| at.elapsed() > QUORUM_SILENCE);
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
        self.state().leader_contact.map(|(at, _)| at + ELECTION_MAX)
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

    /// Compares our log with another member's, as reported in its response to a vote request.
    pub(super) fn compare_logs(&self, ours: Option<&LogId>, theirs: Option<&LogId>) {
        if theirs > ours {
            self.state().longer_log = Some(Instant::now());
        }
    }

    /// Returns true if this member should become a candidate now: it does not lead, has the last leader's
    /// entries, knows no member with a longer log, and openraft's own timeout has passed.
    pub(crate) fn should_start(&self, now: &RaftMetrics<MemberId, Member>) -> bool {
        let mut state = self.state();
        let since = match state.vote {
            Some((vote, since)) if vote == now.vote => since,
            _ => {
                state.vote = Some((now.vote, Instant::now()));
                return false;
            }
        };
        let membership = now.membership_config.membership();
        let votes = membership.voter_ids().any(|id| id == now.id) && membership.voter_ids().count() > 1;
        let Some((leader_contact, term)) = state.leader_contact else { return false };
        let has_all = now.last_applied.is_some_and(|last| last.leader_id.term == term);
        let longer_log = state.longer_log.is_some_and(|at| at.elapsed() < 2 * ELECTION_MAX);
        if !votes || now.state == ServerState::Leader || !has_all || longer_log {
            return false;
        }
        // Members with neighbouring numbers must not become candidates at the same time.
        let apart = ELECTION_STAGGER * u32::try_from(now.id % 8).unwrap_or(0);
        let wait = match now.vote {
            // The leader's lease, and the longest time that openraft waits after it.
            vote if vote.committed => 2 * ELECTION_MAX + apart,
            vote if vote.leader_id.node_id == now.id => ELECTION_MAX + apart,
            // Another candidate got no majority, or is about to get one.
            _ => ELECTION_MIN + apart,
        };
        since.max(leader_contact).elapsed() > wait
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use openraft::{CommittedLeaderId, Membership, StoredMembership};

    use super::*;

    fn at(term: u64, index: u64) -> LogId {
        LogId::new(CommittedLeaderId::new(term, 1), index)
    }

    fn ago(seconds: u64) -> Instant {
        Instant::now().checked_sub(Duration::from_secs(seconds)).unwrap()
    }

    /// Member 2 of three: it has all entries of the leader of term 4, whose last message and vote are ten
    /// seconds old.
    fn silent_leader() -> (ElectionTracker, RaftMetrics<MemberId, Member>) {
        let members: BTreeMap<MemberId, Member> = (1..=3).map(|id| (id, Member::default())).collect();
        let mut metrics = RaftMetrics::new_initial(2);
        metrics.vote = Vote::new_committed(4, 1);
        metrics.state = ServerState::Follower;
        metrics.last_applied = Some(at(4, 20));
        let voters = Membership::new(vec![members.keys().copied().collect()], members);
        metrics.membership_config = Arc::new(StoredMembership::new(None, voters));
        let (leader_contact, vote) = (Some((ago(10), 4)), Some((metrics.vote, ago(10))));
        let state = State { leader_contact, vote, ..State::default() };
        (ElectionTracker(Arc::new(Mutex::new(state))), metrics)
    }

    #[test]
    fn an_up_to_date_follower_becomes_a_candidate_in_time() {
        let (elections, metrics) = silent_leader();
        assert!(elections.should_start(&metrics));
        elections.saw_leader(4);
        assert!(!elections.should_start(&metrics), "the leader is alive");
    }

    #[test]
    fn a_recent_candidate_is_given_time() {
        let (elections, mut metrics) = silent_leader();
        metrics.vote = Vote::new(5, 3);
        assert!(!elections.should_start(&metrics), "another member is a candidate");
        elections.state().vote = Some((metrics.vote, ago(2)));
        assert!(elections.should_start(&metrics), "it got no majority");
    }

    #[test]
    fn only_an_up_to_date_voter_without_a_leader_becomes_a_candidate() {
        let (elections, mut metrics) = silent_leader();
        elections.compare_logs(Some(&at(4, 20)), Some(&at(4, 21)));
        assert!(!elections.should_start(&metrics), "another log is longer");
        elections.state().longer_log = Some(ago(10));
        assert!(elections.should_start(&metrics), "the comparison is outdated");
        elections.compare_logs(Some(&at(4, 20)), Some(&at(4, 20)));
        assert!(elections.should_start(&metrics), "another log is equally long");

        metrics.last_applied = Some(at(3, 20));
        assert!(!elections.should_start(&metrics), "it has no entry of the last leader");
        metrics.last_applied = Some(at(4, 20));
        metrics.state = ServerState::Leader;
        assert!(!elections.should_start(&metrics));
        metrics.state = ServerState::Follower;
        metrics.id = 9;
        assert!(!elections.should_start(&metrics), "a learner");
        assert!(!ElectionTracker::default().should_start(&metrics), "no contact with a leader yet");
    }
}
