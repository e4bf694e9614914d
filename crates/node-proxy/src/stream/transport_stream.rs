//! The stream of a tunnel over any transport, and how each transport ends it.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use certus_pki::diagnostic::Diagnostic;
use certus_pki::error_code;
use certus_tls::TlsStream;
use certus_transport::e2e::E2eStream;
use certus_transport::h2::H2Stream;
use certus_transport::ws::{self, WsStream};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::context::CLOSE_TIMEOUT;
use crate::stream::open_streams::CountedStream;
use crate::stream::quic_stream::QuicStream;
use crate::stream::sniff::Peeked;
use crate::stream::socket::{Reset, acknowledged, discard_backlog};

/// The send buffer of an HTTP/2 stream is small and waits only for the connection. If the peer's window is
/// smaller than the buffer, nothing reports when it is empty.
const SENT_TIMEOUT: Duration = Duration::from_secs(10);

/// The stream directly on a socket.
pub(crate) enum SocketStream {
    Tls(Box<TlsStream<Peeked<TcpStream>>>),
    /// Without TLS, or with TLS that a proxy ends.
    Plain(Box<Peeked<TcpStream>>),
}

impl SocketStream {
    /// Returns keying material that only the two TLS endpoints know (RFC 8446 7.5), if there is TLS.
    pub(crate) fn exporter(&self, label: &[u8]) -> Option<[u8; 32]> {
        match self {
            SocketStream::Tls(tls) => tls.exporter(label, b""),
            SocketStream::Plain(_) => None,
        }
    }

    /// Returns the ALPN protocol.
    pub(crate) fn alpn(&self) -> Option<&[u8]> {
        match self {
            SocketStream::Tls(tls) => tls.alpn(),
            SocketStream::Plain(_) => None,
        }
    }

    pub(super) fn tcp(&self) -> &TcpStream {
        match self {
            SocketStream::Tls(tls) => tls.get_ref().inner(),
            SocketStream::Plain(tcp) => tcp.inner(),
        }
    }

    /// Makes reads and writes go on after a cut, for protocols that send a reason before they end a
    /// connection.
    pub(crate) fn without_cut_errors(self) -> SocketStream {
        match self {
            SocketStream::Tls(tls) => SocketStream::Tls(Box::new((*tls).without_cut_errors())),
            plain => plain,
        }
    }
}

/// The stream of a tunnel. The streams are boxed, because the futures of a connection reserve space for several
/// copies of this type.
pub(crate) enum TransportStream {
    /// A socket of its own.
    Tcp(SocketStream),
    /// One of many in HTTP/2. The dialing side counts its streams.
    H2(
        Box<H2Stream>,
        #[expect(dead_code, reason = "counts the stream until it is dropped")] Option<CountedStream>,
    ),
    /// A WebSocket of its own.
    Ws(Box<WsStream<SocketStream>>),
    /// One of many in QUIC.
    Quic(Box<QuicStream>),
    /// An end-to-end session inside one of the others.
    Sealed(Box<E2eStream<TransportStream>>),
}

impl TransportStream {
    /// Returns true if the stream has a connection of its own. Multiplexed streams end with their connection.
    pub(crate) fn is_alone(&self) -> bool {
        match self {
            TransportStream::Tcp(_) | TransportStream::Ws(_) => true,
            TransportStream::H2(..) | TransportStream::Quic(_) => false,
            TransportStream::Sealed(sealed) => sealed.get_ref().is_alone(),
        }
    }

    /// Returns true if the end of one side ends both directions, as a WebSocket's Close does (RFC 6455
    /// 5.5.1).
    pub(crate) fn closes_both_ways(&self) -> bool {
        match self {
            TransportStream::Ws(_) => true,
            TransportStream::Tcp(_) | TransportStream::H2(..) | TransportStream::Quic(_) => false,
            TransportStream::Sealed(sealed) => sealed.get_ref().closes_both_ways(),
        }
    }

    /// Ends a drained stream, if that takes more than ending our direction.
    pub(crate) async fn close_drained(self) {
        match self {
            TransportStream::Ws(mut socket) => {
                let closing = socket.close(ws::CLOSE_GOING_AWAY, "drained");
                let _ = timeout(CLOSE_TIMEOUT, closing).await;
            }
            TransportStream::Sealed(sealed) => Box::pin(sealed.into_inner().close_drained()).await,
            TransportStream::Tcp(_) | TransportStream::H2(..) | TransportStream::Quic(_) => {}
        }
    }

    /// Returns the socket, if the stream has one of its own.
    pub(crate) fn socket(&self) -> Option<&TcpStream> {
        match self {
            TransportStream::Tcp(outer) => Some(outer.tcp()),
            TransportStream::Ws(socket) => Some(socket.inner().tcp()),
            TransportStream::H2(..) | TransportStream::Quic(_) => None,
            TransportStream::Sealed(sealed) => sealed.get_ref().socket(),
        }
    }

    /// Waits until [`TransportStream::abort`] can drop no written data. Gives up if nothing moves for
    /// `stall_timeout`.
    pub(crate) async fn deliver(&mut self, stall_timeout: Duration) {
        let _ = timeout(stall_timeout, self.flush()).await;
        match self {
            TransportStream::Tcp(_) | TransportStream::Ws(_) => {
                if let Some(tcp) = self.socket() {
                    let _ = acknowledged(tcp, stall_timeout).await;
                }
            }
            TransportStream::H2(stream, _) => {
                let _ = timeout(stall_timeout.min(SENT_TIMEOUT), stream.sent()).await;
            }
            TransportStream::Quic(stream) => {
                let _ = timeout(stall_timeout, stream.break_off()).await;
            }
            TransportStream::Sealed(sealed) => Box::pin(sealed.get_mut().deliver(stall_timeout)).await,
        }
    }

    /// Aborts the stream, so that the peer does not take it for complete: the peer or this node lost trust,
    /// or the other side of the proxied connection broke.
    pub(crate) async fn abort(self, why: &Diagnostic) {
        match self {
            TransportStream::Tcp(outer) => outer.tcp().reset(),
            TransportStream::H2(stream, _) => stream.reset(::h2::Reason::CANCEL),
            TransportStream::Ws(mut socket) => {
                let code = match why.code {
                    code if (1100..1200).contains(&code.number()) => ws::CLOSE_POLICY,
                    // This node's certificate or its revocation data is no longer valid.
                    error_code::OWN_CERTIFICATE | error_code::TRUST_STALE => ws::CLOSE_POLICY,
                    error_code::UNAVAILABLE => ws::CLOSE_GOING_AWAY,
                    _ => ws::CLOSE_BROKEN,
                };
                // The close may send a FIN, or may only add buffered data to the queue.
                discard_backlog(socket.inner().tcp());
                let closing = socket.close(code, &why.message);
                // The peer may not read it.
                let _ = timeout(CLOSE_TIMEOUT, closing).await;
                discard_backlog(socket.inner().tcp());
            }
            TransportStream::Quic(mut stream) => stream.abort(),
            TransportStream::Sealed(sealed) => Box::pin(sealed.into_inner().abort(why)).await,
        }
    }
}

/// Only `tcp` can take a bare FIN for the end of the data: without TLS, with `close_notify: optional`, or in another program.
/// The other transports and end-to-end sessions have a message for it.
impl Reset for TransportStream {
    fn tcp(&self) -> Option<&TcpStream> {
        match self {
            TransportStream::Tcp(outer) => Some(outer.tcp()),
            _ => None,
        }
    }
}

/// Implements `AsyncRead` and `AsyncWrite` for an enum of streams.
macro_rules! delegate_streams {
    ($name:ty { $($variant:ident),* }) => {
        impl AsyncRead for $name {
            fn poll_read(
                self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                buf: &mut ReadBuf<'_>,
            ) -> Poll<io::Result<()>> {
                match self.get_mut() {
                    $(Self::$variant(stream, ..) => Pin::new(stream).poll_read(cx, buf),)*
                }
            }
        }

        impl AsyncWrite for $name {
            fn poll_write(
                self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                buf: &[u8],
            ) -> Poll<io::Result<usize>> {
                match self.get_mut() {
                    $(Self::$variant(stream, ..) => Pin::new(stream).poll_write(cx, buf),)*
                }
            }

            fn poll_write_vectored(
                self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                bufs: &[io::IoSlice<'_>],
            ) -> Poll<io::Result<usize>> {
                match self.get_mut() {
                    $(Self::$variant(stream, ..) => Pin::new(stream).poll_write_vectored(cx, bufs),)*
                }
            }

            // HTTP/2 then writes a frame's header and payload together.
            fn is_write_vectored(&self) -> bool {
                match self {
                    $(Self::$variant(stream, ..) => stream.is_write_vectored(),)*
                }
            }

            fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                match self.get_mut() {
                    $(Self::$variant(stream, ..) => Pin::new(stream).poll_flush(cx),)*
                }
            }

            fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                match self.get_mut() {
                    $(Self::$variant(stream, ..) => Pin::new(stream).poll_shutdown(cx),)*
                }
            }
        }
    };
}
pub(crate) use delegate_streams;

delegate_streams!(TransportStream { Tcp, H2, Ws, Quic, Sealed });
delegate_streams!(SocketStream { Tls, Plain });
