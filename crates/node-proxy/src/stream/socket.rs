//! Resets of TCP sockets, and the wait until a peer has received everything.

use std::io;
use std::net::TcpStream as StdTcpStream;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use certus_os::system;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::{sleep, timeout};

/// The smallest send buffer is writable with one short segment unacknowledged. If that is lost, Linux sends
/// it again after 200 ms.
const LAST_SEGMENT: Duration = Duration::from_millis(300);

/// A plain connection that can be ended so that its peer does not take it for complete.
pub(crate) trait Reset {
    /// Returns the TCP socket. Unix sockets have no reset.
    fn tcp(&self) -> Option<&TcpStream>;

    /// Makes the following close a reset, which drops the socket's send queue. That includes the close by the system
    /// when this process is killed, so each plain socket gets this call when it is opened.
    fn reset(&self) {
        let _ = self.tcp().map(TcpStream::set_zero_linger);
    }
}

impl Reset for TcpStream {
    fn tcp(&self) -> Option<&TcpStream> {
        Some(self)
    }
}

impl Reset for UnixStream {
    fn tcp(&self) -> Option<&TcpStream> {
        None
    }
}

/// A stream that undoes [`Reset::reset`] when it sends its end: all data is written then, and the system must
/// deliver it after the close. It cannot wait for the close, because macOS sets no option once both directions have ended.
pub(crate) struct CleanEnd<S>(pub(crate) S);

impl<S: AsyncRead + Unpin> AsyncRead for CleanEnd<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Reset + Unpin> AsyncWrite for CleanEnd<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.tcp().into_iter().for_each(cancel_reset);
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

/// Makes the following close a normal one again.
pub(crate) fn cancel_reset(tcp: &TcpStream) {
    #[expect(deprecated, reason = "only a linger time above zero blocks the thread")]
    let _ = tcp.set_linger(None);
}

/// Makes the following close a reset if data is still queued. After a normal close, the system would go on
/// sending it. A last small frame with the reason for the close is not worth a reset, which could overtake it.
///
/// Call it before sending a FIN: afterwards the queue always seems empty.
pub(crate) fn discard_backlog(tcp: &TcpStream) {
    if !system::minimize_send_buffer(tcp).unwrap_or(false) {
        tcp.reset();
    }
}

/// Waits until the peer's system has acknowledged all that was written.
///
/// Without `unsafe` code there is no SIOCOUTQ. But a socket is writable only while its send buffer has room,
/// so this shrinks the buffer step by step, until being writable means that the queue is empty.
///
/// # Errors
/// The peer received nothing for `stall_timeout`, or the connection is gone.
pub(crate) async fn acknowledged(tcp: &TcpStream, stall_timeout: Duration) -> io::Result<()> {
    // The socket is not writable while it holds unsent data.
    system::limit_unsent(tcp, 1)?;
    // Most queues are empty already, and the steps cost more than a resumed handshake.
    let mut can_shrink = !system::minimize_send_buffer(tcp)?;
    while can_shrink {
        can_shrink = system::shrink_send_buffer(tcp)?;
        // tokio caches whether a socket is writable; a new registration asks the system again.
        let duplicate: StdTcpStream = tcp.as_fd().try_clone_to_owned()?.into();
        timeout(stall_timeout, TcpStream::from_std(duplicate)?.writable()).await??;
    }
    // Without that limit, the last segment may not even be sent.
    if !system::LIMITS_UNSENT || !tcp.peer_addr()?.ip().to_canonical().is_loopback() {
        sleep(LAST_SEGMENT).await;
    }
    Ok(())
}

/// Sends a FIN, and waits until the peer has acknowledged it and has sent its own. No event reports that, but the
/// socket has no peer afterwards.
pub(crate) async fn closed(tcp: &TcpStream) {
    let _ = system::shut_down_writing(tcp);
    let mut pause = Duration::from_millis(1);
    while tcp.peer_addr().is_ok() {
        sleep(pause).await;
        pause = (pause * 2).min(Duration::from_secs(1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn a_reset_follows_the_last_byte() {
        // As much as fits into the buffers of two sockets.
        const MUCH: usize = 1 << 20;
        for tail in [0, 1, 1_700] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let mut sender = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let (mut receiver, _) = listener.accept().await.unwrap();
            sender.write_all(&vec![7; MUCH + tail]).await.unwrap();
            let reading = async {
                let mut received = Vec::new();
                let end = receiver.read_to_end(&mut received).await;
                (received.len(), end.is_err())
            };
            let ending = async {
                acknowledged(&sender, Duration::from_secs(30)).await.unwrap();
                sender.reset();
                drop(sender);
            };
            let (received, ()) = tokio::join!(reading, ending);
            assert_eq!(received, (MUCH + tail, true));
        }
    }

    #[tokio::test]
    async fn an_empty_queue_needs_no_wait() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let sender = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let at_once = futures_util::FutureExt::now_or_never(acknowledged(&sender, Duration::from_secs(30)));
        assert_eq!(matches!(at_once, Some(Ok(()))), system::LIMITS_UNSENT);
    }

    #[tokio::test]
    async fn the_wait_for_a_peer_that_reads_nothing_ends() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let sender = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let _receiver = listener.accept().await.unwrap();
        // Fills both buffers.
        while timeout(Duration::from_millis(100), sender.writable()).await.is_ok() {
            let _ = sender.try_write(&[7; 64 << 10]);
        }
        let late = acknowledged(&sender, Duration::from_millis(10)).await.unwrap_err();
        assert_eq!(late.kind(), io::ErrorKind::TimedOut);
    }
}
