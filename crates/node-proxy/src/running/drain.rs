//! Drains a proxy before its process ends: open connections are asked to end, while new clients are served
//! here or by the next process. Also drains its replicas on an operator's command.

use std::time::Duration;

use certus_pki::defaults;
use certus_runtime::clock::duration;
use certus_runtime::net::listen::sockets::{Listening, Open};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::task::TaskTracker;

use crate::running::{Proxy, Running};
use crate::shutdown::LiveConnections;

/// How long clients that connect during the drain are served at its end. Meanwhile others wait for the next
/// process, so it is short.
const LAST_CONNECTIONS: Duration = Duration::from_secs(1);
/// A connection that began during the drain is closed after a shorter idle time, to fit into that.
const LAST_IDLE_TIME: Duration = Duration::from_millis(300);
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

impl<E> Running<E> {
    fn drain_connections(&self) -> TaskTracker {
        if matches!(self.open, Open::None) {
            // The next process opens its own link.
            self.shutdown.closing.cancel();
        }
        self.connections.drain(&self.shutdown, LAST_IDLE_TIME)
    }

    /// Stops accepting if another process can accept at the same time: over TCP.
    fn leave_to_successor(&self) {
        if !matches!(self.open, Open::Udp(_)) {
            self.shutdown.closing.cancel();
        }
    }
}

impl Proxy {
    /// Makes the listeners with `health` refuse new calls, or accept them again. Open connections stay unless `close_idle`
    /// is set, because a slow call can look idle.
    #[doc(hidden)]
    pub fn set_drained(&self, is_drained: bool, close_idle: bool) {
        let availability = &self.context.availability;
        let mut since = availability.drained_since.lock();
        let replicas = Vec::from_iter(self.listeners.iter().filter(|one| one.current.get().health.is_some()));
        if is_drained && close_idle {
            for running in &replicas {
                running.connections.drain(&running.shutdown, running.shutdown.idle_time);
            }
        }
        if since.is_some() == is_drained || is_drained && replicas.is_empty() {
            return;
        }
        *since = is_drained.then(|| self.context.wallet.own().now());
        if is_drained {
            tracing::info!("drained: the listeners of services refuse new calls");
        } else {
            tracing::info!("no longer drained");
            replicas.iter().for_each(|running| running.connections.set_reprieve(true));
        }
        availability.changed.notify_one();
    }

    /// Returns duplicates of the listening sockets.
    #[doc(hidden)]
    pub fn listening(&self) -> Vec<Listening> {
        self.open_sockets().flat_map(Open::again).collect()
    }

    fn open_sockets(&self) -> impl Iterator<Item = &Open> {
        let peers = self.peers.iter().map(|running| &running.open);
        self.listeners.iter().map(|running| &running.open).chain(peers)
    }

    fn connections(&self) -> impl Iterator<Item = &LiveConnections> {
        let peers = self.peers.iter().map(|running| &running.connections);
        self.listeners.iter().map(|running| &running.connections).chain(peers)
    }

    /// Drains all connections, within `limit` or else within the time of each listener and peer. New clients
    /// are served until `succeeded`, or until the open connections have ended. If the sockets are `stored`,
    /// the next process serves later clients whenever it starts. Otherwise it must start within
    /// [`defaults::SUCCESSOR_WAIT`].
    #[doc(hidden)]
    pub async fn leave(
        &self,
        one_limit: Option<Duration>,
        stored: bool,
        mut succeeded: watch::Receiver<bool>,
    ) {
        let began = Instant::now();
        let limits = self.drain_limits();
        let limit = one_limit.or_else(|| limits.last().map(|(longest, _)| *longest)).unwrap_or_default();
        let last_wait = limit.saturating_sub(LAST_CONNECTIONS);
        let wait = if stored { last_wait } else { last_wait.min(duration(defaults::SUCCESSOR_WAIT)) };
        let mut earlier = self.drain_connections();
        let unused = async {
            all_ended(&earlier).await;
            while !stored && self.connections().any(LiveConnections::are_frequent) {
                sleep(CHECK_INTERVAL).await;
            }
        };
        let has_successor = tokio::select! {
            biased;
            Ok(_) = succeeded.wait_for(|succeeded| *succeeded) => true,
            () = unused => false,
            () = sleep(wait) => false,
        };
        let mut left = limit.saturating_sub(began.elapsed());
        if has_successor {
            self.listeners.iter().for_each(Running::leave_to_successor);
            self.peers.iter().for_each(Running::leave_to_successor);
            if self.open_sockets().any(|open| matches!(open, Open::Udp(_))) {
                // This process reads its UDP ports until it ends, so it goes on to serve them.
                earlier.extend(self.drain_connections());
                let _ =
                    tokio::time::timeout(left.saturating_sub(LAST_CONNECTIONS), all_ended(&earlier)).await;
                left = limit.saturating_sub(began.elapsed()).min(LAST_CONNECTIONS);
            }
        } else if stored {
            left = left.min(LAST_CONNECTIONS);
        }
        if has_successor || stored {
            self.connections().for_each(LiveConnections::set_successor);
        }
        if one_limit.is_some() {
            return self.shutdown_within(left).await;
        }
        let passed = began.elapsed();
        let limits = limits.into_iter();
        self.close_within(limits.map(|(limit, signal)| (limit.saturating_sub(passed).min(left), signal)))
            .await;
    }

    fn drain_connections(&self) -> Vec<TaskTracker> {
        let listeners = self.listeners.iter().map(Running::drain_connections);
        listeners.chain(self.peers.iter().map(Running::drain_connections)).collect()
    }
}

async fn all_ended(connections: &[TaskTracker]) {
    for live in connections {
        live.wait().await;
    }
}
