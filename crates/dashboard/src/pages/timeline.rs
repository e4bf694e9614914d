//! The timeline of everything that expires. A mark that is a link leads to exactly the certificates that it counts.

use certus_client::view::format::{service_name, thousands};
use certus_wire::v1;

use crate::address::address;
use crate::page::{Cell, Lane, Timeline, Tone};
use crate::visit::Visit;

const HOUR: i64 = 3_600;
const DAY: i64 = 24 * HOUR;

/// The periods: the heading, the end from now, and that end as a filter. One more period follows.
const PERIODS: [(&str, i64, &str); 11] = [
    ("expired", 0, "1s"),
    ("1 h", HOUR, "1h"),
    ("6 h", 6 * HOUR, "6h"),
    ("1 d", DAY, "1d"),
    ("3 d", 3 * DAY, "3d"),
    ("7 d", 7 * DAY, "7d"),
    ("14 d", 14 * DAY, "14d"),
    ("30 d", 30 * DAY, "30d"),
    ("90 d", 90 * DAY, "90d"),
    ("1 y", 366 * DAY, "366d"),
    ("3 y", 1_096 * DAY, "1096d"),
];

/// The list that has the expired certificates of services.
pub(super) const EXPIRED_SERVICES: &str = "/certs?kind=services&show=all&expiring=1s";

/// The lanes: the kind in the protocol, its label, its list, and whether that list has filters for the periods.
const LANES: [(&str, &str, &str, bool); 12] = [
    ("expired", "Applications, not renewed", EXPIRED_SERVICES, false),
    ("worker", "Workers", "/certs?role=worker", true),
    ("manager", "Managers", "/certs?role=manager", true),
    ("service", "ACME clients, ports of managers", "/certs?held_by=service", true),
    ("program", "Applications of workers, workloads", "/certs?held_by=worker", true),
    ("manual", "Manually issued", "/certs?held_by=person", true),
    ("adopted", "Imported", "/certs?kind=adopted", false),
    ("operator", "Operators", "/certs?role=client", true),
    ("token", "Tokens", "/tokens", false),
    ("issuer", "Intermediate CAs", "/managers", false),
    ("root", "Roots", "/managers", false),
    ("signature", "External CA's signature", "/managers", false),
];

pub(super) fn ends(visit: &Visit) -> Vec<i64> {
    PERIODS.iter().map(|(_, end, _)| visit.now.secs() + end).collect()
}

pub(super) fn of(visit: &Visit, mut outlook: v1::OutlookReply, status: &v1::ClusterStatus) -> Timeline {
    outlook.kinds.extend(expired_services(status));
    let of_kind = |kind: &str| outlook.kinds.iter().find(|expiries| expiries.kind == kind);
    let lane = |(kind, label, list, has_periods): &(&str, &str, &str, bool)| {
        let expiries = of_kind(kind)?;
        let mark = |(period, number): (usize, &u64)| {
            let filter = |period: Option<usize>| {
                period.and_then(|at| PERIODS.get(at)).map_or("", |(.., filter)| filter)
            };
            let query = address(
                "",
                &[("expiring_after", filter(period.checked_sub(1))), ("expiring", filter(Some(period)))],
            );
            let href =
                if *has_periods { format!("{list}{}", query.replacen('?', "&", 1)) } else { String::new() };
            let tone = match expiries.late.get(period) {
                // The end of a token needs nobody.
                _ if *kind == "token" => Tone::Quiet,
                _ if period == 0 => Tone::Bad,
                Some(1..) => Tone::Warning,
                _ => Tone::Plain,
            };
            let size = number.checked_ilog10().map_or(0, |digits| digits.min(3) + 1);
            (Cell::new(thousands(*number)).link(href).tone(tone), size)
        };
        Some(Lane {
            kind: Cell::new(label).link(*list),
            marks: expiries.counts.iter().enumerate().map(mark).collect(),
            first: expiries.first.clone(),
            first_at: Cell::time(expiries.first_at, visit.now),
        })
    };
    let periods = PERIODS.iter().map(|(heading, ..)| *heading).chain(["later"]).collect();
    Timeline { periods, lanes: LANES.iter().filter_map(lane).collect() }
}

/// Of services, the outlook has only the valid certificates.
fn expired_services(status: &v1::ClusterStatus) -> Option<v1::Expiries> {
    let outstanding = status.outstanding.as_ref()?;
    let first = outstanding.last_expired_services.last()?;
    Some(v1::Expiries {
        kind: "expired".to_owned(),
        counts: [outstanding.expired_services].into_iter().chain([0; PERIODS.len()]).collect(),
        late: Vec::new(),
        first: service_name(first),
        first_at: first.not_after,
    })
}
