//! Answers kubelet's probes and hooks of a service that listens on loopback, which kubelet cannot reach.
//!
//! The port has no TLS, and not every network enforces the NetworkPolicy that closes it. So it passes on only the listed requests, and returns only their status.

mod grpc;
mod web;

use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::response::{IntoResponse, Response};
use certus_pki::{Diagnostic, error_code};
use certus_runtime::net::http1;
use http::uri::PathAndQuery;
use http::{HeaderMap, StatusCode, Uri};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::{CancellationToken, DropGuard};

/// The port of the probes.
pub const PORT: u16 = 7446;
/// A hook may take as long as the grace period. Kubelet ends a probe earlier, by closing its connection.
const TIMEOUT: Duration = Duration::from_secs(3600);
const LOOPBACK: Ipv4Addr = Ipv4Addr::LOCALHOST;
/// The characters that are encoded in the name of a gRPC service.
const IN_SERVICE: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'_');

/// A probe or hook: `8080`, `8080/healthz`, `https:8443/healthz` or `grpc:9000/SERVICE`. Kubelet asks for `/` and this text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Probe {
    pub(crate) port: u16,
    action: Action,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Action {
    Connect,
    Get {
        path: PathAndQuery,
        has_tls: bool,
    },
    /// The gRPC health check of this service.
    Health(String),
}

impl FromStr for Probe {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Probe, &'static str> {
        let (start, path) = text.split_at(text.find('/').unwrap_or(text.len()));
        let (protocol, port) = start.split_once(':').unwrap_or(("http", start));
        let read = || {
            let port = port.parse().ok().filter(|port| ![0, PORT].contains(port))?;
            match (protocol, path.strip_prefix('/')) {
                ("http", None) => Some(Probe::tcp(port)),
                ("http" | "https", Some(_)) => {
                    Some(Probe::http(port, path.parse().ok()?, protocol == "https"))
                }
                ("grpc", service) => Some(Probe::grpc(
                    port,
                    &percent_decode_str(service.unwrap_or_default()).decode_utf8().ok()?,
                )),
                _ => None,
            }
        };
        read().ok_or("expected PORT, PORT/PATH, https:PORT/PATH or grpc:PORT[/SERVICE]")
    }
}

impl fmt::Display for Probe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let port = self.port;
        match &self.action {
            Action::Connect => write!(f, "{port}"),
            Action::Get { path, has_tls } => {
                write!(f, "{}{port}{path}", if *has_tls { "https:" } else { "" })
            }
            Action::Health(service) => write!(f, "grpc:{port}/{}", utf8_percent_encode(service, IN_SERVICE)),
        }
    }
}

/// Answers the probes until the result is dropped. Opens no port if there is none.
///
/// # Errors
/// The port is taken.
pub async fn serve(probes: &[Probe]) -> Result<DropGuard, Diagnostic> {
    let stop = CancellationToken::new();
    if !probes.is_empty() {
        let listener = match TcpListener::bind(("::", PORT)).await {
            Err(error) if error.kind() != std::io::ErrorKind::AddrInUse => {
                TcpListener::bind(("0.0.0.0", PORT)).await
            }
            bound => bound,
        };
        let listener = listener.map_err(|error| {
            Diagnostic::new(error_code::CONFIGURATION, format!("cannot listen for probes at port {PORT}"))
                .fact("the system says", error)
        })?;
        let probes: Arc<[Probe]> = probes.into();
        let answer = async move |uri: Uri, headers: HeaderMap| {
            let asked =
                uri.path_and_query().and_then(|text| text.as_str().strip_prefix('/')?.parse::<Probe>().ok());
            let Some(probe) = asked.filter(|asked| probes.contains(asked)) else {
                return StatusCode::NOT_FOUND.into_response();
            };
            tokio::time::timeout(TIMEOUT, probe.ask(headers, &probes))
                .await
                .ok()
                .flatten()
                .unwrap_or_else(|| StatusCode::BAD_GATEWAY.into_response())
        };
        tokio::spawn(http1::serve(
            listener,
            Router::new().fallback(axum::routing::get(answer)),
            stop.clone(),
        ));
    }
    Ok(stop.drop_guard())
}

impl Probe {
    pub(crate) fn tcp(port: u16) -> Probe {
        Probe { port, action: Action::Connect }
    }

    pub(crate) fn http(port: u16, path: PathAndQuery, has_tls: bool) -> Probe {
        Probe { port, action: Action::Get { path, has_tls } }
    }

    pub(crate) fn grpc(port: u16, service: &str) -> Probe {
        Probe { port, action: Action::Health(service.to_owned()) }
    }

    /// Returns the field of a pod's probe for this action, unless that is `httpGet`.
    pub(crate) fn replaced_field(&self) -> Option<&'static str> {
        match self.action {
            Action::Connect => Some("tcpSocket"),
            Action::Get { .. } => None,
            Action::Health(_) => Some("grpc"),
        }
    }

    /// Returns the answer to kubelet, or `None` if the application gives none.
    async fn ask(self, headers: HeaderMap, listed: &[Probe]) -> Option<Response> {
        match self.action {
            Action::Connect => {
                TcpStream::connect((LOOPBACK, self.port)).await.ok().map(|_| StatusCode::OK.into_response())
            }
            Action::Get { path, has_tls } => web::get(self.port, path, has_tls, headers, listed).await,
            Action::Health(service) => grpc::check(self.port, service).await.map(IntoResponse::into_response),
        }
    }
}
