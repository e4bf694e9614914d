//! Describes which callers a listener admits, and finds `allow` conditions that no caller can meet.

use certus_node::{E2e, ListenerSpec, Mtls};
use certus_pki::Allow;

/// Returns a phrase for each group of callers that the listener admits.
pub fn admitted(listener: &ListenerSpec) -> Vec<String> {
    if let Some(service) = listener.service.as_ref().filter(|_| listener.follows_rules) {
        return vec![format!("the callers in `certus access list --to {service}`")];
    }
    let groups = match effective(listener) {
        Allow::Any(conditions) => conditions,
        condition => vec![condition],
    };
    groups
        .iter()
        .filter(|condition| can_match(condition, listener))
        .map(|condition| describe(condition, listener))
        .collect()
}

/// Returns the outermost conditions that no caller of the listener can meet.
pub(super) fn unmatchable<'a>(allow: &'a Allow, listener: &ListenerSpec) -> Vec<&'a Allow> {
    match allow {
        Allow::Any(conditions) | Allow::All(conditions) => {
            conditions.iter().flat_map(|condition| unmatchable(condition, listener)).collect()
        }
        condition => Vec::from_iter((!can_match(condition, listener)).then_some(condition)),
    }
}

/// Returns the conditions that the listener applies.
pub(super) fn effective(listener: &ListenerSpec) -> Allow {
    if listener.bearer.is_some() { listener.allow.requiring_tokens() } else { listener.allow.clone() }
}

pub(super) fn asks_for_certificates(listener: &ListenerSpec) -> bool {
    !listener.plaintext && listener.tls.mtls != Mtls::Off
}

fn can_match(allow: &Allow, listener: &ListenerSpec) -> bool {
    match allow {
        Allow::Id(_) | Allow::Name(_) | Allow::CommonName(_) | Allow::Key(_) | Allow::Group(..) => {
            asks_for_certificates(listener)
        }
        Allow::Any(conditions) => conditions.iter().any(|condition| can_match(condition, listener)),
        Allow::All(conditions) => conditions.iter().all(|condition| can_match(condition, listener)),
        Allow::Not(condition) => !excludes_all(condition) && !kinds(condition, listener).is_empty(),
        _ => true,
    }
}

/// Returns true if `not` of this condition is false for every caller of its kind.
pub(super) fn excludes_all(negated: &Allow) -> bool {
    negated.is_anyone()
        || negated.is_nobody()
        || matches!(negated, Allow::Bearer(subject) | Allow::CommonName(subject) if subject == "*")
}

fn describe(allow: &Allow, listener: &ListenerSpec) -> String {
    let joined = |conditions: &[Allow], word: &str| {
        let nested = |condition: &Allow| match condition {
            Allow::Any(inner) | Allow::All(inner) if inner.len() > 1 => {
                format!("({})", describe(condition, listener))
            }
            condition => describe(condition, listener),
        };
        Vec::from_iter(conditions.iter().filter(|condition| can_match(condition, listener)).map(nested))
            .join(word)
    };
    match allow {
        Allow::Anyone if asks_for_certificates(listener) => "callers with any trusted certificate".to_owned(),
        Allow::Anyone if listener.e2e == E2e::Never => "everybody, without authentication".to_owned(),
        Allow::Anyone => "every agent, even one with a newly generated key".to_owned(),
        Allow::Plaintext => "plaintext callers, without authentication".to_owned(),
        Allow::CommonName(name) => format!("callers with a certificate for the common name {name}"),
        Allow::Group(name, _) => format!("the members of the group {name}"),
        Allow::Agent(id) => format!("the agent {id}"),
        Allow::Bearer(subject) if subject == "*" => format!("{}, for any subject", with_token(listener)),
        Allow::Bearer(subject) => format!("{}, for the subject {subject}", with_token(listener)),
        Allow::Any(conditions) => joined(conditions, " or "),
        Allow::All(conditions) => joined(conditions, "; but only if they are also "),
        Allow::Not(condition) => {
            let together = if matches!(&**condition, Allow::All(conditions) if conditions.len() > 1) {
                " together"
            } else {
                ""
            };
            format!("{}, except {condition}{together}", kinds(condition, listener).join(" or "))
        }
        condition => format!("callers with a certificate for {condition}"),
    }
}

/// Returns the kinds of the listener's callers that `not` of this condition can match.
fn kinds(negated: &Allow, listener: &ListenerSpec) -> Vec<String> {
    let with_certificate =
        |which: &str| asks_for_certificates(listener).then(|| format!("callers with {which}"));
    let mut kinds = Vec::new();
    for condition in negated.conditions() {
        let kind = match condition {
            Allow::Id(pattern) if pattern.role.is_none() && pattern.id.is_none() => {
                with_certificate("a SPIFFE ID")
            }
            Allow::Id(pattern) => {
                with_certificate(&format!("an identity of the cluster {}", pattern.cluster))
            }
            Allow::Name(pattern) if pattern.kind() == "uri" => with_certificate("a URI in their certificate"),
            Allow::Name(_) | Allow::Key(_) | Allow::Plaintext => with_certificate("any trusted certificate"),
            Allow::Service(..) => with_certificate("a worker's identity"),
            Allow::Group(..) => with_certificate("a client's identity"),
            Allow::CommonName(_) => with_certificate("a common name in their certificate"),
            Allow::Agent(_) if listener.bearer.is_some() => {
                Some(format!("{} and an end-to-end session", with_token(listener)))
            }
            Allow::Agent(_) => with_certificate("any trusted certificate and an end-to-end session"),
            Allow::Bearer(_) => Some(with_token(listener)),
            _ => None,
        };
        kinds.extend(kind.filter(|kind| !kinds.contains(kind)));
    }
    kinds
}

fn with_token(listener: &ListenerSpec) -> String {
    let of =
        listener.bearer.as_ref().map(|bearer| format!(" from {} for {}", bearer.issuer, bearer.audience));
    format!("callers with a JWT{}", of.unwrap_or_default())
}
