//! Warnings about a valid configuration that may not do what its author expects.

use certus_node::{E2e, ListenerSpec, Mtls, TlsSpec};
use certus_pki::{Allow, UnixTime};

use super::Config;

/// Returns one sentence for each warning.
pub(crate) fn warnings(config: &Config, now: UnixTime) -> Vec<String> {
    let mut warnings = Vec::new();
    let has_task = config.watch_ct.is_some() || config.publish.is_some();
    if config.listeners.is_empty() && config.peers.is_empty() && !has_task {
        warnings.push("the configuration has no listener and no peer: the node does nothing".to_owned());
    }
    for listener in &config.listeners {
        listener_warnings(listener, now, &mut warnings);
    }
    for peer in config.peers.iter().filter(|peer| !peer.plaintext) {
        tls_warnings(&format!("peer {}", peer.name), false, &peer.tls, now, &mut warnings);
        if let Some(listen) = peer.listen.as_deref().filter(|listen| !is_loopback(listen)) {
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
    if listener.allow.is_nobody() {
        warnings.push(format!("listener {name} has no `allow`: it refuses all callers"));
    }
    if listener.e2e == E2e::Never && listener.allow.is_anyone() {
        warnings.push(format!("listener {name} is open to everybody: e2e: never with allow: any"));
    }
    if listener.plaintext && !is_loopback(&listener.address) {
        warnings
            .push(format!("listener {name} accepts plaintext from other machines, on {}", listener.address));
    }
    let has_no_certificates = listener.plaintext || listener.tls.mtls == Mtls::Off;
    if has_no_certificates && !listener.allow.is_nobody() && needs_certificate(&listener.allow) {
        let key = if listener.plaintext { "plaintext: true" } else { "mtls: false" };
        warnings.push(format!(
            "listener {name} refuses all callers: `allow` needs certificates, and with {key} callers show none"
        ));
    }
    if !listener.plaintext {
        if matches!(listener.tls.mtls, Mtls::Permissive { .. }) && !listener.allow.mentions_plaintext() {
            warnings.push(format!("listener {name} is permissive, but its `allow` has no plaintext"));
        }
        tls_warnings(&format!("listener {name}"), true, &listener.tls, now, warnings);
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

/// Whether only callers with a certificate can meet the conditions.
fn needs_certificate(allow: &Allow) -> bool {
    match allow {
        Allow::Id(_) | Allow::Name(_) | Allow::Key(_) => true,
        Allow::Any(conditions) => conditions.iter().all(needs_certificate),
        Allow::All(conditions) => conditions.iter().any(needs_certificate),
        _ => false,
    }
}

fn is_loopback(address: &str) -> bool {
    match address.parse::<std::net::SocketAddr>() {
        Ok(address) => address.ip().is_loopback(),
        Err(_) => address.rsplit_once(':').is_some_and(|(host, _)| host == "localhost"),
    }
}
