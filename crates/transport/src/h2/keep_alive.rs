//! Detects a dead peer: periodic pings, and a time limit for any data after them.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use h2::{Ping, PingPong};
use tokio::time::{Instant, Sleep, sleep};

use super::Limits;
use super::error::H2Error;
use super::socket::Activity;

/// The ping timer. It must be polled together with the connection, which sends the pings.
pub(super) struct KeepAlive {
    pings: Option<PingPong>,
    activity: Activity,
    timer: Pin<Box<Sleep>>,
    awaits_pong: bool,
    interval: Duration,
    timeout: Duration,
}

impl KeepAlive {
    pub(super) fn new(pings: Option<PingPong>, activity: Activity, limits: &Limits) -> KeepAlive {
        KeepAlive {
            pings,
            activity,
            timer: Box::pin(sleep(limits.keep_alive)),
            awaits_pong: false,
            interval: limits.keep_alive,
            timeout: limits.keep_alive_answer,
        }
    }

    /// Returns `Ready` if the peer is dead.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<H2Error> {
        let Some(pings) = &mut self.pings else { return Poll::Pending };
        loop {
            if self.awaits_pong {
                match pings.poll_pong(cx) {
                    Poll::Ready(Ok(_)) => {
                        self.awaits_pong = false;
                        self.timer.as_mut().reset(Instant::now() + self.interval);
                    }
                    // The connection itself reports why it ended.
                    Poll::Ready(Err(_)) => return Poll::Pending,
                    Poll::Pending => {}
                }
            }
            if self.timer.as_mut().poll(cx).is_pending() {
                return Poll::Pending;
            }
            if !self.awaits_pong {
                if pings.send_ping(Ping::opaque()).is_err() {
                    return Poll::Pending;
                }
                self.activity.take();
                self.awaits_pong = true;
            } else if !self.activity.take() {
                return Poll::Ready(H2Error::Silent { limit: self.timeout });
            }
            self.timer.as_mut().reset(Instant::now() + self.timeout);
        }
    }
}
