//! QUIC listeners and connectors, with the same credentials and policy as those over TCP.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use certus_pki::{Diagnostic, Explain, error_code};
use certus_runtime::boxed;
use certus_runtime::metrics::Side;
use certus_runtime::net::connect::{first_of, unreachable};
use certus_runtime::net::listen::sockets::Inherited;
use certus_runtime::net::listen::{
    ConnectionLimit, ConnectionSlot, ENDED_QUIC_MAX, HandshakeLimit, UNVALIDATED_QUIC_MAX, open_all,
};
use certus_runtime::net::quic_endpoint::{dialing_endpoint, quic_endpoint};
use certus_runtime::net::resolve::resolve;
use certus_tls::quic::{QuicConnection, explain_quic_close};
use certus_tls::{Cut, HandshakeError, Server};
use quinn::{ConnectionError, Incoming, RecvStream, SendStream, VarInt};
use tokio::net::ToSocketAddrs;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::audit::ConnectionPath;
use super::connector::{Connector, host_and_port};
use super::destination::Destination;
use super::error::EndpointError;
use super::inner::{Inner, PolicyUser};
use super::listener::{ListenOptions, READY_MAX};
use super::stream::PeerInfo;

/// The ALPN protocol if none is configured. QUIC requires one on both sides (RFC 9001 8.1).
const ALPN: &[u8] = b"certus-embed/1";
/// The application error code with which a no longer trusted connection is closed.
const CUT: VarInt = VarInt::from_u32(0x403);

/// Accepts QUIC connections from verified peers that the policy accepts. Dropping it stops accepting;
/// accepted connections continue.
pub struct QuicListener {
    ready: mpsc::Receiver<QuicPeer>,
    bound: SocketAddr,
}

impl QuicListener {
    pub(super) async fn bind(
        inner: Arc<Inner>,
        address: impl ToSocketAddrs + ToString,
        mut options: ListenOptions,
    ) -> Result<QuicListener, EndpointError> {
        if options.alpn.is_empty() {
            options.alpn.push(ALPN.to_vec());
        }
        let text = address.to_string();
        let to_error = |error: io::Error| EndpointError::Listen { address: text.clone(), error };
        let server = inner.server(options.alpn.clone(), false);
        let config = server.quic_endpoint(options.limits.streams).map_err(EndpointError::Handshake)?;
        let sockets: Vec<UdpSocket> =
            open_all(&inner.name, address, &Inherited::default()).await.map_err(to_error)?;
        let open = |socket| quic_endpoint(socket, Some(config.clone()), None);
        let endpoints = sockets.into_iter().map(open).collect::<io::Result<Vec<_>>>().map_err(to_error)?;
        let none = || Err(io::ErrorKind::AddrNotAvailable.into());
        let bound = endpoints.first().map_or_else(none, quinn::Endpoint::local_addr).map_err(to_error)?;
        let (ready, accepted) = mpsc::channel(READY_MAX);
        let handshakes = HandshakeLimit::new(options.limits.handshakes);
        let connections = ConnectionLimit::default();
        let accepting = Arc::new(AcceptLoop { inner, server, handshakes, connections, options, ready });
        for endpoint in endpoints {
            tokio::spawn(accepting.clone().run(endpoint));
        }
        Ok(QuicListener { ready: accepted, bound })
    }

    /// Returns the bound address; the first address if the name has several.
    pub fn local_addr(&self) -> SocketAddr {
        self.bound
    }

    /// Accepts the next connection from a verified peer.
    pub async fn accept(&mut self) -> QuicPeer {
        match self.ready.recv().await {
            Some(peer) => peer,
            // The task of the listener ends only with its runtime.
            None => std::future::pending().await,
        }
    }
}

struct AcceptLoop {
    inner: Arc<Inner>,
    server: Arc<Server>,
    handshakes: HandshakeLimit,
    connections: ConnectionLimit,
    options: ListenOptions,
    ready: mpsc::Sender<QuicPeer>,
}

impl AcceptLoop {
    async fn run(self: Arc<Self>, endpoint: quinn::Endpoint) {
        let limits = self.options.limits;
        loop {
            let incoming = tokio::select! {
                () = self.ready.closed() => return,
                incoming = endpoint.accept() => incoming,
            };
            let Some(incoming) = incoming else { return };
            let remote = incoming.remote_address();
            let path = ConnectionPath { side: Side::Server, transport: "quic", remote };
            if self.handshakes.running() > UNVALIDATED_QUIC_MAX && !incoming.remote_address_validated() {
                // Fails only for addresses that were validated.
                let _ = incoming.retry();
                continue;
            }
            if endpoint.open_connections() >= self.connections.open() + ENDED_QUIC_MAX {
                incoming.ignore();
                continue;
            }
            let Some((slot, _)) = self.connections.reserve(remote.ip(), limits.connections) else {
                self.inner.audit.failed(&path, "", ConnectionLimit::exceeded(limits.connections));
                incoming.refuse();
                continue;
            };
            tokio::spawn(self.clone().handshake(incoming, path, slot));
        }
    }

    async fn handshake(self: Arc<Self>, incoming: Incoming, path: ConnectionPath, slot: ConnectionSlot) {
        let began = Instant::now();
        let handshake = async {
            let handshake = self.handshakes.reserve().await?;
            handshake
                .run(self.server.accept_quic(incoming, self.options.limits.streams))
                .await
                .map(|outcome| outcome.map_err(|failed| failed.cause))
        };
        let outcome = tokio::select! {
            () = slot.evicted() => Err(ConnectionSlot::eviction()),
            outcome = handshake => outcome,
        };
        let outcome = match outcome {
            Ok(outcome) => outcome,
            Err(why) => return self.inner.audit.failed(&path, "", why),
        };
        slot.authenticated();
        self.inner.audit.metrics.time_handshake(Side::Server, began, &outcome);
        self.inner.audit.handshake(&path, &outcome);
        let Ok(quic) = outcome else { return };
        let policy_user = PolicyUser::Server { _kept: self.server.clone() };
        let peer = QuicPeer::admitted(quic, &self.inner, path, policy_user, Some(slot));
        // The listener may have been dropped meanwhile.
        let _ = self.ready.send(peer).await;
    }
}

impl Connector {
    /// Connects over QUIC to `host:port`, or to a URL as [`connect`](Connector::connect).
    ///
    /// The server verifies our certificate after this has returned. If it refuses, it closes the connection,
    /// and every stream fails; [`explain_error`](super::explain_error) finds the reason.
    ///
    /// # Errors
    /// The peer is unreachable, or the handshake failed.
    #[boxed]
    pub async fn connect_quic(&self, address: &str) -> Result<QuicPeer, EndpointError> {
        let key = format!("quic {address}");
        let Destination { address, ca_bundle } = &Destination::read(address)?;
        let (host, port) = host_and_port(address)?;
        let found = resolve(&certus_pki::host_port::join(host, port)).await;
        let found =
            found.map_err(|error| EndpointError::Unreachable(unreachable("the peer", address, &error)))?;
        let dialer = self.or_alpn(ALPN).dialer(&key, host, ca_bundle.as_deref()).await?;
        let client = &dialer.client;
        let attempt = |remote| async move {
            let path = ConnectionPath { side: Side::Client, transport: "quic", remote };
            let began = Instant::now();
            let outcome = client.connect_quic(&self.quic_socket(remote)?, remote).await;
            self.inner().audit.metrics.time_handshake(Side::Client, began, &outcome);
            self.inner().audit.handshake(&path, &outcome);
            outcome.map(|quic| (quic, path)).map_err(EndpointError::Handshake)
        };
        let mut failed = Vec::new();
        let Some((quic, path)) = first_of(found, attempt, &mut failed).await else {
            // An address that answered gives the more useful error.
            let silent =
                |error: &EndpointError| matches!(error, EndpointError::Handshake(HandshakeError::Timeout));
            let answered = failed.iter().position(|error| !silent(error)).unwrap_or_default();
            return Err(failed.swap_remove(answered));
        };
        let policy_user = PolicyUser::Dialer { _kept: dialer };
        Ok(QuicPeer::admitted(quic, self.inner(), path, policy_user, None))
    }

    /// Returns a clone that offers `protocol` if no ALPN protocol was set: QUIC requires one (RFC 9001 8.1).
    fn or_alpn(&self, protocol: &[u8]) -> Connector {
        let mut connector = self.clone();
        if connector.alpn.is_empty() {
            connector.alpn.push(protocol.to_vec());
        }
        connector
    }

    /// Returns the UDP socket for outgoing connections of the address family of `towards`.
    fn quic_socket(&self, towards: SocketAddr) -> Result<quinn::Endpoint, EndpointError> {
        let mut kept = self.kept.quic.lock();
        let kept = &mut kept[usize::from(towards.is_ipv6())];
        if let Some(endpoint) = kept {
            return Ok(endpoint.clone());
        }
        let endpoint = dialing_endpoint(towards).map_err(|error| {
            let why = Diagnostic::new(error_code::LISTEN, "cannot open a UDP socket");
            EndpointError::Unreachable(why.fact("the system says", error))
        })?;
        *kept = Some(endpoint.clone());
        Ok(endpoint)
    }
}

/// A QUIC connection to a verified peer. Clones share it; dropping the last one closes it.
///
/// If one of the peers is no longer trusted, the connection is closed with the application error code 0x403,
/// and every stream fails.
#[derive(Clone)]
pub struct QuicPeer {
    quic: QuicConnection,
    info: PeerInfo,
    shared: Arc<Shared>,
}

struct Shared {
    inner: Arc<Inner>,
    path: ConnectionPath,
    refusal_recorded: AtomicBool,
    /// Stops the task that waits for a cut, which would otherwise keep the connection open.
    _watched: DropGuard,
    _policy_user: PolicyUser,
    _held: Option<ConnectionSlot>,
}

impl QuicPeer {
    fn admitted(
        quic: QuicConnection,
        inner: &Arc<Inner>,
        path: ConnectionPath,
        policy_user: PolicyUser,
        held: Option<ConnectionSlot>,
    ) -> QuicPeer {
        let admission = quic.admission();
        let info = PeerInfo::new(admission, path.remote);
        inner.audit.admitted(&path, admission);
        let unwatched = CancellationToken::new();
        tokio::spawn(watch(quic.clone(), inner.clone(), path.clone(), unwatched.clone()));
        let shared = Shared {
            inner: inner.clone(),
            path,
            refusal_recorded: AtomicBool::new(false),
            _watched: unwatched.drop_guard(),
            _policy_user: policy_user,
            _held: held,
        };
        QuicPeer { quic, info, shared: Arc::new(shared) }
    }

    /// Returns the verified peer.
    pub fn peer(&self) -> &PeerInfo {
        &self.info
    }

    /// Returns the quinn connection. Streams accepted there do not check the peer again; see
    /// [`QuicPeer::accept_bi`].
    pub fn connection(&self) -> &quinn::Connection {
        self.quic.connection()
    }

    /// Returns the negotiated application protocol (ALPN).
    pub fn alpn(&self) -> Option<Vec<u8>> {
        self.quic.alpn()
    }

    /// Exports 32 bytes of keying material known only to the two peers of this connection (RFC 8446 7.5).
    pub fn exporter(&self, label: &[u8], context: &[u8]) -> Option<[u8; 32]> {
        self.quic.exporter(label, context)
    }

    /// Returns the reason of the cut; `None` if the connection was not cut.
    pub fn cut(&self) -> Option<Cut> {
        self.quic.admission().cut()
    }

    /// Opens a stream. The peer sees it only after the first byte is written.
    ///
    /// # Errors
    /// The connection was cut, refused by either side, or closed.
    pub async fn open_bi(&self) -> io::Result<(SendStream, RecvStream)> {
        self.connection().open_bi().await.map_err(|error| self.io_error(error))
    }

    /// Accepts the next stream of the peer. Checks the peer again, because the connection may be old.
    ///
    /// # Errors
    /// As for [`QuicPeer::open_bi`], or the peer is no longer accepted.
    pub async fn accept_bi(&self) -> io::Result<(SendStream, RecvStream)> {
        let (mut send, mut receive) =
            self.connection().accept_bi().await.map_err(|error| self.io_error(error))?;
        if let Err(rejection) = self.quic.admission().recheck() {
            // Fails only if the stream is closed already.
            let _ = send.reset(CUT);
            let _ = receive.stop(CUT);
            let error = HandshakeError::Rejected(rejection);
            let path = &self.shared.path;
            let why = error.explain();
            self.shared.inner.audit.failed(path, self.info.name(), why);
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, error));
        }
        Ok((send, receive))
    }

    /// Waits until the connection is closed. Returns the reason.
    pub async fn closed(&self) -> io::Error {
        self.io_error(self.connection().closed().await)
    }

    /// Closes the connection with an application error code.
    pub fn close(&self, code: u32, reason: &[u8]) {
        self.connection().close(VarInt::from_u32(code), reason);
    }

    fn io_error(&self, error: ConnectionError) -> io::Error {
        if let Some(cut) = self.cut() {
            return cut.into();
        }
        match explain_quic_close(&error) {
            Some(refusal) => {
                let is_refusal = matches!(refusal, HandshakeError::PeerRejectedUs { .. });
                if is_refusal && !self.shared.refusal_recorded.swap(true, Ordering::Relaxed) {
                    self.shared.inner.audit.refused_late(&self.shared.path, &refusal);
                }
                io::Error::new(io::ErrorKind::ConnectionAborted, refusal)
            }
            None => error.into(),
        }
    }
}

/// Closes the connection when it is cut.
async fn watch(quic: QuicConnection, inner: Arc<Inner>, path: ConnectionPath, unwatched: CancellationToken) {
    let cut = quic.admission().cancelled();
    tokio::select! {
        () = unwatched.cancelled() => return,
        _ = quic.connection().closed() => return,
        () = cut.cancelled() => {}
    }
    let Some(why) = quic.admission().cut() else { return };
    quic.connection().close(CUT, why.explain().code.to_string().as_bytes());
    inner.audit.cut(&path, quic.admission().peer_name(), &why);
}
