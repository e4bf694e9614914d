//! Shares the work of one change among the watchers of all nodes.

use std::sync::Arc;

use certus_ca::Deltas;
use certus_ca::store::{StoreError, View};
use certus_pki::{Bundle, Epoch, UnixTime};
use certus_runtime::pacer::Pacer;

use super::memo::Memo;
use super::replicated_state::{ReplicatedState, StateError};

/// Deltas read at once; further ones follow in the next read.
const DELTAS_AT_ONCE: usize = 256;
/// Reads that are remembered. Watchers are at different epochs while changes follow each other closely.
pub(crate) const REMEMBERED: usize = 4;

/// The state that all watchers share.
#[derive(Default)]
pub struct FanOut {
    /// Paces the watchers after a change. Handshakes have another pacer, so that they overtake them.
    pub pacer: Pacer,
    /// The deltas from one epoch to another.
    deltas: Memo<[Epoch; 2], Deltas, REMEMBERED>,
    bundle: Memo<(Epoch, UnixTime), Option<Bundle>, 1>,
    /// Held while the bundle is read. Otherwise each watcher would read it, on a blocking thread of its own.
    reading_bundle: tokio::sync::Mutex<()>,
}

impl FanOut {
    /// Returns the changes after `since`. They are decoded once: that parses every certificate in them.
    pub fn deltas_since(&self, view: &dyn View, since: Epoch) -> Result<Arc<Deltas>, StoreError> {
        let current = certus_ca::epoch(view)?;
        if since >= current {
            return Ok(Arc::new(Deltas::UpToDate));
        }
        self.deltas.get_or_compute([since, current], || certus_ca::deltas_since(view, since, DELTAS_AT_ONCE))
    }

    /// Returns a bundle with every change that was applied before this call. All nodes need it after a mass revocation.
    pub async fn bundle(&self, state: &ReplicatedState) -> Result<Arc<Option<Bundle>>, StateError> {
        let _one_at_a_time = self.reading_bundle.lock().await;
        let epoch = state.read(|view| certus_ca::epoch(view))?;
        let now = state.now();
        self.bundle.get_or_compute((epoch, now), || state.scan(|view| certus_ca::bundle_at(view, now)))
    }
}
