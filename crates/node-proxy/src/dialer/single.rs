//! Proxies a single connection that the program has opened itself, for a peer without a local port.

use std::sync::Arc;

use certus_pki::Diagnostic;
use tokio::net::UnixStream;

use crate::context::ProxyContext;
use crate::dialer::open::new_outbound;
use crate::dialer::outbound::Outbound;
use crate::directory::Directory;
use crate::error::ProxyError;
use crate::shutdown::ShutdownSignal;
use crate::spec::PeerSpec;
use crate::stream::idle_close::IDLE_TIME;

/// A peer for one client.
pub struct SingleUse(Arc<Outbound>, ProxyContext);

impl SingleUse {
    /// Creates the peer, and connects to nothing yet.
    ///
    /// # Errors
    /// An option that the transport does not support.
    pub async fn new(context: ProxyContext, spec: PeerSpec) -> Result<SingleUse, ProxyError> {
        Ok(SingleUse(Arc::new(new_outbound(&context, spec).await?), context))
    }

    /// Proxies `client` until both directions have ended.
    ///
    /// # Errors
    /// The connection could not be opened, or has broken.
    pub async fn relay(self, client: UnixStream) -> Result<(), Diagnostic> {
        let SingleUse(outbound, context) = self;
        let broken = outbound.clone().serve(client, "stdin", (), ShutdownSignal::new(IDLE_TIME)).await;
        outbound.close().await;
        // The system may still have to send the last frames.
        context.h2_drivers.close();
        let _ = tokio::time::timeout(crate::context::CLOSE_TIMEOUT, context.h2_drivers.wait()).await;
        broken.map_or(Ok(()), Err)
    }
}

impl ProxyContext {
    /// Returns the lists of replicas that the peers follow.
    #[doc(hidden)]
    pub fn directory(&self) -> Directory {
        self.directory.clone()
    }
}
