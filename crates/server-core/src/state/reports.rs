//! The last report of each node about its connections.
//!
//! Local to this manager: never replicated, and empty at the start. A report is one node's word, and changes only the
//! flows that have this node at one end.

mod flows;
mod listeners;
mod merge;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use certus_client::view::flows::service_of;
use certus_pki::{SpiffeId, UnixTime, error_code};
use certus_wire::traffic::{REPORT_BYTES_MAX, bound, failures, ssh_service_of};
use certus_wire::v1;
use parking_lot::Mutex;
use prost::Message;

use super::directory::Directory;
pub use listeners::{sum_callers, sum_listeners};
pub use merge::merge;

/// Above this sum of encoded bytes, each new report is cut to [`SMALL_BYTES_MAX`]. So large reports displace nobody.
const LARGE_BYTES_MAX: usize = 32 << 20;
/// Enough for about thirty links.
const SMALL_BYTES_MAX: usize = 4 << 10;
/// How long the report of a node is kept after its stream has ended, for `node failures` and `explain`.
const KEPT_SECS: i64 = 3_600;
/// The most reports of such nodes. Further ones are dropped at once.
const DEPARTED_MAX: usize = 10_000;
/// Unused texts are dropped once their number has grown by this much, or has doubled.
const TEXTS_SLACK: usize = 4_096;

/// The reports at this manager.
#[derive(Default)]
pub struct Reports(pub Mutex<State>);

#[derive(Default)]
pub struct State {
    /// Knows the members of services.
    directory: Arc<Directory>,
    by_node: HashMap<SpiffeId, Entry>,
    /// The names in all rows, each once: the nodes of a service report the same ones.
    texts: HashSet<Arc<str>>,
    /// The number of `texts` after the last sweep.
    texts_in_use: usize,
    bytes: usize,
    departed: usize,
}

struct Entry {
    stream: u64,
    at: UnixTime,
    left_at: Option<UnixTime>,
    bytes: usize,
    report: Arc<Report>,
}

/// A report in a form that is small, and fast to sum up.
struct Report {
    node: Name,
    is_off: bool,
    /// True if the last attempt of any link has failed.
    is_failing: bool,
    /// True if its SSH accounts follow the rules of a service.
    has_ssh_rules: bool,
    rows: Box<[Row]>,
    /// The encoded report without its links.
    rest: Box<[u8]>,
}

/// A party, and the service that it belongs to.
struct Name {
    whole: Arc<str>,
    service: Arc<str>,
}

/// A link.
struct Row {
    name: Arc<str>,
    peer: Name,
    is_dialed: bool,
    /// True if its last failure is the refusal of a revoked caller.
    is_kept_out: bool,
    is_failing: bool,
    live: u32,
    accepted: u64,
    last_at: i64,
    failures: u64,
    failed_at: i64,
    /// An encoded link with only the failures, the certificates, and what a revocation keeps.
    details: Box<[u8]>,
}

impl Reports {
    pub fn new(directory: Arc<Directory>) -> Reports {
        Reports(Mutex::new(State { directory, ..State::default() }))
    }

    /// Replaces the report of `node`, unless that came by a newer stream.
    pub fn record(&self, node: &SpiffeId, stream: u64, mut traffic: v1::Traffic, now: UnixTime) {
        let is_full = self.0.lock().bytes > LARGE_BYTES_MAX;
        bound(&mut traffic, if is_full { SMALL_BYTES_MAX } else { REPORT_BYTES_MAX });
        let bytes = traffic.encoded_len();
        let links = std::mem::take(&mut traffic.links);
        let mut state = self.0.lock();
        if state.by_node.get(node).is_some_and(|known| known.stream > stream) {
            return;
        }
        // `collect` would shrink the larger allocation of the links, and leave a hole in the heap beside each report.
        let mut rows = Vec::with_capacity(links.len());
        rows.extend(links.into_iter().map(|link| state.row(link, now)));
        let report = Arc::new(Report {
            node: state.name(&node.to_string()),
            is_off: traffic.off,
            is_failing: rows.iter().any(|row| row.is_failing),
            has_ssh_rules: traffic.endpoints.iter().any(|endpoint| ssh_service_of(endpoint).is_some()),
            rows: rows.into(),
            rest: traffic.encode_to_vec().into(),
        });
        state.remove(node);
        state.bytes += bytes;
        state.by_node.insert(node.clone(), Entry { stream, at: now, left_at: None, bytes, report });
        if state.texts.len() > state.texts_in_use + state.texts_in_use.max(TEXTS_SLACK) {
            state.drop_unused_texts();
        }
    }

    /// Records the end of a node's stream. Its report then counts in no flow: another manager may have a newer one.
    pub fn left(&self, node: &SpiffeId, stream: u64, now: UnixTime) {
        let mut state = self.0.lock();
        let Some(entry) = state.by_node.get_mut(node).filter(|entry| entry.stream == stream) else { return };
        entry.left_at = Some(now);
        state.departed += 1;
        if state.departed > DEPARTED_MAX {
            state.remove(node);
        }
    }

    /// Drops the reports of nodes that left long ago.
    pub fn sweep(&self, now: UnixTime) {
        let mut state = self.0.lock();
        let is_old = |entry: &Entry| entry.left_at.is_some_and(|at| now.secs_since(at) > KEPT_SECS);
        let old = state.by_node.iter().filter(|(_, entry)| is_old(entry));
        let old: Vec<SpiffeId> = old.map(|(node, _)| node.clone()).collect();
        old.iter().for_each(|node| state.remove(node));
        state.drop_unused_texts();
    }

    /// Returns the last report of `node`.
    pub fn of(&self, node: &SpiffeId) -> v1::NodeReport {
        let state = self.0.lock();
        let none = v1::NodeReport { node: node.to_string(), ..v1::NodeReport::default() };
        let Some(Entry { at, left_at, report, .. }) = state.by_node.get(node) else { return none };
        let links = report.rows.iter().map(Row::link).collect();
        let traffic = v1::Traffic { links, ..v1::Traffic::decode(&*report.rest).unwrap_or_default() };
        v1::NodeReport { traffic: Some(traffic), at: at.secs(), left_at: left_at.map(UnixTime::secs), ..none }
    }

    /// Returns the flows of the nodes that are connected here.
    pub fn flows(&self, request: &v1::ListFlowsRequest, is_revoked: impl Fn(&str) -> bool) -> v1::FlowList {
        let state = self.0.lock();
        let current = state.by_node.values().filter(|entry| entry.left_at.is_none() && !entry.report.is_off);
        let current = Vec::from_iter(current.map(|entry| entry.report.clone()));
        let id = |text: &str| Some(state.texts.get(text)?.as_ptr());
        let only =
            request.only.iter().filter_map(|flow| Some([id(&flow.caller)?, id(&flow.server)?])).collect();
        drop(state);
        flows::sum(&current, request, &only, is_revoked)
    }
}

impl State {
    fn remove(&mut self, node: &SpiffeId) {
        if let Some(entry) = self.by_node.remove(node) {
            self.bytes -= entry.bytes;
            self.departed -= usize::from(entry.left_at.is_some());
        }
    }

    fn drop_unused_texts(&mut self) {
        self.texts.retain(|text| Arc::strong_count(text) > 1);
        self.texts_in_use = self.texts.len();
    }

    fn text(&mut self, text: &str) -> Arc<str> {
        self.texts.get(text).cloned().unwrap_or_else(|| {
            let new: Arc<str> = text.into();
            self.texts.insert(new.clone());
            new
        })
    }

    fn name(&mut self, whole: &str) -> Name {
        let service = self.directory.party_of(whole).unwrap_or_else(|| service_of(whole));
        Name { whole: self.text(whole), service: self.text(&service) }
    }

    /// Converts a link. No time is later than `now`: a failure in the future would hide those of other nodes.
    fn row(&mut self, mut link: v1::Link, now: UnixTime) -> Row {
        link.failures.iter_mut().for_each(|failure| failure.last_at = failure.last_at.clamp(0, now.secs()));
        Row {
            name: self.text(&link.name),
            peer: self.name(&link.peer),
            is_dialed: link.dialed,
            is_kept_out: !link.dialed && link.failures.first().is_some_and(is_revocation),
            is_failing: link.failing && !link.failures.is_empty(),
            live: link.live,
            accepted: link.accepted,
            last_at: link.last_at.clamp(0, now.secs()),
            failures: failures(&link),
            failed_at: link.failures.first().map_or(0, |failure| failure.last_at),
            details: v1::Link {
                failures: link.failures,
                certs: link.certs,
                kept: link.kept,
                kept_by: link.kept_by,
                ..Default::default()
            }
            .encode_to_vec()
            .into(),
        }
    }
}

/// Returns true if the peer's certificate was revoked. At a server that raises no alarm, so any other failure of the
/// same service takes precedence.
fn is_revocation(failure: &v1::Failure) -> bool {
    failure.why.as_ref().is_some_and(|why| why.code == u32::from(error_code::REVOKED.number()))
}

impl Row {
    fn details(&self) -> v1::Link {
        v1::Link::decode(&*self.details).unwrap_or_default()
    }

    fn link(&self) -> v1::Link {
        v1::Link {
            dialed: self.is_dialed,
            name: self.name.to_string(),
            peer: self.peer.whole.to_string(),
            live: self.live,
            accepted: self.accepted,
            last_at: self.last_at,
            failing: self.is_failing,
            ..self.details()
        }
    }
}
