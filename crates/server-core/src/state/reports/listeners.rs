//! Sums up the reported listeners by service, with their callers.

use std::collections::BTreeMap;

use certus_pki::{AccessTarget, error_code};
use certus_wire::v1;
use prost::Message;

use super::{Report, Reports, Row};
use crate::state::directory::Directory;

impl Reports {
    /// Returns the listeners of the workers that are connected here.
    pub fn listeners(&self, request: &v1::ListenersRequest) -> v1::ListenerList {
        let state = self.0.lock();
        let current = state.by_node.values().filter(|entry| entry.left_at.is_none());
        let (current, directory) =
            (Vec::from_iter(current.map(|entry| entry.report.clone())), state.directory.clone());
        drop(state);
        let mut wanted = Vec::from_iter(request.services.iter().map(String::as_str));
        wanted.sort_unstable();
        let is_wanted = |service: &str| wanted.is_empty() || wanted.binary_search(&service).is_ok();
        sum_listeners(
            current.iter().map(|report| of_node(report, &directory, is_wanted, request.with_callers)),
        )
    }
}

fn of_node(
    report: &Report,
    directory: &Directory,
    is_wanted: impl Fn(&str) -> bool,
    with_callers: bool,
) -> v1::ListenerList {
    let node = report.node.whole.to_string();
    let served = directory.served_by(&node);
    let mut list = v1::ListenerList::default();
    let is_concerned = is_wanted("") || served.iter().any(|service| is_wanted(service));
    if !is_concerned && !report.has_ssh_rules {
        return list;
    }
    let traffic = v1::Traffic::decode(&*report.rest).unwrap_or_default();
    list.unknown.extend((is_concerned && (traffic.off || traffic.incomplete)).then(|| node.clone()));
    for v1::Endpoint { name, allow, settings, address, transport, other_trust, .. } in
        traffic.endpoints.into_iter().filter(|one| !one.dialed)
    {
        let v1::EndpointSettings { service, follows_rules, .. } = settings.unwrap_or_default();
        // Only a member speaks for a service: another worker could have rules suggested for it.
        let is_listed = match AccessTarget::service_of_accounts(&service) {
            Some(service) => is_wanted(service),
            None if service.is_empty() => is_concerned,
            None => is_wanted(&service) && served.contains(&service),
        };
        if is_listed {
            let rows = report.rows.iter().filter(|row| with_callers && !row.is_dialed && *row.name == name);
            let callers = rows.filter_map(caller).collect();
            let (address, transport) =
                if service.is_empty() && !other_trust { (address, transport) } else { Default::default() };
            list.listeners.push(v1::ListenerUse {
                address,
                transport,
                service,
                name,
                follows_rules,
                allow,
                nodes: vec![node.clone()],
                callers,
            });
        }
    }
    list
}

/// Returns `None` for a party that has neither got in, nor been refused by `allow`.
fn caller(row: &Row) -> Option<v1::CallerUse> {
    let code = || Some(row.details().failures.into_iter().next()?.why?.code);
    let refused = row.is_failing && code() == Some(error_code::NOT_ALLOWED.number().into());
    (refused || row.live > 0 || row.accepted > 0).then(|| v1::CallerUse {
        name: row.peer.whole.to_string(),
        live: row.live.into(),
        last_at: if row.accepted > 0 { row.last_at } else { 0 },
        refused,
        recent: 0,
    })
}

/// Combines the replicas whose listeners are alike, and the entries of each caller.
pub fn sum_listeners(lists: impl IntoIterator<Item = v1::ListenerList>) -> v1::ListenerList {
    let (mut groups, mut unknown) = (BTreeMap::new(), Vec::new());
    for list in lists {
        unknown.extend(list.unknown);
        for mut one in list.listeners {
            let node = one.nodes.first().filter(|_| one.service.is_empty()).cloned();
            let allow = one.allow.as_ref().map(Message::encode_to_vec);
            let (nodes, callers) = (std::mem::take(&mut one.nodes), std::mem::take(&mut one.callers));
            let group = groups
                .entry((node, one.service.clone(), one.name.clone(), one.follows_rules, allow))
                .or_insert(one);
            group.nodes.extend(nodes);
            group.callers.extend(callers);
        }
    }
    let finish = |mut group: v1::ListenerUse| {
        group.nodes.sort();
        v1::ListenerUse { callers: sum_callers(std::mem::take(&mut group.callers)), ..group }
    };
    unknown.sort();
    v1::ListenerList { listeners: groups.into_values().map(finish).collect(), unknown }
}

/// Returns one entry for each name, in the order of the names.
pub fn sum_callers(mut callers: Vec<v1::CallerUse>) -> Vec<v1::CallerUse> {
    callers.sort_by(|first, second| first.name.cmp(&second.name));
    callers.dedup_by(|next, kept| {
        let is_same = next.name == kept.name;
        if is_same {
            kept.live = kept.live.saturating_add(next.live);
            kept.last_at = kept.last_at.max(next.last_at);
            kept.refused |= next.refused;
            kept.recent = kept.recent.saturating_add(next.recent);
        }
        is_same
    });
    callers
}
