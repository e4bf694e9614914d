//! Forwards commands of a follower to the leader.
//!
//! Waiting commands are sent together, as in the leader's own proposer. A command is never sent twice: if its
//! outcome is unknown, the caller decides what to do.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use certus_ca::{Refusal, Reply};
use certus_raft::limits::{BATCH_COMMANDS, QUEUE_COMMANDS};
use certus_raft::{Batches, MemberId, Queued};
use certus_wire::v1;
use certus_wire::v1::proposed::Kind;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, oneshot};

use crate::state::manager_clients::{ManagerClients, with_causes};

/// The outcome of a command that was sent to the leader.
#[derive(Clone, Debug)]
pub(crate) enum Forwarded {
    /// The command is committed in the entry with this index.
    Committed { outcome: Box<Result<Reply, Refusal>>, index: u64 },
    /// The command was not proposed: the receiver does not lead, or was not reached.
    NotProposed,
    /// The command may have been committed.
    Unknown(String),
    /// The command was not committed, and would not be if it were sent again now.
    Failed(String),
}

type QueuedCommand = Queued<Forwarded>;

/// Sends commands to the leader. Clones share the queues.
///
/// Each current or former leader has a queue of its own: a lost leader that does not answer must not delay
/// commands for the next.
#[derive(Clone)]
pub(crate) struct Forwarder {
    clients: ManagerClients,
    queues: Arc<Mutex<HashMap<MemberId, mpsc::Sender<QueuedCommand>>>>,
}

impl Forwarder {
    pub(crate) fn new(clients: ManagerClients) -> Forwarder {
        Forwarder { clients, queues: Arc::default() }
    }

    /// Sends one command to `leader`, and waits for its outcome.
    ///
    /// If the future is dropped, the command may still be sent.
    pub(crate) async fn forward(&self, leader: MemberId, command: Vec<u8>) -> Forwarded {
        let (answer, forwarded) = oneshot::channel();
        if self.queue(leader).send(QueuedCommand { command, answer }).await.is_err() {
            return Forwarded::NotProposed;
        }
        forwarded.await.unwrap_or_else(|_| Forwarded::Unknown("the manager stops".to_owned()))
    }

    /// Returns the queue of a leader. Each member that ever led has a queue; a cluster has a handful of
    /// managers.
    fn queue(&self, leader: MemberId) -> mpsc::Sender<QueuedCommand> {
        let mut queues = self.queues.lock();
        let queue = queues.entry(leader).or_insert_with(|| {
            let (queue, waiting) = mpsc::channel(QUEUE_COMMANDS);
            tokio::spawn(run(self.clients.clone(), leader, waiting));
            queue
        });
        queue.clone()
    }
}

async fn run(clients: ManagerClients, leader: MemberId, queue: mpsc::Receiver<QueuedCommand>) {
    let permits = Arc::new(Semaphore::new(BATCHES_AT_ONCE));
    let mut batches = Batches::new(queue, BATCH_COMMANDS);
    while let Ok(permit) = permits.clone().acquire_owned().await
        && let Some(batch) = batches.next().await
    {
        let clients = clients.clone();
        let sent = tokio::spawn(async move {
            send(&clients, leader, batch).await;
            drop(permit);
        });
        let _ = tokio::time::timeout(OVERLAP_AFTER, sent).await;
    }
}

async fn send(clients: &ManagerClients, leader: MemberId, batch: Vec<QueuedCommand>) {
    let (commands, answers) = Queued::split(batch);
    if commands.is_empty() {
        return;
    }
    let Some(mut client) = clients.client(leader, None) else {
        answers.into_iter().for_each(|answer| drop(answer.send(Forwarded::NotProposed)));
        return;
    };
    let call = client.propose(v1::ProposeRequest { commands });
    let outcomes: Vec<Forwarded> = match tokio::time::timeout(CALL_TIMEOUT, call).await {
        Ok(Ok(reply)) => reply.into_inner().proposed.into_iter().map(forwarded).collect(),
        // The handshake or the authorisation failed, so nothing was proposed.
        Ok(Err(status)) if was_never_proposed(&status) => vec![Forwarded::NotProposed; answers.len()],
        Ok(Err(status)) => vec![Forwarded::Unknown(with_causes(&status)); answers.len()],
        Err(_) => {
            let why = format!("the leader did not answer within {} s", CALL_TIMEOUT.as_secs());
            vec![Forwarded::Unknown(why); answers.len()]
        }
    };
    let mut outcomes = outcomes.into_iter();
    for answer in answers {
        let missing = || Forwarded::Unknown("the leader answered for fewer commands".to_owned());
        let _ = answer.send(outcomes.next().unwrap_or_else(missing));
    }
}

/// Returns true if the call never reached the leader's proposer: it could not connect, or was rejected.
fn was_never_proposed(status: &tonic::Status) -> bool {
    match status.code() {
        tonic::Code::PermissionDenied | tonic::Code::Unauthenticated => true,
        tonic::Code::Unavailable | tonic::Code::Unknown => certus_client::api::never_sent(status),
        _ => false,
    }
}

fn forwarded(proposed: v1::Proposed) -> Forwarded {
    match proposed.kind {
        Some(Kind::Committed(committed)) => {
            match certus_ca::format::decode_outcome(&committed.outcome) {
                Ok(outcome) => Forwarded::Committed { outcome: Box::new(outcome), index: committed.index },
                // It is committed. A newer leader sent an answer that this version cannot read.
                Err(error) => Forwarded::Unknown(format!("the leader's answer cannot be read: {error}")),
            }
        }
        Some(Kind::NotLeading(_)) => Forwarded::NotProposed,
        Some(Kind::Unknown(why)) => Forwarded::Unknown(why),
        Some(Kind::Failed(why)) => Forwarded::Failed(why),
        None => Forwarded::Unknown("the leader answered nothing".to_owned()),
    }
}

/// Batches in flight: one is sent while the previous one is being written. More would only be smaller.
const BATCHES_AT_ONCE: usize = 2;

/// The next batch fills for this long, unless the last one is answered sooner. Only a slow leader gains from two.
const OVERLAP_AFTER: Duration = Duration::from_millis(20);
/// The timeout of a call to the leader: a little longer than the leader waits for its quorum, so that its own
/// error arrives.
const CALL_TIMEOUT: Duration = Duration::from_secs(8);
