//! openraft's network, on top of [`Peers`].
//!
//! Each response also carries the member's clock, which is recorded here.

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use openraft::error::{
    Fatal, NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable,
};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RaftNetwork, RaftNetworkFactory, Snapshot};
use parking_lot::Mutex;

use super::append_entries::{AppendFuture, PendingAppend, Window, response_for};
use super::election_workaround::ElectionTracker;
use super::message::{self, Answer, Head};
use super::pre_vote::PRE_VOTE_TERM;
use super::reversion::{KnownEntries, last_of};
use crate::binary_format::DecodeError;
use crate::clocks::Clocks;
use crate::error::{CallError, CallFailure};
use crate::limits;
use crate::peers::{PeerError, Peers};
use crate::persistence::log_retention::LogRetention;
use crate::snapshot::SnapshotData;
use crate::state_machine::Machine;
use crate::types::{LogId, Member, MemberId, Types, Vote};

/// The factory that creates a client for each member.
#[derive(Clone)]
pub(crate) struct NetworkFactory {
    peers: Arc<dyn Peers>,
    clocks: Clocks,
    retention: LogRetention,
    elections: ElectionTracker,
    known_entries: KnownEntries,
}

impl NetworkFactory {
    pub(crate) fn new(
        peers: Arc<dyn Peers>,
        clocks: Clocks,
        retention: LogRetention,
        elections: ElectionTracker,
        known_entries: KnownEntries,
    ) -> NetworkFactory {
        NetworkFactory { peers, clocks, retention, elections, known_entries }
    }

    /// Sends a pre-vote request to `target`; `last` is our last log id. Changes neither the term nor the
    /// vote of `target`.
    pub(super) async fn pre_vote(
        &self,
        own: MemberId,
        last: Option<LogId>,
        target: MemberId,
        member: &Member,
    ) -> Result<VoteResponse<MemberId>, CallError> {
        let request = VoteRequest { vote: Vote::new(PRE_VOTE_TERM, own), last_log_id: last };
        let answer = self.remote(target, member).vote(&request).await?;
        // A version without pre-vote always refuses and returns its own vote, so only its last log id counts.
        let is_older = answer.vote != request.vote;
        let vote_granted = (answer.vote_granted || is_older) && answer.last_log_id <= last;
        Ok(VoteResponse { vote_granted, ..answer })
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
            elections: self.elections.clone(),
            known_entries: self.known_entries.clone(),
        }
    }
}

impl<M: Machine> RaftNetworkFactory<Types<M>> for NetworkFactory {
    type Network = PeerClient;

    async fn new_client(&mut self, target: MemberId, member: &Member) -> PeerClient {
        let remote = self.remote(target, member);
        PeerClient { remote: Arc::new(remote), window: Window::default(), pending: Mutex::default() }
    }
}

/// The client for one member.
pub(crate) struct PeerClient {
    remote: Arc<Remote>,
    window: Window,
    /// The pending append. The mutex is never locked: openraft requires a type that is `Sync`.
    pending: Mutex<Option<PendingAppend>>,
}

/// The other member, and its known state.
struct Remote {
    target: MemberId,
    member: Member,
    peers: Arc<dyn Peers>,
    clocks: Clocks,
    retention: LogRetention,
    elections: ElectionTracker,
    known_entries: KnownEntries,
}

impl Remote {
    /// Records which entries the member has, and reports a member that has lost entries.
    fn record_response(
        &self,
        before: Option<LogId>,
        last: Option<LogId>,
        answer: &AppendEntriesResponse<MemberId>,
    ) {
        match answer {
            AppendEntriesResponse::Success => self.known_entries.record(self.target, last),
            AppendEntriesResponse::PartialSuccess(part) => self.known_entries.record(self.target, *part),
            AppendEntriesResponse::Conflict => {
                self.report_reversion(self.known_entries.missing(self.target, before));
            }
            AppendEntriesResponse::HigherVote(_) => {}
        }
    }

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
                    self.elections.saw_member(self.target);
                    return Ok(answer);
                }
                Err(error) => CallFailure::Answer(error),
            },
            Err(error) => CallFailure::Peer(error),
        };
        Err(self.call_error(cause))
    }

    /// Sends a vote request, and reports a member that has lost entries.
    async fn vote(&self, request: &VoteRequest<MemberId>) -> Result<VoteResponse<MemberId>, CallError> {
        let bytes = message::encode_vote_request(self.target, request);
        let answer = self.call(bytes, message::decode_vote_answer).await?;
        self.report_reversion(self.known_entries.log_end(self.target, answer.last_log_id));
        Ok(answer)
    }

    /// Sends an append. The future does not depend on the caller.
    fn append(self: &Arc<Self>, message: Vec<u8>) -> AppendFuture {
        let remote = self.clone();
        Box::pin(async move { remote.call(message, message::decode_append_answer).await })
    }

    /// Sends as many of a request's entries as fit into `window`.
    fn start_append<M: Machine>(
        self: &Arc<Self>,
        request: &AppendEntriesRequest<Types<M>>,
        window: &Window,
    ) -> PendingAppend {
        let (message, count) = message::encode_append(self.target, request, window.bytes());
        let last = count.checked_sub(1).and_then(|last| request.entries.get(last));
        let last = last.map(|entry| entry.log_id).or(request.prev_log_id);
        PendingAppend::new(request.vote, request.prev_log_id, last, message.len(), self.append(message))
    }

    /// Sends the same request without entries.
    fn heartbeat<M: Machine>(self: &Arc<Self>, request: &AppendEntriesRequest<Types<M>>) -> AppendFuture {
        let heartbeat = AppendEntriesRequest::<Types<M>> {
            vote: request.vote,
            prev_log_id: request.prev_log_id,
            entries: Vec::new(),
            leader_commit: request.leader_commit,
        };
        self.append(message::encode_append(self.target, &heartbeat, 0).0)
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

impl<M: Machine> RaftNetwork<Types<M>> for PeerClient {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types<M>>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<MemberId>, RPCError<MemberId, Member, RaftError<MemberId>>> {
        let PeerClient { remote, window, pending } = self;
        let pending = pending.get_mut();
        if request.entries.is_empty() {
            // A pending append stays pending: its response goes to the call that retries its entries.
            let answered = remote.heartbeat(&request).await;
            let answer = answered.map_err(|error| Unreachable::new(&error))?;
            remote.record_response(request.prev_log_id, request.prev_log_id, &answer);
            return Ok(answer);
        }
        let append = match pending.take().filter(|pending| pending.covers(&request)) {
            Some(mut append) => {
                append.send_heartbeat(|| remote.heartbeat(&request));
                append
            }
            None => remote.start_append(&request, window),
        };
        // openraft may cancel this call here and repeat it.
        let append = pending.insert(append);
        let answered = append.answer().await;
        window.update(append);
        let before = append.before;
        let last = append.last;
        *pending = None;
        let answer = answered.map_err(|error| Unreachable::new(&error))?;
        remote.record_response(before, last, &answer);
        Ok(response_for(answer, last, last_of(&request)))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<MemberId>,
        _option: RPCOption,
    ) -> Result<VoteResponse<MemberId>, RPCError<MemberId, Member, RaftError<MemberId>>> {
        let answered = self.remote.vote(&request).await;
        if let Ok(answer) = &answered {
            self.remote.elections.compare_logs(request.last_log_id.as_ref(), answer.last_log_id.as_ref());
        }
        answered.map_err(|error| Unreachable::new(&error).into())
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<Types<M>>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<MemberId>, StreamingError<Types<M>, Fatal<MemberId>>> {
        let head = message::encode_head(self.remote.target, &Head { vote, meta: snapshot.meta });
        let SnapshotData::Live(outgoing) = *snapshot.snapshot else {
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
                    self.remote.elections.saw_member(self.remote.target);
                    held.delivered();
                    return Ok(answer);
                }
                Err(error) => CallFailure::Answer(error),
            },
            Ok(Err(error)) => CallFailure::Peer(error),
            Err(_) => CallFailure::Slow { waited_s: limits::SNAPSHOT.as_secs() },
        };
        Err(Unreachable::new(&self.remote.call_error(cause)).into())
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(limits::BACKOFF))
    }
}

impl fmt::Debug for PeerClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Line {{ to manager {} at {:?} }}", self.remote.target, self.remote.member.address)
    }
}
