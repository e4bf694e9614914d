//! Runs one process of the replica after another, each with its own end.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use certus_raft::limits::Cadence;
use certus_raft::storage::Storage;
use certus_raft::{Failure, Machine as _, OpenError, ProposeError, Replica};
use tokio::task::JoinHandle;

use super::checks::Checker;
use super::journal::{I8_MARK, Journaled, Receipt};
use super::subject::{Broken, Invariant, RootChanges, START, Violation, Workload};
use crate::disk::{FaultKind, SimDisk};
use crate::rng::SeededRng;

/// The statistics of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// The seed.
    pub seed: u64,
    /// Commands whose outcome a client received.
    pub answered: u64,
    /// Refused ones among these.
    pub refused: u64,
    /// Commands that were applied although no client received their outcome.
    pub unacknowledged: u64,
    /// Processes that ended with a power cut, a kill, a disk error, a full disk, or a regular shutdown.
    pub ends: [u64; 5],
    /// Those among them in which the replica stopped because of its disk.
    pub stopped: [u64; 5],
    /// Processes that ended before the replica was open.
    pub failed_starts: u64,
    /// The number of times that the simulated clock went back.
    pub clock_backs: u64,
    /// Changes of the root.
    pub root: RootChanges,
    /// A hash of all applied commands and disk operations.
    pub digest: u64,
}

/// How a process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RunEnd {
    /// The machine loses power between two disk operations.
    PowerCut,
    /// The process is killed between two steps of its tasks.
    Kill,
    /// One disk operation fails.
    DiskError,
    /// The disk fills up.
    DiskFull,
    /// A regular shutdown.
    Shutdown,
}

/// A simulated manager and its clients.
pub(super) struct Sim<W: Workload> {
    seed: u64,
    rng: SeededRng,
    clients: W,
    disk: SimDisk,
    now: Arc<AtomicI64>,
    checker: Checker,
    next_id: u64,
    outcome: Outcome,
}

type SimReplica<W> = Replica<Journaled<<W as Workload>::Machine>>;
type Proposed = JoinHandle<Result<Receipt, ProposeError>>;

impl<W: Workload> Sim<W> {
    pub(super) fn new(seed: u64, clients: W) -> Sim<W> {
        let mut rng = SeededRng::new(seed);
        Sim {
            seed,
            clients,
            disk: SimDisk::new(rng.draw()),
            rng,
            now: Arc::new(AtomicI64::new(START)),
            checker: Checker::default(),
            next_id: 0,
            outcome: Outcome { seed, ..Outcome::default() },
        }
    }

    pub(super) fn outcome(mut self) -> Outcome {
        let (operations, syncs) = self.disk.counts();
        self.outcome.root = self.clients.root_changes(self.checker.known());
        self.outcome.unacknowledged = self.checker.places() - self.outcome.answered;
        self.outcome.digest = self.checker.digest() ^ operations.rotate_left(32) ^ syncs;
        self.outcome
    }

    /// Runs one process: opens the replica, sends commands, ends it.
    pub(super) fn run_process(&mut self, run_end: Option<RunEnd>) -> Result<(), Violation> {
        let run_end = run_end.unwrap_or_else(|| match self.rng.below(8) {
            0..=2 => RunEnd::PowerCut,
            3 | 4 => RunEnd::Kill,
            5 => RunEnd::DiskError,
            6 => RunEnd::DiskFull,
            _ => RunEnd::Shutdown,
        });
        let operations = self.rng.below(OPERATIONS);
        match run_end {
            RunEnd::PowerCut => self.disk.fail_after(operations, FaultKind::PowerCut),
            RunEnd::DiskError => self.disk.fail_after(operations, FaultKind::Io),
            RunEnd::DiskFull => self.disk.leave_room(Some(operations * ROOM_BYTES)),
            RunEnd::Kill | RunEnd::Shutdown => {}
        }
        let violation = |(invariant, what): Broken, seed| Violation {
            invariant,
            seed,
            what: format!("in a process that ends with {run_end:?}: {what}"),
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.map_err(|error| violation((Invariant::Alive, error.to_string()), self.seed))?;
        let result = runtime.block_on(self.run_replica(run_end));
        // The process ends before its files are settled: no clean-up happens, like in a crash.
        if run_end == RunEnd::PowerCut || self.rng.once_in(3) {
            self.disk.cut_power();
        } else {
            self.disk.kill();
        }
        drop(runtime);
        self.disk.leave_room(None);
        self.outcome.ends[run_end as usize] += 1;
        result.map_err(|broken| violation(broken, self.seed))
    }

    async fn run_replica(&mut self, run_end: RunEnd) -> Result<(), Broken> {
        let replica = match self.open().await {
            Ok(replica) => replica,
            Err(what) => {
                self.outcome.failed_starts += 1;
                self.outcome.stopped[run_end as usize] += 1;
                return require_fault(run_end, what);
            }
        };
        self.check_all(&replica, run_end)?;
        let revision = replica.revision();
        for _ in 0..self.rng.below(ROUNDS) {
            self.pass_time();
            let proposed = self.propose(&replica);
            if run_end == RunEnd::Kill && self.rng.once_in(ROUNDS / 2) {
                return self.kill_early(proposed).await;
            }
            if let Some(failure) = self.collect_replies(proposed).await {
                return self.fail(&replica, run_end, failure).await;
            }
            let Ok(view) = replica.view() else {
                return require_fault(run_end, "no view".to_owned());
            };
            require_fault_if_unreadable(run_end, self.checker.step(&view, &self.clients))?;
            let known = *revision.borrow();
            if let Ok(found) = W::Machine::revision(&view)
                && found != known
            {
                let what = format!("watchers know revision {known}, the state has {found}");
                return Err((Invariant::I5, what));
            }
        }
        self.check_all(&replica, run_end)?;
        if run_end == RunEnd::Shutdown {
            let stopped = replica.shutdown().await;
            stopped.map_err(|error| (Invariant::Alive, error.to_string()))?;
        }
        Ok(())
    }

    async fn open(&self) -> Result<SimReplica<W>, String> {
        let storage = Storage::on_backends(self.disk.open("log"), self.disk.open("state"))
            .map_err(|error| error_chain(&error))?;
        let now = self.now.clone();
        let clock = Arc::new(move || now.load(Ordering::Relaxed));
        let replica = Replica::open_at(storage, clock, CADENCE);
        let replica: SimReplica<W> = replica.await.map_err(|error: OpenError| error_chain(&error))?;
        let founded = replica.is_initialized().await;
        if !founded.map_err(|error| error_chain(&error))? {
            let initialized = replica.initialize().await;
            initialized.map_err(|error| error_chain(&error))?;
        }
        Ok(replica)
    }

    fn check_all(&mut self, replica: &SimReplica<W>, run_end: RunEnd) -> Result<(), Broken> {
        match replica.view() {
            Ok(view) => require_fault_if_unreadable(run_end, self.checker.check_all(&view, &self.clients)),
            Err(error) => require_fault(run_end, error_chain(&error)),
        }
    }

    fn pass_time(&mut self) {
        // The first command is planned for the start time of the run.
        if self.outcome.answered == self.outcome.refused {
            return;
        }
        let passed = match self.rng.once_in(8) {
            true => {
                self.outcome.clock_backs += 1;
                -self.rng.below(5_000).cast_signed()
            }
            false => self.rng.below(100).cast_signed(),
        };
        self.now.fetch_add(passed, Ordering::Relaxed);
    }

    /// Sends commands of some clients at once.
    fn propose(&mut self, replica: &SimReplica<W>) -> Vec<Proposed> {
        let mut commands = self.clients.setup(self.checker.known());
        if commands.is_empty() {
            let now = self.now.load(Ordering::Relaxed);
            for _ in 0..=self.rng.below(CLIENTS) {
                commands.push(self.clients.command(&mut self.rng, self.checker.known(), now));
            }
        }
        commands
            .into_iter()
            .map(|command| {
                self.next_id += 1;
                let (replica, command) = (replica.clone(), (self.next_id, command));
                tokio::spawn(async move { replica.propose(&command).await })
            })
            .collect()
    }

    /// Collects the replies to the clients; returns the failure if there was one.
    async fn collect_replies(&mut self, proposed: Vec<Proposed>) -> Option<ProposeError> {
        let mut failure = None;
        for proposal in proposed {
            match proposal.await {
                Ok(Ok(receipt)) => self.acknowledged(receipt),
                Ok(Err(error)) => failure = Some(error),
                Err(_) => failure = Some(ProposeError::Stopped),
            }
        }
        failure
    }

    fn acknowledged(&mut self, receipt: Receipt) {
        self.outcome.answered += 1;
        self.outcome.refused += u64::from(!receipt.accepted);
        self.checker.acknowledged(receipt);
    }

    /// Ends the process after a few steps of its tasks. Some clients may have received a reply by then.
    async fn kill_early(&mut self, proposed: Vec<Proposed>) -> Result<(), Broken> {
        for _ in 0..self.rng.below(TASK_STEPS) {
            tokio::task::yield_now().await;
        }
        for proposal in proposed {
            if proposal.is_finished()
                && let Ok(Ok(receipt)) = proposal.await
            {
                self.acknowledged(receipt);
            }
        }
        Ok(())
    }

    /// After a failure every client must receive that failure, and no refusal.
    async fn fail(
        &mut self,
        replica: &SimReplica<W>,
        run_end: RunEnd,
        error: ProposeError,
    ) -> Result<(), Broken> {
        let ProposeError::Failed(Failure { what, .. }) = &error else {
            return Err((Invariant::Alive, format!("expected a failure, found {error}")));
        };
        if what.contains(I8_MARK) {
            return Err((Invariant::I8, what.to_string()));
        }
        self.outcome.stopped[run_end as usize] += 1;
        let _ = replica.failed().await;
        let proposed = self.propose(replica);
        for proposal in proposed {
            if !matches!(proposal.await, Ok(Err(ProposeError::Failed(_)))) {
                let what = format!("it replies although it failed with {what}");
                return Err((Invariant::Alive, what));
            }
        }
        require_fault(run_end, what.to_string())
    }
}

/// Accepts a failure only if the disk was made to fail.
fn require_fault(run_end: RunEnd, what: String) -> Result<(), Broken> {
    match run_end {
        RunEnd::PowerCut | RunEnd::DiskError | RunEnd::DiskFull => Ok(()),
        RunEnd::Kill | RunEnd::Shutdown => Err((Invariant::Alive, what)),
    }
}

/// Accepts an error while checking a state only if the disk was made to fail.
fn require_fault_if_unreadable(run_end: RunEnd, found: Result<(), Broken>) -> Result<(), Broken> {
    match found {
        Err((Invariant::Alive, what)) => require_fault(run_end, what),
        found => found,
    }
}

pub(super) fn error_chain(error: &dyn std::error::Error) -> String {
    match error.source() {
        None => error.to_string(),
        Some(cause) => format!("{error}: {}", error_chain(cause)),
    }
}

/// A process takes a few hundred disk operations; half of the faults occur before it ends.
const OPERATIONS: u64 = 600;
/// The free space for each unit of the random number, if the disk is to fill up.
const ROOM_BYTES: u64 = 512;
/// The rounds of proposals in a process.
const ROUNDS: u64 = 24;
/// Clients that send at once.
const CLIENTS: u64 = 6;
/// The steps of tasks before a kill; a commit takes a dozen.
const TASK_STEPS: u64 = 24;
/// Small intervals, so that barriers, snapshots and purges occur in every process.
const CADENCE: Cadence = Cadence {
    commands: 256,
    barrier: 7,
    snapshot: 9,
    keep: 4,
    purge: 3,
    retention: std::time::Duration::from_secs(2),
};
