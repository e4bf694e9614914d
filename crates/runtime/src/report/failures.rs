//! The latest failures of handshakes and streams, for `certus node failures`.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use certus_pki::{Diagnostic, UnixTime};
use certus_tls::Clock;
use parking_lot::Mutex;

use crate::log_throttle::{LineLimits, LogThrottle};
use crate::metrics::Side;
use crate::report::audit::{AuditKind, ConnectionDetails, Trail};

/// The maximum number of stored failures: an afternoon of one misconfigured peer, or a minute of many; 100
/// KiB.
const KEPT_MAX: usize = 256;
/// A flood of failed connections must not fill the log: one line a second on average.
const LINES: LineLimits = LineLimits { per_key: 32, total: 32, period: Duration::from_secs(32) };

/// One failure.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Failure {
    /// The time of the failure.
    pub at: UnixTime,
    /// This node's side of the connection.
    pub side: Side,
    /// The listener or peer.
    pub name: String,
    /// The transport: `tcp`, `h2`, `ws` or `quic`.
    pub transport: &'static str,
    /// The remote address.
    pub from: String,
    /// The remote peer's identity, as far as it is known.
    pub peer: String,
    /// The reason.
    pub why: Diagnostic,
}

/// The latest failures of one node. Cheap to clone; all clones are the same.
#[derive(Clone)]
pub struct Failures {
    kept: Arc<Mutex<RecentFailures>>,
    throttle: Arc<LogThrottle>,
    clock: Clock,
    trail: Trail,
}

#[derive(Default)]
struct RecentFailures {
    last: VecDeque<Failure>,
    total: u64,
}

impl Failures {
    /// Creates an empty list.
    pub fn new(clock: Clock) -> Failures {
        Failures::with_trail(Trail::new(clock.clone()), clock)
    }

    /// Creates an empty list. Rejections of peers also become audit events of `trail`.
    #[doc(hidden)]
    pub fn with_trail(trail: Trail, clock: Clock) -> Failures {
        Failures { kept: Arc::default(), throttle: Arc::new(LogThrottle::new(LINES)), clock, trail }
    }

    /// Returns the latest failures, the newest first, and the number of all failures so far.
    pub fn last(&self) -> (Vec<Failure>, u64) {
        let kept = self.kept.lock();
        (kept.last.iter().rev().cloned().collect(), kept.total)
    }

    /// Returns the number of all failures so far.
    pub fn total(&self) -> u64 {
        self.kept.lock().total
    }

    /// Returns the audit trail.
    #[doc(hidden)]
    pub fn trail(&self) -> &Trail {
        &self.trail
    }

    #[doc(hidden)]
    pub fn record(
        &self,
        side: Side,
        name: &str,
        transport: &'static str,
        from: &str,
        peer: &str,
        why: Diagnostic,
    ) {
        let failure = Failure {
            at: (self.clock)(),
            side,
            name: name.to_owned(),
            transport,
            from: from.to_owned(),
            peer: peer.to_owned(),
            why: why.clone(),
        };
        {
            let mut kept = self.kept.lock();
            kept.total += 1;
            if kept.last.len() == KEPT_MAX {
                kept.last.pop_front();
            }
            kept.last.push_back(failure);
        }
        if let Some(kind) = AuditKind::of(why.code) {
            self.trail.report(
                kind,
                ConnectionDetails { side, name, transport, remote: from, peer },
                why.clone(),
            );
        }
        let Some(unlogged) = self.throttle.allow(Instant::now()) else { return };
        if unlogged > 0 {
            tracing::warn!(unlogged, "some failures were not logged; the latest ones: certus node failures");
        }
        match side {
            Side::Server => {
                tracing::warn!(name, transport, from, peer, code = %why.code, %why, hint = why.hint,
                    "a connection failed");
            }
            // `from` is the dialed address here, and a local client's address in other lines.
            Side::Client => {
                tracing::warn!(name, transport, to = from, peer, code = %why.code, %why, hint = why.hint,
                    "a connection failed");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn i6_a_flood_keeps_the_latest_failures_and_few_are_logged() {
        let failures = Failures::new(Arc::new(|| UnixTime::from_secs(1_000)));
        let why = || Diagnostic::new(certus_pki::error_code::REVOKED, "the certificate was revoked");
        let start = Instant::now();
        for number in 0..KEPT_MAX + 10 {
            failures.record(Side::Server, "web", "tcp", &number.to_string(), "", why());
        }
        let (last, total) = failures.last();
        assert_eq!((last.len(), total), (KEPT_MAX, KEPT_MAX as u64 + 10));
        assert_eq!(last[0].from, (KEPT_MAX + 9).to_string(), "newest first");
        assert_eq!(failures.throttle.allow(start), None);
        let unlogged = total - u64::from(LINES.total) + 1;
        assert_eq!(failures.throttle.allow(start + 2 * LINES.period), Some(unlogged));
    }
}
