//! What a simulation runs and what it checks: a machine, its clients, and the invariants.

use std::fmt;

use certus_ca::store::{Table, View};
use certus_raft::Machine;

use crate::rng::SeededRng;

/// A machine whose replies can be divided into successes and refusals.
pub trait Subject: Machine {
    /// Returns true if the command was carried out.
    fn accepted(reply: &Self::Reply) -> bool;

    /// Returns true if a refusal may write this row: I8 excludes audit records.
    fn is_audit(table: Table, _key: &[u8]) -> bool {
        table == Table::Audit
    }
}

/// The clients of a simulated cluster.
pub trait Workload {
    /// Their state machine.
    type Machine: Subject;

    /// Returns the commands that must precede those of clients, and that `known` still lacks. They are sent at once.
    fn setup(&self, _known: &dyn View) -> Vec<<Self::Machine as Machine>::Command> {
        Vec::new()
    }

    /// The next command of a client. The client knows a slightly outdated state, and its own time. Some
    /// commands must be refused.
    fn command(
        &mut self,
        rng: &mut SeededRng,
        known: &dyn View,
        now: i64,
    ) -> <Self::Machine as Machine>::Command;

    /// Checks that nothing permanent was lost between two states: used tokens, revocations, certificates.
    fn check(&self, before: &dyn View, after: &dyn View) -> Result<(), Broken>;

    /// After the last fault: returns the next command on the way to a join, which an operator or a manager would send. `None`
    /// once a node has joined, and its certificate verifies with a CRL. `log_time` is the time of the last entry.
    fn toward_join(
        &mut self,
        _rng: &mut SeededRng,
        _known: &dyn View,
        _now: i64,
        _log_time: i64,
    ) -> Result<Option<<Self::Machine as Machine>::Command>, Broken> {
        Ok(None)
    }

    /// Counts the changes of the root that a state has on record; none for clients that have no root.
    fn root_changes(&self, _state: &dyn View) -> RootChanges {
        RootChanges::default()
    }
}

/// How often the root was replaced in a run, and what was checked then.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RootChanges {
    /// Rotations that began.
    pub begun: u64,
    /// Those among them that were finished.
    pub finished: u64,
    /// Those among them that were undone.
    pub undone: u64,
    /// Compromised roots that were replaced.
    pub compromised: u64,
    /// Checked leaves that an added issuer signed after the root had been replaced.
    pub later_leaves: u64,
}

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The invariant.
    pub invariant: Invariant,
    /// The seed.
    pub seed: u64,
    /// The expected and the actual value.
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Violation { invariant, seed, what } = self;
        write!(
            f,
            "{invariant:?} does not hold with seed {seed}: {what}\n\
             rerun: {SEED_VARIABLE}={seed} cargo test -p certus-testkit"
        )
    }
}

/// A violated invariant, and how it was violated.
pub type Broken = (Invariant, String);

/// The checked invariants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Invariant {
    /// Equal logs give equal state.
    I2,
    /// An acknowledged command is on record.
    I4,
    /// Revisions and time never go back; serials never repeat.
    I5,
    /// A refused request changes nothing.
    I8,
    /// Revocations and used tokens are permanent.
    I10,
    /// Clients see one order: later requests see every acknowledged command, no command is applied twice, and
    /// none that was reported as not proposed is applied.
    Order,
    /// Nodes accept each other and can follow the managers, whichever change of the root each knows.
    Trust,
    /// A clock far off the majority is not accepted.
    Clock,
    /// After the last fault a node can join, at once or after the command that a manager's hint names.
    WayOut,
    /// The replica opens and replies, stops only for a reason, and recovers in time.
    Alive,
}

/// The start time of every run: 2026-01-01, in Unix seconds.
pub const START: i64 = 1_767_225_600;
/// The environment variable for a single seed.
pub const SEED_VARIABLE: &str = "CERTUS_SIM_SEED";
