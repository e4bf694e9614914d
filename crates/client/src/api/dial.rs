//! Connects to managers: TCP, TLS and HTTP/2 within one time limit. Records why a connection ended.
//!
//! Returns the first of several managers that answers. Sends no calls and repeats nothing.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use certus_pki::diagnostic::Explain;
use certus_pki::{CaPlan, Certificate, Sha256, SpiffeId, defaults};
use certus_runtime::clock::duration;
use certus_runtime::metrics::{Metrics, Side};
use certus_runtime::net::connect::{TCP_CONNECT_TIMEOUT, connect, first_of, tune};
use certus_runtime::net::lookup_timeout::Stopwatch;
use certus_tls::{Client, HandshakeError, TlsStream, explain_read_error};
use hyper::body::Incoming;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

use super::error::{Cause, Tried};

/// The ALPN protocol.
pub(super) const ALPN: &[u8] = b"h2";

/// The time after which an operator tries the next manager too. Not less, because a manager that is only busy logs the
/// abandoned handshake as a failure.
const HANDSHAKE_HANGS_AFTER: Duration = Duration::from_secs(1);

/// Opens connections to managers.
pub(super) struct Dialer {
    pub(super) client: Client,
    pub(super) metrics: Metrics,
    /// A manager that may be compromised. Neither it nor any manager with a certificate from its issuer is
    /// called.
    pub(super) avoided: Option<SpiffeId>,
    /// Also tries the next manager while a handshake is slow: the kernel accepts connections for a process that hangs.
    /// Not for nodes, thousands of which would multiply the load of busy managers.
    pub(super) races_handshakes: bool,
}

impl Dialer {
    /// Connects to the first reachable manager of `addresses`. Failures are added to `failed`; the other
    /// addresses may be tried again.
    pub(super) async fn dial(
        &self,
        addresses: &[String],
        limit: Duration,
        identity: u64,
        failed: &mut Vec<Tried>,
    ) -> Option<Connection> {
        let started = Stopwatch::start();
        let (address, tcp) = connect_any(addresses, limit, failed).await?;
        let is_next = |other: &&String| {
            self.races_handshakes && **other != address && failed.iter().all(|tried| tried.address != **other)
        };
        let others = Vec::from_iter(addresses.iter().filter(is_next).take(DIALLED_AT_ONCE).cloned());
        let another = async {
            tokio::time::sleep(HANDSHAKE_HANGS_AFTER.min(limit / 2)).await;
            Box::pin(self.dial(&others, limit, identity, failed)).await
        };
        // Together they get as long as one after the other.
        let total = limit * (1 + others.len() as u32);
        let outcome = tokio::select! {
            outcome = self.handshake(tcp, &address, &started, total, identity) => outcome,
            Some(connection) = another, if !others.is_empty() => Ok(connection),
        };
        match outcome {
            Ok(connection) => Some(connection),
            Err(cause) => {
                failed.push(Tried { address, cause, was_sent: false });
                None
            }
        }
    }

    async fn handshake(
        &self,
        tcp: TcpStream,
        address: &str,
        started: &Stopwatch,
        limit: Duration,
        identity: u64,
    ) -> Result<Connection, Cause> {
        let timeout_error = || Cause::Io(format!("no answer within {:.1} s", limit.as_secs_f32()));
        let left = limit.saturating_sub(started.elapsed());
        let outcome = tokio::time::timeout(left, self.client.connect(tcp)).await;
        let outcome = outcome.unwrap_or(Err(HandshakeError::Timeout));
        self.metrics.handshake(Side::Client, outcome.as_ref().map(drop));
        let tls = match outcome {
            Ok(tls) => tls,
            Err(HandshakeError::Timeout) => return Err(timeout_error()),
            Err(error) => {
                let why = error.explain();
                tracing::warn!(address, code = %why.code, %why, "TLS handshake with a manager failed");
                return Err(Cause::of(error));
            }
        };
        if let Some(avoided) = &self.avoided {
            reject_avoided(avoided, &tls).map_err(Cause::Io)?;
        }
        let issuer = tls.peer().map(|peer| peer.peer.cert.issuer);
        let state = Arc::new(ConnectionState::default());
        let io = TokioIo::new(ObservedStream { tls, state: state.clone(), metrics: self.metrics.clone() });
        let left = limit.saturating_sub(started.elapsed());
        let http = tokio::time::timeout(left, http2().handshake(io)).await.map_err(|_| timeout_error())?;
        let (sender, connection) = http.map_err(|error| state.cause(&error))?;
        // The task ends with the last sender and the last stream.
        let ended = state.ended.clone();
        tokio::spawn(async move {
            drop(connection.await);
            ended.cancel();
        });
        Ok(Connection { address: address.to_owned(), issuer, identity, sender, state })
    }
}

/// Rejects `avoided` and every peer with a certificate from its issuer, whose key can sign for managers of
/// any name. Issuers are identified by the name that the root signed.
fn reject_avoided(avoided: &SpiffeId, tls: &TlsStream<TcpStream>) -> Result<(), String> {
    let peer = tls.peer().and_then(|peer| peer.peer.identity.as_ref());
    if peer == Some(avoided) {
        return Err(format!("this is {}, which is excluded from this call", avoided.id));
    }
    let own = CaPlan::issuer_name(&avoided.cluster, &avoided.id);
    let chain = tls.peer_chain().iter().map(|der| Certificate::from_der(der));
    // A verified chain always parses.
    let issued = chain.flatten().any(|certificate| certificate.is_ca && certificate.common_name() == own);
    match issued {
        true => Err(format!(
            "its certificate is from the intermediate CA of {}, which is excluded from this call",
            avoided.id
        )),
        false => Ok(()),
    }
}

/// Returns an HTTP/2 builder that pings while calls or streams are open, so that a hanging machine is noticed
/// within two heartbeats.
fn http2() -> http2::Builder<TokioExecutor> {
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .keep_alive_interval(duration(defaults::HEARTBEAT))
        .keep_alive_timeout(duration(defaults::HEARTBEAT));
    builder
}

/// A connection to one manager.
pub(super) struct Connection {
    pub(super) address: String,
    /// The key of the issuer of the manager's certificate.
    pub(super) issuer: Option<Sha256>,
    /// The counter of the node's certificate changes at the time of connecting.
    pub(super) identity: u64,
    sender: http2::SendRequest<Body>,
    state: Arc<ConnectionState>,
}

/// A call without an answer.
pub(super) struct FailedCall {
    pub(super) cause: Cause,
    /// The request, if it was certainly not sent.
    pub(super) request: Option<Box<http::Request<Body>>>,
}

impl Connection {
    /// Returns true if the connection is not known to be closed.
    pub(super) fn is_usable(&self) -> bool {
        !self.sender.is_closed()
    }

    pub(super) async fn send(
        &self,
        request: http::Request<Body>,
    ) -> Result<http::Response<Incoming>, FailedCall> {
        let mut sender = self.sender.clone();
        let sent = tokio::select! {
            biased;
            sent = sender.try_send_request(request) => sent,
            // If the connection breaks in the moment of sending, hyper never completes the call.
            () = self.state.ended_for_a_while() => {
                return Err(FailedCall { cause: self.state.end_or("the connection ended"), request: None });
            }
        };
        sent.map_err(|mut failed| {
            let request = failed.take_message().map(Box::new);
            FailedCall { cause: self.state.cause(failed.error()), request }
        })
    }

    /// Returns the number of bytes received.
    pub(super) fn received(&self) -> u64 {
        self.state.received.load(Ordering::Relaxed)
    }

    /// Returns the cause of a stream that ended with `error`.
    pub(super) fn cause(&self, error: &dyn std::error::Error) -> Cause {
        self.state.cause(error)
    }
}

/// The end of a connection, and the number of bytes that it received.
#[derive(Default)]
struct ConnectionState {
    /// The cause of the end. Kept here because the HTTP/2 layer flattens it.
    end: Mutex<Option<Cause>>,
    /// Cancelled when the connection broke or has no users left.
    ended: CancellationToken,
    received: AtomicU64,
}

/// After the connection has ended, its calls get this long to fail by themselves and to return unsent
/// requests.
const FAILURE_DELAY: Duration = Duration::from_millis(500);

impl ConnectionState {
    fn record_end(&self, cause: Cause) {
        *self.end.lock() = Some(cause);
        self.ended.cancel();
    }

    /// Waits until [`FAILURE_DELAY`] after the connection has ended.
    async fn ended_for_a_while(&self) {
        self.ended.cancelled().await;
        tokio::time::sleep(FAILURE_DELAY).await;
    }

    fn cause(&self, error: &dyn std::error::Error) -> Cause {
        self.end_or(&with_sources(error))
    }

    fn end_or(&self, text: &str) -> Cause {
        let state = self.end.lock().clone();
        state.unwrap_or_else(|| Cause::Io(text.to_owned()))
    }
}

/// Formats an error with all its sources.
fn with_sources(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut below = error.source();
    while let Some(error) = below {
        text = format!("{text}: {error}");
        below = error.source();
    }
    text
}

/// Opens a TCP connection to the first reachable manager of `addresses`. If one does not answer at once, the
/// next is tried in parallel. Failures are added to `failed`.
pub(super) async fn connect_any(
    addresses: &[String],
    limit: Duration,
    failed: &mut Vec<Tried>,
) -> Option<(String, TcpStream)> {
    let started = &Stopwatch::start();
    let attempt = |address: String| async move {
        let left = limit.saturating_sub(started.elapsed());
        match connect(&address, left.min(TCP_CONNECT_TIMEOUT)).await {
            Ok(tcp) => {
                tune_manager(&tcp);
                Ok((address, tcp))
            }
            Err(error) => Err(Tried { address, cause: Cause::of_connect(&error), was_sent: false }),
        }
    };
    first_of(addresses.iter().take(DIALLED_AT_ONCE).cloned(), attempt, failed).await
}

/// Most connection attempts in parallel. A cluster has three or five managers; others are tried after them.
const DIALLED_AT_ONCE: usize = 5;

/// Opens a TCP connection to a manager. Managers always read, so unacknowledged data means that the machine
/// is gone.
///
/// Never for proxied connections: the timeout would also end those whose reader pauses, because it includes
/// the time of a closed window (tcp(7), `TCP_USER_TIMEOUT`).
pub(super) async fn connect_manager(address: &str) -> io::Result<TcpStream> {
    let tcp = connect(address, TCP_CONNECT_TIMEOUT).await?;
    tune_manager(&tcp);
    Ok(tcp)
}

fn tune_manager(tcp: &TcpStream) {
    tune(tcp);
    let _ = certus_os::system::limit_unacknowledged(tcp, UNACKNOWLEDGED_MS);
}

/// The `TCP_USER_TIMEOUT`: as long as the keepalive probes of [`tune`] take. TCP sends none while data is
/// unacknowledged (RFC 9293 3.8.4).
const UNACKNOWLEDGED_MS: u32 = 120_000;

/// Limits unsent data in the kernel of a multiplexed connection, so that a small frame, such as a request for
/// a new stream, does not wait behind megabytes of another stream.
pub fn queue_little(tcp: &TcpStream) {
    let _ = certus_os::system::limit_unsent(tcp, UNSENT_BYTES);
}

/// Limits unsent data like [`queue_little`], more tightly, for Raft connections: a heartbeat behind a
/// second's worth of log entries would come too late.
pub(super) fn limit_raft_send_queue(tcp: &TcpStream) {
    let _ = certus_os::system::limit_unsent(tcp, UNSENT_BYTES_OF_MANAGERS);
}

/// A third of a second at 1.5 Mbit/s.
const UNSENT_BYTES_OF_MANAGERS: u32 = 64 << 10;

/// Four writes of a relay, so that a fast network never waits for the next. One second at 2 Mbit/s.
const UNSENT_BYTES: u32 = 256 << 10;

/// Opens a gRPC channel over an existing connection.
pub(super) async fn channel_over<IO>(io: IO) -> Result<Channel, tonic::transport::Error>
where
    IO: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let only = Arc::new(Mutex::new(Some(io)));
    let connector = service_fn(move |_| {
        let io = only.lock().take();
        async move {
            io.map(TokioIo::new)
                .ok_or_else(|| io::Error::new(io::ErrorKind::NotConnected, "the connection ended"))
        }
    });
    endpoint().connect_with_connector(connector).await
}

fn endpoint() -> Endpoint {
    // The stream below is already TLS, so tonic sees none. The name is never resolved.
    Endpoint::from_static("http://certus")
        .http2_keep_alive_interval(duration(defaults::HEARTBEAT))
        .keep_alive_timeout(duration(defaults::HEARTBEAT))
        .buffer_size(CALLS_QUEUED_MAX)
}

/// Calls that wait for the connection. A node makes two at a time, a command one.
const CALLS_QUEUED_MAX: usize = 64;

/// A TLS connection that records why it ended. In TLS 1.3 the peer's refusal of the client certificate
/// arrives with a read.
struct ObservedStream {
    tls: TlsStream<TcpStream>,
    state: Arc<ConnectionState>,
    metrics: Metrics,
}

impl AsyncRead for ObservedStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = buf.filled().len();
        let polled = Pin::new(&mut this.tls).poll_read(cx, buf);
        this.state.received.fetch_add((buf.filled().len() - before) as u64, Ordering::Relaxed);
        if let Poll::Ready(Err(error)) = &polled {
            let cause = match (explain_read_error(error), this.tls.cut()) {
                (Some(refused), _) => {
                    this.metrics.handshake(Side::Client, Err(&refused));
                    Cause::of(refused)
                }
                (None, Some(cut)) => Cause::Cut(cut),
                (None, None) => Cause::Io(error.to_string()),
            };
            this.state.record_end(cause);
        }
        polled
    }
}

impl AsyncWrite for ObservedStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().tls).poll_write(cx, buf)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().tls).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().tls).poll_shutdown(cx)
    }
}
