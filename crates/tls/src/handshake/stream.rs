//! A TLS byte stream whose reads and writes fail once the connection is cut.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use certus_pki::Epoch;
use futures_util::task::AtomicWaker;
use rustls_pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::CancellationToken;

use crate::connections::connection::Connection;
use crate::connections::connection_info::PeerIdentity;
use crate::connections::lifecycle::Cut;
use crate::error;
use crate::handshake::read_ahead::ReadAhead;
use crate::peer_check::admission::Admission;

type RustlsStream<IO> = tokio_rustls::TlsStream<ReadAhead<IO>>;

/// A TLS connection whose peer was accepted.
///
/// When the peer loses trust, every pending and later read and write fails with an error whose inner error is
/// [`Cut`]. The connection leaves the registry when the stream and all clones of its [`Admission`] are
/// dropped.
pub struct TlsStream<IO> {
    tls: RustlsStream<IO>,
    admission: Admission,
    /// True if reads and writes fail after a cut.
    fails_when_cut: bool,
}

impl<IO> TlsStream<IO> {
    pub(crate) fn new(tls: RustlsStream<IO>, admission: Admission) -> TlsStream<IO> {
        TlsStream { tls, admission, fails_when_cut: true }
    }

    fn connection(&self) -> &Connection {
        self.admission.connection()
    }

    /// Returns the connection's admission. A clone may outlive the stream.
    pub fn admission(&self) -> &Admission {
        &self.admission
    }

    /// Lets reads and writes continue after the connection is cut, for protocols with a closing message of
    /// their own. The caller must watch [`Admission::cancelled`], and must not carry application data after
    /// it is cancelled.
    #[must_use]
    pub fn without_cut_errors(self) -> TlsStream<IO> {
        TlsStream { fails_when_cut: false, ..self }
    }

    /// Does the same as [`TlsStream::without_cut_errors`], for a stream that cannot be moved.
    pub fn end_by_caller(&mut self) {
        self.fails_when_cut = false;
    }

    /// Returns true if the peer has confirmed that it accepts us. A server and a TLS 1.2 client know this at
    /// the end of the handshake. A TLS 1.3 client finishes its handshake before the server verifies it, so
    /// the confirmation is a session ticket, which the next read processes. If the server sends no tickets,
    /// this stays false, and only the server's first data shows acceptance.
    pub fn is_confirmed(&self) -> bool {
        match &self.tls {
            tokio_rustls::TlsStream::Server(_) => true,
            tokio_rustls::TlsStream::Client(tls) => {
                let connection = tls.get_ref().1;
                connection.protocol_version() == Some(rustls::ProtocolVersion::TLSv1_2)
                    || connection.tls13_tickets_received() > 0
            }
        }
    }

    /// Returns the TLS version, `1.2` or `1.3`.
    pub fn version(&self) -> &'static str {
        match self.tls.get_ref().1.protocol_version() {
            Some(rustls::ProtocolVersion::TLSv1_2) => "1.2",
            _ => "1.3",
        }
    }

    /// Returns the authenticated peer; `None` only if the listener accepts clients without a certificate.
    pub fn peer(&self) -> Option<&PeerIdentity> {
        self.connection().peer.as_ref()
    }

    /// Returns the certificate chain of the peer, leaf first; empty if it presented none.
    pub fn peer_chain(&self) -> &[CertificateDer<'static>] {
        self.tls.get_ref().1.peer_certificates().unwrap_or_default()
    }

    /// Returns true if the handshake resumed a session.
    pub fn resumed(&self) -> bool {
        self.connection().resumed
    }

    /// Returns the epoch of the bundle at admission.
    pub fn epoch(&self) -> Epoch {
        self.connection().epoch
    }

    /// Returns the negotiated application protocol.
    pub fn alpn(&self) -> Option<&[u8]> {
        self.tls.get_ref().1.alpn_protocol()
    }

    /// Returns the name that the client has asked for (SNI); `None` on the client's side.
    pub fn requested_name(&self) -> Option<&str> {
        match &self.tls {
            RustlsStream::Server(tls) => tls.get_ref().1.server_name(),
            RustlsStream::Client(_) => None,
        }
    }

    /// Returns the byte stream below TLS.
    pub fn get_ref(&self) -> &IO {
        self.tls.get_ref().0.inner()
    }

    /// Returns why the connection was cut; `None` while it is open.
    pub fn cut(&self) -> Option<Cut> {
        self.admission.cut()
    }

    /// Returns a token that is cancelled when the connection is cut.
    pub fn cancelled(&self) -> CancellationToken {
        self.admission.cancelled()
    }

    /// Exports 32 bytes of keying material, which only the two ends of this connection know (RFC 8446 7.5).
    /// `None` if the TLS version does not support it.
    pub fn exporter(&self, label: &[u8], context: &[u8]) -> Option<[u8; 32]> {
        let output = [0; 32];
        let context = Some(context);
        match &self.tls {
            tokio_rustls::TlsStream::Client(tls) => {
                tls.get_ref().1.export_keying_material(output, label, context).ok()
            }
            tokio_rustls::TlsStream::Server(tls) => {
                tls.get_ref().1.export_keying_material(output, label, context).ok()
            }
        }
    }

    /// Polls `io`, unless the connection is cut. A cut wakes the task while `io` is pending.
    fn poll_unless_cut<T>(
        &mut self,
        cx: &mut Context<'_>,
        waker: impl FnOnce(&Connection) -> &AtomicWaker,
        io: impl FnOnce(Pin<&mut RustlsStream<IO>>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>>
    where
        IO: AsyncRead + AsyncWrite + Unpin,
    {
        let connection = self.admission.connection();
        if !self.fails_when_cut {
            return io(Pin::new(&mut self.tls), cx).map_err(error::explain_io_error);
        }
        if let Some(reason) = connection.cut_reason() {
            return Poll::Ready(Err(Cut { reason: reason.clone() }.into()));
        }
        let polled = io(Pin::new(&mut self.tls), cx);
        if polled.is_pending() {
            waker(connection).register(cx.waker());
            // A cut between the first check and the registration of the waker has woken no task.
            if let Some(reason) = connection.cut_reason() {
                return Poll::Ready(Err(Cut { reason: reason.clone() }.into()));
            }
        }
        polled.map_err(error::explain_io_error)
    }
}

impl<IO: AsyncRead + AsyncWrite + Unpin> AsyncRead for TlsStream<IO> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.poll_unless_cut(cx, |connection| &connection.reader, |tls, cx| tls.poll_read(cx, buf))
    }
}

impl<IO: AsyncRead + AsyncWrite + Unpin> AsyncWrite for TlsStream<IO> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_unless_cut(cx, |connection| &connection.writer, |tls, cx| tls.poll_write(cx, buf))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll_unless_cut(cx, |connection| &connection.writer, |tls, cx| tls.poll_write_vectored(cx, bufs))
    }

    fn is_write_vectored(&self) -> bool {
        self.tls.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_unless_cut(cx, |connection| &connection.writer, |tls, cx| tls.poll_flush(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_unless_cut(cx, |connection| &connection.writer, |tls, cx| tls.poll_shutdown(cx))
    }
}
