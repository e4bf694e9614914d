//! The port for external clients (7444): HTTPS for ACME, and plain HTTP for CRLs and OCSP.
//!
//! The first byte of a connection tells TLS from plain HTTP. Clients are unauthenticated, so the number of
//! connections, their lifetime and the size of requests are bounded (I6).

pub(crate) mod crl_routes;
mod start;
pub(crate) use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use certus_pki::defaults::{PUBLIC_CONNECTION_LIFETIME, PUBLIC_CONNECTIONS_MAX, PUBLIC_PER_NETWORK_MAX};
use certus_pki::diagnostic::Diagnostic;
use certus_runtime::net::http1;
use certus_runtime::net::listen::{
    Acceptor, ConnectionLimit, ConnectionSlot, TcpListeners, UnauthenticatedLimits, accept_connections,
};
use certus_runtime::pacer::Pacer;
use certus_server_core::issuing::port_certificate::PortCertificate;
use certus_server_public::public_port_options::ClientAddress;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;

pub(crate) use start::start;

/// The first byte of a TLS connection: a handshake record (RFC 8446 §5.1).
const TLS_HANDSHAKE: u8 = 0x16;
/// The largest request header. An order's URL has up to 3 KiB.
const HEADER_BYTES_MAX: usize = 16 << 10;
/// The grace period for the request in flight when a connection's lifetime ends. A challenge is validated
/// within it.
const LAST_REQUEST_WITHIN: Duration = Duration::from_secs(60);

/// The certificate and the routes of the port.
pub(crate) struct PublicPort {
    pub(crate) certificate: Arc<PortCertificate>,
    /// The routes of HTTPS.
    pub(crate) secure: Router,
    /// The routes of plain HTTP.
    pub(crate) plain: Router,
    pub(crate) pacer: Arc<Pacer>,
    pub(crate) stopping: CancellationToken,
}

/// Serves the port until the manager stops.
pub(crate) async fn serve(listener: TcpListener, port: PublicPort) {
    // At the limit, a connection is evicted without a grace period: most requests take milliseconds.
    let limit = ConnectionLimit::new(UnauthenticatedLimits {
        patience: Duration::ZERO,
        total: PUBLIC_CONNECTIONS_MAX,
        per_network: PUBLIC_PER_NETWORK_MAX,
        ..UnauthenticatedLimits::default()
    });
    let listeners = TcpListeners::new(vec![listener]);
    let stopping = port.stopping.clone();
    tokio::select! {
        () = accept_connections(&listeners, &limit, &port) => {}
        () = stopping.cancelled() => {}
    }
}

impl Acceptor for PublicPort {
    fn name(&self) -> String {
        "public".to_owned()
    }

    fn connections_max(&self) -> usize {
        PUBLIC_CONNECTIONS_MAX
    }

    fn pacer(&self) -> Option<&Pacer> {
        Some(&self.pacer)
    }

    fn serve(&self, tcp: TcpStream, from: SocketAddr, slot: ConnectionSlot) {
        let secure = self.secure.clone();
        let plain = self.plain.clone();
        let certificate = self.certificate.clone();
        let stopping = self.stopping.clone();
        let pacer = self.pacer.clone();
        tokio::spawn(async move {
            let answering = pin!(answer(tcp, from, &certificate, secure, plain));
            tokio::select! {
                () = pacer.run(answering) => {}
                () = slot.evicted() => {}
                () = stopping.cancelled() => {}
            }
        });
    }

    fn rejected(&self, _from: SocketAddr, _why: Diagnostic) {}
}

async fn answer(
    tcp: TcpStream,
    from: SocketAddr,
    certificate: &PortCertificate,
    secure: Router,
    plain: Router,
) {
    let ends_at = Instant::now() + Duration::from_secs(PUBLIC_CONNECTION_LIFETIME.secs().into());
    let _ = tcp.set_nodelay(true);
    let opened = async {
        let mut first = [0];
        tcp.peek(&mut first).await.ok().filter(|bytes| *bytes == 1)?;
        if first[0] != TLS_HANDSHAKE {
            return Some((Box::new(tcp) as Box<dyn http1::Connection>, plain));
        }
        let tls = certificate.acceptor().await?.accept(tcp).await.ok()?;
        Some((Box::new(tls), secure))
    };
    if let Ok(Some((connection, router))) = timeout_at(ends_at, opened).await {
        serve_http(connection, from, router, ends_at).await;
    }
}

/// Serves requests until `ends_at`, and then finishes the one in flight.
async fn serve_http(
    connection: Box<dyn http1::Connection>,
    from: SocketAddr,
    router: Router,
    ends_at: Instant,
) {
    let mut server = http1::Server::new(router);
    server.extensions.insert(ClientAddress(from));
    // Old shell clients look for `Location` and `Replay-Nonce` in this spelling.
    server.options.title_case_headers(true).max_buf_size(HEADER_BYTES_MAX);
    let answered = server.answer_until(connection, Box::pin(sleep_until(ends_at)));
    let _ = timeout_at(ends_at + LAST_REQUEST_WITHIN, answered).await;
}

#[cfg(test)]
mod tests {
    use axum::routing::post;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    /// Sends `request` on a connection that lives for a second. Returns the answer, and when the connection
    /// was closed.
    async fn exchange(request: &str) -> (String, u64) {
        let slow = async |_body: String| tokio::time::sleep(Duration::from_secs(20)).await;
        let ((mut client, server), began) = (duplex(4096), Instant::now());
        let (from, router) = ("192.0.2.1:1".parse().unwrap(), Router::new().route("/", post(slow)));
        tokio::spawn(serve_http(Box::new(server), from, router, began + Duration::from_secs(1)));
        client.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.unwrap();
        (answer, began.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn i6_a_connection_ends_between_requests_or_after_a_bound() {
        let (answer, closed) = exchange("POST / HTTP/1.1\r\ncontent-length: 1\r\n\r\na").await;
        assert!(answer.starts_with("HTTP/1.1 200") && answer.contains("Connection: close"), "{answer}");
        assert_eq!(closed, 20);
        assert_eq!(exchange("").await, (String::new(), 1));
        assert_eq!(exchange("POST / HTTP/1.1\r\ncontent-length: 2\r\n\r\na").await, (String::new(), 61));
    }
}
