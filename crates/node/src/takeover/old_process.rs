//! The old process: hands its data directory and sockets over to a successor.

use std::io;
use std::os::fd::AsFd;
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use certus_client::files::NodeDir;
use certus_node_proxy::running::Proxy;
use certus_runtime::net::listen::sockets::{Listening, Open};
use certus_runtime::ownership::Ownership;
use tokio::net::UnixStream;
use tokio::sync::{RwLock, mpsc, watch};
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

use super::messages;
use crate::member::events::CredentialEvent;

/// The protocol of the upgraded connection.
pub(super) const PROTOCOL: &str = "certus-takeover/1";
/// The time for one step. Both processes run on this machine and answer at once.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the routes, and the receiver of their upgraded connections. `POST /takeover` succeeds while the
/// node is stopping, `POST /takeover/now` always. One successor is served at a time.
pub(crate) fn route(
    stopping: CancellationToken,
    ownership: Ownership,
) -> (Router, mpsc::Receiver<UnixStream>) {
    let (sender, requests) = mpsc::channel(1);
    let route_state = TakeoverRoute { sender, stopping, ownership };
    let always = route_state.clone();
    let while_stopping = post(move |request| async move {
        if route_state.stopping.is_cancelled() {
            route_state.accept(request)
        } else {
            TakeoverRoute::refuse()
        }
    });
    let always = post(move |request| async move { always.accept(request) });
    (Router::new().route("/takeover", while_stopping).route("/takeover/now", always), requests)
}

#[derive(Clone)]
struct TakeoverRoute {
    sender: mpsc::Sender<UnixStream>,
    /// Cancelled when the node was asked to stop.
    stopping: CancellationToken,
    ownership: Ownership,
}

impl TakeoverRoute {
    fn refuse() -> Response {
        (StatusCode::CONFLICT, "the data directory is in use\n").into_response()
    }

    fn accept(self, request: Request) -> Response {
        if self.ownership.is_handed_over() {
            return TakeoverRoute::refuse();
        }
        let upgrade = hyper::upgrade::on(request);
        tokio::spawn(async move {
            let Ok(upgraded) = upgrade.await else { return };
            if let Some(connection) = certus_runtime::net::http1::upgraded(upgraded) {
                // Dropped if another successor came first. The new process then retries.
                let _ = self.sender.try_send(connection);
            }
        });
        let changes = [(header::CONNECTION, "upgrade"), (header::UPGRADE, PROTOCOL)];
        (StatusCode::SWITCHING_PROTOCOLS, changes).into_response()
    }
}

/// Hands the node over to successors.
pub(crate) struct HandoverTask {
    pub(crate) requests: mpsc::Receiver<UnixStream>,
    pub(crate) dir: Arc<NodeDir>,
    pub(crate) ownership: Ownership,
    pub(crate) proxy: Weak<RwLock<Proxy>>,
    /// The sockets of the TCP ports for metrics and health.
    pub(crate) admin_sockets: Vec<Open>,
    /// Stops accepting at these ports.
    pub(crate) ports_stop: CancellationToken,
    /// Notified if the directory returns to this process.
    pub(crate) events: Option<mpsc::Sender<CredentialEvent>>,
    /// Becomes true when a successor serves.
    pub(crate) succeeded: watch::Sender<bool>,
}

impl HandoverTask {
    /// Waits for a successor until `stop`.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        loop {
            let connection = tokio::select! {
                () = stop.cancelled() => return,
                connection = self.requests.recv() => match connection {
                    Some(connection) => connection,
                    None => return,
                },
            };
            let outcome = tokio::select! {
                // The successor has received everything, or its start fails.
                () = stop.cancelled() => return,
                outcome = self.hand_over(&connection) => outcome,
            };
            match outcome {
                Ok(()) => {
                    self.dir.unlock();
                    tracing::info!("another process took over; draining live connections");
                    self.ports_stop.cancel();
                    self.succeeded.send_replace(true);
                    // The end of the connection tells the successor that this process has stopped reading UDP
                    // ports.
                    return stop.cancelled().await;
                }
                Err(error) => {
                    tracing::warn!(%error, "the successor ended before it served");
                    self.take_back().await;
                }
            }
        }
    }

    async fn hand_over(&self, connection: &UnixStream) -> io::Result<()> {
        if connection.peer_cred()?.uid() != certus_os::system::user_id() {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        tokio::time::timeout(STEP_TIMEOUT, messages::expect(connection, messages::BEGIN)).await??;
        let lock = self.dir.lock()?;
        let sockets = self.sockets().await;
        self.set_handed_over(true).await;
        messages::send(connection, messages::LOCK, &[lock.as_fd()]).await?;
        for some in sockets.chunks(certus_os::system::DESCRIPTORS_MAX) {
            let fds: Vec<_> = some.iter().map(AsFd::as_fd).collect();
            messages::send(connection, messages::SOCKETS, &fds).await?;
        }
        messages::send(connection, messages::ALL, &[]).await?;
        // No time limit: the directory belongs to the other process as long as that lives.
        messages::expect(connection, messages::SERVES).await
    }

    async fn sockets(&self) -> Vec<Listening> {
        let Some(proxy) = self.proxy.upgrade() else { return Vec::new() };
        let sockets = proxy.read().await.listening();
        sockets.into_iter().chain(self.admin_sockets.iter().flat_map(Open::again)).collect()
    }

    async fn take_back(&self) {
        if self.ownership.is_handed_over() {
            self.set_handed_over(false).await;
            if let Some(events) = &self.events {
                // Fails only if the credential task has ended, which `Node::failed` reports.
                let _ = events.send(CredentialEvent::DirectoryReturned).await;
            }
        }
    }

    /// Changes the owner after pending writes have finished.
    async fn set_handed_over(&self, is_handed_over: bool) {
        let ownership = self.ownership.clone();
        let _ = spawn_blocking(move || ownership.set_handed_over(is_handed_over)).await;
    }
}
