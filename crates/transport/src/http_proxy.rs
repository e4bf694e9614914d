//! Connections through an HTTP proxy: `CONNECT` of HTTP/1.1 (RFC 9110 9.3.6), optionally with Basic
//! credentials.
//!
//! Reads the proxy's response and nothing after it, because the next byte is from the target. Credentials are
//! never shown.

use std::time::Duration;
use std::{fmt, io};

use base64ct::{Base64, Encoding};
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::error_code;
use certus_pki::escape::shorten;
use http::uri::Authority;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;
use zeroize::Zeroizing;

use super::http_head::{HEAD_BYTES_MAX, HeadError, INTERIM_MAX, read_head};
use super::{handshake_limit, header_text};

/// The default port of a URL (RFC 9110 4.2.1).
const PORT: u16 = 80;

/// User and password for a proxy. Never shown, and zeroed when dropped.
#[derive(Clone)]
pub struct ProxyCredentials {
    user: Zeroizing<String>,
    secret: Zeroizing<String>,
}

impl ProxyCredentials {
    /// Creates credentials. Returns `None` if the user contains a colon (RFC 7617 2).
    pub fn new(user: String, secret: String) -> Option<ProxyCredentials> {
        let user = Zeroizing::new(user);
        let secret = Zeroizing::new(secret);
        (!user.contains(':')).then_some(ProxyCredentials { user, secret })
    }

    /// Returns the value after `Basic`.
    fn basic(&self) -> Zeroizing<String> {
        // Allocated at once, because a growing buffer leaves copies behind.
        let mut pair = Zeroizing::new(Vec::with_capacity(self.user.len() + 1 + self.secret.len()));
        pair.extend_from_slice(self.user.as_bytes());
        pair.push(b':');
        pair.extend_from_slice(self.secret.as_bytes());
        Zeroizing::new(Base64::encode_string(&pair))
    }
}

/// The address of a proxy, written as `http://[user:secret@]host[:port]`.
#[derive(Clone)]
pub struct Proxy {
    /// The `host:port` to connect to.
    pub address: String,
    /// The credentials, if the proxy requires any.
    pub credentials: Option<ProxyCredentials>,
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxy").field("address", &self.address).finish_non_exhaustive()
    }
}

impl Proxy {
    /// Parses the URL of a proxy.
    ///
    /// # Errors
    /// The reason, without the URL, which may contain a secret.
    pub fn parse(url: &str) -> Result<Proxy, ProxyUrlError> {
        let (scheme, rest) = url.split_once("://").ok_or(ProxyUrlError::NoScheme)?;
        if !scheme.eq_ignore_ascii_case("http") {
            return Err(ProxyUrlError::Scheme { scheme: shorten(scheme, 16) });
        }
        let rest = rest.strip_suffix('/').unwrap_or(rest);
        let (credentials, host_port) = match rest.rsplit_once('@') {
            Some((pair, host_port)) => (Some(credentials(pair)?), host_port),
            None => (None, rest),
        };
        let authority = Authority::try_from(host_port).map_err(|_| ProxyUrlError::Place)?;
        // `Authority` accepts a port that is not a number.
        let port = match host_port.strip_prefix(authority.host()) {
            Some("") => PORT,
            Some(port) => {
                let port = port.strip_prefix(':').and_then(|port| port.parse().ok());
                port.filter(|port| *port != 0).ok_or(ProxyUrlError::Place)?
            }
            None => return Err(ProxyUrlError::Place),
        };
        if authority.host().is_empty() {
            return Err(ProxyUrlError::Place);
        }
        Ok(Proxy { address: format!("{}:{port}", authority.host()), credentials })
    }
}

fn credentials(pair: &str) -> Result<ProxyCredentials, ProxyUrlError> {
    let (user, secret) = pair.split_once(':').unwrap_or((pair, ""));
    let text = |part: &str| String::from_utf8(header_text::percent_decoded(part.as_bytes()));
    let (Ok(user), Ok(secret)) = (text(user), text(secret)) else { return Err(ProxyUrlError::Credentials) };
    ProxyCredentials::new(user, secret).ok_or(ProxyUrlError::Credentials)
}

/// An invalid proxy URL.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProxyUrlError {
    /// The scheme is missing.
    #[error("the proxy's URL has no scheme: expected http://")]
    NoScheme,
    /// The scheme is not `http`.
    #[error("a proxy over `{scheme}` is not supported, only http")]
    Scheme {
        /// The given scheme.
        scheme: String,
    },
    /// The rest is not `host[:port]`.
    #[error("the proxy's URL has no valid host and port")]
    Place,
    /// The credentials are not UTF-8, or the user contains a colon.
    #[error("invalid user or secret in the proxy's URL: use percent-encoded UTF-8")]
    Credentials,
}

impl Explain for ProxyUrlError {
    fn explain(&self) -> Diagnostic {
        Diagnostic::new(error_code::HTTP_PROXY, self.to_string()).hint("write http://[user:secret@]host:port")
    }
}

certus_pki::into_diagnostic!(ProxyUrlError);

/// Requests a connection to `target` (`host:port`) from the proxy at the other side of `io`. Afterwards `io`
/// leads to the target.
///
/// # Errors
/// The proxy refused, did not answer in time, or is no proxy.
pub async fn connect_through<IO>(
    io: &mut IO,
    target: &str,
    credentials: Option<&ProxyCredentials>,
) -> Result<(), HttpProxyError>
where
    IO: AsyncRead + AsyncWrite + Unpin,
{
    let limit = handshake_limit();
    timeout(limit, request_connection(io, target, credentials))
        .await
        .map_err(|_| HttpProxyError::Late { limit })?
}

async fn request_connection<IO>(
    io: &mut IO,
    target: &str,
    credentials: Option<&ProxyCredentials>,
) -> Result<(), HttpProxyError>
where
    IO: AsyncRead + AsyncWrite + Unpin,
{
    let authority = Authority::try_from(target).ok().filter(|authority| authority.port_u16().is_some());
    let Some(authority) = authority.filter(|authority| !authority.as_str().contains('@')) else {
        return Err(HttpProxyError::BadTarget { target: target.to_owned() });
    };
    let basic = credentials.map(ProxyCredentials::basic).unwrap_or_default();
    let capacity = 2 * target.len() + basic.len() + 128;
    let mut request = Zeroizing::new(String::with_capacity(capacity));
    request.push_str(&format!("CONNECT {authority} HTTP/1.1\r\nHost: {authority}\r\n"));
    if credentials.is_some() {
        request.push_str("Proxy-Authorization: Basic ");
        request.push_str(&basic);
        request.push_str("\r\n");
    }
    request.push_str("\r\n");
    io.write_all(request.as_bytes()).await.map_err(HttpProxyError::Io)?;
    io.flush().await.map_err(HttpProxyError::Io)?;
    let mut interim = 0;
    loop {
        let head = read_head(io).await.map_err(|error| match error {
            HeadError::TooLong => HttpProxyError::HeadTooLong { limit: HEAD_BYTES_MAX },
            HeadError::NotHttp(first) => HttpProxyError::NotHttp { line: header_text::printable(&[first]) },
            HeadError::Ended(count) => HttpProxyError::Ended { count },
            HeadError::Io(error) => HttpProxyError::Io(error),
        })?;
        let line = head.split(|byte| *byte == b'\n').next().unwrap_or_default().trim_ascii_end();
        let (status, reason) =
            status(line).ok_or_else(|| HttpProxyError::NotHttp { line: header_text::printable(line) })?;
        match status {
            100 | 102..=199 if interim < INTERIM_MAX => interim += 1,
            // RFC 9110 9.3.6: any 2xx succeeds, and its headers about a body are ignored.
            200..=299 => return Ok(()),
            _ => return Err(HttpProxyError::Refused { status, reason }),
        }
    }
}

/// Parses the status and reason of a status line (RFC 9112 4).
fn status(line: &[u8]) -> Option<(u16, String)> {
    let rest = line.strip_prefix(b"HTTP/1.1 ").or_else(|| line.strip_prefix(b"HTTP/1.0 "))?;
    let (digits, reason) = rest.split_at_checked(3)?;
    if !digits.iter().all(u8::is_ascii_digit) || !matches!(reason.first(), None | Some(b' ')) {
        return None;
    }
    let status = digits.iter().fold(0, |number, digit| number * 10 + u16::from(digit - b'0'));
    (status >= 100).then(|| (status, header_text::printable(reason.trim_ascii())))
}

/// A failed connection through a proxy.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HttpProxyError {
    /// The target is invalid. The caller must act.
    #[error("`{target}` is not host:port")]
    BadTarget {
        /// The given target.
        target: String,
    },
    /// The proxy refused.
    #[error("the proxy answered {status} {reason}")]
    Refused {
        /// The HTTP status.
        status: u16,
        /// The reason phrase of the proxy.
        reason: String,
    },
    /// The proxy did not answer in time.
    #[error("the proxy did not answer within {} s", .limit.as_secs_f32())]
    Late {
        /// The time limit.
        limit: Duration,
    },
    /// The response head is too long.
    #[error("the head of the proxy's answer is longer than {limit} bytes")]
    HeadTooLong {
        /// The limit.
        limit: usize,
    },
    /// The proxy closed the connection.
    #[error("the proxy closed the connection after {count} bytes of its response")]
    Ended {
        /// The number of received bytes.
        count: usize,
    },
    /// The response is not HTTP.
    #[error("the response is not from an HTTP proxy: {line:?}")]
    NotHttp {
        /// The first line.
        line: String,
    },
    /// An I/O error.
    #[error("the connection to the proxy failed")]
    Io(#[source] io::Error),
}

impl Explain for HttpProxyError {
    fn explain(&self) -> Diagnostic {
        let why = Diagnostic::new(error_code::HTTP_PROXY, self.to_string());
        match self {
            HttpProxyError::BadTarget { .. } => why.hint("give the target as host:port"),
            HttpProxyError::Refused { status: 407, .. } => {
                why.hint("the proxy requires credentials: http://user:secret@host:port")
            }
            HttpProxyError::Refused { .. } => {
                why.hint("see the proxy's rules or log: many proxies allow only port 443")
            }
            HttpProxyError::Io(error) => why.fact("the system says", error),
            _ => why.hint("check the proxy's address: curl -v -p -x http://host:port https://target"),
        }
    }
}

certus_pki::into_diagnostic!(HttpProxyError);

#[cfg(test)]
mod tests;
