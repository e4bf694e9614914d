//! Accepts QUIC connections and their streams: one for each proxied connection.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::jwt::TOKEN_BYTES_MAX;
use certus_pki::{defaults, error_code};
use certus_runtime::clock::duration;
use certus_runtime::metrics::Side;
use certus_runtime::net::listen::sockets::Inherited;
use certus_runtime::net::listen::{
    ConnectionLimit, ConnectionSlot, ENDED_QUIC_MAX, Socket, UNVALIDATED_QUIC_MAX, Wildcard,
};
use certus_tls::quic::QuicConnection;
use certus_transport::e2e;
use quinn::{Endpoint, Incoming, VarInt};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use zeroize::Zeroizing;

use crate::accept::ConnectionHandler;
use crate::context::{CLOSE_TIMEOUT, Current};
use crate::error::ProxyError;
use crate::listener::inbound::{Inbound, NewStream, Refusal};
use crate::listener::proxy_header::Addresses;
use crate::shutdown::{LiveConnections, ShutdownSignal};
use crate::stream::open_streams::OpenStreams;
use crate::stream::quic_protocol::{BEARER, CUT, DONE, DRAINED, PLAIN, SEALED, cut_reason};
use crate::stream::quic_stream::QuicStream;
use crate::stream::transport_stream::TransportStream;

/// The application error code of a refused stream: the listener has no service, or the client may not use it.
const REFUSED: VarInt = VarInt::from_u32(0x404);
/// The label from which the secret for a listener's stateless resets is derived.
const RESET_LABEL: &[u8] = b"certus QUIC stateless reset v1";
/// How often a draining connection is checked for open streams.
const IDLE_CHECK: Duration = Duration::from_millis(50);

/// A bound UDP port that does not accept yet.
pub(crate) struct BoundPort {
    pub(crate) udp: UdpSocket,
    /// Cancelled when the previous process no longer reads the port, if there is one. Two readers would take
    /// each other's packets.
    pub(crate) released: Option<CancellationToken>,
}

/// Binds the UDP port of a listener, at every address of its name.
pub(crate) async fn bind(
    inbound: &Inbound,
    wildcard: Wildcard,
) -> Result<(Vec<BoundPort>, SocketAddr), ProxyError> {
    let spec = &inbound.spec;
    let failed = |error| ProxyError::Listen { name: spec.name.clone(), address: spec.address.clone(), error };
    // Reports an unusable certificate before anything listens.
    inbound.server.quic_endpoint(spec.limits.streams).map_err(io::Error::other).map_err(failed)?;
    let context = &inbound.context;
    let (sockets, address) = context.listen::<UdpPort>(&spec.name, &spec.address, wildcard).await?;
    let port = |UdpPort { udp, is_inherited }| {
        let released = context.inherited.gone.clone().filter(|_| is_inherited);
        BoundPort { udp, released }
    };
    Ok((sockets.into_iter().map(port).collect(), address))
}

/// A UDP socket, and whether the previous process opened it.
struct UdpPort {
    udp: UdpSocket,
    is_inherited: bool,
}

impl Socket for UdpPort {
    fn inherited(inherited: &Inherited, address: SocketAddr) -> Option<UdpPort> {
        inherited.udp(address).map(|udp| UdpPort { udp, is_inherited: true })
    }

    fn open(address: SocketAddr, wildcard: Wildcard) -> io::Result<UdpPort> {
        Ok(UdpPort { udp: Socket::open(address, wildcard)?, is_inherited: false })
    }

    fn bound(&self) -> io::Result<SocketAddr> {
        self.udp.local_addr()
    }
}

/// A UDP port of a running listener.
pub(crate) struct Port {
    pub(crate) udp: Arc<UdpSocket>,
    /// See [`BoundPort`].
    pub(crate) released: Option<CancellationToken>,
    pub(crate) connections: LiveConnections,
    /// Shared by all addresses of the listener.
    pub(crate) limit: Arc<ConnectionLimit>,
}

impl Port {
    /// Accepts connections until the shutdown begins. Frees the port when they have ended.
    pub(crate) async fn serve(self, current: Current<Inbound>, shutdown: ShutdownSignal) {
        if let Some(released) = &self.released {
            tokio::select! {
                () = shutdown.closing.cancelled() => return,
                () = released.cancelled() => {}
            }
        }
        match self.endpoint(&current.get()) {
            Ok(endpoint) => self.accept(endpoint, current, shutdown).await,
            Err(error) => {
                let name = &current.get().spec.name;
                tracing::error!(name, %error, "cannot serve QUIC");
            }
        }
    }

    fn endpoint(&self, inbound: &Inbound) -> io::Result<Endpoint> {
        let spec = &inbound.spec;
        let config = inbound.server.quic_endpoint(spec.limits.streams).map_err(io::Error::other)?;
        // The secret comes from the node's key, which outlives its certificates, and from the address, so
        // that no other listener can end these connections.
        let key = inbound.context.key.as_ref();
        let reset = key.and_then(|key| key.derived(RESET_LABEL, spec.address.as_bytes()));
        let reset = reset.as_ref().map(|secret| secret.as_slice());
        certus_runtime::net::quic_endpoint::quic_endpoint(self.udp.try_clone()?, Some(config), reset)
    }

    async fn accept(&self, endpoint: Endpoint, current: Current<Inbound>, shutdown: ShutdownSignal) {
        loop {
            let incoming = tokio::select! {
                () = shutdown.closing.cancelled() => break,
                incoming = endpoint.accept() => incoming,
            };
            let Some(incoming) = incoming else { break };
            self.serve_connection(&endpoint, incoming, current.get());
        }
        let refusing = async {
            while let Some(incoming) = endpoint.accept().await {
                if self.connections.has_successor() {
                    // The client retries within a second, and the next process answers.
                    incoming.ignore();
                } else {
                    // At once, so that the client does not wait.
                    incoming.refuse();
                }
            }
        };
        tokio::select! {
            () = shutdown.ending.cancelled() => {}
            () = endpoint.wait_idle() => return,
            () = refusing => {}
        }
        // Each connection notifies the peer for its streams first, and then for itself.
        let _ = tokio::time::timeout(2 * CLOSE_TIMEOUT, endpoint.wait_idle()).await;
        endpoint.close(DONE, b"this node ends");
        // Sends the last packets.
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, endpoint.wait_idle()).await;
    }

    /// Serves one connection in a task of its own, unless a limit is reached.
    fn serve_connection(&self, endpoint: &Endpoint, incoming: Incoming, inbound: Arc<Inbound>) {
        let limits = inbound.spec.limits;
        if inbound.handshakes.running() >= UNVALIDATED_QUIC_MAX.min(limits.handshakes.div_ceil(2))
            && !incoming.remote_address_validated()
        {
            let _ = incoming.retry();
            return;
        }
        if endpoint.open_connections() >= self.limit.open() + ENDED_QUIC_MAX {
            return incoming.ignore();
        }
        let from = incoming.remote_address();
        let Some((slot, _)) = self.limit.reserve(from.ip(), limits.connections) else {
            inbound.rejected(from, ConnectionLimit::exceeded(limits.connections));
            return incoming.refuse();
        };
        let to = endpoint
            .local_addr()
            .ok()
            .map(|bound| SocketAddr::new(incoming.local_ip().unwrap_or_else(|| bound.ip()), bound.port()));
        let addresses = Addresses { from, to, tls: Some("1.3") };
        let (shutdown, live) = self.connections.accepted();
        // Boxed, so that an open connection reserves no memory for its handshake.
        let incoming = Box::new(incoming);
        shutdown.tasks.clone().spawn(live.track_future(async move {
            let accepted = Box::pin(handshake(&inbound, incoming, from, &slot, &shutdown)).await;
            let Some(quic) = accepted else { return };
            slot.authenticated();
            serve_streams(&inbound, quic, addresses, &shutdown).await;
        }));
    }
}

/// Authenticates a client, or records why that failed.
async fn handshake(
    inbound: &Inbound,
    incoming: Box<Incoming>,
    from: SocketAddr,
    slot: &ConnectionSlot,
    shutdown: &ShutdownSignal,
) -> Option<QuicConnection> {
    let streams = inbound.spec.limits.streams;
    let began = Instant::now();
    let handshake = async {
        let handshake = inbound.handshakes.reserve().await?;
        handshake.run(inbound.server.accept_quic(*incoming, streams)).await
    };
    let outcome = tokio::select! {
        () = shutdown.ending.cancelled() => return None,
        () = slot.evicted() => Err(ConnectionSlot::eviction()),
        outcome = handshake => outcome,
    };
    let outcome = outcome.map_err(|why| inbound.failed(from, "", why)).ok()?;
    let refused = outcome.as_ref().err().and_then(|failed| failed.client.clone());
    let outcome = outcome.map_err(|failed| failed.cause);
    inbound.context.metrics.time_handshake(Side::Server, began, &outcome);
    inbound.context.metrics.handshake(Side::Server, outcome.as_ref().map(drop));
    let quic =
        outcome.map_err(|error| inbound.failed(from, &refused.unwrap_or_default(), error.explain())).ok()?;
    let requested = inbound.check_requested(quic.requested_name().as_deref());
    requested.map_err(|why| inbound.failed(from, &quic.admission().peer_name(), why)).ok()?;
    Some(quic)
}

/// Serves the streams of one connection until it ends.
async fn serve_streams(
    inbound: &Arc<Inbound>,
    quic: QuicConnection,
    addresses: Addresses,
    shutdown: &ShutdownSignal,
) {
    let from = addresses.from;
    let admission = quic.admission().clone();
    inbound.context.report_expired(inbound.details(&from.to_string()), &admission);
    let cut = admission.cancelled();
    let draining = admission.draining();
    let streams = OpenStreams::default();
    let mut finishing = false;
    let mut accepted = 0;
    loop {
        let opened = tokio::select! {
            biased;
            () = cut.cancelled() => {
                let Some(why) = admission.cut().map(|cut| cut.explain()) else { return };
                quic.connection().close(CUT, cut_reason(&admission).as_bytes());
                inbound.context.report_cut(inbound.details(&from.to_string()), &admission);
                inbound.log_break(Some(from), &admission.peer_name(), &why, &admission);
                return;
            }
            () = shutdown.ending.cancelled() => {
                // The streams notify their peers first.
                let _ = tokio::time::timeout(CLOSE_TIMEOUT, all_closed(&streams)).await;
                quic.connection().close(DONE, b"this node ends");
                return;
            }
            () = draining.cancelled(), if !finishing => { finishing = true; continue }
            () = shutdown.closing.cancelled(), if !finishing => { finishing = true; continue }
            () = inbound.service_changed.cancelled(), if !finishing => { finishing = true; continue }
            opened = quic.connection().accept_bi() => opened,
            () = all_closed(&streams), if finishing => {
                let drained = VarInt::from_u64(DRAINED + accepted).unwrap_or(DONE);
                quic.connection().close(drained, b"drained");
                return;
            }
        };
        match opened {
            Ok((send, receive)) => {
                accepted += 1;
                let stream = QuicStream::new(send, receive, Some(streams.add()));
                let inbound = inbound.clone();
                let quic = quic.clone();
                let shutdown = shutdown.clone();
                shutdown.tasks.clone().spawn(async move {
                    serve_stream(&inbound, stream, &quic, addresses, finishing, &shutdown).await;
                });
            }
            Err(error) => {
                tracing::debug!(name = inbound.spec.name, %from, %error, "a QUIC connection ended");
                return;
            }
        }
    }
}

/// Waits until no stream is open.
async fn all_closed(streams: &OpenStreams) {
    while streams.count() > 0 {
        tokio::time::sleep(IDLE_CHECK).await;
    }
}

/// Authorises one stream, as its connection may be old, and serves it.
async fn serve_stream(
    inbound: &Arc<Inbound>,
    mut stream: QuicStream,
    quic: &QuicConnection,
    addresses: Addresses,
    finishing: bool,
    shutdown: &ShutdownSignal,
) {
    let admission = quic.admission();
    let limit = duration(defaults::HANDSHAKE_TIMEOUT);
    let read = tokio::select! {
        () = shutdown.ending.cancelled() => return,
        read = tokio::time::timeout(limit, read_head(&mut stream, inbound.head_bytes_max(0))) => read,
    };
    let Ok(Ok((kind, token))) = read else { return };
    let verdict = match kind {
        PLAIN | SEALED | BEARER if finishing => {
            // Opened before the client could know. It dials again.
            let _ = refuse(&mut stream, error_code::UNAVAILABLE.number()).await;
            return;
        }
        PLAIN | SEALED | BEARER => {
            inbound.admit_stream(token.as_ref().map(|token| token.as_str()), kind == SEALED, admission).await
        }
        other => {
            let why = Diagnostic::new(error_code::BAD_MESSAGE, "the first byte of a stream is invalid");
            Err(Refusal { why: why.compared("1, 2 or 3", other), peer: admission.peer_name() })
        }
    };
    let admission = match verdict {
        Ok(caller) => caller,
        Err(Refusal { why, peer }) => {
            let _ = refuse(&mut stream, why.code.number()).await;
            return inbound.failed(addresses.from, &peer, why);
        }
    };
    let is_e2e = kind == SEALED;
    let _open = inbound.count_open();
    let backend = match Box::pin(inbound.prepare(is_e2e, &admission, addresses)).await {
        Ok(backend) => backend,
        Err(why) => return drop(refuse(&mut stream, why.code.number()).await),
    };
    if stream.send.write_all(&0_u16.to_be_bytes()).await.is_err() {
        return;
    }
    let exporter = is_e2e.then(|| quic.exporter(e2e::EXPORTER_LABEL, b"")).flatten();
    let tunnel = TransportStream::Quic(Box::new(stream));
    inbound.serve(NewStream { tunnel, is_e2e, exporter, backend }, &admission, &addresses, shutdown).await;
}

/// Reads the first byte of a stream, and the bearer token if one follows.
async fn read_head(
    stream: &mut QuicStream,
    token_bytes_max: usize,
) -> io::Result<(u8, Option<Zeroizing<String>>)> {
    let mut kind = [0];
    stream.receive.read_exact(&mut kind).await.map_err(io::Error::other)?;
    if kind[0] != BEARER {
        return Ok((kind[0], None));
    }
    let mut length = [0; 2];
    stream.receive.read_exact(&mut length).await.map_err(io::Error::other)?;
    let length = usize::from(u16::from_be_bytes(length)).min(token_bytes_max.max(TOKEN_BYTES_MAX) + 1);
    let mut token = Zeroizing::new(vec![0; length]);
    stream.receive.read_exact(&mut token).await.map_err(io::Error::other)?;
    Ok((kind[0], Some(Zeroizing::new(String::from_utf8_lossy(&token).into_owned()))))
}

/// Sends the error code of a refusal, and waits until the client has received it.
async fn refuse(stream: &mut QuicStream, code: u16) -> io::Result<()> {
    stream.send.write_all(&code.to_be_bytes()).await?;
    let _ = stream.receive.stop(REFUSED);
    tokio::io::AsyncWriteExt::shutdown(stream).await
}
