//! Limits the handshakes that one listener runs at once.
//!
//! While others wait, the oldest handshake is cancelled, so that clients that never finish one cannot block
//! others (I6). A handshake's time shrinks only while most of them fail: a burst of valid clients on a long link needs
//! all of it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use certus_pki::diagnostic::Diagnostic;
use certus_pki::error_code;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep_until};

use super::connection_limit::PATIENCE;
use super::eviction::{Evictable, EvictionQueue};

/// The largest divisor of a handshake's time limit, which is divided by the number of waiting clients. With
/// 10,000 clients that never finish a handshake, an honest one still gets its turn within some seconds.
const PATIENCE_PARTS_MAX: u32 = 4;

/// The counter of the running handshakes of one listener.
pub struct HandshakeLimit {
    permits: Arc<Semaphore>,
    max: usize,
    patience: Duration,
    running: EvictionQueue,
    waiting: AtomicU32,
    /// The failed handshakes less the successful ones, since a slot was last free. From 0 to `max`.
    failures: Arc<AtomicUsize>,
}

/// A handshake that may run. Dropping it frees the slot.
pub struct HandshakeSlot {
    entry: Evictable,
    failures: Arc<AtomicUsize>,
    failures_max: usize,
    _permit: OwnedSemaphorePermit,
}

impl HandshakeLimit {
    /// Creates a limit of `max` handshakes; of 1 if `max` is 0.
    pub fn new(max: usize) -> HandshakeLimit {
        HandshakeLimit::with_patience(max, PATIENCE)
    }

    pub(super) fn with_patience(max: usize, patience: Duration) -> HandshakeLimit {
        let max = max.clamp(1, Semaphore::MAX_PERMITS);
        HandshakeLimit {
            permits: Arc::new(Semaphore::new(max)),
            max,
            patience,
            running: EvictionQueue::default(),
            waiting: AtomicU32::new(0),
            failures: Arc::default(),
        }
    }

    /// Returns the number of running handshakes.
    pub fn running(&self) -> usize {
        self.max.saturating_sub(self.permits.available_permits())
    }

    /// Waits for a free slot. Only clients that have sent something should wait: waiting shortens the time
    /// that running handshakes get.
    ///
    /// # Errors
    /// Never while the listener exists.
    pub async fn reserve(&self) -> Result<HandshakeSlot, Diagnostic> {
        if let Ok(permit) = self.permits.clone().try_acquire_owned() {
            self.failures.store(0, Ordering::Relaxed);
            return Ok(self.slot(permit));
        }
        let _waiting = Counted::new(&self.waiting);
        let mut permit = std::pin::pin!(self.permits.clone().acquire_owned());
        let mut next_check = Instant::now();
        loop {
            tokio::select! {
                biased;
                permit = &mut permit => {
                    let permit = permit.map_err(|_| cancelled())?;
                    return Ok(self.slot(permit));
                }
                () = sleep_until(next_check) => {
                    let patience = self.shared_patience();
                    // The freed slot goes to the client that has waited longest. Each waiting client evicts
                    // one handshake.
                    let evictable_at = self.running.evict_oldest(None, patience).err().flatten();
                    next_check = evictable_at.unwrap_or_else(|| Instant::now() + patience);
                }
            }
        }
    }

    fn slot(&self, permit: OwnedSemaphorePermit) -> HandshakeSlot {
        let failures = self.failures.clone();
        HandshakeSlot { entry: self.running.add(None), failures, failures_max: self.max, _permit: permit }
    }

    fn shared_patience(&self) -> Duration {
        if self.failures.load(Ordering::Relaxed) < self.max.div_ceil(2) {
            return self.patience;
        }
        let max = u32::try_from(self.max).unwrap_or(u32::MAX);
        let parts = 1 + self.waiting.load(Ordering::Relaxed) / max;
        self.patience / parts.min(PATIENCE_PARTS_MAX)
    }
}

/// A guard that adds one to a counter while it exists.
struct Counted<'a>(&'a AtomicU32);

impl<'a> Counted<'a> {
    fn new(count: &'a AtomicU32) -> Counted<'a> {
        count.fetch_add(1, Ordering::Relaxed);
        Counted(count)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl HandshakeSlot {
    /// Runs a handshake, unless it takes long while others wait.
    ///
    /// # Errors
    /// The handshake was cancelled in favour of another.
    pub async fn run<T, E>(
        self,
        handshake: impl Future<Output = Result<T, E>>,
    ) -> Result<Result<T, E>, Diagnostic> {
        let outcome = tokio::select! {
            () = self.entry.evicted() => Err(cancelled()),
            done = handshake => Ok(done),
        };
        self.failures.update(Ordering::Relaxed, Ordering::Relaxed, |failures| match outcome {
            Ok(Ok(_)) => failures.saturating_sub(1),
            _ => self.failures_max.min(failures + 1),
        });
        outcome
    }
}

fn cancelled() -> Diagnostic {
    let expected =
        format!("the end of the handshake within {} s while all slots are taken", PATIENCE.as_secs());
    Diagnostic::new(
        error_code::HANDSHAKE_TIMEOUT,
        "the handshake was cancelled in favour of a waiting client",
    )
    .compared(expected, "none yet")
    .hint("raise `limits.handshakes` if the client was legitimate")
}
