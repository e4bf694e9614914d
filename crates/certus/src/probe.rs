//! Fetches the certificate chain of a TLS server, and what it requests from clients. Nothing received is
//! trusted.

mod danger;
mod plain;
mod starttls;
mod target;

use std::sync::Arc;
use std::time::Duration;

use certus_node::programs::{CheckSpec, Probe};
use certus_pki::inspect::Details;
use certus_pki::{Diagnostic, Explain, UnixTime, defaults, error_code};
use certus_runtime::net::lookup_timeout;
use clap::ValueEnum;
use parking_lot::Mutex;
use rustls::client::ResolvesClientCert;
use rustls::pki_types::ServerName;
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, SignatureScheme};
use tokio_rustls::TlsConnector;

use crate::args::Starttls;
use plain::{FirstBytes, RecordingStream};
use starttls::StarttlsError;

pub(crate) use target::{Target, has_certificate_extension, with_https_port};

/// Limit of the authority names that are shown.
const HINTS_MAX: usize = 100;

/// Time limit of the TCP connection.
const CONNECT_WITHIN: Duration = Duration::from_secs(5);

/// What a server sent in its handshake.
pub(crate) struct ServerInfo {
    /// The chain, leaf first.
    pub(crate) chain: Vec<Details>,
    /// The errors of certificates that cannot be parsed.
    pub(crate) unreadable: Vec<Diagnostic>,
    /// `TLS 1.3`.
    pub(crate) version: String,
    /// The name of the cipher suite.
    pub(crate) suite: String,
    /// The CA names in the server's CertificateRequest; `None` if the server requests no certificate.
    pub(crate) client_authorities: Option<Vec<String>>,
}

/// Connects to a server, completes the handshake and disconnects. Sends no certificate and no application
/// data except for STARTTLS.
pub(crate) async fn fetch(target: &Target) -> Result<ServerInfo, Diagnostic> {
    fetch_with(target, verifier()).await
}

/// Returns the function that connects for `check` of an entry in `certificates`.
pub(crate) fn for_checks() -> Probe {
    Arc::new(|check: CheckSpec| Box::pin(presented(check)))
}

/// Returns a server's chain.
async fn presented(check: CheckSpec) -> Result<Vec<Vec<u8>>, Diagnostic> {
    let starttls = check.starttls.and_then(|word| Starttls::from_str(word, false).ok());
    let target = Target { address: check.address, server_name: check.server_name, starttls, ca_bundle: None };
    match presented_to(&target, Arc::new(danger::AcceptAnyServer::for_key(check.key_type))).await {
        // The server has no key of that type, for example because it has not read the new files.
        Err(why) if why.code == error_code::HANDSHAKE_FAILED => presented_to(&target, verifier()).await,
        result => result,
    }
}

async fn presented_to(
    target: &Target,
    verifier: Arc<danger::AcceptAnyServer>,
) -> Result<Vec<Vec<u8>>, Diagnostic> {
    let fetched = fetch_with(target, verifier.clone()).await;
    // With TLS 1.2, a server that demands a client certificate ends the handshake after it has sent its own.
    verifier.presented.get().cloned().ok_or_else(|| {
        let none =
            || Diagnostic::new(error_code::NO_CERTIFICATE, format!("{} sent no certificate", target.address));
        fetched.err().unwrap_or_else(none)
    })
}

fn verifier() -> Arc<danger::AcceptAnyServer> {
    Arc::new(danger::AcceptAnyServer::new(&rustls::crypto::aws_lc_rs::default_provider()))
}

async fn fetch_with(
    target: &Target,
    verifier: Arc<danger::AcceptAnyServer>,
) -> Result<ServerInfo, Diagnostic> {
    let limit = Duration::from_secs(defaults::HANDSHAKE_TIMEOUT.secs().into());
    match lookup_timeout::timeout(limit, handshake(target, verifier)).await {
        Ok(fetched) => fetched,
        Err(_) => {
            let address = &target.address;
            let diagnostic =
                Diagnostic::new(error_code::HANDSHAKE_TIMEOUT, format!("{address} did not answer in time"));
            Err(with_hint(diagnostic.fact("waited", defaults::HANDSHAKE_TIMEOUT), target, None))
        }
    }
}

async fn handshake(
    target: &Target,
    verifier: Arc<danger::AcceptAnyServer>,
) -> Result<ServerInfo, Diagnostic> {
    let address = target.address.as_str();
    let unreachable = |error: std::io::Error| {
        Diagnostic::new(error_code::PEER_UNREACHABLE, format!("cannot connect to {address}"))
            .fact("the system says", error)
    };
    let mut stream =
        certus_runtime::net::connect::connect(address, CONNECT_WITHIN).await.map_err(unreachable)?;
    let request = Arc::new(CertificateRequest::default());
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let failed = |error: &dyn std::fmt::Display| {
        Diagnostic::new(error_code::HANDSHAKE_FAILED, format!("the TLS handshake with {address} failed"))
            .fact("reason", error)
    };
    if let Some(protocol) = target.starttls {
        starttls::request_tls(&mut stream, protocol).await.map_err(|error| match error {
            StarttlsError::Broken(error) => failed(&error),
            StarttlsError::Refused(said) => {
                Diagnostic::new(error_code::HANDSHAKE_FAILED, format!("{address} does not accept STARTTLS"))
                    .fact("it says", said)
            }
        })?;
    }
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| failed(&error))?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_client_cert_resolver(Arc::clone(&request) as Arc<dyn ResolvesClientCert>);
    let name = ServerName::try_from(target.server_name.clone()).map_err(|error| failed(&error))?;
    let first = FirstBytes::default();
    let stream = RecordingStream { stream, first: first.clone() };
    let stream =
        TlsConnector::from(Arc::new(config)).connect(name, stream).await.map_err(|error| {
            match first.plain_text() {
                Some((said, protocol)) => {
                    let diagnostic = Diagnostic::new(
                        error_code::HANDSHAKE_FAILED,
                        format!("{address} does not speak TLS on this port"),
                    );
                    with_hint(diagnostic.fact("it says", said), target, protocol)
                }
                None => with_hint(failed(&error), target, None),
            }
        })?;
    let (_, connection) = stream.get_ref();
    let mut chain = Vec::new();
    let mut unreadable = Vec::new();
    for der in connection.peer_certificates().unwrap_or_default() {
        match Details::read(der) {
            Ok(details) => chain.push(details),
            Err(error) => unreadable.push(error.explain().fact("server", address)),
        }
    }
    let version = match connection.protocol_version() {
        Some(rustls::ProtocolVersion::TLSv1_3) => "TLS 1.3".to_owned(),
        Some(rustls::ProtocolVersion::TLSv1_2) => "TLS 1.2".to_owned(),
        other => format!("{other:?}"),
    };
    let suite = connection.negotiated_cipher_suite();
    Ok(ServerInfo {
        chain,
        unreadable,
        version,
        suite: suite.map_or_else(String::new, |suite| format!("{:?}", suite.suite())),
        client_authorities: request.0.lock().take(),
    })
}

/// Adds a hint about --starttls, if the protocol is known from the server's greeting or from the port.
fn with_hint(diagnostic: Diagnostic, target: &Target, protocol: Option<Starttls>) -> Diagnostic {
    let port = target.address.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
    let of_port = || match port {
        // Mail submission, RFC 6409.
        Some(587) => Some(Starttls::Smtp),
        port => Starttls::value_variants().iter().copied().find(|protocol| Some(protocol.port()) == port),
    };
    let protocol = protocol.or_else(of_port).filter(|_| target.starttls.is_none());
    let name = protocol.and_then(|protocol| protocol.to_possible_value());
    match name {
        Some(name) => diagnostic.hint(format!("add --starttls {}", name.get_name())),
        None => diagnostic,
    }
}

/// Records the authorities in the server's certificate request, and sends no certificate.
#[derive(Debug, Default)]
struct CertificateRequest(Mutex<Option<Vec<String>>>);

impl ResolvesClientCert for CertificateRequest {
    fn resolve(&self, hints: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let names = hints.iter().take(HINTS_MAX).map(|der| {
            certus_pki::Subject::from_der(der)
                .map_or_else(|_| "an invalid name".to_owned(), |s| s.to_string())
        });
        *self.0.lock() = Some(names.collect());
        None
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// Returns when the chain becomes invalid: the earliest expiry in it.
pub(crate) fn earliest_expiry(chain: &[Details]) -> Option<UnixTime> {
    chain.iter().filter_map(|certificate| certificate.not_after).min()
}
