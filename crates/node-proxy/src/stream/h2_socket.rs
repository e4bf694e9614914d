//! The socket of an HTTP/2 connection, which the `h2` crate owns: records why it failed, and ends it after a cut.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use certus_pki::diagnostic::Diagnostic;
use certus_tls::{Admission, explain_source};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::stream::socket::{Reset, discard_backlog};
use crate::stream::transport_stream::SocketStream;

pub(crate) struct H2Socket {
    outer: SocketStream,
    admission: Admission,
    /// True if our side has ended without a cut. Its last data may still be queued.
    has_finished: bool,
    /// The first error, if the peer or a policy is its cause. The `h2` crate does not keep an error's source.
    pub(crate) cause: Arc<OnceLock<Diagnostic>>,
}

impl H2Socket {
    pub(crate) fn new(outer: SocketStream, admission: Admission) -> H2Socket {
        H2Socket { outer: outer.without_cut_errors(), admission, has_finished: false, cause: Arc::default() }
    }

    fn record<T>(&self, polled: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if let Poll::Ready(Err(error)) = &polled
            && let Some(why) = explain_source(error)
        {
            // Later errors follow from the first.
            let _ = self.cause.set(why);
        }
        polled
    }
}

impl Drop for H2Socket {
    fn drop(&mut self) {
        match self.admission.cut() {
            Some(_) if self.has_finished => self.outer.tcp().reset(),
            Some(_) => discard_backlog(self.outer.tcp()),
            None => {}
        }
    }
}

impl AsyncRead for H2Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.outer).poll_read(cx, buf);
        self.record(polled)
    }
}

impl AsyncWrite for H2Socket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.outer).poll_write(cx, buf);
        self.record(polled)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.outer).poll_write_vectored(cx, bufs);
        self.record(polled)
    }

    /// Delegates to the stream below: otherwise a frame's header would get a TLS record of its own.
    fn is_write_vectored(&self) -> bool {
        self.outer.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.outer).poll_flush(cx);
        self.record(polled)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.admission.cut() {
            Some(_) => discard_backlog(self.outer.tcp()),
            None => self.has_finished = true,
        }
        let polled = Pin::new(&mut self.outer).poll_shutdown(cx);
        self.record(polled)
    }
}
