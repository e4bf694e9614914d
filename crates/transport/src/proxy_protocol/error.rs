//! Why a header of the PROXY protocol could not be read or written.

use std::io;

use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::error_code;

use super::{HEADER_BYTES_MAX, UNIX_PATH_BYTES_MAX};

/// Why a header of the PROXY protocol could not be read or written.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ProxyProtocolError {
    /// An unknown version.
    #[error("unknown version {came} in a PROXY protocol header: expected 1 or 2")]
    Version {
        /// The actual value.
        came: u8,
    },
    /// An invalid line of version 1.
    #[error("invalid PROXY protocol header of version 1: {came}")]
    Line {
        /// The line, or its beginning.
        came: String,
    },
    /// Other data.
    #[error(
        "no PROXY protocol header: expected its signature at the start of the connection, received {came:02x?}"
    )]
    NoHeader {
        /// The first bytes.
        came: Vec<u8>,
    },
    /// An unknown command.
    #[error("command {came} in a PROXY protocol header: expected 0 (LOCAL) or 1 (PROXY)")]
    Command {
        /// The actual value.
        came: u8,
    },
    /// An unsupported address family or protocol.
    #[error("unsupported address type {came:#04x} in a PROXY protocol header: expected TCP or a Unix stream")]
    Family {
        /// Family and protocol.
        came: u8,
    },
    /// A wrong length.
    #[error("{what} of a PROXY protocol header has {came} bytes: expected {expected}")]
    Length {
        /// The part of the header.
        what: &'static str,
        /// The expected length.
        expected: usize,
        /// The actual length.
        came: usize,
    },
    /// The header is too long.
    #[error("a PROXY protocol header of {came} bytes is too long: at most {HEADER_BYTES_MAX}")]
    TooLong {
        /// The actual length.
        came: usize,
    },
    /// A path is too long.
    #[error("a Unix socket path of {came} bytes is too long: at most {UNIX_PATH_BYTES_MAX}")]
    PathTooLong {
        /// The actual length.
        came: usize,
    },
    /// A value occurs twice.
    #[error("the value of type {kind:#04x} occurs twice in a PROXY protocol header")]
    Twice {
        /// The TLV type.
        kind: u8,
    },
    /// A value that is not text.
    #[error(
        "the value of type {kind:#04x} in a PROXY protocol header is not UTF-8 without control characters"
    )]
    EncodingError {
        /// The TLV type.
        kind: u8,
    },
    /// The connection ended within the header, or broke.
    #[error("the connection broke within a PROXY protocol header, after {came} bytes")]
    Io {
        /// The number of received bytes.
        came: usize,
        /// The system's error.
        #[source]
        error: io::Error,
    },
}

impl Explain for ProxyProtocolError {
    fn explain(&self) -> Diagnostic {
        let why = Diagnostic::new(error_code::PROXY_PROTOCOL, self.to_string());
        match self {
            ProxyProtocolError::Version { .. } => {
                why.hint("configure the sender for version 2: `send-proxy-v2` in HAProxy")
            }
            ProxyProtocolError::Line { .. } => {
                why.hint("expected PROXY TCP4 or TCP6 with two addresses and two ports, or PROXY UNKNOWN")
            }
            ProxyProtocolError::NoHeader { .. } => why.hint(
                "only proxies that send the header can connect: enable it there, or remove proxy_protocol.accept",
            ),
            ProxyProtocolError::Io { error, .. } => why.fact("the system says", error),
            _ => why,
        }
    }
}

certus_pki::into_diagnostic!(ProxyProtocolError);
