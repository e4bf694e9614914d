//! Shares the work of one change among the watchers of all nodes.

use std::sync::Arc;

use certus_ca::Deltas;
use certus_ca::store::{StoreError, View};
use certus_pki::Epoch;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// Deltas read at once; further ones follow in the next read.
const DELTAS_AT_ONCE: usize = 256;
/// Reads that are remembered. Watchers are at different epochs while changes follow each other closely.
const REMEMBERED: usize = 4;
/// Watchers that run between two polls of the sockets.
const WATCHERS_AT_ONCE: usize = 16;

/// The deltas from one epoch to another.
type Read = ([Epoch; 2], Arc<Deltas>);

/// The state that all watchers share.
pub(crate) struct FanOut {
    /// Newest first.
    reads: Mutex<Vec<Read>>,
    turns: Semaphore,
}

impl FanOut {
    pub(crate) fn new() -> FanOut {
        FanOut { reads: Mutex::default(), turns: Semaphore::new(WATCHERS_AT_ONCE) }
    }

    /// Waits for the watchers that woke up earlier. Otherwise handshakes and heartbeats would queue behind all of
    /// them. Nothing is held afterwards, so a node that does not read delays no other.
    pub(crate) async fn wait_turn(&self) {
        let _turn = self.turns.acquire().await;
        tokio::task::yield_now().await;
    }

    /// Returns the changes after `since`. They are decoded once: that parses every certificate in them.
    pub(crate) fn deltas_since(&self, view: &dyn View, since: Epoch) -> Result<Arc<Deltas>, StoreError> {
        let span = [since, certus_ca::epoch(view)?];
        if since >= span[1] {
            return Ok(Arc::new(Deltas::UpToDate));
        }
        if let Some((_, deltas)) = self.reads.lock().iter().find(|(known, _)| *known == span) {
            return Ok(deltas.clone());
        }
        let deltas = Arc::new(certus_ca::deltas_since(view, since, DELTAS_AT_ONCE)?);
        let mut reads = self.reads.lock();
        reads.truncate(REMEMBERED - 1);
        reads.insert(0, (span, deltas.clone()));
        Ok(deltas)
    }
}
