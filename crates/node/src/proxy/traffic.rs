//! The report that a node sends to the managers: its listeners and peer entries, and its links with their live
//! connections.

use std::cmp::Reverse;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use certus_pki::defaults::REPORT_INTERVAL;
use certus_pki::{CertId, KeyPolicy, UnixTime};
use certus_runtime::clock::duration;
use certus_tls::LiveConnection;
use certus_wire::traffic::{REPORT_BYTES_MAX, bound, condition_to_wire, serial_end};
use certus_wire::v1;
use tokio::sync::{RwLock, watch};

use crate::proxy::running::Proxy;
use crate::spec::{ListenerSpec, Mtls, PeerId, PeerSpec, TlsSpec};

/// The name of the dialer by which a node calls its managers.
const MANAGERS: &str = "managers";

/// Publishes a report after each change, at most one in [`REPORT_INTERVAL`]. Publishes nothing while `is_on` is `None`.
pub(crate) async fn publish(
    proxy: Weak<RwLock<Proxy>>,
    mut is_on: watch::Receiver<Option<bool>>,
    reports: watch::Sender<Option<v1::Traffic>>,
    since: UnixTime,
) {
    let interval = duration(REPORT_INTERVAL);
    loop {
        let Some(shared) = proxy.upgrade() else { return };
        let (links, report) = {
            let proxy = shared.read().await;
            let is_on = *is_on.borrow_and_update();
            proxy.context.links.is_off.store(is_on == Some(false), Ordering::Relaxed);
            let off = v1::Traffic { off: true, ..v1::Traffic::default() };
            (
                Arc::clone(&proxy.context.links),
                is_on.map(|is_on| if is_on { proxy.traffic(since) } else { off }),
            )
        };
        drop(shared);
        if *reports.borrow() != report {
            reports.send_replace(report);
            tokio::time::sleep(interval).await;
            continue;
        }
        // No event announces the end of a connection, or those of the library's endpoints.
        tokio::select! {
            () = links.changed.notified(), if *is_on.borrow() == Some(true) => {}
            Ok(()) = is_on.changed() => {}
            () = tokio::time::sleep(interval) => {}
        }
    }
}

impl Proxy {
    fn traffic(&self, since: UnixTime) -> v1::Traffic {
        let inbound: Vec<_> =
            self.listeners.iter().map(|running| (running.current.get(), running.bound)).collect();
        let outbound: Vec<_> = self.peers.iter().map(|running| running.current.get()).collect();
        let own = self.context.wallet.own();
        let mut links = self.context.links.current(own.now());
        for LiveConnection { name, is_dialed, peer, cert, kept_by, .. } in own.registry().reported(own.now())
        {
            let entry =
                outbound.iter().map(|one| &one.dialer.spec).find(|spec| is_dialed && spec.name == *name);
            if is_dialed && *name == *MANAGERS && entry.is_none_or(|entry| entry.id.to_string() != peer) {
                continue;
            }
            let link = links.entry((is_dialed, name.to_string(), entry.map_or(peer, party_of))).or_default();
            count(link, cert, kept_by);
        }
        let links =
            links.into_iter().map(|((dialed, name, peer), link)| v1::Link { dialed, name, peer, ..link });
        let mut links: Vec<v1::Link> = links.collect();
        // The last ones may become sums.
        links.sort_by_key(|link| Reverse((link.peer.starts_with("spiffe://"), link.failing, link.live > 0)));
        let listeners =
            inbound.iter().map(|(one, bound)| of_listener(&one.spec, bound.map(|at| at.to_string())));
        let endpoints = listeners.chain(outbound.iter().map(|one| of_peer(&one.dialer.spec))).collect();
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

fn party_of(spec: &PeerSpec) -> String {
    if spec.id == PeerId::ByName { spec.address.clone() } else { spec.id.to_string() }
}

fn of_listener(spec: &ListenerSpec, bound: Option<String>) -> v1::Endpoint {
    let allow = if spec.bearer.is_some() { spec.allow.requiring_tokens() } else { spec.allow.clone() };
    let endpoint = of_tls(&spec.tls);
    v1::Endpoint {
        name: spec.name.clone(),
        transport: spec.transport.to_string(),
        address: bound.unwrap_or_else(|| spec.address.clone()),
        allow: Some(condition_to_wire(&allow)),
        other_trust: endpoint.other_trust
            || spec.plaintext
            || spec.acme.is_some()
            || spec.tls.mtls == Mtls::Off,
        ..endpoint
    }
}

fn of_peer(spec: &PeerSpec) -> v1::Endpoint {
    let endpoint = of_tls(&spec.tls);
    v1::Endpoint {
        dialed: true,
        name: spec.name.clone(),
        transport: spec.transport.to_string(),
        address: spec.address.clone(),
        peer: party_of(spec),
        other_trust: endpoint.other_trust || spec.plaintext || spec.intermediary,
        ..endpoint
    }
}

fn of_tls(tls: &TlsSpec) -> v1::Endpoint {
    v1::Endpoint {
        required_sans: tls.required_sans.iter().map(ToString::to_string).collect(),
        key_types: if tls.keys == KeyPolicy::any() { Vec::new() } else { tls.keys.names() },
        other_trust: tls.material != Default::default(),
        ..v1::Endpoint::default()
    }
}
