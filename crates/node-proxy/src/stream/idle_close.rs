//! Decides when an idle connection is closed: one that drains as soon as it is idle between two requests, any
//! other when it exceeds its time limits.
//!
//! Knows nothing of the application's protocol. If the service sent last and nothing moved for a while, no
//! client waits for a response, and no request is cut in half when the client's direction ends.

use std::future::poll_fn;
use std::io;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use certus_pki::Lifetime;
use certus_runtime::clock::duration;
use tokio_util::sync::CancellationToken;

use crate::shutdown::Reprieve;
use crate::spec::Times;

/// The idle time after which a draining connection is closed: longer than pauses within a conversation.
/// Clients that keep connections for later do so for minutes.
pub(crate) const IDLE_TIME: Duration = Duration::from_secs(3);
/// How often an idle connection is checked within its limit. It is closed at most an eighth of the limit
/// late.
const CHECKS: u32 = 8;

/// The activity of one connection, and the signals that ask it to end.
pub(crate) struct Activity<'a> {
    /// The state in the lowest two bits ([`REQUESTED`], [`UNWRITTEN`]), and a counter of changes in the
    /// others.
    changes: AtomicU64,
    /// Cancelled when the connection's admission drains.
    draining: CancellationToken,
    /// Cancelled when the node shuts down.
    closing: &'a CancellationToken,
    reprieve: Option<&'a Reprieve>,
    closes_both_ways: bool,
    idle_time: Duration,
    times: Times,
    /// Bits of [`Direction`] for the directions whose end was sent, [`ONE_ENDED`] and [`RESET`].
    ended: AtomicU8,
    /// True if the end of a TLS connection without `close_notify` counts as a clean end.
    accepts_bare_end: bool,
}

/// The client sent last.
const REQUESTED: u64 = 1;
/// The service has not received all of that yet.
const UNWRITTEN: u64 = 2;
const ONE_CHANGE: u64 = 4;

/// One of the two directions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    ToService = 1,
    ToClient = 2,
}

/// One side has ended, or accepts no more data.
const ONE_ENDED: u8 = 4;
/// A write failed because the socket was reset.
const RESET: u8 = 8;

/// The limit that an idle connection exceeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IdleTimeout {
    pub(crate) limit: Lifetime,
    /// True if one side had ended before.
    pub(crate) is_half_closed: bool,
}

impl<'a> Activity<'a> {
    /// Creates the state of a new connection. After `draining` or `closing`, it ends once it was idle for
    /// `idle_time`. `closes_both_ways`: the end of one side ends both directions of the transport.
    pub(crate) fn new(
        draining: CancellationToken,
        closing: &'a CancellationToken,
        closes_both_ways: bool,
        idle_time: Duration,
        times: Times,
    ) -> Activity<'a> {
        let changes = AtomicU64::new(0);
        let ended = AtomicU8::new(0);
        Activity {
            changes,
            draining,
            closing,
            reprieve: None,
            closes_both_ways,
            idle_time,
            times,
            ended,
            accepts_bare_end: false,
        }
    }

    /// Sets whether the end of a TLS connection without close_notify counts as an end.
    pub(crate) fn accepting_bare_end(self, accepts_bare_end: bool) -> Activity<'a> {
        Activity { accepts_bare_end, ..self }
    }

    /// Lets `reprieve` overrule `closing`.
    pub(crate) fn unless(self, reprieve: Option<&'a Reprieve>) -> Activity<'a> {
        Activity { reprieve, ..self }
    }

    /// Notes that data of the client was read.
    pub(crate) fn request_read(&self) {
        self.change(|changes| (changes | REQUESTED | UNWRITTEN).wrapping_add(ONE_CHANGE));
    }

    /// Notes that all data of the client was written to the service.
    pub(crate) fn request_written(&self) {
        self.change(|changes| (changes & !UNWRITTEN).wrapping_add(ONE_CHANGE));
    }

    /// Notes that data of the service was read.
    pub(crate) fn response_read(&self) {
        self.change(|changes| (changes & !REQUESTED).wrapping_add(ONE_CHANGE));
    }

    /// Notes that a part of a chunk was written.
    pub(crate) fn part_written(&self) {
        self.change(|changes| changes.wrapping_add(ONE_CHANGE));
    }

    // One task moves both directions, so load and store need no atomic exchange.
    fn change(&self, change: impl Fn(u64) -> u64) {
        self.changes.store(change(self.changes.load(Ordering::Relaxed)), Ordering::Relaxed);
    }

    /// Returns true if the end of one side ends both directions.
    pub(crate) fn closes_both_ways(&self) -> bool {
        self.closes_both_ways
    }

    /// Notes that one side has ended.
    pub(crate) fn side_ended(&self) {
        self.ended.fetch_or(ONE_ENDED, Ordering::Relaxed);
    }

    /// Notes that one side accepts no more data, and whether it reset the connection.
    pub(crate) fn side_failed(&self, is_reset: bool) {
        self.ended.fetch_or(ONE_ENDED | if is_reset { RESET } else { 0 }, Ordering::Relaxed);
    }

    /// Returns true if a write failed because of a reset.
    pub(crate) fn was_reset(&self) -> bool {
        self.ended.load(Ordering::Relaxed) & RESET != 0
    }

    /// Notes that the end of this direction was sent.
    pub(crate) fn end_sent(&self, direction: Direction) {
        self.ended.fetch_or(ONE_ENDED | direction as u8, Ordering::Relaxed);
    }

    /// Returns true if the end of this direction was sent.
    pub(crate) fn has_sent_end(&self, direction: Direction) -> bool {
        self.ended.load(Ordering::Relaxed) & direction as u8 != 0
    }

    /// Returns true if this error of a read counts as a clean end.
    pub(crate) fn is_end(&self, error: &io::Error) -> bool {
        self.accepts_bare_end && error.kind() == io::ErrorKind::UnexpectedEof && !self.was_reset()
    }

    /// Returns the limit that applies now.
    fn limit(&self) -> Option<IdleTimeout> {
        let is_half_closed = self.ended.load(Ordering::Relaxed) != 0;
        let half_closed = self.times.half_closed.filter(|_| is_half_closed);
        let limit = self.times.idle.into_iter().chain(half_closed).min()?;
        Some(IdleTimeout { limit, is_half_closed })
    }

    /// Waits until the connection was idle for longer than its limit. The task that moves the bytes polls
    /// this after it has moved them, so changes need no waker.
    pub(crate) async fn timeout(&self) -> IdleTimeout {
        loop {
            let ended = self.ended.load(Ordering::Relaxed);
            let changes = poll_fn(|_| {
                if self.ended.load(Ordering::Relaxed) == ended { Poll::Pending } else { Poll::Ready(()) }
            });
            let Some(timeout) = self.limit() else {
                changes.await;
                continue;
            };
            tokio::select! {
                biased;
                () = changes => {}
                // Boxed, because most connections have no such limit.
                () = Box::pin(self.is_idle_for(duration(timeout.limit))) => return timeout,
            }
        }
    }

    async fn is_idle_for(&self, limit: Duration) {
        let mut before = self.changes.load(Ordering::Relaxed);
        let mut checks = 0;
        while checks < CHECKS {
            tokio::time::sleep(limit / CHECKS).await;
            let now = self.changes.load(Ordering::Relaxed);
            checks = if now == before { checks + 1 } else { 0 };
            before = now;
        }
    }

    /// Waits until the connection is asked to end and is idle.
    pub(crate) async fn drained(&self) {
        tokio::select! {
            () = self.draining.cancelled() => {}
            () = self.closing.cancelled() => {}
        }
        loop {
            let before = self.changes.load(Ordering::Relaxed);
            tokio::time::sleep(self.idle_time).await;
            let is_idle =
                before & (REQUESTED | UNWRITTEN) == 0 && self.changes.load(Ordering::Relaxed) == before;
            if is_idle && (self.draining.is_cancelled() || !self.reprieve.is_some_and(Reprieve::holds)) {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn it_drains_once_the_service_sent_last_and_all_is_written() {
        let (draining, closing) = (CancellationToken::new(), CancellationToken::new());
        let activity =
            Activity::new(draining.clone(), &closing, false, Duration::from_millis(1), Times::default());
        let a_while = || tokio::time::sleep(Duration::from_millis(50));
        let mut drained = std::pin::pin!(activity.drained());
        tokio::select! { () = &mut drained => panic!("it was not asked to end"), () = a_while() => {} }
        draining.cancel();
        activity.request_read();
        activity.request_written();
        tokio::select! { () = &mut drained => panic!("a response is pending"), () = a_while() => {} }
        activity.request_read();
        activity.response_read();
        tokio::select! { () = &mut drained => panic!("a part is not written"), () = a_while() => {} }
        activity.request_written();
        drained.await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_drain_can_be_taken_back_until_the_listener_closes() {
        use crate::shutdown::{LiveConnections, ShutdownSignal};
        let listener = ShutdownSignal::new(IDLE_TIME);
        let live = LiveConnections::new(&listener);
        let (own, _) = live.accepted();
        let activity =
            Activity::new(CancellationToken::new(), &own.closing, false, IDLE_TIME, Times::default());
        let activity = activity.unless(own.reprieve.as_deref());
        let ends = async || tokio::time::timeout(20 * IDLE_TIME, activity.drained()).await.is_ok();
        for _ in 0..2 {
            live.drain(&listener, IDLE_TIME);
            assert!(ends().await);
            live.set_reprieve(true);
            assert!(!ends().await);
        }
        listener.closing.cancel();
        assert!(ends().await);
    }

    #[tokio::test(start_paused = true)]
    async fn only_an_idle_connection_times_out_and_sooner_once_one_side_has_ended() {
        let (never, secs) = (CancellationToken::new(), Lifetime::from_secs);
        let new = |idle, half_closed| {
            let mut times = Times::default();
            (times.idle, times.half_closed) = (idle, half_closed);
            Activity::new(never.clone(), &never, false, Duration::ZERO, times)
        };
        let activity = new(Some(secs(60)), Some(secs(10)));
        let mut timeout = std::pin::pin!(activity.timeout());
        let moves = async {
            for _ in 0..10 {
                tokio::time::sleep(Duration::from_secs(50)).await;
                activity.part_written();
            }
        };
        tokio::select! { biased; _ = &mut timeout => panic!("it is not idle"), () = moves => {} }
        activity.end_sent(Direction::ToClient);
        let began = tokio::time::Instant::now();
        assert_eq!(timeout.await, IdleTimeout { limit: secs(10), is_half_closed: true });
        assert!(began.elapsed() < Duration::from_secs(12));
        let ends = [Direction::ToClient, Direction::ToService].map(|one| activity.has_sent_end(one));
        assert_eq!(ends, [true, false]);

        // Without an idle timeout, only half-closed connections time out.
        let activity = new(None, Some(secs(10)));
        let days = tokio::time::sleep(Duration::from_secs(1_000_000));
        tokio::select! { biased; _ = activity.timeout() => panic!("no limit applies"), () = days => {} }
        activity.side_ended();
        assert_eq!(activity.timeout().await, IdleTimeout { limit: secs(10), is_half_closed: true });
    }
}
