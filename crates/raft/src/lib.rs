//! One manager's replica of the cluster's state: commits commands through Raft and applies them.
//!
//! [`Replica`] is a thin facade over openraft, which no other crate uses. The [`Machine`] defines the meaning of a
//! command, [`Peers`] carries the messages, and [`storage`] is the database.
//!
//! When a proposal succeeds, its command has been committed and applied. If it fails with
//! [`ProposeError::Unknown`], [`ProposeError::Failed`] or [`ProposeError::Stopped`], the command may be
//! committed, now or later.

// The types that the user of a replica supplies and receives.
mod error;
mod failure;
pub mod limits;
mod peers;
mod state_machine;
mod types;

// Proposing commands, and the leader's other work.
mod batches;
mod clocks;
mod leader_tasks;
mod members;
mod probation;
mod proposer;

// The parts that openraft calls.
mod persistence;
mod rpc;
mod runtime;
mod snapshot;

// The database, and the encodings of what is stored and sent.
mod binary_format;
mod codec;
pub mod storage;

pub use self::batches::{Batches, Queued};
pub use self::binary_format::DecodeError;
pub use self::clocks::Clock;
pub use self::error::{AnswerError, InitializeReplicaError, MembershipError, OpenError, ProposeError};
pub use self::failure::Failure;
pub use self::members::MemberStatus;
pub use self::peers::{NoPeers, PeerError, Peers};
pub use self::persistence::replay::{ReplayError, Replayed, replay_log};
pub use self::persistence::single_voter::SingleVoterError;
pub use self::persistence::single_voter::{applied_in, group, init_single_voter, make_single_voter};
pub use self::persistence::snapshot_reader::{SnapshotEnd, SnapshotRows, SnapshotVerifier};
pub use self::proposer::Committed;
pub use self::rpc::message::fuzz_decoders;
pub use self::rpc::rpc_server::{Receiving, sender_of};
pub use self::runtime::seed_elections;
pub use self::snapshot::{Incoming, Outgoing, SnapshotData, SnapshotError};
pub use self::state_machine::Machine;
pub use self::types::{Batch, Member, MemberId, Replies};

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use openraft::errors::{Fatal, InitializeError, LinearizableReadError, RaftError};
use openraft::rt::WatchReceiver;
use openraft::{Config, ReadPolicy, ServerState, SnapshotPolicy};
use tokio::sync::{Mutex, mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};

use self::clocks::Clocks;
use self::failure::Failures;
use self::limits::Cadence;
use self::persistence::log::LogStore;
use self::persistence::log_retention::LogRetention;
use self::persistence::state::{Progress, Raft, StateMachine};
use self::probation::Probation;
use self::proposer::{Proposed, Proposer};
use self::rpc::contacts::Contacts;
use self::rpc::network::NetworkFactory;
use self::rpc::reversion::KnownEntries;
use self::types::Types;
use crate::storage::{StateView, Storage, StorageError, blocking};

/// A handle to the replica; clones share it.
pub struct Replica<M: Machine> {
    inner: Arc<Inner<M>>,
}

struct Inner<M: Machine> {
    member: MemberId,
    raft: Raft<M>,
    storage: Arc<Storage>,
    queue: mpsc::Sender<Queued<Proposed<M::Reply>>>,
    progress: Progress,
    clocks: Clocks,
    failures: Failures,
    /// Locked during a membership change.
    changing: Mutex<()>,
    /// Locked while an entry is written, and during a leadership transfer.
    proposing: Arc<Mutex<()>>,
    network: NetworkFactory,
    contacts: Contacts,
    /// The result of the latest pre-vote; false while there is a leader.
    can_win: AtomicBool,
    probation: Probation,
    known_entries: KnownEntries,
}

impl<M: Machine> Drop for Inner<M> {
    /// The Raft core ends with its last handle, for example if a start is cancelled. That is no failure.
    fn drop(&mut self) {
        self.failures.stop();
    }
}

impl<M: Machine> Replica<M> {
    /// Opens the first member of a cluster. It knows no other members. A single voter has applied its whole
    /// log and leads when this returns.
    pub async fn open(storage: Storage, clock: Clock) -> Result<Replica<M>, OpenError> {
        Replica::open_at(storage, clock, Cadence::default()).await
    }

    /// Opens the first member with other intervals for barriers and log purges.
    pub async fn open_at(storage: Storage, clock: Clock, cadence: Cadence) -> Result<Replica<M>, OpenError> {
        Replica::join_group(storage, clock, cadence, FIRST_MEMBER, NoPeers).await
    }

    /// Opens a member of a group. With empty storage it waits for messages of a leader. Returns without
    /// waiting for a leader, unless this member is the only voter.
    pub async fn join_group(
        storage: Storage,
        clock: Clock,
        cadence: Cadence,
        member: MemberId,
        peers: impl Peers,
    ) -> Result<Replica<M>, OpenError> {
        Replica::open_member(storage, clock, cadence, member, Arc::new(peers)).await
    }

    async fn open_member(
        storage: Storage,
        clock: Clock,
        cadence: Cadence,
        member: MemberId,
        peers: Arc<dyn Peers>,
    ) -> Result<Replica<M>, OpenError> {
        let storage = Arc::new(storage);
        blocking(|| persistence::log::refuse_truncated(&storage))?;
        let failures = Failures::new();
        let progress = blocking(|| -> Result<Progress, OpenError> {
            let view = storage.view()?;
            let revision = M::revision(&view).map_err(OpenError::State)?;
            Ok(Progress::new(revision, view.applied_next()?))
        })?;
        let clocks = Clocks::new(clock);
        let log = LogStore::new(storage.clone(), failures.clone(), progress.applied_next.subscribe());
        let retention = LogRetention::new(cadence.retention);
        let probation = Probation::default();
        let state = StateMachine::new(
            storage.clone(),
            progress.clone(),
            failures.clone(),
            cadence.barrier,
            retention.clone(),
            probation.clone(),
        );
        let contacts = Contacts::default();
        let known_entries = KnownEntries::default();
        let network =
            NetworkFactory::new(peers, clocks.clone(), retention, contacts.clone(), known_entries.clone());
        let raft = Raft::new(member, Arc::new(config(cadence)?), network.clone(), log, state).await.map_err(
            |error| match error {
                RaftError::APIError(error) => OpenError::Limits(Box::new(error)),
                RaftError::Fatal(fatal) => stopped(&failures, fatal),
            },
        )?;

        let (queue, waiting) = mpsc::channel(limits::QUEUE_COMMANDS);
        let proposing = Arc::new(Mutex::new(()));
        let proposer = Proposer {
            proposing: proposing.clone(),
            raft: raft.clone(),
            clocks: clocks.clone(),
            failures: failures.clone(),
        };
        tokio::spawn(proposer.run(Batches::new(waiting, cadence.commands)));
        tokio::spawn(watch_core(&raft, failures.clone()));
        let changing = Mutex::new(());
        let inner = Arc::new(Inner {
            member,
            raft,
            storage,
            queue,
            progress,
            clocks,
            failures,
            changing,
            proposing,
            network: network.clone(),
            contacts,
            can_win: AtomicBool::new(false),
            probation,
            known_entries,
        });
        let replica = Replica { inner };
        replica.wait_ready().await?;
        tokio::spawn(leader_tasks::run(Arc::downgrade(&replica.inner)));
        tokio::spawn(rpc::pre_vote::run(Arc::downgrade(&replica.inner), network));
        Ok(replica)
    }

    /// Makes this replica the only voter of a new cluster. Only once, on empty storage.
    pub async fn initialize(&self) -> Result<(), InitializeReplicaError> {
        let members = BTreeMap::from([(self.inner.member, Member::default())]);
        match self.inner.raft.initialize(members).await {
            Ok(()) => Ok(self.wait_ready().await?),
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {
                Err(InitializeReplicaError::AlreadyInitialized { applied: self.status().applied })
            }
            Err(RaftError::APIError(error)) => Err(InitializeReplicaError::Refused(error.to_string())),
            Err(RaftError::Fatal(fatal)) => Err(stopped(&self.inner.failures, fatal).into()),
        }
    }

    /// Returns true if the storage already holds a cluster.
    pub async fn is_initialized(&self) -> Result<bool, OpenError> {
        let known = self.inner.raft.is_initialized().await;
        known.map_err(|fatal| stopped(&self.inner.failures, fatal))
    }

    /// Proposes a command and waits until it is committed and applied.
    ///
    /// If the future is dropped, the command may be committed or not.
    pub async fn propose(&self, command: &M::Command) -> Result<M::Reply, ProposeError> {
        Ok(self.propose_encoded(M::encode(command)).await?.reply)
    }

    /// Proposes the persisted bytes of a command; also returns the log index of its entry.
    pub async fn propose_encoded(&self, command: Vec<u8>) -> Result<Committed<M::Reply>, ProposeError> {
        if command.len() > limits::COMMAND_BYTES {
            return Err(ProposeError::TooLarge { found: command.len(), expected: limits::COMMAND_BYTES });
        }
        // A follower's caller forwards the command, and need not wait for a batch here.
        let leads = proposer::leads(&self.inner.raft.metrics().borrow_watched());
        if !self.inner.failures.stopping() {
            leads.map_err(|error| self.with_known_leader(error))?;
        }
        let (answer, reply) = oneshot::channel();
        let proposal = Queued { command, answer };
        let settled = timeout(limits::PROPOSE, async {
            self.inner.queue.send(proposal).await.map_err(|_| self.stop_reason())?;
            reply.await.map_err(|_| self.stop_reason())?
        });
        settled.await.unwrap_or(Err(ProposeError::Unknown)).map_err(|error| self.with_known_leader(error))
    }

    /// Returns the Raft read index: a state that has applied this index contains everything that any member committed
    /// before this call. Works only on the leader, which first confirms its leadership with a majority.
    pub async fn read_index(&self) -> Result<u64, ProposeError> {
        let inner = &self.inner;
        {
            let metrics = inner.raft.metrics();
            let now = metrics.borrow_watched();
            proposer::leads(&now).map_err(|error| self.with_known_leader(error))?;
            inner.clocks.check(inner.clocks.now(), now.id, now.membership_config.membership())?;
        }
        match inner.raft.get_read_log_id(ReadPolicy::ReadIndex).await {
            Ok((read, _)) => Ok(read.log_id().index),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
                Err(ProposeError::NotLeading { leader: forward.leader_id.filter(|id| *id != inner.member) })
            }
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                Err(ProposeError::NotLeading { leader: None })
            }
            Err(RaftError::Fatal(fatal)) => Err(proposer::ended(&fatal, &inner.failures)),
        }
    }

    /// Waits until the state has applied the entry at `index`; returns `false` after `limit`.
    pub async fn wait_applied(&self, index: u64, limit: Duration) -> bool {
        let mut applied_next = self.inner.progress.applied_next.subscribe();
        let waited = timeout(limit, applied_next.wait_for(|next| *next > index)).await;
        matches!(waited, Ok(Ok(_)))
    }

    /// Returns true if this replica is the only voter: no other member can then check its clock.
    pub fn is_alone(&self) -> bool {
        let metrics = self.inner.raft.metrics();
        let now = metrics.borrow_watched();
        now.membership_config.membership().voter_ids().eq([self.inner.member])
    }

    /// Limits forward jumps of the clock. A single voter does not propose while its clock is more than `max`
    /// seconds ahead of `known`, or of its last proposal.
    pub fn limit_clock_jumps(&self, known: i64, max: i64) {
        self.inner.clocks.limit_clock_jumps(known, max);
    }

    fn known_leader(&self, leader: Option<MemberId>) -> Option<MemberId> {
        self.inner.contacts.known_leader(self.inner.member, leader)
    }

    /// Removes the leader hint from a `NotLeading` error if that leader has gone silent.
    fn with_known_leader(&self, error: ProposeError) -> ProposeError {
        match error {
            ProposeError::NotLeading { leader } => {
                ProposeError::NotLeading { leader: self.known_leader(leader) }
            }
            error => error,
        }
    }

    fn stop_reason(&self) -> ProposeError {
        match self.inner.failures.first() {
            Some(failure) => ProposeError::Failed(failure),
            None => ProposeError::Stopped,
        }
    }

    /// Returns a consistent view of the current state. Hold it for one request, not for a connection's
    /// lifetime.
    pub fn view(&self) -> Result<StateView, StorageError> {
        self.inner.storage.view()
    }

    /// Returns the states that this member's log leads to. For a member without a leader.
    pub fn replay_log(&self) -> Result<Replayed, ReplayError> {
        storage::blocking(|| replay_log::<M>(&self.inner.storage))
    }

    /// Returns the revision after the last applied entry. The receiver is notified of every change.
    pub fn revision(&self) -> watch::Receiver<u64> {
        self.inner.progress.revision.subscribe()
    }

    /// Returns one more than the index of the last applied entry. The receiver is notified of every change.
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.inner.progress.applied_next.subscribe()
    }

    /// Returns true if this replica leads, as far as it knows.
    pub fn leads(&self) -> bool {
        self.inner.raft.metrics().borrow_watched().state == ServerState::Leader
    }

    /// Returns true if the group has a leader, as far as this replica knows: another member, or this one if a
    /// majority confirmed it recently.
    pub fn has_leader(&self) -> bool {
        let status = self.status();
        match status.leading {
            true => status.quorum_silence.is_some_and(|silence| silence < limits::QUORUM_SILENCE),
            false => status.leader.is_some(),
        }
    }

    /// Returns true while this member refuses to vote: after a start or a snapshot, until it has every committed entry.
    pub fn is_on_probation(&self) -> bool {
        self.inner.probation.is_active()
    }

    /// Returns the replica's current status.
    pub fn status(&self) -> Status {
        // The metrics of openraft may still lack an entry whose proposer has its reply.
        let applied = self.inner.progress.applied_next.borrow().checked_sub(1);
        let metrics = self.inner.raft.metrics();
        let now = metrics.borrow_watched();
        let membership = now.membership_config.membership();
        let leading = now.state == ServerState::Leader;
        let leader = self.known_leader(now.current_leader);
        Status {
            member: self.inner.member,
            voter: membership.voter_ids().any(|id| id == self.inner.member),
            leading,
            leader,
            leader_address: leader.and_then(|id| membership.get_node(&id)).map(|node| node.address.clone()),
            term: now.current_term,
            applied,
            last_log: now.last_log_index.max(applied),
            quorum_silence: proposer::quorum_silence(&now),
        }
    }

    /// Returns how far the clocks of the other members are ahead of ours, in seconds, according to their
    /// responses.
    pub fn clock_offsets(&self) -> BTreeMap<MemberId, i64> {
        self.inner.clocks.offsets()
    }

    /// Returns the time since the last contact with each of the other members; members without any contact
    /// are left out.
    pub fn silences(&self) -> BTreeMap<MemberId, Duration> {
        self.inner.contacts.silences()
    }

    /// Waits until the replica stops because its disk or state failed.
    pub async fn failed(&self) -> Failure {
        self.inner.failures.wait().await
    }

    /// Returns the failure that stopped the replica, if any.
    pub fn failure(&self) -> Option<Failure> {
        self.inner.failures.first()
    }

    /// Announces that the process ends without [`Replica::shutdown`]. The end of the Raft core is then no failure.
    pub fn abandon(&self) {
        self.inner.failures.stop();
    }

    /// Stops, makes the state durable and closes the files. Later proposals fail.
    pub async fn shutdown(&self) -> Result<(), StorageError> {
        self.inner.failures.stop();
        // `shutdown` fails only if the Raft core panicked, which does not affect the barrier.
        let _ = self.inner.raft.shutdown().await;
        let storage = &self.inner.storage;
        let settled = blocking(|| storage.barrier());
        storage.close();
        settled.map(drop)
    }

    /// Waits until a single voter has elected itself and applied its whole log. A voter in a larger group starts its
    /// probation instead, and leaves the first election to the other voters.
    async fn wait_ready(&self) -> Result<(), OpenError> {
        let inner = &self.inner;
        let mut metrics = inner.raft.metrics();
        let stopped = |fatal| stopped(&inner.failures, fatal);
        let member = inner.member;
        let facts = inner.raft.with_raft_state(move |state| {
            let voters: Vec<_> = state.membership_state.effective().voter_ids().collect();
            let vote = state.vote_ref();
            (voters, vote.committed && vote.leader_id.node_id == member)
        });
        let (voters, leads) = facts.await.map_err(stopped)?;
        if voters != [member] {
            if voters.contains(&member) {
                inner.probation.begin();
            }
            return Ok(());
        }
        if !leads {
            inner.raft.trigger().elect(false).await.map_err(stopped)?;
        }
        let settled = metrics.wait_until(|now| {
            let applied = now.last_applied.map(|id| id.index);
            now.state == ServerState::Leader && applied >= now.last_log_index
        });
        let slow = async {
            sleep(limits::SETTLE_SILENTLY).await;
            tracing::info!(
                "still applying the log or waiting for the election; the manager will serve afterwards"
            );
            std::future::pending().await
        };
        tokio::select! {
            biased;
            settled = timeout(limits::SETTLE, settled) => match settled {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(_)) => Err(stopped(Fatal::Stopped)),
                Err(_) => Err(OpenError::NotSettled { waited_s: limits::SETTLE.as_secs() }),
            },
            failure = inner.failures.wait() => Err(OpenError::Failed(failure)),
            never = slow => never,
        }
    }
}

impl<M: Machine> Clone for Replica<M> {
    fn clone(&self) -> Self {
        Replica { inner: self.inner.clone() }
    }
}

impl<M: Machine> std::fmt::Debug for Replica<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Replica {{ {:?} }}", self.status())
    }
}

/// The status of a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// The member number.
    pub member: MemberId,
    /// True for a voter, false for a learner.
    pub voter: bool,
    /// True if this member is the leader, and therefore accepts proposals.
    pub leading: bool,
    /// The current leader, if known.
    pub leader: Option<MemberId>,
    /// The leader's address; empty in a cluster of one.
    pub leader_address: Option<String>,
    /// Raft's term.
    pub term: u64,
    /// The index of the last applied entry.
    pub applied: Option<u64>,
    /// The index of the last entry in the log.
    pub last_log: Option<u64>,
    /// On the leader: the time since a majority last confirmed it. Zero for a single voter.
    pub quorum_silence: Option<Duration>,
}

/// Reports a Raft core that ended without an error of our storage.
fn watch_core<M: Machine>(raft: &Raft<M>, failures: Failures) -> impl Future<Output = ()> + use<M> {
    let (mut server_metrics, metrics) = (raft.server_metrics(), raft.metrics());
    async move {
        // `server_metrics` closes when the core ends. `metrics` has the reason, but other holders keep that channel open.
        while server_metrics.changed().await.is_ok() {}
        let what = match &metrics.borrow_watched().running_state {
            Err(fatal) => fatal.to_string(),
            Ok(()) => "the Raft core has stopped".to_owned(),
        };
        failures.report_message(what);
    }
}

fn stopped<M: Machine>(failures: &Failures, fatal: Fatal<Types<M>>) -> OpenError {
    failures.report_message(fatal.to_string());
    OpenError::Failed(failures.first().unwrap_or_else(|| Failure { what: fatal.to_string().into() }))
}

fn config(cadence: Cadence) -> Result<Config, OpenError> {
    let millis = |duration: std::time::Duration| duration.as_millis() as u64;
    Config {
        cluster_name: "certus".to_owned(),
        heartbeat_interval: millis(limits::HEARTBEAT),
        election_timeout_min: millis(limits::ELECTION_MIN),
        election_timeout_max: millis(limits::ELECTION_MAX),
        max_payload_entries: limits::REPLICATE_ENTRIES,
        install_snapshot_timeout: millis(limits::SNAPSHOT),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(cadence.snapshot),
        max_in_snapshot_log_to_keep: cadence.keep,
        purge_batch_size: cadence.purge,
        // Enabled by `leader_tasks` while this member can win.
        enable_elect: false,
        // The storage may be an older copy: a former leader is on probation like any other member.
        enable_leader_restore: Some(false),
        // A follower whose older data were put back is sent what it lacks.
        allow_log_reversion: Some(true),
        ..Config::default()
    }
    .validate()
    .map_err(|error| OpenError::Limits(Box::new(error)))
}

/// The member number of a cluster's first manager.
pub const FIRST_MEMBER: MemberId = 1;

pub use self::persistence::single_voter::make_three;
#[cfg(test)]
mod tests;
