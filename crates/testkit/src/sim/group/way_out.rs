//! After the last fault: a node joins, at once or after the command that the managers' hint names.

use certus_raft::{MemberId, ProposeError};
use tokio::time::Instant;

use super::super::subject::{Broken, Invariant, Workload};
use super::host::true_time;
use super::{Group, LIVENESS};

/// More than the commands of the longest way: two features, the time, an issuer, a root, a token and the join.
const COMMANDS_MAX: usize = 30;

impl<W: Workload> Group<W> {
    /// Does what `certus cluster clock --accept` does, if a manager reports a jump although all clocks are right.
    pub(super) fn accept_clocks_if_told(&mut self) -> Result<(), Broken> {
        let has_jumped = self
            .running()
            .any(|(_, replica)| matches!(replica.confirmed_time(), Err(ProposeError::ClockJumped { .. })));
        if has_jumped && !self.has_wrong_start {
            return Err((
                Invariant::WayOut,
                "a clock is back at its former time, and still counts as wrong".to_owned(),
            ));
        }
        if has_jumped {
            self.running().for_each(|(_, replica)| replica.accept_clock());
            self.outcome.accepted_clocks = 1;
        }
        Ok(())
    }

    /// A transfer of the leadership may still be under way.
    async fn wait_for_leader(&mut self) -> Result<MemberId, Broken> {
        let begin = Instant::now();
        while begin.elapsed() <= LIVENESS {
            match self.leader() {
                Some(leader) => return Ok(leader),
                None => self.step().await?,
            }
        }
        Err((Invariant::Alive, "the leader is gone".to_owned()))
    }

    pub(super) async fn join_at_last(&mut self) -> Result<(), Broken> {
        for _ in 0..COMMANDS_MAX {
            let leader = self.wait_for_leader().await?;
            let view = self.replica(leader)?.view().map_err(|error| (Invariant::Alive, error.to_string()))?;
            let log_time = view.at().map_err(|error| (Invariant::Alive, error.to_string()))?;
            let now = true_time(self.begin);
            self.outcome.set_back |= u64::from(log_time > now + super::CLOCKS_OFF_S);
            let Some(command) =
                self.clients.toward_join(&mut self.rng, self.history.known(), now, log_time)?
            else {
                return Ok(());
            };
            self.send(leader, command);
            while !self.commands.is_empty() {
                self.step().await?;
            }
            self.check_replicas()?;
        }
        Err((Invariant::WayOut, format!("no node has joined after {COMMANDS_MAX} commands")))
    }
}
