//! Checks the invariants with a single replica: crashes, full disks, wrong clocks.
//!
//! Every seed is run once. Each test checks its own invariant, and that the runs covered it.

use std::sync::OnceLock;

use certus_ca::store::{Store, StoreError, Table, View};
use certus_raft::Machine;
use certus_testkit::authority::Authority;
use certus_testkit::registry::{self, Registry, RegistryClients};
use certus_testkit::rng::SeededRng;
use certus_testkit::sim::{self, Broken, Invariant, Outcome, Subject, Violation, Workload};
use test_requirements::no_second_run;

type Runs = Vec<Result<Outcome, Violation>>;

/// Runs the real rules, and the small registry, which a reader can follow by hand.
fn runs() -> &'static Runs {
    no_second_run("the simulation");
    static RUNS: OnceLock<Runs> = OnceLock::new();
    RUNS.get_or_init(|| {
        let seeds = sim::seeds().into_iter();
        seeds.flat_map(|seed| [sim::run(seed, authority(seed)), run_registry(seed)]).collect()
    })
}

fn authority(seed: u64) -> Authority {
    Authority::new(seed, sim::START)
}

fn run_registry(seed: u64) -> Result<Outcome, Violation> {
    sim::run(seed, RegistryClients::default())
}

/// Fails if a run violated `invariant`; otherwise returns the sum of a statistic over all runs.
fn holds(invariant: Invariant, counted: impl Fn(&Outcome) -> u64) -> u64 {
    for run in runs() {
        match run {
            Err(violation) if violation.invariant == invariant => panic!("{violation}"),
            _ => {}
        }
    }
    runs().iter().flatten().map(counted).sum()
}

#[test]
fn i2_equal_logs_give_equal_state_across_crashes() {
    assert!(holds(Invariant::I2, |run| run.answered) > 0);
}

#[test]
fn i4_what_a_client_was_told_is_on_record_after_every_crash() {
    let acknowledged = holds(Invariant::I4, |run| run.answered);
    assert!(acknowledged > 0);
}

#[test]
fn i5_nothing_goes_back_and_no_serial_repeats_across_crashes() {
    assert!(holds(Invariant::I5, |run| run.clock_backs) > 0);
}

#[test]
fn i8_a_refused_command_changes_nothing_across_crashes() {
    assert!(holds(Invariant::I8, |run| run.refused) > 0);
    for run in runs().iter().flatten() {
        assert!(run.refused < run.answered, "nothing was accepted with seed {}", run.seed);
    }
}

#[test]
fn i10_revocations_and_used_tokens_are_permanent_across_crashes() {
    assert!(holds(Invariant::I10, |run| run.ends.iter().sum()) > 0);
}

#[test]
fn a_replica_opens_after_every_crash_and_stops_only_for_a_disk_error() {
    holds(Invariant::Alive, |run| run.answered);
    if sim::seeds().len() == 1 {
        return;
    }
    let fates = ["power cut", "kill", "disk error", "full disk", "shutdown"];
    for (end, name) in fates.into_iter().enumerate() {
        let ends = holds(Invariant::Alive, |run| run.ends[end]);
        assert!(ends > 5, "only {ends} processes ended with a {name}");
        let stopped = holds(Invariant::Alive, |run| run.stopped[end]);
        let by_disk = !matches!(name, "kill" | "shutdown");
        assert_eq!(stopped > 0, by_disk, "{stopped} replicas were stopped by a {name}");
    }
    assert!(holds(Invariant::Alive, |run| run.failed_starts) > 0);
    assert!(holds(Invariant::Alive, |run| run.unacknowledged) > 0);
}

/// The registry, except that a refusal writes a row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Careless;

impl Machine for Careless {
    type Command = registry::Command;
    type Reply = Result<u64, registry::Refusal>;

    fn encode(command: &Self::Command) -> Vec<u8> {
        Registry::encode(command)
    }

    fn apply(store: &mut dyn Store, at: i64, command: &[u8]) -> Result<Self::Reply, StoreError> {
        let reply = Registry::apply(store, at, command)?;
        if reply.is_err() {
            store.put(Table::Due, b"left", b"behind")?;
        }
        Ok(reply)
    }

    fn revision(view: &dyn View) -> Result<u64, StoreError> {
        Registry::revision(view)
    }
}

impl Subject for Careless {
    fn accepted(reply: &Self::Reply) -> bool {
        reply.is_ok()
    }
}

#[derive(Default)]
struct CarelessClients(RegistryClients);

impl Workload for CarelessClients {
    type Machine = Careless;

    fn command(&mut self, rng: &mut SeededRng, known: &dyn View, now: i64) -> registry::Command {
        self.0.command(rng, known, now)
    }

    fn check(&self, before: &dyn View, after: &dyn View) -> Result<(), Broken> {
        self.0.check(before, after)
    }
}

#[test]
fn a_refusal_that_writes_is_detected_and_the_error_shows_how_to_repeat_it() {
    no_second_run("the simulation");
    let violation = sim::run(7, CarelessClients::default()).unwrap_err();
    assert_eq!(violation.invariant, Invariant::I8, "{violation}");
    let text = violation.to_string();
    assert!(text.contains("CERTUS_SIM_SEED=7 cargo test"), "{text}");
}

#[test]
fn a_seed_always_gives_the_same_run() {
    let [Ok(real), Ok(small), ..] = &runs()[..] else {
        return;
    };
    assert_eq!(sim::run(real.seed, authority(real.seed)).as_ref(), Ok(real));
    assert_eq!(run_registry(small.seed).as_ref(), Ok(small));
}

type Count = fn(&Outcome) -> u64;

#[test]
fn nodes_accept_each_other_while_the_root_is_replaced_across_crashes() {
    let counted: [(&str, Count); 5] = [
        ("rotations begun", |run| run.root.begun),
        ("rotations finished", |run| run.root.finished),
        ("rotations undone", |run| run.root.undone),
        ("compromised roots replaced", |run| run.root.compromised),
        ("leaves checked that an added issuer signed after a rotation", |run| run.root.later_leaves),
    ];
    for (name, count) in counted {
        let count = holds(Invariant::Trust, count);
        assert!(count > 2 || sim::seeds().len() == 1, "only {count} {name}");
    }
}
