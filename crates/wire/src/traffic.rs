//! A node's report of its connections: its limits, and the conditions of `allow` in it.
//!
//! The node applies the limits so that its report fits into a request. A manager applies them again, because a node
//! may lie.

use certus_pki::defaults::REPORT_ROWS_MAX;
use certus_pki::{Allow, Serial};
use prost::Message;

use crate::status::{bound_explanation, bound_text};
use crate::v1;

/// The largest report. A request has 64 KiB.
pub const REPORT_BYTES_MAX: usize = 48 << 10;
/// The most error codes of one link.
pub const CODES_MAX: usize = 4;
/// The peer of the link that has the sums of those without a place in a report.
pub const OTHERS: &str = "others";
/// The peer of the links whose callers were accepted without any proof.
pub const UNKNOWN_CALLER: &str = "an unknown caller";
/// The transport of the listeners that stand for SSH accounts.
pub const SSH: &str = "ssh";
/// The beginning of their names. The account follows.
pub const SSH_ACCOUNT: &str = "ssh:";
/// The most certificates of one link: callers without an identity can share a link.
const CERTS_MAX: usize = 8;
/// The most groups of kept connections that a node names.
const KEPT_MAX: usize = 8;
/// The most groups with an expired certificate. The node cannot tell which of them matter.
const EXPIRED_MAX: usize = 64;

/// Returns the part of a serial by which reports name a certificate.
pub fn serial_end(serial: &Serial) -> u64 {
    serial.as_bytes().last_chunk().copied().map_or(0, u64::from_be_bytes)
}

/// Makes a report printable and about `bytes_max` long at most. The last links become one of sums for each side.
pub fn bound(traffic: &mut v1::Traffic, bytes_max: usize) {
    let mut room = bytes_max / 2;
    let count = traffic.endpoints.len();
    traffic.endpoints.truncate(REPORT_ROWS_MAX);
    traffic.endpoints.retain_mut(|endpoint| {
        let texts = [&mut endpoint.name, &mut endpoint.transport, &mut endpoint.address, &mut endpoint.peer];
        texts.into_iter().for_each(bound_text);
        endpoint
            .settings
            .iter_mut()
            .flat_map(|one| [&mut one.path, &mut one.server_name, &mut one.service])
            .for_each(bound_text);
        endpoint.settings.iter_mut().flat_map(|one| &mut one.down).for_each(bound_explanation);
        // A shortened condition would give wrong answers, so it is left out.
        if endpoint.encoded_len() > room / 2 {
            endpoint.allow = None;
        }
        take(&mut room, endpoint)
    });
    traffic.incomplete |= traffic.endpoints.len() < count;

    room += bytes_max / 2;
    let mut others =
        [false, true].map(|dialed| v1::Link { dialed, peer: OTHERS.to_owned(), ..Default::default() });
    let mut kept = Vec::new();
    for mut link in std::mem::take(&mut traffic.links) {
        bound_link(&mut link);
        if link.peer != OTHERS && kept.len() < REPORT_ROWS_MAX && take(&mut room, &link) {
            kept.push(link);
        } else {
            add(&mut others[usize::from(link.dialed)], link);
            traffic.incomplete = true;
        }
    }
    kept.extend(
        others.into_iter().filter(|sums| sums.live > 0 || sums.accepted > 0 || !sums.failures.is_empty()),
    );
    traffic.links = kept;
}

/// Returns the service whose rules an endpoint follows, if it stands for SSH accounts.
pub fn ssh_service_of(endpoint: &v1::Endpoint) -> Option<&str> {
    certus_pki::AccessTarget::service_of_accounts(&endpoint.settings.as_ref()?.service)
}

/// The period of a sum in the access log.
pub const HOUR_SECS: i64 = 3_600;

/// Returns the start of the hour of a time.
pub fn hour_of(secs: i64) -> i64 {
    secs.saturating_sub(secs.rem_euclid(HOUR_SECS))
}

/// Makes the texts of a sum short and printable.
pub fn bound_sum(sum: &mut v1::CallSum) {
    [&mut sum.service, &mut sum.listener, &mut sum.caller, &mut sum.member_of]
        .into_iter()
        .for_each(bound_text);
}

/// Makes a node's report of its gaps short and printable, and removes what only a manager may set.
pub fn bound_gaps(gaps: &mut v1::Gaps) {
    gaps.node = String::new();
    gaps.lists_fail = false;
    for (groups, max) in [(&mut gaps.first_kept, KEPT_MAX), (&mut gaps.expired, EXPIRED_MAX)] {
        groups.truncate(max);
        groups.shrink_to_fit();
    }
    for kept in gaps.first_kept.iter_mut().chain(&mut gaps.expired) {
        [&mut kept.name, &mut kept.peer, &mut kept.setting].into_iter().for_each(bound_text);
        kept.cert.take_if(|cert| crate::cert_id(Some(cert)).is_err());
    }
    let faults = [&mut gaps.unsaved_trust, &mut gaps.unsaved_certificate, &mut gaps.refused_reload];
    faults.into_iter().flatten().for_each(bound_explanation);
}

fn take(room: &mut usize, message: &impl Message) -> bool {
    room.checked_sub(message.encoded_len()).map(|left| *room = left).is_some()
}

fn bound_link(link: &mut v1::Link) {
    bound_text(&mut link.name);
    bound_text(&mut link.peer);
    bound_text(&mut link.kept_by);
    link.certs.truncate(CERTS_MAX);
    link.failures.truncate(CODES_MAX);
    for failure in &mut link.failures {
        bound_text(&mut failure.address);
        failure.why.iter_mut().for_each(bound_explanation);
    }
}

/// Adds `link` to `sums`, which keeps one failure: the newest, with the number of all.
pub fn add(sums: &mut v1::Link, link: v1::Link) {
    sums.live = sums.live.saturating_add(link.live);
    sums.kept = sums.kept.saturating_add(link.kept);
    if link.kept > 0 {
        sums.kept_by = link.kept_by;
    }
    sums.accepted = sums.accepted.saturating_add(link.accepted);
    sums.last_at = sums.last_at.max(link.last_at);
    sums.failures.extend(link.failures);
    let count = failures(sums);
    let newest = sums.failures.drain(..).max_by_key(|failure| failure.last_at);
    sums.failures.extend(newest.map(|newest| v1::Failure { count, ..newest }));
}

/// Returns the number of a link's failures.
pub fn failures(link: &v1::Link) -> u64 {
    link.failures.iter().fold(0, |sum, failure| sum.saturating_add(failure.count))
}

/// Converts a condition of `allow`.
pub fn condition_to_wire(allow: &Allow) -> v1::Condition {
    let (text, parts) = match allow {
        Allow::Any(parts) => ("any", &parts[..]),
        Allow::All(parts) => ("all", &parts[..]),
        Allow::Not(part) => ("not", std::slice::from_ref(&**part)),
        single => return v1::Condition { text: single.to_string(), ..Default::default() },
    };
    v1::Condition {
        text: text.to_owned(),
        parts: parts.iter().map(condition_to_wire).collect(),
        combines: true,
    }
}

/// Converts a condition back; `None` if it is malformed, or of a kind that this version does not know.
pub fn condition_from_wire(condition: &v1::Condition) -> Option<Allow> {
    if !condition.combines {
        return condition.text.parse().ok();
    }
    let parts: Vec<Allow> = condition.parts.iter().map(condition_from_wire).collect::<Option<_>>()?;
    match (condition.text.as_str(), &parts[..]) {
        ("any", _) => Some(Allow::Any(parts)),
        ("all", _) => Some(Allow::All(parts)),
        ("not", [part]) => Some(Allow::Not(Box::new(part.clone()))),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn i6_a_report_of_any_size_fits_into_a_request_and_keeps_its_sums() {
        let long = "\u{202e}x".repeat(2_000);
        let facts = vec![v1::Fact { label: long.clone(), value: long.clone() }; 9];
        let why =
            Some(v1::Explanation { code: 1108, message: long.clone(), facts, hint: Some(long.clone()) });
        let failures = vec![v1::Failure { why, count: 1, last_at: 1, address: long.clone() }; CODES_MAX];
        let link = |dialed| v1::Link {
            dialed,
            peer: long.clone(),
            live: 1,
            failures: failures.clone(),
            ..Default::default()
        };
        let endpoint = v1::Endpoint { required_sans: vec![long.clone()], ..Default::default() };
        let links = (0..60).map(|number| link(number % 2 == 0)).collect();
        let mut traffic = v1::Traffic { links, endpoints: vec![endpoint; 300], ..Default::default() };
        bound(&mut traffic, REPORT_BYTES_MAX);
        assert!(traffic.incomplete && traffic.encoded_len() < certus_pki::defaults::REQUEST_BYTES_MAX - 1024);
        assert_eq!(traffic.links.iter().map(|link| link.live).sum::<u32>(), 60);
        assert_eq!(traffic.links.iter().map(super::failures).sum::<u64>(), 60 * CODES_MAX as u64);
        assert!(!traffic.links[0].peer.contains('\u{202e}'));
    }

    #[test]
    fn conditions_survive_a_round_trip() {
        let singles =
            ["any", "plaintext", "spiffe://prod/*", "spiffe://prod/workload/shop", "ip:10.0.0.0/8", "jwt:a*"];
        let singles: Vec<Allow> = singles.iter().map(|text| text.parse().unwrap()).collect();
        let allow = Allow::All(vec![Allow::Any(singles), Allow::Not(Box::new(Allow::Any(Vec::new())))]);
        assert_eq!(condition_from_wire(&condition_to_wire(&allow)), Some(allow));
    }
}
