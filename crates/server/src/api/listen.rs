//! The API's listener: TCP, then TLS, then gRPC.

use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use certus_pki::defaults::{
    API_CALLS_AT_ONCE, API_STREAMS_MAX, MANAGER_CONNECTIONS_MAX, UNAUTHENTICATED_CONNECTION_LIFETIME,
    UNAUTHENTICATED_CONNECTIONS_MAX, UNAUTHENTICATED_PER_NETWORK_MAX,
};
use certus_pki::{Diagnostic, Explain, Role, error_code};
use certus_runtime::metrics::{Metrics, Side};
use certus_runtime::net::listen::{
    Acceptor, ConnectionLimit, ConnectionSlot, TcpListeners, UnauthenticatedLimits, accept_connections,
};
use certus_runtime::pacer::Pacer;
use certus_tls::{Server, TlsStream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::Timeout;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tokio_util::task::TaskTracker;
use tonic::transport::server::Connected;
use tower::util::MapFutureLayer;
use tracing::{info, warn};

use super::refusal_audit::RefusalAudit;
use super::{AuthLayer, Caller, routes};
use crate::context::ManagerContext;

/// The maximum number of connections that wait for gRPC after their handshake.
const ACCEPTED_QUEUED: usize = 64;
/// How many unauthenticated connections are closed at once when the system has no file descriptor left: room
/// for the next clients, and for files.
const CLOSED_WHEN_EXHAUSTED: usize = 64;

/// The time in which the last answers of a stopping manager are sent.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(1);

/// Serves the API on `listener` until `context.stopping`. The connections of managers end last: the calls of clients
/// still need the leader's entries.
pub(crate) async fn serve(
    listener: TcpListener,
    tls: Arc<Server>,
    context: Arc<ManagerContext>,
    metrics: Metrics,
) -> Result<(), tonic::transport::Error> {
    let drained = CancellationToken::new();
    let (clients, serving_clients) = GrpcServer::new(&context, context.stopping.clone());
    let (managers, serving_managers) = GrpcServer::new(&context, drained.clone());
    // Lives until both servers have ended: tonic stops when the last sender of connections is dropped.
    let api = ApiListener { tls, metrics, context: context.clone(), clients, managers };
    let acceptor = tokio::spawn(api.clone().accept(listener));
    let serving_clients = async {
        let _drained = drained.drop_guard();
        serving_clients.await
    };
    let (clients, managers) = tokio::join!(serving_clients, serving_managers);
    acceptor.abort();
    clients.and(managers)
}

/// Takes the connections for one gRPC server.
#[derive(Clone)]
struct GrpcServer {
    accepted: mpsc::Sender<io::Result<Connection>>,
    /// Closes all its connections.
    closing: CancellationToken,
}

impl GrpcServer {
    /// Returns a server, and the future that runs it until `stopping`.
    fn new(
        context: &Arc<ManagerContext>,
        stopping: CancellationToken,
    ) -> (GrpcServer, impl Future<Output = Result<(), tonic::transport::Error>>) {
        let (accepted, connections) = mpsc::channel(ACCEPTED_QUEUED);
        let closing = CancellationToken::new();
        (
            GrpcServer { accepted, closing: closing.clone() },
            serve_grpc(context, connections, stopping, closing),
        )
    }
}

async fn serve_grpc(
    context: &Arc<ManagerContext>,
    connections: mpsc::Receiver<io::Result<Connection>>,
    stopping: CancellationToken,
    closing: CancellationToken,
) -> Result<(), tonic::transport::Error> {
    let calls = TaskTracker::new();
    let closer = tokio::spawn(close_when_idle(stopping.clone(), calls.clone(), closing));
    let served = tonic::transport::Server::builder()
        .layer(MapFutureLayer::new(move |call| calls.track_future(call)))
        .layer(RefusalAudit::new(context.clone()))
        .layer(AuthLayer { context: context.clone() })
        .max_concurrent_streams(API_STREAMS_MAX)
        .concurrency_limit_per_connection(API_CALLS_AT_ONCE)
        .http2_keepalive_interval(Some(Duration::from_secs(20)))
        .add_routes(routes(context))
        .serve_with_incoming_shutdown(ReceiverStream::new(connections), stopping.cancelled_owned())
        .await;
    closer.abort();
    served
}

/// Cancels `closing` when the manager stops and its calls are answered. A client that keeps its connection,
/// or does not read, must not delay the stop.
async fn close_when_idle(stopping: CancellationToken, calls: TaskTracker, closing: CancellationToken) {
    stopping.cancelled().await;
    calls.close();
    calls.wait().await;
    tokio::time::sleep(SHUTDOWN_GRACE).await;
    closing.cancel();
}

/// Authenticates clients and passes their connections to gRPC.
#[derive(Clone)]
struct ApiListener {
    tls: Arc<Server>,
    metrics: Metrics,
    context: Arc<ManagerContext>,
    clients: GrpcServer,
    managers: GrpcServer,
}

impl Acceptor for ApiListener {
    fn name(&self) -> String {
        "api".to_owned()
    }

    fn connections_max(&self) -> usize {
        MANAGER_CONNECTIONS_MAX
    }

    fn waits_for_room(&self) -> bool {
        true
    }

    fn pacer(&self) -> Option<&Pacer> {
        Some(&self.context.pacer)
    }

    fn serve(&self, tcp: TcpStream, from: SocketAddr, slot: ConnectionSlot) {
        tokio::spawn(self.clone().handshake(tcp, from, slot));
    }

    fn rejected(&self, _from: SocketAddr, why: Diagnostic) {
        self.context.metrics.refused(why.code);
    }

    fn evicted(&self, from: SocketAddr) {
        self.context.metrics.refused(error_code::TOO_MANY_CONNECTIONS);
        if self.context.rejections.should_log(error_code::TOO_MANY_CONNECTIONS, Some(from.ip())) {
            info!(last = %from, "too many connections without a client certificate: the oldest are closed");
        }
    }

    fn accept_failed(&self) {
        self.metrics.accept_failed();
    }
}

impl ApiListener {
    async fn accept(self, listener: TcpListener) {
        let limit = ConnectionLimit::new(UnauthenticatedLimits {
            patience: Duration::ZERO,
            total: UNAUTHENTICATED_CONNECTIONS_MAX,
            per_network: UNAUTHENTICATED_PER_NETWORK_MAX,
            closed_when_exhausted: CLOSED_WHEN_EXHAUSTED,
        });
        let listener = TcpListeners::new(vec![listener]);
        tokio::select! {
            () = accept_connections(&listener, &limit, &self) => {}
            () = self.context.rejections.log_summaries(self.context.stopping.clone()) => {}
        }
    }

    async fn handshake(self, tcp: TcpStream, address: SocketAddr, slot: ConnectionSlot) {
        let ApiListener { tls, metrics, context, clients, managers } = self;
        let _ = tcp.set_nodelay(true);
        let handshake = pin!(tls.accept(tcp));
        let outcome = tokio::select! {
            outcome = context.pacer.run(handshake) => outcome,
            () = slot.evicted() => return,
            // The client then knows that it has sent nothing, and calls another manager.
            () = context.stopping.cancelled() => return,
        };
        let stream = match outcome {
            Ok(stream) => stream,
            Err(certus_tls::AcceptError { cause: error, .. }) => {
                metrics.handshake(Side::Server, Err(&error));
                let explanation = error.explain();
                if context.rejections.should_log(explanation.code, Some(address.ip())) {
                    info!(%address, %explanation, "a TLS handshake failed");
                }
                return;
            }
        };
        metrics.handshake(Side::Server, Ok(()));
        let peer = stream.peer().cloned().map(Arc::new);
        if let Some(peer) = peer.as_ref().map(|peer| &peer.peer).filter(|peer| peer.expired) {
            warn!(%address, peer = peer.name(), not_after = %peer.not_after,
                "accepted an expired certificate by its recorded key, so that it can be renewed");
        }
        let unauthenticated_timeout = if peer.is_some() {
            slot.authenticated();
            None
        } else {
            let life = Duration::from_secs(UNAUTHENTICATED_CONNECTION_LIFETIME.secs().into());
            Some(Box::pin(tokio::time::timeout(life, slot.evicted())))
        };
        let role = peer.as_ref().and_then(|peer| peer.peer.identity.as_ref()).map(|identity| identity.role);
        let GrpcServer { accepted, closing } = if role == Some(Role::Manager) { managers } else { clients };
        let closing = Box::pin(closing.cancelled_owned());
        let chain = stream.admission().shared_chain();
        let connection = Connection {
            stream: Box::new(stream),
            caller: Caller { peer, chain, address },
            unauthenticated_timeout,
            closing,
            _slot: slot,
        };
        let _ = accepted.send(Ok(connection)).await;
    }
}

/// An accepted connection and its client.
struct Connection {
    /// Boxed: the task of a connection has room for several copies of this struct.
    stream: Box<TlsStream<TcpStream>>,
    caller: Caller,
    /// Completes when a connection without a client certificate times out or is evicted.
    unauthenticated_timeout: Option<Pin<Box<Timeout<WaitForCancellationFutureOwned>>>>,
    /// Completes when the manager closes all connections.
    closing: Pin<Box<WaitForCancellationFutureOwned>>,
    _slot: ConnectionSlot,
}

impl Connected for Connection {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        self.caller.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.closing.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the manager stops")));
        }
        if let Some(unauthenticated_timeout) = &mut self.unauthenticated_timeout
            && unauthenticated_timeout.as_mut().poll(cx).is_ready()
        {
            let message = "the time limit for connections without a client certificate is over";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, message)));
        }
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
