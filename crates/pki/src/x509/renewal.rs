//! Renewal times: when a certificate is due, and how long to wait after a failure.
//!
//! The caller supplies the time and the jitter.

use std::time::Duration;

use crate::base::backoff::Backoff;
use crate::base::defaults::{
    BACKOFF_FIRST, BACKOFF_MAX, MANUAL_WARNING, MANUAL_WARNING_MIN, RENEW_AT_PERMILLE, RENEW_JITTER_PERMILLE,
};
use crate::base::time::{Lifetime, UnixTime};
use crate::x509::cert::Certificate;

/// Returns when a certificate is due for renewal.
///
/// Renewal is due after two thirds of its lifetime, moved forward by `jitter` (0 to 255, as a share of the
/// jitter window).
pub fn renew_at(issued_at: UnixTime, not_after: UnixTime, jitter: u8) -> UnixTime {
    let life = not_after.secs_since(issued_at).max(0);
    let due = life * i64::from(RENEW_AT_PERMILLE) / 1000;
    let window = life * i64::from(RENEW_JITTER_PERMILLE) / 1000;
    UnixTime::from_secs(issued_at.secs() + due - window * i64::from(jitter) / 255)
}

/// Returns true if `share_permille` thousandths of a certificate's lifetime have passed at `now`. Programs
/// with certificates in files decide by it whether to issue the next ones. Two thirds are
/// [`RENEW_AT_PERMILLE`].
///
/// The lifetime includes the five minutes by which the start is back-dated. They matter only in tests.
pub fn needs_rotation(certificate: &Certificate, now: UnixTime, share_permille: u32) -> bool {
    let life = certificate.not_after.secs_since(certificate.not_before).max(0);
    let gone = now.secs_since(certificate.not_before);
    gone >= life / 1000 * i64::from(share_permille.min(1000))
}

/// Returns the time from which a missing renewal deserves a warning: the last third of the lifetime.
pub fn overdue_at(issued_at: UnixTime, not_after: UnixTime) -> UnixTime {
    renew_at(issued_at, not_after, 0)
}

/// Returns the time from which a person should renew a certificate: [`MANUAL_WARNING`] before its expiry, but only in
/// the last third of its lifetime.
pub fn due_by_hand_at(issued_at: UnixTime, not_after: UnixTime) -> UnixTime {
    let last_third = UnixTime::from_secs(not_after.secs() - not_after.secs_since(issued_at).max(0) / 3);
    not_after.minus(MANUAL_WARNING).max(last_third)
}

/// Returns the time from which the status warns of such a certificate: when it is due, and at least [`MANUAL_WARNING_MIN`]
/// before its expiry. One for a day or less cannot reach into days off unnoticed, so its warning begins when it is due.
pub fn warning_by_hand_at(issued_at: UnixTime, not_after: UnixTime) -> UnixTime {
    let due_at = due_by_hand_at(issued_at, not_after);
    if not_after <= issued_at.plus(Lifetime::from_days(1)) {
        return due_at;
    }
    due_at.min(not_after.minus(MANUAL_WARNING_MIN))
}

/// Returns true if a manually issued certificate is temporary access, which is meant to expire. A server's expiry is
/// an outage, so a certificate with a DNS name or an address never is.
pub fn is_temporary(has_sans: bool, issued_at: UnixTime, not_after: UnixTime) -> bool {
    !has_sans && not_after <= issued_at.plus(crate::defaults::TEMPORARY_LIFETIME_MAX)
}

/// Returns the wait in seconds after `failures` consecutive failures.
///
/// The wait begins with one second and doubles. It never exceeds ten minutes, nor an eighth of the remaining
/// lifetime, so that several attempts always fit. `jitter` (0 to 255) shortens it by up to a half.
pub fn backoff_secs(failures: u32, left_secs: i64, jitter: u8) -> f64 {
    let secs = |lifetime: Lifetime| Duration::from_secs(lifetime.secs().into());
    let share = Duration::from_secs(left_secs.max(2).unsigned_abs()) / 8;
    Backoff::new(secs(BACKOFF_FIRST), secs(BACKOFF_MAX).min(share)).jittered(failures, jitter).as_secs_f64()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_of_90_days_is_renewed_after_51_to_60() {
        let issued = UnixTime::from_secs(1_000_000);
        let end = issued.plus(Lifetime::from_days(90));
        let day = |at: UnixTime| at.secs_since(issued) / 86_400;
        assert_eq!(day(renew_at(issued, end, 0)), 60);
        assert_eq!(day(renew_at(issued, end, 255)), 51);
    }

    #[test]
    fn waits_double_within_the_remaining_lifetime() {
        assert_eq!(backoff_secs(1, 1_000_000, 0), 1.0);
        assert_eq!(backoff_secs(4, 1_000_000, 0), 8.0);
        assert_eq!(backoff_secs(40, 1_000_000, 0), 600.0);
        assert_eq!(backoff_secs(40, 80, 0), 10.0);
        assert_eq!(backoff_secs(4, 1_000_000, 255), 4.0);
        assert!(backoff_secs(9, -5, 0) > 0.0);
    }
}
