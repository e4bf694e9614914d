//! Every refusal in the logs and audit trails of a cluster, and why it belongs to a life with these events.

use std::collections::BTreeMap;
use std::ops::Range;

use certus_pki::{Lifetime, UnixTime};
use serde_json::Value;

use crate::stage::Group;

/// The codes of refused peers, tokens and calls, and of nodes that were removed or sent other roots.
const REFUSALS: [&str; 5] = ["CT-11", "CT-21", "CT-22", "CT-3109", "CT-3110"];

/// Refusals with one of these codes and this text are expected.
struct Explained {
    codes: &'static [&'static str],
    text: &'static str,
    /// Only after issuers were distrusted, until the nodes have renewed.
    after_distrust: bool,
    because: &'static str,
}

const fn always(codes: &'static [&'static str], text: &'static str, because: &'static str) -> Explained {
    Explained { codes, text, after_distrust: false, because }
}

const EXPLAINED: [Explained; 13] = [
    always(&["CT-1102"], "must renew first", "a worker was off until its certificate had expired"),
    always(&["CT-1102"], "a TLS handshake failed", "a worker was off for too long, and waits for approval"),
    always(&["CT-1102"], "more clients were rejected", "the same, counted without a line each"),
    always(&["CT-1114"], "expired", "the same, as the worker sees it"),
    always(&["CT-1105", "CT-2201", "CT-2202"], "manager/", "a manager joined or was replaced a moment ago"),
    always(
        &["CT-1105"],
        "revoked (cessation-of-operation)",
        "a manager that leaves calls the others until it ends",
    ),
    always(
        &["CT-2213"],
        "Cluster/RevocationLists",
        "during the upgrade, older managers have no revocation lists",
    ),
    always(&["CT-1115", "CT-1116"], "", "a process ended in the middle of a handshake"),
    always(&["CT-2212"], "", "a manager that starts or ends sends its callers to another one"),
    always(&["CT-2208"], "issuer", "a root signed an issuer, and was replaced before that was on record"),
    always(
        &["CT-4126"],
        "root_rotation_finished",
        "two managers led one after the other, and both finished it",
    ),
    Explained {
        codes: &["CT-3105"],
        text: "which is no longer trusted",
        after_distrust: true,
        because: "a node cuts the connections that it opened with a certificate of a distrusted issuer",
    },
    Explained {
        codes: &["CT-1105", "CT-1106", "CT-1114", "CT-2201", "CT-2202", "CT-2203", "CT-2204"],
        text: "",
        after_distrust: true,
        because: "the issuers of lost or removed managers are distrusted, and nodes renew",
    },
];

/// The seconds in which nodes learn that the issuers of a removed manager are distrusted. They then cut the connections
/// that were opened with its certificates.
pub(crate) fn times_of_distrust(group: &Group) -> Vec<Range<UnixTime>> {
    let said = group.world.everything_said();
    let lines = said.lines().filter(|line| line.contains("the issuers of a removed manager are distrusted"));
    let times = lines.map(|line| line.rsplit_once("at=").unwrap().1.parse::<UnixTime>().unwrap());
    times.map(|at| at..at.plus(Lifetime::from_secs(5))).collect()
}

/// Returns the refusals that nothing explains, and prints how often the others occurred. In the times of `distrust`,
/// nodes still use certificates of issuers that were distrusted.
pub(crate) fn unexplained<'a>(
    group: &Group,
    nodes: impl Iterator<Item = &'a str>,
    distrust: &[Range<UnixTime>],
) -> Vec<String> {
    let mut refusals: Vec<String> = Vec::new();
    // Each line of a log begins with its time.
    let said = group.world.everything_said();
    let of_daemons = said.lines().filter(|line| line.starts_with("20") && code(line).is_some());
    refusals.extend(of_daemons.map(str::to_owned));
    let audit = group.world.run(&["cluster", "audit", "--refused", "--all", "--json"]).ok().json();
    refusals.extend(entries(&audit["entries"]));
    for id in nodes {
        let audit = group.world.run(&["node", "audit", "--data-dir", id, "--last", "100000", "--json"]).ok();
        refusals.extend(entries(&audit.json()["events"]));
    }

    let distrust: Vec<_> =
        distrust.iter().map(|time| [time.start, time.end].map(|at| at.to_string())).collect();
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    refusals.retain(|line| {
        let after_distrust =
            distrust.iter().any(|[from, to]| (seconds(from)..=seconds(to)).contains(&seconds(line)));
        let explained = EXPLAINED.iter().find(|one| {
            let has_code = one.codes.iter().any(|code| line.contains(code));
            has_code && line.contains(one.text) && (after_distrust || !one.after_distrust)
        });
        explained.inspect(|one| *counts.entry(one.because).or_default() += 1).is_none()
    });
    for (because, count) in counts {
        println!("{count} refusals: {because}");
    }
    refusals
}

/// The code of a refusal in this line, if there is one.
fn code(line: &str) -> Option<&'static str> {
    REFUSALS.into_iter().find(|code| line.contains(code))
}

/// The entries of an audit trail as lines that begin with their time.
fn entries(audit: &Value) -> impl Iterator<Item = String> {
    audit.as_array().unwrap().iter().map(|entry| format!("{} {entry}", entry["at"].as_str().unwrap()))
}

/// The time up to the second, which sorts like a number.
fn seconds(time: &str) -> &str {
    time.get(..19).unwrap_or(time)
}
