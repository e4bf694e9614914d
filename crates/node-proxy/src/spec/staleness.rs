//! What a worker does when its revocation data is stale.

use certus_pki::Lifetime;

/// The policy for stale revocation data: its maximum age, and the action after that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Staleness {
    /// The time without contact to a manager after which the node raises an alarm.
    pub after: Lifetime,
    /// The action after the alarm.
    pub then: OnStale,
}

impl Default for Staleness {
    /// Raises an alarm after an hour, and keeps accepting peers.
    fn default() -> Staleness {
        Staleness { after: certus_pki::defaults::REVOCATION_STALE_AFTER, then: OnStale::Open }
    }
}

/// The treatment of connections when revocation data is stale.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnStale {
    /// Peers are accepted by the last known data (I9).
    #[default]
    Open,
    /// Until the next contact with a manager, no connection that relies on the cluster's trust is accepted or
    /// dialed, and open ones end by their rule for revocations. A node that starts has had no contact yet.
    Closed,
}
