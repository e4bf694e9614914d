//! Accepts TCP connections for a listener, or for the local port of a peer.

use std::net::SocketAddr;
use std::sync::Arc;

use certus_pki::diagnostic::Diagnostic;
use certus_runtime::metrics::Metrics;
use certus_runtime::net::connect::tune;
use certus_runtime::net::listen::{
    Acceptor, ConnectionLimit, ConnectionSlot, TcpListeners, accept_connections,
};
use tokio::net::TcpStream;

use crate::context::Current;
use crate::shutdown::{LiveConnections, ShutdownSignal};

/// Handles accepted connections: a listener or a peer.
pub(crate) trait ConnectionHandler: Send + Sync + 'static {
    /// Returns the name for the log.
    fn name(&self) -> &str;

    /// Returns the maximum number of open connections.
    fn connections_max(&self) -> usize;

    /// Reports a connection that was closed because of a limit.
    fn rejected(&self, from: SocketAddr, why: Diagnostic);

    /// Proxies one connection until it ends.
    fn proxy(
        self: Arc<Self>,
        tcp: TcpStream,
        from: SocketAddr,
        slot: ConnectionSlot,
        shutdown: ShutdownSignal,
    ) -> impl Future<Output = ()> + Send;
}

/// The accept loop of one listener or peer.
pub(crate) struct AcceptLoop<E> {
    pub(crate) current: Current<E>,
    pub(crate) metrics: Metrics,
    pub(crate) shutdown: ShutdownSignal,
    pub(crate) connections: LiveConnections,
}

impl<E: ConnectionHandler> AcceptLoop<E> {
    /// Accepts connections until the shutdown begins.
    pub(crate) async fn run(self, tcp: Arc<TcpListeners>) {
        let limit = ConnectionLimit::default();
        tokio::select! {
            () = self.shutdown.closing.cancelled() => {}
            () = accept_connections(&tcp, &limit, &self) => {}
        }
    }
}

impl<E: ConnectionHandler> Acceptor for AcceptLoop<E> {
    fn name(&self) -> String {
        self.current.get().name().to_owned()
    }

    fn connections_max(&self) -> usize {
        self.current.get().connections_max()
    }

    fn serve(&self, tcp: TcpStream, from: SocketAddr, slot: ConnectionSlot) {
        let handler = self.current.get();
        let (shutdown, live) = self.connections.accepted();
        self.shutdown.tasks.spawn(live.track_future(async move {
            tune(&tcp);
            handler.proxy(tcp, from, slot, shutdown).await;
        }));
    }

    fn rejected(&self, from: SocketAddr, why: Diagnostic) {
        self.current.get().rejected(from, why);
    }

    fn accept_failed(&self) {
        self.metrics.accept_failed();
    }
}
