//! The admin interface: health, readiness and metrics over HTTP, on a Unix socket and on TCP ports.
//!
//! The socket also shows connections and starts renewals. Managers add routes of their own.

use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

mod acme;
mod connections;
mod drain;
mod ports;
mod reload;
mod renew;
mod scrape;
mod shadow;
mod ssh;

use axum::Router;
use axum::body::Bytes;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use certus_os::system::SocketPath;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::error_code;
use certus_runtime::boxed;
use certus_runtime::net::http1;
use certus_runtime::net::listen::listen_hint;
use certus_runtime::net::listen::sockets::Inherited;
use http_body_util::{BodyExt, Limited};
use prometheus_client::registry::Registry;
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

pub(crate) use acme::acme;
pub use connections::{Seen, seen};
pub(crate) use drain::drain;
pub use ports::AdminPorts;
#[doc(hidden)]
pub use ports::OpenPorts;
pub(crate) use reload::reload;
#[doc(hidden)]
pub use reload::{ReloadRequests, ReloadResult};
pub use renew::renewal_answer;
pub(crate) use renew::{renew, request_renewal};
#[doc(hidden)]
pub use scrape::MetricsTls;
pub(crate) use scrape::Scraper;
pub(crate) use shadow::candidate;
pub use shadow::candidate_of;
pub(crate) use ssh::SshRoute;

/// The data of the admin interface.
#[derive(Clone)]
pub struct Admin {
    /// The reasons why the process is not ready. Empty if it is. Diagnostics for a full disk, an unresolved
    /// address, a port that cannot be opened, a refused reload, a revocation list, or a missing certificate of an ACME CA or
    /// Vault are warnings and do not affect readiness.
    pub reasons: Arc<dyn Fn() -> Vec<Diagnostic> + Send + Sync>,
    /// The metrics, including [`crate::Metrics`].
    pub metrics: Arc<Registry>,
    /// Updates the metrics that are computed on demand. Called before each export.
    pub refresh: Arc<dyn Fn() + Send + Sync>,
}

/// Returns the routes `GET /health`, `/ready` and `/metrics`.
pub fn router(admin: Admin) -> Router {
    let ready = admin.clone();
    Router::new()
        .route("/health", get(|| async { "ok\n" }))
        .route("/ready", get(move || async move { readiness(&(ready.reasons)()) }))
        .route("/metrics", get(move || async move { metrics_text(&admin) }))
}

/// Serves `router` on a Unix socket of mode 0600 until `stop`, then removes the socket.
///
/// # Errors
/// Another process answers on the socket, or it cannot be created.
#[boxed]
pub async fn serve_unix(
    path: &Path,
    router: Router,
    stop: CancellationToken,
) -> Result<JoinHandle<()>, AdminError> {
    if connect(path).await.is_ok() {
        let error = io::Error::new(io::ErrorKind::AddrInUse, "another process answers on it");
        return Err(AdminError::at(path, error));
    }
    replace_unix(path, router, stop)
}

/// Serves like [`serve_unix`], in a directory whose lock this process holds. An existing socket is replaced.
pub(crate) fn replace_unix(
    path: &Path,
    router: Router,
    stop: CancellationToken,
) -> Result<JoinHandle<()>, AdminError> {
    let listener = bind(path).map_err(|error| AdminError::at(path, error))?;
    let ours = file_id(path);
    let path = path.to_owned();
    Ok(tokio::spawn(async move {
        http1::serve(listener, router, stop).await;
        // Draining may have taken long, and the next process may have created its socket already.
        if ours.is_some() && file_id(&path) == ours {
            let _ = std::fs::remove_file(&path);
        }
    }))
}

/// Serves health, readiness and metrics over TCP until `stop`, for collectors that cannot open a Unix socket.
/// Plaintext, so only loopback addresses are allowed. The number of connections is limited, unlike on the
/// Unix socket, which only the daemon's user can open.
///
/// # Errors
/// The address is not a loopback address, or cannot be bound.
#[boxed]
pub async fn serve_loopback(
    address: SocketAddr,
    admin: Admin,
    stop: CancellationToken,
) -> Result<JoinHandle<()>, AdminError> {
    serve_ports(AdminPorts::new(Some(address), false, None), admin, stop).await
}

/// Serves TCP ports until `stop`. Their connections are limited, as those of [`serve_loopback`].
///
/// # Errors
/// An address cannot be bound, or must be a loopback address.
#[boxed]
pub async fn serve_ports(
    ports: AdminPorts,
    admin: Admin,
    stop: CancellationToken,
) -> Result<JoinHandle<()>, AdminError> {
    Ok(ports.open(&Inherited::default()).await?.serve(&admin, &stop, &stop))
}

/// Identifies the file at `path`. The time is needed because inode numbers are reused.
fn file_id(path: &Path) -> Option<(u64, u64, SystemTime)> {
    let metadata = std::fs::symlink_metadata(path).ok()?;
    Some((metadata.dev(), metadata.ino(), metadata.modified().ok()?))
}

fn bind(path: &Path) -> io::Result<UnixListener> {
    // An existing socket was left by a crash, or belongs to a process that is stopping.
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    // Before its mode is set, the socket is protected by its directory of mode 0700.
    let short = SocketPath::of(path)?;
    let listener = UnixListener::bind(&short)?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600))?;
    Ok(listener)
}

/// Connects to the Unix socket at `path`, which may be longer than a socket address.
///
/// # Errors
/// No process listens there.
pub async fn connect(path: &Path) -> io::Result<UnixStream> {
    let path = SocketPath::of(path)?;
    UnixStream::connect(&path).await
}

/// Sends one `GET` request to the Unix socket at `path`.
///
/// # Errors
/// No valid HTTP response arrived in time.
#[boxed]
pub async fn get_from(path: &Path, route: &str) -> Result<(StatusCode, String), AdminError> {
    request(path, Method::GET, route, String::new()).await
}

/// Sends one `POST` of `body` to the Unix socket at `path`.
///
/// # Errors
/// No valid HTTP response arrived in time.
#[boxed]
pub async fn post(path: &Path, route: &str, body: String) -> Result<(StatusCode, String), AdminError> {
    request(path, Method::POST, route, body).await
}

/// The end of a streamed response.
#[derive(Debug)]
pub enum Streamed<E> {
    /// The response is complete.
    Whole,
    /// The process refused the request, with a text.
    Refused(StatusCode, String),
    /// `each` returned an error.
    Stopped(E),
    /// The response was interrupted.
    BrokeOff(io::Error),
}

/// Sends one `POST` of `body`. The response may have any length; `each` receives it in pieces.
///
/// # Errors
/// No response arrived in time.
pub async fn post_streamed<E>(
    path: &Path,
    route: &str,
    body: &[u8],
    mut each: impl FnMut(&[u8]) -> Result<(), E>,
) -> Result<Streamed<E>, AdminError> {
    let failed = |error| AdminError::at(path, error);
    let body = Bytes::copy_from_slice(body);
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, send(path, Method::POST, route, body)).await;
    let (head, mut body) =
        response.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())).map_err(failed)?.into_parts();
    if head.status != StatusCode::OK {
        let text = Limited::new(body, REFUSAL_BYTES_MAX).collect().await;
        let text = text.map(|text| text.to_bytes()).unwrap_or_default();
        return Ok(Streamed::Refused(head.status, String::from_utf8_lossy(&text).into_owned()));
    }
    loop {
        let piece = match tokio::time::timeout(PIECE_TIMEOUT, body.frame()).await {
            Err(_) => return Ok(Streamed::BrokeOff(io::ErrorKind::TimedOut.into())),
            Ok(None) => return Ok(Streamed::Whole),
            Ok(Some(Err(error))) => return Ok(Streamed::BrokeOff(io::Error::other(error))),
            Ok(Some(Ok(frame))) => frame,
        };
        if let Some(Err(stopped)) = piece.data_ref().map(|data| each(data)) {
            return Ok(Streamed::Stopped(stopped));
        }
    }
}

async fn request(
    path: &Path,
    method: Method,
    route: &str,
    body: String,
) -> Result<(StatusCode, String), AdminError> {
    let failed = |error| AdminError::at(path, error);
    let within = if method == Method::POST { POST_TIMEOUT } else { RESPONSE_TIMEOUT };
    let response = tokio::time::timeout(within, exchange(path, method, route, body)).await;
    response.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())).map_err(failed)
}

async fn exchange(
    path: &Path,
    method: Method,
    route: &str,
    body: String,
) -> io::Result<(StatusCode, String)> {
    let (head, body) = send(path, method, route, Bytes::from(body)).await?.into_parts();
    let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await.map_err(io::Error::other)?;
    let text = String::from_utf8(body.to_bytes().into()).map_err(io::Error::other)?;
    Ok((head.status, text))
}

async fn send(
    path: &Path,
    method: Method,
    route: &str,
    body: Bytes,
) -> io::Result<hyper::Response<hyper::body::Incoming>> {
    let socket = connect(path).await?;
    let request = hyper::Request::builder()
        .method(method)
        .uri(route)
        .header(header::HOST, "localhost")
        .body(body)
        .map_err(io::Error::other)?;
    http1::send(Box::new(socket), request).await.map_err(io::Error::other)
}

/// The maximum size of a response: enough for the connection list of a full listener, at 300 bytes each.
const ANSWER_BYTES_MAX: usize = 8 << 20;
/// The timeout of a response. A manager answers after a command is committed.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of a `POST`. The request may derive keys from a passphrase, write to a slow disk, and call
/// other managers, on a busy machine. A caller that stops waiting earlier does not know the outcome.
const POST_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest pause within a streamed response.
const PIECE_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum size of a refusal: much more than a diagnostic needs.
const REFUSAL_BYTES_MAX: usize = 64 << 10;

fn readiness(reasons: &[Diagnostic]) -> Response {
    let as_json = |reason: &Diagnostic| {
        let facts: serde_json::Map<String, serde_json::Value> =
            reason.facts.iter().map(|(label, value)| (label.clone(), value.as_str().into())).collect();
        serde_json::json!({
            "code": reason.code.to_string(),
            "message": reason.message,
            "facts": facts,
            "hint": reason.hint,
        })
    };
    let (warnings, reasons): (Vec<_>, Vec<_>) = reasons.iter().partition(|reason| is_warning(reason));
    let status = if reasons.is_empty() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let [warnings, reasons] =
        [warnings, reasons].map(|diagnostic| diagnostic.into_iter().map(as_json).collect::<Vec<_>>());
    let mut body = serde_json::json!({ "ready": reasons.is_empty(), "reasons": reasons });
    if !warnings.is_empty() {
        body["warnings"] = warnings.into();
    }
    (status, [(header::CONTENT_TYPE, "application/json")], format!("{body}\n")).into_response()
}

/// Returns true if `reason` needs attention but does not affect readiness.
fn is_warning(reason: &Diagnostic) -> bool {
    [
        error_code::DISK_ROOM,
        error_code::UNRESOLVED,
        error_code::ACME,
        error_code::VAULT,
        error_code::LISTEN,
        error_code::BAD_CRL,
        error_code::RELOAD_REFUSED,
    ]
    .contains(&reason.code)
}

/// Returns true if `reason` only says that a listener refuses calls. A pod's service starts after its worker.
fn is_of_service(reason: &Diagnostic) -> bool {
    [error_code::BACKEND, error_code::DRAINED].contains(&reason.code)
}

fn metrics_text(admin: &Admin) -> Response {
    (admin.refresh)();
    let mut text = String::new();
    match prometheus_client::encoding::text::encode(&mut text, &admin.metrics) {
        Ok(()) => ([(header::CONTENT_TYPE, OPENMETRICS)], text).into_response(),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

const METRICS_ADDRESS: &str = "the address for metrics";
const METRICS_TLS_ADDRESS: &str = "the address for metrics over mutual TLS";
const HEALTH_ADDRESS: &str = "the address for health checks";

/// The admin socket or the address of a port cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{what} {} cannot be used", .path.display())]
pub struct AdminError {
    /// The name of the socket or address, for the message.
    pub what: &'static str,
    /// The socket's path, or the address.
    pub path: PathBuf,
    /// The system's error.
    #[source]
    pub error: io::Error,
}

impl AdminError {
    fn at(path: &Path, error: io::Error) -> AdminError {
        AdminError { what: "the admin socket", path: path.to_owned(), error }
    }

    fn of_port(what: &'static str, address: SocketAddr, error: io::Error) -> AdminError {
        AdminError { what, path: address.to_string().into(), error }
    }
}

impl Explain for AdminError {
    fn explain(&self) -> Diagnostic {
        let diagnostic =
            Diagnostic::new(error_code::LISTEN, self.to_string()).fact("the system says", &self.error);
        // The address of a port is stored as a path.
        let hint = || listen_hint(&self.path.to_string_lossy(), &self.error);
        match self.what {
            METRICS_ADDRESS if self.error.kind() == io::ErrorKind::InvalidInput => diagnostic.hint(
                "--metrics-listen 127.0.0.1:PORT. For other machines, add --metrics-for WORKER; or --metrics-open, if nobody else reads that network",
            ),
            METRICS_ADDRESS => diagnostic.hint(format!("{}: --metrics-listen 127.0.0.1:PORT", hint())),
            METRICS_TLS_ADDRESS => diagnostic.hint(format!("{}: --metrics-tls-listen IP:PORT", hint())),
            HEALTH_ADDRESS => diagnostic.hint(format!("{}: --health-listen IP:PORT", hint())),
            _ => diagnostic,
        }
    }
}

certus_pki::into_diagnostic!(AdminError);
