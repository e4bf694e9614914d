//! Formats certificates, nodes and times, as text and as data.

use certus_pki::{Diagnostic, Reason, Serial, Sha256, SpiffeId, UnixTime};
use certus_wire::v1;
use serde::Serialize;

use super::judgement;
pub use super::judgement::State;

/// Returns the current time.
pub fn now() -> UnixTime {
    certus_runtime::clock::system_clock()()
}

/// Converts seconds of the protocol to a time.
pub const fn at(secs: i64) -> UnixTime {
    UnixTime::from_secs(secs)
}

/// Formats a time for JSON (RFC 3339).
pub fn rfc3339(secs: i64) -> String {
    at(secs).to_string()
}

/// Formats a time of today as `09:12`, others with the date: `2026-11-20 09:12`.
pub fn clock_time(when: UnixTime, now: UnixTime) -> String {
    let text = when.to_string();
    let (date, time) = text.split_once('T').unwrap_or((&text, ""));
    let time: String = time.chars().take(5).collect();
    if date == now.date() { time } else { format!("{date} {time}") }
}

/// Returns the groups among the SANs of a client.
pub fn groups(sans: &[String]) -> Vec<String> {
    sans.iter()
        .filter_map(|name| certus_pki::GroupName::of_dns(name))
        .map(|group| group.to_string())
        .collect()
}

/// Returns the groups of a node: none, unless it is a client.
pub fn groups_of(node: &v1::NodeRecord) -> Vec<String> {
    if role(&node.identity) == "client" { groups(&node.sans) } else { Vec::new() }
}

/// Formats when a certificate expires: the date, and the time if that is less than two days away.
pub fn expiry(end: UnixTime, now: UnixTime) -> String {
    const NEAR_SECS: u64 = 2 * 86_400;
    if end.secs_since(now).unsigned_abs() < NEAR_SECS { clock_time(end, now) } else { end.date() }
}

/// Formats a duration: `41 ms`, `0.3 s`.
pub fn duration(micros: u64) -> String {
    match micros {
        0..10_000 => format!("{:.1} ms", micros as f64 / 1000.0),
        10_000..1_000_000 => format!("{} ms", micros / 1000),
        _ => format!("{:.1} s", micros as f64 / 1_000_000.0),
    }
}

/// Formats a number with separators: `4,212`.
pub fn thousands(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// The most names in a sentence.
const NAMED_MAX: usize = 5;

/// Names the first few subjects, and counts the others.
pub fn named(subjects: &[String]) -> String {
    match subjects.split_at_checked(NAMED_MAX) {
        Some((first, more)) if !more.is_empty() => format!("{} and {} more", first.join(", "), more.len()),
        _ => subjects.join(", "),
    }
}

/// Formats a number with its noun: `1 node`, `2 nodes`.
pub fn count(number: u64, one: &str) -> String {
    let s = if number == 1 { "" } else { "s" };
    format!("{} {one}{s}", thousands(number))
}

/// Returns the id of a node without cluster and role: `web-1`.
pub fn short_node(node: &str) -> String {
    node.parse::<SpiffeId>().map_or_else(|_| node.to_owned(), |identity| identity.id.to_string())
}

/// Returns the role of a node, or nothing if the text is not an identity.
pub fn role(node: &str) -> String {
    node.parse::<SpiffeId>().map_or_else(|_| String::new(), |identity| identity.role.to_string())
}

/// Returns the serial of a certificate in a reply.
pub fn serial(cert: &v1::Cert) -> Option<Serial> {
    Serial::from_be_bytes(&cert.id.as_ref()?.serial)
}

/// Formats a hash in its short form.
pub fn short_hash(bytes: &[u8]) -> String {
    full_hash(bytes).map_or_else(String::new, |hash| hash.short())
}

/// Converts a hash of a reply.
pub fn full_hash(bytes: &[u8]) -> Option<Sha256> {
    <[u8; 32]>::try_from(bytes).ok().map(Sha256::from_bytes)
}

/// A diagnostic as data.
#[derive(Serialize)]
pub struct DiagnosticData {
    code: String,
    message: String,
    facts: serde_json::Map<String, serde_json::Value>,
    hint: Option<String>,
}

impl From<&Diagnostic> for DiagnosticData {
    fn from(diagnostic: &Diagnostic) -> DiagnosticData {
        DiagnosticData {
            code: diagnostic.code.to_string(),
            message: diagnostic.message.clone(),
            facts: diagnostic
                .facts
                .iter()
                .map(|(label, value)| (label.clone(), value.clone().into()))
                .collect(),
            hint: diagnostic.hint.clone(),
        }
    }
}

/// Returns the facts in the record of a certificate.
pub fn facts_of(cert: &v1::Cert) -> judgement::Certificate {
    judgement::Certificate {
        not_after: at(cert.not_after),
        renew_by: at(cert.renew_by),
        is_revoked: cert.revoked_at.is_some(),
        is_replaced: !cert.newest,
        is_untrusted: cert.untrusted,
        is_failing: cert.fault.is_some(),
    }
}

impl State {
    /// Returns the state of `cert` at `now`.
    pub fn of(cert: &v1::Cert, now: UnixTime) -> State {
        facts_of(cert).state(now)
    }

    /// Returns the word of the JSON output.
    pub const fn as_str(self) -> &'static str {
        match self {
            State::Ok => "ok",
            State::Overdue => "overdue",
            State::Failing => "failing",
            State::Replaced => "replaced",
            State::Untrusted => "untrusted",
            State::Revoked => "revoked",
            State::Expired => "expired",
        }
    }

    /// Formats the state, with reason and time.
    pub fn text(self, cert: &v1::Cert, now: UnixTime) -> String {
        match self {
            State::Ok => "ok".to_owned(),
            State::Overdue if cert.how == MANUAL => "expires soon: issue it again".to_owned(),
            State::Overdue => "not renewed in time: check the node's log".to_owned(),
            State::Replaced => "replaced".to_owned(),
            State::Failing => format!("failing: {}", cert.fault.as_ref().map_or("", |why| &why.message)),
            State::Untrusted => {
                "must be renewed: the intermediate CA or root in its chain is no longer trusted".to_owned()
            }
            State::Expired if cert.newest && cert.how != MANUAL => {
                "expired without a renewal: check the node's log".to_owned()
            }
            State::Expired => "expired".to_owned(),
            State::Revoked => {
                let since = at(cert.revoked_at.unwrap_or_default()).relative_to(now);
                format!("revoked {since}, {}", reason(cert.reason))
            }
        }
    }
}

/// Formats a revocation reason.
pub fn reason(number: u32) -> String {
    let known = u8::try_from(number).ok().and_then(Reason::from_number);
    known.map_or_else(|| format!("reason {number}"), |reason| reason.to_string())
}

/// An issued certificate as data.
#[derive(Serialize)]
pub struct IssuedData {
    /// The node's identity. Empty for the account of a service.
    node: String,
    role: String,
    /// The names of a service.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    names: Vec<String>,
    /// The ACME account of a service.
    #[serde(skip_serializing_if = "Option::is_none")]
    account: Option<String>,
    /// The Kubernetes pod that holds the certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pod: Option<String>,
    /// The worker that keeps the certificate for a program or a workload.
    #[serde(skip_serializing_if = "Option::is_none")]
    worker: Option<String>,
    /// The directory of that program's files.
    #[serde(skip_serializing_if = "Option::is_none")]
    program: Option<String>,
    /// The operator who requested a certificate that is renewed by hand.
    #[serde(skip_serializing_if = "Option::is_none")]
    operator: Option<String>,
    serial: String,
    issuer_key_hash: Option<String>,
    issued_at: String,
    expires_at: String,
    renew_by: String,
    key_hash: Option<String>,
    how: String,
    newest: bool,
    state: State,
    revoked_at: Option<String>,
    reason: Option<String>,
}

impl IssuedData {
    /// Converts the manager's record.
    pub fn of(cert: &v1::Cert, now: UnixTime) -> IssuedData {
        let hash = |bytes: &[u8]| full_hash(bytes).map(|hash| hash.to_string());
        IssuedData {
            node: cert.node.clone(),
            role: role(&cert.node),
            names: Vec::new(),
            account: None,
            pod: None,
            worker: None,
            program: None,
            operator: None,
            serial: serial(cert).map(|serial| serial.to_string()).unwrap_or_default(),
            issuer_key_hash: cert.id.as_ref().and_then(|id| hash(&id.issuer)),
            issued_at: rfc3339(cert.issued_at),
            expires_at: rfc3339(cert.not_after),
            renew_by: rfc3339(cert.renew_by),
            key_hash: hash(&cert.key_hash),
            how: cert.how.clone(),
            newest: cert.newest,
            state: State::of(cert, now),
            revoked_at: cert.revoked_at.map(rfc3339),
            reason: cert.revoked_at.map(|_| reason(cert.reason)),
        }
    }

    /// Converts the manager's record of a certificate for a service.
    pub fn of_service(cert: &v1::ServiceCert, now: UnixTime) -> IssuedData {
        let given = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
        IssuedData {
            role: "service".to_owned(),
            names: if cert.names.is_empty() { vec![service_name(cert)] } else { cert.names.clone() },
            account: given(&cert.account),
            pod: given(&cert.pod),
            worker: given(&cert.worker),
            program: given(&cert.program),
            operator: given(&cert.operator),
            ..IssuedData::of(&of_service(cert), now)
        }
    }
}

/// The value of `how` for a certificate that a person renews.
pub const MANUAL: &str = "manual";

/// Returns the first name of a service's certificate, or else its workload or common name.
pub fn service_name(cert: &v1::ServiceCert) -> String {
    cert.names.first().unwrap_or(&cert.own_name).clone()
}

/// Formats who has a service's certificate.
pub fn service_holder(cert: &v1::ServiceCert) -> String {
    match cert {
        _ if !cert.account.is_empty() => format!("account {}", cert.account),
        _ if !cert.pod.is_empty() => format!("pod {}", cert.pod),
        _ if !cert.program.is_empty() => format!("{} on {}", cert.program, short_node(&cert.worker)),
        _ if !cert.worker.is_empty() => format!("on {}", short_node(&cert.worker)),
        _ if !cert.operator.is_empty() => format!("requested by {}", short_node(&cert.operator)),
        _ => format!("port of {}", short_node(&cert.manager)),
    }
}

/// Converts a service's certificate to the record of a certificate without a node.
pub fn of_service(cert: &v1::ServiceCert) -> v1::Cert {
    v1::Cert {
        id: cert.id.clone(),
        node: cert.manager.clone(),
        issued_at: cert.issued_at,
        not_after: cert.not_after,
        renew_by: cert.renew_by,
        key_hash: cert.key_hash.clone(),
        how: match cert {
            _ if !cert.pod.is_empty() => "kubelet",
            _ if !cert.worker.is_empty() => "worker",
            _ if !cert.operator.is_empty() => MANUAL,
            _ => "acme",
        }
        .to_owned(),
        newest: !cert.replaced,
        revoked_at: cert.revoked_at,
        reason: cert.reason,
        der: cert.der.clone(),
        untrusted: cert.untrusted,
        fault: cert.fault.clone(),
    }
}

/// Converts a certificate of the adopted CA likewise. Nobody renews it.
pub fn of_adopted(cert: &v1::AdoptedCert) -> v1::Cert {
    let v1::AdoptedCert { id, issued_at, not_after, revoked_at, reason, untrusted, .. } = cert.clone();
    let renew_by = not_after;
    v1::Cert {
        id,
        issued_at,
        not_after,
        renew_by,
        revoked_at,
        reason,
        untrusted,
        newest: true,
        ..Default::default()
    }
}

/// Formats the condition of an admission rule on one claim.
pub fn claim(claim: &certus_wire::v1::Claim) -> String {
    claim
        .alternatives
        .iter()
        .fold(format!("{}={}", claim.name, claim.value), |text, value| text + " or " + value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_of_today_have_no_date() {
        let now = at(1_800_000_000);
        assert_eq!(clock_time(at(1_800_000_000 - 3600), now), "07:00");
        assert_eq!(clock_time(at(1_800_000_000 - 86_400), now), "2027-01-14 08:00");
        assert_eq!([duration(900), duration(41_000), duration(1_340_000)], ["0.9 ms", "41 ms", "1.3 s"]);
    }

    #[test]
    fn an_expiry_within_two_days_has_its_time() {
        let now = at(1_800_000_000);
        let after = |secs: i64| expiry(at(1_800_000_000 + secs), now);
        assert_eq!([after(300), after(86_400)], ["08:05", "2027-01-16 08:00"]);
        assert_eq!(after(2 * 86_400), "2027-01-17");
    }
}
