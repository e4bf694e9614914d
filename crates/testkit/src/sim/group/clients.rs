//! The group's clients: they send requests to any manager, and record the replies.

use std::time::Duration;

use certus_raft::{Member, MemberId, MembershipError, ProposeError, limits};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use super::super::journal::{self, Receipt};
use super::super::subject::{Broken, Invariant, Workload};
use super::Group;

/// A pending command.
pub(super) struct PendingCommand {
    id: u64,
    /// The number of rows that were acknowledged before it was sent.
    floor: u64,
    begin: Instant,
    task: JoinHandle<Result<Receipt, ProposeError>>,
}

/// A pending read, which returns the number of rows.
pub(super) struct PendingRead {
    member: MemberId,
    floor: u64,
    task: JoinHandle<Option<u64>>,
}

/// A pending membership change.
pub(super) struct PendingChange {
    pub(super) what: MembershipChange,
    task: JoinHandle<Result<(), MembershipError>>,
}

/// The kind of a membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MembershipChange {
    Add(MemberId),
    Remove(MemberId),
}

impl<W: Workload> Group<W> {
    /// Sends commands of some clients, mostly to a leader.
    pub(super) fn send_requests(&mut self) {
        for _ in 0..self.rng.below(CLIENTS) {
            let leader = self.some_leader().filter(|_| !self.rng.once_in(4));
            if let Some(id) = leader.or_else(|| self.any_running()) {
                self.propose(id);
            }
        }
        for _ in 0..self.rng.below(READERS) {
            self.read();
        }
    }

    /// Sends a client's command to this manager.
    pub(super) fn propose(&mut self, id: MemberId) {
        let Some(host) = self.hosts.get(&id) else { return };
        if host.replica.is_some() {
            let mut commands = self.clients.setup(self.history.known());
            if commands.is_empty() {
                commands.push(self.clients.command(&mut self.rng, self.history.known(), host.now()));
            }
            commands.into_iter().for_each(|command| self.send(id, command));
        }
    }

    pub(super) fn send(&mut self, id: MemberId, command: <W::Machine as certus_raft::Machine>::Command) {
        let Ok(replica) = self.replica(id) else { return };
        self.next_id += 1;
        let command = (self.next_id, command);
        let answers = self.answers.0.clone();
        self.commands.push(PendingCommand {
            id: self.next_id,
            floor: self.history.floor(),
            begin: Instant::now(),
            task: tokio::spawn(async move {
                let answer = replica.propose(&command).await;
                answer.inspect(|_| {
                    let _ = answers.send(id);
                })
            }),
        });
    }

    /// Reads from any manager, after the leader has returned its read index.
    fn read(&mut self) {
        let asked = self.some_leader().or_else(|| self.any_running());
        let (Some(asked), Some(member)) = (asked, self.any_running()) else { return };
        let (Ok(asked), Ok(reader)) = (self.replica(asked), self.replica(member)) else { return };
        let task = tokio::spawn(async move {
            let index = asked.read_index().await.ok()?;
            // A follower learns the leader's time with the read index.
            if let Some(time) = asked.confirmed_time().ok().filter(|_| !reader.leads()) {
                reader.confirm_time(time);
            }
            if !reader.wait_applied(index, READ).await {
                return None;
            }
            journal::next_place(&reader.view().ok()?).ok()
        });
        self.readings.push(PendingRead { member, floor: self.history.floor(), task });
    }

    pub(super) fn any_running(&mut self) -> Option<MemberId> {
        let running = self.running().map(|(id, _)| id).collect();
        self.one_of(running)
    }

    /// A replica that considers itself the leader, rightly or not.
    fn some_leader(&mut self) -> Option<MemberId> {
        let leading = self.running().filter(|(_, replica)| replica.status().leading);
        let leading = leading.map(|(id, _)| id).collect();
        self.one_of(leading)
    }

    fn one_of(&mut self, ids: Vec<MemberId>) -> Option<MemberId> {
        let place = usize::try_from(self.rng.below(ids.len() as u64)).ok()?;
        ids.get(place).copied()
    }

    /// Collects the replies since the last step.
    pub(super) async fn collect_replies(&mut self) -> Result<(), Broken> {
        for asked in std::mem::take(&mut self.commands) {
            if !asked.task.is_finished() {
                let waited = asked.begin.elapsed();
                if waited > limits::PROPOSE + SLACK {
                    let what = format!("command {} has no outcome after {} ms", asked.id, waited.as_millis());
                    return Err((Invariant::Alive, what));
                }
                self.commands.push(asked);
                continue;
            }
            let PendingCommand { id, floor, task, .. } = asked;
            match task.await {
                Ok(Ok(receipt)) if receipt.id != id => {
                    let what = format!("the client of command {id} received {receipt:?}");
                    return Err((Invariant::I4, what));
                }
                Ok(Ok(receipt)) => {
                    self.outcome.answered += 1;
                    self.outcome.refused += u64::from(!receipt.accepted);
                    self.history.acknowledged(receipt, floor)?;
                }
                Ok(Err(
                    error @ (ProposeError::NotLeading { .. }
                    | ProposeError::ClockError { .. }
                    | ProposeError::ClockJumped { .. }),
                )) => {
                    self.outcome.not_proposed += 1;
                    self.outcome.clock_off += u64::from(!matches!(error, ProposeError::NotLeading { .. }));
                    self.history.not_proposed(id, error)?;
                }
                Ok(Err(_)) | Err(_) => {
                    self.outcome.unknown += 1;
                    self.open.push(id);
                }
            }
        }
        for reading in std::mem::take(&mut self.readings) {
            if !reading.task.is_finished() {
                self.readings.push(reading);
                continue;
            }
            if let Ok(Some(places)) = reading.task.await {
                self.outcome.reads += 1;
                self.history.read(reading.member, places, reading.floor)?;
            }
        }
        self.finish_change().await;
        Ok(())
    }

    /// Requests a membership change from the leader.
    pub(super) fn change(&mut self, what: MembershipChange) {
        let Some(leader) = self.leader().and_then(|id| self.replica(id).ok()) else { return };
        let task = tokio::spawn(async move {
            let changed = timeout(CHANGE, async {
                match what {
                    MembershipChange::Add(id) => {
                        leader.add_learner(id, Member::at(format!("m{id}"))).await?;
                        leader.promote(id).await
                    }
                    MembershipChange::Remove(id) => leader.remove(id).await,
                }
            });
            changed.await.unwrap_or(Err(MembershipError::Unknown))
        });
        self.change = Some(PendingChange { what, task });
    }

    async fn finish_change(&mut self) {
        let Some(PendingChange { what, task }) = self.change.take_if(|change| change.task.is_finished())
        else {
            return;
        };
        let acknowledged = task.await.unwrap_or(Err(MembershipError::Unknown));
        match (what, acknowledged) {
            (MembershipChange::Add(id), Ok(())) => {
                self.outcome.added += 1;
                self.expected.voters.insert(id);
            }
            (MembershipChange::Remove(id), Ok(())) => {
                self.outcome.removed += 1;
                self.expected.voters.remove(&id);
                self.expected.removed.insert(id);
                if let Some(host) = self.hosts.get_mut(&id) {
                    host.removed = true;
                }
            }
            (
                MembershipChange::Remove(_),
                Err(
                    MembershipError::NotLeading { .. }
                    | MembershipError::InProgress
                    | MembershipError::NotAMember { .. }
                    | MembershipError::LastVoter { .. }
                    | MembershipError::TooFewLeft { .. },
                ),
            ) => {}
            (MembershipChange::Add(id) | MembershipChange::Remove(id), Err(_)) => {
                self.outcome.changes_open += 1;
                self.expected.open.insert(id);
            }
        }
    }
}

/// One more than the largest number of commands in a step.
const CLIENTS: u64 = 4;
/// One more than the largest number of reads in a step.
const READERS: u64 = 4;
/// The extra time that the simulation adds to the time limit of a proposal: one step.
const SLACK: Duration = Duration::from_secs(1);
/// The time limit for a reader's replica to catch up.
const READ: Duration = Duration::from_secs(5);
/// The time limit for a membership change; afterwards its outcome is unknown.
const CHANGE: Duration = Duration::from_secs(25);
