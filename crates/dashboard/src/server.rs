//! The dashboard's socket and its connections.

use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use certus_pki::{Diagnostic, defaults, error_code};
use certus_runtime::clock::system_clock;
use certus_runtime::net::http1::Server;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use zeroize::Zeroizing;

use crate::guard::Guard;
use crate::routes;
use crate::session::{Options, Session};

/// The most connections. A browser opens six.
const CONNECTIONS_MAX: usize = 128;
/// A connection takes no further request after this time, and ends after twice as long.
const CONNECTION_LIFETIME: Duration = Duration::from_secs(60);
/// How often the end of the dashboard is checked, and the pause after a failed accept.
const TICK: Duration = Duration::from_secs(1);

/// A dashboard that listens.
pub struct Dashboard {
    listener: TcpListener,
    guard: Arc<Guard>,
    session: Arc<Session>,
}

impl Dashboard {
    /// Listens on 127.0.0.1.
    ///
    /// # Errors
    /// The user has no identity, or the port is taken.
    pub async fn bind(options: Options) -> Result<Dashboard, Diagnostic> {
        let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
        let bound = match bind(options.port.unwrap_or(defaults::DASHBOARD_PORT)).await {
            Err(error) if options.port.is_none() && error.kind() == ErrorKind::AddrInUse => bind(0).await,
            bound => bound,
        };
        let bound = bound.and_then(|listener| Ok((listener.local_addr()?.port(), listener)));
        let (port, listener) = bound.map_err(|error| {
            Diagnostic::new(error_code::LISTEN, "the dashboard cannot listen")
                .fact("the system says", error)
                .hint("choose another --port, or leave it out")
        })?;
        Ok(Dashboard {
            listener,
            guard: Arc::new(Guard::new(port, options.first_page)?),
            session: Arc::new(Session::new(options)?),
        })
    }

    /// Returns the port.
    pub fn port(&self) -> u16 {
        self.guard.port
    }

    /// Returns the link with a name below `localhost`, and the same with the address. Together they work once.
    pub fn links(&self) -> [Zeroizing<String>; 2] {
        self.guard.links()
    }

    /// Serves for [`defaults::DASHBOARD_LIFETIME`], which includes the time that the machine sleeps.
    pub async fn serve(self) {
        let clock = system_clock();
        let end = clock().plus(defaults::DASHBOARD_LIFETIME);
        let router = routes::router(self.guard, self.session);
        let mut connections = JoinSet::new();
        loop {
            let accepted = tokio::time::timeout(TICK, self.listener.accept()).await;
            if clock() >= end {
                return;
            }
            while connections.try_join_next().is_some() {}
            match accepted {
                Ok(Ok((stream, _))) if connections.len() < CONNECTIONS_MAX => {
                    let _ = stream.set_nodelay(true);
                    let stop = Box::pin(tokio::time::sleep(CONNECTION_LIFETIME));
                    let answering = Server::new(router.clone()).answer_until(Box::new(stream), stop);
                    connections.spawn(tokio::time::timeout(2 * CONNECTION_LIFETIME, answering));
                }
                Ok(Err(_)) => tokio::time::sleep(TICK).await,
                Ok(Ok(_)) | Err(_) => {}
            }
        }
    }
}
