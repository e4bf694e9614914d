//! Refuses two listeners on one address, and a listener or peer that forwards to itself. Neither can work.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use certus_node::{Backend, ListenerSpec, PeerSpec, Transport};
use certus_pki::Diagnostic;

use crate::keys::RawConfig;
use crate::reader::Reader;

impl Reader<'_> {
    /// Refuses a listen address that another listener or peer uses. The error names the line of the second use.
    pub(crate) fn check_addresses(
        &self,
        raw: &RawConfig,
        listeners: &[ListenerSpec],
        peers: &[PeerSpec],
    ) -> Result<(), Diagnostic> {
        self.check_loops(raw, listeners, peers)?;
        let listeners = raw.listeners.iter().flatten().zip(listeners).map(|(raw, spec)| {
            let is_udp = spec.transport == Transport::Quic;
            (&raw.value.address, spec.address.as_str(), is_udp, format!("listener {}", spec.name))
        });
        let peers = raw.peers.iter().flatten().zip(peers).filter_map(|(raw, spec)| {
            Some((raw.value.listen.as_ref()?, spec.listen.as_deref()?, false, format!("peer {}", spec.name)))
        });
        let mut used: HashMap<(bool, u16, Host), String> = HashMap::new();
        for (raw, address, is_udp, by) in listeners.chain(peers) {
            let Some((host, port)) = split(address) else { continue };
            let of_ip = |ip: IpAddr| {
                let is_v4 = ip.is_ipv4();
                (vec![Host::Ip(ip), Host::All { is_v4 }], vec![Host::Ip(ip), Host::Some { is_v4 }])
            };
            let (conflicts, marks) = match host {
                Host::Ip(ip) => of_ip(ip),
                Host::Name(name) if name == "localhost" => {
                    let (v4, v6) = (of_ip(Ipv4Addr::LOCALHOST.into()), of_ip(Ipv6Addr::LOCALHOST.into()));
                    ([v4.0, v6.0].concat(), [v4.1, v6.1].concat())
                }
                Host::All { is_v4 } => (vec![host.clone(), Host::Some { is_v4 }], vec![host]),
                _ => (vec![host.clone()], vec![host]),
            };
            if let Some(other) = conflicts.into_iter().find_map(|host| used.get(&(is_udp, port, host))) {
                return Err(self
                    .error_at(raw, "two listeners or peers listen on the same address")
                    .compared(format!("{address} free"), format!("{other} is there")));
            }
            for host in marks {
                used.entry((is_udp, port, host)).or_insert_with(|| by.clone());
            }
        }
        Ok(())
    }

    /// Refuses a TCP port whose connections would be sent to the same port. QUIC uses UDP, so it has no loop.
    fn check_loops(
        &self,
        raw: &RawConfig,
        listeners: &[ListenerSpec],
        peers: &[PeerSpec],
    ) -> Result<(), Diagnostic> {
        for (raw, spec) in raw.listeners.iter().flatten().zip(listeners) {
            if let Some(Backend::Tcp(forward)) = &spec.forward
                && spec.transport != Transport::Quic
                && reaches(forward, &spec.address)
            {
                let message = "forward: this is the listener's own address";
                let error = self.error_at_key(raw.value.forward.as_ref(), message);
                return Err(error.hint("give the service and the listener different ports"));
            }
        }
        for (raw, spec) in raw.peers.iter().flatten().zip(peers) {
            if let Some(listen) = &spec.listen
                && spec.transport != Transport::Quic
                && spec.http_proxy.is_none()
                && spec.addresses().any(|address| reaches(address, listen))
            {
                let message = "listen: this is the address that the peer connects to";
                let error = self.error_at_key(raw.value.listen.as_ref(), message);
                return Err(error.hint("choose another local port"));
            }
        }
        Ok(())
    }
}

/// The host part of a listen address.
#[derive(Clone, PartialEq, Eq, Hash)]
enum Host {
    Ip(IpAddr),
    Name(String),
    /// The path of a Unix socket.
    Path(String),
    /// Every address of a family: `0.0.0.0` or `[::]`.
    All {
        is_v4: bool,
    },
    /// A marker that some address of this family is bound, so the wildcard address cannot use the same port.
    Some {
        is_v4: bool,
    },
}

/// Splits HOST:PORT. Returns `None` for port 0, for which the system chooses a free port.
fn split(address: &str) -> Option<(Host, u16)> {
    if let Some(path) = address.strip_prefix("unix:") {
        return Some((Host::Path(path.to_owned()), 0));
    }
    let (host, port) = certus_pki::host_port::split(address).ok().filter(|(_, port)| *port != 0)?;
    let host = match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(ip) if ip.is_unspecified() => Host::All { is_v4: ip.is_ipv4() },
        Ok(ip) => Host::Ip(ip.to_canonical()),
        Err(_) => Host::Name(host.to_ascii_lowercase()),
    };
    Some((host, port))
}

/// Returns whether a connection to `target` arrives at the port that is open on `own`.
fn reaches(target: &str, own: &str) -> bool {
    let Some(((target, port), (own, own_port))) = split(target).zip(split(own)) else { return false };
    let is_localhost = |host: &Host| match host {
        Host::Name(name) => name == "localhost",
        host => *host == Host::Ip(IpAddr::from([127, 0, 0, 1])),
    };
    port == own_port
        && match (&target, &own) {
            (Host::Ip(ip), Host::All { is_v4 }) => ip.is_loopback() && ip.is_ipv4() == *is_v4,
            (Host::Name(_), Host::All { .. }) => is_localhost(&target),
            _ => target == own || is_localhost(&target) && is_localhost(&own),
        }
}
