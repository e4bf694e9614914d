//! Marks the failures that bad luck cannot excuse. `.ci/run` gives such a test no second run.
//!
//! A test whose name begins with the number of an invariant, and a property test, need no mark.

/// Begins the line by which `crates/gate` finds the mark in the output of a failed test. The reason follows.
pub const NO_SECOND_RUN: &str = "no second run: ";

/// Marks the rest of the current test: if it fails from here on, it gets no second run.
#[expect(clippy::print_stderr, reason = "only this macro writes to the captured output of a test")]
pub fn no_second_run(why: &str) {
    eprintln!("\n{NO_SECOND_RUN}{why}");
}

/// Marks the rest of a test that takes access back, because its failure may be a lost revocation.
pub fn takes_access_back() {
    no_second_run("the test takes access back");
}

/// As [`assert!`], for an invariant: nothing acknowledged is lost, a revoked peer is refused, no secret is printed.
/// A test that fails here gets no second run.
#[macro_export]
macro_rules! invariant {
    ($holds:expr $(,)?) => {
        $crate::invariant!($holds, "assertion failed: {}", stringify!($holds))
    };
    ($holds:expr, $($message:tt)+) => {
        match $holds {
            true => {}
            false => {
                $crate::no_second_run("an invariant is violated");
                panic!($($message)+)
            }
        }
    };
}
