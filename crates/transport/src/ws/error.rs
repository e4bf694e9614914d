//! Errors of WebSocket handshakes and connections.

use std::io;
use std::time::Duration;

use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{ErrorCode, error_code};

use super::{CLOSE_BROKEN, CLOSE_GOING_AWAY, CLOSE_POLICY, CLOSE_PROTOCOL, CLOSE_TOO_BIG, CLOSE_UNSUPPORTED};

/// A failed handshake.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WsError {
    /// The host or path is invalid. The caller must act.
    #[error("`{value}` is not valid in a WebSocket request")]
    BadAsk {
        /// The host or path.
        value: String,
    },
    /// The handshake took too long.
    #[error("no WebSocket handshake within {} s", .limit.as_secs_f32())]
    Late {
        /// The time limit.
        limit: Duration,
    },
    /// The peer's message head is too long.
    #[error("the head of the peer's message is longer than {limit} bytes")]
    HeadTooLong {
        /// The limit.
        limit: usize,
    },
    /// The peer does not use HTTP. It got no response.
    #[error("the peer does not use HTTP, with which a WebSocket starts")]
    NotHttp {
        /// The protocol that it seems to use.
        came: &'static str,
    },
    /// As the server: the request was invalid, and was answered with this status.
    #[error("answered a request with status {status}: {why}")]
    Answered {
        /// The HTTP status.
        status: u16,
        /// The text sent to the client.
        why: String,
    },
    /// As the client: the peer refused.
    #[error("the peer refused the WebSocket with status {status}")]
    Refused {
        /// The HTTP status.
        status: u16,
        /// The peer's message.
        words: String,
    },
    /// As the client: the response does not match the request.
    #[error("invalid WebSocket handshake from the peer: {why}")]
    AnswerError {
        /// The reason.
        why: String,
    },
    /// An I/O error.
    #[error("the connection failed during the WebSocket handshake")]
    Io(#[source] io::Error),
}

impl Explain for WsError {
    fn explain(&self) -> Diagnostic {
        let message = self.to_string();
        match self {
            WsError::BadAsk { .. } => Diagnostic::new(error_code::BAD_NAME, message)
                .hint("a host is a name or host:port; a path starts with / and has no spaces"),
            WsError::Late { limit } => Diagnostic::new(error_code::TRANSPORT_SILENT, message)
                .compared(format!("a handshake within {} s", limit.as_secs_f32()), "nothing")
                .hint("check that both sides configure the transport `ws`"),
            WsError::HeadTooLong { limit } => Diagnostic::new(error_code::TRANSPORT_BROKEN, message)
                .compared(format!("a head of at most {limit} bytes"), "more"),
            WsError::NotHttp { came } => Diagnostic::new(error_code::TRANSPORT_DIFFERS, message)
                .compared("a WebSocket handshake", came)
                .hint("configure the same `transport` on both sides, and `plaintext` on both or neither"),
            WsError::Answered { status, why } => {
                Diagnostic::new(error_code::TRANSPORT_BROKEN, "rejected an invalid WebSocket request")
                    .fact("status", status)
                    .fact("told", why)
                    .hint("compare path and transport of both sides")
            }
            WsError::Refused { status: 503, words }
                if let Some((code, message)) =
                    words.strip_prefix("CT-").and_then(|rest| rest.split_once(' '))
                    && let Ok(code) = code.parse() =>
            {
                Diagnostic::new(ErrorCode::from_number(code), message).fact("reported by", "the peer")
            }
            WsError::Refused { words, .. } => {
                let diagnostic = Diagnostic::new(error_code::STREAM_REFUSED, message);
                let diagnostic =
                    if words.is_empty() { diagnostic } else { diagnostic.fact("its message", words) };
                diagnostic.hint("compare `path` with the peer's, and check any gateway in between")
            }
            WsError::AnswerError { why } => {
                Diagnostic::new(error_code::TRANSPORT_BROKEN, "the peer does not use WebSocket")
                    .compared("a response as in RFC 6455 4.2.2", why)
                    .hint("check that both sides configure the transport `ws`")
            }
            WsError::Io(error) => {
                Diagnostic::new(error_code::TRANSPORT_CLOSED, message).fact("the system says", error)
            }
        }
    }
}

certus_pki::into_diagnostic!(WsError);

/// The peer closed the WebSocket. Contained in the `io::Error` of a read or write.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the peer closed the WebSocket with {code} {reason:?}")]
pub struct WsClosed {
    /// The code (RFC 6455 7.4.1), or 1005 if there was none.
    pub code: u16,
    /// The reason, at most 123 bytes. May be empty.
    pub reason: String,
}

impl WsClosed {
    /// Returns the close in an error of a [`super::WsStream`], if the peer closed.
    pub fn of(error: &io::Error) -> Option<&WsClosed> {
        error.get_ref()?.downcast_ref()
    }

    pub(super) fn into_io(self) -> io::Error {
        io::Error::new(io::ErrorKind::ConnectionAborted, self)
    }
}

impl Explain for WsClosed {
    fn explain(&self) -> Diagnostic {
        let meaning = match self.code {
            CLOSE_GOING_AWAY => "it is shutting down",
            CLOSE_POLICY => "a change of its trust or policy",
            CLOSE_BROKEN => "its service failed",
            CLOSE_PROTOCOL | CLOSE_UNSUPPORTED | CLOSE_TOO_BIG => "protocol error",
            _ => "normal end",
        };
        let closed = Diagnostic::new(error_code::TRANSPORT_CLOSED, "the peer closed the WebSocket")
            .fact("code", format!("{} ({meaning})", self.code));
        if self.reason.is_empty() { closed } else { closed.fact("reason", &self.reason) }
    }
}

certus_pki::into_diagnostic!(WsClosed);

/// A protocol error of the peer. Contained in the `io::Error` of a read or write.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Broken {
    /// A text message. Only binary ones are accepted.
    #[error("received a text message of {len} bytes; only binary messages are accepted")]
    Text {
        /// Its length.
        len: usize,
    },
    /// Data after the message that ends its direction.
    #[error("received {len} bytes after the end of the data")]
    AfterEnd {
        /// The number of bytes.
        len: usize,
    },
    /// A message or frame that is too long. No longer used: any length is accepted.
    #[error("received a message of {size} bytes; at most {limit} are accepted")]
    TooBig {
        /// Its size.
        size: usize,
        /// The limit.
        limit: usize,
    },
    /// A violation of RFC 6455.
    #[error("the peer violates RFC 6455: {why}")]
    Protocol {
        /// The rule.
        why: String,
    },
}

impl Broken {
    /// Returns the code for the Close frame.
    pub(super) fn close_code(&self) -> u16 {
        match self {
            Broken::Text { .. } => CLOSE_UNSUPPORTED,
            Broken::TooBig { .. } => CLOSE_TOO_BIG,
            Broken::AfterEnd { .. } | Broken::Protocol { .. } => CLOSE_PROTOCOL,
        }
    }

    /// Returns the error for a violated rule of RFC 6455.
    pub(super) fn rule(why: &str) -> Broken {
        Broken::Protocol { why: why.to_owned() }
    }

    pub(super) fn into_io(self) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, self)
    }
}

impl Explain for Broken {
    fn explain(&self) -> Diagnostic {
        Diagnostic::new(error_code::TRANSPORT_BROKEN, self.to_string())
            .hint("check that both sides configure the transport `ws`")
    }
}

certus_pki::into_diagnostic!(Broken);
