//! The HTTP/2 server: returns the requested streams. The caller accepts or refuses each.

use std::future::poll_fn;
use std::task::{Context, Poll};

use bytes::Bytes;
use certus_pki::{ErrorCode, error_code};
use h2::server::{Builder, Connection, SendResponse};
use h2::{Reason, RecvStream};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;
use zeroize::Zeroizing;

use super::error::H2Error;
use super::keep_alive::KeepAlive;
use super::socket::{Activity, Socket};
use super::stream::H2Stream;
use super::window::{Lag, Receiver, Windows};
use super::{Ask, Limits};
use crate::{bearer, handshake_limit, header_text};

/// A connection on which the peer opens streams.
pub struct H2Server<IO> {
    connection: Connection<Socket<IO>, Bytes>,
    keep_alive: KeepAlive,
    windows: Windows,
}

/// Starts HTTP/2 as the server on `io`.
///
/// # Errors
/// The peer did not answer in time, or does not use HTTP/2.
pub async fn accept<IO>(io: IO, limits: Limits) -> Result<H2Server<IO>, H2Error>
where
    IO: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let mut builder = Builder::new();
    builder
        .initial_window_size(limits.stream_window())
        .initial_connection_window_size(limits.connection_window())
        .max_concurrent_streams(limits.streams_max)
        .max_frame_size(super::FRAME_BYTES_MAX)
        .max_header_list_size(limits.header_list_bytes)
        .max_send_buffer_size(super::SEND_BUFFER)
        .max_concurrent_reset_streams(super::RESETS_REMEMBERED_MAX)
        .max_pending_accept_reset_streams(super::RESETS_PENDING_MAX)
        .max_local_error_reset_streams(Some(super::RESETS_OF_FAULTS_MAX));
    let limit = handshake_limit();
    let activity = Activity::default();
    let io = Socket::new(io, activity.clone());
    let connected = timeout(limit, builder.handshake(io)).await.map_err(|_| H2Error::Late { limit })?;
    let mut connection = connected.map_err(|error| H2Error::of(&error))?;
    let keep_alive = KeepAlive::new(connection.ping_pong(), activity, &limits);
    Ok(H2Server { connection, keep_alive, windows: Windows::new(limits) })
}

impl<IO: AsyncRead + AsyncWrite + Unpin> Receiver for Connection<IO, Bytes> {
    fn set_stream_window(&mut self, bytes: u32) -> Result<(), ::h2::Error> {
        self.set_initial_window_size(bytes)
    }

    fn set_connection_window(&mut self, bytes: u32) {
        self.set_target_window_size(bytes);
    }
}

impl<IO: AsyncRead + AsyncWrite + Unpin> H2Server<IO> {
    /// Returns the next requested stream, or `None` when the connection has ended. Also transfers the data of
    /// all streams, so it must be called until then, and streams must be served by other tasks. Cancel-safe.
    ///
    /// # Errors
    /// The connection failed. It must not be used any more.
    pub async fn next(&mut self) -> Option<Result<Incoming, H2Error>> {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Incoming, H2Error>>> {
        loop {
            match self.connection.poll_accept(cx) {
                Poll::Ready(Some(Ok((request, respond)))) => {
                    if let Some(incoming) = Incoming::read(request, respond, self.windows.lagging.add()) {
                        return Poll::Ready(Some(Ok(incoming)));
                    }
                }
                Poll::Ready(Some(Err(error))) => return Poll::Ready(Some(Err(H2Error::of(&error)))),
                Poll::Ready(None) => return Poll::Ready(None),
                Poll::Pending => {
                    let dead = self.keep_alive.poll(cx);
                    // The limits have the window for this side's number of streams.
                    self.windows.adapt(cx, &mut self.connection, self.keep_alive.is_long_link(), 0);
                    return dead.map(|dead| Some(Err(dead)));
                }
            }
        }
    }

    /// Accepts no new streams and lets open ones finish (GOAWAY). [`H2Server::next`] continues until then.
    pub fn graceful_shutdown(&mut self) {
        self.connection.graceful_shutdown();
    }

    /// Closes all streams and the connection with this reason. [`H2Server::next`] sends it to the peer.
    pub fn abrupt(&mut self, reason: Reason) {
        self.connection.abrupt_shutdown(reason);
    }
}

/// A requested stream. It is reset if it is dropped without a response.
pub struct Incoming {
    /// The request.
    pub ask: Ask,
    /// The bearer token of the request.
    pub token: Option<Zeroizing<String>>,
    respond: SendResponse<Bytes>,
    receive: RecvStream,
    lag: Lag,
}

impl Incoming {
    /// Reads a request. Answers invalid ones itself, and returns `None` then.
    fn read(request: Request<RecvStream>, respond: SendResponse<Bytes>, lag: Lag) -> Option<Incoming> {
        let (head, receive) = request.into_parts();
        let mut values = head.headers.get_all(super::HEADER_E2E).iter();
        let e2e = match (values.next(), values.next()) {
            (None, _) => Some(false),
            (Some(value), None) if value == "1" => Some(true),
            _ => None,
        };
        let authority = head.uri.authority().map(|name| name.as_str().to_owned()).unwrap_or_default();
        let is_connect = head.method == Method::CONNECT;
        let ask = Ask { authority, e2e: e2e == Some(true) };
        let token = bearer::token(&head.headers);
        let incoming = Incoming { ask, token, respond, receive, lag };
        let (status, why) = if !is_connect {
            (
                StatusCode::METHOD_NOT_ALLOWED,
                "only CONNECT is supported; clients of gRPC or HTTP need a listener with `transport: tcp`",
            )
        } else if incoming.ask.authority.is_empty() {
            (StatusCode::BAD_REQUEST, "CONNECT without an authority, which is the name of the service")
        } else if e2e.is_none() {
            (StatusCode::BAD_REQUEST, "certus-e2e must be absent or 1")
        } else {
            return Some(incoming);
        };
        incoming.refuse(status, Some(error_code::BAD_MESSAGE), why);
        None
    }

    /// Opens the stream.
    ///
    /// # Errors
    /// The peer has cancelled the request, or the connection has ended.
    pub fn accept(mut self) -> Result<H2Stream, H2Error> {
        let sent = self.respond.send_response(Response::new(()), false);
        sent.map(|send| H2Stream::new(send, self.receive, self.lag, None))
            .map_err(|error| H2Error::of(&error))
    }

    /// Refuses the stream. The peer receives the code and the first 512 characters of the message. A
    /// successful status is replaced with 500.
    pub fn refuse(mut self, status: StatusCode, code: Option<ErrorCode>, message: &str) {
        let mut answer = Response::new(());
        *answer.status_mut() = if status.is_success() || status.is_informational() {
            StatusCode::INTERNAL_SERVER_ERROR
        } else {
            status
        };
        let headers = answer.headers_mut();
        if let Some(code) = code {
            headers.insert(super::HEADER_CODE, HeaderValue::from(code.number()));
        }
        if let Ok(value) = HeaderValue::try_from(header_text::encode(message)) {
            headers.insert(super::HEADER_MESSAGE, value);
        }
        if status == StatusCode::METHOD_NOT_ALLOWED {
            // RFC 9110 15.5.6.
            headers.insert(http::header::ALLOW, HeaderValue::from_static("CONNECT"));
        }
        if status == StatusCode::UNAUTHORIZED {
            let challenge = HeaderValue::from_static(bearer::challenge(self.token.is_some()));
            headers.insert(http::header::WWW_AUTHENTICATE, challenge);
        }
        // Fails if the peer has cancelled the request.
        let _ = self.respond.send_response(answer, true);
    }
}
