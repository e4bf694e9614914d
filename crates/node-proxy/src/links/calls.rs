//! Counts each caller's connections at each listener by the hour, for the managers' access log.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use certus_pki::UnixTime;
use certus_pki::defaults::{REPORT_INTERVAL, UNSENT_CALLS_KEPT, UNSENT_CALLS_MAX};
use certus_pki::{GroupName, Peer, Role, ServiceName};
use certus_runtime::clock::{duration, jitter};
use certus_wire::traffic::{bound_sum, hour_of};
use certus_wire::v1;
use parking_lot::Mutex;
use tokio::time::Instant;

/// A past hour is dropped this long after its last report. By then the other managers have copied it.
const COPIED_WITHIN: Duration = Duration::from_secs(300);
/// How often an open connection is seen again.
const SEEN_EVERY_SECS: i64 = 300;
/// The size of the sums in one report. A request has 64 KiB.
const REPORT_BYTES: usize = 32 << 10;
/// The encoded size of a sum without its texts, at most.
const NUMBERS_BYTES: usize = 48;

/// A caller at a listener. The fields are those of [`v1::CallSum`].
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Pair {
    pub(crate) service: String,
    pub(crate) listener: String,
    pub(crate) caller: String,
    pub(crate) member_of: String,
}

/// While it lives, the caller appears in each new hour.
pub(crate) type OpenCall = Option<Arc<()>>;

/// The sums of one process. Clones share them.
#[derive(Clone, Default)]
pub struct Calls(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    /// `None` in a node without managers, which counts nothing.
    run: Option<u64>,
    hours: BTreeMap<i64, Hour>,
    open: HashMap<Pair, Arc<()>>,
    /// True if a new caller waits for its report.
    is_urgent: bool,
    reported_at: Option<Instant>,
}

#[derive(Default)]
struct Hour {
    sums: HashMap<Pair, Sum>,
    is_final: bool,
    is_partial: bool,
    /// The time of the report that has its last change; `None` until then.
    sent_at: Option<Instant>,
}

struct Sum {
    connections: u64,
    first_at: i64,
    last_at: i64,
    is_sent: bool,
}

impl Calls {
    /// Begins to count.
    pub fn start(&self, now: UnixTime) {
        let random = u16::from_be_bytes([jitter(), jitter()]);
        self.0.lock().run = Some(now.secs().cast_unsigned() << 16 | u64::from(random));
    }

    /// Counts a connection or a stream.
    pub(crate) fn accepted(&self, pair: impl FnOnce() -> Pair, now: UnixTime) -> OpenCall {
        let mut table = self.0.lock();
        table.run?;
        let pair = pair();
        table.see(&pair, 1, now.secs());
        Some(table.open.entry(pair).or_default().clone())
    }

    /// Ends the past hours, and adds the `listeners` and the open connections to the current one.
    pub(crate) fn advance(&self, listeners: impl Iterator<Item = Pair>, is_on: bool, now: UnixTime) {
        let (mut table, hour) = (self.0.lock(), hour_of(now.secs()));
        table.hours = table.hours.split_off(&now.minus(UNSENT_CALLS_KEPT).secs());
        table.hours.range_mut(..hour).for_each(|(_, past)| past.finish());
        let mut open = std::mem::take(&mut table.open);
        open.retain(|_, connections| Arc::strong_count(connections) > 1);
        open.keys().filter(|_| is_on).for_each(|pair| table.see(pair, 0, now.secs()));
        table.open = open;
        listeners.for_each(|listener| table.see(&listener, 0, now.secs()));
        table.hours.get_mut(&hour).filter(|_| !is_on).into_iter().for_each(Hour::miss);
    }

    /// Marks all sums as unsent: the previous manager may have failed before it stored them.
    pub fn repeat(&self) {
        for hour in self.0.lock().hours.values_mut() {
            hour.sent_at = None;
            hour.sums.values_mut().for_each(|sum| sum.is_sent = false);
        }
    }

    /// Ends all hours, because the process stops.
    pub fn finish(&self) {
        let mut table = self.0.lock();
        table.hours.values_mut().for_each(Hour::finish);
        table.is_urgent = true;
    }

    /// Returns the changes that are due: a new caller at once, and others every [`REPORT_INTERVAL`].
    pub fn take_reports(&self) -> Vec<v1::CallReport> {
        let Table { run, hours, is_urgent, reported_at, .. } = &mut *self.0.lock();
        let is_due = *is_urgent || reported_at.is_none_or(|at| at.elapsed() >= duration(REPORT_INTERVAL));
        let Some(run) = run.filter(|_| is_due) else { return Vec::new() };
        hours.retain(|_, hour| !hour.is_final || hour.sent_at.is_none_or(|at| at.elapsed() < COPIED_WITHIN));
        let (mut reports, mut bytes) = (Vec::new(), 0);
        for (start, hour) in hours.iter_mut().filter(|(_, hour)| hour.sent_at.is_none()) {
            let mut sums = Vec::new();
            for (pair, sum) in hour.sums.iter_mut().filter(|(_, sum)| !sum.is_sent) {
                if bytes >= REPORT_BYTES {
                    break;
                }
                let one = sum.send(pair.clone());
                bytes += NUMBERS_BYTES
                    + one.service.len()
                    + one.listener.len()
                    + one.caller.len()
                    + one.member_of.len();
                sums.push(one);
            }
            hour.sent_at = (bytes < REPORT_BYTES).then(Instant::now);
            let is_final = hour.is_final && hour.sent_at.is_some();
            reports.push(v1::CallReport { hour: *start, run, is_final, is_partial: hour.is_partial, sums });
        }
        *is_urgent = bytes >= REPORT_BYTES;
        *reported_at = if reports.is_empty() { *reported_at } else { Some(Instant::now()) };
        reports
    }
}

impl Table {
    fn see(&mut self, pair: &Pair, connections: u64, now: i64) {
        if let Some(hour) = self.hours.get_mut(&hour_of(now))
            && let Some(sum) = hour.sums.get_mut(pair)
        {
            if connections > 0 || (!pair.caller.is_empty() && now - sum.last_at >= SEEN_EVERY_SECS) {
                *sum =
                    Sum { connections: sum.connections + connections, last_at: now, is_sent: false, ..*sum };
                hour.sent_at = None;
            }
            return;
        }
        let is_full = self.hours.values().map(|hour| hour.sums.len()).sum::<usize>() >= UNSENT_CALLS_MAX;
        let hour = self.hours.entry(hour_of(now)).or_default();
        if is_full {
            return hour.miss();
        }
        hour.sums.insert(pair.clone(), Sum { connections, first_at: now, last_at: now, is_sent: false });
        (hour.sent_at, self.is_urgent) = (None, true);
    }
}

impl Hour {
    fn finish(&mut self) {
        self.sent_at.take_if(|_| !self.is_final);
        self.is_final = true;
    }

    /// Notes that a call is left out.
    fn miss(&mut self) {
        self.sent_at.take_if(|_| !self.is_partial);
        self.is_partial = true;
    }
}

impl Sum {
    fn send(&mut self, Pair { service, listener, caller, member_of }: Pair) -> v1::CallSum {
        self.is_sent = true;
        let Sum { connections, first_at, last_at, .. } = *self;
        let mut sum = v1::CallSum { service, listener, caller, member_of, connections, first_at, last_at };
        bound_sum(&mut sum);
        sum
    }
}

/// Returns the groups of a client or the services of another caller, with spaces between them.
pub(crate) fn memberships(caller: &Peer) -> String {
    match caller.identity.as_ref().is_some_and(|node| node.role == Role::Client) {
        true => Vec::from_iter(
            GroupName::all_in(&caller.sans).map(|group| format!("{}{group}", GroupName::PREFIX)),
        ),
        false => Vec::from_iter(ServiceName::all_in(&caller.sans).map(|service| service.to_string())),
    }
    .join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON: i64 = 1_800_000_000;

    fn at(secs: i64) -> UnixTime {
        UnixTime::from_secs(NOON + secs)
    }

    fn call(calls: &Calls, caller: impl ToString, secs: i64) -> OpenCall {
        calls.accepted(|| Pair { caller: caller.to_string(), ..Pair::default() }, at(secs))
    }

    /// Returns the hour, `is_final`, and the sorted callers of each report.
    fn taken(calls: &Calls) -> Vec<(i64, bool, String)> {
        let brief = |report: v1::CallReport| {
            let mut sums =
                Vec::from_iter(report.sums.iter().map(|sum| format!("{}={}", sum.caller, sum.connections)));
            sums.sort();
            ((report.hour - NOON) / 3_600, report.is_final, sums.join(" "))
        };
        calls.take_reports().into_iter().map(brief).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn an_open_connection_counts_in_each_hour_and_a_new_stream_repeats_the_recent_sums() {
        let calls = Calls::default();
        assert!(call(&calls, "agent", 0).is_none());
        calls.start(at(0));
        let _open = call(&calls, "a", 1);
        call(&calls, "b", 2);
        assert_eq!(taken(&calls), [(0, false, "a=1 b=1".into())]);
        call(&calls, "b", 3);
        assert_eq!(taken(&calls), [], "only a new caller is urgent");

        calls.advance(std::iter::empty(), true, at(3_600));
        assert_eq!(taken(&calls), [(0, true, "b=2".into()), (1, false, "a=0".into())]);
        tokio::time::advance(COPIED_WITHIN).await;
        calls.repeat();
        assert_eq!(taken(&calls), [(0, true, "a=1 b=2".into()), (1, false, "a=0".into())]);
        tokio::time::advance(COPIED_WITHIN).await;
        assert_eq!(taken(&calls), []);
        calls.repeat();
        calls.finish();
        assert_eq!(taken(&calls), [(1, true, "a=0".into())]);
    }

    #[test]
    fn i6_too_many_callers_make_the_hour_partial_and_only_its_last_report_is_final() {
        let calls = Calls::default();
        calls.start(at(0));
        (0..=UNSENT_CALLS_MAX).for_each(|number| drop(call(&calls, number, 0)));
        calls.finish();
        let reports = Vec::from_iter(std::iter::from_fn(|| calls.take_reports().pop()));
        assert_eq!(reports.iter().map(|report| report.sums.len()).sum::<usize>(), UNSENT_CALLS_MAX);
        assert!(reports.len() > 1 && reports.iter().all(|report| report.is_partial));
        assert_eq!(reports.iter().position(|report| report.is_final), Some(reports.len() - 1));
    }
}
