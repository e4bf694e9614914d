//! The keys for services with replicas: `service`, `advertise` and `health` of listeners, `service` and `address` of peers.

use certus_node::{HealthSpec, ListenerSpec, Mtls, PeerId, PeerSpec, Transport};
use certus_pki::defaults::{CALLED_MAX, OFFERED_MAX};
use certus_pki::{Diagnostic, Lifetime, ServiceName};
use serde_saphyr::Spanned;

use super::tls::Base;
use crate::NodeKind;
use crate::doc::Doc;
use crate::keys::{RawListener, RawPeer, ShownHealth};
use crate::reader::{Reader, is_address};
use crate::value::{Text, Tree};

/// The most addresses in the list of a peer. Each has its own TLS client.
const ADDRESSES_MAX: usize = 64;

impl Reader<'_> {
    /// Returns the error for a key that `entry` needs, because it has no `service`.
    pub(super) fn missing<T>(&self, entry: &Spanned<T>, key: &str) -> Diagnostic {
        self.error_at(entry, &format!("{key}: the key has no value, or is missing"))
            .hint("add it; only an entry with `service` can do without")
    }

    /// Reads `service` of a listener or peer.
    pub(super) fn service(
        &self,
        raw: Option<&Text>,
        base: &Base<'_>,
    ) -> Result<Option<ServiceName>, Diagnostic> {
        if let Some(raw) = raw.filter(|_| base.node != NodeKind::Worker) {
            let error = self.error_at(raw, "service: only the workers of a cluster are members of services");
            return Err(
                error.hint("without a cluster, give the peer a list in `address`, and the listener `health`")
            );
        }
        self.optional("service", raw)
    }

    /// Reads `health`. A replica is always checked.
    pub(super) fn health(&self, raw: &RawListener) -> Result<Option<HealthSpec>, Diagnostic> {
        let Some(health) = &raw.health else {
            return Ok(raw.service.as_ref().map(|_| HealthSpec::default()));
        };
        let interval = match &health.interval {
            Some(raw) if ["off", "false"].contains(&self.value(raw)?.text.as_str()) => None,
            Some(raw) => Some(self.parsed::<Lifetime>("interval", raw)?.max(Lifetime::from_secs(1))),
            None => Some(HealthSpec::INTERVAL),
        };
        let Some(raw) = &health.http else { return Ok(Some(HealthSpec { http: None, interval })) };
        let path = self.value(raw)?.text;
        if !super::proxy::is_url_path(&path) {
            return Err(self.error_at(raw, "http: not the path of a URL").fact("expected", "as /healthz"));
        }
        if interval.is_none() {
            return Err(self
                .error_at(raw, "http: `interval: off` turns this check off")
                .hint("remove one of them"));
        }
        Ok(Some(HealthSpec { http: Some(path), interval }))
    }

    /// Reads `advertise`. A host alone gets the port of the listener's `address`.
    pub(super) fn advertise(&self, raw: &RawListener, address: &str) -> Result<Option<String>, Diagnostic> {
        let Some(advertise) = &raw.advertise else { return Ok(None) };
        if raw.service.is_none() {
            return Err(self.error_at(advertise, "advertise: only the replica of a `service` is announced"));
        }
        let text = self.value(advertise)?.text;
        let port = address.rsplit_once(':').map_or("", |(_, port)| port);
        let forms = [text.clone(), format!("{text}:{port}"), format!("[{text}]:{port}")];
        let is_reachable = |form: &String| {
            is_address(form)
                && text.parse::<u16>().is_err()
                && !form.ends_with(":0")
                && form.parse().map_or(true, |address: std::net::SocketAddr| !address.ip().is_unspecified())
        };
        forms.into_iter().find(is_reachable).map(Some).ok_or_else(|| {
            self.error_at(advertise, "advertise: not an address that callers can dial")
                .fact("expected", "HOST or HOST:PORT, as 10.0.0.11 or pay-1.internal:9443")
        })
    }

    /// Refuses a listener that the callers of its service could not use, or that has nothing to check.
    pub(super) fn check_replica(
        &self,
        raw: &Spanned<RawListener>,
        spec: &ListenerSpec,
    ) -> Result<(), Diagnostic> {
        if spec.health.is_some() && spec.forward.is_none() {
            let error = self.error_at(raw, "a listener with `service` or `health` needs `forward`");
            return Err(error.hint("add the address of the service, as `forward: 127.0.0.1:8080`"));
        }
        let Some(service) = &raw.value.service else { return Ok(()) };
        let conflicts = [
            (
                spec.transport == Transport::Postgres,
                "`transport: postgres`; every other one carries its protocol",
            ),
            (spec.plaintext, "`plaintext: true`"),
            (spec.tls.mtls == Mtls::Off, "`mtls: false`"),
            (spec.tls.material.cert.is_some() || spec.acme.is_some(), "a certificate of its own in `tls`"),
            (
                spec.proxy_protocol.accept && spec.advertise.is_none(),
                "`proxy_protocol.accept`, unless `advertise` names the proxy",
            ),
        ];
        self.refuse_beside_service(service, &conflicts)
    }

    /// Refuses a peer that could not verify the members of its service.
    pub(super) fn check_caller(&self, raw: &RawPeer, spec: &PeerSpec) -> Result<(), Diagnostic> {
        let Some(service) = &raw.service else { return Ok(()) };
        let conflicts = [
            (
                spec.transport == Transport::Postgres,
                "`transport: postgres`; every other one carries its protocol",
            ),
            (spec.tls.material.ca.is_some(), "roots of its own in `tls`"),
            (spec.intermediary, "`intermediary: true`"),
            (spec.server_name.is_some(), "`server_name`"),
            (raw.alpn.is_some(), "`alpn`"),
        ];
        self.refuse_beside_service(service, &conflicts)
    }

    fn refuse_beside_service(&self, service: &Text, conflicts: &[(bool, &str)]) -> Result<(), Diagnostic> {
        let Some((_, what)) = conflicts.iter().find(|(is_set, _)| *is_set) else { return Ok(()) };
        let error = self.error_at(service, &format!("service: not with {what}"));
        Err(error.hint(
            "callers and replicas verify each other by the cluster's certificates; remove that setting",
        ))
    }

    /// Refuses more services than a report to the managers can have.
    pub(crate) fn check_service_limits(
        &self,
        listeners: &[ListenerSpec],
        peers: &[PeerSpec],
    ) -> Result<(), Diagnostic> {
        let offered = listeners.iter().filter(|spec| spec.health.is_some()).count();
        let called = peers.iter().filter_map(PeerSpec::discovered).count();
        for (count, max, what) in [
            (offered, OFFERED_MAX, "listeners have `service` or `health`"),
            (called, CALLED_MAX, "peers have `service`"),
        ] {
            if count > max {
                let error = self.error_at_key(None, &format!("too many {what}"));
                return Err(error
                    .compared(format!("at most {max}"), count)
                    .hint("divide them among several workers"));
            }
        }
        Ok(())
    }

    /// Returns the identity for the `service` of a peer, which `id` must not contradict.
    pub(super) fn service_id(&self, raw: &RawPeer, base: &Base<'_>) -> Result<Option<PeerId>, Diagnostic> {
        let id = raw.id.as_ref().map(|raw| self.value(raw).map(|value| (raw, value.text))).transpose()?;
        let service = match (self.service(raw.service.as_ref(), base)?, &id) {
            (Some(service), _) => PeerId::Service(service),
            (None, Some((raw, id))) if id.starts_with(ServiceName::PREFIX) => {
                return Err(self
                    .error_at(raw, "id: a service has its own key")
                    .hint("write `service: NAME`, and no `id`"));
            }
            (None, _) => return Ok(None),
        };
        match id {
            Some((raw, id)) if id != service.to_string() => {
                let error = self
                    .error_at(raw, "id: contradicts `service`, which accepts every member and nobody else");
                Err(error.hint("remove `id`; or remove `service`, to call one node"))
            }
            _ => Ok(Some(service)),
        }
    }

    /// Reads the `address` of a peer: one, a list, or several with commas between them.
    pub(super) fn peer_addresses(&self, raw: &Tree) -> Result<String, Diagnostic> {
        let values = self.list("address", raw)?;
        let mut addresses = Vec::new();
        for value in &values {
            for address in value.text.split(',').map(str::trim) {
                if !is_address(address) {
                    let expected =
                        "HOST:PORT, as 127.0.0.1:9443 or [::1]:9443; only a single address may be a URL";
                    let error = self.error_at(raw, "address: not an address").fact("expected", expected);
                    let is_shown = !value.substituted && !address.contains('@');
                    return Err(if is_shown {
                        error.fact("came", crate::reader::printable(address))
                    } else {
                        error
                    });
                }
                if !addresses.contains(&address) {
                    addresses.push(address);
                }
                if addresses.len() > ADDRESSES_MAX {
                    let error =
                        self.error_at(raw, &format!("address: a list has at most {ADDRESSES_MAX} entries"));
                    return Err(error.hint("for more replicas, use `service`"));
                }
            }
        }
        match addresses.is_empty() {
            true => Err(self.error_at(raw, "address: the list is empty")),
            false => Ok(addresses.join(",")),
        }
    }
}

/// Returns `health` as `config info` prints it.
pub(super) fn shown_health(health: &HealthSpec) -> Doc {
    let interval = health.interval.map_or_else(|| Doc::text("off"), Doc::text);
    ShownHealth { http: health.http.as_ref().map(Doc::text), interval: Some(interval) }.into()
}

/// Returns the `address` of a peer as `config info` prints it.
pub(super) fn shown_addresses(spec: &PeerSpec) -> Option<Doc> {
    match spec.addresses().count() {
        1 => (!spec.address.is_empty()).then(|| Doc::text(&spec.address)),
        _ => Some(Doc::List(spec.addresses().map(Doc::text).collect())),
    }
}
