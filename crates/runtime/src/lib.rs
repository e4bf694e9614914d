//! Run-time support that nodes and managers share: the clock and jitter, sockets and their limits ([`net`]),
//! metrics, log throttling, pacing, the renewal schedule, and the ownership of a data directory.

pub mod clock;
pub mod listener_options;
pub mod log_throttle;
pub mod metrics;
pub mod net;
pub mod ownership;
pub mod pacer;
pub mod renewal_schedule;
pub mod report;

/// Runs a long call without blocking the other tasks of the thread.
///
/// On a current-thread runtime (tests, simulation), and without a runtime, it simply runs the call.
pub fn blocking<T>(call: impl FnOnce() -> T) -> T {
    use tokio::runtime::{Handle, RuntimeFlavor};
    match Handle::try_current().map(|handle| handle.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(call),
        _ => call(),
    }
}

/// Boxes the future of a function. The released `async` functions of `certus-node` return boxed futures.
///
/// Without it, each crate that awaits a function compiles it anew, with all that it awaits and spawns.
pub use async_recursion::async_recursion as boxed;
