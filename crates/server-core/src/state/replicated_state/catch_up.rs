//! Linearizable reads: gets Raft's read index from the leader, and waits until it is applied here.
//!
//! A leader needs this too: it may have been replaced while it was paused or partitioned.

use std::time::Duration;

use certus_raft::{MemberId, ProposeError};
use tokio::time::{Instant, sleep, timeout};
use tonic::Code;

use super::{LEADER_POLL_INTERVAL, LEADER_WITHIN, ReplicatedState, StateError};
use crate::state::hurry::is_hurried;

/// Failures for less than this may be an election. After that, readers do not wait for a leader.
const ELECTED_WITHIN: Duration = Duration::from_secs(2);
/// The longest wait for one read index.
const INDEX_WITHIN: Duration = Duration::from_secs(2);

/// The reason why this manager's state may lack committed entries.
#[derive(Clone, Debug)]
enum Lag {
    /// No leader is known, or it does not answer.
    NoLeader,
    /// The leader's message.
    Unconfirmed(String),
    /// The leader does not accept this manager.
    Rejected,
    /// The entries have not arrived in time.
    NotApplied,
    /// The replica has stopped, or leads with a wrong clock.
    Replica(ProposeError),
}

impl Lag {
    /// Returns true if an election would change nothing.
    fn is_lasting(&self) -> bool {
        matches!(self, Lag::Rejected | Lag::Replica(_))
    }
}

impl From<Lag> for StateError {
    fn from(lag: Lag) -> StateError {
        match lag {
            Lag::NoLeader => StateError::Proposal(ProposeError::NotLeading { leader: None }),
            Lag::Unconfirmed(why) => StateError::Elsewhere { why },
            Lag::Replica(error @ (ProposeError::ClockError { .. } | ProposeError::ClockJumped { .. })) => {
                StateError::Proposal(error)
            }
            Lag::Rejected | Lag::NotApplied | Lag::Replica(_) => StateError::Behind,
        }
    }
}

/// Lets concurrent readers share a request for the read index, which costs a round of heartbeats.
#[derive(Default)]
pub(super) struct ReadRounds {
    /// The start and the result of the last round. Locked during a round.
    last: tokio::sync::Mutex<Option<(Instant, Result<u64, Lag>)>>,
    /// The first failure since this manager was last up to date.
    failing_since: parking_lot::Mutex<Option<Instant>>,
}

impl ReadRounds {
    /// Returns the result of a round that began after this call. An earlier one could miss an entry.
    async fn next(&self, round: impl Future<Output = Result<u64, Lag>>) -> Result<u64, Lag> {
        let called_at = Instant::now();
        let mut last = self.last.lock().await;
        match &*last {
            Some((began_at, index)) if *began_at > called_at => index.clone(),
            _ => last.insert((Instant::now(), round.await)).1.clone(),
        }
    }
}

impl ReplicatedState {
    /// Returns true if others can commit without this manager.
    pub fn may_lag(&self) -> bool {
        !(self.replica.leads() && self.replica.is_alone())
    }

    /// Returns true if the last attempt to catch up has failed.
    pub fn fails_to_catch_up(&self) -> bool {
        self.read_rounds.failing_since.lock().is_some()
    }

    /// Waits until everything is applied here that was committed at the time of the call; false if that cannot be
    /// known. Waits for an election, but not for a majority that has been lost for longer.
    pub async fn catch_up(&self) -> bool {
        let mut first_failure = None;
        while let Err(lag) = self.try_catch_up().await {
            // Not from the start of the call: this process may have been paused since.
            let since = first_failure.get_or_insert_with(|| {
                *self.read_rounds.failing_since.lock().get_or_insert_with(Instant::now)
            });
            if lag.is_lasting() || is_hurried() || since.elapsed() >= ELECTED_WITHIN {
                return false;
            }
            sleep(LEADER_POLL_INTERVAL).await;
        }
        true
    }

    /// Catches up before a decision. Waits for a leader as long as a proposal does.
    pub async fn require_current(&self) -> Result<(), StateError> {
        if !self.may_lag() {
            return Ok(());
        }
        let mut lag = Lag::NoLeader;
        let attempts = async {
            loop {
                match self.try_catch_up().await {
                    Ok(()) => return true,
                    Err(last) => lag = last,
                }
                if lag.is_lasting() {
                    return false;
                }
                sleep(LEADER_POLL_INTERVAL).await;
            }
        };
        if timeout(LEADER_WITHIN, attempts).await == Ok(true) {
            return Ok(());
        }
        // Managers whose clocks have jumped elect no leader.
        self.check_clock()?;
        Err(lag.into())
    }

    async fn try_catch_up(&self) -> Result<(), Lag> {
        if self.removed.is_cancelled() {
            return Err(Lag::Rejected);
        }
        let index = match is_hurried() {
            // Its timeouts are shorter, so it shares no round.
            true => self.read_index().await?,
            false => timeout(INDEX_WITHIN, self.read_rounds.next(self.read_index()))
                .await
                .unwrap_or(Err(Lag::NoLeader))?,
        };
        if !self.wait_applied(index).await {
            return Err(Lag::NotApplied);
        }
        *self.read_rounds.failing_since.lock() = None;
        Ok(())
    }

    async fn read_index(&self) -> Result<u64, Lag> {
        match self.replica.read_index().await {
            Ok(index) => Ok(index),
            Err(ProposeError::NotLeading { leader: Some(leader) }) => tokio::select! {
                index = self.read_index_at(leader) => index,
                () = self.replaced(leader) => Err(Lag::NoLeader),
            },
            Err(ProposeError::NotLeading { leader: None }) => Err(Lag::NoLeader),
            Err(error) => Err(Lag::Replica(error)),
        }
    }

    async fn read_index_at(&self, leader: MemberId) -> Result<u64, Lag> {
        let client = self.clients().and_then(|clients| clients.client(leader, None)).ok_or(Lag::NoLeader)?;
        let mut caller = client.clone();
        let reply = caller.read_index(self.read_index_request());
        let reply = self.slow.reply(leader, &client, INDEX_WITHIN, reply).await.ok_or(Lag::NoLeader)?;
        let reply = reply.map_err(|status| match status.code() {
            Code::PermissionDenied | Code::Unauthenticated => Lag::Rejected,
            Code::FailedPrecondition => Lag::Unconfirmed(status.message().to_owned()),
            _ => Lag::NoLeader,
        })?;
        reply.get_ref().now.into_iter().for_each(|now| self.replica.confirm_time(now));
        Ok(reply.get_ref().index)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn readers_share_only_a_round_that_began_after_their_call() {
        let (rounds, begun) = (ReadRounds::default(), Cell::new(0));
        let read_at = async |millis| {
            sleep(Duration::from_millis(millis)).await;
            let round = async {
                begun.set(begun.get() + 1);
                sleep(Duration::from_millis(100)).await;
                Ok(begun.get())
            };
            rounds.next(round).await.unwrap()
        };
        let got = futures_util::future::join_all([0, 0, 10, 90, 110, 500].map(read_at)).await;
        assert_eq!(got, [1, 2, 2, 2, 3, 4]);
    }
}
