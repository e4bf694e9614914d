//! Listeners: they accept connections, authenticate the client and forward to the service.

pub(crate) mod accept;
pub(crate) mod handshake;
pub(crate) mod inbound;
mod serve;
pub(crate) mod tokens;

pub(crate) mod h2;
pub(crate) mod quic;

pub(crate) mod backend;
pub(crate) mod plaintext_clients;
pub(crate) mod proxy_header;
pub mod proxy_protocol;
pub mod sniff;
