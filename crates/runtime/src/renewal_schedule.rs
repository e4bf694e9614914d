//! The schedule of renewals and their retries, for nodes and managers.
//!
//! Nodes and managers request a certificate in different ways, so each has its own loop. Both wait as this
//! module says.

use std::time::Duration;

use certus_pki::defaults::BACKDATE;
use certus_pki::renewal::{backoff_secs, overdue_at, renew_at};
use certus_pki::{Certificate, UnixTime};
use tokio::time::Instant;

use crate::clock::wait;

/// The longest wait. It is limited because the wall clock may jump and the machine may sleep.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// A holder with an expired certificate is down, so it retries as if this many seconds were left: every 15 s at most.
const LEFT_WHEN_EXPIRED: i64 = 120;

/// Returns when the certificate `leaf` is due for renewal. `jitter` spreads the renewals of many nodes.
pub fn renewal_due(leaf: &Certificate, jitter: u8) -> UnixTime {
    renew_at(issued_at(leaf), leaf.not_after, jitter)
}

fn issued_at(leaf: &Certificate) -> UnixTime {
    let issued_at = leaf.not_before.plus(BACKDATE);
    // A certificate of another CA may not be back-dated, or may live no longer than the back-dating.
    if issued_at < leaf.not_after { issued_at } else { leaf.not_before }
}

/// Returns how long to wait for a renewal that is due at `due`, [`CHECK_INTERVAL`] at most.
pub fn time_until(due: UnixTime, now: UnixTime) -> Duration {
    let left = u64::try_from(due.secs_since(now)).unwrap_or(0);
    Duration::from_secs(left.max(1)).min(CHECK_INTERVAL)
}

/// Returns how long to wait after `failures` in a row, if the certificate to be replaced expires at
/// `not_after`.
pub fn retry_after(failures: u32, not_after: Option<UnixTime>, now: UnixTime, jitter: u8) -> Duration {
    let left = not_after.map_or(i64::MAX, |end| end.secs_since(now));
    wait(backoff_secs(failures, if left > 0 { left } else { LEFT_WHEN_EXPIRED }, jitter))
}

/// The schedule of the next renewal. The clock and the jitter are arguments.
#[derive(Clone, Debug)]
pub struct Schedule {
    issued_at: UnixTime,
    not_after: UnixTime,
    jitter: u8,
    /// True if a renewal was requested before it is due.
    requested: bool,
    failures: u32,
    /// The failures since the certificate expired.
    late_failures: u32,
    retry_at: Option<Instant>,
    /// True if the last attempt failed because no manager could answer.
    awaits_manager: bool,
}

/// The next step of the renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Wait this long at most, then check again.
    Wait(Duration),
    /// Request a certificate now.
    Renew,
}

impl Schedule {
    /// Returns the schedule for a certificate that was just put in force.
    pub fn of(leaf: &Certificate, jitter: u8) -> Schedule {
        Schedule {
            issued_at: issued_at(leaf),
            not_after: leaf.not_after,
            jitter,
            requested: false,
            failures: 0,
            late_failures: 0,
            retry_at: None,
            awaits_manager: false,
        }
    }

    /// Returns the time when the renewal is due.
    pub fn due(&self) -> UnixTime {
        renew_at(self.issued_at, self.not_after, self.jitter)
    }

    /// Returns the step to take now.
    pub fn step(&self, now: UnixTime, instant: Instant) -> Step {
        let due = self.due();
        if !self.requested && now < due && !self.is_from_future(now) {
            return Step::Wait(time_until(due, now));
        }
        match self.retry_at.map(|at| at.saturating_duration_since(instant)) {
            Some(left) if !left.is_zero() => Step::Wait(left.min(CHECK_INTERVAL)),
            _ => Step::Renew,
        }
    }

    /// Returns true if the certificate is not valid yet. Either it was signed by a clock that was ahead, or ours is behind.
    fn is_from_future(&self, now: UnixTime) -> bool {
        now < self.issued_at.minus(BACKDATE)
    }

    /// Requests a renewal now, without waiting for the next retry.
    pub fn request(&mut self) {
        self.requested = true;
        self.retry_at = None;
    }

    /// Records a failed attempt. Returns the time until the next one.
    pub fn failed(&mut self, now: UnixTime, instant: Instant, jitter: u8) -> Duration {
        self.failures += 1;
        // The backoff begins again at the expiry, because the attempts before it came ever faster.
        let mut failures = self.failures;
        let is_from_future = self.is_from_future(now);
        // A certificate may have been issued, which the next attempt fetches once our clock is right.
        self.requested |= is_from_future;
        let not_after = if is_from_future { now } else { self.not_after };
        if now >= not_after {
            self.late_failures += 1;
            failures = self.late_failures;
        }
        let pause = retry_after(failures, Some(not_after), now, jitter);
        self.retry_at = Some(instant + pause);
        pause
    }

    /// Records whether the last attempt failed because no manager could answer.
    pub fn set_awaits_manager(&mut self, awaits: bool) {
        self.awaits_manager = awaits;
    }

    /// Ends the pause after an attempt that no manager could answer: one has answered now.
    pub fn manager_answered(&mut self) {
        if std::mem::take(&mut self.awaits_manager) {
            self.retry_at = None;
        }
    }

    /// Tries again after `pause`, whatever the number of failures.
    pub fn retry_in(&mut self, pause: Duration, instant: Instant) {
        self.retry_at = Some(instant + pause);
    }

    /// Returns the number of attempts that failed in a row.
    pub fn failures(&self) -> u32 {
        self.failures
    }

    /// Returns true for the first failures after the expiry, and then for one every ten minutes.
    pub fn is_worth_logging(&self) -> bool {
        self.late_failures < 8 || self.late_failures.is_multiple_of(40)
    }

    /// Returns whether the last third of the lifetime has begun. From then on a failure is logged as a
    /// warning.
    pub fn is_overdue(&self, now: UnixTime) -> bool {
        now > overdue_at(self.issued_at, self.not_after)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn schedule(life: i64) -> Schedule {
        let issued_at = UnixTime::from_secs(1_000_000);
        let not_after = UnixTime::from_secs(1_000_000 + life);
        Schedule {
            issued_at,
            not_after,
            jitter: 0,
            requested: false,
            failures: 0,
            late_failures: 0,
            retry_at: None,
            awaits_manager: false,
        }
    }

    fn at(secs: i64) -> UnixTime {
        UnixTime::from_secs(1_000_000 + secs)
    }

    #[test]
    fn waits_are_limited_because_the_clock_may_jump() {
        let schedule = schedule(90 * 86_400);
        let begin = Instant::now();
        assert_eq!(schedule.step(at(0), begin), Step::Wait(CHECK_INTERVAL));
        assert_eq!(schedule.step(at(60 * 86_400 + 3_000), begin), Step::Renew);
    }

    #[test]
    fn a_ten_second_certificate_is_renewed_after_six() {
        let schedule = schedule(10);
        let begin = Instant::now();
        assert_eq!(schedule.step(at(2), begin), Step::Wait(Duration::from_secs(4)));
        assert_eq!(schedule.step(at(6), begin), Step::Renew);
    }

    #[test]
    fn the_backoff_begins_again_at_the_expiry() {
        let mut schedule = schedule(10);
        let begin = Instant::now();
        for _ in 0..20 {
            schedule.failed(at(9), begin, 0);
        }
        assert_eq!(schedule.failed(at(10), begin, 0), Duration::from_secs(1));
        assert_eq!(schedule.failed(at(11), begin, 0), Duration::from_secs(2));
    }

    #[test]
    fn a_certificate_that_is_not_valid_is_replaced_within_fifteen_seconds() {
        for now in [at(91 * 86_400), at(-86_400)] {
            let mut schedule = schedule(90 * 86_400);
            let begin = Instant::now();
            assert_eq!(schedule.step(now, begin), Step::Renew);
            let pauses = (0..100).map(|_| schedule.failed(now, begin, 0));
            assert_eq!(pauses.max(), Some(Duration::from_secs(15)));
        }
    }

    #[test]
    fn failures_back_off_and_a_request_overrides_that() {
        let mut schedule = schedule(90 * 86_400);
        let begin = Instant::now();
        let late = at(61 * 86_400);
        assert_eq!(schedule.failed(late, begin, 0), Duration::from_secs(1));
        assert_eq!(schedule.failed(late, begin, 0), Duration::from_secs(2));
        assert_eq!(schedule.step(late, begin), Step::Wait(Duration::from_secs(2)));
        assert_eq!(schedule.step(late, begin + Duration::from_secs(2)), Step::Renew);
        schedule.request();
        assert_eq!(schedule.step(late, begin), Step::Renew);
        for _ in 0..20 {
            schedule.failed(late, begin, 0);
        }
        assert_eq!(schedule.failed(late, begin, 0), Duration::from_secs(600));
        assert!(schedule.is_overdue(late) && !schedule.is_overdue(at(60)));
    }
}
