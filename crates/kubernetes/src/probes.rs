//! Answers kubelet's probes of a service that listens on loopback, which kubelet cannot reach.
//!
//! The port is open without TLS. So it passes on only the listed requests, and returns only their status.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use bytes::Bytes;
use certus_pki::{Diagnostic, error_code};
use certus_runtime::net::http1;
use http::header::{CONTENT_LENGTH, TRANSFER_ENCODING, UPGRADE};
use http::uri::PathAndQuery;
use http::{HeaderMap, Request, StatusCode, Uri};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::{CancellationToken, DropGuard};

/// The port of the probes.
pub const PORT: u16 = 7446;
/// Longer than the `timeoutSeconds` of any usual probe.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A probe: `8080` connects to that port, and `8080/healthz` requests that path. Kubelet asks for `/` and this text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Probe {
    pub(crate) port: u16,
    pub(crate) path: Option<PathAndQuery>,
}

impl FromStr for Probe {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Probe, &'static str> {
        const FORM: &str = "expected PORT or PORT/PATH, as 8080/healthz";
        let (port, path) = text.split_at(text.find('/').unwrap_or(text.len()));
        let path = (!path.is_empty()).then(|| path.parse()).transpose().map_err(|_| FORM)?;
        Ok(Probe { port: port.parse().ok().filter(|port| ![0, PORT].contains(port)).ok_or(FORM)?, path })
    }
}

impl fmt::Display for Probe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.port, self.path.as_ref().map_or("", PathAndQuery::as_str))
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
            let asked = uri.path_and_query().and_then(|text| text.as_str().strip_prefix('/')?.parse().ok());
            let Some(probe) = asked.filter(|asked| probes.contains(asked)) else {
                return StatusCode::NOT_FOUND;
            };
            tokio::time::timeout(TIMEOUT, ask(probe, headers))
                .await
                .ok()
                .flatten()
                .unwrap_or(StatusCode::BAD_GATEWAY)
        };
        tokio::spawn(http1::serve(
            listener,
            Router::new().fallback(axum::routing::get(answer)),
            stop.clone(),
        ));
    }
    Ok(stop.drop_guard())
}

async fn ask(probe: Probe, mut headers: HeaderMap) -> Option<StatusCode> {
    let tcp = TcpStream::connect(("127.0.0.1", probe.port)).await.ok()?;
    let Some(path) = probe.path else { return Some(StatusCode::OK) };
    let mut request = Request::get(Uri::from(path)).body(Bytes::new()).ok()?;
    [CONTENT_LENGTH, TRANSFER_ENCODING, UPGRADE].into_iter().for_each(|name| drop(headers.remove(name)));
    *request.headers_mut() = headers;
    let status = http1::send(Box::new(tcp), request).await.ok()?.status();
    // Kubelet takes a redirect for a success, and would follow it to this port.
    Some(if status.is_redirection() { StatusCode::OK } else { status })
}
