//! The TLS handshake over QUIC (RFC 9001), with the same policy and the same check at its end. No 0-RTT.
//!
//! Opens no socket: the endpoint is an argument.

mod session;

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use certus_pki::{Rejection, defaults};
use quinn::congestion::BbrConfig;
use quinn::crypto::HmacKey;
use quinn::crypto::rustls::{HandshakeData, QuicClientConfig, QuicServerConfig};
use quinn::{
    AckFrequencyConfig, ClientConfig, Connecting, Connection, Endpoint, EndpointConfig, Incoming,
    MtuDiscoveryConfig, ServerConfig, TransportConfig, VarInt,
};
use quinn_proto::{ConnectionIdGenerator, RandomConnectionIdGenerator};
use rustls::{AlertDescription, Error};
use rustls_pki_types::CertificateDer;

use self::session::{SharedNotes, WithNotes};
use crate::Chain;
use crate::error::AcceptError;
use crate::error::HandshakeError;
use crate::handshake::client::Client;
use crate::handshake::server::Server;
use crate::peer_check::admission::Admission;
use crate::peer_check::authorize::{FinishedHandshake, PeerAuthorizer};
use crate::peer_check::handshake_notes::HandshakeNotes;
use crate::peer_check::verifier::to_tls_error;
use crate::trust::identity::Identity;

/// The kind of path to a peer. quinn fixes a stream's window and the congestion control before the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Link {
    /// Small windows, and Cubic.
    Short,
    /// A round trip of at least [`defaults::LONG_LINK_MILLIS`]: large windows, and BBR, which tolerates lost packets.
    Long,
}

/// A QUIC connection whose peer was accepted.
#[derive(Clone)]
pub struct QuicConnection {
    connection: Connection,
    admission: Admission,
}

impl QuicConnection {
    /// Returns the admission: the peer, and signals when the connection is drained or cut.
    pub fn admission(&self) -> &Admission {
        &self.admission
    }

    /// Returns the connection, to open and accept streams. Call [`Admission::recheck`] for each stream, and
    /// close the connection when [`Admission::cancelled`] is cancelled.
    pub fn connection(&self) -> &Connection {
        &self.connection
    }

    /// Returns the negotiated application protocol.
    pub fn alpn(&self) -> Option<Vec<u8>> {
        let data = self.connection.handshake_data()?.downcast::<HandshakeData>().ok()?;
        data.protocol
    }

    /// Returns the name that the client has asked for (SNI); `None` on the client's side.
    pub fn requested_name(&self) -> Option<String> {
        self.connection.handshake_data()?.downcast::<HandshakeData>().ok()?.server_name
    }

    /// Exports 32 bytes of keying material, which only the two ends of this connection know (RFC 8446 7.5).
    pub fn exporter(&self, label: &[u8], context: &[u8]) -> Option<[u8; 32]> {
        let mut output = [0; 32];
        self.connection.export_keying_material(&mut output, label, context).ok().map(|()| output)
    }
}

impl Server {
    /// Returns the configuration of a listening endpoint. [`Server::accept_quic`] accepts its clients, with
    /// the configuration that is current then.
    ///
    /// # Errors
    /// The listener has no identity yet.
    pub fn quic_endpoint(&self, streams: u32) -> Result<ServerConfig, HandshakeError> {
        let (config, _) = self.config()?;
        let mut quic = ServerConfig::with_crypto(server_config(config)?);
        quic.transport_config(transport(streams, Link::Short)).migration(true);
        quic.max_incoming(INCOMING_MAX)
            .incoming_buffer_size(INCOMING_BYTES_MAX)
            .incoming_buffer_size_total(INCOMING_MAX as u64 * INCOMING_BYTES_MAX);
        Ok(quic)
    }

    /// Performs the handshake with one client. Call it in a task for each client.
    ///
    /// # Errors
    /// Why the handshake failed: the reason for which we rejected the client, or the alert that it sent.
    pub async fn accept_quic(&self, incoming: Incoming, streams: u32) -> Result<QuicConnection, AcceptError> {
        let notes = SharedNotes::default();
        let (config, own) = self.config()?;
        let crypto = WithNotes { inner: server_config(config)?, notes: notes.clone() };
        let mut quic = ServerConfig::with_crypto(Arc::new(crypto));
        let is_long = incoming.orig_dst_cid().len() == LONG_LINK_ID_BYTES;
        quic.transport_config(transport(streams, if is_long { Link::Long } else { Link::Short }));
        let connecting =
            incoming.accept_with(Arc::new(quic)).map_err(|error| from_quic_error(&error, &notes))?;
        let finished = finish(connecting, self.authorizer(), own, &notes, HandshakeNotes::chain_of).await;
        finished.map_err(|cause| AcceptError { cause, client: notes.lock().refused.take() })
    }
}

impl Client {
    /// Performs the handshake with the server at `address`.
    ///
    /// The server verifies our certificate after this returns. If it rejects us, it closes the connection,
    /// and [`explain_quic_close`] returns the reason.
    ///
    /// # Errors
    /// Why the handshake failed: the reason for which we rejected the server, or the alert that it sent.
    pub async fn connect_quic(
        &self,
        endpoint: &Endpoint,
        address: SocketAddr,
    ) -> Result<QuicConnection, HandshakeError> {
        self.connect_quic_over(Link::Short, endpoint, address).await
    }

    /// Performs the handshake like [`Client::connect_quic`], with both ends tuned for `link`.
    ///
    /// # Errors
    /// As for [`Client::connect_quic`].
    pub async fn connect_quic_over(
        &self,
        link: Link,
        endpoint: &Endpoint,
        address: SocketAddr,
    ) -> Result<QuicConnection, HandshakeError> {
        let (config, own) = self.config()?;
        let notes = SharedNotes::default();
        let config = QuicClientConfig::try_from(config).map_err(|error| tls_error(&error))?;
        let crypto = WithNotes { inner: Arc::new(config), notes: notes.clone() };
        let mut config = ClientConfig::new(Arc::new(crypto));
        config.transport_config(transport(0, link));
        if link == Link::Long {
            let new_id = || RandomConnectionIdGenerator::new(LONG_LINK_ID_BYTES).generate_cid();
            config.initial_dst_cid_provider(Arc::new(new_id));
        }
        let name = self.name().to_str().into_owned();
        let connecting = endpoint.connect_with(config, address, &name).map_err(|error| tls_error(&error))?;
        let chain_of =
            |notes: &HandshakeNotes, chain: &[CertificateDer<'_>]| self.verified_chain(notes, chain);
        finish(connecting, self.authorizer(), own, &notes, chain_of).await
    }
}

/// Waits for the end of a handshake, checks the peer and registers the connection.
async fn finish(
    connecting: Connecting,
    authorizer: &Arc<PeerAuthorizer>,
    own: Option<Arc<Identity>>,
    notes: &SharedNotes,
    chain_of: impl FnOnce(&HandshakeNotes, &[CertificateDer<'_>]) -> Chain,
) -> Result<QuicConnection, HandshakeError> {
    let limit = Duration::from_secs(defaults::HANDSHAKE_TIMEOUT.secs().into());
    let connection = match tokio::time::timeout(limit, connecting).await {
        Ok(Ok(connection)) => connection,
        Ok(Err(error)) => return Err(from_quic_error(&error, notes)),
        Err(_) => return Err(HandshakeError::Timeout),
    };
    let chain = connection.peer_identity().and_then(|chain| chain.downcast().ok());
    let chain: Vec<CertificateDer<'static>> = chain.map(|chain| *chain).unwrap_or_default();
    let notes = std::mem::take(&mut *notes.lock());
    // quinn does not report resumption. rustls calls the verifier in full handshakes only.
    let resumed = !notes.verifier_called && !chain.is_empty();
    let finished = FinishedHandshake { chain: chain_of(&notes, &chain), resumed, own, notes };
    match Admission::of_handshake(authorizer, finished) {
        Ok(admission) => Ok(QuicConnection { connection, admission }),
        Err(rejection) => {
            connection.close(close_code(&rejection), b"");
            Err(HandshakeError::Rejected(rejection))
        }
    }
}

fn server_config(config: Arc<rustls::ServerConfig>) -> Result<Arc<QuicServerConfig>, HandshakeError> {
    QuicServerConfig::try_from(config).map(Arc::new).map_err(|error| tls_error(&error))
}

fn tls_error(error: &dyn fmt::Display) -> HandshakeError {
    HandshakeError::Tls { words: error.to_string() }
}

/// Returns the configuration of an endpoint that listens or dials. It accepts datagrams of up to 4,000 bytes,
/// and sends them where path MTU discovery (RFC 8899) finds that the network carries them.
pub fn endpoint_config() -> EndpointConfig {
    let mut config = EndpointConfig::default();
    config.max_udp_payload_size(DATAGRAM_MAX).expect("QUIC allows 1,200 to 65,527");
    config
}

/// Returns the configuration of a listening endpoint that sends stateless resets (RFC 9000 10.3): after a
/// restart, the connections of the earlier process end immediately, not after the idle timeout of 30 s. `key`
/// must be secret, the same after the restart, and different for each listener.
pub fn endpoint_config_resetting(key: Arc<dyn HmacKey>) -> EndpointConfig {
    let mut config = endpoint_config();
    // Random ids are long enough that an attacker cannot collect the reset tokens of future ids. quinn's
    // default generator makes ids that only the process that made them recognises.
    config.reset_key(key).cid_generator(|| Box::new(RandomConnectionIdGenerator::new(CONNECTION_ID_BYTES)));
    config
}

/// Returns the transport parameters of both ends. The windows limit the memory that a peer can use.
fn transport(streams: u32, link: Link) -> Arc<TransportConfig> {
    let mut mtu = MtuDiscoveryConfig::default();
    mtu.upper_bound(DATAGRAM_MAX);
    let mut acks = AckFrequencyConfig::default();
    acks.ack_eliciting_threshold(VarInt::from_u32(ACK_AFTER)).max_ack_delay(Some(ACK_WITHIN));
    // The client accepts no streams, and reads from those that it opens.
    let read = if streams == 0 { STREAMS_OPENED } else { streams };
    let mut transport = TransportConfig::default();
    let (stream_window, growth, send_window) = match link {
        Link::Short => (STREAM_WINDOW, 0, SEND_WINDOW),
        Link::Long => {
            transport.congestion_controller_factory(Arc::new(BbrConfig::default()));
            let growth = defaults::LONG_LINK_BUDGET - STREAMS_OPENED * STREAM_WINDOW;
            (defaults::LONG_LINK_WINDOW, growth, defaults::LONG_LINK_WINDOW.into())
        }
    };
    let window = u64::from(read) * u64::from(STREAM_WINDOW) + u64::from(growth);
    transport.ack_frequency_config(Some(acks));
    transport.mtu_discovery_config(Some(mtu));
    transport
        .max_concurrent_bidi_streams(VarInt::from_u32(streams))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .stream_receive_window(VarInt::from_u32(stream_window))
        .receive_window(VarInt::from_u64(window).unwrap_or(VarInt::MAX))
        .send_window(send_window)
        .keep_alive_interval(Some(KEEP_ALIVE))
        .max_idle_timeout(Some(VarInt::from_u32(IDLE_TIMEOUT_MS).into()));
    Arc::new(transport)
}

/// The length that quinn uses by default.
const CONNECTION_ID_BYTES: usize = 8;
/// The length of the first destination connection id with which a client announces a long link. A server can read
/// nothing else before it chooses its transport parameters. quinn's default is 20.
const LONG_LINK_ID_BYTES: usize = 19;
/// The largest datagram. Loopback and networks with jumbo frames carry it; on others, path MTU discovery
/// finds a smaller one. Three of them fill the initial congestion window. If an MTU probe and the next
/// datagram filled it, quinn 0.11 would hold back the close frame, and a revoked peer would not get the
/// reason.
const DATAGRAM_MAX: u16 = 4_000;
/// The number of datagrams that are received before an acknowledgement is sent. By default QUIC acknowledges
/// every second one, which took a sixth of the processor time of a connection. Needs a peer with the
/// extension draft-ietf-quic-ack-frequency.
const ACK_AFTER: u32 = 9;
/// The longest delay of an acknowledgement: the initial congestion window holds fewer datagrams than the
/// number above.
const ACK_WITHIN: Duration = Duration::from_millis(2);
/// Clients whose first datagram has arrived and that are not accepted yet. Listeners accept them immediately.
const INCOMING_MAX: usize = 1_024;
/// The data buffered for each of them: a ClientHello with a hybrid key share takes two datagrams.
const INCOMING_BYTES_MAX: u64 = 16 << 10;
/// The data buffered for each stream on a short link. The window of the connection is the
/// sum for all streams, so that a slow reader does not block others.
const STREAM_WINDOW: u32 = 1 << 20;
/// The number of streams that a client opens on one connection.
const STREAMS_OPENED: u32 = 100;
/// The data sent and not yet acknowledged, in all streams of a connection.
const SEND_WINDOW: u64 = 4 << 20;
/// A third of the idle timeout.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
/// The idle timeout, in milliseconds.
const IDLE_TIMEOUT_MS: u32 = 30_000;
/// The application error code that closes a connection whose peer was rejected after the handshake: this
/// value plus the number of the TLS alert. Applications use small numbers for their own codes.
const REJECTED: u32 = 0x403 << 8;

fn close_code(rejection: &Rejection) -> VarInt {
    let alert = match to_tls_error(rejection) {
        Error::InvalidCertificate(error) => AlertDescription::from(error),
        _ => AlertDescription::AccessDenied,
    };
    VarInt::from_u32(REJECTED | u32::from(u8::from(alert)))
}

/// Returns why a QUIC handshake failed: our rejection of the peer if there is one, otherwise the error of
/// QUIC.
fn from_quic_error(error: &quinn::ConnectionError, notes: &SharedNotes) -> HandshakeError {
    if let Some(rejection) = notes.lock().rejection.take() {
        return HandshakeError::Rejected(rejection);
    }
    match error {
        // A local error: rustls sent this alert because the client presented no certificate.
        quinn::ConnectionError::TransportError(error)
            if alert_of(error.code) == Some(AlertDescription::CertificateRequired) =>
        {
            HandshakeError::Rejected(Rejection::NoCertificate)
        }
        other => explain_quic_close(other).unwrap_or_else(|| tls_error(other)),
    }
}

/// Returns the TLS alert in a QUIC error code, which is 0x100 plus its number (RFC 9001 4.8).
fn alert_of(code: quinn::TransportErrorCode) -> Option<AlertDescription> {
    let alert = u64::from(code).checked_sub(0x100)?;
    u8::try_from(alert).ok().map(AlertDescription::from)
}

/// Returns the handshake error that closed a QUIC connection: the peer rejected us, or did not respond. A
/// server verifies a client after the client's handshake has finished.
pub fn explain_quic_close(error: &quinn::ConnectionError) -> Option<HandshakeError> {
    match error {
        quinn::ConnectionError::ConnectionClosed(close)
            if close.error_code == quinn::TransportErrorCode::CONNECTION_REFUSED =>
        {
            Some(HandshakeError::Busy)
        }
        quinn::ConnectionError::ConnectionClosed(close) => {
            alert_of(close.error_code).map(HandshakeError::of_alert)
        }
        quinn::ConnectionError::ApplicationClosed(close) => {
            let alert = u64::from(close.error_code).checked_sub(REJECTED.into())?;
            u8::try_from(alert).ok().map(|alert| HandshakeError::of_alert(alert.into()))
        }
        quinn::ConnectionError::TimedOut => Some(HandshakeError::Timeout),
        _ => None,
    }
}
