//! Ends the rights of a worker's former certificates, once the worker has stored its newest one.

use std::sync::Arc;
use std::time::Duration;

use certus_pki::backoff::Backoff;
use certus_pki::{CertId, Explain, SpiffeId};
use certus_server_core::state::replicated_state::StateError;
use tracing::debug;

use crate::context::ManagerContext;

/// The pauses between attempts, while the managers have no leader.
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// After this many attempts, the worker's next watch stream continues.
const ATTEMPTS_MAX: u32 = 6;

/// Proposes what is due because `worker` uses `cert` and has stored it. Does not delay the watch stream.
pub(super) fn end_in_background(context: Arc<ManagerContext>, worker: SpiffeId, cert: CertId) {
    tokio::spawn(async move {
        let attempts = async {
            for failures in 1..=ATTEMPTS_MAX {
                let Err(failed) = end(&context, &worker, &cert).await else { return };
                debug!(%worker, why = %failed.explain(), "the previous certificates are not revoked yet");
                tokio::time::sleep(RETRY.pause(failures)).await;
            }
        };
        context.stopping.run_until_cancelled(attempts).await
    });
}

async fn end(context: &ManagerContext, worker: &SpiffeId, cert: &CertId) -> Result<(), StateError> {
    let state = &context.state;
    // Another manager may have signed the certificate a moment ago.
    if state.read(|view| certus_ca::cert(view, cert))?.is_none() && !state.catch_up().await {
        return Err(StateError::Behind);
    }
    let steps = state
        .read(|view| certus_ca::steps_after_renewal(view, worker, cert, &context.identity, state.now()))?;
    for step in steps {
        state.propose(&step).await?;
    }
    Ok(())
}
