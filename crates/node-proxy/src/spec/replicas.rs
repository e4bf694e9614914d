//! The options for services with several replicas: how a peer chooses one, and how a listener checks its own.

use certus_pki::Lifetime;

/// How a peer chooses among the replicas that are not set aside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Balance {
    /// The first in the order of the addresses.
    First,
    /// The one with the fewest open connections from this peer. Equal ones take turns.
    LeastConnections,
}

/// How a listener checks its service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthSpec {
    /// The path of an HTTP request, whose status must be 2xx or 3xx. Without one, the service must accept a connection.
    pub http: Option<String>,
    /// The pause between two checks. `None` turns them off.
    pub interval: Option<Lifetime>,
}

impl HealthSpec {
    /// The default of `interval`.
    pub const INTERVAL: Lifetime = Lifetime::from_secs(1);
}

impl Default for HealthSpec {
    fn default() -> HealthSpec {
        HealthSpec { http: None, interval: Some(HealthSpec::INTERVAL) }
    }
}
