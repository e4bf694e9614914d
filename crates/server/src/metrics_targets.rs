//! The nodes that serve their metrics over mutual TLS, for the worker that fetches them for Prometheus.

use std::net::{IpAddr, SocketAddr};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use certus_pki::{NodeId, Role, SpiffeId};
use certus_server_core::state::replicated_state::StateError;
use certus_server_core::state::view::ClusterView;
use certus_wire::v1;

/// Every worker may ask, and a new list takes a call to each manager. So a list is reused for this long.
const REUSED_FOR: Duration = Duration::from_secs(5);
/// The most scrapers of one node.
const SCRAPERS_MAX: usize = 16;

type Ports = Vec<(String, v1::MetricsPort)>;

pub(crate) struct MetricsTargets {
    /// The host of this manager's advertised address.
    host: String,
    own: OnceLock<v1::MetricsPort>,
    last: tokio::sync::Mutex<Option<(Instant, Ports)>>,
}

impl MetricsTargets {
    pub(crate) fn new(advertised: &str) -> MetricsTargets {
        let host = advertised.rsplit_once(':').map_or(advertised, |(host, _)| host).to_owned();
        MetricsTargets { host, own: OnceLock::new(), last: tokio::sync::Mutex::default() }
    }

    /// Returns this manager's port.
    pub(crate) fn own(&self) -> Option<v1::MetricsPort> {
        self.own.get().cloned()
    }

    pub(crate) fn set_own(&self, port: v1::MetricsPort) {
        if let Some(port) = self.reachable(port, None) {
            self.own.get_or_init(|| port);
        }
    }

    /// Checks a reported port, and replaces an unspecified address by the one from which the node has connected. A node on
    /// this machine gets this manager's host.
    pub(crate) fn reachable(
        &self,
        mut port: v1::MetricsPort,
        from: Option<IpAddr>,
    ) -> Option<v1::MetricsPort> {
        let bound: SocketAddr = port.address.parse().ok()?;
        port.address = match from.map(|ip| ip.to_canonical()).filter(|ip| !ip.is_loopback()) {
            _ if !bound.ip().is_unspecified() => bound.to_string(),
            Some(ip) => SocketAddr::new(ip, bound.port()).to_string(),
            None => format!("{}:{}", self.host, bound.port()),
        };
        port.scrapers =
            port.scrapers.into_iter().filter(|id| id.parse::<NodeId>().is_ok()).take(SCRAPERS_MAX).collect();
        Some(port)
    }

    /// Returns the running nodes that let `scraper` read their metrics.
    pub(crate) async fn list(
        &self,
        view: &ClusterView,
        scraper: &SpiffeId,
    ) -> Result<v1::MetricsTargetList, StateError> {
        let mut last = self.last.lock().await;
        if last.as_ref().is_none_or(|(at, _)| at.elapsed() > REUSED_FOR) {
            let (connected, poll) = tokio::join!(view.connected_everywhere(), view.managers.poll());
            let workers = connected.values().filter_map(|one| Some((one.node.clone(), one.metrics.clone()?)));
            let others =
                poll?.present.into_iter().filter_map(|one| Some((one.node.to_string(), one.metrics?)));
            let own = self.own().map(|port| (view.managers.own.to_string(), port));
            *last = Some((Instant::now(), own.into_iter().chain(others).chain(workers).collect()));
        }
        let is_named = |port: &v1::MetricsPort| {
            scraper.role == Role::Worker && port.scrapers.iter().any(|id| id == scraper.id.as_str())
        };
        let ports = last.iter().flat_map(|(_, ports)| ports).filter(|(_, port)| is_named(port));
        let targets =
            ports.map(|(node, port)| v1::MetricsTarget { node: node.clone(), address: port.address.clone() });
        Ok(v1::MetricsTargetList { targets: targets.collect() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_gets_an_address_that_other_machines_can_reach() {
        let targets = MetricsTargets::new("m1.internal:7443");
        for (bound, from, expected) in [
            ("[::]:9754", Some("::ffff:10.0.0.7"), Some("10.0.0.7:9754")),
            ("0.0.0.0:9754", Some("fd00::7"), Some("[fd00::7]:9754")),
            ("[::]:9754", Some("127.0.0.1"), Some("m1.internal:9754")),
            ("0.0.0.0:9753", None, Some("m1.internal:9753")),
            ("10.1.0.7:9000", Some("10.0.0.7"), Some("10.1.0.7:9000")),
            ("elsewhere:80", Some("10.0.0.7"), None),
        ] {
            let port = v1::MetricsPort { address: bound.into(), scrapers: Vec::new() };
            let found = targets.reachable(port, from.map(|ip| ip.parse().unwrap()));
            assert_eq!(found.as_ref().map(|port| port.address.as_str()), expected, "{bound}");
        }
    }
}
