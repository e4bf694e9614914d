//! Errors of HTTP/2 connections and streams. The variants tell who must act next.

use std::io;
use std::time::Duration;

use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::error_code::{self, ErrorCode};

/// A failed connection or stream.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum H2Error {
    /// The peer did not complete the HTTP/2 handshake in time.
    #[error("no HTTP/2 within {} s", .limit.as_secs_f32())]
    Late {
        /// The time limit.
        limit: Duration,
    },
    /// The peer did not answer a ping in time.
    #[error("the peer did not answer a ping within {} s", .limit.as_secs_f32())]
    Silent {
        /// The time limit.
        limit: Duration,
    },
    /// A protocol error, or an exceeded limit.
    #[error("HTTP/2 protocol error: {why}")]
    Broken {
        /// The reason, in terms of HTTP/2.
        why: String,
    },
    /// The connection was closed.
    #[error("the connection ended: {why}")]
    Closed {
        /// The reason from the peer or the system.
        why: String,
        /// True if the peer announced it with GOAWAY.
        is_goaway: bool,
    },
    /// The peer reset one stream.
    #[error("the stream was reset: {reason}")]
    Reset {
        /// The reason, in terms of HTTP/2.
        reason: String,
    },
}

impl H2Error {
    pub(super) fn of(error: &::h2::Error) -> H2Error {
        let why = super::super::header_text::printable(error.to_string().as_bytes());
        match error.reason() {
            // RST_STREAM, or a stream that was never opened.
            Some(reason) if error.is_reset() => H2Error::Reset { reason: reason.description().to_owned() },
            Some(::h2::Reason::NO_ERROR) => H2Error::Closed { why, is_goaway: error.is_go_away() },
            Some(_) if error.is_go_away() && error.is_remote() => H2Error::Closed { why, is_goaway: true },
            Some(_) => H2Error::Broken { why },
            None => H2Error::Closed { why, is_goaway: false },
        }
    }

    /// Converts the error for the reader or writer of a stream.
    pub(super) fn into_io(self) -> io::Error {
        let kind = match &self {
            H2Error::Reset { .. } => io::ErrorKind::ConnectionReset,
            H2Error::Late { .. } | H2Error::Silent { .. } => io::ErrorKind::TimedOut,
            H2Error::Broken { .. } => io::ErrorKind::InvalidData,
            H2Error::Closed { .. } => io::ErrorKind::ConnectionAborted,
        };
        io::Error::new(kind, self)
    }
}

impl Explain for H2Error {
    fn explain(&self) -> Diagnostic {
        match self {
            H2Error::Late { limit } | H2Error::Silent { limit } => Diagnostic::new(
                error_code::TRANSPORT_SILENT,
                self.to_string(),
            )
            .compared(format!("an answer within {} s", limit.as_secs_f32()), "nothing")
            .hint("check that both sides configure the same transport, and that nothing blocks the path"),
            H2Error::Broken { why } => Diagnostic::new(error_code::TRANSPORT_BROKEN, "HTTP/2 protocol error")
                .compared("HTTP/2 as in RFC 9113", why)
                .hint("check that both sides configure the transport `h2`"),
            H2Error::Closed { why, .. } => {
                Diagnostic::new(error_code::TRANSPORT_CLOSED, "the HTTP/2 connection ended")
                    .fact("reason", why)
            }
            H2Error::Reset { reason } => {
                Diagnostic::new(error_code::TRANSPORT_CLOSED, "the peer reset the stream")
                    .fact("reason", reason)
            }
        }
    }
}

certus_pki::into_diagnostic!(H2Error);

/// A stream that could not be opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The name is invalid. The caller must act.
    #[error("`{authority}` is not a valid name for a stream")]
    NameError {
        /// The requested name.
        authority: String,
    },
    /// The peer refused.
    #[error("the peer refused the stream with status {status}")]
    Refused {
        /// The HTTP status.
        status: u16,
        /// The peer's error code, if it sent one.
        code: Option<ErrorCode>,
        /// The peer's message, if it sent one.
        words: Option<String>,
    },
    /// This stream failed. The connection still works.
    #[error("the stream was reset before it was open: {reason}")]
    Reset {
        /// The reason, in terms of HTTP/2.
        reason: String,
        /// True if the peer certainly did not process the stream, so that a repeated request is safe (RFC
        /// 9113 8.7).
        is_unprocessed: bool,
    },
    /// The connection accepts no more streams. Another is needed.
    #[error("the connection accepts no more streams: {why}")]
    Closed {
        /// The reason from the peer or the system.
        why: String,
        /// True if the peer announced it with GOAWAY.
        is_goaway: bool,
        /// True if the peer certainly did not process the stream, so that a repeated request on another
        /// connection is safe (RFC 9113 8.7).
        is_unprocessed: bool,
    },
}

impl OpenError {
    pub(super) fn of(error: &::h2::Error) -> OpenError {
        // GOAWAY fails only the streams after the last one that the peer processed (RFC 9113 6.8). Others
        // fail with the connection.
        let is_unprocessed = error.is_go_away() && error.is_remote();
        match H2Error::of(error) {
            H2Error::Reset { reason } => {
                let is_unprocessed = error.reason() == Some(::h2::Reason::REFUSED_STREAM);
                OpenError::Reset { reason, is_unprocessed }
            }
            H2Error::Closed { why, is_goaway } => OpenError::Closed { why, is_goaway, is_unprocessed },
            other => {
                OpenError::Closed { why: other.to_string(), is_goaway: error.is_go_away(), is_unprocessed }
            }
        }
    }

    /// Converts the error of a stream whose request was not sent.
    pub(super) fn unsent(error: &::h2::Error) -> OpenError {
        let mut error = OpenError::of(error);
        if let OpenError::Reset { is_unprocessed, .. } | OpenError::Closed { is_unprocessed, .. } = &mut error
        {
            *is_unprocessed = true;
        }
        error
    }
}

impl Explain for OpenError {
    fn explain(&self) -> Diagnostic {
        let message = self.to_string();
        match self {
            OpenError::NameError { .. } => Diagnostic::new(error_code::BAD_NAME, message)
                .hint("write the service's name with letters, digits, `.` and `-`, or as host:port"),
            OpenError::Refused { code, words, .. } => {
                let text = words.clone().unwrap_or(message);
                Diagnostic::new(code.unwrap_or(error_code::STREAM_REFUSED), text)
                    .fact("reported by", "the peer")
                    .hint("see the peer's log for the expected and the actual value")
            }
            OpenError::Reset { .. } => Diagnostic::new(error_code::STREAM_REFUSED, message)
                .hint("see the peer's log; its limit of streams may be reached"),
            OpenError::Closed { .. } => Diagnostic::new(error_code::TRANSPORT_CLOSED, message),
        }
    }
}

certus_pki::into_diagnostic!(OpenError);
