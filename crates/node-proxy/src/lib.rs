//! Proxies plain services between nodes: listeners accept and forward, peers dial out, over TCP, HTTP/2,
//! WebSocket or QUIC.
//!
//! The same policy decides who may connect, whatever the transport. A connection is closed as soon as either
//! of its peers is no longer trusted.
//!
//! Programs use it through `certus-node`.
#![expect(missing_docs, reason = "a public item is one that `certus-node` uses; many names need no comment")]

mod accept;
pub mod context;
pub mod credentials;
mod dial_queue;
pub mod dialer;
pub mod directory;
pub mod error;
pub mod links;
mod listener;
pub mod plaintext_clients;
mod postgres_sessions;
pub mod reload;
mod replaceable;
pub mod running;
pub mod shadow;
mod shutdown;
pub mod spec;
mod start;
pub mod stream;
mod tokens;
pub mod traffic;
pub mod validate;

pub use listener::ssh::{SshLogins, SshSession};
pub use spec::access::Access;
pub use spec::ssh::SshUsers;
