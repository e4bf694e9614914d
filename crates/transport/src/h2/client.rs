//! The HTTP/2 client: opens streams on an established connection.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;

use bytes::Bytes;
use certus_pki::error_code::ErrorCode;
use h2::client::{Builder, Connection, SendRequest};
use http::header::AUTHORIZATION;
use http::uri::{Authority, Uri};
use http::{HeaderMap, Method, Request, StatusCode};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;

use super::error::{H2Error, OpenError};
use super::keep_alive::KeepAlive;
use super::socket::{Activity, Socket};
use super::stream::{ClientConnection, H2Stream};
use super::window::{LaggingStreams, Receiver, Windows};
use super::{Ask, Limits};
use crate::{BearerToken, handshake_limit, header_text};

/// A handle that opens streams. Clones share the connection. It is closed after the last clone is dropped and
/// the last stream has ended.
#[derive(Clone)]
pub struct H2Client {
    requests: SendRequest<Bytes>,
    streams: Arc<AtomicUsize>,
    lagging: LaggingStreams,
}

/// Starts HTTP/2 as the client on `io`. The second value transfers the data of all streams. It must be polled
/// until it ends, usually as a task; dropping it closes the connection.
///
/// # Errors
/// The connection failed.
pub async fn connect<IO>(
    io: IO,
    limits: Limits,
) -> Result<(H2Client, impl Future<Output = Result<(), H2Error>> + Send + 'static), H2Error>
where
    IO: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let mut builder = Builder::new();
    builder
        .enable_push(false)
        .initial_window_size(limits.stream_window())
        .initial_connection_window_size(limits.connection_window())
        .initial_max_send_streams(super::STREAMS_BEFORE_SETTINGS)
        .max_frame_size(super::FRAME_BYTES_MAX)
        .max_header_list_size(super::HEADER_LIST_BYTES_MAX)
        .max_send_buffer_size(super::SEND_BUFFER)
        .max_concurrent_reset_streams(super::RESETS_REMEMBERED_MAX)
        .max_pending_accept_reset_streams(super::RESETS_PENDING_MAX)
        .max_local_error_reset_streams(Some(super::RESETS_OF_FAULTS_MAX));
    let limit = handshake_limit();
    let activity = Activity::default();
    let io = Socket::new(io, activity.clone());
    let connected = timeout(limit, builder.handshake(io)).await.map_err(|_| H2Error::Late { limit })?;
    let (requests, connection) = connected.map_err(|error| H2Error::of(&error))?;
    let windows = Windows::new(limits);
    let client = H2Client { requests, streams: Arc::default(), lagging: windows.lagging.clone() };
    Ok((client, drive(connection, activity, windows, limits)))
}

async fn drive<IO>(
    mut connection: Connection<IO, Bytes>,
    activity: Activity,
    mut windows: Windows,
    limits: Limits,
) -> Result<(), H2Error>
where
    IO: AsyncRead + AsyncWrite + Unpin,
{
    let mut keep_alive = KeepAlive::new(connection.ping_pong(), activity, &limits);
    poll_fn(|cx| {
        if let Poll::Ready(ended) = Pin::new(&mut connection).poll(cx) {
            return Poll::Ready(ended.map_err(|error| H2Error::of(&error)));
        }
        let dead = keep_alive.poll(cx);
        // The peer sends its limit of streams after the handshake.
        let streams = connection.max_concurrent_send_streams();
        windows.adapt(cx, &mut connection, keep_alive.is_long_link(), streams);
        dead.map(Err)
    })
    .await
}

impl<IO: AsyncRead + AsyncWrite + Unpin> Receiver for Connection<IO, Bytes> {
    fn set_stream_window(&mut self, bytes: u32) -> Result<(), ::h2::Error> {
        self.set_initial_window_size(bytes)
    }

    fn set_connection_window(&mut self, bytes: u32) {
        self.set_target_window_size(bytes);
    }
}

impl H2Client {
    /// Waits until the connection is known to be alive or closed.
    ///
    /// # Errors
    /// The connection accepts no more streams.
    pub async fn ready(&self) -> Result<(), OpenError> {
        self.requests.clone().ready().await.map(drop).map_err(|error| OpenError::of(&error))
    }

    /// Returns the number of streams that are open or being opened, over all clones.
    pub fn streams(&self) -> usize {
        self.streams.load(Ordering::Relaxed)
    }

    /// Returns the number of streams that the peer allows, as far as known.
    pub fn streams_max(&self) -> usize {
        self.requests.current_max_send_streams()
    }

    /// Returns whether the peer allows another stream now. Otherwise [`H2Client::open`] waits until one ends.
    pub fn has_room(&self) -> bool {
        self.streams() < self.streams_max()
    }

    /// Requests a stream and waits for the response, without a time limit. Dropping the future cancels the
    /// request.
    ///
    /// # Errors
    /// The peer refused, or the connection accepts no more streams.
    pub async fn open(&self, ask: &Ask) -> Result<H2Stream, OpenError> {
        self.begin(ask, Bytes::new()).await
    }

    /// Opens a stream like [`H2Client::open`], and sends `first` with the request. After an error the service
    /// may have received it, unless the error says that the peer did not process the stream.
    ///
    /// # Errors
    /// The peer refused, or the connection accepts no more streams.
    pub async fn begin(&self, ask: &Ask, first: Bytes) -> Result<H2Stream, OpenError> {
        self.begin_with_token(ask, None, first).await
    }

    /// Opens a stream like [`H2Client::begin`], with a bearer token that authenticates the client.
    ///
    /// # Errors
    /// The peer refused, or the connection accepts no more streams.
    pub async fn begin_with_token(
        &self,
        ask: &Ask,
        token: Option<&BearerToken>,
        first: Bytes,
    ) -> Result<H2Stream, OpenError> {
        let mut request = request(ask)?;
        if let Some(token) = token {
            request.headers_mut().insert(AUTHORIZATION, token.header());
        }
        let connection = ClientConnection::new(self.requests.clone(), self.streams.clone());
        let unsent = |error: ::h2::Error| OpenError::unsent(&error);
        let mut requests = self.requests.clone().ready().await.map_err(unsent)?;
        let (answer, mut send) = requests.send_request(request, false).map_err(unsent)?;
        if !first.is_empty() {
            // Fails only if the connection is closed, which the response reports better.
            let _ = send.send_data(first, false);
        }
        let answer = answer.await.map_err(|error| OpenError::of(&error))?;
        let (head, receive) = answer.into_parts();
        if head.status == StatusCode::OK {
            Ok(H2Stream::new(send, receive, self.lagging.add(), Some(connection)))
        } else {
            Err(refusal(head.status, &head.headers))
        }
    }
}

fn request(ask: &Ask) -> Result<Request<()>, OpenError> {
    let bad = || OpenError::NameError { authority: ask.authority.clone() };
    let authority = Authority::try_from(ask.authority.as_str()).map_err(|_| bad())?;
    // RFC 9113 8.3.1: the authority must not contain the userinfo that RFC 3986 allows.
    if authority.as_str().contains('@') {
        return Err(bad());
    }
    let uri = Uri::builder().authority(authority).build().map_err(|_| bad())?;
    let mut request = Request::builder().method(Method::CONNECT).uri(uri);
    if ask.e2e {
        request = request.header(super::HEADER_E2E, "1");
    }
    request.body(()).map_err(|_| bad())
}

fn refusal(status: StatusCode, headers: &HeaderMap) -> OpenError {
    let code = headers.get(super::HEADER_CODE).and_then(|value| value.to_str().ok());
    OpenError::Refused {
        status: status.as_u16(),
        code: code.and_then(|number| number.parse().ok()).map(ErrorCode::from_number),
        words: headers.get(super::HEADER_MESSAGE).map(|value| header_text::decode(value.as_bytes())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_authorities_are_accepted() {
        for good in ["db", "db.internal", "db.internal:5432", "[::1]:80", "web_1"] {
            let request = request(&Ask { authority: good.to_owned(), e2e: true }).unwrap();
            assert_eq!(request.uri().authority().unwrap(), good);
            assert_eq!(request.headers()["certus-e2e"], "1");
        }
        for bad in ["", "a b", "a/b", "user@db", "db\r\n", "http://db"] {
            let bad = Ask::new(bad);
            assert!(matches!(request(&bad), Err(OpenError::NameError { .. })), "{bad:?}");
        }
    }
}
