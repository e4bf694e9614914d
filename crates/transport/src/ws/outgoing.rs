//! The sending side: complete frames, at most one with data at a time.

use std::cell::{Cell, RefCell};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::AsyncWrite;

use super::frame::{self, Kind};

/// Shorter frames get their own memory, so that a few bytes for a slow reader do not hold a large buffer.
const LONG_BYTES: usize = 16 << 10;
/// The number of masks that are drawn together.
const MASKS_AT_ONCE: usize = 64;

thread_local! {
    /// The buffer of the last long frame on this thread, for reuse.
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// The sending side of a WebSocket.
pub(super) struct Outgoing {
    /// True if frames are masked: those of clients are, those of servers are not (RFC 6455 5.1).
    masks: bool,
    frames: Vec<u8>,
    /// How many bytes of `frames` were sent.
    sent: usize,
    /// The last ping received. Only that one needs a reply (RFC 6455 5.5.3).
    pending_ping: Option<Vec<u8>>,
    /// True if a control frame still has to be flushed, which no caller does.
    needs_flush: bool,
}

impl Outgoing {
    pub(super) fn new(masks: bool) -> Outgoing {
        Outgoing { masks, frames: Vec::new(), sent: 0, pending_ping: None, needs_flush: false }
    }

    /// Returns whether everything was sent.
    pub(super) fn is_empty(&self) -> bool {
        self.frames.is_empty() && self.pending_ping.is_none()
    }

    /// Appends a message of one frame.
    pub(super) fn put(&mut self, kind: Kind, payload: &[u8]) {
        if self.frames.is_empty() && payload.len() >= LONG_BYTES {
            self.frames = SPARE.take();
        }
        self.needs_flush |= kind.is_control();
        frame::write(&mut self.frames, kind, payload, self.masks.then(mask));
    }

    /// Queues the reply to a ping.
    pub(super) fn answer(&mut self, ping: &[u8]) {
        self.pending_ping = Some(ping.to_vec());
        self.needs_flush = true;
    }

    /// Writes all pending frames to `io`.
    pub(super) fn poll_drain(
        &mut self,
        cx: &mut Context<'_>,
        io: &mut (impl AsyncWrite + Unpin),
    ) -> Poll<io::Result<()>> {
        loop {
            while self.sent < self.frames.len() {
                match ready!(Pin::new(&mut *io).poll_write(cx, &self.frames[self.sent..]))? {
                    0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    count => self.sent += count,
                }
            }
            let mut memory = std::mem::take(&mut self.frames);
            self.sent = 0;
            if memory.capacity() >= LONG_BYTES {
                memory.clear();
                SPARE.set(memory);
            }
            match self.pending_ping.take() {
                Some(ping) => self.put(Kind::Pong, &ping),
                None => return Poll::Ready(Ok(())),
            }
        }
    }

    /// Flushes control frames, which no caller does. The writer flushes its own data.
    pub(super) fn poll_control(&mut self, cx: &mut Context<'_>, io: &mut (impl AsyncWrite + Unpin)) {
        if self.needs_flush {
            let _ = self.poll_flush(cx, io);
        }
    }

    /// Writes and flushes all pending frames.
    pub(super) fn poll_flush(
        &mut self,
        cx: &mut Context<'_>,
        io: &mut (impl AsyncWrite + Unpin),
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_drain(cx, io))?;
        ready!(Pin::new(io).poll_flush(cx))?;
        self.needs_flush = false;
        Poll::Ready(Ok(()))
    }
}

/// Returns a new random mask for each frame (RFC 6455 5.3).
fn mask() -> [u8; 4] {
    thread_local! {
        /// Unused masks. One call of the generator costs about the same for all of them as for one.
        static MASKS: RefCell<Vec<[u8; 4]>> = const { RefCell::new(Vec::new()) };
    }
    MASKS.with_borrow_mut(|masks| {
        if masks.is_empty() {
            masks.resize(MASKS_AT_ONCE, [0; 4]);
            // Without random numbers there is no TLS either, and in plaintext a mask protects nothing.
            let _ = aws_lc_rs::rand::fill(masks.as_flattened_mut());
        }
        masks.pop().unwrap_or_default()
    })
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn masks_are_not_reused() {
        let masks: HashSet<_> = (0..4 * MASKS_AT_ONCE).map(|_| mask()).collect();
        // Two random ones may be equal.
        assert!(masks.len() >= 4 * MASKS_AT_ONCE - 1, "{} different masks", masks.len());
    }
}
