//! Keeps the log from being purged while a snapshot is sent to a member, and for a while after.
//!
//! The member next needs the entries that follow the snapshot. If they were purged, it would need another snapshot, and
//! would never catch up while changes are committed faster than snapshots are transferred.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep};

use crate::failure::Failures;

/// The interval between checks whether the log may be purged.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A handle that blocks purges of the log. Clones share their state.
#[derive(Clone, Debug)]
pub(crate) struct LogRetention {
    state: Arc<Mutex<State>>,
    /// How long to keep the log after a snapshot was sent.
    after: Duration,
}

#[derive(Debug, Default)]
struct State {
    sending: usize,
    until: Option<Instant>,
}

impl LogRetention {
    pub(crate) fn new(after: Duration) -> LogRetention {
        LogRetention { state: Arc::default(), after }
    }

    /// Keeps the log while a snapshot is being sent, until the returned guard is dropped.
    pub(crate) fn begin(&self) -> RetentionGuard {
        self.state().sending += 1;
        RetentionGuard(self.clone())
    }

    /// Waits until the log may be purged, or the replica stops.
    pub(super) async fn released(&self, failures: &Failures) {
        while self.is_active() && !failures.stopping() {
            sleep(CHECK_INTERVAL).await;
        }
    }

    fn is_active(&self) -> bool {
        let state = self.state();
        state.sending > 0 || state.until.is_some_and(|until| Instant::now() < until)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// A guard that keeps the log while a snapshot is being sent.
#[derive(Debug)]
pub(crate) struct RetentionGuard(LogRetention);

impl RetentionGuard {
    /// Keeps the log for a while longer. A failed attempt does not: those repeat for as long as a member is away.
    pub(crate) fn delivered(self) {
        self.0.state().until = Some(Instant::now() + self.0.after);
    }
}

impl Drop for RetentionGuard {
    fn drop(&mut self) {
        let mut state = self.0.state();
        state.sending = state.sending.saturating_sub(1);
    }
}
