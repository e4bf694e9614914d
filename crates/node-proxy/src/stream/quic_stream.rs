//! A QUIC stream as a byte stream in both directions.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use quinn::{RecvStream, SendStream, StoppedError, VarInt};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio_util::sync::DropGuard;

use crate::context::CLOSE_TIMEOUT;
use crate::stream::open_streams::CountedStream;

/// The error code of a stream that broke.
pub(crate) const ABORTED: VarInt = VarInt::from_u32(0x500);

type Acknowledged = Pin<Box<dyn Future<Output = Result<Option<VarInt>, StoppedError>> + Send>>;

/// A stream. If it is dropped before its shutdown, it is reset: quinn alone would finish it as if it were
/// complete.
pub(crate) struct QuicStream {
    pub(crate) send: SendStream,
    pub(crate) receive: RecvStream,
    is_shut: bool,
    /// Completes when the peer has received everything. Closing the connection earlier drops what is on its
    /// way.
    acknowledged: Option<Acknowledged>,
    pub(crate) counted: Option<CountedStream>,
    /// Keeps the connection open.
    pub(crate) user: Option<Arc<DropGuard>>,
}

impl QuicStream {
    pub(crate) fn new(send: SendStream, receive: RecvStream, counted: Option<CountedStream>) -> QuicStream {
        QuicStream { send, receive, is_shut: false, acknowledged: None, counted, user: None }
    }

    /// Ends both directions as broken, and waits until the peer has received what was written before.
    ///
    /// quinn drops unread received data when a reset arrives. So our direction is finished cleanly, and the
    /// other one is stopped with the code of a broken stream, which `poll_read` looks for.
    pub(crate) async fn break_off(&mut self) {
        let code = if self.is_shut { VarInt::from_u32(0) } else { ABORTED };
        if self.receive.stop(code).is_err() && !self.is_shut {
            // The other direction has ended and cannot carry the code. The peer has a moment to read, then a
            // reset follows.
            return tokio::time::sleep(CLOSE_TIMEOUT).await;
        }
        let _ = self.shutdown().await;
    }

    /// Returns true if the peer has stopped our direction because the stream broke.
    fn is_broken_off(&self, cx: &mut Context<'_>) -> bool {
        matches!(pin!(self.send.stopped()).poll(cx), Poll::Ready(Ok(Some(ABORTED))))
    }

    /// Resets both directions.
    pub(crate) fn abort(&mut self) {
        self.is_shut = true;
        // Both fail only if the stream has ended before.
        let _ = self.send.reset(ABORTED);
        let _ = self.receive.stop(ABORTED);
    }
}

impl Drop for QuicStream {
    fn drop(&mut self) {
        if !self.is_shut {
            self.abort();
        }
    }
}

impl AsyncRead for QuicStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let has_room = buf.remaining() > 0;
        ready!(Pin::new(&mut self.receive).poll_read(cx, buf))?;
        if buf.filled().len() == before && has_room && self.is_broken_off(cx) {
            let message = "the peer broke the stream off";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionReset, message)));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for QuicStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        AsyncWrite::poll_write(Pin::new(&mut self.send), cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        AsyncWrite::poll_flush(Pin::new(&mut self.send), cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.is_shut {
            ready!(AsyncWrite::poll_shutdown(Pin::new(&mut self.send), cx))?;
            self.is_shut = true;
            self.acknowledged = Some(Box::pin(self.send.stopped()));
        }
        let Some(acknowledged) = &mut self.acknowledged else { return Poll::Ready(Ok(())) };
        let outcome = ready!(acknowledged.as_mut().poll(cx));
        self.acknowledged = None;
        // A peer that has stopped reading has what it needs.
        Poll::Ready(outcome.map(drop).map_err(io::Error::other))
    }
}
