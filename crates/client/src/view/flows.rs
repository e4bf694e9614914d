//! Who talks to whom: the names of parties and services, and one row for what both ends of a flow report.

use std::collections::HashMap;

use certus_pki::{Diagnostic, ErrorCode, ServiceName, UnixTime};
use certus_wire::status::explanation_from_wire;
use certus_wire::v1;

use super::format::{at, count, short_node, thousands};
pub use super::judgement::FlowState;
use super::judgement::{End, Failure, Judged, Reporter, Route};

/// The service of the networks whose callers have shown no certificate of a trusted CA.
pub const STRANGERS: &str = "strangers";
/// Above this number of nodes, views have one row for each pair of services.
pub const SINGLE_NODES_MAX: u64 = 16;
/// The characters of the random parts in the names of pods.
const POD_ALPHABET: &str = "bcdfghjklmnpqrstvwxz2456789";

/// Returns the service of a node: its identity with `*` for a trailing number or the suffix of a pod. That of
/// a network is [`STRANGERS`]. Other names stay.
pub fn service_of(name: &str) -> String {
    if is_stranger(name) {
        return STRANGERS.to_owned();
    }
    let Some((path, id)) = name.rsplit_once('/').filter(|_| name.starts_with("spiffe://")) else {
        return name.to_owned();
    };
    // A pod's id is POD.NAMESPACE, or its beginning and a hash.
    let is_hash = |hash: &str| hash.len() == 16 && hash.bytes().all(|digit| digit.is_ascii_hexdigit());
    let id = id.rsplit_once('_').filter(|(_, hash)| is_hash(hash)).map_or(id, |(start, _)| start);
    let (host, domain) = id.split_at(id.find('.').unwrap_or(id.len()));
    let is_pod = !name.ends_with(id) || domain.matches('.').count() == 1;
    let without = |text: &str, lengths: std::ops::RangeInclusive<usize>| {
        let (start, last) = text.rsplit_once('-')?;
        (lengths.contains(&last.len()) && last.chars().all(|c| POD_ALPHABET.contains(c)))
            .then_some(start.len())
    };
    // Five such characters may also be a word, as `https`.
    let pod = without(host, 5..=5).and_then(|end| without(&host[..end], 6..=10).or(is_pod.then_some(end)));
    let is_address = host.rsplit('-').take_while(|part| part.parse::<u8>().is_ok()).count() >= 4;
    let stem = match pod {
        Some(end) => &host[..=end],
        // Clouds name a host by its address, whatever it runs.
        None if is_address => host,
        None => {
            let letters = host.trim_end_matches(|c: char| c.is_ascii_digit() || c == '-' || c == '_');
            let separator = host[letters.len()..].starts_with(['-', '_']);
            &host[..letters.len() + usize::from(separator)]
        }
    };
    if stem == host || stem.is_empty() { name.to_owned() } else { format!("{path}/{stem}*{domain}") }
}

/// Returns true if `name` is a network of callers that have shown no certificate of a trusted CA, or all of them.
pub fn is_stranger(name: &str) -> bool {
    name == STRANGERS || name.split_once('/').is_some_and(|(ip, _)| ip.parse::<std::net::IpAddr>().is_ok())
}

/// Returns true if `name` is `wanted`, or an identity or a service that ends in it. Ignores case.
pub fn is_called(name: &str, wanted: &str) -> bool {
    let parts = name.len().checked_sub(wanted.len()).and_then(|at| name.split_at_checked(at));
    parts.filter(|(_, end)| !wanted.is_empty() && end.eq_ignore_ascii_case(wanted)).is_some_and(
        |(start, _)| {
            start.is_empty()
                || start == ServiceName::PREFIX
                || (start.ends_with('/') && name.starts_with("spiffe://"))
        },
    )
}

/// Shortens the names of a cluster: `web-1` for a worker, `workload/shop` for others. A name from elsewhere that could
/// be taken for one of these is quoted.
pub fn label(name: &str, cluster: &str) -> String {
    let own = name.strip_prefix("spiffe://").and_then(|rest| rest.strip_prefix(cluster)?.strip_prefix('/'));
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.*/".contains(c);
    let is_network = is_stranger(name) || name.parse::<std::net::IpAddr>().is_ok();
    match own {
        Some(own) => own.strip_prefix("worker/").unwrap_or(own).to_owned(),
        None if name.chars().all(is_plain) && !is_network => format!("\"{name}\""),
        None => name.to_owned(),
    }
}

/// Converts the report of one end.
pub(super) fn end_of(live: u64, last_at: i64, failure: Option<&v1::Failure>, is_last_attempt: bool) -> End {
    let failure = failure.and_then(|failure| {
        let code = u16::try_from(failure.why.as_ref()?.code).ok().filter(|code| *code > 0)?;
        Some(Failure { code: ErrorCode::from_number(code), at: at(failure.last_at), is_last_attempt })
    });
    End { is_open: live > 0, accepted_at: (last_at > 0).then(|| at(last_at)), failure }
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
    /// All that follows from the reports.
    pub judged: Judged,
    /// The failure that explains most, its time, and the id of the node that reports it.
    pub failure: Option<(Diagnostic, UnixTime, String)>,
}

/// Returns the rows of a list.
pub fn rows<'a>(list: &'a v1::FlowList, cluster: &str, now: UnixTime) -> Vec<Row<'a>> {
    let parties: HashMap<&str, &v1::Party> =
        list.parties.iter().map(|party| (party.name.as_str(), party)).collect();
    let party = |name: &str, in_flow: &Option<String>| {
        let known = parties.get(name);
        // The flow may also be of members that do not report.
        let is_only = |only: &&str| !only.is_empty() && in_flow.as_ref().is_none_or(|member| member == only);
        let name = known.map(|party| party.only.as_str()).filter(is_only).unwrap_or(name);
        Party {
            name: name.to_owned(),
            label: label(name, cluster),
            reporting: known.map_or(0, |party| party.reporting),
            is_revoked: known.is_some_and(|party| party.revoked),
        }
    };
    let row = |flow: &'a v1::Flow| {
        Row::of(flow, party(&flow.caller, &flow.only_caller), party(&flow.server, &flow.only_server), now)
    };
    list.flows.iter().map(row).collect()
}

impl<'a> Row<'a> {
    fn of(flow: &'a v1::Flow, caller: Party, server: Party, now: UnixTime) -> Row<'a> {
        let end = |end: &Option<v1::FlowEnd>| {
            let convert =
                |end: &v1::FlowEnd| end_of(end.live, end.last_at, end.last_failure.as_ref(), end.failing);
            end.as_ref().map(convert).unwrap_or_default()
        };
        let route = Route {
            caller: end(&flow.by_caller),
            server: end(&flow.by_server),
            is_revoked: caller.is_revoked || server.is_revoked,
            is_of_strangers: is_stranger(&flow.caller),
        };
        let judged = route.judge(now);
        let row = Row { flow, caller, server, state: judged.state, judged, failure: None };
        let failure = row.failed_end().and_then(|(_, end)| {
            let failure = end.last_failure.as_ref()?;
            Some((
                explanation_from_wire(failure.why.clone()?)?,
                at(failure.last_at),
                short_node(&end.failure_by),
            ))
        });
        Row { failure, ..row }
    }

    fn failed_end(&self) -> Option<(Reporter, &'a v1::FlowEnd)> {
        let (reporter, _) = self.judged.failure?;
        let end = if reporter == Reporter::Caller { &self.flow.by_caller } else { &self.flow.by_server };
        Some((reporter, end.as_ref()?))
    }

    /// Returns the caller and the server that an explanation should be about: for a service, those of the failure.
    pub fn example(&self) -> [&str; 2] {
        match self
            .failed_end()
            .filter(|(_, end)| !end.failure_with.is_empty() && self.state >= FlowState::Failing)
        {
            Some((Reporter::Caller, end)) => [&end.failure_by, &end.failure_with],
            Some((Reporter::Server, end)) => [&end.failure_with, &end.failure_by],
            None => [&self.caller.name, &self.server.name],
        }
    }

    /// Returns the arguments of `certus explain` for [`Row::example`], if both are nodes or workloads of `cluster`.
    pub fn to_explain(&self, cluster: &str) -> Option<[String; 2]> {
        let prefix = format!("spiffe://{cluster}/");
        let [caller, server] = self
            .example()
            .map(|name| (name.starts_with(&prefix) && !name.contains('*')).then(|| label(name, cluster)));
        Some([caller?, server?])
    }

    /// Returns the key that sorts the worst row first, and strangers last.
    pub fn rank(&self) -> impl Ord + use<> {
        (is_stranger(&self.flow.caller), std::cmp::Reverse((self.judged.needs_attention, self.state)))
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

    /// Returns the names of the server's listeners, or else of the caller's peer entries; while the route fails, those
    /// of the end that says so.
    pub fn names(&self) -> String {
        let failed = self.failed_end().filter(|_| self.judged.needs_attention).map(|(_, end)| end);
        failed
            .or(self.flow.by_server.as_ref())
            .or(self.flow.by_caller.as_ref())
            .map(|end| end.names.join(", "))
            .unwrap_or_default()
    }
}

/// Says how many nodes report, and whose reports are missing.
pub fn coverage(list: &v1::FlowList) -> String {
    let mut text = format!("from the reports of {}, at most 10 s behind", count(list.reporting, "node"));
    if list.silent > 0 {
        text +=
            &format!("; none from {} (`report_connections: false`)", count(list.silent, "connected node"));
    }
    if !list.managers_missing.is_empty() {
        let managers: Vec<String> = list.managers_missing.iter().map(|manager| short_node(manager)).collect();
        text += &format!("; none from the nodes at manager {} (unreachable)", managers.join(", "));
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
            ("ip-10-0-3-7.ec2.internal", "ip-10-0-3-7.ec2.internal"),
            ("auth-https", "auth-https"),
            ("auth-grpc2", "auth-grpc*"),
            ("auth-https.example.com", "auth-https.example.com"),
            ("shop-api-7d9f8c6b5-x2x4z", "shop-api-*"),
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
        assert_eq!(service_of("10.0.0.0/24"), STRANGERS);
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
