//! Detects machines that vanished while data was on its way to them. One thread checks all sockets.
//!
//! The system sends no keep-alive probes (`SO_KEEPALIVE`) while data is unacknowledged, and retransmits for a
//! quarter of an hour (tcp(7), `tcp_retries2`). `TCP_USER_TIMEOUT` would be shorter, but it also ends
//! connections whose reader pauses. This module counts only peers that acknowledge nothing at all, not even
//! the probes for a window that has opened again.

use std::collections::HashMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, Once, Weak};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use certus_os::system;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::net::TcpStream;

/// The silence after which a peer counts as gone: as long as the system's keep-alive probes take. RFC 1122
/// 4.2.3.5 asks for 100 s at least, so that an unplugged cable can be back in time.
const SILENCE_MAX: Duration = Duration::from_secs(90);
/// With so many retransmissions since the last acknowledgement a peer may be gone. One or two happen on every
/// network.
const RETRANSMISSIONS_MIN: u32 = 3;
/// The interval between checks. Reading the table of 10,000 sockets takes about 10 ms.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Every watched socket by its inode.
static SOCKETS: LazyLock<Mutex<HashMap<u64, Socket>>> = LazyLock::new(Mutex::default);
static CHECKER: Once = Once::new();

/// Watches one socket until it is dropped.
#[derive(Debug, Default)]
pub(crate) struct SocketWatch {
    is_gone: AtomicBool,
    waker: AtomicWaker,
}

/// The result of the last check of a socket.
struct Socket {
    watch: Weak<SocketWatch>,
    /// Since when the peer acknowledges nothing, and the number of retransmissions at the last check.
    silent: Option<(Instant, u32)>,
}

impl SocketWatch {
    /// Watches a socket to another machine. Returns `None` for loopback, which cannot vanish, and if the
    /// system does not show its retransmissions.
    pub(crate) fn new(tcp: &TcpStream) -> Option<Arc<SocketWatch>> {
        if tcp.peer_addr().ok()?.ip().to_canonical().is_loopback() {
            return None;
        }
        let inode = system::socket_id(tcp)?;
        let watch = Arc::<SocketWatch>::default();
        SOCKETS.lock().insert(inode, Socket { watch: Arc::downgrade(&watch), silent: None });
        CHECKER.call_once(|| {
            // Without a thread, the system's own limit applies.
            let _ = std::thread::Builder::new().name("vanished".to_owned()).spawn(check_all);
        });
        Some(watch)
    }

    /// Returns an error once the peer is gone.
    pub(crate) fn poll_gone<T>(&self, cx: &mut Context<'_>) -> Poll<io::Result<T>> {
        self.waker.register(cx.waker());
        if !self.is_gone.load(Ordering::Acquire) {
            return Poll::Pending;
        }
        let message = "the peer no longer acknowledges anything";
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, message)))
    }
}

impl Socket {
    /// Records the retransmissions since the last acknowledgement. Returns true if the peer is gone.
    fn is_gone(&mut self, retransmissions: u32, now: Instant) -> bool {
        self.silent = match self.silent {
            _ if retransmissions < RETRANSMISSIONS_MIN => None,
            // An acknowledgement resets the system's counter.
            Some((since, before)) if retransmissions >= before => Some((since, retransmissions)),
            _ => Some((now, retransmissions)),
        };
        self.silent.is_some_and(|(since, _)| now.duration_since(since) >= SILENCE_MAX)
    }
}

fn check_all() {
    loop {
        std::thread::sleep(CHECK_INTERVAL);
        let has_none = {
            let mut sockets = SOCKETS.lock();
            sockets.retain(|_, socket| socket.watch.strong_count() > 0);
            sockets.is_empty()
        };
        if has_none {
            continue;
        }
        let unacknowledged = system::retransmissions();
        let now = Instant::now();
        for (inode, socket) in SOCKETS.lock().iter_mut() {
            if socket.is_gone(unacknowledged.get(inode).copied().unwrap_or(0), now)
                && let Some(watch) = socket.watch.upgrade()
            {
                watch.is_gone.store(true, Ordering::Release);
                watch.waker.wake();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_peer_that_is_silent_for_long_is_gone() {
        let begin = Instant::now();
        // Returns at which check the peer counts as gone, by the retransmissions at each check.
        let gone = |checks: &[u32]| {
            let mut socket = Socket { watch: Weak::new(), silent: None };
            let mut checks = checks.iter().zip(0..);
            checks.position(|(count, check)| socket.is_gone(*count, begin + check * CHECK_INTERVAL))
        };
        assert_eq!(gone(&[7, 8, 8, 9]), Some(3));
        assert_eq!(gone(&[0, 40, 90, 140, 190]), Some(4));
        // Back after a minute; a lossy network; a peer that acknowledges now and then.
        assert_eq!(gone(&[7, 8, 8, 0, 0]), None);
        assert_eq!(gone(&[1, 2, 1, 2, 1, 2]), None);
        assert_eq!(gone(&[5, 7, 4, 6, 3, 5, 4]), None);
    }
}
