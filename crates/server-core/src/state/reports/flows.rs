//! Sums up links as flows between parties.

use std::collections::{BinaryHeap, HashSet};
use std::sync::Arc;

use certus_client::view::flows::{STRANGERS, is_called};
use certus_wire::v1;
use rustc_hash::{FxHashMap, FxHashSet};

use super::{Name, Report, Row};

/// The most flows in a reply.
const FLOWS_MAX: usize = 2_000;
/// The most names of listeners or peer entries at one end of a flow.
const NAMES_MAX: usize = 4;

/// The address of an interned text. Hashing and comparing the texts would take most of the time. No node chooses an
/// address, so a weak hash function is safe.
type TextId = *const u8;
/// The caller and the server of a flow.
pub(super) type FlowId = [TextId; 2];

/// The sums at one end of a flow.
#[derive(Default)]
struct End<'a> {
    sums: v1::FlowEnd,
    /// The link with the failure to show, its node, and its rank.
    failed: Option<(&'a Row, &'a str, (bool, bool, i64))>,
}

#[derive(Default)]
struct Sums<'a> {
    /// The reports of the caller and of the server.
    ends: [Option<End<'a>>; 2],
    /// The only caller and the only server; empty for several.
    only: [&'a str; 2],
}

pub(super) fn limit_of(request: &v1::ListFlowsRequest) -> usize {
    usize::try_from(request.limit).ok().filter(|limit| (1..FLOWS_MAX).contains(limit)).unwrap_or(FLOWS_MAX)
}

/// Returns the first flows that `request` selects. With a filter for failures, a flow has only the links that match.
///
/// `only` has the flows of `request.only`. A failure with a revoked node is not one of that node's service.
pub(super) fn sum<'a>(
    reports: &'a [Arc<Report>],
    request: &'a v1::ListFlowsRequest,
    only: &FxHashSet<FlowId>,
    is_revoked: impl Fn(&str) -> bool,
) -> v1::FlowList {
    let party = request.party.as_str();
    let is_wanted = |name: &Name| is_called(&name.whole, party) || is_called(&name.service, party);
    let label = |name: &'a Name| -> &'a str {
        let is_single = !request.by_service || !party.is_empty() && is_called(&name.whole, party);
        if is_single { &name.whole } else { &name.service }
    };
    let mut revoked: FxHashMap<TextId, bool> = FxHashMap::default();
    let mut is_failing = |row: &'a Row| {
        let peer = &*row.peer.whole;
        let is_member = || label(&row.peer) != peer;
        row.is_failing && !(is_member() && *revoked.entry(peer.as_ptr()).or_insert_with(|| is_revoked(peer)))
    };
    let in_only: FxHashSet<TextId> = only.iter().flatten().copied().collect();
    let ending = Ending::of(request);
    let mut page = Page::new(request);
    for report in reports {
        let node = &report.node;
        page.add_member(label(node), &node.whole);
        if !request.only.is_empty() && !in_only.contains(&label(node).as_ptr())
            || request.failing_since.is_some() && !report.is_failing
        {
            continue;
        }
        let is_all = party.is_empty() || is_wanted(node);
        for row in report.rows.iter().filter(|row| is_all || is_wanted(&row.peer)) {
            let names = if row.is_dialed { [node, &row.peer] } else { [&row.peer, node] };
            let labels = names.map(label);
            if !request.only.is_empty() && !only.contains(&labels.map(str::as_ptr)) {
                continue;
            }
            let is_failing = is_failing(row);
            let ended = ending.as_ref().and_then(|ending| ending.live(report, row));
            if has_failed_as_requested(request, row, is_failing)
                && (ending.is_none() || ended.is_some())
                && let Some(sums) = page.flow(labels, names)
            {
                let end = sums.ends[usize::from(!row.is_dialed)].get_or_insert_default();
                let is_member_kept_out = row.is_kept_out && *labels[0] != *row.peer.whole;
                end.add(row, is_failing, is_member_kept_out, &node.whole, ended.as_ref());
            }
        }
    }
    v1::FlowList { reporting: reports.len() as u64, ..page.finish() }
}

fn has_failed_as_requested(request: &v1::ListFlowsRequest, row: &Row, is_failing: bool) -> bool {
    match request.failing_since {
        Some(since) => {
            is_failing && row.failed_at >= since && (row.is_dialed || *row.peer.service != *STRANGERS)
        }
        None => !request.failed || row.failures > 0,
    }
}

/// The first flows after the cursor of a request. One more than its limit shows that there is another page.
struct Page<'a> {
    request: &'a v1::ListFlowsRequest,
    flows: FxHashMap<FlowId, Box<Sums<'a>>>,
    /// The callers and servers of `flows`, the last on top.
    order: BinaryHeap<[&'a str; 2]>,
    /// The nodes that report, by their party.
    members: FxHashMap<TextId, Members<'a>>,
}

#[derive(Clone, Copy)]
struct Members<'a> {
    party: &'a str,
    reporting: u64,
    /// The only one; empty for several.
    only: &'a str,
}

impl<'a> Page<'a> {
    fn new(request: &'a v1::ListFlowsRequest) -> Page<'a> {
        Page { request, flows: FxHashMap::default(), order: BinaryHeap::new(), members: FxHashMap::default() }
    }

    fn add_member(&mut self, party: &'a str, node: &'a str) {
        let members =
            self.members.entry(party.as_ptr()).or_insert(Members { party, reporting: 0, only: node });
        members.reporting += 1;
        keep_if_same(&mut members.only, node);
    }

    /// Returns the sums of the flow between two parties, for a link between `names`; `None` if it is on another page.
    fn flow(&mut self, parties: [&'a str; 2], names: [&'a Name; 2]) -> Option<&mut Sums<'a>> {
        let id = parties.map(str::as_ptr);
        let names = names.map(|name| &*name.whole);
        if !self.flows.contains_key(&id) {
            let last = self.order.peek().filter(|_| self.order.len() > limit_of(self.request));
            if last.is_some_and(|last| parties > *last)
                || parties <= [&*self.request.after_caller, &self.request.after_server]
            {
                return None;
            }
            if let Some(last) = last {
                self.flows.remove(&last.map(str::as_ptr));
                self.order.pop();
            }
            self.order.push(parties);
        }
        let sums = self.flows.entry(id).or_insert_with(|| Box::new(Sums { only: names, ..Sums::default() }));
        sums.only.iter_mut().zip(names).for_each(|(only, name)| keep_if_same(only, name));
        Some(sums)
    }

    fn finish(mut self) -> v1::FlowList {
        let mut list = v1::FlowList::default();
        // The flows of a service may be at another manager than some of its members.
        let mut parties = if self.request.by_service { self.members.clone() } else { FxHashMap::default() };
        for names @ [caller, server] in self.order.into_sorted_vec() {
            let Sums { ends: [by_caller, by_server], only } =
                *self.flows.remove(&names.map(str::as_ptr)).unwrap_or_default();
            for (party, only) in names.into_iter().zip(only) {
                let members = self.members.get(&party.as_ptr()).copied();
                let known = parties.entry(party.as_ptr()).or_insert(members.unwrap_or(Members {
                    party,
                    reporting: 0,
                    only,
                }));
                // Another node's word does not change what the members say of themselves.
                if known.reporting == 0 {
                    keep_if_same(&mut known.only, only);
                }
            }
            list.flows.push(v1::Flow {
                caller: caller.to_owned(),
                server: server.to_owned(),
                by_caller: by_caller.map(End::finish),
                by_server: by_server.map(End::finish),
                only_caller: Some(only[0].to_owned()),
                only_server: Some(only[1].to_owned()),
            });
        }
        list.parties.extend(parties.into_values().map(|Members { party, reporting, only }| v1::Party {
            name: party.to_owned(),
            reporting,
            only: only.to_owned(),
            revoked: false,
        }));
        list
    }
}

/// Both texts are interned, or empty.
fn keep_if_same(only: &mut &str, other: &str) {
    if only.as_ptr() != other.as_ptr() {
        *only = "";
    }
}

/// The nodes and certificates that a revocation ends.
struct Ending<'a> {
    nodes: HashSet<&'a str>,
    distrusted: HashSet<&'a str>,
    serials: HashSet<u64>,
}

impl Ending<'_> {
    fn of(request: &v1::ListFlowsRequest) -> Option<Ending<'_>> {
        let nodes: HashSet<&str> = request.ending_nodes.iter().map(String::as_str).collect();
        let distrusted = request.distrusted_nodes.iter().map(String::as_str).collect();
        let serials: HashSet<u64> = request.ending_serials.iter().copied().collect();
        (!nodes.is_empty() || !serials.is_empty()).then_some(Ending { nodes, distrusted, serials })
    }

    /// Returns the connections of a link that the revocation concerns, if there are any, and what its node does
    /// with them. A revoked node stops, which ends all of its own.
    fn live(&self, report: &Report, row: &Row) -> Option<v1::FlowEnd> {
        if row.live == 0 {
            return None;
        }
        let (node, peer) = (&*report.node.whole, &*row.peer.whole);
        let is_whole =
            self.nodes.contains(peer) || self.distrusted.contains(peer) || self.distrusted.contains(node);
        if !is_whole && self.nodes.contains(node) {
            return Some(v1::FlowEnd {
                live: row.live.into(),
                cut: row.live.into(),
                ..v1::FlowEnd::default()
            });
        }
        let link = row.details();
        let certs = link.certs.iter().filter(|cert| self.serials.contains(&cert.serial_end));
        let (cut, kept): (u64, u64) = match is_whole {
            true => (row.live.saturating_sub(link.kept).into(), link.kept.min(row.live).into()),
            false => certs
                .fold((0, 0), |(cut, kept), cert| (cut + u64::from(cert.live), kept + u64::from(cert.kept))),
        };
        let kept_by = (kept > 0).then(|| v1::KeptConnections {
            dialed: row.is_dialed,
            name: row.name.to_string(),
            setting: link.kept_by.clone(),
            ..v1::KeptConnections::default()
        });
        (cut + kept > 0).then(|| v1::FlowEnd {
            live: cut + kept,
            cut,
            kept,
            kept_by: kept_by.into_iter().collect(),
            ..v1::FlowEnd::default()
        })
    }
}

impl<'a> End<'a> {
    /// Adds a link. For a revocation, only the open connections in `ended` count.
    fn add(
        &mut self,
        row: &'a Row,
        is_failing: bool,
        is_member_kept_out: bool,
        node: &'a str,
        ended: Option<&v1::FlowEnd>,
    ) {
        let sums = &mut self.sums;
        match ended {
            Some(ended) => add_numbers(sums, ended),
            None => sums.live = sums.live.saturating_add(row.live.into()),
        }
        sums.accepted = sums.accepted.saturating_add(row.accepted);
        sums.failures = sums.failures.saturating_add(row.failures);
        sums.last_at = sums.last_at.max(row.last_at);
        sums.failing |= is_failing;
        add_name(&mut self.sums, &row.name);
        let rank = (is_failing, is_failing && !is_member_kept_out, row.failed_at);
        if row.failures > 0 && self.failed.is_none_or(|(.., known)| known < rank) {
            self.failed = Some((row, node, rank));
        }
    }

    fn finish(self) -> v1::FlowEnd {
        let Some((row, node, _)) = self.failed else { return self.sums };
        let last_failure = row.details().failures.into_iter().next();
        v1::FlowEnd {
            last_failure,
            failure_by: node.to_owned(),
            failure_with: row.peer.whole.to_string(),
            ..self.sums
        }
    }
}

pub(super) fn add_numbers(sums: &mut v1::FlowEnd, more: &v1::FlowEnd) {
    sums.live = sums.live.saturating_add(more.live);
    sums.cut = sums.cut.saturating_add(more.cut);
    sums.kept = sums.kept.saturating_add(more.kept);
    sums.kept_by.extend(more.kept_by.iter().take(NAMES_MAX.saturating_sub(sums.kept_by.len())).cloned());
    sums.accepted = sums.accepted.saturating_add(more.accepted);
    sums.failures = sums.failures.saturating_add(more.failures);
    sums.last_at = sums.last_at.max(more.last_at);
    sums.failing |= more.failing;
}

pub(super) fn add_name(sums: &mut v1::FlowEnd, name: &str) {
    if sums.names.len() <= NAMES_MAX && !name.is_empty() && sums.names.iter().all(|known| known != name) {
        sums.names.push(if sums.names.len() < NAMES_MAX { name } else { "…" }.to_owned());
        sums.names.sort();
    }
}
