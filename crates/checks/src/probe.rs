//! Fetches the certificate chain of a TLS server, and what it requests from clients. Nothing received is
//! trusted.

mod danger;
mod legacy;
mod p521;
mod plain;
mod starttls;
mod target;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use certus_cli::args::Starttls;
use certus_node::programs::{CheckSpec, Probe};
use certus_pki::inspect::Details;
use certus_pki::{Diagnostic, Explain, UnixTime, defaults, error_code};
use certus_runtime::net::lookup_timeout;
use clap::ValueEnum;
use parking_lot::Mutex;
use rustls::client::ResolvesClientCert;
use rustls::pki_types::ServerName;
use rustls::sign::CertifiedKey;
use rustls::{CipherSuite, ClientConfig, ProtocolVersion, SignatureScheme};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use plain::{FirstBytes, RecordingStream};
use starttls::StarttlsError;

pub use target::{Target, has_certificate_extension, with_https_port};

/// Limit of the authority names that are shown.
const HINTS_MAX: usize = 100;

/// Time limit of the TCP connection.
const CONNECT_WITHIN: Duration = Duration::from_secs(5);

/// Time limit of the second attempt, which old servers need.
const LEGACY_WITHIN: Duration = Duration::from_secs(5);

/// Limit of the addresses of one name that are asked.
const ADDRESSES_MAX: usize = 32;

/// What a server sent in its handshake, unparsed.
#[derive(Default)]
struct Answer {
    chain: Vec<Vec<u8>>,
    version: Option<ProtocolVersion>,
    suite: Option<CipherSuite>,
    /// The CA names in its CertificateRequest.
    authorities: Option<Vec<Vec<u8>>>,
}

/// What a server sent in its handshake.
pub struct ServerInfo {
    /// The chain, leaf first.
    pub chain: Vec<Details>,
    /// The errors of certificates that cannot be parsed.
    pub unreadable: Vec<Diagnostic>,
    /// `TLS 1.3`.
    pub version: String,
    /// The name of the cipher suite.
    pub suite: String,
    /// The CA names in the server's CertificateRequest; `None` if the server requests no certificate.
    pub client_authorities: Option<Vec<String>>,
}

/// Connects to a server, reads its certificates and disconnects. Sends no certificate and no application
/// data except for STARTTLS.
pub async fn fetch(target: &Target) -> Result<ServerInfo, Diagnostic> {
    ask(target, None, verifier()).await.map(|answer| answer.parse(&target.address))
}

/// Asks each address of a server's name, and returns each different result with the place to name. A family of addresses
/// of which none is reachable does not count, because many machines have only one.
pub async fn fetch_each(target: &Target) -> Vec<(String, Result<ServerInfo, Diagnostic>)> {
    let addresses = certus_runtime::net::resolve::resolve(&target.address).await;
    let addresses = match addresses {
        Ok(addresses) => addresses.into_iter().take(ADDRESSES_MAX),
        Err(error) => return vec![(target.address.clone(), Err(unreachable(&target.address, &error)))],
    };
    let asked = addresses.map(async |address| (address, ask(target, Some(address), verifier()).await));
    let mut all = futures_util::future::join_all(asked).await;
    let is_reached = |answer: &Result<_, Diagnostic>| {
        !answer.as_ref().is_err_and(|why| why.code == error_code::PEER_UNREACHABLE)
    };
    let families = Vec::from_iter(
        all.iter().filter(|(_, answer)| is_reached(answer)).map(|(address, _)| address.is_ipv4()),
    );
    all.retain(|(address, _)| families.is_empty() || families.contains(&address.is_ipv4()));
    let mut groups: Vec<(Vec<String>, Result<Answer, Diagnostic>)> = Vec::new();
    for (address, answer) in all {
        let sent = |answer: &Result<Answer, Diagnostic>| {
            answer.as_ref().map(|one| one.chain.clone()).map_err(|why| why.code)
        };
        match groups.iter_mut().find(|(_, other)| sent(other) == sent(&answer)) {
            Some((addresses, _)) => addresses.push(address.ip().to_string()),
            None => groups.push((vec![address.ip().to_string()], answer)),
        }
    }
    let differ = groups.len() > 1;
    let parse = |(addresses, answer): (Vec<String>, Result<Answer, Diagnostic>)| {
        let at = if differ { format!(" at {}", addresses.join(", ")) } else { String::new() };
        let place = format!("{}{at}", target.address);
        let parsed = answer.map(|answer| answer.parse(&place));
        (place, parsed)
    };
    groups.into_iter().map(parse).collect()
}

/// Returns the function that connects for `check` of an entry in `certificates`.
pub fn for_checks() -> Probe {
    Arc::new(|check: CheckSpec| Box::pin(presented(check)))
}

/// Returns a server's chain.
async fn presented(check: CheckSpec) -> Result<Vec<Vec<u8>>, Diagnostic> {
    let starttls = check.starttls.and_then(|word| Starttls::from_str(word, false).ok());
    let target = Target { address: check.address, server_name: check.server_name, starttls, ca_bundle: None };
    let verifier_for_key = Arc::new(danger::AcceptAnyServer::for_key(check.key_type));
    match ask(&target, None, verifier_for_key).await {
        // The server has no key of that type, for example because it has not read the new files.
        Err(why) if why.code == error_code::HANDSHAKE_FAILED => ask(&target, None, verifier()).await,
        result => result,
    }
    .map(|answer| answer.chain)
}

fn verifier() -> Arc<danger::AcceptAnyServer> {
    Arc::new(danger::AcceptAnyServer::new(&rustls::crypto::aws_lc_rs::default_provider()))
}

/// Returns the answer of a server, at `address` if one is given. It has at least one certificate.
async fn ask(
    target: &Target,
    address: Option<SocketAddr>,
    verifier: Arc<danger::AcceptAnyServer>,
) -> Result<Answer, Diagnostic> {
    let limit = Duration::from_secs(defaults::HANDSHAKE_TIMEOUT.secs().into());
    let modern = async { handshake(target, connect(target, address).await?, verifier.clone()).await };
    let why = match lookup_timeout::timeout(limit, modern).await {
        Ok(Ok(answer)) => return Ok(answer),
        Ok(Err(why)) if why.code == error_code::PEER_UNREACHABLE => return Err(why),
        Ok(Err(why)) => why,
        Err(_) => {
            let why = Diagnostic::new(
                error_code::HANDSHAKE_TIMEOUT,
                format!("{} did not answer in time", target.address),
            );
            with_hint(why.fact("waited", defaults::HANDSHAKE_TIMEOUT), target, None)
        }
    };
    // For example, a server that demands a client certificate with TLS 1.2 ends the handshake after it has sent its own.
    let presented =
        verifier.presented.get().map(|chain| Answer { chain: chain.clone(), ..Answer::default() });
    let name = Some(target.server_name.as_str()).filter(|name| name.parse::<std::net::IpAddr>().is_err());
    let legacy = async |oldest| legacy::ask(connect(target, address).await.ok()?, name, oldest).await;
    let legacy = async {
        match legacy(false).await {
            None => legacy(true).await.filter(|answer| {
                matches!(answer.version, Some(ProtocolVersion::TLSv1_0 | ProtocolVersion::SSLv3))
            }),
            answer => answer,
        }
    };
    let legacy = tokio::time::timeout(LEGACY_WITHIN, legacy).await.ok().flatten();
    // A server with several certificates may have chosen another for the second attempt.
    legacy
        .filter(|legacy| presented.as_ref().is_none_or(|first| first.chain == legacy.chain))
        .or(presented)
        .ok_or(why)
}

/// Returns a connection on which the handshake can begin.
async fn connect(target: &Target, at: Option<SocketAddr>) -> Result<TcpStream, Diagnostic> {
    let address = &target.address;
    let stream = certus_runtime::net::connect::connect(
        &at.map_or_else(|| address.clone(), |at| at.to_string()),
        CONNECT_WITHIN,
    )
    .await;
    let mut stream = stream.map_err(|error| unreachable(address, &error))?;
    if let Some(protocol) = target.starttls {
        starttls::request_tls(&mut stream, protocol).await.map_err(|error| match error {
            StarttlsError::Broken(error) => failed(address, &error),
            StarttlsError::Refused(said) => {
                Diagnostic::new(error_code::HANDSHAKE_FAILED, format!("{address} does not accept STARTTLS"))
                    .fact("it says", said)
            }
        })?;
    }
    Ok(stream)
}

fn unreachable(address: &str, error: &std::io::Error) -> Diagnostic {
    Diagnostic::new(error_code::PEER_UNREACHABLE, format!("cannot connect to {address}"))
        .fact("the system says", error)
}

fn failed(address: &str, error: &dyn std::fmt::Display) -> Diagnostic {
    Diagnostic::new(error_code::HANDSHAKE_FAILED, format!("the TLS handshake with {address} failed"))
        .fact("reason", error)
}

async fn handshake(
    target: &Target,
    stream: TcpStream,
    verifier: Arc<danger::AcceptAnyServer>,
) -> Result<Answer, Diagnostic> {
    let address = target.address.as_str();
    let request = Arc::new(CertificateRequest::default());
    let mut provider = rustls::crypto::aws_lc_rs::default_provider();
    provider.kx_groups.push(&p521::P521);
    let failed = |error: &dyn std::fmt::Display| failed(address, error);
    let config = ClientConfig::builder_with_provider(Arc::new(provider))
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
    Ok(Answer {
        chain: connection.peer_certificates().unwrap_or_default().iter().map(|der| der.to_vec()).collect(),
        version: connection.protocol_version(),
        suite: connection.negotiated_cipher_suite().map(|suite| suite.suite()),
        authorities: request.0.lock().take(),
    })
}

impl Answer {
    fn parse(self, place: &str) -> ServerInfo {
        let (mut chain, mut unreadable) = (Vec::new(), Vec::new());
        for der in &self.chain {
            match Details::read(der) {
                Ok(details) => chain.push(details),
                Err(error) => unreadable.push(error.explain().fact("server", place)),
            }
        }
        let version = match self.version {
            Some(ProtocolVersion::TLSv1_3) => "TLS 1.3",
            Some(ProtocolVersion::TLSv1_2) => "TLS 1.2",
            Some(ProtocolVersion::TLSv1_1) => "TLS 1.1",
            Some(ProtocolVersion::TLSv1_0) => "TLS 1.0",
            Some(ProtocolVersion::SSLv3) => "SSL 3.0",
            _ => "TLS",
        };
        let name = |der: &Vec<u8>| {
            certus_pki::Subject::from_der(der)
                .map_or_else(|_| "an invalid name".to_owned(), |name| name.to_string())
        };
        ServerInfo {
            chain,
            unreadable,
            version: version.to_owned(),
            suite: match self.suite {
                Some(suite) => suite
                    .as_str()
                    .map_or_else(|| format!("cipher suite {:#06x}", u16::from(suite)), str::to_owned),
                None => "the handshake did not end".to_owned(),
            },
            client_authorities: self
                .authorities
                .map(|names| names.iter().take(HINTS_MAX).map(name).collect()),
        }
    }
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
struct CertificateRequest(Mutex<Option<Vec<Vec<u8>>>>);

impl ResolvesClientCert for CertificateRequest {
    fn resolve(&self, hints: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        *self.0.lock() = Some(hints.iter().map(|der| der.to_vec()).collect());
        None
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// Returns when the chain becomes invalid: the earliest expiry in it.
pub fn earliest_expiry(chain: &[Details]) -> Option<UnixTime> {
    chain.iter().filter_map(|certificate| certificate.not_after).min()
}
