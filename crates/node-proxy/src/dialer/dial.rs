//! Opens streams to one address of a peer over any transport. Connections that carry many streams are shared.

use std::sync::Arc;

use certus_client::api::queue_little;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{AcceptPolicy, Allow, ErrorCode, San, defaults, error_code};
use certus_runtime::clock::duration;
use certus_runtime::metrics::Side;
use certus_runtime::net::connect::{connect_tcp, unreachable};
use certus_runtime::report::audit::ConnectionDetails;
use certus_tls::{Admission, Client, ClientOptions, Credentials, HandshakeError, danger};
use certus_transport::e2e::{self, Prologue};
use certus_transport::h2::Ask;
use certus_transport::{http_proxy, postgres, ws};
use parking_lot::Mutex;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::Instant;

use crate::context::{ALPN, ALPN_CONFIRMED, ALPN_E2E, ProxyContext, root_cause};
use crate::dial_queue::{DialError, DialQueue};
use crate::dialer::bearer::TokenFile;
use crate::dialer::h2::H2Connection;
use crate::dialer::pool::Pool;
use crate::dialer::quic::{DialedQuic, Endpoints};
use crate::dialer::transport_probe::TransportProbe;
use crate::spec::{E2e, PeerId, PeerSpec, Transport};
use crate::stream::early_data::EarlyData;
use crate::stream::errors::{explain_tunnel_error, no_response, refusal};
use crate::stream::sniff::Peeked;
use crate::stream::transport_stream::{SocketStream, TransportStream};

/// Opens streams to one address.
pub(crate) struct Dialer {
    /// The peer, with only the entry of `address` that this one is for.
    pub(crate) spec: Arc<PeerSpec>,
    /// That entry, or one of the IP addresses of its name.
    pub(crate) address: String,
    pub(crate) context: ProxyContext,
    client: Client,
    h2: Pool<H2Connection>,
    quic: Pool<DialedQuic>,
    endpoints: Endpoints,
    queue: DialQueue,
    transport_probe: TransportProbe,
    /// The token that is shown to the peer.
    token: Option<Arc<TokenFile>>,
    /// The other party of the last connection, or of the last attempt.
    last_party: Mutex<String>,
}

impl Dialer {
    /// Creates a dialer with the policy of `client`.
    pub(crate) fn new(
        spec: Arc<PeerSpec>,
        address: String,
        client: &Client,
        context: ProxyContext,
    ) -> Dialer {
        Dialer {
            client: client.fork(alpn_of(&spec)),
            h2: Pool::default(),
            quic: Pool::default(),
            endpoints: Endpoints::default(),
            queue: DialQueue::new(spec.handshakes_max),
            transport_probe: TransportProbe::default(),
            token: TokenFile::of(&spec).map(Arc::new),
            last_party: Mutex::new(party_of(&spec, None)),
            spec,
            address,
            context,
        }
    }

    /// Returns a dialer for the same address that shares no connection with this one.
    pub(crate) fn fresh(&self) -> Dialer {
        Dialer::new(self.spec.clone(), self.address.clone(), &self.client, self.context.clone())
    }

    /// Sets the party that is expected at the address.
    pub(crate) fn expecting(self, party: String) -> Dialer {
        Dialer { last_party: Mutex::new(party), ..self }
    }

    /// Returns the party under which reports count the connection of `admission`, or else the last attempt.
    pub(crate) fn party(&self, admission: Option<&Admission>) -> String {
        match admission {
            Some(admission) if accepts_several(&self.spec) => {
                party_of(&self.spec, Some(admission.peer_name()))
            }
            _ => self.last_party.lock().clone(),
        }
    }

    /// If nobody answers, the party is still the last one that did.
    fn note_party(&self, attempt: Result<&Admission, &Diagnostic>) {
        match attempt {
            Ok(admission) if accepts_several(&self.spec) => {
                *self.last_party.lock() = self.party(Some(admission))
            }
            Err(why) if self.spec.id == PeerId::ByName && why.code != error_code::PEER_UNREACHABLE => {
                *self.last_party.lock() = party_of(&self.spec, None);
            }
            _ => {}
        }
    }

    /// Returns the TLS client whose policy authenticates a peer with one address.
    pub(crate) fn client(spec: &PeerSpec, credentials: Credentials) -> Client {
        let mut options = ClientOptions::new(accept_policy(spec, &credentials));
        options.name = spec.name.as_str().into();
        options.versions = spec.tls.versions;
        options.lifecycle = spec.tls.lifecycle;
        if spec.tls.strict {
            Client::new(credentials, options)
        } else {
            danger::client_of_any_server(credentials, options)
        }
    }

    /// Opens a stream to the peer and authenticates the peer. Sets `early_data.is_sent` if the peer has
    /// received the early data.
    pub(crate) async fn open(
        &self,
        early_data: &mut EarlyData,
    ) -> Result<(TransportStream, Admission), Diagnostic> {
        self.open_stream(early_data).await.map_err(|why| match (self.spec.service(), why.code) {
            // The usual hints are for peers with an `id`.
            (Some(service), error_code::WRONG_NAME | error_code::NOT_ALLOWED) => {
                let why = Diagnostic { message: format!("the server is not a member of {service}"), ..why };
                why.hint("correct the address, or give that worker the membership: certus explain CT-3116")
            }
            _ => why,
        })
    }

    async fn open_stream(
        &self,
        early_data: &mut EarlyData,
    ) -> Result<(TransportStream, Admission), Diagnostic> {
        let uses_cluster_trust =
            self.spec.tls.strict && !self.spec.plaintext && self.spec.tls.material.ca.is_none();
        if uses_cluster_trust {
            self.context.stale.check()?;
        }
        let (tunnel, exporter, admission) = match self.spec.transport {
            Transport::Tcp | Transport::Postgres => {
                let (mut outer, admission) = Box::pin(self.connect()).await?;
                self.check_alpn(&outer)?;
                if outer.alpn() == Some(ALPN_CONFIRMED) {
                    read_confirmation(&mut outer).await.map_err(|why| self.count_refusal(why))?;
                }
                let exporter = self.exporter(&outer);
                (TransportStream::Tcp(outer), exporter, admission)
            }
            Transport::Ws => Box::pin(self.queue.run(|| self.open_websocket())).await?,
            Transport::H2 => {
                let opened = self.h2.open(early_data, || self.connect_h2()).await;
                let (connection, stream, counted) = opened.map_err(|why| self.count_refusal(why))?;
                (
                    TransportStream::H2(Box::new(stream), Some(counted)),
                    connection.exporter,
                    connection.admission,
                )
            }
            Transport::Quic => {
                let opened = self.quic.open(early_data, || self.connect_quic()).await;
                let (dialed, mut stream, counted) = opened.map_err(|why| self.count_refusal(why))?;
                stream.counted = Some(counted);
                let quic = dialed.connection;
                let exporter =
                    uses_e2e(&self.spec).then(|| quic.exporter(e2e::EXPORTER_LABEL, b"")).flatten();
                (TransportStream::Quic(Box::new(stream)), exporter, quic.admission().clone())
            }
        };
        self.start_e2e_session(tunnel, exporter, admission).await
    }

    /// Returns the connection's details for audit events.
    pub(crate) fn details(&self) -> ConnectionDetails<'_> {
        let PeerSpec { name, transport, .. } = &*self.spec;
        ConnectionDetails {
            side: Side::Client,
            name,
            transport: transport.as_str(),
            remote: &self.address,
            peer: "",
        }
    }

    /// Opens a WebSocket. Its request has none of the client's data, so it can be repeated with the handshake.
    async fn open_websocket(&self) -> Result<(TransportStream, Option<[u8; 32]>, Admission), DialError> {
        let (outer, admission) = self.attempt().await?;
        let exporter = self.exporter(&outer);
        let mut request = ws::Ask::new(self.host());
        request.path.clone_from(&self.spec.path);
        request.e2e = uses_e2e(&self.spec);
        let token = self.token.as_ref().map(|token| token.current()).transpose()?;
        let socket = ws::connect_with_token(outer.without_cut_errors(), &request, token.as_ref()).await;
        let socket = socket.map_err(|error| match self.count_refusal(root_cause(&error)) {
            why if why.code == error_code::TRANSPORT_CLOSED => DialError::Busy(why),
            why => DialError::Final(why),
        })?;
        Ok((TransportStream::Ws(Box::new(socket)), exporter, admission))
    }

    async fn connect_quic(&self) -> Result<DialedQuic, Diagnostic> {
        let e2e = uses_e2e(&self.spec);
        let metrics = &self.context.metrics;
        let dialed = self.endpoints.connect(&self.client, &self.address, metrics).await;
        let dialed = dialed.map(|dialed| DialedQuic::new(dialed, e2e, self.token.clone()));
        self.note_party(dialed.as_ref().map(|dialed| dialed.connection.admission()));
        let dialed = dialed?;
        self.context.report_expired(self.details(), dialed.connection.admission());
        Ok(dialed)
    }

    async fn connect_h2(&self) -> Result<H2Connection, Diagnostic> {
        let (outer, admission) = self.connect().await?;
        let has_agreed = matches!(outer, SocketStream::Plain(_)) || outer.alpn() == Some(b"h2");
        if !has_agreed && !self.spec.intermediary {
            // RFC 9113 3.2. Another server could pass the data on to some service.
            let why = Diagnostic::new(error_code::TRANSPORT_DIFFERS, "the peer does not use HTTP/2");
            return Err(why
                .compared("the ALPN protocol h2", String::from_utf8_lossy(outer.alpn().unwrap_or(b"none")))
                .hint("give the peer and the listener the same `transport`"));
        }
        let exporter = self.exporter(&outer);
        let request = Ask { authority: self.spec.name.clone(), e2e: uses_e2e(&self.spec) };
        H2Connection::new(outer, admission, exporter, request, self.token.clone(), &self.context.h2_drivers)
            .await
    }

    /// Explains why the peer could not be reached, or closed the connection at once. Returns `why` unless
    /// another transport answers at its address.
    pub(crate) async fn probe_transport(&self, why: Diagnostic) -> Diagnostic {
        self.transport_probe.explain(&self.spec, self.context.wallet.own().clock(), why).await
    }

    /// Gives the shared connections no more streams.
    pub(crate) async fn retire(&self) {
        self.h2.clear().await;
        self.quic.clear().await;
    }

    /// Closes the shared connections.
    pub(crate) async fn close(&self) {
        self.retire().await;
        self.endpoints.close().await;
    }

    /// Returns `why`, and counts it in the metrics if the peer rejected this node. In TLS 1.3 a client learns
    /// of that only after its handshake has finished.
    fn count_refusal(&self, why: Diagnostic) -> Diagnostic {
        if why.code == error_code::PEER_REJECTED_US {
            self.context.metrics.late_refusal();
        }
        why
    }

    /// Starts an end-to-end session in the tunnel, if the peer is an agent.
    async fn start_e2e_session(
        &self,
        tunnel: TransportStream,
        exporter: Option<[u8; 32]>,
        admission: Admission,
    ) -> Result<(TransportStream, Admission), Diagnostic> {
        let (PeerId::Agent(expected), true) = (&self.spec.id, uses_e2e(&self.spec)) else {
            admission.without_agent()?;
            return Ok((tunnel, admission));
        };
        let Some(key) = &self.context.key else {
            return Err(Diagnostic::new(
                error_code::E2E_FAILED,
                "this node has no key for end-to-end sessions",
            ));
        };
        let prologue = Prologue { transport: self.spec.transport.as_str(), exporter };
        let session = Box::pin(e2e::connect(tunnel, key, *expected, prologue)).await;
        let session = session.map_err(|error| self.count_refusal(error.explain()))?;
        let admission = admission.for_agent(*expected)?;
        Ok((TransportStream::Sealed(Box::new(session)), admission))
    }

    /// Connects to the peer's listener, with TLS unless a proxy on the way ends it.
    async fn connect(&self) -> Result<(SocketStream, Admission), Diagnostic> {
        self.queue.run(|| self.attempt()).await
    }

    async fn attempt(&self) -> Result<(SocketStream, Admission), DialError> {
        let connected = self.dial().await;
        self.note_party(connected.as_ref().map(|(_, admission)| admission).map_err(DialError::why));
        connected
    }

    async fn dial(&self) -> Result<(SocketStream, Admission), DialError> {
        let address = &self.address;
        let mut tcp = match &self.spec.http_proxy {
            None => connect_to("the peer", address).await?,
            Some(url) => {
                let proxy = http_proxy::Proxy::parse(url).map_err(Diagnostic::from)?;
                let mut tcp = connect_to("the HTTP proxy", &proxy.address).await?;
                let through =
                    http_proxy::connect_through(&mut tcp, address, proxy.credentials.as_ref()).await;
                through.map_err(Diagnostic::from)?;
                tcp
            }
        };
        if self.spec.transport == Transport::H2 {
            queue_little(&tcp);
        }
        if self.spec.transport == Transport::Postgres && !self.spec.plaintext {
            request_postgres_tls(&mut tcp).await?;
        }
        let tcp = Peeked::whole(tcp).with_watch();
        if self.spec.plaintext {
            let admission = self.client.admit_unknown().map_err(Diagnostic::from)?;
            return Ok((SocketStream::Plain(Box::new(tcp)), admission));
        }
        let began = Instant::now();
        let outcome = self.client.connect(tcp).await;
        self.context.metrics.time_handshake(Side::Client, began, &outcome);
        self.context.metrics.handshake(Side::Client, outcome.as_ref().map(drop));
        let tls = outcome.map_err(|error| match (&error, self.spec.tls.versions) {
            (HandshakeError::Io { .. }, _) => DialError::Busy(error.explain()),
            (HandshakeError::Timeout, _) => DialError::Silent(error.explain()),
            (HandshakeError::Tls { .. }, certus_tls::Versions::Tls13) => DialError::Final(error.explain().hint(
                "check the address and the port; if the server lacks TLS 1.3, set `versions: 1.2+` in the peer's `tls`",
            )),
            _ => DialError::Final(error.explain()),
        })?;
        let admission = tls.admission().clone();
        self.context.report_expired(self.details(), &admission);
        Ok((SocketStream::Tls(Box::new(tls)), admission))
    }

    /// Returns the keying material that binds an end-to-end session to the TLS connection; `None` without a
    /// session, or if a proxy on the way ends TLS.
    fn exporter(&self, outer: &SocketStream) -> Option<[u8; 32]> {
        if self.spec.intermediary || !uses_e2e(&self.spec) {
            None
        } else {
            outer.exporter(e2e::EXPORTER_LABEL)
        }
    }

    fn check_alpn(&self, outer: &SocketStream) -> Result<(), Diagnostic> {
        let has_tls = matches!(outer, SocketStream::Tls(_)) && !self.spec.intermediary;
        if !has_tls || !uses_e2e(&self.spec) || outer.alpn() == Some(ALPN_E2E) {
            return Ok(());
        }
        Err(Diagnostic::new(error_code::E2E_FAILED, "the peer does not support end-to-end sessions")
            .compared("the ALPN protocol certus-e2e/1", "another server, or a listener with e2e: never"))
    }

    fn host(&self) -> String {
        self.spec.server_name.as_ref().map_or_else(|| self.spec.address.clone(), ToString::to_string)
    }
}

/// Returns the protocols that a peer offers.
fn alpn_of(spec: &PeerSpec) -> Vec<Vec<u8>> {
    match spec.transport {
        Transport::Tcp if uses_e2e(spec) => vec![ALPN_E2E.to_vec()],
        Transport::Tcp if matches!(spec.id, PeerId::Service(_)) => vec![ALPN_CONFIRMED.to_vec()],
        // Other servers may refuse an unknown protocol.
        Transport::Tcp => spec.alpn.iter().map(|protocol| protocol.as_bytes().to_vec()).collect(),
        Transport::Postgres => vec![postgres::ALPN.to_vec()],
        Transport::Quic => vec![ALPN.to_vec()],
        // A `tcp` listener selects the second one, and is not mistaken for a server of HTTP/2.
        Transport::H2 => vec![b"h2".to_vec(), ALPN.to_vec()],
        Transport::Ws => vec![b"http/1.1".to_vec()],
    }
}

/// Waits until a `tcp` listener says that its service takes the connection.
async fn read_confirmation(outer: &mut SocketStream) -> Result<(), Diagnostic> {
    let answer = tokio::time::timeout(duration(defaults::HANDSHAKE_TIMEOUT), outer.read_u16()).await;
    match answer.map_err(|_| HandshakeError::Timeout.explain())? {
        Ok(0) => Ok(()),
        Ok(code) => Err(refusal(ErrorCode::from_number(code)).fact("reported by", "the peer")),
        Err(error) => Err(explain_tunnel_error(&error).unwrap_or_else(|| no_response(&error))),
    }
}

/// Opens a TCP connection to `address`. An error calls the server `what`.
async fn connect_to(what: &str, address: &str) -> Result<TcpStream, DialError> {
    connect_tcp(address)
        .await
        .map_err(|error| DialError::of_connect(&error, unreachable(what, address, &error)))
}

/// Asks a PostgreSQL server for TLS. There is no fallback to plaintext.
async fn request_postgres_tls(tcp: &mut TcpStream) -> Result<(), Diagnostic> {
    let answer =
        match tokio::time::timeout(duration(defaults::HANDSHAKE_TIMEOUT), postgres::request_tls(tcp)).await {
            Ok(Ok(Ok(()))) => return Ok(()),
            Ok(Ok(Err(answer))) => answer,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "no answer".to_owned(),
        };
    Err(Diagnostic::new(
        error_code::HANDSHAKE_FAILED,
        "the server does not accept PostgreSQL's request for TLS",
    )
    .compared("S", answer)
    .hint("set `ssl = on` in postgresql.conf; for another kind of server, `transport: tcp`"))
}

/// Returns the party of a peer entry in reports. A server that is verified by its name stands under the identity that
/// it has `shown`, or else under its address.
pub(crate) fn party_of(spec: &PeerSpec, shown: Option<String>) -> String {
    let identity = shown.filter(|name| accepts_several(spec) && name.starts_with("spiffe://"));
    identity.unwrap_or_else(|| match spec.id {
        PeerId::ByName => spec.workload().map_or_else(|| spec.address.clone(), ToString::to_string),
        _ => spec.id.to_string(),
    })
}

/// Returns true if servers with different identities can be the peer.
pub(crate) fn accepts_several(spec: &PeerSpec) -> bool {
    matches!(spec.id, PeerId::ByName | PeerId::Service(_))
}

/// Returns true if the client's first bytes can be sent with the request that opens a stream (this is not
/// TLS 0-RTT). That needs HTTP/2 or QUIC, no reverse proxy, and no end-to-end handshake before the data.
pub(crate) fn sends_early_data(spec: &PeerSpec) -> bool {
    let requests_streams = matches!(spec.transport, Transport::H2 | Transport::Quic);
    requests_streams && !spec.intermediary && !uses_e2e(spec) && spec.discovered().is_none()
}

/// Returns true if streams have an end-to-end session. Nothing else proves an agent's id.
fn uses_e2e(spec: &PeerSpec) -> bool {
    spec.e2e == E2e::Auto && matches!(spec.id, PeerId::Agent(_))
}

/// Returns the policy for a peer with one address.
pub(crate) fn accept_policy(spec: &PeerSpec, credentials: &Credentials) -> AcceptPolicy {
    let allow = match &spec.id {
        PeerId::Spiffe(id) => Allow::from(id.clone()),
        // Without an end-to-end session no peer can prove this id, and none is accepted.
        PeerId::Agent(id) => Allow::Agent(*id),
        PeerId::ByName => Allow::Anyone,
        // The name tells the listener which service is meant.
        PeerId::Service(name) => {
            return spec.tls.accept_policy(Allow::Service(name.clone(), None)).named(name.san());
        }
    };
    let accept = spec.tls.accept_policy(allow);
    let dialed = || spec.address.rsplit_once(':').and_then(|(host, _)| host.parse::<San>().ok());
    let is_workload = spec.workload().is_some() && credentials.current().bundle().cluster().is_some();
    // A proxy that ends TLS may serve many names, so it needs the server name too.
    let needs_name =
        !matches!(spec.id, PeerId::Spiffe(_)) && !is_workload && (spec.tls.strict || spec.intermediary);
    match spec.server_name.clone().or_else(|| dialed().filter(|_| needs_name)) {
        Some(name) => accept.named(name),
        None => accept,
    }
}
