//! One node in sentences: its state, its lifetime and where that comes from, and what it reports.

use certus_pki::{Diagnostic, Lifetime, TokenId, UnixTime};
use certus_wire::status::explanation_from_wire;
use certus_wire::traffic::{SSH, condition_from_wire, ssh_service_of};
use certus_wire::v1;

use super::blocks::target_arguments;
use super::flows::label;
use super::format::{self, at, short_node};
use super::gaps;
use super::node_state::{NodeState, refusal};

/// Returns the next step for a node whose certificate a restore has lost.
pub fn unrecorded_hint(node: &str) -> String {
    format!(
        "`certus cert list --unknown` shows it. Record it with `certus approve --restored {}`, or revoke it by its serial",
        short_node(node)
    )
}

/// Returns the public id of the token that a node joined with.
pub fn token_of(detail: &v1::NodeDetail) -> Option<TokenId> {
    <[u8; 6]>::try_from(&detail.admitted_by[..]).ok().map(TokenId::from_bytes)
}

/// Says which rule has admitted a node, and for which subject.
pub fn admission_text(admission: &v1::Admission) -> String {
    let rule = if admission.rule.is_empty() {
        "the option --service-account".to_owned()
    } else {
        format!("rule {}", admission.rule)
    };
    let state = if admission.may_renew { "" } else { " (removed or suspended: it gives no new certificate)" };
    format!("{rule}{state}; JWT subject {}, issuer {}", admission.subject, admission.issuer)
}

/// Says what the state of a node means.
pub fn state_text(detail: &v1::NodeDetail, now: UnixTime) -> String {
    let unrecorded =
        "; it uses another certificate, which a restore has lost and which other nodes still accept";
    recorded_text(detail, now) + if detail.has_unrecorded_cert { unrecorded } else { "" }
}

fn recorded_text(detail: &v1::NodeDetail, now: UnixTime) -> String {
    let node = detail.node.clone().unwrap_or_default();
    let cert = node.newest.clone().unwrap_or_default();
    let ago = |secs: i64| at(secs).relative_to(now);
    match NodeState::of(&node, now) {
        NodeState::Away if node.is_silent => {
            "its certificate is valid, but this manager does not answer".to_owned()
        }
        NodeState::ConnectionKept => "it keeps a connection with a revoked peer open".to_owned(),
        NodeState::CannotStore => "it cannot store a change, and would forget it at a restart".to_owned(),
        NodeState::ReloadRefused => {
            "it has refused its last reload, so its file differs from the configuration in force".to_owned()
        }
        NodeState::ProgramFails => {
            let names = Vec::from_iter(node.program_failures.iter().map(|failure| failure.name.clone()));
            format!("its own certificate is valid, but an application fails: {}", format::named(&names))
        }
        NodeState::Ok if node.connected_since.is_some() => {
            "its certificate is valid, and it is connected to a manager".to_owned()
        }
        NodeState::Ok => "its certificate is valid".to_owned(),
        NodeState::Away => {
            let since =
                detail.departed_at.map(|left| format!(" (it left {})", ago(left))).unwrap_or_default();
            format!("its certificate is valid, but it is connected to no manager{since}")
        }
        NodeState::Overdue => format!(
            "its renewal was due {}; its certificate expires {}",
            ago(cert.renew_by),
            ago(cert.not_after)
        ),
        NodeState::Expired => format!("its certificate expired {}", ago(cert.not_after)),
        NodeState::Untrusted => "the intermediate CA of its certificate is no longer trusted".to_owned(),
        NodeState::CertificateRevoked => {
            format!(
                "its certificate was revoked {} ({})",
                ago(cert.revoked_at.unwrap_or_default()),
                format::reason(cert.reason)
            )
        }
        NodeState::Revoked => format!(
            "it was revoked {} ({})",
            ago(detail.revoked_at.unwrap_or_default()),
            format::reason(detail.reason)
        ),
        NodeState::InUseTwice => {
            format!(
                "two machines use its identity: {}",
                node.copied.unwrap_or_default().addresses.join(" and ")
            )
        }
        NodeState::Refused => {
            format!("the managers refuse it {}", refusal(&node.refused.unwrap_or_default(), now))
        }
        NodeState::LaterGeneration => {
            "it knows a later generation of the cluster than the managers".to_owned()
        }
    }
}

/// Says how long the node's certificates live, which setting decides that, and how to change it.
pub fn lifetime_text(detail: &v1::NodeDetail) -> String {
    let node = detail.node.clone().unwrap_or_default();
    let cert = node.newest.unwrap_or_default();
    let current = Lifetime::from_secs(u32::try_from(cert.not_after - cert.issued_at).unwrap_or_default());
    let next = Lifetime::from_secs(detail.lifetime_secs);
    if detail.admission.as_ref().is_some_and(|admission| !admission.may_renew) {
        return format!("{current}; it can no longer renew, because its join rule was removed or suspended");
    }
    let source = match token_of(detail).filter(|_| detail.lifetime_by_token) {
        _ if detail.admission.is_some() => {
            "its join rule (`certus admit list`); each renewal needs a fresh JWT".to_owned()
        }
        Some(token) => {
            format!("the settings of its join token (`certus token set {token} --leaf-lifetime TIME`)")
        }
        None if format::role(&node.identity) == "client" => {
            "the cluster's setting for operators (`certus cluster set --operator-lifetime TIME`)".to_owned()
        }
        None => "the cluster's setting (`certus cluster set --leaf-lifetime TIME`)".to_owned(),
    };
    /// A certificate is recorded a moment after it was planned.
    const SAME_WITHIN_SECS: u32 = 5;
    match current.secs().abs_diff(next.secs()) <= SAME_WITHIN_SECS {
        true => format!("{next}, from {source}"),
        false => {
            format!("{next} from its next renewal on, from {source}; its current certificate has {current}")
        }
    }
}

/// Returns what an operator should do about a node, if anything.
pub fn next_step(detail: &v1::NodeDetail, now: UnixTime) -> Option<String> {
    let node = detail.node.as_ref()?;
    match NodeState::of(node, now) {
        _ if detail.has_unrecorded_cert => Some(unrecorded_hint(&node.identity)),
        _ if detail.admission.is_some() && !detail.blocks.is_empty() => {
            let end = |block: &v1::Block| format!("`certus block remove {}`", target_arguments(block.target.as_ref()));
            Some(format!("to let it join again through its rule: {}", detail.blocks.iter().map(end).collect::<Vec<_>>().join(" and ")))
        }
        NodeState::Revoked | NodeState::CertificateRevoked if detail.admission.is_some() => {
            let (role, id) = (format::role(&node.identity), short_node(&node.identity));
            Some(format!("unless it is blocked, it can join again through a matching rule. To block it: `certus block add {role}/{id}`"))
        }
        NodeState::Overdue if detail.admission.is_some() && format::role(&node.identity) == "client" => None,
        NodeState::Away | NodeState::Expired if detail.admission.is_some() => {
            Some("nothing. If the node is gone, it is deleted after its certificate expires. Otherwise it joins again with a fresh JWT".to_owned())
        }
        NodeState::Revoked => {
            Some(format!("to enrol it again: {}", NodeState::Refused.advice(&node.identity)?))
        }
        NodeState::ConnectionKept | NodeState::CannotStore | NodeState::ReloadRefused | NodeState::ProgramFails => {
            Some(faults(node).into_iter().find_map(|why| why.hint).unwrap_or_else(|| "check its log".to_owned()))
        }
        state => state.advice(&node.identity),
    }
}

/// Returns the faults that a node reports of itself and of its programs.
pub fn faults(node: &v1::NodeRecord) -> Vec<Diagnostic> {
    let of_gaps = node.gaps.iter().flat_map(|one| {
        [gaps::kept(one), gaps::unsaved_trust(one), gaps::unsaved_certificate(one), gaps::refused_reload(one)]
    });
    of_gaps.flatten().chain(node.program_failures.iter().filter_map(program_fault)).collect()
}

/// Explains the failure of a program or a workload.
pub fn program_fault(failure: &v1::ProgramFailure) -> Option<Diagnostic> {
    let why = explanation_from_wire(failure.why.clone()?)?;
    let message = format!("{} at {}: {}", failure.name, short_node(&failure.node), why.message);
    Some(Diagnostic { message, ..why })
}

/// Returns what a node has reported, or says why there is no report.
pub fn traffic_of(report: &v1::NodeReport) -> Result<&v1::Traffic, String> {
    let id = short_node(&report.node);
    match &report.traffic {
        Some(traffic) if traffic.off => {
            Err(format!("{id} sends no reports: its configuration has `report_connections: false`"))
        }
        Some(traffic) => Ok(traffic),
        None if format::role(&report.node) != "worker" => {
            Err(format!("{id} is not a worker, and sends no reports"))
        }
        None => Err(format!("no manager has a report from {id}: the node or its manager is unreachable")),
    }
}

/// Formats a listener or a peer entry on one line.
pub fn endpoint_text(endpoint: &v1::Endpoint, cluster: &str) -> String {
    let v1::Endpoint { name, transport, address, .. } = endpoint;
    match endpoint.dialed {
        true => format!("{name} ({transport}) dials {} at {address}", label(&endpoint.peer, cluster)),
        false if name == SSH && transport == SSH => {
            format!(
                "{name} follows the cluster's rules for service:{}",
                ssh_service_of(endpoint).unwrap_or_default()
            )
        }
        false if transport == SSH => format!("{name} allows {}", allow_text(endpoint)),
        false => format!("{name} ({transport}) at {address} allows {}", allow_text(endpoint)),
    }
}

/// Formats the callers that a listener accepts.
pub fn allow_text(listener: &v1::Endpoint) -> String {
    let allow = listener.allow.as_ref().and_then(condition_from_wire);
    allow.map_or_else(|| "more than a report can list".to_owned(), |allow| allow.to_string())
}

/// Returns the failures in a report with their links, the newest first.
pub fn failures(traffic: &v1::Traffic) -> Vec<(&v1::Link, &v1::Failure, Diagnostic)> {
    let all = traffic.links.iter().flat_map(|link| link.failures.iter().map(move |failure| (link, failure)));
    let all =
        all.filter_map(|(link, failure)| Some((link, failure, explanation_from_wire(failure.why.clone()?)?)));
    let mut all: Vec<_> = all.collect();
    all.sort_by_key(|(_, failure, _)| std::cmp::Reverse(failure.last_at));
    all
}

/// Formats the other party of a link: `to db-1`, or `from web-2`.
pub fn party_text(link: &v1::Link, cluster: &str) -> String {
    format!("{} {}", if link.dialed { "to" } else { "from" }, label(&link.peer, cluster))
}
