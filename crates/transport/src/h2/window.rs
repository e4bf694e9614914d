//! Grows the streams' receive window on a long link, and shrinks it again while many readers lag.
//!
//! HTTP/2 can change only the window of all streams at once (RFC 9113 6.9.2). So the streams whose readers lag share
//! [`SHARED_BYTES`], and each keeps at least the window of a short link.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::Context;
use std::time::Duration;

use certus_pki::defaults::{LONG_LINK_BUDGET, LONG_LINK_WINDOW};
use tokio::time::Instant;

use super::{CONNECTION_WINDOW, Limits};

/// A stream keeps what it has buffered before the window shrank. If 100 readers stop one after another, they hold
/// 228 MiB, which fits into [`LONG_LINK_BUDGET`].
const SHARED_BYTES: u32 = 64 << 20;
/// Busy readers lag for moments all the time. Without a pause, the window would change in every round trip.
const REGROW_AFTER: Duration = Duration::from_secs(1);

/// The windows of one connection.
pub(super) struct Windows {
    pub(super) lagging: LaggingStreams,
    limits: Limits,
    stream: u32,
    connection: u32,
    shrunk_at: Option<Instant>,
}

/// The connection of a client or of a server, which have no common trait in `h2`.
pub(super) trait Receiver {
    /// Fails while the peer has not acknowledged the last change.
    fn set_stream_window(&mut self, bytes: u32) -> Result<(), ::h2::Error>;
    fn set_connection_window(&mut self, bytes: u32);
}

impl Windows {
    pub(super) fn new(limits: Limits) -> Windows {
        let (stream, connection) = (limits.stream_window(), limits.connection_window());
        Windows { lagging: LaggingStreams::default(), limits, stream, connection, shrunk_at: None }
    }

    /// Adapts the windows of a connection that may have so many streams.
    pub(super) fn adapt(
        &mut self,
        cx: &Context<'_>,
        receiver: &mut impl Receiver,
        is_long_link: bool,
        streams: usize,
    ) {
        let before = (self.stream, self.connection);
        let wanted = self.wanted_for_connection(is_long_link, streams);
        if self.connection < wanted {
            receiver.set_connection_window(wanted);
            self.connection = wanted;
        }
        let wanted = self.wanted_for_stream(is_long_link);
        let is_due = wanted < self.stream
            || wanted > self.stream && self.shrunk_at.is_none_or(|at| at.elapsed() >= REGROW_AFTER);
        if is_due && receiver.set_stream_window(wanted).is_ok() {
            self.shrunk_at = (wanted < self.stream).then(Instant::now);
            self.stream = wanted;
        }
        if before != (self.stream, self.connection) {
            // The change is sent when the connection is polled next.
            cx.waker().wake_by_ref();
        }
    }

    /// Returns the stream window that the connection should have.
    fn wanted_for_stream(&self, is_long_link: bool) -> u32 {
        let grown = if is_long_link { share(self.lagging.0.load(Ordering::Relaxed)) } else { 0 };
        grown.max(self.limits.stream_window())
    }

    /// Returns the connection window that a peer with so many streams should have.
    fn wanted_for_connection(&self, is_long_link: bool, streams: usize) -> u32 {
        let growth = if is_long_link { LONG_LINK_BUDGET - CONNECTION_WINDOW } else { 0 };
        (self.limits.connection_window_for(streams) + growth).min(Limits::WINDOW_MAX)
    }
}

/// Returns the window of each of so many lagging streams. Powers of two keep changes rare.
fn share(lagging: u32) -> u32 {
    LONG_LINK_WINDOW.min(SHARED_BYTES / lagging.next_power_of_two())
}

/// Counts the streams whose readers do not wait for data. Only they can buffer any.
#[derive(Clone, Default)]
pub(super) struct LaggingStreams(Arc<AtomicU32>);

impl LaggingStreams {
    /// Counts a new stream, which nobody reads yet.
    pub(super) fn add(&self) -> Lag {
        let mut lag = Lag { streams: self.clone(), is_lagging: false };
        lag.set(true);
        lag
    }
}

/// One stream's part in [`LaggingStreams`].
pub(super) struct Lag {
    streams: LaggingStreams,
    is_lagging: bool,
}

impl Lag {
    pub(super) fn set(&mut self, is_lagging: bool) {
        match (std::mem::replace(&mut self.is_lagging, is_lagging), is_lagging) {
            (false, true) => self.streams.0.fetch_add(1, Ordering::Relaxed),
            (true, false) => self.streams.0.fetch_sub(1, Ordering::Relaxed),
            _ => 0,
        };
    }
}

impl Drop for Lag {
    fn drop(&mut self) {
        self.set(false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::h2::STREAMS_MAX;

    #[test]
    fn readers_that_stop_one_after_another_never_fill_the_connection() {
        let windows = Windows::new(Limits::default());
        let mut stopped = Vec::new();
        let mut buffered = 0;
        for _ in 0..STREAMS_MAX {
            stopped.push(windows.lagging.add());
            buffered += windows.wanted_for_stream(true);
        }
        assert_eq!((buffered >> 20, windows.wanted_for_connection(true, 100) >> 20), (228, 256));
        stopped.iter_mut().for_each(|stream| stream.set(false));
        assert_eq!([true, false].map(|is_long| windows.wanted_for_stream(is_long) >> 20), [16, 1]);
    }
}
