//! The periodic tasks of every member: checking its clock, allowing elections, finishing
//! interrupted membership changes, and saving the commit index.
//!
//! A leader that must not propose stops its heartbeats, so that the others elect a new one.

use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::ServerState;
use openraft::rt::WatchReceiver;
use tokio::time::{Instant, sleep};

use super::error::{MembershipError, ProposeError};
use super::state_machine::Machine;
use super::storage::blocking;
use super::storage::log::LogMeta;
use super::types::LogId;
use super::{Inner, Replica, codec, limits};

/// Runs the tasks until the replica is dropped.
pub(super) async fn run<M: Machine>(replica: Weak<Inner<M>>) {
    // The start of the current clock error; `None` while our clock passes the check.
    let mut off_since: Option<Instant> = None;
    let (mut applied_before, mut saved) = (None, None);
    loop {
        sleep(limits::HEARTBEAT).await;
        let Some(inner) = replica.upgrade() else { return };
        if inner.failures.stopping() || inner.raft.metrics().borrow_watched().running_state.is_err() {
            return;
        }
        let replica = Replica { inner };
        if replica.status().voter && !replica.inner.probation.is_active() {
            replica.inner.contacts.forget_silent_leader();
        }
        replica.inner.clocks.accept_if_corrected(|| replica.view().ok()?.at().ok());
        off_since = replica.check_clock(off_since);
        let applied = replica.inner.raft.metrics().borrow_watched().last_applied;
        if std::mem::replace(&mut applied_before, applied) == applied && applied != saved {
            applied.iter().for_each(|applied| replica.save_committed(applied));
            saved = applied;
        }
        replica.finish_interrupted_change().await;
    }
}

impl<M: Machine> Replica<M> {
    /// Returns the time of this member's clock, if a majority agrees with it.
    ///
    /// # Errors
    /// The clock has jumped, or differs from the majority's. `NotLeading` on a leader that cannot compare it yet.
    pub fn confirmed_time(&self) -> Result<i64, ProposeError> {
        let clocks = &self.inner.clocks;
        let metrics = self.inner.raft.metrics();
        let now = metrics.borrow_watched();
        let own = clocks.now();
        match now.state {
            ServerState::Leader => clocks.check(own, now.id, now.membership_config.membership())?,
            _ => clocks.check_follower(own)?,
        }
        Ok(own)
    }

    /// Records the [confirmed time](Replica::confirmed_time) that the leader has just reported.
    pub fn confirm_time(&self, time: i64) {
        self.inner.clocks.confirm(time);
    }

    /// Returns the present by the leader's time, if it has reported that within `age`.
    pub fn leaders_time(&self, age: Duration) -> Option<i64> {
        self.inner.clocks.confirmed_within(age)
    }

    /// Accepts this member's clock after a jump, because an operator says that it is right.
    pub fn accept_clock(&self) {
        self.inner.clocks.accept();
    }

    /// Checks our clock, and returns when the current clock error began. While our clock differs from the other
    /// voters', alternates between pausing heartbeats and elections and resuming them to compare the clocks again.
    fn check_clock(&self, off_since: Option<Instant>) -> Option<Instant> {
        let raft = &self.inner.raft;
        let off = self.clock_error();
        let since = off.as_ref().map(|_| off_since.unwrap_or_else(Instant::now));
        if let (Some(error), None) = (&off, off_since) {
            tracing::error!(%error, "this manager proposes nothing until its clock is corrected");
        }
        let round = (limits::HEARTBEAT_PAUSE + limits::HEARTBEAT_RESUME).as_millis();
        // A single voter has no other member that could take over.
        let is_paused = !self.is_alone()
            && since.is_some_and(|since| {
                since.elapsed().as_millis() % round < limits::HEARTBEAT_PAUSE.as_millis()
            });
        raft.runtime_config().heartbeat(!is_paused);
        raft.runtime_config().elect(!is_paused && self.may_be_candidate());
        since
    }

    /// Returns an error if our clock differs from the other voters', or has jumped.
    pub(crate) fn clock_error(&self) -> Option<ProposeError> {
        let metrics = self.inner.raft.metrics();
        let now = metrics.borrow_watched();
        let clocks = &self.inner.clocks;
        let checked = clocks.check(clocks.now(), now.id, now.membership_config.membership());
        checked.err().filter(|error| {
            matches!(error, ProposeError::ClockError { .. } | ProposeError::ClockJumped { .. })
        })
    }

    /// Saves the commit index of an idle log; a busy one saves it with the next entry. Otherwise a member that crashes and
    /// finds no majority would serve a state without the last entry. A single voter applies its whole log.
    fn save_committed(&self, committed: &LogId) {
        let Inner { storage, failures, .. } = &*self.inner;
        if !self.is_alone()
            && storage.durable_next() <= committed.index
            && let Err(error) =
                blocking(|| storage.set_log_meta(LogMeta::Committed, &codec::encode_log_id(committed)))
        {
            failures.report(&error);
        }
    }

    fn may_be_candidate(&self) -> bool {
        self.inner.can_win.load(Ordering::Relaxed) && !self.inner.probation.is_active()
    }

    /// Finishes a membership change that another leader began, once its first step is applied.
    async fn finish_interrupted_change(&self) {
        let applied = {
            let metrics = self.inner.raft.metrics();
            let now = metrics.borrow_watched();
            let changed = now.membership_config.log_id().map(|id| id.index);
            now.state == ServerState::Leader && now.last_applied.map(|id| id.index) >= changed
        };
        if !applied || !self.is_joint() {
            return;
        }
        match self.finish_change().await {
            Ok(()) => tracing::info!("finished the membership change that another leader began"),
            // This leader's own change is in progress.
            Err(MembershipError::InProgress) => {}
            Err(error) => tracing::warn!(%error, "an interrupted membership change is not finished yet"),
        }
    }
}
