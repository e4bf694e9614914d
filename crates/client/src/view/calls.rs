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
/// The reason for a gap: the managers may have only the sums that workers have repeated after a restore.
pub const RESTORED: &str = "restored";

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
    /// The filters of the query, as text.
    #[serde(skip)]
    filters: String,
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
    /// The services of which the caller was a member, or its groups as `group:NAME`.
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
    /// [`NO_REPORTS`], [`UNFINISHED`], [`PARTIAL`] or [`RESTORED`].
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
    has_listener: bool,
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
        self.has_listener |= page.has_listener;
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
        // A mistyped name must not look as if nobody had called.
        self.notes.extend(match (&*request.service, &*request.node, &*request.caller) {
            (service, "", _) if !service.is_empty() && !self.has_listener => Some(format!(
                "no service `{service}` had a listener in this period; for a worker, write worker/{service}. SSH logins are listed by worker"
            )),
            (_, node, _) if !node.is_empty() && !self.has_listener => {
                Some(format!("no worker `{node}` had a listener in this period"))
            }
            (.., caller) if !caller.is_empty() && self.rows.is_empty() => Some(format!(
                "no caller here has the name `{caller}`; check its spelling in the list of all callers"
            )),
            _ => None,
        });
        let until = hour_of(request.until.saturating_add(HOUR_SECS - 1)).min(now.secs());
        Log {
            since: rfc3339(hour_of(request.since).max(oldest).min(until)),
            until: rfc3339(until),
            calls: self.rows.into_iter().map(row).collect(),
            incomplete: periods(self.gaps, until),
            notes: self.notes,
            filters: [
                ("to service:", &request.service),
                ("to worker/", &request.node),
                ("from ", &request.caller),
            ]
            .iter()
            .filter(|(_, name)| !name.is_empty())
            .map(|(what, name)| format!(", only {what}{name}"))
            .collect(),
        }
    }
}

/// Joins adjacent hours with the same reason and workers.
fn periods(mut hours: Vec<v1::CallGap>, end: i64) -> Vec<Gap> {
    hours.sort_by(|first, second| {
        (&first.reason, &first.workers, first.hour).cmp(&(&second.reason, &second.workers, second.hour))
    });
    let continues = |first: &v1::CallGap, next: &v1::CallGap| {
        (&first.reason, &first.workers, first.hour + HOUR_SECS) == (&next.reason, &next.workers, next.hour)
    };
    let period = |hours: &[v1::CallGap]| {
        let v1::CallGap { hour, reason, workers } = hours[0].clone();
        Gap {
            since: rfc3339(hour),
            until: rfc3339(end.min(hours[hours.len() - 1].hour + HOUR_SECS).max(hour)),
            reason,
            workers,
        }
    };
    let mut periods = Vec::from_iter(hours.chunk_by(continues).map(period));
    periods.sort_by(|first, second| first.since.cmp(&second.since));
    periods
}

/// The headings of [`Log::file_rows`].
pub const COLUMNS: [&str; 9] =
    ["hour", "to", "listener", "from", "member_of", "connections", "first_seen", "last_seen", "note"];

impl Log {
    /// Returns the rows of a file. Those after the calls have only a note, so that the file states its own limits.
    pub fn file_rows(&self) -> impl Iterator<Item = [String; 9]> {
        let call = |row: &Row| {
            let (hour, member_of, count) = (
                row.hour.as_deref().unwrap_or_default(),
                row.member_of.join(" "),
                row.connections.to_string(),
            );
            [hour, &row.to, &row.listener, &row.from, &member_of, &count, &row.first_seen, &row.last_seen, ""]
                .map(str::to_owned)
        };
        let gaps = self.incomplete.iter().map(|gap| format!("incomplete {}", gap.text()));
        let notes = [format!("period {} to {}{}", self.since, self.until, self.filters)]
            .into_iter()
            .chain(gaps)
            .chain(self.notes.iter().cloned());
        self.calls
            .iter()
            .map(call)
            .chain(notes.map(|note| ["", "", "", "", "", "", "", "", &note].map(str::to_owned)))
    }
}

impl Row {
    /// Returns the caller in its short form. A name that could pass for the id of a node is in quotes.
    pub fn caller_text(&self) -> String {
        if self.from.starts_with("spiffe://") { short_node(&self.from) } else { format!("\"{}\"", self.from) }
    }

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
            RESTORED => format!("{since} to {until}: calls from before the restore may be lost"),
            UNFINISHED => format!(
                "{since} to {until}: the last calls at {workers} were not reported, after a crash or without a manager"
            ),
            _ => format!(
                "{since} to {until}: calls at {workers} were left out; check `report_connections` there"
            ),
        }
    }
}

/// Adds the numbers of `new` to `sum`.
pub fn add(sum: &mut v1::CallSum, new: &v1::CallSum) {
    sum.connections = sum.connections.saturating_add(new.connections);
    sum.first_at = sum.first_at.min(new.first_at);
    sum.last_at = sum.last_at.max(new.last_at);
}

/// Returns true if `typed` is the name of a caller, the end of its SPIFFE ID, or one of its services or groups. It may end in `*`,
/// and have a prefix as in `allow`.
pub fn is_caller(typed: &str, name: &str, member_of: &str) -> bool {
    let fits = |pattern: &str, text: &str| {
        // The name of an application is from its subject, where a backslash precedes special characters.
        let [mut own, mut wanted] =
            [text, pattern.trim_end_matches('*')].map(|text| text.bytes().filter(|byte| *byte != b'\\'));
        wanted.all(|byte| own.next().is_some_and(|own| own.eq_ignore_ascii_case(&byte)))
            && (pattern.ends_with('*') || own.next().is_none())
    };
    let is_member = |service: &str| member_of.split_whitespace().any(|own| fits(service, own));
    if let Some(service) = typed.strip_prefix(ServiceName::PREFIX) {
        return is_member(service);
    }
    let bare = ["cn:", "dns:", "uri:"].iter().find_map(|prefix| typed.strip_prefix(prefix)).unwrap_or(typed);
    fits(bare, name)
        || name.match_indices('/').any(|(at, _)| fits(bare, &name[at + 1..]))
        || is_member(typed)
        || is_member(&format!("{}{typed}", certus_pki::GroupName::PREFIX))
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
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_is_found_as_people_type_it() {
        let node = |typed| is_caller(typed, "spiffe://prod/worker/api-1", "api shop");
        assert!(
            ["API-1", "worker/api-1", "api-*", "shop", "service:sh*", "uri:spiffe://prod/*"]
                .into_iter()
                .all(node)
        );
        assert!(!["pi-1", "api-", "service:api-1", "client/api-1", "cn:shop"].into_iter().any(node));
        assert!(["ann+db@example.org", "cn:ann\\+db@example.org"].into_iter().all(|typed| is_caller(
            typed,
            "ann\\+db@example.org",
            ""
        )));
    }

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
                has_listener: true,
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
