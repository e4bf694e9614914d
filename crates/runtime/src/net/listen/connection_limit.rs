//! Limits the connections of one listener.
//!
//! When a limit is reached, the oldest unauthenticated connection is closed, so that idle clients cannot
//! block new ones (I6).

use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use certus_pki::diagnostic::Diagnostic;
use certus_pki::error_code;
use tokio::sync::Notify;
use tokio_util::sync::WaitForCancellationFutureOwned;

use super::eviction::{Evictable, EvictionQueue};

/// A handshake takes two round trips, and some networks are slow.
pub(super) const PATIENCE: Duration = Duration::from_secs(1);

/// Limits for connections whose peer has not authenticated yet.
#[derive(Clone, Copy, Debug)]
pub struct UnauthenticatedLimits {
    /// A connection that is younger than this is not closed in favour of another.
    pub patience: Duration,
    /// The most of them.
    pub total: usize,
    /// The most from one network: an IPv4 address, or an IPv6 /64.
    pub per_network: usize,
    /// The number of connections that are closed at once when the system has no file descriptor or memory
    /// left.
    pub closed_when_exhausted: usize,
}

impl Default for UnauthenticatedLimits {
    /// Sets no separate limits: only the listener's limit for all connections applies.
    fn default() -> UnauthenticatedLimits {
        UnauthenticatedLimits {
            patience: PATIENCE,
            total: usize::MAX,
            per_network: usize::MAX,
            closed_when_exhausted: usize::MAX,
        }
    }
}

/// The counter of the connections of one listener.
#[derive(Default)]
pub struct ConnectionLimit {
    open: Arc<Open>,
    unauthenticated: EvictionQueue,
    limits: UnauthenticatedLimits,
}

#[derive(Default)]
struct Open {
    count: AtomicUsize,
    closed: Notify,
}

impl ConnectionLimit {
    /// Creates a limit without open connections.
    pub fn new(limits: UnauthenticatedLimits) -> ConnectionLimit {
        ConnectionLimit { limits, ..ConnectionLimit::default() }
    }

    /// Reserves a slot for a connection from `address`, if at most `max` are open then. Also returns whether
    /// an older connection is closed for it. Returns `None` if the limit is reached and no connection can be
    /// closed.
    pub fn reserve(&self, address: IpAddr, max: usize) -> Option<(ConnectionSlot, bool)> {
        let queue = &self.unauthenticated;
        let limits = &self.limits;
        let network = (limits.per_network < usize::MAX).then(|| network_of(address));
        let evict = |network| queue.evict_oldest(network, limits.patience).is_ok();
        let has_evicted = if self.open() >= max {
            if !evict(None) {
                return None;
            }
            true
        } else if network.is_some_and(|network| queue.len_of(network) >= limits.per_network) {
            evict(network)
        } else {
            queue.len() >= limits.total && evict(None)
        };
        self.open.count.fetch_add(1, Ordering::Relaxed);
        let slot = ConnectionSlot { entry: queue.add(network), _open: Counted(self.open.clone()) };
        Some((slot, has_evicted))
    }

    /// Returns the number of open connections.
    pub fn open(&self) -> usize {
        self.open.count.load(Ordering::Relaxed)
    }

    /// Waits until fewer than `max` connections are open. For one waiting task only.
    pub async fn has_room(&self, max: usize) {
        while self.open() >= max {
            self.open.closed.notified().await;
        }
    }

    /// Closes unauthenticated connections because the system has no file descriptor or memory left. Returns
    /// how many.
    pub fn release(&self) -> usize {
        let evict = || self.unauthenticated.evict_oldest(None, self.limits.patience).ok();
        std::iter::from_fn(evict).take(self.limits.closed_when_exhausted).count()
    }

    /// Describes a connection that was closed because `max` others were open.
    #[doc(hidden)]
    pub fn exceeded(max: usize) -> Diagnostic {
        Diagnostic::new(error_code::TOO_MANY_CONNECTIONS, "too many connections at once")
            .compared(format!("{max} at most"), "one more")
    }
}

/// An open connection. Dropping it frees the slot.
pub struct ConnectionSlot {
    entry: Evictable,
    _open: Counted,
}

struct Counted(Arc<Open>);

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.count.fetch_sub(1, Ordering::Relaxed);
        self.0.closed.notify_one();
    }
}

impl ConnectionSlot {
    /// Waits until the connection must be closed in favour of another. Never completes once the peer is
    /// authenticated.
    pub fn evicted(&self) -> WaitForCancellationFutureOwned {
        self.entry.evicted()
    }

    /// Keeps the connection from being evicted: its peer is authenticated.
    pub fn authenticated(&self) {
        self.entry.protect();
    }

    /// Describes a connection that was evicted.
    #[doc(hidden)]
    pub fn eviction() -> Diagnostic {
        Diagnostic::new(
            error_code::TOO_MANY_CONNECTIONS,
            "closed in favour of a new connection: the client had not authenticated yet",
        )
        .hint("raise `limits.connections` if the client was legitimate")
    }
}

/// Returns the network that an address is counted under: one IPv4 address, or the /64 that one IPv6 customer
/// has.
fn network_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from(u128::from(address) & (u128::MAX << 64)).into(),
        ipv4 => ipv4,
    }
}
