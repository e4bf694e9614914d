//! The TCP ports for health, readiness and metrics.
//!
//! Only one of them authenticates its clients. So each connection gets one response and a short life, and at the limit
//! the oldest one is closed: a client that holds connections open uses few file descriptors and blocks no
//! other client.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use certus_pki::defaults::{METRICS_CONNECTION_LIFETIME, METRICS_CONNECTIONS_MAX};
use certus_pki::{Diagnostic, Explain, SpiffeId, error_code};
use certus_runtime::clock::duration;
use certus_runtime::log_throttle::LogThrottle;
use certus_runtime::net::http1;
use certus_runtime::net::listen::sockets::{Inherited, Open};
use certus_runtime::net::listen::{
    Acceptor, ConnectionLimit, ConnectionSlot, TcpListeners, UnauthenticatedLimits, accept_connections,
    open_all,
};
use certus_tls::{Credentials, Server};
use certus_wire::v1;
use futures_util::future::join_all;
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::{Admin, AdminError, MetricsTls, Scraper, is_of_service, is_warning, metrics_text, router};

/// The maximum size of a request's header. A collector's has some hundred bytes.
const HEADER_BYTES_MAX: usize = 16 << 10;

/// The TCP ports of a process, besides its admin socket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AdminPorts {
    /// Where metrics, health and readiness are served.
    pub metrics: Option<SocketAddr>,
    /// If true, `metrics` may be an address other than loopback. Readiness then has no reasons.
    pub metrics_open: bool,
    /// Where health and readiness are served, without reasons.
    pub health: Option<SocketAddr>,
}

/// The routes that a port serves.
enum PortRoutes {
    /// Everything, for users of this machine. A worker adds the routes of its [`Scraper`].
    All(Router),
    /// Metrics, health and readiness, for the clients that this listener accepts.
    Tls(Arc<Server>),
    /// Metrics, health and readiness.
    Metrics,
    /// Health and readiness.
    Health,
}

/// Ports that are bound and do not answer yet.
#[derive(Default)]
pub struct OpenPorts(Vec<(Arc<TcpListeners>, PortRoutes)>);

impl AdminPorts {
    /// Creates the ports for metrics and for health.
    pub const fn new(
        metrics: Option<SocketAddr>,
        metrics_open: bool,
        health: Option<SocketAddr>,
    ) -> AdminPorts {
        AdminPorts { metrics, metrics_open, health }
    }

    /// Binds the ports, or uses the sockets of the previous process.
    ///
    /// # Errors
    /// An address cannot be bound, or the one for metrics is not a loopback address.
    pub(crate) async fn open(self, inherited: &Inherited) -> Result<OpenPorts, AdminError> {
        let mut open = Vec::new();
        if let Some(address) = self.metrics {
            let bound = match address.ip().is_loopback() || self.metrics_open {
                true => open_all("metrics", address, inherited).await,
                false => Err(io::Error::new(io::ErrorKind::InvalidInput, "it is not a loopback address")),
            };
            let bound = bound.map_err(|error| AdminError::of_port(super::METRICS_ADDRESS, address, error))?;
            let content =
                if address.ip().is_loopback() { PortRoutes::All(Router::new()) } else { PortRoutes::Metrics };
            open.push((Arc::new(TcpListeners::new(bound)), content));
        }
        if let Some(address) = self.health {
            let bound = open_all("health", address, inherited).await;
            let bound = bound.map_err(|error| AdminError::of_port(super::HEALTH_ADDRESS, address, error))?;
            open.push((Arc::new(TcpListeners::new(bound)), PortRoutes::Health));
        }
        Ok(OpenPorts(open))
    }
}

impl OpenPorts {
    /// Binds the port for metrics over mutual TLS too, by default at `default`. Returns what the managers must know of it.
    ///
    /// # Errors
    /// The address cannot be bound.
    pub async fn add_tls(
        &mut self,
        port: &MetricsTls,
        default: SocketAddr,
        (own, credentials): (&SpiffeId, Credentials),
        inherited: &Inherited,
    ) -> Result<v1::MetricsPort, AdminError> {
        let address = port.listen.unwrap_or(default);
        let failed = |error| AdminError::of_port(super::METRICS_TLS_ADDRESS, address, error);
        let listeners = TcpListeners::new(open_all("metrics-tls", address, inherited).await.map_err(failed)?);
        let address = listeners.bound().map_err(failed)?.to_string();
        let scrapers = Vec::from_iter(port.scrapers.iter().map(ToString::to_string));
        tracing::info!(address, workers = scrapers.join(","), "serving metrics over mutual TLS");
        self.0.push((Arc::new(listeners), PortRoutes::Tls(Arc::new(port.server(own, credentials)))));
        Ok(v1::MetricsPort { address, scrapers })
    }

    /// Adds the routes of `scraper` to the port on loopback, if there is one.
    pub(crate) fn add_scraper(&mut self, scraper: &Arc<Scraper>) {
        for (listeners, content) in &mut self.0 {
            if let (PortRoutes::All(more), Ok(address)) = (content, listeners.bound()) {
                *more = scraper.router(address);
            }
        }
    }

    /// Returns the sockets, for the next process.
    pub(crate) fn sockets(&self) -> Vec<Open> {
        self.0.iter().map(|(listener, _)| Open::Tcp(Arc::downgrade(listener))).collect()
    }

    /// Serves the ports until `stop`. Accepts no more connections once `closing` is cancelled.
    pub fn serve(
        self,
        admin: &Admin,
        closing: &CancellationToken,
        stop: &CancellationToken,
    ) -> JoinHandle<()> {
        let serving = self.0.into_iter().map(|(listener, content)| {
            let router = content.router(admin.clone());
            let tls = if let PortRoutes::Tls(server) = &content { Some(server.clone()) } else { None };
            let port =
                Port { name: content.name(), router, tls, stop: stop.clone(), throttle: Arc::default() };
            serve(listener, port, closing.clone())
        });
        let serving = join_all(serving);
        tokio::spawn(async move { drop(serving.await) })
    }
}

impl PortRoutes {
    const fn name(&self) -> &'static str {
        if matches!(self, PortRoutes::Health) { "health" } else { "metrics" }
    }

    fn router(&self, admin: Admin) -> Router {
        if let PortRoutes::All(more) = self {
            return router(admin).merge(more.clone());
        }
        let probe = |is_ignored: fn(&Diagnostic) -> bool| {
            let reasons = admin.reasons.clone();
            get(move || async move {
                match reasons().iter().all(is_ignored) {
                    true => (StatusCode::OK, "ready\n"),
                    false => (StatusCode::SERVICE_UNAVAILABLE, "not ready\n"),
                }
            })
        };
        let probes = Router::new()
            .route("/health", get(|| async { "ok\n" }))
            .route("/started", probe(|reason| is_warning(reason) || is_of_service(reason)))
            .route("/ready", probe(is_warning));
        match self {
            PortRoutes::Health => probes,
            _ => probes.route("/metrics", get(move || async move { metrics_text(&admin) })),
        }
    }
}

async fn serve(listener: Arc<TcpListeners>, port: Port, closing: CancellationToken) {
    // A response takes milliseconds, so even a new connection can be closed.
    let limits = UnauthenticatedLimits { patience: Duration::ZERO, ..UnauthenticatedLimits::default() };
    let limit = ConnectionLimit::new(limits);
    tokio::select! {
        () = closing.cancelled() => {}
        () = accept_connections(&listener, &limit, &port) => {}
    }
}

#[derive(Clone)]
struct Port {
    name: &'static str,
    router: Router,
    tls: Option<Arc<Server>>,
    stop: CancellationToken,
    throttle: Arc<LogThrottle>,
}

impl Acceptor for Port {
    fn name(&self) -> String {
        self.name.to_owned()
    }

    fn connections_max(&self) -> usize {
        METRICS_CONNECTIONS_MAX
    }

    fn serve(&self, tcp: TcpStream, from: SocketAddr, slot: ConnectionSlot) {
        tokio::spawn(respond(tcp, from, self.clone(), slot));
    }

    fn rejected(&self, _from: SocketAddr, _why: Diagnostic) {}

    fn evicted(&self, _from: SocketAddr) {
        if let Some(before) = self.throttle.allow(Instant::now()) {
            let code = error_code::TOO_MANY_CONNECTIONS;
            let at_most = METRICS_CONNECTIONS_MAX;
            tracing::warn!(%code, at_most, before,
                "too many connections to the {} port: the oldest are closed", self.name);
        }
    }
}

/// Answers one request, unless that takes too long or the connection is evicted.
async fn respond(tcp: TcpStream, from: SocketAddr, port: Port, slot: ConnectionSlot) {
    let Port { router, tls, stop, throttle, .. } = port;
    let mut server = http1::Server::new(router);
    server.options.keep_alive(false).max_buf_size(HEADER_BYTES_MAX);
    let response = async {
        let Some(tls) = tls else { return server.answer(Box::new(tcp)).await };
        match tls.accept(tcp).await {
            Ok(stream) => {
                slot.authenticated();
                server.answer(Box::new(stream)).await;
            }
            Err(error) => {
                if let Some(before) = throttle.allow(Instant::now()) {
                    let why = error.cause.explain();
                    tracing::warn!(%from, code = %why.code, %why, before, "refused a client of the metrics port");
                }
            }
        }
    };
    tokio::select! {
        _ = tokio::time::timeout(duration(METRICS_CONNECTION_LIFETIME), response) => {}
        () = slot.evicted() => {}
        () = stop.cancelled() => {}
    }
}
