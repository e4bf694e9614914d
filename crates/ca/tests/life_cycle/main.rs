//! Runs every ordered pair of events over a population with every kind of holder and credential. A reference model
//! and OpenSSL judge the result. `docs/internals/simulation.md` explains how to add a row.
//!
//! `CERTUS_LIFE_CYCLE=full` runs each pair in each variant, all triples, and walks of 50 events.
//! `CERTUS_LIFE_CYCLE_SEED` sets the seed.

/// Returns the message as an error, unless the condition holds.
macro_rules! ensure {
    ($condition:expr, $($message:tt)+) => {
        if !$condition {
            return Err(format!($($message)+));
        }
    };
}

mod admission;
mod checks;
mod company;
mod events;
mod matrix;
mod model;
mod openssl;
mod population;
mod remedies;
mod rows;
mod tasks;
mod thief;
mod withdrawal;
mod world;

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use matrix::Event;
use test_requirements::no_second_run;
use world::{World, mix};

/// The error says how the product differs from the model.
type Checked<T = ()> = Result<T, String>;

/// The circumstances of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Variant {
    Plain,
    /// A manager is off during the events.
    ManagerOff,
    /// The leader fails in each batch of steps, and between the commands of an event.
    Interrupted,
}

const VARIANTS: [Variant; 3] = [Variant::Plain, Variant::ManagerOff, Variant::Interrupted];
/// After the last event: tokens expire and rotations finish, then certificates expire, then issuers retire.
const MONTHS: usize = 3;
/// The number of walks and of their events: usually, and in a full run.
const WALKS: [(usize, usize); 2] = [(6, 6), (60, 50)];
/// The failures that are shortened and printed.
const PRINTED_MAX: usize = 12;

#[test]
fn every_pair_of_events_ends_as_the_matrix_says() {
    let run = Run::new(seed());
    // The seed chooses the variant of each pair, and the nightly run has all.
    let is_chosen = |variant: Variant, first: Event, second: Event| {
        is_full() || (first as u64 + second as u64 + run.seed) % 3 == variant as u64
    };
    run.each(VARIANTS.len() * Event::ALL.len(), |job| {
        let (variant, first) = (VARIANTS[job % VARIANTS.len()], Event::ALL[job / VARIANTS.len()]);
        let seconds = Event::ALL.into_iter().filter(|second| is_chosen(variant, first, *second));
        run.branch(variant, &[first], seconds);
    });
}

#[test]
fn every_triple_of_events_ends_as_the_matrix_says() {
    if !is_full() {
        return;
    }
    let (run, count) = (Run::new(seed()), Event::ALL.len());
    run.each(count * count, |job| {
        let variant = VARIANTS[(mix(run.seed ^ job as u64) % 3) as usize];
        run.branch(variant, &[Event::ALL[job / count], Event::ALL[job % count]], Event::ALL.into_iter());
    });
}

#[test]
fn walks_end_as_the_matrix_says() {
    let (run, (walks, length)) = (Run::new(seed()), WALKS[usize::from(is_full())]);
    run.each(walks, |job| {
        let numbers =
            std::iter::successors(Some(mix(mix(run.seed) ^ job as u64)), |number| Some(mix(*number)));
        let events = numbers.map(|number| Event::ALL[(number % Event::ALL.len() as u64) as usize]);
        let events: Vec<Event> = events.take(length).collect();
        let variant = VARIANTS[job % VARIANTS.len()];
        run.note(variant, &events, run.sequence(variant, &events));
    });
}

/// Only the full run reaches these by itself.
#[test]
fn rare_sequences_end_as_the_matrix_says() {
    use Event::*;
    use Variant::*;
    let sequences: [(Variant, &[Event]); _] = [
        (Interrupted, &[FinishUnsigned, FinishUnsigned, Restore]),
        (Interrupted, &[Recover, CompromiseOperator, RemoveSignature, Recover, Restore, ForceFinish]),
        (Interrupted, &[RevokeAll, ChangeTerms, Restore]),
        (ManagerOff, &[ExpireSignature, Outage, CompromiseRemoved, Revoke, Restore, SignRoot]),
        (Interrupted, &[AwaitSignature, FinishUnsigned, Finish, Restore]),
        (
            Interrupted,
            &[CompromiseOperator, RemoveSignature, ExpireSignature, ExpireSignature, Recover, Restore],
        ),
        (ManagerOff, &[AwaitSignature, CompromiseRemoved, Rotate]),
        (Plain, &[AwaitSignature, RemoveManager, RemoveManager, ForceFinish]),
        (Plain, &[ExpireSignature, Rotate, Recover, Undo]),
        (
            Interrupted,
            &[CompromiseManager, FinishUnsigned, ChangeTerms, Undo, JoinManager, AwaitSignature, Restore],
        ),
        (ManagerOff, &[Rotate, FinishUnsigned, Restore, Undo, Restore]),
        (
            Interrupted,
            &[
                ChangeTerms,
                CompromiseManager,
                FinishUnsigned,
                Recover,
                AwaitSignature,
                AwaitSignature,
                Restore,
            ],
        ),
        (Interrupted, &[SignRoot, Month, Finish, Recover, Restore, CompromiseManager]),
        (ManagerOff, &[Rotate, Restore, Restore]),
        (ManagerOff, &[Restore, LowerOperator, Rotate, Rotate]),
        (Plain, &[AwaitSignature, Restore, Restore, RootOffline]),
        (Plain, &[LowerOperator, RemoveManager, Restore]),
        (Plain, &[Revoke, Restore, CompromiseOperator]),
        (Interrupted, &[Undo, CompromiseRemoved, Restore]),
        (Plain, &[RootOffline, Undo, AwaitSignature]),
        (Plain, &[RootOffline, Undo, AwaitSignature, Undo]),
        (Plain, &[Undo, Restore, CompromiseRemoved]),
        (Plain, &[JoinManager, Restore, CompromiseManager]),
        (
            Interrupted,
            &[
                FinishUnsigned,
                CompromiseManager,
                ChangeTerms,
                Finish,
                SignRoot,
                Month,
                RemoveSignature,
                Revoke,
                Restore,
                Finish,
                Restore,
            ],
        ),
    ];
    let run = Run::new(20_270_104);
    run.each(sequences.len(), |job| {
        let (variant, events) = sequences[job];
        run.note(variant, events, run.sequence(variant, events));
    });
}

fn is_full() -> bool {
    std::env::var_os("CERTUS_LIFE_CYCLE").is_some_and(|value| value == "full")
}

fn seed() -> u64 {
    std::env::var("CERTUS_LIFE_CYCLE_SEED")
        .map_or(1, |seed| seed.parse().expect("CERTUS_LIFE_CYCLE_SEED is a number"))
}

/// Sequences of events with one seed. Equal seeds, variants and events give equal runs.
struct Run {
    seed: u64,
    has_openssl: bool,
    /// By variant.
    populations: Vec<World>,
    failures: Mutex<Vec<(Variant, Vec<Event>, String)>>,
}

impl Run {
    fn new(seed: u64) -> Run {
        no_second_run("the model of the life cycle");
        let populated =
            |variant| World::populated(seed, variant).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
        let has_openssl = test_requirements::has_program("openssl");
        Run { seed, has_openssl, populations: VARIANTS.map(populated).into(), failures: Mutex::default() }
    }

    /// Does the jobs on all cores. Fails with the shortest sequence of each failure.
    fn each(&self, jobs: usize, work: impl Fn(usize) + Sync) {
        on_all_cores(jobs, work);
        let failures = std::mem::take(&mut *self.failures.lock().unwrap());
        let count = failures.len();
        let mut printed = std::collections::BTreeSet::new();
        // Failures that differ only in names and numbers are printed once.
        let mut seen = std::collections::BTreeSet::new();
        let is_new = |(_, _, why): &(Variant, Vec<Event>, String)| {
            seen.insert(
                why.split(' ').filter(|word| word.chars().all(char::is_alphabetic)).collect::<String>(),
            )
        };
        for (variant, events, why) in failures.into_iter().filter(is_new).take(PRINTED_MAX) {
            let (events, why) = shortest(events, why, |rest| self.sequence(variant, rest));
            printed.insert(format!("\nseed {}, {variant:?}, {events:?}\n    {why}", self.seed));
        }
        assert!(count == 0, "{count} sequences fail:{}", String::from_iter(printed));
    }

    /// Runs `first` once, and from there each of `lasts`.
    fn branch(&self, variant: Variant, first: &[Event], lasts: impl Iterator<Item = Event>) {
        let mut world = self.populations[variant as usize].clone();
        if let Err(why) = run_events(&mut world, first).and_then(|()| world.replenish()) {
            return self.note(variant, first, Err(why));
        }
        for last in lasts {
            let mut world = world.clone();
            let ended = run_events(&mut world, &[last]).and_then(|()| self.end(&mut world));
            self.note(variant, &[first, &[last]].concat(), ended);
        }
    }

    fn sequence(&self, variant: Variant, events: &[Event]) -> Checked {
        let mut world = self.populations[variant as usize].clone();
        run_events(&mut world, events)?;
        self.end(&mut world)
    }

    /// Asks OpenSSL, and lets the deadlines pass. The seed chooses a month after which OpenSSL is asked again.
    fn end(&self, world: &mut World) -> Checked {
        let again = world.below(if is_full() { MONTHS } else { 3 * MONTHS });
        let ask = |world: &World, is_due: bool| {
            if is_due && self.has_openssl { world.check_openssl() } else { Ok(()) }
        };
        ask(world, true)?;
        (0..MONTHS).try_for_each(|month| {
            let passed = world.pass_month().and_then(|()| world.check_settled());
            passed
                .and_then(|()| ask(world, month == again))
                .map_err(|why| format!("after month {}: {why}", month + 1))
        })
    }

    fn note(&self, variant: Variant, events: &[Event], result: Checked) {
        self.failures.lock().unwrap().extend(result.err().map(|why| (variant, events.to_vec(), why)));
    }
}

fn on_all_cores(jobs: usize, work: impl Fn(usize) + Sync) {
    let next = AtomicUsize::new(0);
    let jobs =
        || std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed)).take_while(|job| *job < jobs);
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| jobs().for_each(&work));
        }
    });
}

/// Leaves out events for as long as the rest fails too.
fn shortest<E: Clone>(
    mut events: Vec<E>,
    mut why: String,
    run: impl Fn(&[E]) -> Checked,
) -> (Vec<E>, String) {
    let mut size = events.len().div_ceil(2);
    while size > 0 {
        let without = |from: usize| [&events[..from], &events[events.len().min(from + size)..]].concat();
        let mut shorter = (0..events.len()).step_by(size).rev().map(without);
        match shorter.find_map(|rest| run(&rest).err().map(|why| (rest, why))) {
            Some(failure) => (events, why) = failure,
            None => size /= 2,
        }
    }
    (events, why)
}

fn run_events(world: &mut World, events: &[Event]) -> Checked {
    events.iter().try_for_each(|event| world.run(*event).map_err(|why| format!("at {event:?}: {why}")))
}
