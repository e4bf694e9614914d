//! Merges the flows of several managers.

use std::collections::{BTreeMap, HashSet};

use certus_wire::v1;

use super::flows::{add_name, add_numbers, limit_of};
use super::is_revocation;

/// Merges the replies of several managers to `request`.
pub fn merge(lists: Vec<v1::FlowList>, request: &v1::ListFlowsRequest) -> v1::FlowList {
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
            merge_end(&mut known.by_caller, flow.by_caller, false);
            merge_end(&mut known.by_server, flow.by_server, known.caller.contains('*'));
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

/// `serves_service` is true for the server's end if the caller is a service.
fn merge_end(known: &mut Option<v1::FlowEnd>, more: Option<v1::FlowEnd>, serves_service: bool) {
    let Some(more) = more else { return };
    let known = known.get_or_insert_default();
    let rank = |end: &v1::FlowEnd| {
        let failure = end.last_failure.as_ref()?;
        let is_kept_out = serves_service && is_revocation(failure);
        Some((end.failing, end.failing && !is_kept_out, failure.last_at))
    };
    let replaces = rank(&more) > rank(known);
    add_numbers(known, &more);
    more.names.iter().for_each(|name| add_name(known, name));
    if replaces {
        known.last_failure = more.last_failure;
        known.failure_by = more.failure_by;
        known.failure_with = more.failure_with;
    }
}
