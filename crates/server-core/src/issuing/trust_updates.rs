//! Applies committed changes of trust to this manager's own credentials, as every node does to its own.

use std::sync::Arc;
use std::time::Duration;

use certus_ca::Deltas;
use certus_client::files::IdentityDir;
use certus_pki::diagnostic::Explain;
use certus_pki::{Change, Delta, Directive, SpiffeId};
use certus_runtime::blocking;
use certus_runtime::metrics::Metrics;
use certus_tls::Publisher;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tracing::{error, info};

use crate::issuing::error::MaintenanceError;
use crate::state::presence::Presence;
use crate::state::replicated_state::ReplicatedState;

/// The pause before a change of trust that could not be applied is retried.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Changes read at a time.
const CHANGES_AT_ONCE: usize = 256;

/// Follows the changes of trust in the replicated state.
pub struct TrustUpdates {
    /// This manager.
    pub own: SpiffeId,
    pub state: Arc<ReplicatedState>,
    pub publisher: Arc<Publisher>,
    pub files: IdentityDir,
    pub presence: Arc<Presence>,
    pub metrics: Metrics,
    /// Notified when an operator requests a new certificate for this manager.
    pub renewal_requested: Arc<Notify>,
    /// Cancelled when this manager was removed.
    pub removed: CancellationToken,
    /// Held while changes are applied and written.
    pub applying: Mutex<()>,
}

impl TrustUpdates {
    /// Applies every change once it is committed; runs until the manager stops.
    pub async fn follow(&self) {
        let mut revision = self.state.replica.revision();
        loop {
            self.presence.cuts_allowed().await;
            revision.mark_unchanged();
            let applied = self.apply();
            if let Err(failed) = &applied {
                error!(explanation = %failed.explain(), "a trust update could not be applied");
            }
            tokio::select! {
                changed = revision.changed() => if changed.is_err() {
                    return;
                },
                // Retry after a failure: the next change may be days away.
                () = tokio::time::sleep(RETRY_AFTER), if applied.is_err() => {}
            }
        }
    }

    /// Applies all changes that are committed and not applied yet.
    pub fn apply(&self) -> Result<(), MaintenanceError> {
        // When a root ends, the peer of every connection is verified again. That takes seconds with 10,000 nodes.
        blocking(|| self.apply_blocking())
    }

    fn apply_blocking(&self) -> Result<(), MaintenanceError> {
        let _one_at_a_time = self.applying.lock();
        let publisher = &self.publisher;
        loop {
            let applied_epoch = publisher.current().epoch();
            let deltas =
                self.state.read(|view| certus_ca::deltas_since(view, applied_epoch, CHANGES_AT_ONCE));
            let changed = match deltas.map_err(MaintenanceError::State)? {
                Deltas::UpToDate => return Ok(()),
                Deltas::Changed(deltas) => deltas,
                Deltas::TooOld => {
                    // Before the bundle is built: a node's report that came first would count for no commit.
                    let epoch = self.state.read(|view| certus_ca::epoch(view));
                    self.presence.committed(epoch.map_err(MaintenanceError::State)?);
                    let bundle = self.state.scan(|view| certus_ca::bundle_at(view, self.state.now()));
                    let Some(bundle) = bundle.map_err(MaintenanceError::State)? else { return Ok(()) };
                    let cuts = publisher.publish_bundle(Arc::new(bundle));
                    self.metrics.cut(cuts.map_err(MaintenanceError::Publish)?.len());
                    continue;
                }
            };
            for mut delta in changed {
                self.add_unrecorded_issuers(&mut delta)?;
                self.presence.committed(delta.epoch);
                if delta.changes.iter().any(|change| self.requests_renewal(change)) {
                    self.renewal_requested.notify_one();
                }
                let cuts = publisher.apply(&delta).map_err(MaintenanceError::Publish)?;
                self.metrics.cut(cuts.len());
                self.presence.cut_here(delta.epoch, u32::try_from(cuts.len()).unwrap_or(u32::MAX));
                for cut in &cuts {
                    info!(peer = %cut.peer, reason = %cut.reason, "connection terminated");
                }
            }
            self.files.store_bundle(publisher.current().bundle()).map_err(MaintenanceError::Files)?;
            if self.is_revoked()? {
                error!("this manager was removed");
                self.removed.cancel();
            }
        }
    }

    /// Adds each issuer that `delta` removes and that is on no record, before its removal. A bundle marks only its own
    /// issuers as distrusted, and a manager takes calls below any issuer without that mark.
    fn add_unrecorded_issuers(&self, delta: &mut Delta) -> Result<(), MaintenanceError> {
        if delta.changes.iter().any(|change| matches!(change, Change::IssuerRemoved(_))) {
            let ended = self.state.read(|view| certus_ca::unrecorded_distrusted(view, self.state.now()));
            let mut ended = ended.map_err(MaintenanceError::State)?;
            ended.retain(|issuer| delta.changes.contains(&Change::IssuerRemoved(issuer.key_hash)));
            delta.changes.splice(..0, ended.into_iter().map(Change::IssuerAdded));
        }
        Ok(())
    }

    /// Returns the chain that a node stores with a certificate of this manager. It leads to the former roots, which a restore
    /// may bring back. The node takes the path to a company from its bundle.
    pub fn current_chain(&self, issued: &[Vec<u8>]) -> Vec<Vec<u8>> {
        let current = self.publisher.current();
        current.bundle().trusted_roots().without_expired(self.state.now()).without_company().chain_for(issued)
    }

    /// Returns true if this manager is revoked according to its local state.
    fn is_revoked(&self) -> Result<bool, MaintenanceError> {
        let record = self.state.read(|view| certus_ca::node(view, &self.own));
        let record = record.map_err(MaintenanceError::State)?;
        Ok(record.is_some_and(|node| node.state != certus_ca::NodeState::Active))
    }

    /// Returns true if `change` directs this manager to renew its certificate now.
    fn requests_renewal(&self, change: &Change) -> bool {
        matches!(change, Change::Direct { node, directive: Directive::RenewNow } if *node == self.own)
    }
}
