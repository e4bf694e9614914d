//! A listener: authenticates clients, and forwards their streams to the service.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use certus_pki::diagnostic::Diagnostic;
use certus_pki::{Lifetime, ServiceName, UnixTime, error_code};
use certus_runtime::metrics::Side;
use certus_runtime::net::listen::HandshakeLimit;
use certus_runtime::report::audit::ConnectionDetails;
use certus_sources::acme::AcmeChallenge;
use certus_sources::bearer::check::BearerCheck;
use certus_tls::{Admission, ClientCertificate, Credentials, Server, ServerOptions};
use certus_transport::e2e::{self, Prologue};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::context::{ALPN, ALPN_CONFIRMED, ALPN_E2E, ProxyContext, node_stops};
use crate::dial_queue::{DialError, DialQueue};
use crate::links::calls::{OpenCall, Pair, memberships};
use crate::links::lines::Ended;
use crate::listener::backend::{BackendStream, dials_at_once};
use crate::listener::health::Health;
use crate::listener::proxy_header::{self, Addresses};
use crate::plaintext_clients::PermissiveListener;
use crate::replaceable::Replaceable;
use crate::shutdown::ShutdownSignal;
use crate::spec::access::{allow_of, followed};
use crate::spec::{Backend, E2e, ListenerSpec, Mtls, Transport};
use crate::stream::break_log::{BreakLog, BrokenConnection};
use crate::stream::connection::relay_connection;
use crate::stream::errors::refusal;
use crate::stream::link;
use crate::stream::open_streams::CountedStream;
use crate::stream::transport_stream::TransportStream;
use crate::tokens::Tokens;

/// The protocols of a `tcp` listener without `alpn`. A client that offers both gets what it would use without ALPN. A
/// gRPC client offers only `h2`, and refuses a server that does not select it.
const DEFAULT_ALPN: [&[u8]; 2] = [b"http/1.1", b"h2"];

/// How long the answer to a request for a stream waits for the service. One that has crashed refuses much sooner.
const ANSWER_WITHIN: Duration = Duration::from_millis(500);

/// A connection to the service, which may still be waiting for its turn.
pub(crate) type Connecting<'a> = BoxFuture<'a, Result<BackendStream, Diagnostic>>;

/// A stream whose client TLS or a token has authenticated, as far as they can.
pub(crate) struct NewStream<'a> {
    pub(crate) tunnel: TransportStream,
    pub(crate) is_e2e: bool,
    pub(crate) exporter: Option<[u8; 32]>,
    /// The result of [`Inbound::prepare`].
    pub(crate) backend: Option<Connecting<'a>>,
}

pub(crate) struct Inbound {
    pub(crate) spec: ListenerSpec,
    pub(crate) server: Arc<Server>,
    pub(crate) context: ProxyContext,
    pub(crate) handshakes: HandshakeLimit,
    backend_queue: DialQueue,
    pub(crate) health: Option<Health>,
    /// Records plaintext clients, if the listener is permissive.
    pub(crate) permissive: Option<Arc<PermissiveListener>>,
    /// Checks bearer tokens, if the listener accepts them.
    tokens: Tokens,
    /// Cancelled when a reload gives the listener another service. Shared connections must then be opened
    /// anew.
    pub(crate) service_changed: CancellationToken,
    break_log: BreakLog,
    /// When its settings came into force.
    pub(crate) since: UnixTime,
}

/// The reason for which a caller is not served.
pub(crate) struct Refusal {
    pub(crate) why: Diagnostic,
    /// The caller's name; empty if it has shown none.
    pub(crate) peer: String,
}

impl Replaceable for Inbound {
    fn drain(&self) -> Lifetime {
        self.spec.times.drain
    }

    fn adopt_policy(&self, next: &Inbound) -> usize {
        let until = plaintext_until(&next.spec, &self.server);
        if let Some(permissive) = &self.permissive {
            let stays = next.permissive.as_ref().is_some_and(|next| Arc::ptr_eq(permissive, next));
            permissive.set_until(stays.then_some(until));
        }
        let requires_certificates = !next.spec.plaintext && next.spec.tls.mtls != Mtls::Off;
        let unknown = if requires_certificates { self.server.require_certificates().len() } else { 0 };
        let mut specs = vec![next.spec.clone()];
        let mut check = next.tokens.check();
        if (&next.spec.service, &next.spec.health) != (&self.spec.service, &self.spec.health) {
            self.service_changed.cancel();
        }
        if next.spec.forward != self.spec.forward {
            // These connections still lead to the former service, which the new rules must not expose.
            self.service_changed.cancel();
            specs.insert(0, self.spec.clone());
            check = check.filter(|_| next.spec.bearer == self.spec.bearer);
        }
        let refused = self.context.access.enforce(&self.server, specs);
        let withdrawn = self.tokens.set(check, &self.server);
        unknown + refused + withdrawn + self.server.set_plaintext_until(until).len()
    }

    fn adopt_credentials(&self, next: &Inbound) -> bool {
        // Without client certificates, new credentials cannot verify the clients that showed one before.
        next.spec.tls.mtls != Mtls::Off && self.server.adopt_credentials(&next.server)
    }

    fn recheck_connections(&self) -> usize {
        self.server.recheck_connections().len()
    }
}

impl Inbound {
    pub(crate) fn new(
        spec: ListenerSpec,
        credentials: Credentials,
        bearer: Option<Arc<BearerCheck>>,
        context: ProxyContext,
    ) -> Inbound {
        let handshakes = HandshakeLimit::new(spec.limits.handshakes);
        let backend_queue = DialQueue::new(dials_at_once(spec.forward.as_ref()));
        let server = Arc::new(Inbound::server(&spec, credentials));
        if followed(&spec).is_some() {
            context.access.enforce(&server, vec![spec.clone()]);
        }
        if spec.acme.as_ref().is_some_and(|acme| acme.challenge == AcmeChallenge::TlsAlpn01) {
            server.answer_challenges(context.wallet.challenges().clone());
        }
        let permissive = context.clear.watch(&spec);
        let tokens = Tokens::default();
        tokens.set(bearer, &server);
        Inbound {
            since: server.now(),
            health: Health::start(&spec, context.wallet.own(), &context.availability),
            server,
            spec,
            context,
            handshakes,
            backend_queue,
            permissive,
            tokens,
            service_changed: CancellationToken::new(),
            break_log: BreakLog::default(),
        }
    }

    /// Returns the TLS server that authenticates the clients of a listener.
    pub(crate) fn server(spec: &ListenerSpec, credentials: Credentials) -> Server {
        let mut options = ServerOptions::new(spec.tls.accept_policy(allow_of(spec)));
        options.name = spec.name.as_str().into();
        options.client_certificate = match spec.tls.mtls {
            _ if spec.plaintext => ClientCertificate::NotAsked,
            Mtls::Off => ClientCertificate::NotAsked,
            Mtls::Required | Mtls::Permissive { .. } => ClientCertificate::Required,
        };
        options.versions = spec.tls.versions;
        options.lifecycle = spec.tls.lifecycle;
        options.alpn = match spec.transport {
            Transport::Tcp if spec.e2e == E2e::Never => vec![ALPN.to_vec()],
            Transport::Tcp | Transport::Quic => vec![ALPN.to_vec(), ALPN_E2E.to_vec()],
            Transport::Postgres => vec![certus_transport::postgres::ALPN.to_vec()],
            Transport::H2 => vec![b"h2".to_vec()],
            Transport::Ws => vec![b"http/1.1".to_vec()],
        };
        if spec.transport == Transport::Tcp {
            options.alpn.push(ALPN_CONFIRMED.to_vec());
            let own = spec.alpn.iter().map(|protocol| protocol.as_bytes().to_vec());
            options.alpn.extend(
                own.chain(DEFAULT_ALPN.map(<[u8]>::to_vec).into_iter().filter(|_| spec.alpn.is_empty())),
            );
        }
        // Other programs connect directly, without ALPN. A client that does not offer h2 to an HTTP/2
        // listener uses another transport.
        options.alpn_optional =
            matches!(spec.transport, Transport::Tcp | Transport::Ws | Transport::Postgres);
        options.alpn_required = spec.transport == Transport::H2;
        let server = Server::new(credentials, options);
        server.set_plaintext_until(plaintext_until(spec, &server));
        server
    }

    /// Returns the connection's details for audit events.
    pub(crate) fn details<'a>(&'a self, remote: &'a str) -> ConnectionDetails<'a> {
        let name = &self.spec.name;
        let transport = self.spec.transport.as_str();
        ConnectionDetails { side: Side::Server, name, transport, remote, peer: "" }
    }

    /// Records a failure.
    pub(crate) fn failed(&self, from: SocketAddr, peer: &str, why: Diagnostic) {
        self.context.report_failure(ConnectionDetails { peer, ..self.details(&from.to_string()) }, why);
    }

    /// Returns this listener, without a caller.
    pub(crate) fn pair(&self) -> Pair {
        let service = self.spec.service.as_ref().map(ToString::to_string).unwrap_or_default();
        Pair { service, listener: self.spec.name.clone(), ..Pair::default() }
    }

    fn count_accepted(&self, peer: &str, admission: &Admission, now: UnixTime) -> OpenCall {
        if self.context.links.is_off.load(Ordering::Relaxed) {
            return None;
        }
        self.context.links.accepted(Side::Server, &self.spec.name, peer, now);
        let pair = || {
            // With its own roots, a listener accepts names that the cluster has not vouched for.
            let member = admission.peer().filter(|_| self.spec.tls.material.ca.is_none());
            let member_of = member.map(|member| memberships(&member.peer)).unwrap_or_default();
            Pair { caller: peer.to_owned(), member_of, ..self.pair() }
        };
        self.context.calls.accepted(pair, now)
    }

    /// Returns the admission of a stream whose request showed `token`. Refuses one that needs a token and has
    /// none.
    pub(crate) async fn admit_bearer(
        &self,
        token: Option<&str>,
        is_e2e: bool,
        admission: &Admission,
    ) -> Result<Admission, Refusal> {
        // In a session, the caller may be an agent that `allow` names.
        let may_be_named = is_e2e || admission.peer().is_some() || admission.is_plaintext();
        if token.is_none() && !may_be_named && self.tokens.check().is_some() {
            let why = Diagnostic::new(error_code::BEARER_REJECTED, "the client sent no bearer token");
            let why = why.hint("Authorization: Bearer TOKEN; for a certus peer, `bearer_file: FILE`");
            return Err(Refusal { why, peer: admission.peer_name() });
        }
        let admitted = self.tokens.admit(token, is_e2e, admission, &self.server).await;
        admitted
            .map_err(|(why, subject)| Refusal { why, peer: subject.unwrap_or_else(|| admission.peer_name()) })
    }

    /// Returns the admission of a stream of a shared connection, if it is accepted.
    pub(crate) async fn admit_stream(
        &self,
        token: Option<&str>,
        is_e2e: bool,
        admission: &Admission,
    ) -> Result<Admission, Refusal> {
        let admission = self.admit_bearer(token, is_e2e, admission).await?;
        self.authorize_stream(is_e2e, &admission)
            .map_err(|why| Refusal { why, peer: admission.peer_name() })?;
        Ok(admission)
    }

    /// Returns the limit for the head of a request, which may carry a token.
    pub(crate) fn head_bytes_max(&self, without_token: usize) -> usize {
        without_token + self.spec.bearer.as_ref().map_or(0, |bearer| bearer.bytes_max)
    }

    /// Checks whether a stream is accepted. Its connection may be old, so the client is authorised anew.
    pub(crate) fn authorize_stream(&self, is_e2e: bool, admission: &Admission) -> Result<(), Diagnostic> {
        self.check_revocation_data()?;
        if is_e2e {
            self.e2e_key()?;
            return admission.recheck().map_err(Diagnostic::from);
        }
        self.check_identity(admission)?;
        admission.check_bare_stream().map_err(Diagnostic::from)
    }

    /// Checks that revocation data is current, if clients are verified by the cluster's trust.
    fn check_revocation_data(&self) -> Result<(), Diagnostic> {
        let tls = &self.spec.tls;
        let by_cluster = !self.spec.plaintext && tls.mtls != Mtls::Off && tls.material.ca.is_none();
        if by_cluster { self.context.stale.check() } else { Ok(()) }
    }

    /// Checks that a client without an end-to-end session has another identity, or that the policy needs
    /// none.
    fn check_identity(&self, admission: &Admission) -> Result<(), Diagnostic> {
        let is_known = admission.peer().is_some() || admission.is_plaintext() || admission.is_bearer();
        if is_known || self.spec.e2e == E2e::Never {
            return Ok(());
        }
        Err(Diagnostic::new(error_code::NO_CERTIFICATE, "the client did not authenticate")
            .compared("a client certificate, or an end-to-end session", "neither")
            .hint("dial with `id: AGENT`, set mtls: true here, or set `allow: any` with `e2e: never`"))
    }

    fn e2e_key(&self) -> Result<&e2e::AgentKey, Diagnostic> {
        self.context.key.as_deref().filter(|_| self.spec.e2e == E2e::Auto).ok_or_else(|| {
            Diagnostic::new(error_code::E2E_FAILED, "the client requested an end-to-end session")
                .compared("a stream without one (e2e: never)", "a stream with one")
        })
    }

    /// Authorises the client of a stream, by its end-to-end session if it has one.
    async fn authorize(
        &self,
        tunnel: TransportStream,
        is_e2e: bool,
        exporter: Option<[u8; 32]>,
        admission: &Admission,
    ) -> Result<(TransportStream, Admission), Diagnostic> {
        if !is_e2e {
            // Streams of shared connections are authorised before they are accepted.
            let is_alone = matches!(tunnel, TransportStream::Tcp(_) | TransportStream::Ws(_));
            if let Err(why) = if is_alone { self.authorize_stream(false, admission) } else { Ok(()) } {
                Box::pin(tunnel.abort(&why)).await;
                return Err(why);
            }
            return Ok((tunnel, admission.clone()));
        }
        let key = match self.check_revocation_data().and_then(|()| self.e2e_key()) {
            Ok(key) => key,
            Err(why) => {
                Box::pin(tunnel.abort(&why)).await;
                return Err(why);
            }
        };
        let prologue = Prologue { transport: self.spec.transport.as_str(), exporter };
        let proven: Mutex<Option<Admission>> = Mutex::default();
        let sealed = e2e::accept(tunnel, key, prologue, |agent| {
            let own = admission.for_agent(*agent)?;
            *proven.lock() = Some(own);
            Ok(())
        });
        // Boxed, like everything that happens before the relay: an open connection reserves no memory for it.
        let sealed = Box::pin(sealed).await?;
        let proven = proven.into_inner().unwrap_or_else(|| admission.clone());
        Ok((TransportStream::Sealed(Box::new(sealed)), proven))
    }

    /// Counts a connection or stream for a drain.
    pub(crate) fn count_open(&self) -> Option<CountedStream> {
        self.health.as_ref().map(|health| health.open.add())
    }

    /// Refuses a caller that asks for another service. Its list of replicas may be old, and the port reused.
    pub(crate) fn check_requested(&self, name: Option<&str>) -> Result<(), Diagnostic> {
        match name.and_then(ServiceName::of_dns) {
            Some(wanted) if self.spec.service.as_ref() != Some(&wanted) => Err(Diagnostic::new(
                error_code::NOT_A_REPLICA,
                format!("the listener is not a replica of {wanted}"),
            )
            .hint(format!("if it should be one, give it `service: {wanted}`"))),
            _ => Ok(()),
        }
    }

    /// Connects to the service before an authorised stream is accepted, so that a refused caller has sent nothing and can
    /// try another replica. In an end-to-end session the caller is authorised later, so nothing is connected.
    ///
    /// # Errors
    /// The reason for the caller. It needs no record.
    pub(crate) async fn prepare(
        &self,
        is_e2e: bool,
        admission: &Admission,
        addresses: Addresses,
    ) -> Result<Option<Connecting<'_>>, Diagnostic> {
        if let Some(health) = &self.health {
            health.admit().await?;
        }
        let Some(backend) = self.spec.forward.as_ref().filter(|_| !is_e2e) else { return Ok(None) };
        let caller = admission.clone();
        let mut connecting: Connecting<'_> =
            Box::pin(async move { self.connect_backend(backend, &caller, addresses).await });
        match timeout(ANSWER_WITHIN, &mut connecting).await {
            Err(_) => Ok(Some(connecting)),
            Ok(Ok(stream)) => Ok(Some(Box::pin(std::future::ready(Ok(stream))))),
            Ok(Err(why)) => {
                self.failed(addresses.from, &admission.peer_name(), why);
                Err(refusal(error_code::BACKEND))
            }
        }
    }

    /// Proxies one stream to the service until it ends.
    pub(crate) async fn serve(
        &self,
        NewStream { tunnel, is_e2e, exporter, backend }: NewStream<'_>,
        admission: &Admission,
        addresses: &Addresses,
        shutdown: &ShutdownSignal,
    ) {
        let authorized = tokio::select! {
            () = shutdown.ending.cancelled() => return,
            authorized = self.authorize(tunnel, is_e2e, exporter, admission) => authorized,
        };
        match authorized {
            Ok((tunnel, admission)) => self.forward(tunnel, backend, &admission, addresses, shutdown).await,
            Err(why) => self.failed(addresses.from, &admission.peer_name(), why),
        }
    }

    async fn forward(
        &self,
        tunnel: TransportStream,
        prepared: Option<Connecting<'_>>,
        admission: &Admission,
        addresses: &Addresses,
        shutdown: &ShutdownSignal,
    ) {
        let peer = admission.peer_name();
        let Some(backend) = &self.spec.forward else {
            return Box::pin(self.link(tunnel, admission, &peer, addresses.from, shutdown)).await;
        };
        let connecting =
            prepared.unwrap_or_else(|| Box::pin(self.connect_backend(backend, admission, *addresses)));
        let connected = tokio::select! {
            () = shutdown.ending.cancelled() => return Box::pin(tunnel.abort(&node_stops())).await,
            connected = connecting => connected,
        };
        let backend = match connected {
            Ok(backend) => backend,
            Err(why) => {
                Box::pin(tunnel.abort(&refusal(error_code::BACKEND))).await;
                return self.failed(addresses.from, &peer, why);
            }
        };
        self.relay(tunnel, backend, admission, addresses, shutdown).await;
    }

    /// Relays between a client and the service.
    pub(crate) async fn relay(
        &self,
        tunnel: TransportStream,
        backend: BackendStream,
        admission: &Admission,
        addresses: &Addresses,
        shutdown: &ShutdownSignal,
    ) {
        let name = self.spec.name.as_str();
        let peer = admission.peer_name();
        let (began_at, began) = (self.server.now(), Instant::now());
        let _open = self.count_accepted(&peer, admission, began_at);
        let backend = match self.spec.transport {
            Transport::Postgres => self.note_cancel_key(backend, admission),
            _ => backend,
        };
        let from = addresses.from;
        let close_notify = self.spec.tls.close_notify;
        let (bytes, ended) =
            relay_connection(tunnel, backend, None, self.spec.times, close_notify, admission, shutdown).await;
        let to_service = bytes.to_service;
        let to_client = bytes.to_client;
        self.context.metrics.proxied(Side::Server, ended.is_ok(), to_service, to_client);
        if let Some(lines) = &self.context.lines {
            let (millis, error) = (began.elapsed().as_millis(), ended.as_ref().err());
            let (service, bytes) = (self.spec.service.as_ref(), Some((to_service, to_client)));
            lines.write(
                self.spec.access_log,
                admission,
                &Ended { listener: name, service, began_at, millis, from: &from, bytes, error },
            );
        }
        self.context.report_cut(self.details(&from.to_string()), admission);
        match ended {
            // At debug level: a busy service has thousands of connections a minute.
            Ok(how) => tracing::debug!(name, %from, peer, to_service, to_client, how, "a connection ended"),
            Err(why) => {
                tracing::debug!(name, %from, peer, to_service, to_client, "bytes of a broken connection");
                self.log_break(Some(from), &peer, &why, admission);
            }
        }
    }

    /// Logs a connection that broke after it was established.
    pub(crate) fn log_break(
        &self,
        from: Option<SocketAddr>,
        peer: &str,
        why: &Diagnostic,
        admission: &Admission,
    ) {
        let broken = BrokenConnection { name: &self.spec.name, peer, from, why };
        self.break_log.log(&broken, admission.cut().is_some());
    }

    /// Connects to the service, and sends the PROXY protocol header if that is configured.
    pub(crate) async fn connect_backend(
        &self,
        backend: &Backend,
        admission: &Admission,
        addresses: Addresses,
    ) -> Result<BackendStream, Diagnostic> {
        let backend_error = |error: &std::io::Error| {
            Diagnostic::new(error_code::BACKEND, "the service does not answer")
                .fact("address", backend)
                .fact("the system says", error)
        };
        let began = Instant::now();
        let attempt = || async {
            let connected = BackendStream::connect(backend, self.spec.forward_from).await;
            connected.map_err(|error| DialError::of_connect(&error, backend_error(&error)))
        };
        let connected = self.backend_queue.run(attempt).await;
        let mut stream = connected.inspect_err(|_| self.health.iter().for_each(Health::suspect))?;
        if self.spec.proxy_protocol.send {
            let header = proxy_header::header(admission, addresses);
            let header = header.encode()?;
            stream.write_all(&header).await.map_err(|error| backend_error(&error))?;
        }
        self.context.metrics.time_proxy_setup(Side::Server, began);
        Ok(stream)
    }

    /// Keeps a link open, for a listener without a service.
    async fn link(
        &self,
        tunnel: TransportStream,
        admission: &Admission,
        peer: &str,
        from: SocketAddr,
        shutdown: &ShutdownSignal,
    ) {
        tracing::info!(name = self.spec.name, peer, "a peer is linked");
        let _open = self.count_accepted(peer, admission, self.server.now());
        let got_data = || {
            let why = Diagnostic::new(
                error_code::NO_SERVICE,
                "a caller sent data, but the listener has no service",
            );
            self.failed(from, peer, why.hint("add `forward: HOST:PORT` to the listener"));
        };
        if let Some(why) = link::hold(tunnel, admission, shutdown, got_data).await {
            tracing::info!(name = self.spec.name, peer, code = %why.code, %why, "a link broke");
        }
        self.context.report_cut(self.details(&from.to_string()), admission);
        tracing::info!(name = self.spec.name, peer, "a link ended");
    }
}

/// Returns until when plaintext clients are accepted.
fn plaintext_until(spec: &ListenerSpec, server: &Server) -> UnixTime {
    match spec.tls.mtls {
        Mtls::Permissive { until } => until,
        // Times are whole seconds: a second ago is the latest time that is over.
        Mtls::Required | Mtls::Off => UnixTime::from_secs(server.now().secs() - 1),
    }
}
