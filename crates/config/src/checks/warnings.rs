//! Warnings about a valid configuration that may not do what its author expects.

use certus_node::{E2e, ListenerSpec, Mtls, TlsSpec};
use certus_pki::{Allow, UnixTime};

use super::admitted::{admitted, asks_for_certificates, effective, excludes_all, unmatchable};
use crate::Config;

/// Returns one sentence for each warning.
pub fn warnings(config: &Config, now: UnixTime) -> Vec<String> {
    let mut warnings = Vec::new();
    let has_task = config.watch_ct.is_some()
        || config.publish.is_some()
        || config.ssh.is_some()
        || !config.workloads.is_empty()
        || !config.certificates.is_empty();
    if config.listeners.is_empty() && config.peers.is_empty() && !has_task {
        warnings.push("the configuration has no listener and no peer: the node does nothing".to_owned());
    }
    for listener in &config.listeners {
        listener_warnings(listener, now, &mut warnings);
    }
    for peer in config.peers.iter().filter(|peer| !peer.plaintext) {
        tls_warnings(&format!("peer {}", peer.name), false, &peer.tls, now, &mut warnings);
        if let Some(listen) =
            peer.listen.as_deref().filter(|listen| peer.socket().is_none() && !is_loopback(listen))
        {
            warnings.push(format!(
                "peer {} listens on {listen}, not on loopback: callers from other machines use this node's identity",
                peer.name
            ));
        }
    }
    warnings
}

fn listener_warnings(listener: &ListenerSpec, now: UnixTime, warnings: &mut Vec<String>) {
    let name = &listener.name;
    if listener.allow.is_nobody() && !listener.follows_rules {
        warnings.push(format!("listener {name} has no `allow`: it refuses all callers"));
    }
    let asks_no_certificate = listener.plaintext || listener.tls.mtls == Mtls::Off;
    if asks_no_certificate
        && listener.e2e == E2e::Never
        && listener.allow.is_anyone()
        && listener.bearer.is_none()
    {
        warnings.push(format!("listener {name} is open to everybody: e2e: never with allow: any"));
    }
    if listener.plaintext && !is_loopback(&listener.address) {
        warnings
            .push(format!("listener {name} accepts plaintext from other machines, on {}", listener.address));
    }
    allow_warnings(listener, warnings);
    if !listener.plaintext {
        if matches!(listener.tls.mtls, Mtls::Permissive { .. }) && !listener.allow.mentions_plaintext() {
            warnings.push(format!("listener {name} is permissive, but its `allow` has no plaintext"));
        }
        tls_warnings(&format!("listener {name}"), true, &listener.tls, now, warnings);
    }
}

/// Warns of conditions that admit fewer callers than they seem to, and says what to write instead.
fn allow_warnings(listener: &ListenerSpec, warnings: &mut Vec<String>) {
    let name = &listener.name;
    let allow = effective(listener);
    if listener.bearer.is_some()
        && listener.forward.is_some()
        && listener.allow.conditions().contains(&&Allow::Anyone)
    {
        warnings.push(format!(
            "listener {name}: with `bearer`, `any` means every valid JWT. Write jwt:* for that, and agent:ID for each \
             agent that needs no JWT"
        ));
    }
    let subject = if admitted(listener).is_empty() { " refuses all callers" } else { "" };
    let key = if listener.plaintext { "plaintext: true" } else { "mtls: false" };
    for condition in unmatchable(&allow, listener) {
        let why = match condition {
            Allow::Not(condition) if excludes_all(condition) => "matches no caller".to_owned(),
            Allow::Not(_) => format!(
                "matches no caller, because with {key} anybody can make a new key. Write agent:ID for each agent that \
                 may call, or set mtls: true"
            ),
            _ => format!("needs a certificate, and with {key} callers show none"),
        };
        warnings.push(format!("listener {name}{subject}: `{condition}` {why}"));
    }
    let excludes_identities = |condition: &Allow| {
        matches!(condition, Allow::Not(negated)
            if negated.conditions().iter().any(|inner| matches!(inner, Allow::Id(_))))
    };
    let is_alone = excludes_identities(&allow)
        || matches!(&allow, Allow::Any(conditions) if conditions.iter().any(excludes_identities))
        || matches!(&allow, Allow::All(conditions)
            if conditions.contains(&Allow::Anyone) && conditions.iter().any(excludes_identities));
    if is_alone && asks_for_certificates(listener) {
        warnings.push(format!(
            "listener {name}: `not` with a SPIFFE ID allows no certificate of another origin, such as one without a \
             SPIFFE ID. Write {{all: [spiffe://CLUSTER/*, not: …]}} to say so, \
             and dns:, uri: or key: for each other caller"
        ));
    }
}

fn tls_warnings(owner: &str, is_listener: bool, tls: &TlsSpec, now: UnixTime, warnings: &mut Vec<String>) {
    if let Some(grace) = tls.allow_expired {
        warnings.push(format!("{owner} accepts certificates up to {grace} after their expiry"));
    }
    match tls.mtls {
        Mtls::Permissive { until } if until <= now && is_listener => {
            warnings
                .push(format!("{owner} is no longer permissive: mtls_until was {}", until.relative_to(now)));
        }
        _ => {}
    }
}

fn is_loopback(address: &str) -> bool {
    match address.parse::<std::net::SocketAddr>() {
        Ok(address) => address.ip().is_loopback(),
        Err(_) => address.rsplit_once(':').is_some_and(|(host, _)| host == "localhost"),
    }
}
