//! The client side: dialers that connect under the current credentials.

use std::sync::Arc;

use certus_pki::{AcceptPolicy, Issuers, Purpose, Rejection, San};
use parking_lot::Mutex;
use rustls::client::Resumption;
use rustls::client::danger::ServerCertVerifier;
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, HandshakeKind};
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;

use crate::Chain;
use crate::connections::connection_info::{ConnectionInfo, CutRecord};
use crate::connections::lifecycle::Lifecycle;
use crate::credentials::Credentials;
use crate::error::{self, HandshakeError};
use crate::handshake::read_ahead::ReadAhead;
use crate::handshake::server::Versions;
use crate::handshake::stream::TlsStream;
use crate::peer_check::admission::Admission;
use crate::peer_check::authorize::{AnonymousPeers, FinishedHandshake, PeerAuthorizer};
use crate::peer_check::handshake_notes::{HandshakeNotes, with_notes};
use crate::peer_check::verifier::server_verifier;
use crate::provider::{TimeSource, provider};
use crate::trust::identity::Identity;
use crate::trust::pinned_keys::PinnedPeerKeys;
use crate::trust::snapshot::{Snapshot, View};

/// The options of a dialer.
#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// The name of the dialer in listings.
    pub name: Arc<str>,
    /// The policy that selects which trusted peers are accepted.
    pub accept: AcceptPolicy,
    /// Application protocols, the preferred one first. If empty, none is negotiated.
    pub alpn: Vec<Vec<u8>>,
    /// The issuers whose certificates are accepted.
    pub issuers: Issuers,
    /// Peers that are accepted with an expired certificate, by their keys.
    pub known_keys: Option<PinnedPeerKeys>,
    /// The TLS versions.
    pub versions: Versions,
    /// The actions on live connections when trust changes.
    pub lifecycle: Lifecycle,
    /// True if the roots are sent after the chain, for servers that were offline while the root was replaced.
    pub send_roots: bool,
}

impl ClientOptions {
    /// Returns the default options: TLS 1.3, no application protocol, and servers that `accept` accepts, with
    /// certificates of issuers in the bundle.
    pub fn new(accept: AcceptPolicy) -> ClientOptions {
        ClientOptions {
            name: Arc::default(),
            accept,
            alpn: Vec::new(),
            issuers: Issuers::Known,
            known_keys: None,
            versions: Versions::Tls13,
            lifecycle: Lifecycle::default(),
            send_roots: false,
        }
    }
}

/// A dialer that opens connections under the current credentials.
///
/// The accept policy identifies the server. A host name is checked, and a DNS name is sent (SNI, RFC 6066 3),
/// only if the policy has one ([`AcceptPolicy::named`]). Sessions are resumed, so use one dialer for each
/// destination. Without an identity it presents no certificate.
pub struct Client {
    authorizer: Arc<PeerAuthorizer>,
    options: ClientOptions,
    /// Replaces our verification of the server. Set by [`crate::danger`] only.
    custom_verifier: Option<Arc<dyn ServerCertVerifier>>,
    built: Mutex<Option<Built>>,
}

/// A configuration, and the snapshot and the policy that it was built from.
struct Built {
    snapshot: Arc<Snapshot>,
    accept: Arc<AcceptPolicy>,
    /// The length of the presented chain, which shrinks when a cross-certificate has expired.
    presented: usize,
    config: Arc<ClientConfig>,
}

impl Client {
    /// Creates a dialer that uses `credentials`.
    pub fn new(credentials: Credentials, options: ClientOptions) -> Client {
        Client::with_verifier(credentials, options, None)
    }

    pub(crate) fn with_verifier(
        credentials: Credentials,
        options: ClientOptions,
        custom_verifier: Option<Arc<dyn ServerCertVerifier>>,
    ) -> Client {
        let anonymous =
            if custom_verifier.is_some() { AnonymousPeers::AskPolicy } else { AnonymousPeers::Reject };
        let authorizer = PeerAuthorizer::new(
            credentials,
            options.accept.clone(),
            Purpose::Server,
            anonymous,
            options.issuers,
            options.lifecycle,
        );
        let mut authorizer = authorizer.named(options.name.clone());
        authorizer.pinned_keys.clone_from(&options.known_keys);
        Client { authorizer: Arc::new(authorizer), options, custom_verifier, built: Mutex::new(None) }
    }

    /// Returns a dialer for another server under the same policy, which offers `alpn` and resumes its own sessions. Both
    /// have the same live connections, and a change of the policy applies to both.
    #[must_use]
    pub fn fork(&self, alpn: Vec<Vec<u8>>) -> Client {
        Client {
            authorizer: self.authorizer.clone(),
            options: ClientOptions { alpn, ..self.options.clone() },
            custom_verifier: self.custom_verifier.clone(),
            built: Mutex::new(None),
        }
    }

    /// Performs the handshake on `io`.
    ///
    /// In TLS 1.3 the server verifies our certificate after this returns. If it rejects us, the first read
    /// fails with [`HandshakeError::PeerRejectedUs`], which [`crate::explain_read_error`] extracts.
    ///
    /// # Errors
    /// Why the handshake failed: the reason for which we rejected the server, or the alert that it sent.
    pub async fn connect<IO>(&self, io: IO) -> Result<TlsStream<IO>, HandshakeError>
    where
        IO: AsyncRead + AsyncWrite + Unpin + Send,
    {
        let (config, own) = self.config()?;
        // Boxed: the future takes about 10 KiB, which the task would otherwise hold for as long as it runs.
        let handshake =
            Box::pin(TlsConnector::from(config).connect(self.name(), ReadAhead::new(io)).into_fallible());
        let (outcome, notes) = with_notes(error::with_timeout(handshake)).await;
        let tls = outcome.map_err(|(failure, _)| failure.into_error(&notes))?;
        let connection = tls.get_ref().1;
        let chain = connection.peer_certificates().unwrap_or_default();
        let finished = FinishedHandshake {
            chain: self.verified_chain(&notes, chain),
            resumed: connection.handshake_kind() == Some(HandshakeKind::Resumed),
            own,
            notes,
        };
        let admission =
            Admission::of_handshake(&self.authorizer, finished).map_err(HandshakeError::Rejected)?;
        Ok(TlsStream::new(tls.into(), admission))
    }

    /// Admits a connection without our TLS, on which an end-to-end session authenticates the peer.
    ///
    /// # Errors
    /// The policy requires something that such a session cannot prove.
    pub fn admit_unknown(&self) -> Result<Admission, Rejection> {
        Admission::unauthenticated(&self.authorizer, false)
    }

    /// Returns the chain of the server; empty if it was not verified.
    pub(crate) fn verified_chain(&self, notes: &HandshakeNotes, chain: &[CertificateDer<'_>]) -> Chain {
        if self.custom_verifier.is_some() { Chain::default() } else { notes.chain_of(chain) }
    }

    /// Returns the server name for rustls: that of the policy, or a placeholder that is neither sent nor
    /// checked.
    pub(crate) fn name(&self) -> ServerName<'static> {
        match self.authorizer.view().accept.server_name() {
            Some(San::Dns(name)) => ServerName::try_from(name.clone()).unwrap_or_else(|_| placeholder_name()),
            Some(San::Ip(address)) => ServerName::from(*address),
            None => placeholder_name(),
        }
    }

    pub(crate) fn authorizer(&self) -> &Arc<PeerAuthorizer> {
        &self.authorizer
    }

    /// Replaces the accept policy and discards the sessions that began under the old one. Cuts the
    /// connections that the new one does not accept, and returns them.
    pub fn set_accept(&self, accept: AcceptPolicy) -> Vec<CutRecord> {
        self.authorizer.set_accept(accept)
    }

    /// Switches to the credentials of `next`, a dialer that replaces this one; see
    /// [`Server::adopt_credentials`](crate::Server::adopt_credentials).
    pub fn adopt_credentials(&self, next: &Client) -> bool {
        self.authorizer.adopt_credentials(&next.authorizer)
    }

    /// Checks the live connections against the current credentials; see
    /// [`Server::recheck_connections`](crate::Server::recheck_connections).
    pub fn recheck_connections(&self) -> Vec<CutRecord> {
        self.authorizer.recheck_connections()
    }

    /// Requires a certificate from now on. Closes the connections of peers that presented none, and returns
    /// those that were cut.
    pub fn require_certificates(&self) -> Vec<CutRecord> {
        self.authorizer.require_certificates()
    }

    /// Returns the live connections of this dialer, oldest first.
    pub fn connections(&self) -> Vec<ConnectionInfo> {
        self.authorizer.connections()
    }

    /// Returns the live connections of `earlier` that this dialer would reject, with the reason. Nothing is
    /// cut.
    pub fn shadow(&self, earlier: &Client) -> Vec<(ConnectionInfo, Rejection)> {
        self.authorizer.shadow(&earlier.authorizer)
    }

    /// Returns the servers that this dialer has called recently and has no live connection with, each with the reason
    /// for which `next` would reject it.
    #[doc(hidden)]
    pub fn shadow_recent(&self, next: &Client) -> Vec<(ConnectionInfo, Option<Rejection>)> {
        self.authorizer.shadow_recent(&next.authorizer)
    }

    /// Returns the rustls configuration for the current snapshot. It is rebuilt, with an empty session store,
    /// when the identity, the roots or the policy change: a resumed session would present the old certificate.
    pub(crate) fn config(&self) -> Result<(Arc<ClientConfig>, Option<Arc<Identity>>), HandshakeError> {
        let View { snapshot, accept } = self.authorizer.view();
        let now = (self.authorizer.clock())();
        let presented = snapshot.identity().map_or(0, |own| own.presented(now));
        let is_current = |built: &&Built| {
            built.presented == presented
                && Arc::ptr_eq(&built.accept, &accept)
                && built.snapshot.has_same_tls_config(&snapshot)
        };
        let mut built = self.built.lock();
        if let Some(built) = built.as_ref().filter(is_current) {
            return Ok((built.config.clone(), built.snapshot.identity().cloned()));
        }
        let config = Arc::new(self.build(&snapshot)?);
        let own = snapshot.identity().cloned();
        *built = Some(Built { snapshot, accept, presented, config: config.clone() });
        Ok((config, own))
    }

    /// Returns true if the certificates of servers are verified; only [`crate::danger`] switches that off.
    pub(crate) fn verifies_servers(&self) -> bool {
        self.custom_verifier.is_none()
    }

    pub(crate) fn build(&self, snapshot: &Snapshot) -> Result<ClientConfig, HandshakeError> {
        let time = Arc::new(TimeSource(self.authorizer.clock().clone()));
        let verifier = self.custom_verifier.clone();
        let verifier = verifier.unwrap_or_else(|| server_verifier(self.authorizer.clone()));
        let builder = ClientConfig::builder_with_details(provider(), time)
            .with_protocol_versions(self.options.versions.supported())
            .map_err(HandshakeError::tls)?
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        let mut config = match snapshot.identity() {
            Some(identity) => {
                let trusted = snapshot.bundle().trusted_roots();
                let now = (self.authorizer.clock())();
                let identity = match self.options.issuers {
                    // A restored manager may know only a former root.
                    Issuers::AnyBelowRoot => identity.below(&trusted.without_company()),
                    _ => identity.clone(),
                };
                let roots = trusted.for_joiners(identity.leaf(), now).filter(|_| self.options.send_roots);
                let certified = identity.certified(roots, now);
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certified)))
            }
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = self.options.alpn.clone();
        config.resumption = Resumption::in_memory_sessions(SESSIONS_MAX);
        // Extended master secret (RFC 7627): without it, the secrets and sessions of TLS 1.2 are not bound to
        // one handshake.
        config.require_ems = true;
        config.enable_sni = matches!(self.authorizer.view().accept.server_name(), Some(San::Dns(_)));
        Ok(config)
    }
}

/// rustls keeps at most eight tickets for each server.
const SESSIONS_MAX: usize = 8;

/// Returns a placeholder for the server name that rustls requires. The name is neither sent nor checked.
pub(crate) fn placeholder_name() -> ServerName<'static> {
    ServerName::try_from("peer.invalid").expect("a DNS name")
}
