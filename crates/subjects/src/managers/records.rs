//! The records of managers.

use certus_pki::{Sha256, SpiffeId, UnixTime};

use crate::format::Persist;

/// A manager: its member number and its issuers. Its node record says whether it is active.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x1c, events(joined_at, removed_at))]
pub struct ManagerRecord {
    /// The manager's member number. Never reused, not even for the same manager with an empty log.
    pub member: u64,
    pub node: SpiffeId,
    /// The address for managers, workers and operators, `host:port`.
    pub address: String,
    /// True if the manager is, or is to become, a voter.
    pub voter: bool,
    /// The time at which the manager got its member number.
    pub joined_at: UnixTime,
    pub removed_at: Option<UnixTime>,
    /// The manager's current and former issuers, by key.
    pub issuers: Vec<Sha256>,
}

/// The response to a compromised manager.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x54, events(at))]
pub struct Compromise {
    /// The time at which the manager was reported.
    pub at: UnixTime,
    /// True if `ReportCompromise` has followed the removal.
    pub is_complete: bool,
    /// The number of closed tokens.
    pub tokens: u32,
    /// The revoked operators, up to [`PAGE_MAX`](crate::limits::PAGE_MAX).
    pub operators: Vec<SpiffeId>,
}
