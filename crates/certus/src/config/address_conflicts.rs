//! Refuses two listeners on one address, with the line of the second. A node could not start with them.

use std::collections::HashMap;
use std::net::IpAddr;

use certus_node::{ListenerSpec, PeerSpec, Transport};
use certus_pki::Diagnostic;

use super::keys::RawConfig;
use super::reader::Reader;

/// A host that is in use, and the listener or peer that uses it.
struct Used<'a> {
    host: &'a str,
    by: String,
}

impl Reader<'_> {
    /// Refuses a listener's address or a peer's local port that another one uses.
    pub(super) fn check_addresses(
        &self,
        raw: &RawConfig,
        listeners: &[ListenerSpec],
        peers: &[PeerSpec],
    ) -> Result<(), Diagnostic> {
        let listeners = raw.listeners.iter().flatten().zip(listeners).map(|(raw, spec)| {
            let is_udp = spec.transport == Transport::Quic;
            (&raw.value.address, spec.address.as_str(), is_udp, format!("listener {}", spec.name))
        });
        let peers = raw.peers.iter().flatten().zip(peers).filter_map(|(raw, spec)| {
            Some((raw.value.listen.as_ref()?, spec.listen.as_deref()?, false, format!("peer {}", spec.name)))
        });
        let mut used: HashMap<(bool, &str), Vec<Used<'_>>> = HashMap::new();
        for (raw, address, is_udp, by) in listeners.chain(peers) {
            // The system chooses a free port for port 0.
            let Some((host, port)) = address.rsplit_once(':').filter(|(_, port)| *port != "0") else {
                continue;
            };
            let same_port = used.entry((is_udp, port)).or_default();
            if let Some(other) = same_port.iter().find(|other| conflict(other.host, host)) {
                return Err(self
                    .error_at(raw, "two listen on the same address")
                    .compared(format!("{address} free"), format!("{} is there", other.by)));
            }
            same_port.push(Used { host, by });
        }
        Ok(())
    }
}

/// Whether a port cannot be opened on both hosts: they are the same, or one means every address.
fn conflict(one: &str, other: &str) -> bool {
    let ip = |host: &str| host.trim_matches(['[', ']']).parse::<IpAddr>();
    match (ip(one), ip(other)) {
        (Ok(one), Ok(other)) => {
            one == other
                || one.is_ipv4() == other.is_ipv4() && (one.is_unspecified() || other.is_unspecified())
        }
        _ => one.eq_ignore_ascii_case(other),
    }
}
