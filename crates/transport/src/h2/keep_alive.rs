//! Detects a dead peer: periodic pings, and a time limit for any data after them. The first pings measure the
//! round trip.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use certus_pki::defaults::LONG_LINK_MILLIS;
use h2::{Ping, PingPong};
use tokio::time::{Instant, Sleep, sleep};

use super::Limits;
use super::error::H2Error;
use super::socket::Activity;

/// A link is long if this many pings in a row are slow. A busy machine delays some.
const SLOW_PINGS: u8 = 3;

/// The ping timer. It must be polled together with the connection, which sends the pings.
pub(super) struct KeepAlive {
    pings: Option<PingPong>,
    activity: Activity,
    timer: Pin<Box<Sleep>>,
    /// When the unanswered ping was sent.
    pinged_at: Option<Instant>,
    /// The slow pings so far; `None` after a quick one.
    slow_pings: Option<u8>,
    interval: Duration,
    timeout: Duration,
}

impl KeepAlive {
    /// Sends the first ping at once, before any data can delay it.
    pub(super) fn new(pings: Option<PingPong>, activity: Activity, limits: &Limits) -> KeepAlive {
        KeepAlive {
            pings: pings.and_then(|mut pings| pings.send_ping(Ping::opaque()).ok().map(|()| pings)),
            activity,
            timer: Box::pin(sleep(limits.keep_alive + limits.keep_alive_answer)),
            pinged_at: Some(Instant::now()),
            slow_pings: Some(0),
            interval: limits.keep_alive,
            timeout: limits.keep_alive_answer,
        }
    }

    /// Returns true if the round trip is long.
    pub(super) fn is_long_link(&self) -> bool {
        self.slow_pings >= Some(SLOW_PINGS)
    }

    /// Returns `Ready` if the peer is dead.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<H2Error> {
        let Some(pings) = &mut self.pings else { return Poll::Pending };
        loop {
            if let Some(pinged_at) = self.pinged_at {
                match pings.poll_pong(cx) {
                    Poll::Ready(Ok(_)) => {
                        self.pinged_at = None;
                        let is_slow = pinged_at.elapsed() >= Duration::from_millis(LONG_LINK_MILLIS);
                        self.slow_pings =
                            self.slow_pings.filter(|_| is_slow).map(|count| count.saturating_add(1));
                        let is_measuring = self.slow_pings.is_some_and(|count| count < SLOW_PINGS);
                        let pause = if is_measuring { Duration::ZERO } else { self.interval };
                        self.timer.as_mut().reset(Instant::now() + pause);
                    }
                    // The connection itself reports why it ended.
                    Poll::Ready(Err(_)) => return Poll::Pending,
                    Poll::Pending => {}
                }
            }
            if self.timer.as_mut().poll(cx).is_pending() {
                return Poll::Pending;
            }
            if self.pinged_at.is_none() {
                if pings.send_ping(Ping::opaque()).is_err() {
                    return Poll::Pending;
                }
                self.activity.take();
                self.pinged_at = Some(Instant::now());
            } else if !self.activity.take() {
                return Poll::Ready(H2Error::Silent { limit: self.timeout });
            }
            self.timer.as_mut().reset(Instant::now() + self.timeout);
        }
    }
}
