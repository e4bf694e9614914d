//! Dials HTTP/2 connections, which carry one stream for each proxied connection.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use bytes::Bytes;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_runtime::net::yield_first::YieldFirst;
use certus_tls::{Admission, explain_source};
use certus_transport::h2::{self, Ask, H2Client, H2Stream, OpenError};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::task::TaskTracker;

use crate::proxy::bearer::TokenFile;
use crate::proxy::dialer::pool::{Opened, SharedConnection, Usage};
use crate::proxy::stream::transport_stream::SocketStream;

/// A dialed connection.
#[derive(Clone)]
pub(crate) struct H2Connection {
    client: H2Client,
    request: Ask,
    token: Option<Arc<TokenFile>>,
    pub(crate) admission: Admission,
    pub(crate) exporter: Option<[u8; 32]>,
    usage: Arc<Usage>,
    /// The first error of the stream below, if the peer or a policy is its cause.
    cause: Arc<OnceLock<Diagnostic>>,
}

impl H2Connection {
    /// Starts HTTP/2 over `outer`. Each stream is requested with `request`, and presents `token`.
    pub(crate) async fn new(
        outer: SocketStream,
        admission: Admission,
        exporter: Option<[u8; 32]>,
        request: Ask,
        token: Option<Arc<TokenFile>>,
        drivers: &TaskTracker,
    ) -> Result<H2Connection, Diagnostic> {
        let cause = Arc::default();
        let outer = ErrorRecorder { outer: outer.without_cut_errors(), cause: Arc::clone(&cause) };
        let connected = h2::connect(outer, h2::Limits::default()).await;
        let (client, driver) = connected.map_err(|error| error.explain())?;
        let cut = admission.cancelled();
        let kept = admission.clone();
        drivers.spawn(YieldFirst::new(Box::pin(async move {
            tokio::select! {
                // Dropping the driver closes the connection.
                () = cut.cancelled() => {}
                _ = driver => {}
            }
            kept.close();
        })));
        Ok(H2Connection { client, request, token, admission, exporter, usage: Arc::default(), cause })
    }

    fn explain(&self, error: &OpenError) -> Diagnostic {
        self.cause.get().cloned().unwrap_or_else(|| error.explain())
    }
}

impl SharedConnection for H2Connection {
    type Stream = H2Stream;

    fn is_usable(&self) -> bool {
        self.admission.is_usable()
    }

    fn usage(&self) -> &Arc<Usage> {
        &self.usage
    }

    fn streams_max(&self) -> usize {
        self.client.streams_max()
    }

    async fn open(&self, _wait: bool, early_data: Bytes) -> Opened<H2Stream> {
        let token = match self.token.as_ref().map(|token| token.current()).transpose() {
            Ok(token) => token,
            Err(why) => return Opened::Refused(why),
        };
        match self.client.begin_with_token(&self.request, token.as_ref(), early_data).await {
            Ok(stream) => Opened::Stream(stream),
            Err(error @ OpenError::Closed { is_unprocessed: true, .. }) => {
                Opened::Unprocessed(self.explain(&error))
            }
            Err(error @ OpenError::Closed { .. }) => Opened::Lost(self.explain(&error)),
            // RFC 9113 8.7: the peer did not process it.
            Err(error @ OpenError::Reset { is_unprocessed: true, .. }) => {
                Opened::Unprocessed(error.explain())
            }
            Err(error) => Opened::Refused(error.explain()),
        }
    }

    fn retire(&self) {
        self.admission.end();
    }
}

/// Records why the stream below failed: the `h2` crate does not keep the error's source.
struct ErrorRecorder {
    outer: SocketStream,
    cause: Arc<OnceLock<Diagnostic>>,
}

impl ErrorRecorder {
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

impl AsyncRead for ErrorRecorder {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.outer).poll_read(cx, buf);
        self.record(polled)
    }
}

impl AsyncWrite for ErrorRecorder {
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
        let polled = Pin::new(&mut self.outer).poll_shutdown(cx);
        self.record(polled)
    }
}
