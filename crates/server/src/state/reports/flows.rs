//! Sums up links as flows between parties, and merges the flows of several managers.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use certus_client::view::flows::{STRANGERS, has_failed_since, is_called};
use certus_wire::v1;

use super::{Name, Report, Row};

/// The most flows in a reply.
const FLOWS_MAX: usize = 2_000;
/// The most names of listeners or peer entries at one end of a flow.
const NAMES_MAX: usize = 4;

/// The sums at one end of a flow.
#[derive(Default)]
struct End<'a> {
    sums: v1::FlowEnd,
    /// The link with the newest failure, its node, and whether it counts as failing.
    failed: Option<(&'a Row, &'a str, bool)>,
}

#[derive(Default)]
struct Sums<'a> {
    /// The reports of the caller and of the server.
    ends: [Option<End<'a>>; 2],
    /// The only caller and the only server; empty for several.
    only: [&'a str; 2],
}

fn named(request: &v1::ListFlowsRequest) -> HashSet<(&str, &str)> {
    request.only.iter().map(|flow| (&*flow.caller, &*flow.server)).collect()
}

fn limit_of(request: &v1::ListFlowsRequest) -> usize {
    usize::try_from(request.limit).ok().filter(|limit| (1..FLOWS_MAX).contains(limit)).unwrap_or(FLOWS_MAX)
}

/// Returns the first flows that `request` selects. With a filter for failures, a flow has only the links that match.
///
/// A failure with a revoked node is not one of that node's service.
pub(super) fn sum<'a>(
    reports: &'a [Arc<Report>],
    request: &'a v1::ListFlowsRequest,
    is_revoked: impl Fn(&str) -> bool,
) -> v1::FlowList {
    let party = request.party.as_str();
    let is_wanted = |name: &Name| is_called(&name.whole, party) || is_called(&name.service, party);
    let label = |name: &'a Name| -> &'a Arc<str> {
        if request.by_service && !is_called(&name.whole, party) { &name.service } else { &name.whole }
    };
    let after = (request.after_caller.as_str(), request.after_server.as_str());
    let ending = Ending::of(request);
    let limit = limit_of(request);
    let named = named(request);
    let in_named: HashSet<&str> = named.iter().flat_map(|(caller, server)| [*caller, *server]).collect();
    let mut revoked: HashMap<*const u8, bool> = HashMap::new();
    let mut is_failing = |row: &'a Row| {
        let peer = &row.peer.whole;
        let is_member = || label(&row.peer) != peer;
        row.is_failing && !(is_member() && *revoked.entry(peer.as_ptr()).or_insert_with(|| is_revoked(peer)))
    };
    let has_failed = |row: &Row, is_failing: bool| match request.failing_since {
        Some(since) => {
            is_failing && row.failed_at >= since && (row.is_dialed || *row.peer.service != *STRANGERS)
        }
        None => !request.failed || row.failures > 0,
    };
    // The names are interned, so their addresses identify a flow. Comparing texts would take most of the time.
    let mut found: HashMap<[*const u8; 2], Sums<'a>> = HashMap::new();
    let mut order = BTreeMap::new();
    let mut members: HashMap<&str, (u64, &str)> = HashMap::new();
    for report in reports {
        let node = &report.node;
        let (count, only) = members.entry(label(node)).or_insert((0, &node.whole));
        *count += 1;
        keep_if_same(only, &node.whole);
        if !named.is_empty() && !in_named.contains(&**label(node)) {
            continue;
        }
        let is_all = party.is_empty() || is_wanted(node);
        let rows = report.rows.iter().filter(|row| is_all || is_wanted(&row.peer));
        for (row, is_failing) in
            rows.map(|row| (row, is_failing(row))).filter(|(row, is_failing)| has_failed(row, *is_failing))
        {
            let all = || Some(v1::FlowEnd { live: row.live.into(), ..v1::FlowEnd::default() });
            let Some(live) = ending.as_ref().map_or_else(all, |ending| ending.live(report, row)) else {
                continue;
            };
            let names = if row.is_dialed { [node, &row.peer] } else { [&row.peer, node] };
            let labels = names.map(label);
            let id = labels.map(|label| label.as_ptr());
            if !found.contains_key(&id) {
                let key = (&**labels[0], &**labels[1]);
                // One more than the limit shows that there is another page.
                let is_beyond =
                    order.len() > limit && order.last_key_value().is_some_and(|(last, _)| key > *last);
                if key <= after || is_beyond || !named.is_empty() && !named.contains(&key) {
                    continue;
                }
                order.insert(key, id);
                if order.len() > limit + 1 {
                    order.pop_last().map(|(_, last)| found.remove(&last));
                }
            }
            let sums = found
                .entry(id)
                .or_insert_with(|| Sums { only: names.map(|name| &*name.whole), ..Sums::default() });
            sums.only.iter_mut().zip(names).for_each(|(only, name)| keep_if_same(only, &name.whole));
            sums.ends[usize::from(!row.is_dialed)].get_or_insert_default().add(
                row,
                is_failing,
                &node.whole,
                live,
            );
        }
    }
    let mut list = v1::FlowList { reporting: reports.len() as u64, ..v1::FlowList::default() };
    let mut parties: BTreeMap<&str, (u64, &str)> = if request.by_service {
        members.iter().map(|(name, found)| (*name, *found)).collect()
    } else {
        BTreeMap::new()
    };
    for ((caller, server), id) in order {
        let Sums { ends: [by_caller, by_server], only } = found.remove(&id).unwrap_or_default();
        for (name, only) in [caller, server].into_iter().zip(only) {
            let known =
                parties.entry(name).or_insert_with(|| members.get(name).copied().unwrap_or((0, only)));
            // Another node's word does not change what the members say of themselves.
            if known.0 == 0 {
                keep_if_same(&mut known.1, only);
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
    let party = |(name, (reporting, only)): (&str, (u64, &str))| v1::Party {
        name: name.to_owned(),
        reporting,
        only: only.to_owned(),
        revoked: false,
    };
    list.parties = parties.into_iter().map(party).collect();
    list
}

fn keep_if_same(only: &mut &str, other: &str) {
    if *only != other {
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
            cut: if report.tells_kept { cut } else { 0 },
            kept,
            kept_by: kept_by.into_iter().collect(),
            ..v1::FlowEnd::default()
        })
    }
}

impl<'a> End<'a> {
    /// Adds a link. `live` has those of its open connections that count.
    fn add(&mut self, row: &'a Row, is_failing: bool, node: &'a str, live: v1::FlowEnd) {
        let more = v1::FlowEnd {
            accepted: row.accepted,
            last_at: row.last_at,
            failures: row.failures,
            failing: is_failing,
            ..live
        };
        add_numbers(&mut self.sums, &more);
        add_name(&mut self.sums, &row.name);
        let rank = (is_failing, row.failed_at);
        if row.failures > 0 && self.failed.is_none_or(|(known, _, counts)| (counts, known.failed_at) < rank) {
            self.failed = Some((row, node, is_failing));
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

fn add_numbers(sums: &mut v1::FlowEnd, more: &v1::FlowEnd) {
    sums.live = sums.live.saturating_add(more.live);
    sums.cut = sums.cut.saturating_add(more.cut);
    sums.kept = sums.kept.saturating_add(more.kept);
    sums.kept_by.extend(more.kept_by.iter().take(NAMES_MAX.saturating_sub(sums.kept_by.len())).cloned());
    sums.accepted = sums.accepted.saturating_add(more.accepted);
    sums.failures = sums.failures.saturating_add(more.failures);
    sums.last_at = sums.last_at.max(more.last_at);
    sums.failing |= more.failing;
}

fn add_name(sums: &mut v1::FlowEnd, name: &str) {
    if sums.names.len() <= NAMES_MAX && !name.is_empty() && sums.names.iter().all(|known| known != name) {
        sums.names.push(if sums.names.len() < NAMES_MAX { name } else { "…" }.to_owned());
        sums.names.sort();
    }
}

/// Merges the replies of several managers to `request`.
pub(crate) fn merge(lists: Vec<v1::FlowList>, request: &v1::ListFlowsRequest) -> v1::FlowList {
    let mut all = v1::FlowList::default();
    let mut flows: BTreeMap<(String, String), v1::Flow> = BTreeMap::new();
    let mut parties: BTreeMap<String, v1::Party> = BTreeMap::new();
    for list in lists {
        all.reporting = all.reporting.saturating_add(list.reporting);
        all.silent = all.silent.saturating_add(list.silent);
        for flow in list.flows {
            let key = (flow.caller.clone(), flow.server.clone());
            let known = flows.entry(key).or_insert(v1::Flow {
                caller: flow.caller,
                server: flow.server,
                ..Default::default()
            });
            merge_end(&mut known.by_caller, flow.by_caller);
            merge_end(&mut known.by_server, flow.by_server);
            merge_only(&mut known.only_caller, flow.only_caller);
            merge_only(&mut known.only_server, flow.only_server);
        }
        for party in list.parties {
            let known =
                parties.entry(party.name.clone()).or_insert(v1::Party { reporting: 0, ..party.clone() });
            match (known.reporting, party.reporting) {
                (0, 1..) => known.only = party.only,
                (1.., 0) => {}
                _ if known.only != party.only => known.only.clear(),
                _ => {}
            }
            known.reporting = known.reporting.saturating_add(party.reporting);
        }
    }
    // Older managers do not know these filters.
    let only = named(request);
    flows.retain(|(caller, server), _| only.is_empty() || only.contains(&(caller, server)));
    flows.retain(|_, flow| request.failing_since.is_none_or(|since| has_failed_since(flow, since)));
    let limit = limit_of(request);
    all.more = flows.len() > limit;
    all.flows = flows.into_values().take(limit).collect();
    let named: HashSet<&str> = all.flows.iter().flat_map(|flow| [&*flow.caller, &*flow.server]).collect();
    all.parties = parties.into_values().filter(|party| named.contains(&*party.name)).collect();
    all
}

fn merge_only(known: &mut Option<String>, more: Option<String>) {
    if let Some(more) = more
        && *known.get_or_insert_with(|| more.clone()) != more
    {
        *known = Some(String::new());
    }
}

fn merge_end(known: &mut Option<v1::FlowEnd>, more: Option<v1::FlowEnd>) {
    let Some(more) = more else { return };
    let known = known.get_or_insert_default();
    let rank = |end: &v1::FlowEnd| end.last_failure.as_ref().map(|failure| (end.failing, failure.last_at));
    let is_newer = rank(&more) > rank(known);
    add_numbers(known, &more);
    more.names.iter().for_each(|name| add_name(known, name));
    if is_newer {
        known.last_failure = more.last_failure;
        known.failure_by = more.failure_by;
        known.failure_with = more.failure_with;
    }
}
