//! Listeners: they accept connections, authenticate the client and forward to the service.

pub(crate) mod handshake;
pub(crate) mod health;
pub(crate) mod inbound;
mod serve;
pub(crate) mod ssh;

pub(crate) mod h2;
pub(crate) mod quic;

pub(crate) mod backend;
mod postgres_cancel;
pub(crate) mod proxy_header;
