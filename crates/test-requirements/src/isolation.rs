//! Decides when a test may start, so that both cores work and no test misses a timeout.
//!
//! Some tests compute all the time, and others mostly wait for an election or a renewal. So a few always run, and more
//! start while the processor has time left, up to `RUST_TEST_THREADS`.

use std::cell::OnceCell;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// This many tests run on each core, however busy it is.
const ALWAYS_PER_CORE: usize = 2;
/// Another test starts if the processor had this share of its time left.
const SPARE: f64 = 0.25;
/// The same for [`wait_for_quiet`].
const QUIET: f64 = 0.7;
/// Long enough for the load of the last test that started to show.
const SAMPLE: Duration = Duration::from_millis(200);

static RUNNING: Mutex<usize> = Mutex::new(0);
static TEST_ENDED: Condvar = Condvar::new();
/// Held by the test that starts next.
static NEXT: Mutex<()> = Mutex::new(());

thread_local! {
    /// Dropped when the test's thread ends, after its daemons.
    static PERMIT: OnceCell<Permit> = const { OnceCell::new() };
}

/// Blocks until the test may start. `World::new` and testkit's `Cluster` call this; other tests call it themselves.
pub fn wait_for_turn() {
    let always = ALWAYS_PER_CORE * std::thread::available_parallelism().map_or(1, usize::from);
    start_once(|| {
        drop(wait(always, SPARE));
        None
    });
}

/// For a test whose own load fills the machine: waits until the others are idle, and starts none until this one ends.
pub fn wait_for_quiet() {
    start_once(|| Some(wait(1, QUIET)));
}

fn start_once(wait: impl FnOnce() -> Option<MutexGuard<'static, ()>>) {
    // The thread of a test is named after its path. Threads that a test starts are covered by the test's permit.
    let thread = std::thread::current();
    let Some(test) = thread.name().filter(|name| name.contains("::")) else { return };
    PERMIT.with(|permit| {
        permit.get_or_init(|| Permit { _next: wait(), test: test.to_owned(), started: Instant::now() });
    });
}

/// Waits until fewer than `always` tests run, or the processor has the share `spare` left. Then counts the test.
fn wait(always: usize, spare: f64) -> MutexGuard<'static, ()> {
    let next = NEXT.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        let before = Ticks::now();
        let is_full = |running: &mut usize| *running >= always;
        let (mut running, waited) =
            TEST_ENDED.wait_timeout_while(RUNNING.lock().unwrap(), SAMPLE, is_full).unwrap();
        if !waited.timed_out() || before.and_then(Ticks::spare_since).is_some_and(|left| left > spare) {
            *running += 1;
            return next;
        }
    }
}

struct Permit {
    test: String,
    started: Instant,
    _next: Option<MutexGuard<'static, ()>>,
}

impl Drop for Permit {
    fn drop(&mut self) {
        *RUNNING.lock().unwrap() -= 1;
        TEST_ENDED.notify_all();
        // `.ci/run` lists the slowest tests from this file.
        let Some(path) = std::env::var_os("CERTUS_TEST_TIMES") else { return };
        let line = format!("{:5.1} s  {}\n", self.started.elapsed().as_secs_f64(), self.test);
        let file = OpenOptions::new().create(true).append(true).open(path);
        let _ = file.and_then(|mut file| file.write_all(line.as_bytes()));
    }
}

/// The time of all cores since the machine started.
struct Ticks {
    all: f64,
    /// Idle, or given to programs of low priority, such as the lints of `.ci/run`.
    spare: f64,
}

impl Ticks {
    /// Returns `None` on systems other than Linux.
    fn now() -> Option<Ticks> {
        let stat = fs::read_to_string("/proc/stat").ok()?;
        let ticks: Vec<f64> = stat.split_whitespace().skip(1).map_while(|word| word.parse().ok()).collect();
        let [user, nice, system, idle, iowait, ..] = ticks[..] else { return None };
        Some(Ticks { all: user + nice + system + idle + iowait, spare: nice + idle })
    }

    fn spare_since(self) -> Option<f64> {
        Ticks::now().map(|now| (now.spare - self.spare) / (now.all - self.all))
    }
}
