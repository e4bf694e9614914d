//! Proxies plain services between nodes: listeners accept and forward, peers dial out, over TCP, HTTP/2,
//! WebSocket or QUIC.
//!
//! The same policy decides who may connect, whatever the transport. A connection is closed as soon as either
//! of its peers is no longer trusted.

pub use certus_node_proxy::context::ProxyContext;
pub use certus_node_proxy::credentials::credential_store::CredentialStore;
pub use certus_node_proxy::credentials::crls::check_crl;
#[doc(hidden)]
pub use certus_node_proxy::dialer::single::SingleUse;
pub use certus_node_proxy::dialer::unix_socket::check_socket;
pub use certus_node_proxy::error::ProxyError;
pub use certus_node_proxy::plaintext_clients::{PlaintextClient, PlaintextClients, PlaintextStatus};
pub use certus_node_proxy::reload::Reloaded;
pub use certus_node_proxy::running::Proxy;
pub use certus_node_proxy::stream::sniff;
pub use certus_node_proxy::validate::check_source_address;
pub use certus_runtime::net::listen::check_own_address;
pub use certus_runtime::report::failures::{Failure, Failures};
pub use certus_transport::proxy_protocol;
