//! The accept loop. No client behaviour and no I/O error can stop it.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use certus_os::system::is_exhausted;
use certus_pki::diagnostic::Diagnostic;
use tokio::net::TcpStream;

use super::TcpListeners;
use super::connection_limit::{ConnectionLimit, ConnectionSlot};
use crate::log_throttle::LogThrottle;
use crate::pacer::Pacer;

/// Out of file descriptors or memory: other connections must end first, and an immediate retry only uses CPU
/// time.
const EXHAUSTED_PAUSE: Duration = Duration::from_millis(100);
/// Connections that are accepted in one turn of [`Acceptor::pacer`]. With fewer, clients that send a handshake byte by
/// byte could keep others in the backlog.
const ACCEPTS_PER_TURN: usize = 64;

/// Serves the connections of one accept loop.
pub trait Acceptor: Sync {
    /// Returns the listener's name, for the log.
    fn name(&self) -> String;

    /// Returns the maximum number of connections that may be open at once.
    fn connections_max(&self) -> usize;

    /// Returns true if connections above the limit wait in the system's backlog. Otherwise they are closed.
    fn waits_for_room(&self) -> bool {
        false
    }

    /// Returns the pacer of the handshakes, if they have one. The loop then accepts no faster than they run: a burst waits in
    /// the system's backlog, where it evicts no connection.
    fn pacer(&self) -> Option<&Pacer> {
        None
    }

    /// Serves a connection. Must spawn a task for that, so that a slow handshake delays no other connection.
    fn serve(&self, tcp: TcpStream, from: SocketAddr, slot: ConnectionSlot);

    /// Reports a connection that was closed because the limit is reached.
    fn rejected(&self, from: SocketAddr, why: Diagnostic);

    /// Reports that an unauthenticated connection is closed in favour of the one from `from`.
    fn evicted(&self, _from: SocketAddr) {}

    /// Counts an error of the system's `accept`.
    fn accept_failed(&self) {}
}

/// Accepts connections until the future is dropped.
pub async fn accept_connections(tcp: &TcpListeners, limit: &ConnectionLimit, acceptor: &impl Acceptor) {
    let throttle = LogThrottle::default();
    for in_turn in (0..ACCEPTS_PER_TURN).cycle() {
        if let Some(pacer) = acceptor.pacer().filter(|_| in_turn == 0) {
            pacer.wait_turn().await;
        }
        if acceptor.waits_for_room() {
            limit.has_room(acceptor.connections_max()).await;
        }
        let (tcp, mut from) = match tcp.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                acceptor.accept_failed();
                let name = acceptor.name();
                if is_exhausted(&error) {
                    let closed = limit.release();
                    if let Some(before) = throttle.allow(Instant::now()) {
                        tracing::warn!(name, %error, closed, before,
                            "cannot accept connections, trying again");
                    }
                    tokio::time::sleep(EXHAUSTED_PAUSE).await;
                } else {
                    tracing::debug!(name, %error, "a client left before its connection was accepted");
                }
                continue;
            }
        };
        // At `[::]` a client of IPv4 has a mapped address (RFC 4291 2.5.5.2).
        from.set_ip(from.ip().to_canonical());
        let max = acceptor.connections_max();
        let Some((slot, has_evicted)) = limit.reserve(from.ip(), max) else {
            acceptor.rejected(from, ConnectionLimit::exceeded(max));
            continue;
        };
        if has_evicted {
            acceptor.evicted(from);
        }
        acceptor.serve(tcp, from, slot);
    }
}
