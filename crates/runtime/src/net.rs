//! Sockets: listening within limits, resolving, connecting, HTTP/1.1 and QUIC endpoints.

pub mod connect;
#[cfg(feature = "http1")]
pub mod http1;
pub mod listen;
pub mod lookup_timeout;
#[cfg(feature = "quic")]
pub mod quic_endpoint;
pub mod resolve;
#[cfg(feature = "quic")]
pub mod yield_first;
