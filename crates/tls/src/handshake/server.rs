//! The server side: listeners that accept connections under the current credentials.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use certus_pki::{AcceptPolicy, Issuers, Purpose, Rejection, UnixTime};
use parking_lot::Mutex;
use rustls::server::Acceptor;
use rustls::sign::SingleCertAndKey;
use rustls::version::{TLS12, TLS13};
use rustls::{DistinguishedName, HandshakeKind, ServerConfig, SupportedProtocolVersion};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_rustls::{LazyConfigAcceptor, TlsAcceptor};

use crate::connections::connection_info::{ConnectionInfo, CutRecord};
use crate::connections::lifecycle::Lifecycle;
use crate::credentials::Credentials;
use crate::error::AcceptError;
use crate::error::{self, HandshakeError};
use crate::handshake::acme_challenges::AcmeChallenges;
use crate::handshake::read_ahead::ReadAhead;
use crate::handshake::session_store::SessionStore;
use crate::handshake::stream::TlsStream;
use crate::peer_check::admission::Admission;
use crate::peer_check::authorize::{AnonymousPeers, FinishedHandshake, PeerAuthorizer};
use crate::peer_check::handshake_notes::{HandshakeNotes, with_notes, with_shared_notes};
use crate::peer_check::verifier::{ClientVerifier, VerifyChain, named_authorities, verify};
use crate::provider::{TimeSource, provider};
use crate::trust::identity::Identity;
use crate::trust::pinned_keys::PinnedPeerKeys;
use crate::trust::snapshot::Snapshot;

/// The requirement for client certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientCertificate {
    /// Clients without a certificate are rejected.
    Required,
    /// Clients without a certificate are accepted without an identity, for bootstrap calls. A certificate
    /// that is shown must still be trusted and accepted.
    Optional,
    /// No certificate is requested. The policy decides whether unauthenticated clients are accepted.
    NotAsked,
}

/// The TLS versions that are offered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Versions {
    /// 1.3 only.
    Tls13,
    /// 1.2, with AEAD cipher suites only, and 1.3: for peers that are not Certus.
    Tls12AndUp,
}

impl Versions {
    pub(crate) fn supported(self) -> &'static [&'static SupportedProtocolVersion] {
        static ONLY_13: [&SupportedProtocolVersion; 1] = [&TLS13];
        static BOTH: [&SupportedProtocolVersion; 2] = [&TLS13, &TLS12];
        match self {
            Versions::Tls13 => &ONLY_13,
            Versions::Tls12AndUp => &BOTH,
        }
    }
}

/// The options of a listener.
#[derive(Clone, Debug)]
pub struct ServerOptions {
    /// The name of the listener in listings.
    pub name: Arc<str>,
    /// The policy that selects which trusted clients are accepted.
    pub accept: AcceptPolicy,
    /// The issuers whose certificates are accepted.
    pub issuers: Issuers,
    /// Clients that are accepted with an expired certificate, by their keys. [`certus_pki::Peer::expired`] is
    /// set for them.
    pub known_keys: Option<PinnedPeerKeys>,
    /// The requirement for client certificates.
    pub client_certificate: ClientCertificate,
    /// Application protocols, the preferred one first. If empty, none is negotiated.
    pub alpn: Vec<Vec<u8>>,
    /// True if clients that offer none of `alpn` are accepted, without an application protocol.
    pub alpn_optional: bool,
    /// True if clients that offer no application protocol at all are rejected, as HTTP/2 requires (RFC 9113
    /// 3.2).
    pub alpn_required: bool,
    /// True if the bundle's roots are sent after the chain, for joining nodes that have only a pin.
    pub send_roots: bool,
    /// The TLS versions.
    pub versions: Versions,
    /// The actions on live connections when trust changes.
    pub lifecycle: Lifecycle,
}

impl ServerOptions {
    /// Returns the default options: TLS 1.3, no application protocol, and clients with a certificate that
    /// `accept` accepts.
    pub fn new(accept: AcceptPolicy) -> ServerOptions {
        ServerOptions {
            name: Arc::default(),
            accept,
            issuers: Issuers::Known,
            known_keys: None,
            client_certificate: ClientCertificate::Required,
            alpn: Vec::new(),
            alpn_optional: false,
            alpn_required: false,
            send_roots: false,
            versions: Versions::Tls13,
            lifecycle: Lifecycle::default(),
        }
    }
}

/// A listener that accepts connections under the current credentials.
pub struct Server {
    authorizer: Arc<PeerAuthorizer>,
    options: ServerOptions,
    /// See [`SessionStore::new`].
    check_sessions: bool,
    built: Mutex<Option<Built>>,
    /// The pending `tls-alpn-01` challenges.
    challenges: OnceLock<AcmeChallenges>,
}

/// A configuration and the snapshot that it was built from.
struct Built {
    snapshot: Arc<Snapshot>,
    /// The length of the presented chain, which shrinks when a cross-certificate has expired.
    presented: usize,
    config: Arc<ServerConfig>,
}

impl Server {
    /// Creates a listener that uses `credentials`.
    pub fn new(credentials: Credentials, options: ServerOptions) -> Server {
        Server::with_session_checks(credentials, options, true)
    }

    pub(crate) fn with_session_checks(
        credentials: Credentials,
        options: ServerOptions,
        check_sessions: bool,
    ) -> Server {
        let anonymous = match options.client_certificate {
            ClientCertificate::Required => AnonymousPeers::Reject,
            ClientCertificate::Optional => AnonymousPeers::Accept,
            ClientCertificate::NotAsked => AnonymousPeers::AskPolicy,
        };
        let authorizer = PeerAuthorizer::new(
            credentials,
            options.accept.clone(),
            Purpose::Client,
            anonymous,
            options.issuers,
            options.lifecycle,
        );
        let mut authorizer = authorizer.named(options.name.clone());
        authorizer.pinned_keys.clone_from(&options.known_keys);
        let built = Mutex::new(None);
        let challenges = OnceLock::new();
        Server { authorizer: Arc::new(authorizer), options, check_sessions, built, challenges }
    }

    /// Serves these `tls-alpn-01` challenges beside the regular traffic, also while the listener has no
    /// certificate yet. Only the first call has an effect.
    pub fn answer_challenges(&self, challenges: AcmeChallenges) {
        let _ = self.challenges.set(challenges);
    }

    /// Performs the handshake on `io`. Call it in a task for each client: a slow client may take
    /// [`certus_pki::defaults::HANDSHAKE_TIMEOUT`].
    ///
    /// # Errors
    /// Why the handshake failed: the reason for which we rejected the client, or the alert that it sent.
    pub async fn accept<IO>(&self, io: IO) -> Result<TlsStream<IO>, AcceptError>
    where
        IO: AsyncRead + AsyncWrite + Unpin + Send,
    {
        let challenges = self.challenges.get().filter(|challenges| challenges.has_pending());
        let (config, own) = match self.config() {
            Ok((config, own)) => (Ok(config), own),
            Err(error) if challenges.is_some() => (Err(error), None),
            Err(error) => return Err(error.into()),
        };
        // Boxed: the task would otherwise hold the memory of the future for as long as the connection lives.
        // Inside the timeout, because each `async fn` that takes a future has room for another copy of it.
        let handshake = error::with_timeout(Box::pin(self.handshake(config, challenges, ReadAhead::new(io))));
        let (outcome, notes) = with_notes(handshake).await;
        let tls = match outcome {
            Ok(tls) => tls,
            Err((failure, io)) => {
                if let Some(io) = io.filter(|_| failure.sent_alert()) {
                    linger(io).await;
                }
                return Err(AcceptError { cause: failure.into_error(&notes), client: notes.refused });
            }
        };
        let connection = tls.get_ref().1;
        let chain = connection.peer_certificates().unwrap_or_default();
        let finished = FinishedHandshake {
            chain: notes.chain_of(chain),
            resumed: connection.handshake_kind() == Some(HandshakeKind::Resumed),
            own,
            notes,
        };
        let admission =
            Admission::of_handshake(&self.authorizer, finished).map_err(HandshakeError::Rejected)?;
        Ok(TlsStream::new(tls.into(), admission))
    }

    /// Performs the TLS handshake. If the client offers none of our application protocols, rustls would
    /// reject it (RFC 7301 3.2). With `alpn_optional` it is accepted without one; otherwise the error names
    /// the protocols of both sides.
    async fn handshake<IO>(
        &self,
        config: Result<Arc<ServerConfig>, HandshakeError>,
        challenges: Option<&AcmeChallenges>,
        io: IO,
    ) -> Result<tokio_rustls::server::TlsStream<IO>, (io::Error, IO)>
    where
        IO: AsyncRead + AsyncWrite + Unpin + Send,
    {
        let looks_first = self.options.alpn_optional || self.options.alpn_required || challenges.is_some();
        if !looks_first {
            return match config {
                Ok(config) => TlsAcceptor::from(config).accept(io).into_fallible().await,
                Err(error) => Err((io::Error::other(error), io)),
            };
        }
        let mut acceptor = LazyConfigAcceptor::new(Acceptor::default(), io);
        let start = match (&mut acceptor).await {
            Ok(start) => start,
            Err(error) => match acceptor.take_io() {
                Some(io) => return Err((error, io)),
                // tokio-rustls has dropped the stream, so there is none to return: the timeout ends the call.
                None => return std::future::pending().await,
            },
        };
        let hello = start.client_hello();
        // Challenges come before client authentication: the ACME CA has no client certificate, and matches no
        // `allow`.
        if let Some(answer) = challenges.and_then(|challenges| challenges.config_for(&hello)) {
            let mut tls = start.into_stream(answer).into_fallible().await?;
            // The validation ends with the handshake (RFC 8737 §3).
            let _ = tls.shutdown().await;
            return Err((io::Error::other(HandshakeError::AcmeValidation), tls.into_inner().0));
        }
        let config = match config {
            Ok(config) => config,
            Err(error) => return Err((io::Error::other(error), start.io)),
        };
        let offered = hello.alpn().map(|protocols| protocols.map(<[u8]>::to_vec).collect());
        let offered: Vec<Vec<u8>> = offered.unwrap_or_default();
        let has_common = offered.iter().any(|protocol| self.options.alpn.contains(protocol));
        // Clients that offer no protocol at all are accepted, unless one is required.
        let must_agree = self.options.alpn_required || !offered.is_empty() && !self.options.alpn.is_empty();
        if !has_common && must_agree && !self.options.alpn_optional {
            let expected = protocol_list(&self.options.alpn);
            let came = protocol_list(&offered);
            let mut io = start.io;
            // The client is rejected whether or not the alert arrives.
            let _ = io.write_all(&NO_APPLICATION_PROTOCOL).await;
            return Err((io::Error::other(HandshakeError::NoProtocol { expected, came }), io));
        }
        let config = if has_common || !self.options.alpn_optional {
            config
        } else {
            let mut config = ServerConfig::clone(&config);
            config.alpn_protocols.clear();
            Arc::new(config)
        };
        start.into_stream(config).into_fallible().await
    }

    /// Admits a plaintext client, if the policy accepts plaintext and the date of
    /// [`Server::set_plaintext_until`] has not passed.
    ///
    /// # Errors
    /// The policy does not accept plaintext, or the date has passed.
    pub fn admit_plaintext(&self) -> Result<Admission, Rejection> {
        Admission::unauthenticated(&self.authorizer, true)
    }

    /// Admits the holder of `chain` without a handshake. Another program must check that the peer has the leaf's key.
    ///
    /// # Errors
    /// The chain is not trusted, or the policy does not accept it.
    #[doc(hidden)]
    pub fn admit_chain(&self, chain: Vec<Vec<u8>>) -> Result<Admission, AcceptError> {
        let own = self.authorizer.view().snapshot.identity().cloned();
        let finished =
            FinishedHandshake { chain: chain.into(), resumed: false, own, notes: HandshakeNotes::default() };
        let notes = Arc::default();
        let admitted = with_shared_notes(&notes, || {
            let admission = Admission::of_handshake(&self.authorizer, finished)?;
            admission.without_agent().map(|()| admission)
        });
        admitted.map_err(|why| AcceptError {
            cause: HandshakeError::Rejected(why),
            client: notes.lock().refused.take(),
        })
    }

    /// Switches to the credentials of `next`, a listener that replaces this one: their future snapshots are
    /// enforced on this listener's connections too. Returns whether the credentials changed; if so, call
    /// [`Server::recheck_connections`].
    pub fn adopt_credentials(&self, next: &Server) -> bool {
        self.authorizer.adopt_credentials(&next.authorizer)
    }

    /// Checks the live connections against the current credentials. If those reject the peer, the lifecycle
    /// rule for policy changes applies; if we would present another certificate now, the rule for rotation.
    /// Returns the connections that were cut.
    pub fn recheck_connections(&self) -> Vec<CutRecord> {
        self.authorizer.recheck_connections()
    }

    /// Requires a certificate from now on. Closes the connections of clients that presented none, and returns
    /// those that were cut.
    pub fn require_certificates(&self) -> Vec<CutRecord> {
        self.authorizer.require_certificates()
    }

    /// Closes the streams whose bearer tokens were verified by a key that is not among `keys`, and returns those that were
    /// cut.
    pub fn retain_bearers(&self, keys: &[certus_pki::Sha256]) -> Vec<CutRecord> {
        self.authorizer.retain_bearers(keys)
    }

    /// Returns the live connections of this listener, oldest first.
    pub fn connections(&self) -> Vec<ConnectionInfo> {
        self.authorizer.connections()
    }

    /// Returns the live connections of `earlier` that this listener would reject, with the reason. Nothing is
    /// cut.
    pub fn shadow(&self, earlier: &Server) -> Vec<(ConnectionInfo, Rejection)> {
        self.authorizer.shadow(&earlier.authorizer)
    }

    /// Returns the recent callers of this listener that have no live connection, each with the reason for which `next`
    /// would reject it.
    #[doc(hidden)]
    pub fn shadow_recent(&self, next: &Server) -> Vec<(ConnectionInfo, Option<Rejection>)> {
        self.authorizer.shadow_recent(&next.authorizer)
    }

    /// Sets until when plaintext clients are accepted; there is no limit at first. Afterwards the lifecycle
    /// rule for policy changes applies to their connections, now or in the sweep after the date. Returns
    /// those that were cut now.
    pub fn set_plaintext_until(&self, until: UnixTime) -> Vec<CutRecord> {
        self.authorizer.set_plaintext_until(until)
    }

    /// Admits a client behind a proxy that terminates TLS. An end-to-end session authenticates it.
    ///
    /// # Errors
    /// The policy requires something that such a session cannot prove.
    pub fn admit_unknown(&self) -> Result<Admission, Rejection> {
        Admission::unauthenticated(&self.authorizer, false)
    }

    /// Returns the current time by the clock that certificates are checked by.
    pub fn now(&self) -> UnixTime {
        self.authorizer.now()
    }

    pub(crate) fn authorizer(&self) -> &Arc<PeerAuthorizer> {
        &self.authorizer
    }

    /// Replaces the accept policy. Sessions that began under the old one cannot be resumed. Cuts the
    /// connections that the new one does not accept, and returns them.
    pub fn set_accept(&self, accept: AcceptPolicy) -> Vec<CutRecord> {
        let cuts = self.authorizer.set_accept(accept);
        *self.built.lock() = None;
        cuts
    }

    /// Returns the rustls configuration for the current snapshot. It is rebuilt, with an empty session store,
    /// when the identity or the roots change; not for a revocation, which would end the sessions of all
    /// clients.
    pub(crate) fn config(&self) -> Result<(Arc<ServerConfig>, Option<Arc<Identity>>), HandshakeError> {
        let snapshot = self.authorizer.view().snapshot;
        let now = (self.authorizer.clock())();
        let presented = snapshot.identity().map_or(0, |own| own.presented(now));
        let is_current =
            |built: &&Built| built.presented == presented && built.snapshot.has_same_tls_config(&snapshot);
        let mut built = self.built.lock();
        if let Some(built) = built.as_ref().filter(is_current) {
            return Ok((built.config.clone(), built.snapshot.identity().cloned()));
        }
        let config =
            Arc::new(self.build(&snapshot, named_authorities(snapshot.bundle()), Box::new(verify))?);
        let own = snapshot.identity().cloned();
        *built = Some(Built { snapshot, presented, config: config.clone() });
        Ok((config, own))
    }

    /// Builds a configuration with the identity of `snapshot` that names `authorities` to clients, and verifies them with
    /// `verify`.
    pub(crate) fn build(
        &self,
        snapshot: &Snapshot,
        authorities: Vec<DistinguishedName>,
        verify: VerifyChain,
    ) -> Result<ServerConfig, HandshakeError> {
        let identity = snapshot.identity().ok_or(HandshakeError::NoIdentity)?;
        let trusted = snapshot.bundle().trusted_roots();
        let now = (self.authorizer.clock())();
        let roots = trusted.for_joiners(identity.leaf(), now).filter(|_| self.options.send_roots);
        let certified = identity.certified(roots, now);
        let required = self.options.client_certificate == ClientCertificate::Required;
        let time = Arc::new(TimeSource(self.authorizer.clock().clone()));
        let builder = ServerConfig::builder_with_details(provider(), time)
            .with_protocol_versions(self.options.versions.supported())
            .map_err(HandshakeError::tls)?;
        let builder = match self.options.client_certificate {
            ClientCertificate::NotAsked => builder.with_no_client_auth(),
            _ => {
                let verifier = ClientVerifier::new(self.authorizer.clone(), required, authorities, verify);
                builder.with_client_cert_verifier(verifier)
            }
        };
        let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));
        config.alpn_protocols = self.options.alpn.clone();
        config.session_storage = SessionStore::new(self.authorizer.clone(), self.check_sessions);
        config.send_tls13_tickets = TICKETS;
        // Extended master secret (RFC 7627): without it, a client certificate in TLS 1.2 is not bound to one
        // handshake. Not required of clients without a certificate, which may be old programs.
        config.require_ems = self.options.client_certificate != ClientCertificate::NotAsked;
        // The server selects the cipher suite. All that it offers are secure, so this is only a precaution.
        config.ignore_client_order = true;
        Ok(config)
    }
}

/// The fatal alert `no_application_protocol` as a TLS record (RFC 8446 5.1 and 6).
const NO_APPLICATION_PROTOCOL: [u8; 7] = [21, 3, 3, 0, 2, 2, 120];

/// Returns a readable list of application protocols.
fn protocol_list(protocols: &[Vec<u8>]) -> String {
    /// A client may offer hundreds.
    const LISTED_MAX: usize = 5;
    let listed = protocols.iter().take(LISTED_MAX).map(|name| name.escape_ascii().to_string());
    let listed: Vec<String> = listed.collect();
    if listed.is_empty() { "no protocol".to_owned() } else { listed.join(", ") }
}

/// Closes a stream on which an alert was sent. If a TCP connection is closed while the peer is still sending,
/// the peer gets a reset, which can arrive before it has read the alert.
async fn linger<IO: AsyncRead + AsyncWrite + Unpin>(mut io: IO) {
    let drained = async {
        io.shutdown().await?;
        tokio::io::copy(&mut io.take(LINGER_BYTES), &mut tokio::io::sink()).await
    };
    // An error or a timeout changes nothing: the connection is closed in any case.
    let _ = tokio::time::timeout(LINGER, drained).await;
}

/// A round trip on a slow network.
const LINGER: Duration = Duration::from_millis(500);
/// The most data that is read and discarded after an alert.
const LINGER_BYTES: u64 = 64 << 10;

/// A ticket can be used once. With two, a client that resumes can also open a second connection.
const TICKETS: usize = 2;
