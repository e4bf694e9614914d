//! The cluster's replicated state, as this manager reads and changes it: the Raft replica with `ca` as its
//! state machine.

pub(crate) mod baseline;
mod catch_up;
pub mod clock_check;
mod preview;

use std::net::IpAddr;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use certus_ca::store::{Store, StoreError, View};
use certus_ca::{Command, Refusal, Reply};
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{Feature, PublicUrl, UnixTime, error_code};
use certus_raft::storage::{StateView, StorageError, blocking};
use certus_raft::{Machine, MemberId, ProposeError, Replayed, Replica};
use certus_tls::Clock;
use tokio_util::sync::CancellationToken;

use self::baseline::Migration;
use self::catch_up::ReadRounds;
use self::clock_check::ClockError;
use crate::state::forward::{Forwarded, Forwarder};
use crate::state::hurry::Slow;
use crate::state::manager_clients::ManagerClients;
use crate::state::requester;

/// The state machine of the log: `ca` decides what its commands do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct CaMachine;

impl Machine for CaMachine {
    type Command = Command;
    type Reply = Result<Reply, Refusal>;

    fn encode(command: &Command) -> Vec<u8> {
        certus_ca::format::encode_command(command)
    }

    fn apply(store: &mut dyn Store, at: i64, command: &[u8]) -> Result<Result<Reply, Refusal>, StoreError> {
        let (command, from) = certus_ca::format::decode_logged(command).map_err(|error| StoreError {
            table: certus_ca::store::Table::Meta,
            what: format!("a command of the log cannot be read: {error}"),
        })?;
        certus_ca::apply_from(store, UnixTime::from_secs(at), &command, from)
    }

    fn sets_time(command: &[u8]) -> bool {
        certus_ca::format::sets_time_back(command)
    }

    fn revision(view: &dyn View) -> Result<u64, StoreError> {
        certus_ca::revision(view)
    }
}

/// Reads and changes the replicated state.
pub struct ReplicatedState {
    pub replica: Replica<CaMachine>,
    pub clock: Clock,
    /// Clients of the other managers, and the forwarder to the leader; none while a cluster is being
    /// initialised.
    others: Option<(ManagerClients, Forwarder)>,
    /// Identifies this manager's installation to the others, so that they notice a copy.
    installation: OnceLock<Vec<u8>>,
    /// Cancelled when this manager stops because it has left or was removed. It gets no further entries.
    pub removed: CancellationToken,
    pub(super) slow: Slow,
    migration: Migration,
    read_rounds: ReadRounds,
}

impl ReplicatedState {
    /// Creates the state of a manager that has no clients of other managers.
    pub fn alone(replica: Replica<CaMachine>, clock: Clock) -> ReplicatedState {
        ReplicatedState {
            replica,
            clock,
            others: None,
            installation: OnceLock::new(),
            removed: CancellationToken::new(),
            slow: Slow::default(),
            migration: Migration::default(),
            read_rounds: ReadRounds::default(),
        }
    }

    /// Creates the state of a manager that reaches the other managers through `clients`.
    pub fn among(replica: Replica<CaMachine>, clock: Clock, clients: ManagerClients) -> ReplicatedState {
        let forwarder = Forwarder::new(clients.clone());
        let others = Some((clients, forwarder));
        ReplicatedState { others, ..ReplicatedState::alone(replica, clock) }
    }

    /// Returns the clients of the other managers.
    pub fn clients(&self) -> Option<&ManagerClients> {
        self.others.as_ref().map(|(clients, _)| clients)
    }

    /// Returns the time of this manager's clock.
    pub fn now(&self) -> UnixTime {
        (self.clock)()
    }

    /// Reads a few rows of the tables, in one consistent view.
    ///
    /// They are in the store's cache or one page away, so this blocks the worker thread. Measured: a handover
    /// to another thread costs a fifth of the certificates a second.
    pub fn read<T>(&self, query: impl FnOnce(&StateView) -> Result<T, StoreError>) -> Result<T, StateError> {
        let view = self.replica.view().map_err(StateError::Storage)?;
        query(&view).map_err(StateError::Store)
    }

    /// Reads many rows of the tables: pages of lists, whole bundles.
    pub fn scan<T>(&self, query: impl FnOnce(&StateView) -> Result<T, StoreError>) -> Result<T, StateError> {
        blocking(|| self.read(query))
    }

    /// Returns the states that the log leads to. Without a leader, it may end with acknowledged entries that are not applied.
    pub fn replay_log(&self) -> Result<Replayed, StateError> {
        self.replica.replay_log().map_err(|error| {
            let why = Diagnostic::new(error_code::UNAVAILABLE, "the manager's log cannot be read");
            StateError::Explained(why.fact("because", error).hint("use another manager"))
        })
    }

    /// Runs a query that the rules may refuse. The tables of a follower, or of a new leader, may lack
    /// committed entries, so a refused query runs again once they are applied. If that cannot be known, the
    /// error is [`StateError::Behind`] and no refusal: a node that another manager just admitted must not be
    /// reported as unknown.
    pub async fn plan<T>(
        &self,
        query: impl Fn(&StateView) -> Result<Result<T, Refusal>, StoreError>,
    ) -> Result<T, StateError> {
        if let Ok(planned) = self.read(&query)? {
            return Ok(planned);
        }
        match self.catch_up().await {
            true => self.read(&query)?.map_err(StateError::Refused),
            false => Err(StateError::Behind),
        }
    }

    /// Proposes a command. When this returns, it is durable on a majority and applied here (I4).
    ///
    /// Waits for a leader during an election. Never proposes a command twice.
    pub async fn propose(&self, command: &Command) -> Result<Reply, StateError> {
        let begin = Instant::now();
        let reply = tokio::time::timeout(ANSWER_WITHIN, self.propose_or_forward(command)).await;
        let timed_out =
            |_| Err(StateError::Unknown { why: format!("not within {} s", ANSWER_WITHIN.as_secs()) });
        let reply = reply.unwrap_or_else(timed_out);
        if let Err(StateError::Refused(_)) = reply {
            requester::note_refusal();
        }
        if let (Some((clients, _)), Ok(_)) = (&self.others, &reply) {
            clients.metrics().committed(begin.elapsed());
        }
        reply
    }

    /// Returns true if the log may contain commands that need `feature`.
    pub fn uses(&self, feature: Feature) -> Result<bool, StateError> {
        self.read(|view| certus_ca::uses(view, feature))
    }

    /// Returns the public URL of the CRLs, for new certificates.
    pub fn public_url(&self) -> Result<Option<PublicUrl>, StateError> {
        self.read(|view| certus_ca::public_url(view))
    }

    /// Returns the address from which `command` is requested, if every manager can read it in the log.
    fn address_of(&self, command: &Command) -> Option<IpAddr> {
        // A manager proposes this in its own name, for the caller whose token it has verified.
        let is_for_caller =
            matches!(command, Command::LifeCycle(certus_ca::LifeCycleCommand::AdmitByRule { .. }));
        requester::address_of(command.requester().filter(|_| !is_for_caller)).filter(|_| self.is_migrated())
    }

    async fn propose_or_forward(&self, command: &Command) -> Result<Reply, StateError> {
        if !baseline::may_precede(command) {
            self.require_migrated().map_err(StateError::Explained)?;
        }
        // A command that an older manager cannot read would stop it: see `features::use_features`.
        if let Some(feature) = command.feature().filter(|feature| *feature > Feature::LAST_OF_BASELINE)
            && !self.uses(feature)?
        {
            let message = format!("the managers do not use the feature `{feature}`, which this needs");
            return Err(StateError::Explained(Diagnostic::new(error_code::VERSIONS_DIFFER, message)));
        }
        self.check_time_for(command)?;
        // A command that is too large must not reach the log, where it would stop every replica.
        let from = self.address_of(command);
        let bytes = certus_ca::format::encode_for_log(command, from).map_err(StateError::Refused)?;
        let until = Instant::now() + LEADER_WITHIN;
        loop {
            let leader = match self.replica.propose_encoded(bytes.clone()).await {
                Ok(committed) => return committed.reply.map_err(StateError::Refused),
                Err(ProposeError::NotLeading { leader }) => leader,
                Err(error) => return Err(StateError::Proposal(error)),
            };
            if let (Some(leader), Some((clients, forwarder))) = (leader, &self.others) {
                let forwarded = tokio::select! {
                    forwarded = forwarder.forward(leader, bytes.clone()) => forwarded,
                    () = self.superseded(leader) => {
                        Forwarded::Unknown("the leader changed before it answered".to_owned())
                    }
                };
                clients.metrics().forwarded(matches!(forwarded, Forwarded::Committed { .. }));
                match forwarded {
                    Forwarded::Committed { outcome, index } => {
                        // Read-your-writes: wait until the command is applied here. Ignore a timeout, because
                        // it is committed anyway.
                        self.wait_applied(index).await;
                        return outcome.map_err(StateError::Refused);
                    }
                    Forwarded::NotProposed => {}
                    Forwarded::Unknown(why) => return Err(StateError::Unknown { why }),
                    Forwarded::Failed(why) => return Err(StateError::Elsewhere { why }),
                }
            }
            if self.others.is_none() || self.removed.is_cancelled() || Instant::now() >= until {
                return Err(StateError::Proposal(ProposeError::NotLeading { leader }));
            }
            tokio::time::sleep(LEADER_POLL_INTERVAL).await;
        }
    }

    /// Waits until the committed entry at `index` is applied here; false if it does not arrive.
    async fn wait_applied(&self, index: u64) -> bool {
        self.removed.run_until_cancelled(self.replica.wait_applied(index, APPLIED_WITHIN)).await == Some(true)
    }

    /// Returns once another manager than `leader` leads. A leader that was partitioned or paused never answers.
    async fn replaced(&self, leader: MemberId) {
        while self.replica.status().leader.is_none_or(|leads| leads == leader) {
            tokio::time::sleep(LEADER_POLL_INTERVAL).await;
        }
    }

    /// Returns shortly after `leader` was replaced, which leaves time for a late answer.
    async fn superseded(&self, leader: MemberId) {
        self.replaced(leader).await;
        tokio::time::sleep(LATE_ANSWER).await;
    }

    /// Waits until this manager's state has reached `revision`, for `timeout` at most.
    pub async fn wait_revision(&self, revision: u64, timeout: Duration) {
        let mut known = self.replica.revision();
        let _ = tokio::time::timeout(timeout, known.wait_for(|known| *known >= revision)).await;
    }

    /// Returns true if this manager's state is certainly incomplete: it lacks this manager or the leader.
    pub fn is_partial(&self) -> bool {
        let knows = |leader: MemberId| {
            self.read(|view| certus_ca::all_managers(view))
                .is_ok_and(|all| all.iter().any(|one| one.member == leader))
        };
        !self.replica.is_member() || !self.replica.status().leader.is_none_or(knows)
    }

    /// Builds the request for the commit index, which identifies this installation.
    pub(crate) fn read_index_request(&self) -> certus_wire::v1::ReadIndexRequest {
        certus_wire::v1::ReadIndexRequest {
            installation: self.installation.get().cloned().unwrap_or_default(),
        }
    }

    /// Sets the installation that requests identify; the first call counts.
    pub fn set_installation(&self, installation: Vec<u8>) {
        let _ = self.installation.set(installation);
    }
}

/// The timeout of a proposal. Callers time out after ten seconds, and must get this manager's error before
/// that.
const ANSWER_WITHIN: Duration = Duration::from_millis(7_500);
/// The longest wait for a leader. An election takes about two seconds.
const LEADER_WITHIN: Duration = Duration::from_secs(7);
/// How often to check for a leader.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The wait for an answer that a replaced leader may already have sent.
const LATE_ANSWER: Duration = Duration::from_millis(500);
/// The longest wait for a committed entry to be applied here. A follower learns of the commit with the next
/// heartbeat.
const APPLIED_WITHIN: Duration = Duration::from_secs(2);

/// Returns the error of a command that is in the log but not committed. The command may still be committed
/// when more managers are back.
pub(crate) fn undecided() -> Diagnostic {
    let message = "it is not decided, and may still take effect when a quorum of the managers answers again";
    Diagnostic::new(error_code::UNAVAILABLE, message).hint(
        "check whether it did before you repeat it: certus manager list, certus node info ID, certus token \
         list",
    )
}

/// The replicated state was not read or changed.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    /// The rules refuse the command.
    #[error(transparent)]
    Refused(Refusal),
    /// The store cannot be read.
    #[error("the manager's store cannot be read")]
    Storage(#[source] StorageError),
    /// The store holds a malformed record.
    #[error("the manager's store is damaged")]
    Store(#[source] StoreError),
    /// The command was not committed, or its outcome is unknown. The source says which.
    #[error("the manager cannot commit it now")]
    Proposal(#[source] ProposeError),
    /// This manager's clock or the cluster's time is wrong. Nothing was proposed.
    #[error(transparent)]
    Clock(ClockError),
    /// The command was proposed, and its outcome is unknown.
    #[error("it is not decided, and may still take effect ({why})")]
    Unknown {
        /// The reason why the outcome is unknown.
        why: String,
    },
    /// The leader could not commit the command.
    #[error("the leader cannot commit it now ({why})")]
    Elsewhere {
        /// The leader's message.
        why: String,
    },
    /// The local tables refuse the command, but may lack committed entries.
    #[error("this manager does not know now what the others have committed, and cannot judge the request")]
    Behind,
    /// A complete diagnostic, from another manager or from a check before the request.
    #[error("{}", .0.message)]
    Explained(Diagnostic),
    /// The reply is of another kind than the request: a bug.
    #[error("the cluster answered a {request} with something else")]
    Mismatched {
        /// The request.
        request: &'static str,
    },
}

impl Explain for StateError {
    fn explain(&self) -> Diagnostic {
        let with_cause = |error: &dyn std::error::Error| {
            Diagnostic::new(error_code::UNAVAILABLE, self.to_string())
                .fact("because", error)
                .hint("see the manager's log; the same call may succeed later")
        };
        match self {
            StateError::Refused(refusal) => refusal.explain(),
            StateError::Storage(error) => with_cause(error),
            StateError::Store(error) => with_cause(error),
            StateError::Proposal(ProposeError::NotLeading { leader: None }) => {
                let message =
                    "no manager leads now: a quorum of the voters must reach each other to decide anything";
                Diagnostic::new(error_code::UNAVAILABLE, message).hint(
                    "start the managers that certus cluster status shows as unreachable. If several have new \
                     addresses: certus manager start --manager HOST:PORT,HOST:PORT",
                )
            }
            StateError::Proposal(
                error @ (ProposeError::Unknown | ProposeError::Stopped | ProposeError::Failed(_)),
            ) => undecided().fact("because", error),
            StateError::Proposal(
                error @ (ProposeError::ClockError { .. } | ProposeError::ClockJumped { .. }),
            ) => with_cause(error).hint("certus cluster clock shows which clock is wrong, and what to do"),
            // Callers try another manager, and try again.
            StateError::Clock(error) => Diagnostic { code: error_code::UNAVAILABLE, ..error.explain() },
            StateError::Proposal(error) => with_cause(error),
            StateError::Unknown { why } => undecided().fact("because", why),
            StateError::Explained(why) => why.clone(),
            StateError::Elsewhere { .. } | StateError::Behind => {
                Diagnostic::new(error_code::UNAVAILABLE, self.to_string())
                    .hint("the same call may succeed later, or at another manager. If that persists: certus cluster status")
            }
            StateError::Mismatched { .. } => Diagnostic::new(error_code::UNAVAILABLE, self.to_string()),
        }
    }
}

certus_pki::into_diagnostic!(StateError);

impl From<StateError> for tonic::Status {
    fn from(error: StateError) -> tonic::Status {
        certus_wire::status::to_status(&error.explain())
    }
}
