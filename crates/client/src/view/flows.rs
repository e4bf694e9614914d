//! Who talks to whom: the names of parties and services, and one row for what both ends of a flow report.

use std::collections::HashMap;

use certus_pki::{Diagnostic, ErrorCode, UnixTime, error_code};
use certus_wire::status::explanation_from_wire;
use certus_wire::v1;
use serde::Serialize;

use super::format::{at, count, short_node, thousands};

/// A failure that no attempt has followed marks its flow for this many seconds.
const FAILING_FOR_SECS: i64 = 3_600;
/// The characters of the random parts in the names of pods.
const POD_ALPHABET: &str = "bcdfghjklmnpqrstvwxz2456789";

/// Returns the service of a node: its identity with `*` for a trailing number or the suffix of a pod. Other names stay.
pub fn service_of(name: &str) -> String {
    let Some((path, id)) = name.rsplit_once('/').filter(|_| name.starts_with("spiffe://")) else {
        return name.to_owned();
    };
    // A pod's id is POD.NAMESPACE, or its beginning and a hash.
    let is_hash = |hash: &str| hash.len() == 16 && hash.bytes().all(|digit| digit.is_ascii_hexdigit());
    let id = id.rsplit_once('_').filter(|(_, hash)| is_hash(hash)).map_or(id, |(start, _)| start);
    let (host, domain) = id.split_at(id.find('.').unwrap_or(id.len()));
    let without = |text: &str, lengths: std::ops::RangeInclusive<usize>| {
        let (start, last) = text.rsplit_once('-')?;
        (lengths.contains(&last.len()) && last.chars().all(|c| POD_ALPHABET.contains(c)))
            .then_some(start.len())
    };
    let stem = match without(host, 5..=5) {
        Some(end) => &host[..=without(&host[..end], 6..=10).unwrap_or(end)],
        None => {
            let letters = host.trim_end_matches(|c: char| c.is_ascii_digit() || c == '-' || c == '_');
            let separator = host[letters.len()..].starts_with(['-', '_']);
            &host[..letters.len() + usize::from(separator)]
        }
    };
    if stem == host || stem.is_empty() { name.to_owned() } else { format!("{path}/{stem}*{domain}") }
}

/// Returns true if `name` is `wanted`, or an identity that ends in it.
pub fn is_called(name: &str, wanted: &str) -> bool {
    let start = name.strip_suffix(wanted).filter(|_| !wanted.is_empty());
    start.is_some_and(|start| start.is_empty() || (start.ends_with('/') && name.starts_with("spiffe://")))
}

/// Shortens the names of a cluster: `web-1` for a worker, `workload/shop` for others. A name from elsewhere that could
/// be taken for one of these is quoted.
pub fn label(name: &str, cluster: &str) -> String {
    let own = name.strip_prefix("spiffe://").and_then(|rest| rest.strip_prefix(cluster)?.strip_prefix('/'));
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.*/".contains(c);
    let is_network = name.split('/').next().is_some_and(|ip| ip.parse::<std::net::IpAddr>().is_ok());
    match own {
        Some(own) => own.strip_prefix("worker/").unwrap_or(own).to_owned(),
        None if name.chars().all(is_plain) && !is_network => format!("\"{name}\""),
        None => name.to_owned(),
    }
}

/// Returns true if a failure with this code is a refusal, and not a fault of the network or of the service.
pub fn is_refusal(code: ErrorCode) -> bool {
    let is_broken = [error_code::HANDSHAKE_FAILED, error_code::HANDSHAKE_TIMEOUT].contains(&code);
    ((1100..1200).contains(&code.number()) && !is_broken)
        || [error_code::WRONG_NAME, error_code::TRUST_STALE].contains(&code)
}

/// The state of a flow; if several apply, the last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FlowState {
    /// No connection is open.
    Idle,
    /// Connections are open.
    Live,
    /// The last attempt failed, within the last hour.
    Failing,
    /// The last attempt was refused, within the last hour.
    Refused,
    /// One of its parties is a revoked node.
    Revoked,
}

impl FlowState {
    /// Returns the word of the JSON output.
    pub const fn as_str(self) -> &'static str {
        match self {
            FlowState::Idle => "idle",
            FlowState::Live => "live",
            FlowState::Failing => "failing",
            FlowState::Refused => "refused",
            FlowState::Revoked => "revoked",
        }
    }
}

/// A party of a flow.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Party {
    /// Its whole name; that of its only member if it is a service with one.
    pub name: String,
    /// The short form of the name.
    pub label: String,
    /// The number of its nodes that report.
    pub reporting: u64,
    /// True if it is a revoked node.
    pub is_revoked: bool,
}

impl Party {
    /// Returns the label, and the number of nodes of a service.
    pub fn text(&self) -> String {
        if self.reporting > 1 {
            format!("{} ({})", self.label, thousands(self.reporting))
        } else {
            self.label.clone()
        }
    }
}

/// A flow as one row.
#[derive(Clone, Debug)]
pub struct Row<'a> {
    /// The reports.
    pub flow: &'a v1::Flow,
    /// The party that connects.
    pub caller: Party,
    /// The party that listens.
    pub server: Party,
    /// The state.
    pub state: FlowState,
    /// The failure that explains most, its time, and the id of the node that reports it.
    pub failure: Option<(Diagnostic, UnixTime, String)>,
}

/// Returns the rows of a list.
pub fn rows<'a>(list: &'a v1::FlowList, cluster: &str, now: UnixTime) -> Vec<Row<'a>> {
    let parties: HashMap<&str, &v1::Party> =
        list.parties.iter().map(|party| (party.name.as_str(), party)).collect();
    let party = |name: &str| {
        let known = parties.get(name);
        let name = known.map(|party| party.only.as_str()).filter(|only| !only.is_empty()).unwrap_or(name);
        Party {
            name: name.to_owned(),
            label: label(name, cluster),
            reporting: known.map_or(0, |party| party.reporting),
            is_revoked: known.is_some_and(|party| party.revoked),
        }
    };
    list.flows.iter().map(|flow| Row::of(flow, party(&flow.caller), party(&flow.server), now)).collect()
}

impl<'a> Row<'a> {
    fn of(flow: &'a v1::Flow, caller: Party, server: Party, now: UnixTime) -> Row<'a> {
        let ends = || flow.by_caller.iter().chain(&flow.by_server);
        let failed = ends().filter_map(|end| {
            let failure = end.last_failure.as_ref()?;
            let is_current = end.failing && now.secs() - failure.last_at < FAILING_FOR_SECS;
            Some((
                is_current,
                explanation_from_wire(failure.why.clone()?)?,
                at(failure.last_at),
                short_node(&end.failure_by),
            ))
        });
        // The server knows the reason, and the caller only the alert. Of equal ones, `max_by_key` takes the last.
        let failed = failed.max_by_key(|(is_current, ..)| *is_current);
        let state = match &failed {
            _ if caller.is_revoked || server.is_revoked => FlowState::Revoked,
            Some((true, why, ..)) if is_refusal(why.code) => FlowState::Refused,
            Some((true, ..)) => FlowState::Failing,
            _ if ends().any(|end| end.live > 0) => FlowState::Live,
            _ => FlowState::Idle,
        };
        Row { flow, caller, server, state, failure: failed.map(|(_, why, at, by)| (why, at, by)) }
    }

    /// Returns true if both parties report the flow.
    pub fn is_confirmed(&self) -> bool {
        self.flow.by_caller.is_some() && self.flow.by_server.is_some()
    }

    /// Returns which ends report the row.
    pub fn reported_by(&self) -> String {
        match (&self.flow.by_caller, &self.flow.by_server) {
            (Some(_), Some(_)) => "both".to_owned(),
            (Some(_), None) => format!("only {}", self.caller.label),
            (None, _) => format!("only {}", self.server.label),
        }
    }

    /// Formats a number of both ends: `2`, or `2/3` if the caller and the server differ.
    pub fn number(&self, of: fn(&v1::FlowEnd) -> u64) -> String {
        match [&self.flow.by_caller, &self.flow.by_server].map(|end| end.as_ref().map(of)) {
            [Some(caller), Some(server)] if caller != server => {
                format!("{}/{}", thousands(caller), thousands(server))
            }
            [caller, server] => thousands(server.or(caller).unwrap_or_default()),
        }
    }

    /// Returns the greater number of open connections that an end reports.
    pub fn live(&self) -> u64 {
        self.flow.by_caller.iter().chain(&self.flow.by_server).map(|end| end.live).max().unwrap_or_default()
    }

    /// Returns the names of the server's listeners, or else of the caller's peer entries.
    pub fn names(&self) -> String {
        self.flow
            .by_server
            .as_ref()
            .or(self.flow.by_caller.as_ref())
            .map(|end| end.names.join(", "))
            .unwrap_or_default()
    }
}

/// Says how many nodes report, and whose reports are missing.
pub fn coverage(list: &v1::FlowList) -> String {
    let mut text = format!("from the reports of {}, at most 10 s behind", count(list.reporting, "node"));
    if list.silent > 0 {
        text += &format!(
            "; none from {} (an older version, or `report_connections: false`)",
            count(list.silent, "connected node")
        );
    }
    if !list.managers_missing.is_empty() {
        let managers: Vec<String> = list.managers_missing.iter().map(|manager| short_node(manager)).collect();
        text +=
            &format!("; none from the nodes at manager {} (away, or an older version)", managers.join(", "));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_of_one_service_have_one_name() {
        for (id, service) in [
            ("web-12", "web-*"),
            ("web12", "web*"),
            ("ip-10-0-3-7.ec2.internal", "ip-*.ec2.internal"),
            ("shop-api-7d9f8c6b5-x2x4z.prod", "shop-api-*.prod"),
            ("agent-x2x4z.kube-system", "agent-*.kube-system"),
            ("db-0.data", "db-*.data"),
            ("s3-gateway", "s3-gateway"),
            ("mail-relay", "mail-relay"),
            ("42", "42"),
        ] {
            assert_eq!(
                service_of(&format!("spiffe://prod/worker/{id}")),
                format!("spiffe://prod/worker/{service}")
            );
        }
        assert_eq!(service_of("10.0.0.0/24"), "10.0.0.0/24");
    }

    #[test]
    fn a_name_from_elsewhere_never_looks_like_a_node() {
        let labels = ["spiffe://prod/worker/web-1", "web-1", "spiffe://prod2/worker/web-1", "10.0.0.0/24"]
            .map(|name| label(name, "prod"));
        assert_eq!(labels, ["web-1", "\"web-1\"", "spiffe://prod2/worker/web-1", "10.0.0.0/24"]);
        assert!(
            is_called("spiffe://prod/worker/web-1", "worker/web-1")
                && !is_called("spiffe://prod/worker/web-1", "eb-1")
        );
    }
}
