//! A library for your own program: mutual TLS for its servers and clients.
//!
//! [`Node::builder`](crate::Node::builder) creates an [`Endpoint`]: one identity, whose certificates, trusted
//! roots, revocations and policy can change at any time. It creates [listeners](Endpoint::listen) and
//! [connectors](Endpoint::connector) that work directly with axum, hyper, tonic and tungstenite, and
//! [QUIC](Endpoint::quic_listen) connections. Handlers receive the verified peer as a [`PeerInfo`].
//!
//! ```no_run
//! use axum::{Router, routing::get};
//! use certus_node::Node;
//! use certus_node::embed::{ListenOptions, PeerInfo, TlsOptions, TlsSource, alpn};
//!
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! let source = TlsSource::files("/etc/app/node.crt", "/etc/app/node.key", "/etc/app/ca.crt");
//! let endpoint = Node::builder().name("orders").tls(TlsOptions::new(source)).build().await?;
//!
//! let hello = |peer: PeerInfo| async move { format!("hello, {}", peer.name()) };
//! let app = Router::new().route("/", get(hello));
//! let listener =
//!     endpoint.listen_with("0.0.0.0:8443", ListenOptions::default().alpn(alpn::HTTP)).await?;
//! axum::serve(listener, app.into_make_service_with_connect_info::<PeerInfo>()).await?;
//! # Ok(())
//! # }
//! ```
//!
//! Programs that use rustls themselves, such as reqwest, take a [configuration](Connector::client_config).
//!
//! Every handshake, full or resumed, ends with a check against the latest trust and policy before the
//! application receives any data. Invalid files never replace valid credentials. Every validation failure is
//! an [audit event](Endpoint::audit).

pub mod alpn;
mod builder;
pub mod danger;
mod destination;
mod endpoint;
mod error;
mod inner;
mod options;
mod source;

#[cfg(feature = "http")]
mod bearer;
mod connector;
#[cfg(feature = "http")]
mod http;
mod listener;
#[cfg(feature = "quic")]
mod quic;
mod rustls_config;
mod stream;

mod audit;

#[cfg(feature = "http")]
pub use bearer::{BearerLayer, BearerService};
pub use builder::{EndpointBuilder, explain_error};
pub use connector::Connector;
pub use endpoint::Endpoint;
pub use error::EndpointError;
pub use listener::{ListenOptions, Listener};
pub use options::{Policy, TlsOptions};
#[cfg(feature = "quic")]
pub use quic::{QuicListener, QuicPeer};
pub use source::{SourceKind, TlsSource, UnknownSource};
pub use stream::{PeerInfo, PeerStream};

// Types of lower crates that occur in this module's signatures, so that users need not depend on those
// crates.
pub use certus_pki::accept::GRACE_MAX;
pub use certus_pki::csr_policy::NamePattern;
pub use certus_pki::{
    Allow, AltName, Diagnostic, EndpointUrl, Explain, KeyPolicy, Lifetime, Peer, San, SpiffeId,
};
/// The version of rustls whose configurations [`Connector::client_config`] and [`Endpoint::server_config`]
/// return.
pub use certus_tls::rustls;
pub use certus_tls::{
    Action, ClientCertificate, Cut, CutRecord, HandshakeError, Lifecycle, PeerIdentity, Versions,
};

pub use certus_pki::OnOutdated;
#[cfg(feature = "http")]
pub use certus_pki::jwt::JwtClaims;
pub use certus_runtime::metrics::Side;
pub use certus_runtime::report::audit::{AUDIT_TARGET, AuditEvent, AuditKind};
pub use certus_sources::CrlSpec;
pub use certus_sources::bearer::BearerSpec;
