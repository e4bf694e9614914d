//! Handles the requests of other members: appends, votes and snapshots.
//!
//! Authorisation is up to the caller; [`sender_of`] returns the member that a message claims to be from.

use openraft::errors::{Fatal, RaftError};
use openraft::raft::{AppendError, VoteRequest, VoteResponse};
use openraft::rt::WatchReceiver;

use super::message::{self, Appended, Ballot, Head, Request};
use super::pre_vote::PRE_VOTE_TERM;
use crate::binary_format::DecodeError;
use crate::error::{AnswerError, ProposeError};
use crate::limits::ELECTION_MAX;
use crate::persistence::log;
use crate::snapshot::{Incoming, SnapshotData, SnapshotError};
use crate::state_machine::Machine;
use crate::storage::blocking;
use crate::types::{MemberId, Snapshot, Types};
use crate::{Replica, proposer};

/// Returns the member that a request, or the header of a snapshot, claims to be from.
pub fn sender_of(message: &[u8]) -> Result<MemberId, DecodeError> {
    message::parties(message).map(|(from, _)| from)
}

impl<M: Machine> Replica<M> {
    /// Handles another member's request. Everything that the response confirms is on disk.
    pub async fn answer(&self, message: &[u8]) -> Result<Vec<u8>, AnswerError> {
        let raft = &self.inner.raft;
        let (to, request) = message::decode_request::<M>(message)?;
        self.check_addressee(to)?;
        match request {
            Request::Append(request) => {
                let leader = request.vote.leader_id.node_id;
                let term = request.vote.leader_id.term;
                self.inner.contacts.saw_member(leader);
                let last = request.last_log_id();
                self.inner.known_entries.record(leader, last);
                // A new leader knows the commit index for certain once an entry of its own term is committed.
                let commit = request.leader_commit.filter(|commit| commit.leader_id.term == term);
                let answer = match raft
                    .append_entries(request)
                    .await
                    .map_err(|RaftError::Fatal(fatal)| self.fatal_error(&fatal))?
                {
                    Ok(_) => Appended::Success,
                    Err(AppendError::Conflict { .. }) => Appended::Conflict,
                    Err(AppendError::HigherVote(vote)) => Appended::HigherVote(vote),
                };
                if answer == Appended::Success && commit.is_some() && commit <= last {
                    self.inner.probation.end();
                }
                if !matches!(answer, Appended::HigherVote(_)) {
                    self.inner.contacts.saw_leader();
                }
                Ok(message::encode_append_answer(self.inner.clocks.reported(), &answer))
            }
            Request::Stand(leader) => Ok(message::encode_stand_answer(self.stand_after(leader).await)),
            Request::Vote(request) => {
                self.inner.contacts.saw_member(request.vote.leader_id.node_id);
                let is_pre_vote = request.vote.leader_id.term == PRE_VOTE_TERM;
                let opposes = self.inner.probation.opposes(request.last_log_id);
                let own = raft.metrics().borrow_watched().vote;
                if is_pre_vote || opposes || self.inner.probation.is_active() {
                    let vote = if is_pre_vote { request.vote } else { own };
                    let vote_granted = is_pre_vote && !opposes && !self.has_lease();
                    // Report our last log id, so that the requester logs a warning if it knows that we
                    // had later entries.
                    let last_log_id = blocking(|| log::last(&self.inner.storage)).ok().flatten();
                    let answer = Ballot { vote, vote_granted, last_log_id };
                    return Ok(message::encode_vote_answer(self.inner.clocks.reported(), &answer));
                }
                // A leader does not hold on to its lease: the candidate was asked to take over, or has won a pre-vote.
                // Its term would depose this leader anyway.
                let leadership_transfer_from = (own.leader_id.node_id == self.inner.member).then_some(own);
                let request = VoteRequest {
                    vote: request.vote,
                    last_log_id: request.last_log_id,
                    leadership_transfer_from,
                };
                let VoteResponse { vote, vote_granted, last_log_id } =
                    raft.vote(request).await.map_err(|RaftError::Fatal(fatal)| self.fatal_error(&fatal))?;
                let answer = Ballot { vote, vote_granted, last_log_id };
                Ok(message::encode_vote_answer(self.inner.clocks.reported(), &answer))
            }
        }
    }

    /// Starts to receive a snapshot of another member.
    pub fn receive_snapshot(&self, head: &[u8]) -> Result<Receiving<M>, AnswerError> {
        let (to, head) = message::decode_head(head)?;
        self.check_addressee(to)?;
        let spool = blocking(|| self.inner.storage.spool()).map_err(SnapshotError::from)?;
        Ok(Receiving { replica: self.clone(), head, incoming: Incoming::new(spool) })
    }

    /// Returns true if this member has recently heard from a leader or, as the leader, from a majority.
    fn has_lease(&self) -> bool {
        let is_confirmed = self.status().quorum_silence.is_some_and(|silence| silence < ELECTION_MAX);
        is_confirmed || self.inner.contacts.has_lease()
    }

    fn check_addressee(&self, to: MemberId) -> Result<(), AnswerError> {
        match to == self.inner.member {
            true => Ok(()),
            false => Err(AnswerError::Misdirected { found: to, expected: self.inner.member }),
        }
    }

    fn fatal_error(&self, fatal: &Fatal<Types<M>>) -> AnswerError {
        match proposer::ended(fatal, &self.inner.failures) {
            ProposeError::Failed(failure) => AnswerError::Failed(failure),
            _ => AnswerError::Stopped,
        }
    }
}

/// A snapshot being received. Dropping this value discards the snapshot.
#[derive(Debug)]
pub struct Receiving<M: Machine> {
    replica: Replica<M>,
    head: Head,
    incoming: Incoming,
}

impl<M: Machine> Receiving<M> {
    /// Accepts the next chunk, in order.
    pub fn accept(&mut self, chunk: &[u8]) -> Result<(), AnswerError> {
        Ok(blocking(|| self.incoming.accept(chunk))?)
    }

    /// Installs the snapshot after its last chunk, and returns the response.
    pub async fn finish(self) -> Result<Vec<u8>, AnswerError> {
        let Receiving { replica, head, incoming } = self;
        if !incoming.is_complete() {
            return Err(SnapshotError::Incomplete { rows: incoming.rows() }.into());
        }
        let snapshot = Snapshot { meta: head.meta, snapshot: SnapshotData::Received(incoming) };
        let installed = replica.inner.raft.install_full_snapshot(head.vote, snapshot).await;
        let answer = installed.map_err(|fatal| replica.fatal_error(&fatal))?;
        Ok(message::encode_snapshot_answer(replica.inner.clocks.reported(), &answer.vote))
    }
}
