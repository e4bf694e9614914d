//! A running proxy: its listeners and peers, and how they are shut down.

mod drain;

use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use certus_pki::defaults;
use certus_runtime::boxed;
use certus_runtime::clock::duration;
use certus_runtime::net::listen::sockets::Open;
use certus_runtime::report::audit::AuditEvent;
use certus_runtime::report::failures::Failures;
use tokio::sync::broadcast;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::context::{Current, ProxyContext};
use crate::dialer::outbound::Outbound;
use crate::listener::inbound::Inbound;
use crate::plaintext_clients::PlaintextClients;
use crate::replaceable::Replaceable;
use crate::shutdown::{LiveConnections, ShutdownSignal};

/// A running listener or peer.
pub(crate) struct Running<E> {
    pub(crate) current: Current<E>,
    /// The endpoints that reloads have replaced, while they have open connections.
    pub(crate) earlier: Vec<Weak<E>>,
    pub(crate) bound: Option<SocketAddr>,
    /// Its listening sockets.
    pub(crate) open: Open,
    pub(crate) shutdown: ShutdownSignal,
    pub(crate) connections: LiveConnections,
    /// The accept loop, or the task that keeps a link to a peer.
    pub(crate) serving: JoinHandle<()>,
}

impl<E> Running<E> {
    /// Returns the current endpoint, and the replaced endpoints that still have connections.
    pub(crate) fn all(&self) -> Vec<Arc<E>> {
        std::iter::once(self.current.get()).chain(self.earlier.iter().filter_map(Weak::upgrade)).collect()
    }
}

/// Running listeners and peers.
pub struct Proxy {
    pub(crate) context: ProxyContext,
    pub(crate) listeners: Vec<Running<Inbound>>,
    pub(crate) peers: Vec<Running<Outbound>>,
    pub(crate) shutdown: ShutdownSignal,
}

impl Proxy {
    /// Returns the bound address of the listener with this name, or else of the peer with this name.
    pub fn bound(&self, name: &str) -> Option<SocketAddr> {
        let listener = self.listeners.iter().find(|running| running.current.get().spec.name == name);
        let peer = || self.peers.iter().find(|running| running.current.get().spec.name == name);
        listener.map_or_else(|| peer().and_then(|running| running.bound), |running| running.bound)
    }

    /// Returns all names with their bound addresses, listeners first.
    #[doc(hidden)]
    pub fn all_bound(&self) -> Vec<(String, SocketAddr)> {
        let listeners =
            self.listeners.iter().map(|running| (running.current.get().spec.name.clone(), running.bound));
        let peers = self.peers.iter().map(|running| (running.current.get().spec.name.clone(), running.bound));
        listeners.chain(peers).filter_map(|(name, bound)| Some((name, bound?))).collect()
    }

    /// Returns the latest failures.
    pub fn failures(&self) -> &Failures {
        &self.context.failures
    }

    /// Returns all audit events from now on: rejected peers, accepted peers with expired certificates, and
    /// cut connections. A subscriber that is too slow learns how many events it missed.
    pub fn audit(&self) -> broadcast::Receiver<AuditEvent> {
        self.context.failures.trail().subscribe()
    }

    /// Returns the plaintext clients of permissive listeners.
    pub fn clear(&self) -> &PlaintextClients {
        &self.context.clear
    }

    /// Stops accepting and gives open connections the time of their listener or peer
    /// ([`Times::drain`](crate::spec::Times)). Then closes them.
    #[boxed]
    pub async fn shutdown(&self) {
        self.close_within(self.drain_limits().into_iter()).await;
    }

    /// Returns how long the connections of each listener and peer may take to end, the shortest time first.
    /// The last entry is for the whole proxy.
    pub(crate) fn drain_limits(&self) -> Vec<(Duration, &ShutdownSignal)> {
        let listeners =
            self.listeners.iter().map(|running| (running.current.get().drain(), &running.shutdown));
        let peers = self.peers.iter().map(|running| (running.current.get().drain(), &running.shutdown));
        let mut limits: Vec<_> = listeners.chain(peers).collect();
        limits.sort_by_key(|(limit, _)| *limit);
        // Removed listeners and peers have a limit of their own, and this one at most.
        limits.push((limits.last().map_or(defaults::DRAIN, |(longest, _)| *longest), &self.shutdown));
        limits.into_iter().map(|(limit, shutdown)| (duration(limit), shutdown)).collect()
    }

    /// Shuts down with one limit for all connections.
    #[boxed]
    pub async fn shutdown_within(&self, limit: Duration) {
        self.close_within([(limit, &self.shutdown)].into_iter()).await;
    }

    /// Closes the connections under each signal after its limit. The limits are in ascending order, and the
    /// last one is for the whole proxy.
    pub(crate) async fn close_within(&self, limits: impl Iterator<Item = (Duration, &ShutdownSignal)>) {
        self.shutdown.closing.cancel();
        self.shutdown.tasks.close();
        let began = Instant::now();
        let limits: Vec<_> = limits.collect();
        let deadline = began + limits.last().map_or(Duration::ZERO, |(limit, _)| *limit);
        for (limit, shutdown) in limits {
            if tokio::time::timeout_at(began + limit, self.shutdown.tasks.wait()).await.is_ok() {
                break;
            }
            shutdown.ending.cancel();
        }
        // The remaining tasks only notify their peers, with a time limit of their own.
        self.shutdown.tasks.wait().await;
        // Those that were cut at the deadline have reported it.
        let have_streams_finished = Instant::now() < deadline;
        for peer in &self.peers {
            peer.current.get().close().await;
        }
        self.context.h2_drivers.close();
        let is_late = tokio::time::timeout_at(deadline, self.context.h2_drivers.wait()).await.is_err();
        if is_late && have_streams_finished {
            tracing::warn!(
                connections = self.context.h2_drivers.len(),
                "`h2` peers did not close their connections within `drain_timeout`, and may lack the last data"
            );
        }
        self.context.wallet.stop();
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shutdown.closing.cancel();
        self.shutdown.ending.cancel();
        self.context.wallet.stop();
    }
}
