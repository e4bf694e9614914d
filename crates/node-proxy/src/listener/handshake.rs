//! Authenticates the client of an accepted socket, as far as TLS can.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use certus_client::api::queue_little;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{Rejection, UnixTime, defaults, error_code};
use certus_runtime::clock::duration;
use certus_runtime::metrics::Side;
use certus_runtime::net::listen::ConnectionSlot;
use certus_tls::{Admission, HandshakeError};
use certus_transport::postgres::{self, Opening};
use certus_transport::proxy_protocol::{Ends, Header, ProxyProtocolError, read_header};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::listener::backend::BackendStream;
use crate::listener::inbound::Inbound;
use crate::listener::postgres_cancel::no_such_session;
use crate::listener::proxy_header::Addresses;
use crate::plaintext_clients::PlaintextConnection;
use crate::shutdown::ShutdownSignal;
use crate::spec::{E2e, Mtls, Transport};
use crate::stream::sniff::{Begins, Peeked, PlaintextProtocol, sniff};
use crate::stream::transport_stream::SocketStream;

/// The timeout of the PROXY protocol header, which a proxy sends with its first bytes.
const PROXY_HEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// The wait for a first byte on a permissive listener. A TLS client sends data at once; a plaintext client
/// may wait for the server.
const SNIFF_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout of a client's first byte, which is part of the TLS handshake.
const FIRST_BYTE_TIMEOUT: Duration = duration(defaults::HANDSHAKE_TIMEOUT);
/// The wait for a first byte during a shutdown. That byte arrives one round trip after the connection.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(500);

/// The first byte of a TLS record with a handshake message (RFC 8446 5.1).
const TLS_HANDSHAKE: u8 = 0x16;
/// A TLS record with the fatal alert unexpected_message.
const UNEXPECTED_MESSAGE: [u8; 7] = [21, 3, 3, 0, 2, 2, 10];
/// A TLS record with the fatal alert user_canceled.
const USER_CANCELED: [u8; 7] = [21, 3, 3, 0, 2, 2, 90];
/// How long a refused plaintext client may take to read the alert. Closing the socket at once could drop it.
const LINGER: Duration = Duration::from_millis(500);
/// How much a refused plaintext client may have sent before.
const LINGER_BYTES: u64 = 64 << 10;

/// A connection whose client TLS has authenticated, as far as it can.
pub(crate) struct AuthenticatedConnection {
    pub(crate) outer: SocketStream,
    pub(crate) admission: Admission,
    pub(crate) addresses: Addresses,
    /// Counts the connection while it is open, if it is plaintext.
    pub(crate) plaintext: Option<Arc<PlaintextConnection>>,
    /// The connection to the service, if that is open already. Then the client is authorised.
    pub(crate) backend: Option<BackendStream>,
}

impl AuthenticatedConnection {
    fn new(outer: SocketStream, admission: Admission, addresses: Addresses) -> AuthenticatedConnection {
        AuthenticatedConnection { outer, admission, addresses, plaintext: None, backend: None }
    }
}

/// Authenticates the client of one connection. Returns `None` if that fails, which is recorded here, if the
/// client closes the connection first, or if the node shuts down.
pub(crate) async fn authenticate(
    inbound: &Inbound,
    tcp: TcpStream,
    from: SocketAddr,
    slot: &ConnectionSlot,
    shutdown: &ShutdownSignal,
) -> Option<AuthenticatedConnection> {
    let mut addresses = Addresses { from, to: tcp.local_addr().ok(), tls: None };
    let mut refused = Refused::default();
    let outcome = tokio::select! {
        () = shutdown.ending.cancelled() => return None,
        () = slot.evicted() => Err(ConnectionSlot::eviction()),
        outcome = inbound.accept(tcp, &mut addresses, &mut refused, slot, shutdown) => outcome.transpose()?,
    };
    match outcome {
        Ok(connection) => {
            slot.authenticated();
            Some(connection)
        }
        // Peers probe the transport in this way, so the map does not take it for a stranger.
        Err(why) if refused.has_left => {
            let Inbound { spec, context, .. } = inbound;
            let from = addresses.from.to_string();
            context.failures.record(Side::Server, &spec.name, spec.transport.as_str(), &from, "", why);
            None
        }
        Err(why) => {
            inbound.failed(addresses.from, &refused.name.unwrap_or_default(), why);
            None
        }
    }
}

/// The client of a failed handshake.
#[derive(Default)]
struct Refused {
    /// The name in its certificate, if a trusted CA has signed that.
    name: Option<String>,
    /// True if it closed the connection without an alert.
    has_left: bool,
}

impl Inbound {
    /// Returns `None` if the client closed the connection before it sent anything, if the listener takes no calls now, or if
    /// the node shuts down.
    async fn accept(
        &self,
        mut tcp: TcpStream,
        addresses: &mut Addresses,
        refused: &mut Refused,
        slot: &ConnectionSlot,
        shutdown: &ShutdownSignal,
    ) -> Result<Option<AuthenticatedConnection>, Diagnostic> {
        if self.spec.proxy_protocol.accept {
            let header = timeout(PROXY_HEADER_TIMEOUT, read_header(&mut tcp));
            match header.await.map_err(|_| no_proxy_header())? {
                Ok(Header { ends: Ends::Tcp { source, destination }, .. }) => {
                    *addresses = Addresses { from: source, to: Some(destination), tls: None };
                }
                Ok(_) => {}
                Err(ProxyProtocolError::Io { came: 0, .. }) => {
                    return Ok(self.count_silent_client(addresses.from));
                }
                Err(error) => return Err(error.explain()),
            }
        }
        if self.spec.transport == Transport::H2 {
            queue_little(&tcp);
        }
        if self.spec.plaintext {
            let client_sends_first = self.spec.transport != Transport::Tcp || self.spec.e2e == E2e::Auto;
            if client_sends_first {
                let mut first_byte = [0];
                let peeked = timeout(FIRST_BYTE_TIMEOUT, tcp.peek(&mut first_byte)).await;
                if matches!(peeked, Ok(Ok(0) | Err(_))) {
                    return Ok(self.count_silent_client(addresses.from));
                }
            }
            let admission = self.server.admit_unknown()?;
            let outer = SocketStream::Plain(Box::new(Peeked::whole(tcp).with_watch()));
            return Ok(Some(AuthenticatedConnection::new(outer, admission, *addresses)));
        }
        if self.spec.transport == Transport::Postgres {
            let offered = tokio::select! {
                () = silent_at_shutdown(&shutdown.closing) => return Ok(None),
                offered = timeout(FIRST_BYTE_TIMEOUT, postgres::offer_tls(&mut tcp)) => offered,
            };
            match offered.map_err(|_| self.timed_out())? {
                Err(_) => return Ok(self.count_silent_client(addresses.from)),
                Ok(Opening::Cancel(request)) if let Some(session) = self.session_to_cancel(&request) => {
                    return self.forward_cancel(tcp, &request, &session, *addresses).await.map(|()| None);
                }
                Ok(Opening::Tls) => {}
                Ok(_) if matches!(self.spec.tls.mtls, Mtls::Permissive { .. }) => {}
                Ok(Opening::Cancel(_)) => {
                    refuse(tcp, &[]).await;
                    return Err(no_such_session());
                }
                Ok(Opening::Plaintext) => {
                    refuse(tcp, &postgres::tls_required()).await;
                    return Err(plaintext_client(PlaintextProtocol::Postgres));
                }
            }
        }
        let peeked = match self.spec.tls.mtls {
            Mtls::Permissive { until } => match self.sniff_protocol(tcp, until).await? {
                None => return Ok(self.count_silent_client(addresses.from)),
                Some((Begins::Tls, peeked)) => peeked,
                Some((Begins::Plaintext, peeked)) => {
                    let admission = self.server.admit_plaintext()?;
                    return Ok(Some(self.without_tls(peeked, admission, None, *addresses)));
                }
                Some((Begins::Silent, peeked)) => {
                    match self.wait_for_service(peeked, *addresses, slot, shutdown).await? {
                        LateClient::Tls(peeked) => peeked,
                        LateClient::Plaintext(accepted) => return Ok(Some(*accepted)),
                    }
                }
            },
            Mtls::Required | Mtls::Off => {
                // A client that sends nothing takes no handshake slot.
                let mut first = [0; 16];
                let peeked = tokio::select! {
                    () = silent_at_shutdown(&shutdown.closing) => return Ok(None),
                    peeked = timeout(FIRST_BYTE_TIMEOUT, tcp.peek(&mut first)) => peeked,
                };
                match peeked {
                    Err(_) => return Err(self.timed_out()),
                    Ok(Ok(0) | Err(_)) => return Ok(self.count_silent_client(addresses.from)),
                    Ok(Ok(count)) if first[0] != TLS_HANDSHAKE => {
                        let protocol = PlaintextProtocol::of(&first[..count]);
                        let error = HandshakeError::Tls { words: protocol.description().to_owned() };
                        self.context.metrics.handshake(Side::Server, Err(&error));
                        refuse(tcp, &UNEXPECTED_MESSAGE).await;
                        return Err(plaintext_client(protocol));
                    }
                    Ok(Ok(_)) => {}
                }
                Peeked::whole(tcp).with_watch()
            }
        };
        // After the handshake, a client over `tcp` sends its data without waiting for an answer.
        if let Some(health) = &self.health
            && matches!(self.spec.transport, Transport::Tcp | Transport::Postgres)
            && health.admit().await.is_err()
        {
            refuse(peeked, &USER_CANCELED).await;
            return Ok(None);
        }
        let began = Instant::now();
        let handshake = self.handshakes.reserve().await?;
        let outcome = handshake.run(self.server.accept(peeked)).await?.map_err(|failed| {
            refused.name = failed.client;
            failed.cause
        });
        refused.has_left = matches!(outcome, Err(HandshakeError::Io { .. }));
        if matches!(outcome, Err(HandshakeError::AcmeValidation)) {
            tracing::info!(name = self.spec.name, from = %addresses.from, "an ACME CA validated a name");
            return Ok(None);
        }
        self.context.metrics.time_handshake(Side::Server, began, &outcome);
        self.context.metrics.handshake(Side::Server, outcome.as_ref().map(drop));
        let tls = outcome.map_err(|error| self.explain(&error))?;
        let admission = tls.admission().clone();
        self.check_requested(tls.requested_name())
            .inspect_err(|_| refused.name = Some(admission.peer_name()))?;
        addresses.tls = Some(tls.version());
        self.context.report_expired(self.details(&addresses.from.to_string()), &admission);
        let outer = SocketStream::Tls(Box::new(tls));
        Ok(Some(AuthenticatedConnection::new(outer, admission, *addresses)))
    }

    /// Explains a failed handshake. The usual hint for an error of TLS is for dialers.
    fn explain(&self, error: &HandshakeError) -> Diagnostic {
        let why = error.explain();
        if self.spec.transport == Transport::Postgres
            && matches!(self.spec.tls.mtls, Mtls::Permissive { .. })
            && matches!(error, HandshakeError::Rejected(Rejection::NoCertificate))
        {
            return why
                .hint("give the client `sslcert` and `sslkey`; until then, `sslmode=disable` or `allow`");
        }
        match (error, self.spec.tls.versions) {
            (HandshakeError::Tls { .. }, certus_tls::Versions::Tls13) => {
                why.hint("if the client lacks TLS 1.3, set `versions: 1.2+` in the listener's `tls`")
            }
            (HandshakeError::Tls { .. }, _) => {
                why.hint("the client needs TLS 1.2 with ECDHE and AES-GCM or ChaCha20, or TLS 1.3")
            }
            _ => why,
        }
    }

    /// Counts a connection without any data, as health checks make them. It is not a failure.
    fn count_silent_client(&self, from: SocketAddr) -> Option<AuthenticatedConnection> {
        self.context.metrics.silent(&self.spec.name);
        tracing::debug!(name = self.spec.name, %from, "a connection ended before the client sent a byte");
        None
    }

    fn timed_out(&self) -> Diagnostic {
        let error = HandshakeError::Timeout;
        self.context.metrics.handshake(Side::Server, Err(&error));
        error.explain()
    }

    /// Returns what a connection to a permissive listener begins with; `None` if it ended without a byte, and
    /// the service could not have sent one first.
    async fn sniff_protocol(
        &self,
        tcp: TcpStream,
        until: UnixTime,
    ) -> Result<Option<(Begins, Peeked<TcpStream>)>, Diagnostic> {
        let accepts_plaintext = self.server.now() <= until && self.spec.allow.mentions_plaintext();
        // In HTTP the client sends first. If plaintext is not accepted, a TLS client gets its full time.
        let server_may_send_first = accepts_plaintext && self.spec.transport == Transport::Tcp;
        let limit = if server_may_send_first { SNIFF_TIMEOUT } else { FIRST_BYTE_TIMEOUT };
        let Ok((begins, peeked)) = sniff(tcp, limit).await else { return Ok(None) };
        if !server_may_send_first && peeked.is_empty() {
            return if begins == Begins::Silent { Err(self.timed_out()) } else { Ok(None) };
        }
        let now = self.server.now();
        if begins != Begins::Tls && now > until {
            return Err(Diagnostic::new(error_code::PLAINTEXT, "the listener no longer accepts plaintext")
                .fact("now", now)
                .fact("until", until)
                .hint("give the client a certificate, or set a later `mtls_until` for the listener"));
        }
        Ok(Some((begins, peeked.with_watch())))
    }

    /// Decides between TLS and plaintext for a client that has sent nothing for a moment: it may wait for the
    /// service, or begin TLS late. If the service sends data first, the connection is plaintext.
    async fn wait_for_service(
        &self,
        mut peeked: Peeked<TcpStream>,
        addresses: Addresses,
        slot: &ConnectionSlot,
        shutdown: &ShutdownSignal,
    ) -> Result<LateClient, Diagnostic> {
        let admission = self.server.admit_plaintext()?;
        self.authorize_stream(false, &admission)?;
        slot.authenticated();
        let backend = match &self.spec.forward {
            // If this fails, the forwarding code tries again and records the error.
            Some(backend) => self.connect_backend(backend, &admission, addresses).await.ok(),
            None => None,
        };
        if let Some(backend) = &backend {
            let begins = tokio::select! {
                biased;
                begins = peeked.peek() => begins.unwrap_or(Begins::Plaintext),
                () = backend.readable() => Begins::Plaintext,
                () = shutdown.closing.cancelled() => Begins::Plaintext,
                () = sleep(FIRST_BYTE_TIMEOUT) => Begins::Plaintext,
            };
            if begins == Begins::Tls {
                return Ok(LateClient::Tls(peeked));
            }
        }
        Ok(LateClient::Plaintext(Box::new(self.without_tls(peeked, admission, backend, addresses))))
    }

    fn without_tls(
        &self,
        peeked: Peeked<TcpStream>,
        admission: Admission,
        backend: Option<BackendStream>,
        addresses: Addresses,
    ) -> AuthenticatedConnection {
        let plaintext = self.permissive.as_ref().map(|permissive| permissive.connected(addresses.from));
        let peeked = match &plaintext {
            Some(plaintext) => peeked.counted_by(plaintext.clone()),
            None => peeked,
        };
        AuthenticatedConnection {
            outer: SocketStream::Plain(Box::new(peeked)),
            admission,
            addresses,
            plaintext,
            backend,
        }
    }
}

/// The protocol of a client that has sent nothing for a moment.
enum LateClient {
    Tls(Peeked<TcpStream>),
    Plaintext(Box<AuthenticatedConnection>),
}

/// Waits until the shutdown begins, and then as long as the first byte of a new client may take.
async fn silent_at_shutdown(closing: &CancellationToken) {
    closing.cancelled().await;
    tokio::time::sleep(ROUND_TRIP_MAX).await;
}

/// Sends a client the reason of its refusal, without TLS.
async fn refuse(mut tcp: impl AsyncRead + AsyncWrite + Unpin, reason: &[u8]) {
    let refusing = async {
        tcp.write_all(reason).await?;
        tcp.shutdown().await?;
        tokio::io::copy(&mut tcp.take(LINGER_BYTES), &mut tokio::io::sink()).await
    };
    // The client may not read it.
    let _ = timeout(LINGER, refusing).await;
}

fn plaintext_client(protocol: PlaintextProtocol) -> Diagnostic {
    let hint = match protocol {
        PlaintextProtocol::ProxyHeader => "`proxy_protocol: {accept: true}` accepts it",
        PlaintextProtocol::Postgres => "give the client sslmode=verify-full, and its certificate",
        _ => {
            "remove `plaintext: true` from the peer; another program must use TLS too, or connect through a peer"
        }
    };
    Diagnostic::new(error_code::PLAINTEXT, "a client connected without TLS")
        .compared("TLS", protocol.description())
        .hint(hint)
}

fn no_proxy_header() -> Diagnostic {
    Diagnostic::new(error_code::PROXY_PROTOCOL, "no PROXY protocol header was received")
        .compared("a header at once", format!("nothing within {} s", PROXY_HEADER_TIMEOUT.as_secs()))
        .hint(
            "let the proxy send it (haproxy: send-proxy-v2, nginx: proxy_protocol on), or remove \
             proxy_protocol.accept",
        )
}
