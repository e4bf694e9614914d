//! The proposer: combines queued commands into one log entry, and writes one entry at a time.
//!
//! This is the group commit: while one entry is being written, the next one fills.

use std::sync::Arc;
use std::time::Duration;

use openraft::errors::{ClientWriteError, Fatal, ForwardReason, RaftError};
use openraft::metrics::RaftServerMetrics;
use openraft::raft::ClientWriteResponse;
use openraft::rt::WatchReceiver;
use openraft::{Instant, ServerState};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use super::batches::{Batches, Queued};
use super::clocks::Clocks;
use super::error::ProposeError;
use super::failure::Failures;
use super::limits;
use super::persistence::state::Raft;
use super::state_machine::Machine;
use super::types::{Batch, Metrics, Types};

/// The result of a proposal.
pub(super) type Proposed<R> = Result<Committed<R>, ProposeError>;

/// The result of a committed command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed<R> {
    /// The machine's reply.
    pub reply: R,
    /// The log index of the entry: a state that has applied it includes the command.
    pub index: u64,
}

/// The task that proposes the commands from the queue.
pub(super) struct Proposer<M: Machine> {
    pub(super) raft: Raft<M>,
    pub(super) clocks: Clocks,
    pub(super) failures: Failures,
    pub(super) proposing: Arc<Mutex<()>>,
}

type Written<M> = Result<ClientWriteResponse<Types<M>>, RaftError<Types<M>, ClientWriteError<Types<M>>>>;

impl<M: Machine> Proposer<M> {
    /// Runs until every sender of the queue is dropped.
    pub(super) async fn run(self, mut batches: Batches<Proposed<M::Reply>>) {
        while let Some(batch) = batches.next().await {
            let _proposing = self.proposing.lock().await;
            let (commands, answers) = Queued::split(batch);
            if commands.is_empty() {
                continue;
            }
            match self.write(commands).await {
                Ok(response) => {
                    let index = response.log_id.index;
                    let replies = response.data.0;
                    for (answer, reply) in answers.into_iter().zip(replies) {
                        // The caller may have been cancelled; the command is committed nevertheless.
                        let _ = answer.send(Ok(Committed { reply, index }));
                    }
                }
                Err(error) => {
                    for answer in answers {
                        let _ = answer.send(Err(error.clone()));
                    }
                }
            }
        }
    }

    async fn write(&self, commands: Vec<Vec<u8>>) -> Result<ClientWriteResponse<Types<M>>, ProposeError> {
        let at = self.clocks.now();
        self.may_propose(at)?;
        // Watch `server_metrics`: the full `metrics` change several times while an entry is written.
        let mut server_metrics = self.raft.server_metrics();
        let term = server_metrics.borrow_watched().vote.leader_id.term;
        let written = self.raft.client_write(Batch { at, commands });
        tokio::pin!(written);
        let lost = async {
            let lost = |now: &RaftServerMetrics<Types<M>>| {
                now.state != ServerState::Leader || now.vote.leader_id.term != term
            };
            drop(server_metrics.wait_until(lost).await);
        };
        // From here on a command must not be reported as uncommitted. The entry may also be in another member's log,
        // and that member may commit it later, even if openraft names another leader.
        tokio::select! {
            biased;
            written = &mut written => self.outcome(written),
            () = lost => match timeout(limits::LOST_LEAD, written).await {
                Ok(written) => self.outcome(written),
                Err(_) => Err(ProposeError::Unknown),
            },
            () = sleep(limits::PROPOSE) => Err(ProposeError::Unknown),
        }
    }

    /// Returns an error if this member cannot commit a proposal, or must not propose because its clock is off.
    fn may_propose(&self, at: i64) -> Result<(), ProposeError> {
        let metrics = self.raft.metrics();
        let now = metrics.borrow_watched();
        leads(&now)?;
        self.clocks.check(at, now.id, now.membership_config.membership())
    }

    fn outcome(&self, written: Written<M>) -> Result<ClientWriteResponse<Types<M>>, ProposeError> {
        written.map_err(|error| match error {
            // No majority has answered within the lease, so nothing was appended.
            RaftError::APIError(ClientWriteError::ForwardToLeader(forward))
                if forward.reason == ForwardReason::LeaseExpired =>
            {
                ProposeError::NotLeading { leader: None }
            }
            // This member led a moment ago, so the entry may have reached the log. The next leader removed it
            // from ours, but a third member may still have it.
            RaftError::APIError(_) => ProposeError::Unknown,
            RaftError::Fatal(fatal) => ended(&fatal, &self.failures),
        })
    }
}

/// Returns an error unless this replica leads and a majority confirmed it recently.
pub(super) fn leads<M: Machine>(now: &Metrics<M>) -> Result<(), ProposeError> {
    if now.running_state.is_ok() && now.state != ServerState::Leader {
        return Err(ProposeError::NotLeading { leader: now.current_leader.filter(|id| *id != now.id) });
    }
    if quorum_silence(now).is_some_and(|silence| silence > limits::QUORUM_SILENCE) {
        return Err(ProposeError::NotLeading { leader: None });
    }
    Ok(())
}

/// Returns the time since a majority last confirmed this replica, if it leads.
pub(super) fn quorum_silence<M: Machine>(now: &Metrics<M>) -> Option<Duration> {
    let confirmed = now.last_quorum_acked.filter(|_| now.state == ServerState::Leader)?;
    Some(if now.membership_config.voter_ids().eq([now.id]) { Duration::ZERO } else { confirmed.elapsed() })
}

/// Converts the end of the Raft core into the error for pending callers.
pub(super) fn ended<M: Machine>(fatal: &Fatal<Types<M>>, failures: &Failures) -> ProposeError {
    if !(matches!(fatal, Fatal::Stopped) && failures.stopping()) {
        failures.report_message(fatal.to_string());
    }
    match failures.first() {
        Some(failure) => ProposeError::Failed(failure),
        None => ProposeError::Stopped,
    }
}
