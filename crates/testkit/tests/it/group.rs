//! Checks the invariants with groups of three and five managers and all kinds of faults.
//!
//! Every seed is run once. Each test checks its own invariant, and that the runs covered it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock};

use certus_testkit::authority::Authority;
use certus_testkit::sim::group::{self, Outcome};
use certus_testkit::sim::{self, Invariant, Violation};
use test_requirements::no_second_run;

type Count = fn(&Outcome) -> u64;
type Runs = Vec<Result<Outcome, Violation>>;

/// Runs the seeds on all processors; each run stays on its thread.
fn runs() -> &'static Runs {
    no_second_run("the simulation");
    static RUNS: OnceLock<Runs> = OnceLock::new();
    RUNS.get_or_init(|| {
        let (seeds, next, runs) = (seeds(), AtomicU64::new(0), Mutex::new(Vec::new()));
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        std::thread::scope(|scope| {
            for _ in 0..threads {
                scope.spawn(|| {
                    while let Some(seed) = seeds.get(next.fetch_add(1, Ordering::Relaxed) as usize) {
                        let run = run(*seed);
                        runs.lock().unwrap().push((*seed, run));
                    }
                });
            }
        });
        let mut runs = runs.into_inner().unwrap();
        runs.sort_by_key(|(seed, _)| *seed);
        runs.into_iter().map(|(_, run)| run).collect()
    })
}

/// 50 seeds, or the one in the environment variable.
fn seeds() -> Vec<u64> {
    let named = sim::seeds();
    if named.len() == 1 { named } else { (1..=SEEDS).collect() }
}

fn run(seed: u64) -> Result<Outcome, Violation> {
    group::run(seed, Authority::new(seed, sim::START))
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
fn i2_all_managers_have_one_history_and_one_state() {
    assert!(holds(Invariant::I2, |run| run.places) > 0);
}

#[test]
fn i4_what_any_manager_acknowledged_is_never_lost() {
    assert!(holds(Invariant::I4, |run| run.answered) > 0);
}

#[test]
fn i5_nothing_goes_back_and_no_serial_repeats_in_a_group() {
    assert!(holds(Invariant::I5, |run| run.clock_jumps) > 0);
}

#[test]
fn i8_a_refused_command_changes_nothing_in_a_group() {
    assert!(holds(Invariant::I8, |run| run.refused) > 0);
}

#[test]
fn i10_revocations_and_used_tokens_are_permanent_in_a_group() {
    assert!(holds(Invariant::I10, |run| run.terms) > 0);
}

#[test]
fn clients_see_one_order_and_no_denied_command_is_applied() {
    assert!(holds(Invariant::Order, |run| run.reads) > 0);
    if seeds().len() > 1 {
        assert!(holds(Invariant::Order, |run| run.not_proposed) > 0);
        assert!(holds(Invariant::Order, |run| run.unknown_applied) > 0);
    }
}

#[test]
fn a_clock_far_off_the_majority_is_not_accepted() {
    let refused = holds(Invariant::Clock, |run| run.clock_off);
    assert!(refused > 0 || seeds().len() == 1);
}

#[test]
fn after_any_fault_a_node_joins_or_the_hint_leads_there() {
    let counted: [(&str, Count); 4] = [
        ("jump of all clocks", |run| run.common_jumps),
        ("kill right after an answer", |run| run.kills_after_answer),
        ("accepted clocks", |run| run.accepted_clocks),
        ("time that was set back", |run| run.set_back),
    ];
    for (name, count) in counted {
        // A majority must start with a wrong clock for the last one. That is rare, so a seed that had it comes first.
        let occurs = |seed| count(&run(seed).unwrap_or_else(|violation| panic!("{violation}"))) > 0;
        let is_covered = holds(Invariant::WayOut, count) > 0 || seeds().len() == 1;
        assert!(is_covered || [453].into_iter().chain(SEEDS + 1..=10 * SEEDS).any(occurs), "no {name}");
    }
}

#[test]
fn a_group_recovers_in_time_from_every_kind_of_fault() {
    holds(Invariant::Alive, |run| run.steps);
    if seeds().len() == 1 {
        return;
    }
    let counted: [(&str, Count); 13] = [
        ("kills", |run| run.kills),
        ("power cuts", |run| run.power_cuts),
        ("replicas stopped by their disk", |run| run.stopped),
        ("processes that did not start", |run| run.failed_starts),
        ("restored older copies", |run| run.rollbacks),
        ("network partitions", |run| run.cuts),
        ("slow disks", |run| run.slow_disks),
        ("managers added", |run| run.added),
        ("managers removed", |run| run.removed),
        ("changes with an unknown outcome", |run| run.changes_open),
        ("lost messages", |run| run.traffic.lost),
        ("duplicated messages", |run| run.traffic.doubled),
        ("snapshots installed", |run| run.traffic.installed),
    ];
    for (name, count) in counted {
        let count = holds(Invariant::Alive, count);
        assert!(count > 1, "only {count} {name}");
    }
}

#[test]
fn a_seed_always_gives_the_same_group_run() {
    for first in runs().iter().flatten().take(2) {
        assert_eq!(run(first.seed).as_ref(), Ok(first));
    }
}

/// Enough to have every kind of fault several times. `.ci/nightly simulation` runs 1,000.
const SEEDS: u64 = 50;

#[test]
fn nodes_accept_each_other_while_the_root_of_a_group_is_replaced() {
    let counted: [(&str, Count); 4] = [
        ("rotations begun", |run| run.root.begun),
        ("rotations finished", |run| run.root.finished),
        ("rotations undone", |run| run.root.undone),
        ("compromised roots replaced", |run| run.root.compromised),
    ];
    for (name, count) in counted {
        // One run in twenty undoes a rotation, and each change of the code gives a seed another run.
        let occurs = |seed| count(&run(seed).unwrap_or_else(|violation| panic!("{violation}"))) > 0;
        let is_covered = holds(Invariant::Trust, count) > 0 || seeds().len() == 1;
        assert!(is_covered || (SEEDS + 1..=10 * SEEDS).any(occurs), "no {name}");
    }
}
