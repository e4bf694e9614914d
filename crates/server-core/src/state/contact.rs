//! Tracks this manager's last contact with a majority of the managers.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use certus_pki::{Lifetime, SpiffeId, UnixTime};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use crate::state::group::Managers;
use crate::state::replicated_state::ReplicatedState;

/// How often a manager requests the commit index.
const CHECK_EVERY: Duration = Duration::from_secs(2);
/// The same interval before the first contact, for which CRLs and OCSP wait.
const CHECK_AT_START: Duration = Duration::from_millis(200);
/// The time without contact after which the contact counts as lost: longer than several elections, and
/// shorter than the silence after which a node reconnects.
const LOST_AFTER: Duration = Duration::from_secs(15);

/// The last contact with a majority.
pub struct Contact {
    started: Instant,
    /// `None` until the first contact.
    last: Mutex<Option<Instant>>,
    /// The time since which no contact was lost.
    unbroken_since: Mutex<Option<UnixTime>>,
    /// The time just before the last contact.
    confirmed_at: Mutex<Option<UnixTime>>,
    /// The operators who may read until the next contact, each with a deadline.
    readers: Mutex<HashMap<SpiffeId, Instant>>,
}

impl Default for Contact {
    fn default() -> Contact {
        Contact {
            started: Instant::now(),
            last: Mutex::default(),
            unbroken_since: Mutex::default(),
            confirmed_at: Mutex::default(),
            readers: Mutex::default(),
        }
    }
}

impl Contact {
    /// Lets `operator` read until the next contact, at most for `period`. Replaces an earlier period.
    pub fn allow_reads(&self, operator: SpiffeId, period: Duration) {
        self.readers.lock().insert(operator, Instant::now() + period);
    }

    /// Returns true if `operator` may read without the consent of a majority.
    pub fn allows_reads(&self, operator: &SpiffeId) -> bool {
        self.readers.lock().get(operator).is_some_and(|until| Instant::now() < *until)
    }

    /// Returns how long this manager has had no contact with a majority, if that is longer than
    /// `LOST_AFTER`. It may be partitioned or removed, and must not send updates to nodes. A starting
    /// manager counts as in contact.
    pub fn lost_since(&self) -> Option<Duration> {
        let since = self.last.lock().unwrap_or(self.started).elapsed();
        (since > LOST_AFTER).then_some(since)
    }

    /// Returns true if a majority has confirmed this manager's state since its start, and recently.
    pub fn is_current(&self) -> bool {
        self.last.lock().is_some_and(|last| last.elapsed() <= LOST_AFTER)
    }

    /// Returns the time since which this manager has belonged to a majority without a break; `None` if it does not now.
    pub fn unbroken_since(&self) -> Option<UnixTime> {
        (*self.unbroken_since.lock()).filter(|_| self.is_current())
    }

    /// Returns the time of the last contact, on a clock that shows `now`.
    pub fn known_at(&self, now: UnixTime) -> Option<UnixTime> {
        let secs = u32::try_from(self.last.lock().as_ref()?.elapsed().as_secs()).ok()?;
        Some(now.minus(Lifetime::from_secs(secs)))
    }

    /// Returns a time before which every commit is applied here.
    pub fn confirmed_at(&self, state: &ReplicatedState) -> Option<UnixTime> {
        let now = state.now();
        if state.may_lag() { self.confirmed_at.lock().map(|at| at.min(now)) } else { Some(now) }
    }

    /// Checks the contact regularly. Ends and cancels `removed` if another manager says that this one was
    /// removed.
    pub async fn watch(&self, managers: &Managers, removed: &CancellationToken) {
        let mut lost = false;
        loop {
            let asked_at = managers.state.now();
            if managers.state.catch_up().await {
                *self.confirmed_at.lock() = Some(asked_at);
                if !self.is_current() {
                    *self.unbroken_since.lock() = Some(managers.state.now());
                }
                *self.last.lock() = Some(Instant::now());
                self.readers.lock().clear();
                if std::mem::take(&mut lost) {
                    info!("in contact with a quorum of the managers again");
                }
            } else if self.lost_since().is_some() {
                if !std::mem::replace(&mut lost, true) {
                    warn!("no contact with a quorum of the managers: nodes are sent to the others");
                }
                if managers.poll_own_membership().await.any_says_removed() {
                    error!("another manager says that this one's certificate was revoked: it was removed");
                    removed.cancel();
                    return;
                }
            }
            let is_starting = !lost && self.last.lock().is_none();
            tokio::time::sleep(if is_starting { CHECK_AT_START } else { CHECK_EVERY }).await;
        }
    }
}
