//! Ends connections that broke: delivers what was received before the error, then passes the error on.
//!
//! Never delays a cut: when trust is lost, undelivered data is dropped.

use std::io;
use std::time::Duration;

use certus_pki::diagnostic::Diagnostic;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::context::CLOSE_TIMEOUT;
use crate::stream::socket::{Reset, acknowledged, cancel_reset};
use crate::stream::transport_stream::TransportStream;

/// The sides that need no reset, because they got a clean end or a TLS alert before.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct EndedSides {
    pub(crate) tunnel: bool,
    pub(crate) plain: bool,
}

/// Ends both sides, each after it has received what was written to it. Gives up on a side that receives
/// nothing for `stall_timeout`, and on both when `at_once` completes.
pub(crate) async fn end(
    tunnel: TransportStream,
    plain: impl Reset,
    ended: EndedSides,
    why: &Diagnostic,
    stall_timeout: Duration,
    at_once: impl Future<Output = ()>,
) {
    let mut tunnel = Some(tunnel);
    let mut plain = Some(plain);
    let delivering = async {
        tokio::join!(
            end_plain(&mut plain, ended.plain, stall_timeout),
            end_tunnel(&mut tunnel, ended.tunnel, why, stall_timeout)
        )
    };
    tokio::select! {
        biased;
        () = at_once => {}
        _ = delivering => {}
    }
    if let Some(plain) = plain {
        plain.reset();
    }
    if let Some(tunnel) = tunnel {
        tunnel.abort(why).await;
    }
}

async fn end_plain(side: &mut Option<impl Reset>, has_ended: bool, stall_timeout: Duration) {
    let Some(plain) = side else { return };
    if let Some(tcp) = plain.tcp() {
        if has_ended {
            close_cleanly(tcp).await;
        } else {
            let _ = acknowledged(tcp, stall_timeout).await;
            plain.reset();
        }
    }
    *side = None;
}

async fn end_tunnel(
    side: &mut Option<TransportStream>,
    has_ended: bool,
    why: &Diagnostic,
    stall_timeout: Duration,
) {
    let Some(tunnel) = side else { return };
    // A WebSocket always gets a Close, which has the reason.
    if has_ended && !tunnel.closes_both_ways() {
        match tunnel.socket() {
            Some(tcp) => close_cleanly(tcp).await,
            None => tunnel.deliver(stall_timeout).await,
        }
        *side = None;
        return;
    }
    tunnel.deliver(stall_timeout).await;
    if let Some(tunnel) = side.take() {
        tunnel.abort(why).await;
    }
}

/// Sends a FIN and discards what still arrives for a moment. The system resets a socket that is closed with
/// unread data, and drops its send queue.
async fn close_cleanly(tcp: &TcpStream) {
    cancel_reset(tcp);
    let _ = certus_os::system::shut_down_writing(tcp);
    let reading = async {
        let mut ignored = [0; 4 << 10];
        while tcp.readable().await.is_ok() {
            match tcp.try_read(&mut ignored) {
                Ok(1..) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Ok(0) | Err(_) => return,
            }
        }
    };
    let _ = timeout(CLOSE_TIMEOUT, reading).await;
}
