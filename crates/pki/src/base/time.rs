//! Times and lifetimes in whole seconds, and their text forms.
//!
//! No function here reads a clock: callers pass the current time.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::base::escape::shorten;
use der::asn1::AnyRef;
use der::{Decode, Encode, Tag, Tagged};
use x509_cert::time::Time;

/// Seconds since 1970-01-01T00:00:00Z.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UnixTime(i64);

impl UnixTime {
    /// The expiry of certificates without an end, 9999-12-31T23:59:59Z (RFC 5280 4.1.2.5).
    pub const NO_END: UnixTime = UnixTime(253_402_300_799);

    /// Returns the time `secs` seconds after the epoch.
    pub const fn from_secs(secs: i64) -> UnixTime {
        UnixTime(secs)
    }

    /// Returns the seconds since the epoch.
    pub const fn secs(self) -> i64 {
        self.0
    }

    /// Returns the time `lifetime` later.
    pub const fn plus(self, lifetime: Lifetime) -> UnixTime {
        UnixTime(self.0.saturating_add(lifetime.secs() as i64))
    }

    /// Returns the time `lifetime` earlier.
    pub const fn minus(self, lifetime: Lifetime) -> UnixTime {
        UnixTime(self.0.saturating_sub(lifetime.secs() as i64))
    }

    /// Returns the seconds since `earlier`, negative if that is later.
    pub const fn secs_since(self, earlier: UnixTime) -> i64 {
        self.0.saturating_sub(earlier.0)
    }

    /// Returns the distance to `now` for display: `in 12 d`, `3 h ago`; `no end` for [`UnixTime::NO_END`].
    pub fn relative_to(self, now: UnixTime) -> String {
        match self.secs_since(now) {
            _ if self == UnixTime::NO_END => "no end".to_owned(),
            0 => "now".to_owned(),
            ahead if ahead > 0 => format!("in {}", Span(ahead)),
            behind => format!("{} ago", Span(behind)),
        }
    }

    /// Returns the date only, `2036-11-20`.
    pub fn date(self) -> String {
        self.to_string().chars().take(10).collect()
    }

    /// Returns the time of a certificate or revocation list.
    pub(crate) fn from_x509(time: &x509_cert::time::Time) -> UnixTime {
        UnixTime(i64::try_from(time.to_unix_duration().as_secs()).unwrap_or(i64::MAX))
    }

    /// Reads the UTCTime or GeneralizedTime of a certificate. CAs before RFC 5280 wrote them without seconds,
    /// with a fraction, or with an offset. Returns `None` if it is malformed.
    pub(crate) fn from_asn1(time: AnyRef<'_>) -> Option<UnixTime> {
        if let Some(time) = time.to_der().ok().and_then(|der| Time::from_der(&der).ok()) {
            return Some(UnixTime::from_x509(&time));
        }
        let text = std::str::from_utf8(time.value()).ok().filter(|text| text.is_ascii())?;
        let century = match time.tag() {
            // RFC 5280 4.1.2.5.1.
            Tag::UtcTime if text >= "50" => "19",
            Tag::UtcTime => "20",
            Tag::GeneralizedTime => "",
            _ => return None,
        };
        let (digits, zone) = text.split_at(text.find(['Z', '+', '-']).unwrap_or(text.len()));
        let digits = format!("{century}{}", digits.split('.').next().unwrap_or_default());
        let seconds = if digits.len() == "YYYYMMDDhhmm".len() { "00" } else { "" };
        let zone = if matches!(zone, "" | "Z") { "+0000" } else { zone };
        let whole = format!("{digits}{seconds}{zone}");
        let read = jiff::Timestamp::strptime("%Y%m%d%H%M%S%z", whole).ok()?;
        Some(UnixTime(read.as_second()))
    }
}

impl fmt::Display for UnixTime {
    /// Writes RFC 3339 in UTC: `2026-11-22T14:03:10Z`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Ok(at) = jiff::Timestamp::from_second(self.0) {
            return write!(f, "{at}");
        }
        // jiff does not support the last two days of the year 9999, which certificates without an end have.
        let since = u64::try_from(self.0).ok().map(Duration::from_secs);
        match since.and_then(|since| der::DateTime::from_unix_duration(since).ok()) {
            Some(at) => write!(f, "{at}"),
            None => write!(f, "{}s after 1970", self.0),
        }
    }
}

impl FromStr for UnixTime {
    type Err = TimeError;

    /// Reads RFC 3339, `2026-11-22T14:03:10Z` or with an offset; a date, which means midnight UTC; a time
    /// without a zone, which means UTC; seconds since 1970; and the format of openssl, `Nov 22 14:03:10 2026
    /// GMT`.
    fn from_str(text: &str) -> Result<UnixTime, TimeError> {
        let bad = || TimeError(shorten(text, 40));
        // `openssl x509 -enddate` writes the field's name before it.
        let trimmed = text.trim();
        let trimmed =
            trimmed.strip_prefix("notAfter=").or(trimmed.strip_prefix("notBefore=")).unwrap_or(trimmed);
        let seconds = trimmed.strip_prefix('@').unwrap_or(trimmed);
        if seconds.len() >= SECONDS_DIGITS_MIN && seconds.bytes().all(|byte| byte.is_ascii_digit()) {
            // A larger number is no date, and probably counts milliseconds.
            return seconds.parse().ok().map(UnixTime).filter(|at| *at <= UnixTime::NO_END).ok_or_else(bad);
        }
        if let Ok(at) = trimmed.parse::<jiff::Timestamp>() {
            return Ok(UnixTime(at.as_second()));
        }
        let openssl = trimmed.strip_suffix(" GMT").map(|trimmed| format!("{trimmed} +0000"));
        if let Some(at) =
            openssl.and_then(|text| jiff::Timestamp::strptime("%b %d %H:%M:%S %Y %z", text).ok())
        {
            return Ok(UnixTime(at.as_second()));
        }
        // This parser also reads the last days of the year 9999.
        if let Ok(at) = trimmed.parse::<der::DateTime>() {
            return i64::try_from(at.unix_duration().as_secs()).map(UnixTime).map_err(|_| bad());
        }
        let civil = trimmed.parse::<jiff::civil::DateTime>().map_err(|_| bad())?;
        civil
            .to_zoned_datetime(jiff::tz::TimeZone::UTC)
            .map(|at| UnixTime(at.timestamp().as_second()))
            .map_err(|_| bad())
    }
}

/// A number with fewer digits is a year or a date, not seconds since 1970.
const SECONDS_DIGITS_MIN: usize = 9;

/// Text that is not a time.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a time, expected 2026-11-22T14:03:10Z or 2026-11-22")]
pub struct TimeError(String);

/// A duration in whole seconds, written `90d`, `36h`, `5m`, `30s`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Lifetime(u32);

impl Lifetime {
    /// Returns a duration of `secs` seconds.
    pub const fn from_secs(secs: u32) -> Lifetime {
        Lifetime(secs)
    }

    /// Returns a duration of `minutes` minutes.
    pub const fn from_minutes(minutes: u32) -> Lifetime {
        Lifetime(minutes.saturating_mul(60))
    }

    /// Returns a duration of `hours` hours.
    pub const fn from_hours(hours: u32) -> Lifetime {
        Lifetime(hours.saturating_mul(3600))
    }

    /// Returns a duration of `days` days of 86,400 seconds.
    pub const fn from_days(days: u32) -> Lifetime {
        Lifetime(days.saturating_mul(86_400))
    }

    /// Returns the length in seconds.
    pub const fn secs(self) -> u32 {
        self.0
    }
}

impl fmt::Display for Lifetime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (unit, letter) in [(86_400, 'd'), (3600, 'h'), (60, 'm')] {
            if self.0 >= unit && self.0.is_multiple_of(unit) {
                return write!(f, "{}{letter}", self.0 / unit);
            }
        }
        write!(f, "{}s", self.0)
    }
}

impl FromStr for Lifetime {
    type Err = LifetimeError;

    fn from_str(text: &str) -> Result<Lifetime, LifetimeError> {
        let bad = || LifetimeError(shorten(text, 40));
        let (number, unit) = match text.char_indices().last().ok_or_else(bad)? {
            (at, 's') => (&text[..at], 1),
            (at, 'm') => (&text[..at], 60),
            (at, 'h') => (&text[..at], 3600),
            (at, 'd') => (&text[..at], 86_400),
            (at, 'y') => (&text[..at], 365 * 86_400),
            _ => return Err(bad()),
        };
        if number.is_empty() || !number.bytes().all(|b| b.is_ascii_digit()) {
            return Err(bad());
        }
        let secs = number.parse::<u32>().ok().and_then(|n| n.checked_mul(unit)).ok_or_else(bad)?;
        if secs == 0 { Err(bad()) } else { Ok(Lifetime(secs)) }
    }
}

/// Text that is not a duration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a duration, expected a whole number above zero and a unit: 30s, 5m, 36h, 90d, 10y")]
pub struct LifetimeError(String);

/// A duration for display, rounded down to its largest unit: `40 s`, `3 h`, `12 d`.
struct Span(i64);

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let secs = self.0.unsigned_abs();
        match secs {
            0..120 => write!(f, "{secs} s"),
            120..7_200 => write!(f, "{} min", secs / 60),
            7_200..172_800 => write!(f, "{} h", secs / 3600),
            _ => write!(f, "{} d", secs / 86_400),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lifetimes_are_parsed_and_written() {
        for text in ["90d", "36h", "5m", "30s", "25h"] {
            assert_eq!(text.parse::<Lifetime>().unwrap().to_string(), text);
        }
        assert_eq!("10y".parse::<Lifetime>().unwrap().to_string(), "3650d");
        assert_eq!("60m".parse::<Lifetime>().unwrap().to_string(), "1h");
    }

    #[test]
    fn other_text_is_not_a_lifetime() {
        for text in ["", "d", "0d", "-1d", "1.5h", "90", "90 d", "999999y", "d9", "٣d"] {
            assert!(text.parse::<Lifetime>().is_err(), "{text}");
        }
    }

    #[test]
    fn times_are_written_as_rfc_3339() {
        assert_eq!(UnixTime::from_secs(1_795_356_190).to_string(), "2026-11-22T14:03:10Z");
    }

    #[test]
    fn written_times_are_read() {
        let at = UnixTime::from_secs(1_795_356_190);
        for text in ["2026-11-22T14:03:10Z", "2026-11-22T15:03:10+01:00"] {
            assert_eq!(text.parse(), Ok(at));
        }
        assert_eq!("2026-11-22".parse(), Ok(UnixTime::from_secs(1_795_305_600)));
        for text in ["22.11.2026", "2026-13-01", "2026", "yesterday", "", "2026-11-22T25:00:00Z"] {
            assert!(text.parse::<UnixTime>().is_err(), "{text}");
        }
    }

    #[test]
    fn times_of_other_programs_are_read() {
        let at = UnixTime::from_secs(1_795_356_190);
        for text in [
            "2026-11-22 14:03:10",
            "2026-11-22T14:03:10",
            "1795356190",
            "@1795356190",
            "Nov 22 14:03:10 2026 GMT",
            "notAfter=Nov 22 14:03:10 2026 GMT",
        ] {
            assert_eq!(text.parse(), Ok(at), "{text}");
        }
        let first = "Jan  1 00:00:00 2027 GMT".parse::<UnixTime>().unwrap();
        assert_eq!(first.to_string(), "2027-01-01T00:00:00Z");
    }

    #[test]
    fn certificates_without_an_end_have_a_date() {
        assert_eq!(UnixTime::NO_END.to_string(), "9999-12-31T23:59:59Z");
        assert_eq!("9999-12-31T23:59:59Z".parse(), Ok(UnixTime::NO_END));
        assert_eq!("253402300799".parse(), Ok(UnixTime::NO_END));
        for later in ["253402300800", "1795356190000", "@11111111111111111"] {
            assert!(later.parse::<UnixTime>().is_err(), "{later}");
        }
        assert_eq!(UnixTime::NO_END.relative_to(UnixTime::from_secs(0)), "no end");
    }

    #[test]
    fn old_encodings_of_times_are_read() {
        let read = |tag, text: &str| UnixTime::from_asn1(AnyRef::new(tag, text.as_bytes()).unwrap());
        for (tag, text, expected) in [
            (Tag::UtcTime, "261122140310Z", Some("2026-11-22T14:03:10Z")),
            (Tag::UtcTime, "9901020304Z", Some("1999-01-02T03:04:00Z")),
            (Tag::UtcTime, "990102030405+0100", Some("1999-01-02T02:04:05Z")),
            (Tag::UtcTime, "500101000000Z", Some("1950-01-01T00:00:00Z")),
            (Tag::GeneralizedTime, "20261122140310.5Z", Some("2026-11-22T14:03:10Z")),
            (Tag::GeneralizedTime, "99991231235959Z", Some("9999-12-31T23:59:59Z")),
            (Tag::UtcTime, "tomorrow", None),
            (Tag::Integer, "1", None),
        ] {
            assert_eq!(read(tag, text).map(|at| at.to_string()).as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn distances_use_the_largest_unit() {
        let now = UnixTime::from_secs(1_000_000);
        assert_eq!(now.plus(Lifetime::from_days(12)).relative_to(now), "in 12 d");
        assert_eq!(now.minus(Lifetime::from_hours(3)).relative_to(now), "3 h ago");
        assert_eq!(now.minus(Lifetime::from_secs(40)).relative_to(now), "40 s ago");
    }
}
