//! A worker's part of the directory: it reports its services to its manager, and follows that manager's lists.

use std::net::{IpAddr, SocketAddr};
use std::sync::Weak;

use certus_node_proxy::directory::Directory;
use certus_node_proxy::running::Proxy;
use certus_runtime::net::connect::source_towards;
use certus_wire::v1;
use tokio::sync::{RwLock, watch};

use crate::member::kept_file::KeptFile;

pub(crate) struct Services {
    /// The newest report.
    pub(crate) reports: watch::Receiver<Option<v1::NodeServices>>,
    directory: Directory,
    file: KeptFile,
    proxy: Weak<RwLock<Proxy>>,
}

impl Services {
    /// Puts the lists in `file` in force.
    pub(crate) async fn load(
        reports: watch::Receiver<Option<v1::NodeServices>>,
        directory: Directory,
        file: KeptFile,
        proxy: Weak<RwLock<Proxy>>,
    ) -> Services {
        for list in file.load::<v1::ReplicaLists>().await.lists {
            directory.update(list);
        }
        Services { reports, directory, file, proxy }
    }

    /// Returns the newest report for the manager at `manager`. A listener on all addresses gets the one that leads there.
    pub(crate) async fn report(&mut self, manager: &str) -> Option<v1::NodeServices> {
        let mut report = self.reports.borrow_and_update().clone()?;
        for replica in &mut report.offered {
            if let Some(bound) = replica.address.parse().ok().filter(|bound: &SocketAddr| bound.ip().is_unspecified())
                // The manager knows a better address of its own machine than loopback.
                && let Some(source) = source_towards(manager, bound.ip()).await.filter(|ip| !IpAddr::is_loopback(ip))
            {
                replica.address = SocketAddr::new(source, bound.port()).to_string();
            }
        }
        Some(report)
    }

    /// Puts a manager's list in force.
    pub(crate) fn update(&mut self, list: v1::ReplicaList) {
        self.file.is_outdated |= self.directory.update(list);
    }

    /// Stores the lists, if they have a new replica.
    pub(crate) async fn save(&mut self) {
        if self.file.is_outdated {
            self.file.save(&self.directory.to_store()).await;
        }
    }

    /// Follows an operator's command. A reload may hold the proxy for long, and must not delay revocations.
    pub(crate) fn drain(&self, &v1::DrainRequest { drained, close_idle, .. }: &v1::DrainRequest) {
        if let Some(proxy) = self.proxy.upgrade() {
            tokio::spawn(async move { proxy.read().await.set_drained(drained, close_idle) });
        }
    }
}
