//! Paces the connections that are opened to one peer or service, so that a burst of clients waits instead of failing.
//!
//! An attempt ends before the client's first byte is sent, so it is safe to repeat.

use std::io;
use std::time::Duration;

use certus_pki::backoff::Backoff;
use certus_pki::{Diagnostic, defaults};
use certus_runtime::clock::jitter;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

const RETRY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));

/// A failed attempt.
pub(crate) enum DialError {
    /// Another attempt would fail too.
    Final(Diagnostic),
    /// The server is busy, or it closed the connection without a reason.
    Busy(Diagnostic),
    /// The server did not answer in time.
    Silent(Diagnostic),
}

impl DialError {
    pub(crate) fn why(&self) -> &Diagnostic {
        let (DialError::Final(why) | DialError::Busy(why) | DialError::Silent(why)) = self;
        why
    }

    /// Classifies the system's `error` of `connect`, which `why` explains.
    pub(crate) fn of_connect(error: &io::Error, why: Diagnostic) -> DialError {
        match error.kind() {
            io::ErrorKind::TimedOut => DialError::Silent(why),
            io::ErrorKind::ConnectionReset => DialError::Busy(why),
            _ => DialError::Final(why),
        }
    }
}

impl From<Diagnostic> for DialError {
    fn from(why: Diagnostic) -> DialError {
        DialError::Final(why)
    }
}

/// The attempts to connect to one server.
pub(crate) struct DialQueue {
    permits: Semaphore,
    last: Mutex<LastOutcomes>,
}

#[derive(Default)]
struct LastOutcomes {
    success: Option<Instant>,
    /// The end of the last attempt during which the server answered nobody.
    outage: Option<(Instant, Diagnostic)>,
}

impl DialQueue {
    pub(crate) fn new(at_once: usize) -> DialQueue {
        DialQueue {
            permits: Semaphore::new(at_once.clamp(1, Semaphore::MAX_PERMITS)),
            last: Mutex::default(),
        }
    }

    /// Waits for a turn, and calls `attempt` until it succeeds or is not worth repeating.
    pub(crate) async fn run<T, F>(&self, attempt: impl Fn() -> F) -> Result<T, Diagnostic>
    where
        F: Future<Output = Result<T, DialError>>,
    {
        let queued = Instant::now();
        let _turn = self.permits.acquire().await;
        // Otherwise each waiting client would take a whole timeout to learn the same.
        if let Some((_, why)) = self.last.lock().outage.as_ref().filter(|(at, _)| *at > queued) {
            return Err(why.clone());
        }
        let mut attempts = 0;
        loop {
            attempts += 1;
            let began = Instant::now();
            let why = match attempt().await {
                Ok(connection) => {
                    *self.last.lock() = LastOutcomes { success: Some(Instant::now()), outage: None };
                    return Ok(connection);
                }
                Err(DialError::Final(why)) => return Err(why),
                Err(DialError::Silent(why)) if self.last.lock().success < Some(began) => {
                    self.last.lock().outage = Some((Instant::now(), why.clone()));
                    return Err(why);
                }
                Err(DialError::Busy(why) | DialError::Silent(why)) => why,
            };
            if attempts == defaults::DIAL_ATTEMPTS_MAX {
                return Err(why);
            }
            sleep(RETRY.jittered(attempts, jitter())).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use certus_pki::error_code;
    use futures_util::future::join_all;

    use super::*;

    fn why() -> Diagnostic {
        Diagnostic::new(error_code::PEER_UNREACHABLE, "failed")
    }

    #[tokio::test(start_paused = true)]
    async fn a_lone_attempt_is_repeated_only_if_the_server_is_busy() {
        type Kind = fn(Diagnostic) -> DialError;
        let kinds: [(Kind, u32); 3] =
            [(DialError::Final, 1), (DialError::Silent, 1), (DialError::Busy, defaults::DIAL_ATTEMPTS_MAX)];
        for (kind, expected) in kinds {
            let attempts = Cell::new(0);
            let attempt = async || {
                attempts.set(attempts.get() + 1);
                Err::<(), _>(kind(why()))
            };
            assert!(DialQueue::new(1).run(attempt).await.is_err());
            assert_eq!(attempts.get(), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_takes_turns_and_repeats_timeouts_while_others_get_through() {
        let (queue, started, running, most) = (DialQueue::new(4), Cell::new(0), Cell::new(0), Cell::new(0));
        let attempt = async || {
            let is_lost = started.replace(started.get() + 1) == 2;
            running.set(running.get() + 1);
            most.set(most.get().max(running.get()));
            sleep(Duration::from_secs(if is_lost { 3 } else { 1 })).await;
            running.set(running.get() - 1);
            if is_lost { Err(DialError::Silent(why())) } else { Ok(()) }
        };
        assert!(join_all((0..100).map(|_| queue.run(attempt))).await.iter().all(Result::is_ok));
        assert_eq!((started.get(), most.get()), (101, 4));
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_clients_fail_with_the_first_timeout_of_a_silent_server() {
        let (queue, began) = (DialQueue::new(4), Instant::now());
        let attempt = async || {
            sleep(Duration::from_secs(3)).await;
            Err::<(), _>(DialError::Silent(why()))
        };
        assert!(join_all((0..100).map(|_| queue.run(attempt))).await.iter().all(Result::is_err));
        assert_eq!(began.elapsed(), Duration::from_secs(3));
    }
}
