//! A listener or a peer entry in a report, as typed values.

use std::net::{IpAddr, SocketAddr};

use certus_pki::{AcceptPolicy, AgentId, Allow, KeyPolicy, San, ServiceName};
use certus_wire::traffic::condition_from_wire;
use certus_wire::v1;

/// The server that a peer entry accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expects {
    /// The node or the workload with a SPIFFE ID.
    Identity,
    /// Any server whose certificate has a name.
    Name,
    /// Any member of a service.
    Service,
    /// The holder of a key, in an end-to-end session.
    Agent,
}

pub(super) struct Endpoint<'a> {
    pub(super) name: &'a str,
    pub(super) transport: &'a str,
    pub(super) address: &'a str,
    /// For a peer entry: the identity, the address or the key that it expects.
    pub(super) peer: &'a str,
    pub(super) expects: Expects,
    /// `None` if the report has no room for it.
    pub(super) allow: Option<Allow>,
    /// The requirements for the other side's certificate, without `allow`.
    pub(super) policy: AcceptPolicy,
    pub(super) settings: v1::EndpointSettings,
}

impl<'a> Endpoint<'a> {
    pub(super) fn of(reported: &'a v1::Endpoint) -> Endpoint<'a> {
        let v1::Endpoint { name, transport, address, peer, .. } = reported;
        let settings = reported.settings.clone().unwrap_or_default();
        let required = reported.required_sans.iter().filter_map(|name| name.parse().ok()).collect();
        let keys =
            KeyPolicy::from_names(reported.key_types.iter().map(String::as_str)).unwrap_or(KeyPolicy::any());
        let policy = AcceptPolicy::new(Allow::Anyone).requiring(required).with_keys(keys);
        let expects = match peer {
            _ if peer.starts_with("spiffe://") => Expects::Identity,
            _ if peer.starts_with(ServiceName::PREFIX)
                && settings.server_name.ends_with(ServiceName::DOMAIN) =>
            {
                Expects::Service
            }
            _ if peer.parse::<AgentId>().is_ok() => Expects::Agent,
            _ => Expects::Name,
        };
        Endpoint {
            name,
            transport,
            address,
            peer,
            expects,
            allow: reported.allow.as_ref().and_then(condition_from_wire),
            policy: settings.server_name.parse::<San>().into_iter().fold(policy, AcceptPolicy::named),
            settings,
        }
    }

    /// Returns true if this peer entry calls the service of which `listener` is a replica.
    pub(super) fn calls(&self, listener: &Endpoint<'_>) -> bool {
        self.peer.strip_prefix(ServiceName::PREFIX) == Some(&listener.settings.service)
    }

    /// Returns true if this peer entry dials another port than that of `listener`. The directory has the right one.
    pub(super) fn misses_port(&self, listener: &Endpoint<'_>) -> bool {
        !self.address.is_empty() && self.port() != listener.port()
    }

    pub(super) fn port(&self) -> &str {
        self.address.rsplit(':').next().unwrap_or_default()
    }

    fn ip(&self) -> Option<IpAddr> {
        Some(self.address.parse::<SocketAddr>().ok()?.ip())
    }

    /// Returns true if this peer entry dials the very address of `listener`, so that no proxy is between them.
    pub(super) fn is_direct(&self, listener: &Endpoint<'_>) -> bool {
        self.port() == listener.port() && self.ip().is_some() && self.ip() == listener.ip()
    }

    /// Returns true if this peer entry may dial `listener` without a translation of its address.
    pub(super) fn is_at(&self, listener: &Endpoint<'_>) -> bool {
        self.port() == listener.port() && !self.is_beside(listener)
    }

    /// Returns true if `listener` is bound to another IP address than this peer entry dials.
    pub(super) fn is_beside(&self, listener: &Endpoint<'_>) -> bool {
        self.ip().zip(listener.ip()).is_some_and(|(dialed, bound)| dialed != bound && !bound.is_unspecified())
    }

    /// Returns true if this peer entry speaks the transport of `listener`.
    pub(super) fn speaks(&self, listener: &Endpoint<'_>) -> bool {
        // Without a transport it takes the replica's. PostgreSQL's clients may also begin with the handshake.
        self.transport.is_empty()
            || self.transport == listener.transport
            || (self.transport, listener.transport) == ("tcp", "postgres")
    }
}
