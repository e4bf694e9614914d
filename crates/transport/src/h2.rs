//! HTTP/2 as a transport: one connection with many streams, one plain `CONNECT` for each proxied connection
//! (RFC 9113 8.5).
//!
//! A stream is requested by the name of a service. The caller decides about each request.
//!
//! A stream whose reader pauses stops only its own sender, after [`STREAM_WINDOW`], because the connection's
//! window has space for all streams (RFC 9113 5.2). So the memory of a connection is limited to that size for
//! each unread stream, and [`SEND_BUFFER`] for each whose peer does not read. An idle connection needs
//! neither. On a long link the windows grow: see `window.rs`.

mod client;
mod error;
mod keep_alive;
mod server;
mod socket;
mod stream;
mod window;

#[cfg(test)]
mod tests;

use std::time::Duration;

pub use client::{H2Client, connect};
pub use error::{H2Error, OpenError};
pub use server::{H2Server, Incoming, accept};
pub use stream::H2Stream;

/// The reason for closing a connection (RFC 9113 7).
pub use ::h2::Reason;

/// Unread data of one stream on a short link.
pub const STREAM_WINDOW: u32 = 1 << 20;
/// Streams that the peer may have open. RFC 9113 6.5.2 recommends at least this.
pub const STREAMS_MAX: u32 = 100;
/// Unread data of all streams: no stream can block another.
pub const CONNECTION_WINDOW: u32 = STREAMS_MAX * STREAM_WINDOW;
/// Data of a stream that waits to be sent: a few writes of the proxy.
pub const SEND_BUFFER: usize = 128 << 10;
/// As much as the proxy reads and writes at once. The default is 16 KiB (RFC 9113 6.5.2). An active
/// connection holds one incomplete frame.
pub const FRAME_BYTES_MAX: u32 = 64 << 10;
/// Enough for names and messages; there are no cookies.
pub const HEADER_LIST_BYTES_MAX: u32 = 16 << 10;
/// A dead peer is noticed within this time and [`KEEP_ALIVE_ANSWER`]. Networks drop idle connections later.
pub const KEEP_ALIVE: Duration = Duration::from_secs(30);
/// A peer from which nothing arrives for this long after a ping is dead. The reply itself may take longer,
/// because it waits behind data in flight.
pub const KEEP_ALIVE_ANSWER: Duration = Duration::from_secs(10);

/// Streams opened before the peer has sent its limit. Others wait one round trip.
const STREAMS_BEFORE_SETTINGS: usize = 8;
/// Streams reset by us that are remembered, so that late frames are no error.
const RESETS_REMEMBERED_MAX: usize = 100;
/// Streams reset by the peer before they were accepted. A few are normal, more are CVE-2023-44487.
const RESETS_PENDING_MAX: usize = 20;
/// Streams reset because of the peer's errors. After that the connection is closed (CVE-2025-8671).
const RESETS_OF_FAULTS_MAX: usize = 100;

/// The header that is `1` if the stream contains an end-to-end session.
const HEADER_E2E: &str = "certus-e2e";
/// The error code of a refusal, as a number.
const HEADER_CODE: &str = "certus-code";
/// The message of a refusal.
const HEADER_MESSAGE: &str = "certus-message";

/// A request for a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ask {
    /// The name of the service, as an authority of RFC 3986: a name, or `host:port`.
    pub authority: String,
    /// True if the stream contains an end-to-end session.
    pub e2e: bool,
}

impl Ask {
    /// Returns a request for a service by name, without an end-to-end session.
    pub fn new(authority: impl Into<String>) -> Ask {
        Ask { authority: authority.into(), e2e: false }
    }
}

/// The limits of one connection. The defaults are the constants of this module.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Limits {
    /// See [`STREAMS_MAX`].
    pub streams_max: u32,
    /// See [`STREAM_WINDOW`]; at most 2^31-1.
    pub stream_window: u32,
    /// See [`CONNECTION_WINDOW`]. At least 65,535 and at most 2^31-1. The client increases it for a server
    /// that allows more than [`STREAMS_MAX`] streams.
    pub connection_window: u32,
    /// See [`KEEP_ALIVE`].
    pub keep_alive: Duration,
    /// See [`KEEP_ALIVE_ANSWER`].
    pub keep_alive_answer: Duration,
    /// See [`HEADER_LIST_BYTES_MAX`]; for the server.
    pub header_list_bytes: u32,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            streams_max: STREAMS_MAX,
            stream_window: STREAM_WINDOW,
            connection_window: CONNECTION_WINDOW,
            keep_alive: KEEP_ALIVE,
            keep_alive_answer: KEEP_ALIVE_ANSWER,
            header_list_bytes: HEADER_LIST_BYTES_MAX,
        }
    }
}

impl Limits {
    /// Returns the defaults for a connection on which the peer may have `streams_max` streams open.
    pub fn for_streams(streams_max: u32) -> Limits {
        let connection_window = streams_max.saturating_mul(STREAM_WINDOW);
        Limits { streams_max, connection_window, ..Limits::default() }
    }

    /// The largest window (RFC 9113 6.9.1).
    const WINDOW_MAX: u32 = (1 << 31) - 1;

    fn stream_window(&self) -> u32 {
        self.stream_window.min(Self::WINDOW_MAX)
    }

    fn connection_window(&self) -> u32 {
        self.connection_window.clamp(65_535, Self::WINDOW_MAX)
    }

    /// Returns the connection window for so many streams.
    fn connection_window_for(&self, streams: usize) -> u32 {
        let streams = u32::try_from(streams).unwrap_or(u32::MAX);
        let more = if streams > STREAMS_MAX { streams.saturating_mul(self.stream_window()) } else { 0 };
        self.connection_window().max(more).min(Self::WINDOW_MAX)
    }
}
