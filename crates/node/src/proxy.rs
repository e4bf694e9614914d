//! Proxies plain services between nodes: listeners accept and forward, peers dial out, over TCP, HTTP/2,
//! WebSocket or QUIC.
//!
//! The same policy decides who may connect, whatever the transport. A connection is closed as soon as either
//! of its peers is no longer trusted.

mod bearer;
mod dial_queue;
mod dialer;
pub(crate) mod directory;
mod listener;
mod stream;

mod drain;
mod running;
mod shutdown;
mod start;

pub(crate) mod accept;
mod context;
pub(crate) mod credentials;
mod error;
pub(crate) mod plaintext_clients;
mod postgres_sessions;
pub(crate) mod reload;
pub(crate) mod replaceable;
pub(crate) mod shadow;
pub(crate) mod tokens;
pub(crate) mod traffic;
pub(crate) mod validate;

pub use certus_runtime::net::listen::check_own_address;
pub use certus_transport::proxy_protocol;
pub use context::ProxyContext;
pub(crate) use credentials::agent_credentials::OwnSources;
pub use credentials::credential_store::CredentialStore;
pub use credentials::crls::check_crl;
pub(crate) use credentials::issued::{Issuer, Succession, related_stand_in};
pub(crate) use credentials::stale_gate::{NEVER, StaleGate};
pub use dialer::unix_socket::check_socket;
pub use error::ProxyError;
pub use plaintext_clients::{PlaintextClient, PlaintextClients, PlaintextStatus};
pub use reload::Reloaded;
pub use running::Proxy;
pub(crate) use shadow::{LiveEndpoints, Shadow};
pub use stream::sniff;
pub use validate::check_source_address;

pub use crate::report::failures::{Failure, Failures};
