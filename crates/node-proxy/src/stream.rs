//! Proxied streams: how bytes move between two sockets, and how each stream ends.
//!
//! A proxied connection has two sides. The *tunnel* is the stream between two nodes, over any transport. The
//! *plain* side is the socket to the local client or to the service.

pub(crate) mod connection;
pub(crate) mod relay;
pub(crate) mod transport_stream;

pub(crate) mod early_data;
pub(crate) mod h2_socket;
pub(crate) mod idle_close;
pub(crate) mod link;
pub(crate) mod open_streams;

pub(crate) mod break_log;
pub(crate) mod broken_end;
pub(crate) mod errors;
pub(crate) mod quic_protocol;
pub(crate) mod quic_stream;
pub mod sniff;
pub(crate) mod socket;
pub(crate) mod vanished_peer;
mod when_woken;
