//! Changes of the set of managers: joining, announcing an address, removal, and recovery from a lost
//! majority.
//!
//! The state of the other managers, and their gRPC clients, are in `state`.

pub(crate) mod addresses;
pub(crate) mod announce;
pub(crate) mod former;
pub(crate) mod join;
pub(crate) mod membership_sync;
pub mod recover;
pub(crate) mod register;
pub(crate) mod remove;
