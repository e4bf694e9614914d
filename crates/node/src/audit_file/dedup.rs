//! Deduplicates audit events: repeats within a minute are written once, with a count.
//!
//! Reads no clock: the time comes with each event. The sum of all counts is the number of events, and a line
//! of repeats has the latest event, so this is not a [`LogThrottle`](crate::log_throttle::LogThrottle).

use std::collections::BTreeMap;

use certus_pki::{ErrorCode, Lifetime, UnixTime};
use certus_runtime::metrics::Side;
use certus_runtime::report::audit::{AuditEvent, AuditKind};

/// How long repeats are collected before they are written.
const WINDOW: Lifetime = Lifetime::from_secs(60);
/// The most addresses and names with lines of their own within a minute, for each kind of event and side.
/// Later ones share a line. A flood then writes 100 KB a minute.
const SEPARATE_MAX: usize = certus_pki::defaults::AUDITED_CALLERS_MAX;

/// An event, and the number of equal events since their last line.
#[derive(Clone, Debug)]
pub(crate) struct Line {
    pub(crate) event: AuditEvent,
    pub(crate) times: u64,
}

/// Events with the same key are repeats.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    kind: AuditKind,
    accepted: Option<bool>,
    name: String,
    code: ErrorCode,
    /// Address without port, and peer; `None` if there are too many of them.
    remote: Option<(String, String)>,
}

struct Repeats {
    since: UnixTime,
    /// The latest unwritten one.
    last: Option<AuditEvent>,
    times: u64,
}

/// The events of the last minute.
#[derive(Default)]
pub(crate) struct Deduplicator {
    repeats: BTreeMap<Key, Repeats>,
    /// The number of keys with a `remote`, for each kind and side.
    separate: BTreeMap<(AuditKind, Option<bool>), usize>,
}

impl Deduplicator {
    /// Returns the line for `event`, or `None` if it is a repeat.
    pub(crate) fn add(&mut self, event: AuditEvent) -> Option<Line> {
        let mut key = Key::of(&event);
        if !self.repeats.contains_key(&key) {
            let separate = self.separate.entry((key.kind, key.accepted)).or_default();
            if *separate < SEPARATE_MAX {
                *separate += 1;
            } else {
                key.remote = None;
            }
        }
        if let Some(repeats) = self.repeats.get_mut(&key) {
            repeats.last = Some(event);
            repeats.times += 1;
            return None;
        }
        self.repeats.insert(key, Repeats { since: event.at, last: None, times: 0 });
        Some(Line { event, times: 1 })
    }

    /// Returns the lines of repeats whose minute is over.
    pub(crate) fn due(&mut self, now: UnixTime) -> Vec<Line> {
        self.take(|repeats| now.secs_since(repeats.since).unsigned_abs() >= u64::from(WINDOW.secs()))
    }

    /// Returns the lines of all unwritten repeats.
    pub(crate) fn flush(&mut self) -> Vec<Line> {
        self.take(|_| true)
    }

    fn take(&mut self, is_due: impl Fn(&Repeats) -> bool) -> Vec<Line> {
        let mut lines = Vec::new();
        let separate = &mut self.separate;
        self.repeats.retain(|key, repeats| {
            if !is_due(repeats) {
                return true;
            }
            lines.extend(repeats.last.take().map(|event| Line { event, times: repeats.times }));
            let count = separate.get_mut(&(key.kind, key.accepted)).filter(|_| key.remote.is_some());
            if let Some(count) = count {
                *count = count.saturating_sub(1);
            }
            false
        });
        lines.sort_by_key(|line| line.event.at);
        lines
    }
}

impl Key {
    fn of(event: &AuditEvent) -> Key {
        let address = event.remote.rsplit_once(':').map_or(event.remote.as_str(), |(address, _)| address);
        Key {
            kind: event.kind,
            accepted: event.side.map(|side| side == Side::Server),
            name: event.name.clone(),
            code: event.why.code,
            remote: Some((address.to_owned(), event.peer.clone())),
        }
    }
}

#[cfg(test)]
mod tests {
    use certus_pki::diagnostic::Diagnostic;
    use certus_pki::error_code;

    use super::*;

    fn event(at: i64, remote: &str, code: ErrorCode) -> AuditEvent {
        crate::audit_file::tests::refusal(at, remote, "", Diagnostic::new(code, "no"))
    }

    #[test]
    fn i6_a_flood_is_few_lines_and_every_event_is_counted() {
        let mut events = Deduplicator::default();
        let mut lines = Vec::new();
        let mut count = 0;
        for second in 0..600 {
            for client in 0..1_000 {
                let remote = format!("10.0.{}.{}:{second}", client / 256, client % 256);
                lines.extend(events.add(event(second, &remote, error_code::NO_CERTIFICATE)));
                count += 1;
            }
            lines.extend(events.due(UnixTime::from_secs(second)));
        }
        lines.extend(events.flush());
        assert_eq!(lines.iter().map(|line| line.times).sum::<u64>(), count);
        assert!(lines.len() < 10 * 3 * SEPARATE_MAX, "{} lines in 10 minutes", lines.len());
        assert!(events.repeats.is_empty() && events.separate.values().all(|count| *count == 0));
    }

    #[test]
    fn different_events_are_written_at_once() {
        let mut events = Deduplicator::default();
        assert!(events.add(event(0, "10.0.0.1:1", error_code::NO_CERTIFICATE)).is_some());
        assert!(
            events.add(event(1, "10.0.0.1:2", error_code::NO_CERTIFICATE)).is_none(),
            "another port only"
        );
        assert!(events.add(event(1, "10.0.0.1:3", error_code::REVOKED)).is_some());
        assert!(events.add(event(1, "10.0.0.2:1", error_code::NO_CERTIFICATE)).is_some());
        assert!(events.due(UnixTime::from_secs(59)).is_empty());
        let due = events.due(UnixTime::from_secs(61));
        assert_eq!(
            due.iter().map(|line| (line.event.remote.as_str(), line.times)).collect::<Vec<_>>(),
            [("10.0.0.1:2", 1)]
        );
        assert!(events.add(event(62, "10.0.0.1:4", error_code::NO_CERTIFICATE)).is_some(), "a new minute");
    }
}
