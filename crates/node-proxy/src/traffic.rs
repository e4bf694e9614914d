//! The report that a node sends to the managers: its listeners and peer entries, and its links with their live
//! connections.

pub mod offers;

use std::cmp::Reverse;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use certus_pki::defaults::REPORT_INTERVAL;
use certus_pki::{CertId, KeyPolicy, UnixTime};
use certus_runtime::clock::duration;
use certus_tls::LiveConnection;
use certus_wire::status::explanation_to_wire;
use certus_wire::traffic::{REPORT_BYTES_MAX, bound, condition_to_wire, serial_end};
use certus_wire::v1;
use tokio::sync::{RwLock, watch};
use tokio::time::Instant;

use crate::dialer::dial::party_of;
use crate::dialer::entries::Entry;
use crate::listener::inbound::Inbound;
use crate::running::Proxy;
use crate::spec::access::followed;
use crate::spec::{E2e, Mtls, TlsSpec, Transport};

/// The name of the dialer by which a node calls its managers.
const MANAGERS: &str = "managers";

/// After a quiet time, this many further reports follow a change within [`PAUSE_MIN`].
const BURST: u32 = 3;
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// Publishes a report after each change, on average at most one in [`REPORT_INTERVAL`].
pub async fn publish(
    proxy: Weak<RwLock<Proxy>>,
    mut is_on: watch::Receiver<bool>,
    reports: watch::Sender<Option<v1::Traffic>>,
    since: UnixTime,
) {
    let interval = duration(REPORT_INTERVAL);
    // The time until which the reports so far have used up the rate (GCRA).
    let mut used_until = Instant::now();
    loop {
        let Some(shared) = proxy.upgrade() else { return };
        let (links, report) = {
            let proxy = shared.read().await;
            let is_on = *is_on.borrow_and_update();
            proxy.context.links.is_off.store(!is_on, Ordering::Relaxed);
            let listeners = proxy.listeners.iter().map(|running| running.current.get().pair());
            let listeners = listeners.chain(proxy.ssh().pair());
            proxy.context.calls.advance(listeners, is_on, proxy.context.wallet.own().now());
            let off = v1::Traffic { off: true, ..v1::Traffic::default() };
            (Arc::clone(&proxy.context.links), Some(if is_on { proxy.traffic(since) } else { off }))
        };
        drop(shared);
        if *reports.borrow() != report {
            reports.send_replace(report);
            let now = Instant::now();
            used_until = used_until.max(now) + interval;
            tokio::time::sleep((used_until - now).saturating_sub(BURST * interval).max(PAUSE_MIN)).await;
            continue;
        }
        // No event announces the end of a connection, or those of the library's endpoints.
        tokio::select! {
            () = links.changed.notified(), if *is_on.borrow() => {}
            Ok(()) = is_on.changed() => {}
            () = tokio::time::sleep(interval) => {}
        }
    }
}

impl Proxy {
    /// Returns the place of the cluster's access rules.
    #[doc(hidden)]
    pub fn access(&self) -> crate::Access {
        self.context.access.clone()
    }

    /// Returns the SSH accounts.
    #[doc(hidden)]
    pub fn ssh(&self) -> crate::SshLogins {
        crate::SshLogins(self.context.clone())
    }

    /// Returns the sums for the managers' access log.
    #[doc(hidden)]
    pub fn calls(&self) -> crate::links::calls::Calls {
        self.context.calls.clone()
    }

    fn traffic(&self, since: UnixTime) -> v1::Traffic {
        let inbound: Vec<_> =
            self.listeners.iter().map(|running| (running.current.get(), running.bound)).collect();
        let outbound: Vec<_> = self.peers.iter().map(|running| running.current.get()).collect();
        let own = self.context.wallet.own();
        let mut links = self.context.links.current(own.now());
        for LiveConnection { name, is_dialed, peer, cert, kept_by, .. } in own.registry().reported(own.now())
        {
            let entry = outbound.iter().map(|one| &one.spec).find(|spec| is_dialed && spec.name == *name);
            if is_dialed && *name == *MANAGERS && entry.is_none_or(|entry| entry.id.to_string() != peer) {
                continue;
            }
            let peer = entry.map_or_else(|| peer.clone(), |entry| party_of(entry, Some(peer.clone())));
            let link = links.entry((is_dialed, name.to_string(), peer)).or_default();
            count(link, cert, kept_by);
        }
        // No success can end the failure of a listener or peer entry that is gone, or that has another party now.
        let links = links.into_iter().map(|((dialed, name, peer), link)| {
            let failing = match dialed {
                true => {
                    !link.failures.is_empty()
                        && outbound
                            .iter()
                            .any(|one| one.spec.name == name && one.is_failing(&peer, link.failing))
                }
                false => link.failing && inbound.iter().any(|(one, _)| one.spec.name == name),
            };
            v1::Link { dialed, name, peer, failing, ..link }
        });
        let mut links: Vec<v1::Link> = links.collect();
        // The last ones may become sums.
        links.sort_by_key(|link| Reverse((link.peer.starts_with("spiffe://"), link.failing, link.live > 0)));
        let listeners = inbound.iter().map(|(one, bound)| of_listener(one, bound.map(|at| at.to_string())));
        let entries =
            outbound.iter().flat_map(|one| one.entries().all().iter().map(|entry| of_peer(entry, one.since)));
        let endpoints = listeners.chain(entries).chain(self.ssh().endpoints()).collect();
        let mut traffic =
            v1::Traffic { links, endpoints, since: since.secs(), tells_kept: true, ..v1::Traffic::default() };
        bound(&mut traffic, REPORT_BYTES_MAX);
        traffic
    }
}

/// Adds a live connection to its link.
fn count(link: &mut v1::Link, cert: Option<CertId>, kept_by: Option<String>) {
    let kept = u32::from(kept_by.is_some());
    link.live += 1;
    link.kept += kept;
    if let Some(setting) = kept_by {
        link.kept_by = setting;
    }
    let Some(serial_end) = cert.map(|cert| serial_end(&cert.serial)) else { return };
    match link.certs.iter_mut().find(|known| known.serial_end == serial_end) {
        Some(known) => {
            known.live += 1 - kept;
            known.kept += kept;
        }
        None => link.certs.push(v1::LiveCert { serial_end, live: 1 - kept, kept }),
    }
}

fn of_listener(
    Inbound { spec, since, health, context, .. }: &Inbound,
    bound: Option<String>,
) -> v1::Endpoint {
    let since = context.access.changed_at(spec).map_or(*since, |changed_at| changed_at.max(*since));
    let spec = &context.access.resolved(spec);
    let allow = if spec.bearer.is_some() { spec.allow.requiring_tokens() } else { spec.allow.clone() };
    let (endpoint, settings) = of_tls(&spec.tls);
    let settings = v1::EndpointSettings {
        since: since.secs(),
        follows_rules: followed(spec).is_some(),
        carries_data: spec.forward.is_some(),
        // With a query, it matches no request.
        path: path_of(spec.transport, &spec.path) + if spec.path.contains('?') { "?" } else { "" },
        plaintext: spec.plaintext,
        own_certificate: settings.own_certificate || spec.acme.is_some(),
        uses_tokens: spec.bearer.is_some(),
        without_sessions: spec.e2e == E2e::Never,
        needs_proxy_header: spec.proxy_protocol.accept,
        asks_no_certificate: spec.tls.mtls == Mtls::Off,
        service: spec.service.as_ref().map(ToString::to_string).unwrap_or_default(),
        down: health.as_ref().and_then(|health| health.down()).map(|down| explanation_to_wire(&down.why)),
        is_permissive: matches!(spec.tls.mtls, Mtls::Permissive { .. }),
        ..settings
    };
    v1::Endpoint {
        name: spec.name.clone(),
        transport: spec.transport.to_string(),
        address: bound.unwrap_or_else(|| spec.address.clone()),
        allow: Some(condition_to_wire(&allow)),
        other_trust: endpoint.other_trust
            || settings.plaintext
            || settings.own_certificate
            || settings.asks_no_certificate,
        settings: Some(settings),
        ..endpoint
    }
}

fn of_peer(Entry { spec, policy, .. }: &Entry, since: UnixTime) -> v1::Endpoint {
    let (endpoint, settings) = of_tls(&spec.tls);
    let settings = v1::EndpointSettings {
        since: since.secs(),
        carries_data: spec.listen.is_some(),
        path: path_of(spec.transport, &spec.path),
        plaintext: spec.plaintext,
        uses_tokens: spec.bearer.is_some() || spec.bearer_file.is_some(),
        without_sessions: spec.e2e == E2e::Never,
        server_name: policy.server_name().map(ToString::to_string).unwrap_or_default(),
        has_intermediary: spec.intermediary,
        ..settings
    };
    v1::Endpoint {
        dialed: true,
        name: spec.name.clone(),
        transport: if spec.follows_transport { String::new() } else { spec.transport.to_string() },
        address: spec.address.clone(),
        peer: party_of(spec, None),
        other_trust: endpoint.other_trust || spec.plaintext || spec.intermediary,
        settings: Some(settings),
        ..endpoint
    }
}

fn of_tls(tls: &TlsSpec) -> (v1::Endpoint, v1::EndpointSettings) {
    let endpoint = v1::Endpoint {
        required_sans: tls.required_sans.iter().map(ToString::to_string).collect(),
        key_types: if tls.keys == KeyPolicy::any() { Vec::new() } else { tls.keys.names() },
        other_trust: !tls.material.is_empty(),
        ..v1::Endpoint::default()
    };
    let settings = v1::EndpointSettings {
        own_certificate: tls.material.cert.is_some(),
        own_roots: tls.material.ca.is_some(),
        allows_expired: tls.allow_expired.is_some(),
        ..v1::EndpointSettings::default()
    };
    (endpoint, settings)
}

/// A query may be secret, and selects no listener.
fn path_of(transport: Transport, path: &str) -> String {
    path.split('?').next().filter(|_| transport == Transport::Ws).unwrap_or_default().to_owned()
}
