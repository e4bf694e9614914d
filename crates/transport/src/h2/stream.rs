//! One proxied connection as a byte stream, with the flow control and half-close of HTTP/2.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use ::h2::client::SendRequest;
use bytes::{Buf, Bytes};
use h2::{Reason, RecvStream, SendStream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::SEND_BUFFER;
use super::error::H2Error;
use super::window::Lag;
use crate::copy::{copied, put};

/// The most that one write accepts, so that one stream does not reserve the whole window of the connection.
const WRITE_BYTES_MAX: usize = 64 << 10;

/// A stream. `shutdown` ends the outgoing direction and leaves the other one open. If it is dropped before
/// both directions have ended, the stream is reset: the peer gets `ConnectionReset` instead of an end if
/// `shutdown` was not called, or if this is the client.
pub struct H2Stream {
    send: SendStream<Bytes>,
    receive: RecvStream,
    /// Received but unread data. Reading it reopens the window.
    unread: Bytes,
    lag: Lag,
    is_shut: bool,
    connection: Option<ClientConnection>,
}

/// The client's connection, as held by one of its streams. It counts the open streams.
pub(super) struct ClientConnection {
    requests: SendRequest<Bytes>,
    streams: Arc<AtomicUsize>,
}

impl ClientConnection {
    pub(super) fn new(requests: SendRequest<Bytes>, streams: Arc<AtomicUsize>) -> ClientConnection {
        streams.fetch_add(1, Ordering::Relaxed);
        ClientConnection { requests, streams }
    }

    /// Returns why the connection accepts no more streams, or `None` if it still accepts them.
    pub(super) fn ended(&mut self, cx: &mut Context<'_>) -> Option<H2Error> {
        match self.requests.poll_ready(cx) {
            Poll::Ready(Err(error)) => Some(H2Error::of(&error)),
            _ => None,
        }
    }
}

impl Drop for ClientConnection {
    fn drop(&mut self) {
        self.streams.fetch_sub(1, Ordering::Relaxed);
    }
}

impl H2Stream {
    pub(super) fn new(
        send: SendStream<Bytes>,
        receive: RecvStream,
        lag: Lag,
        connection: Option<ClientConnection>,
    ) -> H2Stream {
        H2Stream { send, receive, unread: Bytes::new(), lag, is_shut: false, connection }
    }

    /// Resets both directions with this reason.
    pub fn reset(mut self, reason: Reason) {
        self.is_shut = true;
        self.send.send_reset(reason);
    }

    /// Waits until the connection has sent all written data, because a reset drops the rest. The send buffer
    /// is empty when its whole capacity is available.
    #[doc(hidden)]
    pub async fn sent(&mut self) {
        self.send.reserve_capacity(SEND_BUFFER);
        while self.send.capacity() < SEND_BUFFER {
            let more = std::future::poll_fn(|cx| self.send.poll_capacity(cx)).await;
            if !matches!(more, Some(Ok(_))) {
                return;
            }
        }
    }

    /// Returns the reason why no more data can be sent.
    fn send_closed_error(&mut self, cx: &mut Context<'_>) -> io::Error {
        match self.send.poll_reset(cx) {
            Poll::Ready(Ok(reason)) => reset_error(reason),
            Poll::Ready(Err(error)) => self.write_error(cx, &error),
            Poll::Pending => io::ErrorKind::BrokenPipe.into(),
        }
    }

    fn write_error(&mut self, cx: &mut Context<'_>, error: &::h2::Error) -> io::Error {
        match error.reason() {
            Some(reason) if !error.is_go_away() => reset_error(reason),
            _ => self.connection_error(cx, error),
        }
    }

    /// Converts a stream's error. A stream only knows that its connection has ended, but the connection may
    /// know why.
    fn connection_error(&mut self, cx: &mut Context<'_>, error: &::h2::Error) -> io::Error {
        let why =
            self.connection.as_mut().filter(|_| error.is_io()).and_then(|connection| connection.ended(cx));
        why.unwrap_or_else(|| H2Error::of(error)).into_io()
    }
}

/// Converts the reason of a reset. With `NO_ERROR` the peer has sent everything and reads no more (RFC 9113
/// 8.1).
fn reset_error(reason: Reason) -> io::Error {
    if reason == Reason::NO_ERROR {
        return io::Error::new(io::ErrorKind::BrokenPipe, "the peer reads no more");
    }
    H2Error::Reset { reason: reason.description().to_owned() }.into_io()
}

impl AsyncRead for H2Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if buf.remaining() == 0 {
            return Poll::Ready(Ok(()));
        }
        while this.unread.is_empty() {
            let polled = this.receive.poll_data(cx);
            this.lag.set(matches!(polled, Poll::Ready(Some(Ok(_)))));
            match ready!(polled) {
                Some(Ok(data)) => this.unread = data,
                Some(Err(error)) if error.is_reset() && error.reason() == Some(Reason::NO_ERROR) => {
                    return Poll::Ready(Ok(()));
                }
                Some(Err(error)) => return Poll::Ready(Err(this.connection_error(cx, &error))),
                None => return Poll::Ready(Ok(())),
            }
        }
        let count = this.unread.len().min(buf.remaining());
        put(buf, &this.unread[..count]);
        this.unread.advance(count);
        // Fails only if more is released than was received.
        let _ = this.receive.flow_control().release_capacity(count);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for H2Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let this = &mut *self;
        if this.is_shut {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if buf.is_empty() {
            return Poll::Ready(Ok(0));
        }
        this.send.reserve_capacity(buf.len().min(WRITE_BYTES_MAX));
        // `poll_capacity` is ready only if the capacity grows, so the existing one is used first.
        while this.send.capacity() == 0 {
            match ready!(this.send.poll_capacity(cx)) {
                Some(Ok(_)) => {}
                Some(Err(error)) => return Poll::Ready(Err(this.write_error(cx, &error))),
                None => return Poll::Ready(Err(this.send_closed_error(cx))),
            }
        }
        let count = this.send.capacity().min(buf.len());
        match this.send.send_data(copied(&buf[..count]), false) {
            Ok(()) => Poll::Ready(Ok(count)),
            Err(_) => Poll::Ready(Err(this.send_closed_error(cx))),
        }
    }

    /// Does nothing: the connection sends written data without a flush.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.is_shut {
            return Poll::Ready(Ok(()));
        }
        self.is_shut = true;
        match self.send.send_data(Bytes::new(), true) {
            Ok(()) => Poll::Ready(Ok(())),
            Err(_) => Poll::Ready(Err(self.send_closed_error(cx))),
        }
    }
}

impl Drop for H2Stream {
    fn drop(&mut self) {
        if !self.is_shut {
            self.send.send_reset(Reason::CANCEL);
        }
    }
}
