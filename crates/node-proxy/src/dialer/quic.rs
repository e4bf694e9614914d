//! Dials QUIC connections, which carry one stream for each proxied connection.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{ErrorCode, defaults, error_code};
use certus_runtime::metrics::{Metrics, Side};
use certus_runtime::net::connect::{first_of, unreachable};
use certus_runtime::net::quic_endpoint::dialing_endpoint;
use certus_runtime::net::resolve::with_addresses;
use certus_tls::quic::{Link, QuicConnection};
use certus_tls::{Client, HandshakeError};
use certus_transport::BearerToken;
use certus_transport::h2::STREAMS_MAX;
use futures_util::FutureExt;
use parking_lot::Mutex;
use quinn::{ConnectionError, Endpoint, ReadError, ReadExactError};
use tokio::time::{Instant, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use zeroize::Zeroizing;

use crate::context::CLOSE_TIMEOUT;
use crate::dialer::bearer::TokenFile;
use crate::dialer::pool::{Opened, SharedConnection, Usage};
use crate::dialer::transport_probe::is_quic;
use crate::stream::errors::{no_response, refusal};
use crate::stream::quic_protocol::{
    BEARER, CUT, DONE, PLAIN, SEALED, cut_reason, explain_lost, is_unprocessed, silent,
};
use crate::stream::quic_stream::{ABORTED, QuicStream};

/// How many other addresses an error names.
const OTHERS_NAMED: usize = 3;
/// A link is long if this many probes in a row are slow.
const LINK_PROBES: usize = 3;

/// A dialed connection.
#[derive(Clone)]
pub(crate) struct DialedQuic {
    pub(crate) connection: QuicConnection,
    e2e: bool,
    token: Option<Arc<TokenFile>>,
    usage: Arc<Usage>,
    /// Closes the connection when the last clone is dropped.
    users: Arc<DropGuard>,
}

impl DialedQuic {
    pub(crate) fn new(connection: QuicConnection, e2e: bool, token: Option<Arc<TokenFile>>) -> DialedQuic {
        let unused = CancellationToken::new();
        let users = Arc::new(unused.clone().drop_guard());
        let watched = connection.clone();
        let cut = connection.admission().cancelled();
        tokio::spawn(async move {
            let quic = watched.connection();
            tokio::select! {
                () = cut.cancelled() => quic.close(CUT, cut_reason(watched.admission()).as_bytes()),
                () = unused.cancelled() => quic.close(DONE, b"no more streams"),
                _ = quic.closed() => {}
            }
            watched.admission().close();
        });
        DialedQuic { connection, e2e, token, usage: Arc::default(), users }
    }

    fn explain(&self, error: &ConnectionError) -> Diagnostic {
        let address = self.connection.connection().remote_address();
        explain_lost(error).unwrap_or_else(|| {
            Diagnostic::new(error_code::PEER_UNREACHABLE, "the connection to the peer broke")
                .fact("address", address)
                .fact("QUIC says", error)
        })
    }
}

impl SharedConnection for DialedQuic {
    type Stream = QuicStream;
    type Reservation = QuicStream;

    fn is_usable(&self) -> bool {
        self.connection.admission().is_usable() && self.connection.connection().close_reason().is_none()
    }

    fn usage(&self) -> &Arc<Usage> {
        &self.usage
    }

    /// Only flow control shows how many streams the peer allows. Our receive window has room for [`STREAMS_MAX`].
    fn reserve(&self) -> Option<QuicStream> {
        if self.usage.streams.count() >= STREAMS_MAX as usize {
            return None;
        }
        let (send, receive) = self.connection.connection().open_bi().now_or_never()?.ok()?;
        Some(QuicStream::new(send, receive, None))
    }

    async fn open(&self, reservation: Option<QuicStream>, early_data: Bytes) -> Opened<QuicStream> {
        let quic = self.connection.connection();
        let mut stream = match reservation {
            Some(stream) => stream,
            None => match quic.open_bi().await {
                Ok((send, receive)) => QuicStream::new(send, receive, None),
                Err(error) => return Opened::Unprocessed(self.explain(&error)),
            },
        };
        stream.user = Some(self.users.clone());
        let mut response = [0; 2];
        let head = match self.token.as_ref().map(|token| token.current()).transpose() {
            Err(why) => return Opened::Refused(why),
            Ok(Some(token)) if !self.e2e => with_token(&token),
            Ok(_) => Zeroizing::new(vec![if self.e2e { SEALED } else { PLAIN }]),
        };
        let answered = async {
            stream.send.write_all(&head).await.map_err(io::Error::from)?;
            // Fails if the peer refuses the stream. Its response has the reason.
            let _ = stream.send.write_all(&early_data).await;
            stream.receive.read_exact(&mut response).await.map_err(io::Error::other)
        };
        if let Err(error) = answered.await {
            return match quic.close_reason() {
                Some(lost) if is_unprocessed(&lost, stream.send.id().index()) => {
                    Opened::Unprocessed(self.explain(&lost))
                }
                Some(lost) => Opened::Lost(self.explain(&lost)),
                // The peer accepted the stream, which broke before this node read the response.
                None if is_reset_by_peer(&error) => Opened::Refused(no_response(&error)),
                None => Opened::Refused(
                    Diagnostic::new(error_code::STREAM_REFUSED, "the peer reset the stream")
                        .fact("the system says", error),
                ),
            };
        }
        match ErrorCode::from_number(u16::from_be_bytes(response)) {
            code if code.number() == 0 => Opened::Stream(stream),
            code => {
                let why = refusal(code)
                    .fact("reported by", "the peer")
                    .hint("see the peer's log for the expected and the actual value");
                if code == error_code::UNAVAILABLE { Opened::Unprocessed(why) } else { Opened::Refused(why) }
            }
        }
    }

    fn retire(&self) {
        self.connection.admission().end();
    }
}

/// Encodes the head of a stream that presents a token.
fn with_token(token: &BearerToken) -> Zeroizing<Vec<u8>> {
    let token = token.as_bytes();
    // A token has at most 60 KiB.
    let length = u16::try_from(token.len()).unwrap_or(u16::MAX);
    let mut head = Zeroizing::new(Vec::with_capacity(3 + token.len()));
    head.push(BEARER);
    head.extend_from_slice(&length.to_be_bytes());
    head.extend_from_slice(token);
    head
}

/// Returns true if the peer reset a stream that it had accepted. A refused stream ends cleanly.
fn is_reset_by_peer(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<ReadExactError>());
    matches!(cause, Some(ReadExactError::ReadError(ReadError::Reset(code))) if *code == ABORTED)
}

/// The UDP sockets for dialing one peer: one for IPv4 and one for IPv6, each opened when it is needed.
#[derive(Default)]
pub(crate) struct Endpoints(Mutex<[Option<Endpoint>; 2]>);

impl Endpoints {
    /// Connects to the peer at `address`, by the address of the name that answers first.
    pub(crate) async fn connect(
        &self,
        client: &Client,
        address: &str,
        metrics: &Metrics,
    ) -> Result<QuicConnection, Diagnostic> {
        let first_to_answer = |addresses| async move {
            let mut failed = Vec::new();
            first_of(addresses, |next| self.attempt(client, next, metrics), &mut failed).await.ok_or(failed)
        };
        let connected = with_addresses(address, first_to_answer).await;
        connected.map_err(|error| unreachable("the peer", address, &error))?.map_err(|failed| {
            combine_errors(failed).unwrap_or_else(|| {
                Diagnostic::new(error_code::PEER_UNREACHABLE, "the peer does not answer")
                    .fact("address", address)
            })
        })
    }

    /// Closes every connection and notifies the peers.
    pub(crate) async fn close(&self) {
        let endpoints = std::mem::take(&mut *self.0.lock());
        for endpoint in endpoints.into_iter().flatten() {
            endpoint.close(DONE, b"this node ends");
            let _ = timeout(CLOSE_TIMEOUT, endpoint.wait_idle()).await;
        }
    }

    async fn attempt(
        &self,
        client: &Client,
        address: SocketAddr,
        metrics: &Metrics,
    ) -> Result<QuicConnection, (SocketAddr, Diagnostic)> {
        let endpoint = self.endpoint_for(address).map_err(|error| {
            let why = Diagnostic::new(error_code::LISTEN, "cannot open a UDP socket");
            (address, why.fact("the system says", error))
        })?;
        let link = measure_link(address).await;
        let began = Instant::now();
        let outcome = client.connect_quic_over(link, &endpoint, address).await;
        metrics.time_handshake(Side::Client, began, &outcome);
        metrics.handshake(Side::Client, outcome.as_ref().map(drop));
        outcome.map_err(|error| match error {
            // In UDP the handshake is the first sign of a peer.
            HandshakeError::Timeout => (address, silent().fact("address", address)),
            other => (address, other.explain()),
        })
    }

    fn endpoint_for(&self, address: SocketAddr) -> io::Result<Endpoint> {
        let mut endpoints = self.0.lock();
        let slot = &mut endpoints[usize::from(address.is_ipv6())];
        if let Some(endpoint) = slot {
            return Ok(endpoint.clone());
        }
        let endpoint = dialing_endpoint(address)?;
        *slot = Some(endpoint.clone());
        Ok(endpoint)
    }
}

/// Returns the kind of link to `address`. Version Negotiation costs the server no cryptography, so its delay is that of the
/// link. A busy machine delays some answers, and a probe may be lost.
async fn measure_link(address: SocketAddr) -> Link {
    for _ in 0..LINK_PROBES {
        if timeout(Duration::from_millis(defaults::LONG_LINK_MILLIS), is_quic(address)).await.is_ok() {
            return Link::Short;
        }
    }
    Link::Long
}

/// Combines the errors of all addresses of a name. The error of an address that answered is the most useful.
fn combine_errors(mut failed: Vec<(SocketAddr, Diagnostic)>) -> Option<Diagnostic> {
    let answered = failed.iter().rposition(|(_, why)| why.code != error_code::TRANSPORT_SILENT);
    let (_, why) = failed.remove(answered.or(failed.len().checked_sub(1))?);
    let others = failed.iter().take(OTHERS_NAMED);
    Some(others.fold(why, |why, (address, other)| {
        why.fact("another address", format!("{address}: {}", other.message))
    }))
}
