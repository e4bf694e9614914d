//! The directory: which workers offer and call each service.
//!
//! Only in memory, and empty at the start. Each manager hears its own workers, and follows those of the others. A change
//! wakes only the workers that call the service.

mod follow;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Weak};

use certus_pki::defaults::REPLICAS_MAX;
use certus_pki::{ServiceName, UnixTime, error_code};
use certus_raft::MemberId;
use certus_wire::v1;
use parking_lot::Mutex;
use tokio::sync::Notify;

pub use follow::{changes, follow_others};

/// How long the replicas of a worker are shown after its stream has ended.
const KEPT_SECS: i64 = 600;

/// The manager that a worker is connected to; `None` for this one.
type Source = Option<MemberId>;

/// What a stream has yet to send. A burst of changes takes no more room than one.
#[derive(Default)]
pub struct Mailbox {
    /// The services for a worker, and the nodes for a manager.
    changed: Mutex<BTreeSet<String>>,
    drain: Mutex<Option<v1::DrainRequest>>,
    pub has_mail: Notify,
}

impl Mailbox {
    fn mark(&self, key: &str) {
        self.changed.lock().insert(key.to_owned());
        self.has_mail.notify_one();
    }

    pub fn next_change(&self) -> Option<String> {
        self.changed.lock().pop_first()
    }

    /// Returns an operator's latest command to drain the worker, or to end that.
    pub fn take_drain(&self) -> Option<v1::DrainRequest> {
        self.drain.lock().take()
    }
}

#[derive(Default)]
pub struct Directory(pub Mutex<State>);

#[derive(Default)]
pub struct State {
    /// The reports of each worker. It has several while managers disagree on where it is connected; the last one counts.
    nodes: HashMap<String, Vec<(Source, Arc<v1::NodeServices>)>>,
    services: BTreeMap<String, Parties>,
    /// The streams of this manager's workers in `nodes`, with their numbers.
    streams: HashMap<String, (u64, Arc<Mailbox>)>,
    followers: Vec<Weak<Mailbox>>,
}

#[derive(Default)]
struct Parties {
    offering: BTreeSet<String>,
    calling: BTreeSet<String>,
}

impl Directory {
    /// Records the report of a worker that is connected here, unless it has a newer stream.
    pub fn record(&self, stream: u64, mailbox: &Arc<Mailbox>, report: v1::NodeServices) {
        let mut state = self.0.lock();
        let known = state.streams.get(&report.node).map(|(known, _)| *known);
        if known > Some(stream) || is_empty(&report) && !state.nodes.contains_key(&report.node) {
            return;
        }
        let before = state.of_source(None, &report.node).filter(|_| known == Some(stream));
        let is_new = |name: &&String| before.is_none_or(|before| !before.called.contains(name));
        report.called.iter().filter(is_new).for_each(|name| mailbox.mark(name));
        state.streams.insert(report.node.clone(), (stream, mailbox.clone()));
        state.set(None, report);
    }

    /// Records the end of a worker's stream.
    pub fn left(&self, node: &str, stream: u64, now: UnixTime) {
        let mut state = self.0.lock();
        if state.streams.get(node).is_some_and(|(known, _)| *known == stream) {
            state.streams.remove(node);
            state.depart(None, node, now);
        }
    }

    /// Records the changes at another manager.
    fn apply(&self, manager: MemberId, changes: v1::DirectoryChanges) {
        let mut state = self.0.lock();
        changes.nodes.into_iter().for_each(|report| state.set(Some(manager), report));
    }

    /// Records that the workers of the other managers that `is_lost` selects are no longer heard.
    fn lost(&self, is_lost: impl Fn(MemberId) -> bool, now: UnixTime) {
        let mut state = self.0.lock();
        let all = state.nodes.values().flatten();
        let lost = all.filter(|(source, report)| source.is_some_and(&is_lost) && report.left_at.is_none());
        for (source, report) in Vec::from_iter(lost.cloned()) {
            state.depart(source, &report.node, now);
        }
    }

    /// Drops the workers that left long ago.
    pub fn sweep(&self, now: UnixTime) {
        let mut state = self.0.lock();
        let is_old = |report: &v1::NodeServices| report.left_at.is_some_and(|at| now.secs() - at > KEPT_SECS);
        for (source, report) in
            Vec::from_iter(state.nodes.values().flatten().filter(|(_, one)| is_old(one)).cloned())
        {
            state.set(source, nothing_of(&report.node));
        }
    }

    /// Passes an operator's command on. Returns false if the worker is not connected here.
    pub fn drain(&self, request: &v1::DrainRequest) -> bool {
        let state = self.0.lock();
        let Some((_, mailbox)) = state.streams.get(&request.node) else { return false };
        *mailbox.drain.lock() = Some(request.clone());
        mailbox.has_mail.notify_one();
        true
    }

    /// Returns the list for the callers of `service`.
    pub fn listing(&self, service: String) -> v1::ReplicaList {
        let state = self.0.lock();
        let reports =
            state.services.get(&service).into_iter().flat_map(|parties| state.reports(&parties.offering));
        let replicas = reports.flat_map(|report| listed(report, &service)).take(REPLICAS_MAX).collect();
        v1::ReplicaList { service, replicas }
    }

    /// Returns the party of `node` among connections by service, if it is a member of one.
    pub(crate) fn party_of(&self, node: &str) -> Option<String> {
        let state = self.0.lock();
        let report = state.of(node)?;
        let offered = report
            .offered
            .iter()
            .map(|replica| &replica.service)
            .find(|name| report.member_of.contains(name));
        Some(format!("{}{}", ServiceName::PREFIX, offered.or(report.member_of.first())?))
    }

    /// Returns the services that `node` offers, and is a member of.
    pub(crate) fn served_by(&self, node: &str) -> Vec<String> {
        let state = self.0.lock();
        let Some(report) = state.of(node) else { return Vec::new() };
        let is_offered = |name: &&String| report.offered.iter().any(|replica| replica.service == **name);
        report.member_of.iter().filter(is_offered).cloned().collect()
    }

    /// Returns the reports of the workers that offer or call each service that `is_wanted` selects.
    pub fn services(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<Service> {
        let state = self.0.lock();
        let service = |(name, parties): (&String, &Parties)| Service {
            name: name.clone(),
            offering: state.reports(&parties.offering).cloned().collect(),
            calling: state.reports(&parties.calling).cloned().collect(),
        };
        state.services.iter().filter(|(name, _)| is_wanted(name)).map(service).collect()
    }

    /// Returns the listeners of `node` that check a service.
    pub fn offered_by(&self, node: &str) -> Vec<v1::Replica> {
        self.0.lock().of(node).map(|report| report.offered.clone()).unwrap_or_default()
    }

    /// Returns a mailbox with all workers of this manager, which also gets their changes.
    fn add_follower(&self) -> Arc<Mailbox> {
        let (mut state, mailbox) = (self.0.lock(), Arc::<Mailbox>::default());
        let own = state.nodes.values().flatten().filter(|(source, _)| source.is_none());
        own.for_each(|(_, report)| mailbox.mark(&report.node));
        state.followers.retain(|follower| follower.strong_count() > 0);
        state.followers.push(Arc::downgrade(&mailbox));
        mailbox
    }

    /// Returns the report of a worker of this manager, for the others.
    fn own_report(&self, node: &str) -> v1::NodeServices {
        self.0.lock().of_source(None, node).cloned().unwrap_or_else(|| nothing_of(node))
    }
}

/// The workers of one service.
pub struct Service {
    pub name: String,
    pub offering: Vec<Arc<v1::NodeServices>>,
    pub calling: Vec<Arc<v1::NodeServices>>,
}

impl State {
    fn of(&self, node: &str) -> Option<&Arc<v1::NodeServices>> {
        self.nodes.get(node)?.last().map(|(_, report)| report)
    }

    fn of_source(&self, source: Source, node: &str) -> Option<&v1::NodeServices> {
        self.nodes.get(node)?.iter().find(|(own, _)| *own == source).map(|(_, report)| &**report)
    }

    fn reports<'a>(&'a self, nodes: &'a BTreeSet<String>) -> impl Iterator<Item = &'a Arc<v1::NodeServices>> {
        nodes.iter().filter_map(|node| self.of(node))
    }

    /// Keeps the replicas of a worker that is no longer heard, unless they were drained.
    fn depart(&mut self, source: Source, node: &str, now: UnixTime) {
        let Some(mut report) = self.of_source(source, node).cloned() else { return };
        report.called.clear();
        report.offered.retain(|replica| !replica.is_drained());
        report.left_at = Some(now.secs());
        report.offered.iter_mut().for_each(|replica| replica.left_at = report.left_at);
        self.set(source, if report.offered.is_empty() { nothing_of(node) } else { report });
    }

    /// Replaces the report that came from `source`, and marks the mailboxes that it concerns.
    fn set(&mut self, source: Source, report: v1::NodeServices) {
        let node = report.node.clone();
        let before = self.of(&node).cloned().unwrap_or_default();
        let reports = self.nodes.entry(node.clone()).or_default();
        reports.retain(|(own, _)| *own != source);
        reports.extend((!is_empty(&report)).then(|| (source, Arc::new(report))));
        reports.sort_by_key(|(_, report)| (report.left_at.is_none(), report.since));
        // A former stream must not count again when the newest one has ended as planned.
        let newest = reports.pop();
        reports.retain(|(_, report)| report.left_at.is_none());
        reports.extend(newest);
        if reports.is_empty() {
            self.nodes.remove(&node);
        }
        let after = self.of(&node).cloned().unwrap_or_default();
        if source.is_none() {
            self.followers.iter().filter_map(Weak::upgrade).for_each(|follower| follower.mark(&node));
        }
        for name in names(&before).chain(names(&after)).collect::<BTreeSet<_>>() {
            let parties = self.services.entry(name.clone()).or_default();
            include(
                &mut parties.offering,
                &node,
                after.offered.iter().any(|replica| replica.service == *name),
            );
            include(&mut parties.calling, &node, after.called.contains(name));
            if !listed(&before, name).eq(listed(&after, name)) {
                let callers = parties.calling.iter().filter_map(|caller| self.streams.get(caller));
                callers.for_each(|(_, mailbox)| mailbox.mark(name));
            }
            if parties.offering.is_empty() && parties.calling.is_empty() {
                self.services.remove(name);
            }
        }
    }
}

fn include(nodes: &mut BTreeSet<String>, node: &str, is_included: bool) {
    if !is_included {
        nodes.remove(node);
    } else if !nodes.contains(node) {
        nodes.insert(node.to_owned());
    }
}

/// Returns the services that a worker offers or calls.
fn names(report: &v1::NodeServices) -> impl Iterator<Item = &String> {
    report
        .offered
        .iter()
        .map(|replica| &replica.service)
        .filter(|name| !name.is_empty())
        .chain(&report.called)
}

/// Returns what the callers of `service` learn of a worker: nothing, unless it is a member and connected.
fn listed<'a>(report: &'a v1::NodeServices, service: &'a str) -> impl Iterator<Item = v1::Replica> {
    let is_listed = report.left_at.is_none() && report.member_of.iter().any(|name| name == service);
    report.offered.iter().filter(move |replica| is_listed && replica.service == service).map(|replica| {
        let code =
            replica.down_code().map(|code| if replica.is_drained() { code } else { error_code::BACKEND });
        let down = code.map(|code| v1::Explanation { code: code.number().into(), ..Default::default() });
        v1::Replica { down, down_since: 0, connections: 0, service: String::new(), ..replica.clone() }
    })
}

fn is_empty(report: &v1::NodeServices) -> bool {
    report.offered.is_empty() && report.called.is_empty() && report.member_of.is_empty()
}

fn nothing_of(node: &str) -> v1::NodeServices {
    v1::NodeServices { node: node.to_owned(), ..Default::default() }
}
