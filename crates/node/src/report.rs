//! A node's reports about connections: audit events, failures, and the counts for the managers.

pub(crate) mod audit;
pub(crate) mod failures;
#[cfg(feature = "cluster")]
pub(crate) mod links;
