//! Listeners of an embedded endpoint, over TCP.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use certus_pki::defaults;
use certus_pki::diagnostic::Diagnostic;
use certus_runtime::boxed;
use certus_runtime::clock::duration;
use certus_runtime::listener_options::Limits;
use certus_runtime::metrics::Side;
use certus_runtime::net::connect::tune;
use certus_runtime::net::listen::sockets::Inherited;
use certus_runtime::net::listen::{
    Acceptor, ConnectionLimit, ConnectionSlot, HandshakeLimit, TcpListeners, accept_connections, open_all,
};
use certus_tls::{HandshakeError, Server, TlsStream};
use futures_util::Stream;
use tokio::net::{TcpStream, ToSocketAddrs};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::audit::ConnectionPath;
use super::error::EndpointError;
use super::inner::{Inner, PolicyUser};
use super::stream::PeerStream;

/// The most authenticated connections that wait for the application to accept them.
pub(super) const READY_MAX: usize = 64;

/// The protocols and limits of a listener.
///
/// ```
/// use certus_node::embed::{ListenOptions, alpn};
///
/// let options = ListenOptions::default().alpn(alpn::HTTP).connections(2_000);
/// ```
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ListenOptions {
    pub(super) alpn: Vec<Vec<u8>>,
    pub(super) limits: Limits,
}

impl ListenOptions {
    /// Sets the application protocols (ALPN, RFC 7301), the preferred one first: see [`super::alpn`].
    /// Default: none. Over TCP, clients that offer none of them are accepted too.
    #[must_use]
    pub fn alpn<P: AsRef<[u8]>>(mut self, protocols: impl IntoIterator<Item = P>) -> ListenOptions {
        self.alpn = protocols.into_iter().map(|protocol| protocol.as_ref().to_vec()).collect();
        self
    }

    /// Sets the most open connections, including those in their handshake. Default: 10,000. At the limit the
    /// oldest connection that is still in its handshake is closed; if there is none, the new one is.
    #[must_use]
    pub fn connections(mut self, limit: usize) -> ListenOptions {
        self.limits.connections = limit;
        self
    }

    /// Sets how many handshakes run at once. Default: 512. Further ones wait. A client that has sent nothing
    /// is not counted.
    #[must_use]
    pub fn handshakes(mut self, limit: usize) -> ListenOptions {
        self.limits.handshakes = limit.max(1);
        self
    }

    /// Sets the most open streams of one QUIC connection. Default: 100.
    #[must_use]
    pub fn streams(mut self, limit: u32) -> ListenOptions {
        self.limits.streams = limit;
        self
    }
}

/// Accepts connections of verified peers that the policy allows. Dropping it stops accepting; accepted
/// connections stay open.
///
/// Works with `axum::serve`, and as a [`Stream`] with tonic's `serve_with_incoming`.
pub struct Listener {
    ready: mpsc::Receiver<PeerStream>,
    bound: SocketAddr,
}

impl Listener {
    pub(super) async fn bind(
        inner: Arc<Inner>,
        address: impl ToSocketAddrs + ToString,
        options: ListenOptions,
    ) -> Result<Listener, EndpointError> {
        let address_text = address.to_string();
        let listen_error = |error: io::Error| EndpointError::Listen { address: address_text.clone(), error };
        let tcp = open_all(&inner.name, address, &Inherited::default()).await.map_err(listen_error)?;
        let tcp = TcpListeners::new(tcp);
        let bound = tcp.bound().map_err(listen_error)?;
        let server = inner.server(options.alpn, true);
        let (authenticated, ready) = mpsc::channel(READY_MAX);
        let Limits { connections: connections_max, handshakes, .. } = options.limits;
        let handshakes = HandshakeLimit::new(handshakes);
        let accepting = AcceptLoop { inner, server, handshakes, connections_max, authenticated };
        tokio::spawn(Arc::new(accepting).run(tcp));
        Ok(Listener { ready, bound })
    }

    /// Returns the bound address; the first one if the name has several.
    pub fn local_addr(&self) -> SocketAddr {
        self.bound
    }

    /// Returns the next connection whose peer was verified. [`Endpoint::failures`](super::Endpoint::failures)
    /// and [`Endpoint::audit`](super::Endpoint::audit) report those that failed.
    #[boxed]
    pub async fn accept(&mut self) -> PeerStream {
        match self.ready.recv().await {
            Some(stream) => stream,
            // The accepting task ends before its listener only if the runtime shuts down.
            None => std::future::pending().await,
        }
    }
}

impl Stream for Listener {
    type Item = io::Result<PeerStream>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<PeerStream>>> {
        self.ready.poll_recv(cx).map(|next| next.map(Ok))
    }
}

/// Authenticates the clients of one listener.
struct AcceptLoop {
    inner: Arc<Inner>,
    server: Arc<Server>,
    handshakes: HandshakeLimit,
    connections_max: usize,
    authenticated: mpsc::Sender<PeerStream>,
}

impl AcceptLoop {
    async fn run(self: Arc<Self>, tcp: TcpListeners) {
        let limit = ConnectionLimit::default();
        let acceptor = TcpAcceptor(&self);
        tokio::select! {
            () = self.authenticated.closed() => {}
            () = accept_connections(&tcp, &limit, &acceptor) => {}
        }
    }

    async fn authenticate(self: Arc<Self>, tcp: TcpStream, path: ConnectionPath, slot: ConnectionSlot) {
        tune(&tcp);
        let outcome = tokio::select! {
            () = slot.evicted() => Err(ConnectionSlot::eviction()),
            outcome = self.handshake(tcp, &path) => outcome,
        };
        let tls = match outcome {
            Ok(Some(tls)) => tls,
            Ok(None) => return,
            Err(why) => return self.inner.audit.failed(&path, "", why),
        };
        slot.authenticated();
        self.inner.audit.admitted(&path, tls.admission());
        let policy_user = PolicyUser::Server { _kept: self.server.clone() };
        let stream = PeerStream::new(tls, self.inner.clone(), path, policy_user, Some(slot));
        // Fails if the listener was dropped meanwhile.
        let _ = self.authenticated.send(stream).await;
    }

    /// Returns `None` if the handshake failed, which is recorded here, or if the client closed the connection
    /// first.
    async fn handshake(
        &self,
        tcp: TcpStream,
        path: &ConnectionPath,
    ) -> Result<Option<TlsStream<TcpStream>>, Diagnostic> {
        // A client that sends nothing takes no handshake slot.
        let mut first_byte = [0];
        let sent = tokio::time::timeout(duration(defaults::HANDSHAKE_TIMEOUT), tcp.peek(&mut first_byte));
        let outcome = match sent.await {
            Err(_) => Err(HandshakeError::Timeout),
            // A health check that only connects is not a failure.
            Ok(Ok(0) | Err(_)) => {
                self.inner.audit.metrics.silent(&self.inner.name);
                return Ok(None);
            }
            Ok(Ok(_)) => {
                let began = Instant::now();
                let outcome = self
                    .handshakes
                    .reserve()
                    .await?
                    .run(self.server.accept(tcp))
                    .await?
                    .map_err(|failed| failed.cause);
                self.inner.audit.metrics.time_handshake(path.side, began, &outcome);
                outcome
            }
        };
        self.inner.audit.handshake(path, &outcome);
        Ok(outcome.ok())
    }
}

/// The accept loop's handle on a listener.
struct TcpAcceptor<'a>(&'a Arc<AcceptLoop>);

impl Acceptor for TcpAcceptor<'_> {
    fn name(&self) -> String {
        self.0.inner.name.clone()
    }

    fn connections_max(&self) -> usize {
        self.0.connections_max
    }

    fn serve(&self, tcp: TcpStream, from: SocketAddr, slot: ConnectionSlot) {
        tokio::spawn(self.0.clone().authenticate(tcp, path_of(from), slot));
    }

    fn rejected(&self, from: SocketAddr, why: Diagnostic) {
        self.0.inner.audit.failed(&path_of(from), "", why);
    }

    fn accept_failed(&self) {
        self.0.inner.audit.metrics.accept_failed();
    }
}

fn path_of(remote: SocketAddr) -> ConnectionPath {
    ConnectionPath { side: Side::Server, transport: "tcp", remote }
}
