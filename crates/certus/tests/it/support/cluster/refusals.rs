//! Every refusal in the logs and audit trails of a cluster must belong to an event that the test caused: to its node,
//! and to its time.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Mutex;

use certus_node::system_clock;
use certus_pki::{Lifetime, UnixTime};
use serde_json::Value;

use crate::support::cluster::Group;

/// The codes of refused peers, tokens and calls, of cut connections, and of nodes that were removed or sent other roots.
const REFUSALS: [&str; 7] =
    ["CT-11", "CT-21", "CT-22", "CT-3109", "CT-3110", "CT-4126", "terminated a live connection"];
/// Others notice an event, and log it, within this time.
const NOTICED_WITHIN: Lifetime = Lifetime::from_secs(2);
/// A manager counts repeated refusals, and logs their number after a minute.
const COUNTED: (&str, Lifetime) = ("more clients were rejected", Lifetime::from_secs(70));

/// What happens to a node, and may cause refusals.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// A worker starts with an expired certificate, until it is back.
    WakesExpired,
    /// Its process ends, perhaps in the middle of a handshake.
    Ends,
    /// A manager starts, stops, joins or leaves, and sends its callers to another one.
    ManagerChanges,
    /// A restored cluster does not know its certificate, until an operator approves it.
    IsUnknown,
    /// A token pins the new root, which a follower presents a moment later. The joining node tries the next manager.
    RootChanges,
}

/// Who reports a refusal.
#[derive(Clone, Copy)]
enum Reporter {
    /// The node of the event, or anybody who names it.
    AboutNode,
    /// The other end of a failed handshake, which knows only an address.
    Handshake,
    /// Whoever called a manager, or a manager without a leader.
    Anybody,
}

impl Kind {
    /// The refusals that belong to the event.
    fn refusals(self) -> &'static [(&'static str, Reporter)] {
        use Reporter::{AboutNode, Anybody, Handshake};
        match self {
            Kind::WakesExpired => &[
                ("CT-1102", AboutNode),
                ("CT-1114", AboutNode),
                ("CT-2204", AboutNode),
                ("CT-1102", Handshake),
                // It has started in the last second of its certificate, and has connected with it.
                ("CT-3105: our own certificate of this connection expired", AboutNode),
            ],
            Kind::Ends => &[("CT-1115", Handshake), ("CT-1116", Handshake)],
            Kind::ManagerChanges => &[
                // A node closes its connection to the API of a manager that has left. It carries no traffic.
                ("terminated a live connection name=\"managers\"", AboutNode),
                ("CT-2212", Anybody),
                ("CT-1115", Handshake),
                ("CT-1116", Handshake),
            ],
            Kind::IsUnknown => &[("CT-2204", AboutNode)],
            Kind::RootChanges => &[("access_denied", Handshake)],
        }
    }
}

struct Event {
    kind: Kind,
    node: String,
    time: RangeInclusive<UnixTime>,
}

/// A refusal, and the node in whose log or audit trail it is.
struct Refusal {
    source: String,
    at: UnixTime,
    line: String,
}

impl Event {
    fn explains(&self, Refusal { source, at, line }: &Refusal) -> bool {
        let is_count = line.contains(COUNTED.0);
        let end = self.time.end().plus(if is_count { COUNTED.1 } else { NOTICED_WITHIN });
        let names_node = line.split(|c: char| !c.is_alphanumeric() && c != '-').any(|word| word == self.node);
        let matches = |(code, reporter): &(&str, Reporter)| {
            line.contains(code)
                && match reporter {
                    _ if is_count => true,
                    Reporter::AboutNode => *source == self.node || names_node,
                    Reporter::Handshake => line.contains("TLS handshake"),
                    Reporter::Anybody => true,
                }
        };
        (*self.time.start()..=end).contains(at) && self.kind.refusals().iter().any(matches)
    }
}

/// The events of a test.
#[derive(Default)]
pub(crate) struct Events(Mutex<Vec<Event>>);

impl Events {
    /// Records an event of `node` that lasts as long as `cause` runs.
    pub(crate) fn during<T>(&self, kind: Kind, node: &str, cause: impl FnOnce() -> T) -> T {
        let begin = system_clock()();
        let result = cause();
        self.since(begin, kind, node);
        result
    }

    /// Records an event of `node` that began at `begin`, and ends now.
    pub(crate) fn since(&self, begin: UnixTime, kind: Kind, node: &str) {
        self.0.lock().unwrap().push(Event { kind, node: node.to_owned(), time: begin..=system_clock()() });
    }

    /// Returns the refusals that no event explains, and prints how many each kind of event caused. `workers` have
    /// audit trails.
    pub(crate) fn unexplained<'a>(
        &self,
        group: &Group,
        workers: impl Iterator<Item = &'a str>,
    ) -> Vec<String> {
        let mut refusals = Vec::new();
        for (source, log) in group.world.logs_by_data_dir() {
            for line in log.lines().filter(|line| REFUSALS.iter().any(|code| line.contains(code))) {
                // A line of a log begins with its time. A final error has none, and no event explains it.
                let at = line.get(..19).and_then(|time| format!("{time}Z").parse().ok()).unwrap_or_default();
                refusals.push(Refusal { source: source.clone(), at, line: line.to_owned() });
            }
        }
        let audit = group.world.run(&["cluster", "audit", "--refused", "--all", "--json"]).ok().json();
        refusals.extend(entries("the cluster", &audit["entries"]));
        for id in workers {
            let audit =
                group.world.run(&["node", "audit", "--data-dir", id, "--last", "100000", "--json"]).ok();
            refusals.extend(entries(id, &audit.json()["events"]));
        }

        let (events, mut counts) = (self.0.lock().unwrap(), BTreeMap::<Kind, usize>::new());
        refusals.retain(|refusal| {
            let event = events.iter().find(|event| event.explains(refusal));
            event.inspect(|event| *counts.entry(event.kind).or_default() += 1).is_none()
        });
        println!("refusals by event: {counts:?}");
        if !refusals.is_empty() {
            for Event { kind, node, time } in events.iter() {
                println!("{} to {}: {node} {kind:?}", time.start(), time.end());
            }
        }
        refusals.into_iter().map(|refusal| format!("{}: {}", refusal.source, refusal.line)).collect()
    }
}

fn entries(source: &str, audit: &Value) -> impl Iterator<Item = Refusal> {
    audit.as_array().unwrap().iter().map(move |entry| Refusal {
        source: source.to_owned(),
        at: entry["at"].as_str().unwrap().parse().unwrap(),
        line: entry.to_string(),
    })
}
