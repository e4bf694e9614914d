//! The access log as rows, with the periods in which calls may be missing.

use std::collections::BTreeMap;

use certus_pki::defaults::ACCESS_LOG_KEPT;
use certus_pki::{ClusterName, ServiceName, UnixTime};
use certus_wire::traffic::{HOUR_SECS, hour_of};
use certus_wire::v1;
use serde::Serialize;

use super::format::{named, rfc3339, short_node};

/// The reason for a gap: no worker has reported this hour.
pub const NO_REPORTS: &str = "no_reports";
/// The reason for a gap: a worker has crashed, or is offline.
pub const UNFINISHED: &str = "unfinished";
/// The reason for a gap: a worker has left calls out.
pub const PARTIAL: &str = "partial";

/// The answer to a query.
#[derive(Debug, Serialize)]
pub struct Log {
    /// The start of the first hour.
    pub since: String,
    /// The end of the last hour, or now.
    pub until: String,
    /// Sorted by hour, by the called party, and by caller.
    pub calls: Vec<Row>,
    /// The periods in which calls may be missing.
    pub incomplete: Vec<Gap>,
    /// The other limits of this answer.
    pub notes: Vec<String>,
}

/// The connections of one caller at one listener.
#[derive(Debug, Serialize)]
pub struct Row {
    /// The start of the hour; `None` in a sum of the whole period.
    pub hour: Option<String>,
    /// `service:NAME`, or the identity of the worker whose listener has no service.
    pub to: String,
    /// The name of the listener.
    pub listener: String,
    /// The name of the caller.
    pub from: String,
    /// The services of which the caller was a member.
    pub member_of: Vec<String>,
    /// The new connections and streams.
    pub connections: u64,
    /// The first time at which the caller was connected.
    pub first_seen: String,
    /// The last such time.
    pub last_seen: String,
}

/// Adjacent hours in which calls may be missing for one reason.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Gap {
    /// The start of the first hour.
    pub since: String,
    /// The end of the last hour.
    pub until: String,
    /// [`NO_REPORTS`], [`UNFINISHED`] or [`PARTIAL`].
    pub reason: String,
    /// The ids of the first workers that it concerns.
    pub workers: Vec<String>,
}

/// The pages of an answer so far.
#[derive(Default)]
pub struct Pages {
    /// By hour, service, worker, caller, listener and the caller's services.
    rows: BTreeMap<(Option<i64>, [String; 5]), v1::CallSum>,
    gaps: Vec<v1::CallGap>,
    notes: Vec<String>,
}

impl Pages {
    /// Adds a page. Returns the number of all rows.
    pub fn add(&mut self, page: v1::CallList) -> usize {
        for v1::CallRow { hour, node, sum } in page.rows {
            let v1::CallSum { service, listener, caller, member_of, connections, first_at, last_at } =
                sum.unwrap_or_default();
            let new = v1::CallSum { connections, first_at, last_at, ..Default::default() };
            let key = (hour, [service, node, caller, listener, member_of]);
            self.rows.entry(key).and_modify(|known| add(known, &new)).or_insert(new);
        }
        self.gaps.extend(page.gaps);
        let new = Vec::from_iter(page.notes.into_iter().filter(|note| !self.notes.contains(note)));
        self.notes.extend(new);
        self.rows.len()
    }

    /// Returns the whole answer to `request`.
    pub fn finish(mut self, request: &v1::ListCallsRequest, cluster: &ClusterName, now: UnixTime) -> Log {
        let row = |((hour, [service, node, from, listener, member_of]), sum): (
            (Option<i64>, [String; 5]),
            v1::CallSum,
        )| Row {
            hour: hour.map(rfc3339),
            to: match service.as_str() {
                "" => format!("{}/worker/{node}", cluster.uri()),
                service => format!("{}{service}", ServiceName::PREFIX),
            },
            listener,
            from,
            member_of: member_of.split_whitespace().map(str::to_owned).collect(),
            connections: sum.connections,
            first_seen: rfc3339(sum.first_at),
            last_seen: rfc3339(sum.last_at),
        };
        let oldest = hour_of(now.minus(ACCESS_LOG_KEPT).secs());
        self.notes.extend((request.since < oldest).then(|| {
            format!("the log is kept for {ACCESS_LOG_KEPT}, so it has nothing before {}", rfc3339(oldest))
        }));
        let until = hour_of(request.until.saturating_add(HOUR_SECS - 1)).min(now.secs());
        Log {
            since: rfc3339(hour_of(request.since).max(oldest).min(until)),
            until: rfc3339(until),
            calls: self.rows.into_iter().map(row).collect(),
            incomplete: periods(self.gaps),
            notes: self.notes,
        }
    }
}

/// Joins adjacent hours with the same reason and workers.
fn periods(mut hours: Vec<v1::CallGap>) -> Vec<Gap> {
    hours.sort_by(|first, second| {
        (&first.reason, &first.workers, first.hour).cmp(&(&second.reason, &second.workers, second.hour))
    });
    let continues = |first: &v1::CallGap, next: &v1::CallGap| {
        (&first.reason, &first.workers, first.hour + HOUR_SECS) == (&next.reason, &next.workers, next.hour)
    };
    let period = |hours: &[v1::CallGap]| {
        let v1::CallGap { hour, reason, workers } = hours[0].clone();
        Gap { since: rfc3339(hour), until: rfc3339(hours[hours.len() - 1].hour + HOUR_SECS), reason, workers }
    };
    let mut periods = Vec::from_iter(hours.chunk_by(continues).map(period));
    periods.sort_by(|first, second| first.since.cmp(&second.since));
    periods
}

impl Row {
    /// Returns the called party in its short form, with the listener unless that has the name of the service.
    pub fn to_text(&self) -> String {
        match self.to.strip_prefix(ServiceName::PREFIX) {
            Some(service) if service == self.listener => self.to.clone(),
            Some(_) => format!("{} ({})", self.to, self.listener),
            None => format!("{} ({})", short_node(&self.to), self.listener),
        }
    }
}

impl Gap {
    /// Returns the gap as a sentence.
    pub fn text(&self) -> String {
        let (Gap { since, until, .. }, workers) = (self, named(&self.workers));
        match self.reason.as_str() {
            NO_REPORTS => format!("{since} to {until}: no listener has reported"),
            UNFINISHED => {
                format!("{since} to {until}, and until a restart: {workers} crashed or went offline")
            }
            _ => format!("{since} to {until}: {workers} had too many callers, or does not report them"),
        }
    }
}

/// Adds the numbers of `new` to `sum`.
pub fn add(sum: &mut v1::CallSum, new: &v1::CallSum) {
    sum.connections = sum.connections.saturating_add(new.connections);
    sum.first_at = sum.first_at.min(new.first_at);
    sum.last_at = sum.last_at.max(new.last_at);
}

/// Returns true if `typed` is the name of a caller, the end of its SPIFFE ID, or one of its services as `service:NAME`.
pub fn is_caller(typed: &str, name: &str, member_of: &str) -> bool {
    if let Some(service) = typed.strip_prefix(ServiceName::PREFIX) {
        return member_of.split(' ').any(|own| own.eq_ignore_ascii_case(service));
    }
    let split = name.len().checked_sub(typed.len()).and_then(|start| name.split_at_checked(start));
    split.is_some_and(|(start, end)| {
        end.eq_ignore_ascii_case(typed) && (start.is_empty() || start.ends_with('/'))
    })
}

/// Returns the request for what a user has typed: `to` is a service, or a worker as `worker/ID`.
pub fn request(to: &str, from: &str, since: UnixTime, until: Option<UnixTime>) -> v1::ListCallsRequest {
    let to = to.trim();
    let node = to.rsplit_once("worker/").map(|(_, id)| id.to_owned());
    let service = to.to_lowercase().trim_start_matches(ServiceName::PREFIX).to_owned();
    v1::ListCallsRequest {
        since: since.secs(),
        until: until.map_or(i64::MAX, UnixTime::secs),
        service: if node.is_some() { String::new() } else { service },
        node: node.unwrap_or_default(),
        caller: from.trim().to_owned(),
        hourly: false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_add_up_and_adjacent_gaps_join() {
        let hour = |number: i64| 1_800_000_000 + number * HOUR_SECS;
        let mut pages = Pages::default();
        for number in [0, 1, 3] {
            let sum = v1::CallSum {
                connections: 2,
                first_at: hour(number),
                last_at: hour(number) + 1,
                ..Default::default()
            };
            pages.add(v1::CallList {
                rows: vec![v1::CallRow { hour: None, node: "db-1".into(), sum: Some(sum) }],
                gaps: vec![v1::CallGap { hour: hour(number), reason: PARTIAL.into(), workers: Vec::new() }],
                notes: vec!["once".into()],
                next: None,
            });
        }
        let request = request(
            "worker/db-1",
            "",
            UnixTime::from_secs(hour(0) + 5),
            Some(UnixTime::from_secs(hour(3) + 5)),
        );
        let log = pages.finish(&request, &"prod".parse().unwrap(), UnixTime::from_secs(hour(9)));
        assert_eq!([log.since, log.until], ["2027-01-15T08:00:00Z", "2027-01-15T12:00:00Z"]);
        let [row] = &log.calls[..] else { panic!("{:?}", log.calls) };
        assert_eq!((&*row.to, row.connections), ("spiffe://prod/worker/db-1", 6));
        assert_eq!([&row.first_seen, &row.last_seen], ["2027-01-15T08:00:00Z", "2027-01-15T11:00:01Z"]);
        let periods =
            Vec::from_iter(log.incomplete.iter().map(|gap| (&gap.since[11..13], &gap.until[11..13])));
        assert_eq!((periods, log.notes.len()), (vec![("08", "10"), ("11", "12")], 1));
    }
}
