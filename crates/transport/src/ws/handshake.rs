//! The WebSocket handshake: a request with one subprotocol, and a response with a text if it is refused.
//!
//! The `Origin` header is ignored: no browser has an accepted certificate, and the byte stream is already
//! authenticated.

use std::time::Duration;

use certus_pki::Diagnostic;
use http::header::{HeaderMap, HeaderValue, SEC_WEBSOCKET_PROTOCOL};
use http::{Request, StatusCode};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::Error;
use tokio_tungstenite::tungstenite::error::ProtocolError;
use tokio_tungstenite::tungstenite::handshake::client::{Response as Answer, generate_key, generate_request};
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::handshake::machine::TryParse;
use tokio_tungstenite::tungstenite::handshake::server::{
    Request as ServerRequest, create_response, write_response,
};
use zeroize::Zeroizing;

use super::error::WsError;
use super::stream::{Role, WsStream};
use super::{Ask, Subprotocol, Terms};
use crate::http_head::{HEAD_BYTES_MAX, HeadError, INTERIM_MAX, read_head_within};
use crate::{BearerToken, bearer, handshake_limit, header_text};

/// The protocol of a peer that sends a TLS record instead of HTTP.
const TLS: &str = "TLS";
/// Enough for the first sentence of a refusal's body.
const BODY_BYTES_MAX: u64 = 512;
/// The time to read the body of a refusal, which is helpful but not essential.
const BODY_TIMEOUT: Duration = Duration::from_secs(2);

/// An accepted WebSocket.
pub struct Accepted<IO> {
    /// The byte stream.
    pub stream: WsStream<IO>,
    /// The negotiated subprotocol.
    pub subprotocol: Subprotocol,
}

/// Opens a WebSocket as the client on `io`.
///
/// # Errors
/// The peer refused, did not answer in time, or does not use WebSocket.
pub async fn connect<IO>(io: IO, ask: &Ask) -> Result<WsStream<IO>, WsError>
where
    IO: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    within(handshake_limit(), dial(io, ask, None)).await
}

/// Connects like [`connect`], with a bearer token that authenticates the client.
///
/// # Errors
/// As [`connect`].
pub async fn connect_with_token<IO>(
    io: IO,
    ask: &Ask,
    token: Option<&BearerToken>,
) -> Result<WsStream<IO>, WsError>
where
    IO: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    within(handshake_limit(), dial(io, ask, token)).await
}

/// Answers one WebSocket request as the server on `io`. The client lists its subprotocols by preference; the
/// first one in `supported` is selected.
///
/// # Errors
/// No request arrived in time, or it was for another path or subprotocol. The client got a response with the
/// reason then.
pub async fn accept<IO>(io: IO, path: &str, supported: &[Subprotocol]) -> Result<Accepted<IO>, WsError>
where
    IO: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    accept_with_token(io, path, supported, &|_| Ok(())).await
}

/// A function that accepts or refuses a request by its bearer token.
pub type CheckToken<'a> = &'a (dyn Fn(Option<&str>) -> Result<(), String> + Sync);

/// Answers like [`accept`] if `check` accepts the request. The others get status 401 with its text.
///
/// # Errors
/// As [`accept`].
pub async fn accept_with_token<IO>(
    io: IO,
    path: &str,
    supported: &[Subprotocol],
    check: CheckToken<'_>,
) -> Result<Accepted<IO>, WsError>
where
    IO: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let requested = read_request(io, path, supported, HEAD_BYTES_MAX).await?;
    let verdict = check(requested.token());
    requested.answer(verdict).await
}

/// A valid request for a WebSocket, which waits for its response.
pub struct Requested<IO> {
    io: IO,
    request: ValidRequest,
}

/// The negotiated values of a valid request, and the response that opens its WebSocket.
struct ValidRequest {
    response: Vec<u8>,
    subprotocol: Subprotocol,
    terms: Terms,
    token: Option<Zeroizing<String>>,
}

impl<IO: AsyncRead + AsyncWrite + Unpin> Requested<IO> {
    /// Answers with status 503, and with the code and the message of `why`.
    pub async fn decline(mut self, why: &Diagnostic) {
        let refusal = Refusal::new(StatusCode::SERVICE_UNAVAILABLE, format!("{} {}", why.code, why.message));
        let _ = timeout(handshake_limit(), refuse(&mut self.io, refusal)).await;
    }

    pub fn token(&self) -> Option<&str> {
        self.request.token.as_ref().map(|token| token.as_str())
    }

    pub fn subprotocol(&self) -> Subprotocol {
        self.request.subprotocol
    }

    /// Opens the WebSocket, or answers with status 401 and the text.
    pub async fn answer(self, verdict: Result<(), String>) -> Result<Accepted<IO>, WsError> {
        let Requested { mut io, request: ValidRequest { response, subprotocol, terms, token } } = self;
        within(handshake_limit(), async move {
            if let Err(why) = verdict {
                let refusal = Refusal { status: StatusCode::UNAUTHORIZED, why, has_token: token.is_some() };
                return Err(refuse(&mut io, refusal).await);
            }
            io.write_all(&response).await.map_err(WsError::Io)?;
            io.flush().await.map_err(WsError::Io)?;
            Ok(Accepted { stream: WsStream::new(io, Role::Server, terms), subprotocol })
        })
        .await
    }
}

async fn within<T>(limit: Duration, work: impl Future<Output = Result<T, WsError>>) -> Result<T, WsError> {
    timeout(limit, work).await.map_err(|_| WsError::Late { limit })?
}

async fn dial<IO>(mut io: IO, ask: &Ask, token: Option<&BearerToken>) -> Result<WsStream<IO>, WsError>
where
    IO: AsyncRead + AsyncWrite + Unpin,
{
    let (bytes, key) = request(ask, token)?;
    io.write_all(&bytes).await.map_err(WsError::Io)?;
    io.flush().await.map_err(WsError::Io)?;
    let bad =
        |why: &dyn ToString| WsError::AnswerError { why: header_text::printable(why.to_string().as_bytes()) };
    let mut interim = 0;
    let answer = loop {
        let head = head(&mut io, HEAD_BYTES_MAX).await?;
        let parsed = Answer::try_parse(&head).map_err(|error| bad(&error))?;
        let (_, answer) = parsed.ok_or_else(|| bad(&"not HTTP"))?;
        let status = answer.status();
        let is_interim = status.is_informational() && status != StatusCode::SWITCHING_PROTOCOLS;
        if !is_interim || interim == INTERIM_MAX {
            break answer;
        }
        interim += 1;
    };
    if answer.status() != StatusCode::SWITCHING_PROTOCOLS {
        let status = answer.status().as_u16();
        return Err(WsError::Refused { status, words: body(&mut io, answer.headers()).await });
    }
    let terms = check(answer.headers(), &key, ask.subprotocol()).map_err(|why| bad(&why))?;
    Ok(WsStream::new(io, Role::Client, terms))
}

fn request(ask: &Ask, token: Option<&BearerToken>) -> Result<(Vec<u8>, String), WsError> {
    let bad = |value: &str| WsError::BadAsk { value: value.to_owned() };
    let host = http::uri::Authority::try_from(ask.host.as_str()).map_err(|_| bad(&ask.host))?;
    if !ask.path.starts_with('/') {
        return Err(bad(&ask.path));
    }
    let key = generate_key();
    // Other programs' servers that ignore the names select the first one, which has the weaker guarantees.
    let subprotocols = format!("{}, {}", ask.subprotocol().name(), ask.subprotocol().with_half_close());
    let request = Request::get(&ask.path)
        .header("Host", host.as_str())
        .header("Connection", "Upgrade")
        .header("Upgrade", "websocket")
        .header("Sec-WebSocket-Version", "13")
        .header("Sec-WebSocket-Key", &key)
        .header(SEC_WEBSOCKET_PROTOCOL, subprotocols)
        .body(())
        .map_err(|_| bad(&ask.path))?;
    let (mut head, key) = generate_request(request).map_err(|_| bad(&ask.path))?;
    if let Some(token) = token {
        // Added here, because tungstenite logs the whole request at trace level (I7).
        head.truncate(head.len() - b"\r\n".len());
        head.extend_from_slice(b"Authorization: ");
        head.extend_from_slice(token.header().as_bytes());
        head.extend_from_slice(b"\r\n\r\n");
    }
    Ok((head, key))
}

/// Checks the 101 response as a client must (RFC 6455 4.1).
fn check(headers: &HeaderMap, key: &str, subprotocol: Subprotocol) -> Result<Terms, String> {
    let is = |name: &str, value: &str| {
        headers.get(name).is_some_and(|came| came.as_bytes().eq_ignore_ascii_case(value.as_bytes()))
    };
    if !is("upgrade", "websocket") {
        return Err("no `Upgrade: websocket`".to_owned());
    }
    if !names(headers, "connection").any(|name| name.eq_ignore_ascii_case("upgrade")) {
        return Err("no `Connection: Upgrade`".to_owned());
    }
    let accept = derive_accept_key(key.as_bytes());
    if headers.get("sec-websocket-accept").is_none_or(|came| came.as_bytes() != accept.as_bytes()) {
        return Err("its `Sec-WebSocket-Accept` does not match the request's key".to_owned());
    }
    if headers.contains_key("sec-websocket-extensions") {
        return Err("it uses extensions that were not requested".to_owned());
    }
    let came: Vec<_> = names(headers, SEC_WEBSOCKET_PROTOCOL.as_str()).collect();
    let agreed = if let [name] = came[..] { subprotocol.terms(name) } else { None };
    agreed.ok_or_else(|| format!("subprotocol {} was requested, {came:?} was returned", subprotocol.name()))
}

/// Returns the elements of a header with a list.
fn names<'a>(headers: &'a HeaderMap, header: &'a str) -> impl Iterator<Item = &'a str> {
    let values = headers.get_all(header).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim).filter(|name| !name.is_empty())
}

/// Reads a request whose head has at most `bytes_max`. Answers an invalid one.
pub async fn read_request<IO>(
    mut io: IO,
    path: &str,
    supported: &[Subprotocol],
    bytes_max: usize,
) -> Result<Requested<IO>, WsError>
where
    IO: AsyncRead + AsyncWrite + Unpin,
{
    within(handshake_limit(), async move {
        let head = match head(&mut io, bytes_max).await {
            Ok(head) => head,
            Err(error @ WsError::HeadTooLong { .. }) => {
                refuse(&mut io, Refusal::new(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, error.to_string()))
                    .await;
                return Err(error);
            }
            // A TLS client reports any plaintext response as an error, which shows the mistake.
            Err(error @ WsError::NotHttp { came: TLS }) => {
                let why = "this port expects a WebSocket without TLS".to_owned();
                refuse(&mut io, Refusal::new(StatusCode::BAD_REQUEST, why)).await;
                return Err(error);
            }
            Err(error) => return Err(error),
        };
        match check_request(&head, path, supported) {
            Ok(request) => Ok(Requested { io, request }),
            Err(refusal) => Err(refuse(&mut io, refusal).await),
        }
    })
    .await
}

/// A response that opens no WebSocket.
struct Refusal {
    status: StatusCode,
    why: String,
    /// True if the request showed a bearer token.
    has_token: bool,
}

impl Refusal {
    fn new(status: StatusCode, why: String) -> Refusal {
        Refusal { status, why, has_token: false }
    }
}

/// Checks a request, and negotiates the terms.
fn check_request(head: &[u8], path: &str, supported: &[Subprotocol]) -> Result<ValidRequest, Refusal> {
    let request = ServerRequest::try_parse(head).map_err(|error| not_a_websocket(&error))?;
    let not_http = || Refusal::new(StatusCode::BAD_REQUEST, "this is not an HTTP/1.1 request".to_owned());
    let (_, request) = request.ok_or_else(not_http)?;
    if request.uri().path() != path {
        let actual = header_text::printable(request.uri().path().as_bytes());
        return Err(Refusal::new(StatusCode::NOT_FOUND, format!("there is nothing at {actual}")));
    }
    let mut answer = create_response(&request).map_err(|error| not_a_websocket(&error))?;
    let requested = || names(request.headers(), SEC_WEBSOCKET_PROTOCOL.as_str());
    let known = |name: &str| supported.iter().copied().find(|subprotocol| subprotocol.terms(name).is_some());
    let Some(agreed) = requested().find_map(known) else {
        let ours: Vec<_> = supported.iter().map(|subprotocol| subprotocol.name()).collect();
        let actual = header_text::printable(requested().collect::<Vec<_>>().join(", ").as_bytes());
        let why = format!("supported subprotocols: {}; requested: {actual}", ours.join(", "));
        return Err(Refusal::new(StatusCode::BAD_REQUEST, why));
    };
    let knows_half_close = requested().any(|name| name == agreed.with_half_close());
    let name = if knows_half_close { agreed.with_half_close() } else { agreed.name() };
    let terms = agreed.terms(name).unwrap_or_default();
    answer.headers_mut().insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(name));
    let mut bytes = Vec::new();
    write_response(&mut bytes, &answer).map_err(|error| not_a_websocket(&error))?;
    Ok(ValidRequest { response: bytes, subprotocol: agreed, terms, token: bearer::token(request.headers()) })
}

/// Returns the response to a request that is not for a WebSocket.
fn not_a_websocket(error: &Error) -> Refusal {
    let status = match error {
        Error::Protocol(ProtocolError::WrongHttpMethod) => StatusCode::METHOD_NOT_ALLOWED,
        Error::Protocol(ProtocolError::WrongHttpVersion) => StatusCode::HTTP_VERSION_NOT_SUPPORTED,
        // RFC 9110 15.5.22: the response headers name the expected protocol.
        Error::Protocol(
            ProtocolError::MissingConnectionUpgradeHeader
            | ProtocolError::MissingUpgradeWebSocketHeader
            | ProtocolError::MissingSecWebSocketVersionHeader,
        ) => StatusCode::UPGRADE_REQUIRED,
        _ => StatusCode::BAD_REQUEST,
    };
    Refusal::new(status, header_text::printable(format!("this port expects a WebSocket: {error}").as_bytes()))
}

/// Sends an error response, and returns it as an error. Failures are ignored.
async fn refuse(io: &mut (impl AsyncWrite + Unpin), Refusal { status, why, has_token }: Refusal) -> WsError {
    let more = match status {
        StatusCode::METHOD_NOT_ALLOWED => "Allow: GET\r\n".to_owned(),
        StatusCode::UNAUTHORIZED => format!("WWW-Authenticate: {}\r\n", bearer::challenge(has_token)),
        StatusCode::UPGRADE_REQUIRED => "Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\n".to_owned(),
        _ => String::new(),
    };
    let body = format!("{why}\n");
    let answer = format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Length: {}\r\n\
         Connection: close\r\n{more}\r\n{body}",
        body.len()
    );
    let _ = io.write_all(answer.as_bytes()).await;
    let _ = io.shutdown().await;
    WsError::Answered { status: status.as_u16(), why }
}

async fn head(io: &mut (impl AsyncRead + Unpin), limit: usize) -> Result<Vec<u8>, WsError> {
    read_head_within(io, limit).await.map_err(|error| match error {
        HeadError::TooLong => WsError::HeadTooLong { limit },
        HeadError::NotHttp(first) => WsError::NotHttp {
            // A TLS record (RFC 8446 5.1).
            came: if (0x14..=0x17).contains(&first) { TLS } else { "something else" },
        },
        HeadError::Ended(count) => {
            let why = format!("the connection ended after {count} bytes of the head");
            WsError::Io(std::io::Error::new(std::io::ErrorKind::UnexpectedEof, why))
        }
        HeadError::Io(error) => WsError::Io(error),
    })
}

/// Reads the first line of a refusal's body. Ignores HTML pages of gateways.
async fn body(io: &mut (impl AsyncRead + Unpin), headers: &HeaderMap) -> String {
    let length = headers.get(http::header::CONTENT_LENGTH).and_then(|value| value.to_str().ok());
    let length = length.and_then(|value| value.parse().ok()).unwrap_or(BODY_BYTES_MAX);
    let mut bytes = Vec::new();
    let mut body = io.take(length.min(BODY_BYTES_MAX));
    let _ = timeout(BODY_TIMEOUT, body.read_to_end(&mut bytes)).await;
    let line = bytes.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let line = line.trim_ascii();
    if line.starts_with(b"<") { String::new() } else { header_text::printable(line) }
}
