//! A plain HTTP service behind a worker.

use std::net::SocketAddr;

use axum::Router;
use axum::routing::get;
use certus_pki::{Diagnostic, error_code};
use certus_runtime::net::http1;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// Returns the body of the responses of the service behind `worker`.
pub(crate) fn greeting(worker: &str) -> String {
    format!("hello from {worker}")
}

/// A running service; stops when this value is dropped.
pub(crate) struct Service {
    address: SocketAddr,
    serving: JoinHandle<()>,
}

impl Service {
    /// Listens on loopback, on the preferred port if it is free.
    pub(crate) async fn start(worker: &str, preferred: u16) -> Result<Service, Diagnostic> {
        let listener = match TcpListener::bind(("127.0.0.1", preferred)).await {
            Ok(listener) => Ok(listener),
            Err(_) => TcpListener::bind(("127.0.0.1", 0)).await,
        };
        let cannot = |error: std::io::Error| {
            Diagnostic::new(error_code::LISTEN, "the service cannot listen on loopback")
                .fact("the system says", error)
        };
        let listener = listener.map_err(cannot)?;
        let address = listener.local_addr().map_err(cannot)?;
        let router = Router::new().route("/", get(greeting(worker) + "\n"));
        let serving = tokio::spawn(http1::serve(listener, router, CancellationToken::new()));
        Ok(Service { address, serving })
    }

    /// Returns the listen address.
    pub(crate) const fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        self.serving.abort();
    }
}
