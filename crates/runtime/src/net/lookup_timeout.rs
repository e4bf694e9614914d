//! Timeouts that do not count the wait for the system's resolver.
//!
//! While the first name server is down, each lookup takes 5 s. A shorter timeout around it would fail every attempt,
//! and a longer one would delay the failover between servers. A lookup has its own limit.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio::time::error::Elapsed;

tokio::task_local! {
    /// Shared by all timeouts around the current future.
    static WAITS: Arc<Mutex<Waits>>;
}

/// The time during which at least one lookup was awaited.
#[derive(Default)]
struct Waits {
    ended: Duration,
    running: usize,
    running_since: Option<Instant>,
}

impl Waits {
    fn total(&self) -> Duration {
        self.ended + self.running_since.map_or(Duration::ZERO, |since| since.elapsed())
    }
}

/// Runs `future` like [`tokio::time::timeout`], but does not count its waits for the resolver.
///
/// # Errors
/// The time is over.
pub async fn timeout<F: Future>(limit: Duration, future: F) -> Result<F::Output, Elapsed> {
    // Boxed, because each `async fn` that takes a future has room for another copy of it.
    Stopwatch::start().timeout(limit, Box::pin(future)).await
}

/// A stopwatch that stands still while a future under [`timeout`] waits for the resolver.
pub struct Stopwatch {
    began: Instant,
    waits: Arc<Mutex<Waits>>,
    waited_before: Duration,
}

impl Stopwatch {
    /// Starts a stopwatch.
    pub fn start() -> Stopwatch {
        let waits = WAITS.try_with(Arc::clone).unwrap_or_default();
        let waited_before = waits.lock().total();
        Stopwatch { began: Instant::now(), waits, waited_before }
    }

    /// Returns the time since the start, without the waits for the resolver.
    pub fn elapsed(&self) -> Duration {
        let waited = self.waits.lock().total().saturating_sub(self.waited_before);
        self.began.elapsed().saturating_sub(waited)
    }

    /// Runs `future` until the stopwatch shows `limit`.
    ///
    /// # Errors
    /// The time is over.
    pub async fn timeout<F: Future>(&self, limit: Duration, future: F) -> Result<F::Output, Elapsed> {
        let mut future = pin!(WAITS.scope(self.waits.clone(), future));
        loop {
            match tokio::time::timeout(limit.saturating_sub(self.elapsed()), &mut future).await {
                Err(_) if self.elapsed() < limit => {}
                outcome => return outcome,
            }
        }
    }
}

/// Awaits a lookup, and stops the enclosing stopwatches meanwhile.
pub(super) async fn uncounted<F: Future>(lookup: F) -> F::Output {
    let _waiting = WAITS.try_with(|waits| Waiting::new(waits.clone())).ok();
    lookup.await
}

struct Waiting(Arc<Mutex<Waits>>);

impl Waiting {
    fn new(shared: Arc<Mutex<Waits>>) -> Waiting {
        let mut waits = shared.lock();
        waits.running += 1;
        waits.running_since.get_or_insert_with(Instant::now);
        drop(waits);
        Waiting(shared)
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        let mut waits = self.0.lock();
        waits.running -= 1;
        if waits.running == 0 {
            *waits = Waits { ended: waits.total(), ..Waits::default() };
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn nested_timeouts_count_everything_but_lookups() {
        let secs = Duration::from_secs;
        for (work, is_in_time, ends_after) in [(1, true, 6), (9, false, 7)] {
            let began = Instant::now();
            let call = async {
                tokio::join!(uncounted(sleep(secs(5))), uncounted(sleep(secs(4))));
                sleep(secs(work)).await;
            };
            let outcome = timeout(secs(2), timeout(secs(3), call)).await;
            assert_eq!((outcome.is_ok(), began.elapsed()), (is_in_time, secs(ends_after)));
        }
    }
}
