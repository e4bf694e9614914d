//! Dialers: each opens streams to one peer, for the clients of a local port or for a link.

mod bearer;
pub(crate) mod dial;
pub(crate) mod open;
pub(crate) mod outbound;
pub mod single;

mod choice;
pub(crate) mod entries;
mod failover;
mod replica;
mod replicas;

pub(crate) mod h2;
pub(crate) mod pool;
pub(crate) mod quic;
pub(crate) mod transport_probe;
pub mod unix_socket;
