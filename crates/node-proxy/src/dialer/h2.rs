//! Dials HTTP/2 connections, which carry one stream for each proxied connection.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_runtime::net::yield_first::YieldFirst;
use certus_tls::Admission;
use certus_transport::h2::{self, Ask, H2Client, H2Stream, OpenError};
use tokio_util::task::TaskTracker;

use crate::dialer::bearer::TokenFile;
use crate::dialer::pool::{Opened, SharedConnection, Usage};
use crate::stream::h2_socket::H2Socket;
use crate::stream::transport_stream::SocketStream;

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
        let outer = H2Socket::new(outer, admission.clone());
        let cause = outer.cause.clone();
        let (client, driver) = h2::connect(outer, h2::Limits::default()).await?;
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
    type Reservation = ();

    fn is_usable(&self) -> bool {
        self.admission.is_usable()
    }

    fn usage(&self) -> &Arc<Usage> {
        &self.usage
    }

    fn reserve(&self) -> Option<()> {
        (self.usage.streams.count() < self.client.streams_max()).then_some(())
    }

    async fn open(&self, _: Option<()>, early_data: Bytes) -> Opened<H2Stream> {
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
