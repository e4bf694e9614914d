//! Keeps tests with different kinds of load from running at the same time.
//!
//! A flood or a cluster under load fills the machine, and other tests would miss their timeouts beside it. The test
//! runner starts tests in the order of their names, so a test waits only at the start of a folder.

use std::cell::OnceCell;
use std::sync::{Condvar, Mutex};

/// Only tests of the same class run together.
#[derive(Clone, Copy, PartialEq)]
enum Class {
    Offline,
    Faults,
    /// Hundreds of joins at once, during which a leader must keep its lease.
    SlowTokens,
    HighAvailability,
    Interop,
    Other,
}

/// The class of each test that is running.
static RUNNING: Mutex<Vec<Class>> = Mutex::new(Vec::new());
static TEST_ENDED: Condvar = Condvar::new();

thread_local! {
    /// Dropped when the test's thread ends, after its daemons.
    static PERMIT: OnceCell<Permit> = const { OnceCell::new() };
}

/// Blocks until no test of another class runs. `World::new` calls this; a test without a `World` calls it itself.
pub(crate) fn wait_for_turn() {
    // The thread of a test is named after its path. Threads that a test starts are covered by the test's permit.
    let thread = std::thread::current();
    let Some((folder, rest)) = thread.name().and_then(|name| name.split_once("::")) else { return };
    let class = match folder {
        "ca" | "cert" => Class::Offline,
        "faults" => Class::Faults,
        "hardware" if rest.starts_with("device::") => Class::SlowTokens,
        "high_availability" => Class::HighAvailability,
        "interop" => Class::Interop,
        _ => Class::Other,
    };
    PERMIT.with(|permit| {
        permit.get_or_init(|| Permit::acquire(class));
    });
}

struct Permit;

impl Permit {
    fn acquire(class: Class) -> Permit {
        let has_other_class = |running: &mut Vec<Class>| running.iter().any(|other| *other != class);
        let mut running = TEST_ENDED.wait_while(RUNNING.lock().unwrap(), has_other_class).unwrap();
        running.push(class);
        Permit
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        RUNNING.lock().unwrap().pop();
        TEST_ENDED.notify_all();
    }
}
