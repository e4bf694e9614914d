//! Decides how soon a change is staged, and so when programs reload. No clock and no randomness.

use std::ops::Range;
use std::time::Duration;

use certus_pki::{Crl, Lifetime, UnixTime};

/// Changes within this time are delivered together.
pub(super) const DEBOUNCE: Duration = Duration::from_millis(200);
/// The workers of a cluster spread a revocation over this time.
const REVOCATION_SPREAD: Duration = Duration::from_secs(1);
/// The least delay of a planned change: a new root and its CRL arrive apart.
const PLANNED_MIN: Duration = Duration::from_millis(500);
/// The workers of a cluster spread a planned change over this time. A new issuer waits for the last of them.
const PLANNED_SPREAD: Duration = Duration::from_secs(3);
/// A CRL is kept for this long if its successor has only other dates. Managers sign one each day.
const ROUTINE_AGE: Lifetime = Lifetime::from_hours(25);
/// The workers spread its replacement over this time. A CRL outlives the certificates of its first 48 hours.
const ROUTINE_SPREAD: Lifetime = Lifetime::from_hours(11);

/// How soon a change must reach the programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Urgency {
    /// It waits for no other work.
    Revocation,
    /// First files, a new configuration, or the successor of a certificate that is no longer usable.
    Prompt,
    /// All workers get it at the same time, and their programs must not all reload together.
    Planned,
}

impl Urgency {
    /// Returns the time until the change is staged.
    pub(super) fn delay(self, jitter: u8) -> Duration {
        match self {
            Urgency::Revocation => REVOCATION_SPREAD * u32::from(jitter) / 255,
            Urgency::Prompt => DEBOUNCE,
            Urgency::Planned => PLANNED_MIN + PLANNED_SPREAD * u32::from(jitter) / 255,
        }
    }

    /// Returns how soon the `newest` CRLs must replace the `staged` ones; `None` if not yet.
    pub(super) fn of_lists(staged: &[Crl], newest: &[Crl], now: UnixTime, jitter: u8) -> Option<Urgency> {
        if newest.is_empty() {
            return None;
        }
        if staged.is_empty() {
            return Some(Urgency::Prompt);
        }
        let mut is_due = staged.len() != newest.len();
        for new in newest {
            let old = staged
                .iter()
                .find(|old| old.authority_key_id == new.authority_key_id && old.issuer == new.issuer);
            if new.entries().any(|entry| old.is_none_or(|old| old.entry(&entry.serial).is_none())) {
                return Some(Urgency::Revocation);
            }
            // An entry that is gone may have been a false report, which an admin has rejected.
            is_due |= old.is_some_and(|old| old.entries().any(|entry| new.entry(&entry.serial).is_none()));
            is_due |= old.is_none_or(|old| is_outdated(validity(old), validity(new), now.secs(), jitter));
        }
        is_due.then_some(Urgency::Planned)
    }
}

fn validity(crl: &Crl) -> Range<i64> {
    crl.this_update.secs()..crl.next_update.unwrap_or(UnixTime::NO_END).secs()
}

/// Returns true if a CRL with the validity `old` must give way to one that revokes nothing more.
fn is_outdated(old: Range<i64>, new: Range<i64>, now: i64, jitter: u8) -> bool {
    let lifetime = old.end - old.start;
    let kept = i64::from(ROUTINE_AGE.secs()) + i64::from(ROUTINE_SPREAD.secs()) * i64::from(jitter) / 255;
    let is_old = now - old.start >= kept.min(lifetime * 3 / 4);
    // A longer lifetime announces certificates that would outlive the old list.
    let has_grown = new.end - new.start > lifetime;
    // A manager's clock was ahead, so programs refuse the old list.
    let is_early = now < old.start && new.start < old.start;
    is_early || (new.end > old.end && (is_old || has_grown))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3600;
    const LIFETIME: i64 = 92 * 24 * HOUR;

    #[test]
    fn changes_that_reach_all_workers_are_spread() {
        let delays = |urgency: Urgency| [0, 255].map(|jitter| urgency.delay(jitter).as_millis());
        assert_eq!(
            [Urgency::Revocation, Urgency::Prompt, Urgency::Planned].map(delays),
            [[0, 1000], [200, 200], [500, 3500]]
        );
    }

    #[test]
    fn a_list_that_was_only_signed_again_is_replaced_on_its_second_day() {
        let hours = |lifetime: i64, jitter| {
            (1..).find(|hours| is_outdated(0..lifetime, HOUR..HOUR + lifetime, hours * HOUR, jitter)).unwrap()
        };
        assert_eq!([hours(LIFETIME, 0), hours(LIFETIME, 255), hours(8 * HOUR, 255)], [25, 36, 6]);
        assert!(!is_outdated(0..LIFETIME, HOUR..LIFETIME, 99 * HOUR, 0), "a root's list gains no time");
    }

    #[test]
    fn a_longer_lifetime_and_a_corrected_clock_do_not_wait() {
        assert!(is_outdated(0..LIFETIME, 1..4 * LIFETIME, 1, 255));
        assert!(is_outdated(HOUR..HOUR + LIFETIME, 0..LIFETIME, 1, 255));
    }
}
