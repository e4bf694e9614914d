//! Configurations for programs that perform handshakes with rustls themselves, such as HTTP clients.
//!
//! Every handshake shows the newest certificate, and verifies the peer by the newest trust and policy. No
//! session is resumed, because a resumed handshake does not verify certificates. Connections are not
//! registered: after the handshake nothing closes them when trust changes.

use std::fmt;
use std::sync::Arc;

use certus_pki::{AcceptPolicy, Allow, Caller, Rejection, San, VerifiedPeer};
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, Error, ServerConfig, SignatureScheme};
use rustls_pki_types::ServerName;

use crate::error::HandshakeError;
use crate::handshake::client::Client;
use crate::handshake::server::Server;
use crate::peer_check::authorize::PeerAuthorizer;
use crate::peer_check::verifier::{ServerVerifier, to_tls_error};

/// The way in which the program of a [`client_config`] identifies a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerIdentity {
    /// By the host that it connects to, which the certificate must name (RFC 9525), and the accept policy.
    HostName,
    /// By the accept policy alone, whatever the host. No host name is sent (SNI).
    Policy,
}

/// Receives the outcome of each check of a peer: the name of the server, or an empty text for a client, and
/// the peer or the reason of its rejection.
type Report = Arc<dyn Fn(&str, Result<&VerifiedPeer, &Rejection>) + Send + Sync>;

/// Creates a rustls configuration with the credentials and the accept policy of `client`, also after they
/// change.
///
/// The configuration enforces what [`Client::connect`] does in a handshake: chain, validity, revocations and
/// policy. It cannot close live connections. `report` is called in each handshake, and lives as long as the
/// configuration.
///
/// # Errors
/// rustls does not accept the configuration.
pub fn client_config(
    client: &Client,
    server: ServerIdentity,
    report: impl Fn(&str, Result<&VerifiedPeer, &Rejection>) + Send + Sync + 'static,
) -> Result<ClientConfig, HandshakeError> {
    let (authorizer, report): (_, Report) = (client.authorizer().clone(), Arc::new(report));
    let mut config = client.build(&authorizer.view().snapshot)?;
    config.client_auth_cert_resolver = Arc::new(CurrentIdentity::new(&authorizer, &report));
    config.resumption = Resumption::disabled();
    config.enable_sni = server == ServerIdentity::HostName;
    if client.verifies_servers() {
        let verifier = ServerVerifier::new(move |chain: &[&[u8]], host: &ServerName<'_>| {
            let host_name = host.to_str();
            let named = (server == ServerIdentity::HostName).then_some(&*host_name);
            verify(&authorizer, chain, named, |outcome| report(&host_name, outcome))
        });
        config.dangerous().set_certificate_verifier(verifier);
    }
    Ok(config)
}

/// Creates a rustls configuration with the credentials and the accept policy of `server`, also after they
/// change.
///
/// The configuration enforces what [`Server::accept`] does in a handshake: chain, validity, revocations and
/// policy. It cannot close live connections. `report` is called for each client that shows a certificate, and
/// lives as long as the configuration.
///
/// # Errors
/// The server has no identity, or rustls does not accept the configuration.
pub fn server_config(
    server: &Server,
    report: impl Fn(&str, Result<&VerifiedPeer, &Rejection>) + Send + Sync + 'static,
) -> Result<ServerConfig, HandshakeError> {
    let (authorizer, report): (_, Report) = (server.authorizer().clone(), Arc::new(report));
    let resolver = CurrentIdentity::new(&authorizer, &report);
    let verify_client = move |authorizer: &PeerAuthorizer, chain: &[&[u8]]| {
        verify(authorizer, chain, None, |outcome| report("", outcome))
    };
    // This configuration is built once, so named CAs would become outdated.
    let mut config = server.build(&authorizer.view().snapshot, Vec::new(), Box::new(verify_client))?;
    config.cert_resolver = Arc::new(resolver);
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

/// Verifies a chain by the newest trust and policy, and the host name if there is one.
fn verify(
    authorizer: &PeerAuthorizer,
    chain: &[&[u8]],
    host: Option<&str>,
    report: impl FnOnce(Result<&VerifiedPeer, &Rejection>),
) -> Result<(), Error> {
    let verified = authorizer.authorize(&authorizer.view(), chain);
    let outcome = verified.and_then(|peer| {
        host.map_or(Ok(()), |host| check_host(&peer, host))?;
        Ok(peer)
    });
    report(outcome.as_ref());
    outcome.map(drop).map_err(|rejection| to_tls_error(&rejection))
}

fn check_host(peer: &VerifiedPeer, host: &str) -> Result<(), Rejection> {
    let Ok(name) = host.parse::<San>() else {
        return Err(Rejection::WrongName { expected: host.to_owned(), came: Vec::new() });
    };
    AcceptPolicy::new(Allow::Anyone).named(name).check_caller(&Caller::named(peer))
}

/// A certificate resolver that provides the newest certificate to each handshake.
struct CurrentIdentity {
    authorizer: Arc<PeerAuthorizer>,
    /// Kept for its captures: they may keep the credentials up to date.
    _report: Report,
}

impl CurrentIdentity {
    fn new(authorizer: &Arc<PeerAuthorizer>, report: &Report) -> CurrentIdentity {
        CurrentIdentity { authorizer: authorizer.clone(), _report: report.clone() }
    }

    fn certified(&self) -> Option<Arc<CertifiedKey>> {
        let view = self.authorizer.view();
        let now = (self.authorizer.clock())();
        view.snapshot.identity().map(|identity| identity.certified(std::iter::empty(), now))
    }
}

impl ResolvesClientCert for CurrentIdentity {
    fn resolve(&self, _issuers: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.certified()
    }

    fn has_certs(&self) -> bool {
        self.authorizer.view().snapshot.identity().is_some()
    }
}

impl ResolvesServerCert for CurrentIdentity {
    /// Returns our certificate, or `None` to fail the handshake. `None` also rejects clients that are not
    /// asked for a certificate, if the policy does not accept them.
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.authorizer.accepts_unasked_peers(&self.authorizer.view()).then(|| self.certified()).flatten()
    }
}

impl fmt::Debug for CurrentIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CurrentIdentity")
    }
}
