//! The services that a node offers and calls, for its reports to the managers.

use std::sync::{Arc, Weak};
use std::time::Duration;

use certus_wire::status::explanation_to_wire;
use certus_wire::v1;
use tokio::sync::{RwLock, watch};
use tokio::time::{sleep, timeout};

use crate::directory::Directory;
use crate::listener::health::Down;
use crate::running::Proxy;
use crate::spec::{ListenerSpec, Transport};

/// The shortest pause between two reports.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// How often the numbers of connections are reported, unless a drain waits for them.
const COUNTED_EVERY: Duration = Duration::from_secs(5);

/// A listener with `health`.
pub struct Offer {
    pub spec: ListenerSpec,
    /// The address that it listens on.
    address: String,
    /// False until its first check has ended.
    is_checked: bool,
    pub down: Option<Down>,
    pub connections: usize,
}

impl Proxy {
    /// Returns the replicas of the services that its peers call.
    #[doc(hidden)]
    pub fn directory(&self) -> Directory {
        self.context.directory.clone()
    }

    /// Returns the state of each listener with `health`.
    #[doc(hidden)]
    pub fn offers(&self) -> Vec<Offer> {
        let offers = self.listeners.iter().filter_map(|running| {
            let (current, all) = (running.current.get(), running.all());
            let health = current.health.as_ref()?;
            Some(Offer {
                spec: current.spec.clone(),
                address: running.bound?.to_string(),
                is_checked: health.is_checked(),
                down: health.down(),
                connections: all.iter().flat_map(|one| &one.health).map(|health| health.open.count()).sum(),
            })
        });
        offers.collect()
    }

    /// Returns the report; `None` while a listener lacks its first check.
    fn services(&self) -> Option<v1::NodeServices> {
        let offered =
            self.offers().into_iter().map(|Offer { spec, address, is_checked, down, connections }| {
                is_checked.then(|| v1::Replica {
                    service: spec.service.map(|name| name.to_string()).unwrap_or_default(),
                    address: spec.advertise.unwrap_or(address),
                    transport: spec.transport.to_string(),
                    path: if spec.transport == Transport::Ws { spec.path } else { String::new() },
                    down_since: down.as_ref().map_or(0, |down| down.since.secs()),
                    down: down.map(|down| explanation_to_wire(&down.why)),
                    connections: u32::try_from(connections).unwrap_or(u32::MAX),
                    ..Default::default()
                })
            });
        let called =
            self.peers.iter().filter_map(|one| Some(one.current.get().spec.discovered()?.to_string()));
        let mut report = v1::NodeServices {
            offered: offered.collect::<Option<_>>()?,
            called: called.collect(),
            ..Default::default()
        };
        certus_wire::directory::bound(&mut report);
        Some(report)
    }
}

/// Publishes a report after each change.
pub async fn publish(proxy: Weak<RwLock<Proxy>>, reports: watch::Sender<Option<v1::NodeServices>>) {
    while let Some(shared) = proxy.upgrade() {
        let (availability, links, report) = {
            let proxy = shared.read().await;
            (Arc::clone(&proxy.context.availability), Arc::clone(&proxy.context.links), proxy.services())
        };
        drop(shared);
        let offered = || report.iter().flat_map(|report| &report.offered);
        let is_draining = offered().any(|replica| replica.is_drained() && replica.connections > 0);
        let has_offers = offered().next().is_some();
        if report.is_some() && *reports.borrow() != report {
            reports.send_replace(report);
            // The report of the connections has the health too.
            links.changed.notify_one();
        }
        sleep(PAUSE_MIN).await;
        if !has_offers {
            availability.changed.notified().await;
        } else if !is_draining {
            let _ = timeout(COUNTED_EVERY, availability.changed.notified()).await;
        }
    }
}
