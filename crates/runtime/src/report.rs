//! A node's reports about connections: audit events and failures.

pub mod audit;
pub mod failures;
