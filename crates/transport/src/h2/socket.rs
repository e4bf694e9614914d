//! The byte stream below HTTP/2: records that the peer is alive, reads in turns, and lingers before its close.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

/// The connection yields after reading so much, and its streams pass the data on while it is in the CPU's cache.
/// h2 itself reads until their windows are full.
const TURN_BYTES: usize = 63 << 10;
/// After less data than this, no WINDOW_UPDATE is expected: half the default window (RFC 9113 6.9.2).
const LINGER_FROM_BYTES: usize = 32 << 10;
/// How long the peer has to receive the last data and to close its side.
const LINGER: Duration = Duration::from_secs(30);

/// A flag that is set if data has arrived since the last call of `take`.
#[derive(Clone, Default)]
pub(super) struct Activity(Arc<AtomicBool>);

impl Activity {
    pub(super) fn take(&self) -> bool {
        self.0.swap(false, Ordering::Relaxed)
    }
}

/// The byte stream below HTTP/2.
pub(super) struct Socket<IO> {
    io: IO,
    activity: Activity,
    /// Bytes read in this turn.
    read: usize,
    written: usize,
    /// Set when our side is shut down.
    lingers_until: Option<Pin<Box<Sleep>>>,
}

impl<IO> Socket<IO> {
    pub(super) fn new(io: IO, activity: Activity) -> Socket<IO> {
        Socket { io, activity, read: 0, written: 0, lingers_until: None }
    }

    fn count_written(&mut self, count: usize) -> usize {
        self.written = self.written.saturating_add(count);
        count
    }
}

impl<IO: AsyncRead + Unpin> AsyncRead for Socket<IO> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.read >= TURN_BYTES {
            self.read = 0;
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let before = buf.filled().len();
        let polled = Pin::new(&mut self.io).poll_read(cx, buf);
        if buf.filled().len() > before {
            self.activity.0.store(true, Ordering::Relaxed);
        }
        self.read = if polled.is_ready() { self.read + buf.filled().len() - before } else { 0 };
        polled
    }
}

impl<IO: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Socket<IO> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, buf).map_ok(|count| self.count_written(count))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, bufs).map_ok(|count| self.count_written(count))
    }

    /// Forwards the capability. Without it, the header of a frame would get its own TLS record.
    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    /// Ends our side, and discards what arrives until the peer ends its own. The system would answer a
    /// WINDOW_UPDATE for a closed socket with a reset, and drop the data that is still on its way.
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.lingers_until.is_none() {
            ready!(Pin::new(&mut this.io).poll_shutdown(cx))?;
        }
        if this.written < LINGER_FROM_BYTES {
            return Poll::Ready(Ok(()));
        }
        let deadline = this.lingers_until.get_or_insert_with(|| Box::pin(sleep(LINGER)));
        let mut ignored = [0; 512];
        while deadline.as_mut().poll(cx).is_pending() {
            let mut ignored = ReadBuf::new(&mut ignored);
            if ready!(Pin::new(&mut this.io).poll_read(cx, &mut ignored)).is_err()
                || ignored.filled().is_empty()
            {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_shutdown_waits_for_the_peer_within_a_limit() {
        let second = Duration::from_secs(1);
        let cases = [(1, second, Duration::ZERO), (1 << 20, second, second), (1 << 20, LINGER * 2, LINGER)];
        for (bytes, closes_after, expected) in cases {
            let (near, mut far) = duplex(2 << 20);
            let mut socket = Socket::new(near, Activity::default());
            socket.write_all(&vec![0; bytes]).await.unwrap();
            far.write_all(b"a window update").await.unwrap();
            tokio::spawn(async move {
                far.read_to_end(&mut Vec::new()).await.unwrap();
                sleep(closes_after).await;
            });
            let begin = Instant::now();
            socket.shutdown().await.unwrap();
            assert_eq!(begin.elapsed(), expected);
        }
    }
}
