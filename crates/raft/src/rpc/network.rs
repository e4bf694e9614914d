//! openraft's network, on top of [`Peers`].
//!
//! Each response also carries the member's clock, which is recorded here.

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::v2::RaftNetworkV2;
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RaftNetworkFactory};
use tokio::time::Instant;

use super::contacts::Contacts;
use super::message::{self, Answer, Appended, Ballot, Candidacy, Head};
use super::pre_vote::PRE_VOTE_TERM;
use super::reversion::KnownEntries;
use super::window::Window;
use crate::binary_format::DecodeError;
use crate::clocks::Clocks;
use crate::error::{CallError, CallFailure};
use crate::limits;
use crate::peers::{PeerError, Peers};
use crate::persistence::log_retention::LogRetention;
use crate::snapshot::SnapshotData;
use crate::state_machine::Machine;
use crate::types::{LogId, Member, MemberId, Snapshot, Types, Vote};

/// The factory that creates a client for each member.
#[derive(Clone)]
pub(crate) struct NetworkFactory {
    peers: Arc<dyn Peers>,
    clocks: Clocks,
    retention: LogRetention,
    contacts: Contacts,
    known_entries: KnownEntries,
}

impl NetworkFactory {
    pub(crate) fn new(
        peers: Arc<dyn Peers>,
        clocks: Clocks,
        retention: LogRetention,
        contacts: Contacts,
        known_entries: KnownEntries,
    ) -> NetworkFactory {
        NetworkFactory { peers, clocks, retention, contacts, known_entries }
    }

    /// Sends a pre-vote request to `target`; `last` is our last log id. Changes neither the term nor the
    /// vote of `target`.
    pub(super) async fn pre_vote(
        &self,
        own: MemberId,
        last: Option<LogId>,
        target: MemberId,
        member: &Member,
    ) -> Result<Ballot, CallError> {
        let request = Candidacy { vote: Vote::new(PRE_VOTE_TERM, own), last_log_id: last };
        let answer = self.remote(target, member).vote(&request).await?;
        // A version without pre-vote always refuses and returns its own vote, so only its last log id counts.
        let is_older = answer.vote != request.vote;
        let vote_granted = (answer.vote_granted || is_older) && answer.last_log_id <= last;
        Ok(Ballot { vote_granted, ..answer })
    }

    /// Asks `target` to start an election. Returns whether it does.
    pub(super) async fn ask_to_stand(&self, leader: Vote, target: MemberId, member: &Member) -> bool {
        let answer = self.peers.call(target, member, message::encode_stand(target, &leader)).await;
        answer.is_ok_and(|answer| answer == message::encode_stand_answer(true))
    }

    fn remote(&self, target: MemberId, member: &Member) -> Remote {
        Remote {
            target,
            member: member.clone(),
            peers: self.peers.clone(),
            clocks: self.clocks.clone(),
            retention: self.retention.clone(),
            contacts: self.contacts.clone(),
            known_entries: self.known_entries.clone(),
        }
    }
}

impl<M: Machine> RaftNetworkFactory<Types<M>> for NetworkFactory {
    type Network = PeerClient;

    async fn new_client(&mut self, target: MemberId, member: &Member) -> PeerClient {
        PeerClient { remote: self.remote(target, member), window: Window::default() }
    }
}

/// The client for one member.
pub(crate) struct PeerClient {
    remote: Remote,
    window: Window,
}

/// The other member, and its known state.
struct Remote {
    target: MemberId,
    member: Member,
    peers: Arc<dyn Peers>,
    clocks: Clocks,
    retention: LogRetention,
    contacts: Contacts,
    known_entries: KnownEntries,
}

impl Remote {
    /// Logs a warning if the member `had` an entry that it lacks now.
    fn report_reversion(&self, had: Option<LogId>) {
        let Some(had) = had else { return };
        let address = &self.member.address;
        tracing::warn!(
            member = self.target, %address, had = had.index,
            "a manager's data is older than before: an old copy was restored; sending the missing entries"
        );
    }

    async fn call<A>(
        &self,
        message: Vec<u8>,
        decode: fn(&[u8]) -> Result<Answer<A>, DecodeError>,
    ) -> Result<A, CallError> {
        let limit =
            limits::ANSWER + Duration::from_secs((message.len() / limits::LINK_BYTES_A_SECOND) as u64);
        let called = tokio::time::timeout(limit, self.peers.call(self.target, &self.member, message)).await;
        let late = |_| Err(PeerError::Unreachable(format!("no answer within {} s", limit.as_secs())));
        let cause = match called.unwrap_or_else(late) {
            Ok(bytes) => match decode(&bytes) {
                Ok(Answer { clock, answer }) => {
                    self.clocks.record(self.target, clock);
                    self.contacts.saw_member(self.target);
                    return Ok(answer);
                }
                Err(error) => CallFailure::Answer(error),
            },
            Err(error) => CallFailure::Peer(error),
        };
        Err(self.call_error(cause))
    }

    /// Sends a vote request, and reports a member that has lost entries.
    async fn vote(&self, request: &Candidacy) -> Result<Ballot, CallError> {
        let bytes = message::encode_vote_request(self.target, request);
        let answer = self.call(bytes, message::decode_vote_answer).await?;
        self.report_reversion(self.known_entries.log_end(self.target, answer.last_log_id));
        Ok(answer)
    }

    fn call_error(&self, cause: CallFailure) -> CallError {
        // An unreachable member is normal; a refusal has a reason that the operator should see.
        if !matches!(cause, CallFailure::Peer(PeerError::Unreachable(_))) {
            let address = &self.member.address;
            tracing::warn!(member = self.target, %address, %cause, "a manager refused a Raft message");
        }
        CallError { target: self.target, cause }
    }
}

impl<M: Machine> RaftNetworkV2<Types<M>> for PeerClient {
    type SnapshotData = SnapshotData;

    /// Sends as many of the entries as fit into the window. openraft asks again for the others.
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types<M>>,
        _option: RPCOption,
    ) -> Result<AppendResult<Types<M>>, RPCError<Types<M>>> {
        let PeerClient { remote, window } = self;
        let (message, count) = message::encode_append(remote.target, &request, window.bytes());
        let last = request.entries[..count].last().map(|entry| entry.log_id).or(request.prev_log_id);
        let (bytes, began) = (message.len(), Instant::now());
        let answered = remote.call(message, message::decode_append_answer).await;
        window.record(bytes, began.elapsed());
        Ok(match answered.map_err(|error| Unreachable::new(&error))? {
            Appended::Success => {
                remote.known_entries.record(remote.target, last);
                Ok(last)
            }
            Appended::Conflict => {
                let log_id = request
                    .prev_log_id
                    .ok_or_else(|| Unreachable::from_string("a conflict before the log's start"))?;
                remote.report_reversion(remote.known_entries.missing(remote.target, Some(log_id)));
                Err(AppendError::Conflict { log_id, hint: None })
            }
            Appended::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }

    async fn vote(
        &mut self,
        VoteRequest { vote, last_log_id, .. }: VoteRequest<Types<M>>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types<M>>, RPCError<Types<M>>> {
        let answered = self.remote.vote(&Candidacy { vote, last_log_id }).await;
        let Ballot { vote, vote_granted, last_log_id } =
            answered.map_err(|error| Unreachable::new(&error))?;
        Ok(VoteResponse { vote, vote_granted, last_log_id })
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types<M>>, StreamingError<Types<M>>> {
        let head = message::encode_head(self.remote.target, &Head { vote, meta: snapshot.meta });
        let SnapshotData::Live(outgoing) = snapshot.snapshot else {
            let error = self.remote.call_error(CallFailure::NotLive);
            return Err(NetworkError::new(&error).into());
        };
        let held = self.remote.retention.begin();
        let sent = self.remote.peers.send_snapshot(self.remote.target, &self.remote.member, head, outgoing);
        let sent = tokio::time::timeout(limits::SNAPSHOT, sent);
        let answered = tokio::select! {
            biased;
            closed = cancel => return Err(closed.into()),
            sent = sent => sent,
        };
        let cause = match answered {
            Ok(Ok(bytes)) => match message::decode_snapshot_answer(&bytes) {
                Ok(Answer { clock, answer }) => {
                    self.remote.clocks.record(self.remote.target, clock);
                    self.remote.contacts.saw_member(self.remote.target);
                    held.delivered();
                    return Ok(SnapshotResponse::new(answer));
                }
                Err(error) => CallFailure::Answer(error),
            },
            Ok(Err(error)) => CallFailure::Peer(error),
            Err(_) => CallFailure::Slow { waited_s: limits::SNAPSHOT.as_secs() },
        };
        Err(Unreachable::new(&self.remote.call_error(cause)).into())
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(limits::BACKOFF)))
    }
}

impl fmt::Debug for PeerClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Line {{ to manager {} at {:?} }}", self.remote.target, self.remote.member.address)
    }
}
