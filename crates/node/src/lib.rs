//! A node of a cluster or a standalone agent. A node joins with one token, renews its certificate, watches
//! the managers for changes, and proxies services over mutual TLS.
//!
//! The managers decide about certificates; this crate only requests them. It is the public interface of the
//! internal crates `certus-client`, `certus-sources`, `certus-transport` and `certus-runtime`. Its parts also
//! work alone: [`embed`] for programs that speak mutual TLS themselves, [`Api`] for command lines, [`admin`]
//! and [`Metrics`] for managers.
//!
//! Features, all on by default, leave out what a program does not use:
//!
//! | feature | adds |
//! |---|---|
//! | `cluster` | nodes of clusters and agents: [`NodeBuilder`], [`proxy`], [`api`]; includes the others |
//! | `quic` | endpoints over QUIC |
//! | `http` | listeners for axum, connectors for hyper |
//! | `grpc` | listeners for tonic; includes `http` |
//! | `pkcs12` | certificates in PKCS#12 containers |
//!
//! ```no_run
//! use certus_node::{NodeBuilder, Settings};
//!
//! # async fn run(token: certus_pki::JoinToken) -> Result<(), Box<dyn std::error::Error>> {
//! let mut settings = Settings::default();
//! settings.managers = vec!["10.0.0.7:7443".to_owned()];
//! let worker = NodeBuilder::worker("/var/lib/certus").id(Some("web-1".parse()?)).token(Some(token));
//! let node = worker.settings(settings).start().await?;
//! println!("{} runs", node.name());
//! node.shutdown().await;
//! # Ok(())
//! # }
//! ```

// The modules that both endpoints and nodes use.
pub mod embed;
mod parts;

// Nodes of clusters, and agents.
#[cfg(feature = "cluster")]
pub mod admin;
#[cfg(feature = "cluster")]
mod audit_file;
#[cfg(feature = "cluster")]
mod config_handle;
#[cfg(feature = "cluster")]
pub mod crl_file;
#[cfg(feature = "cluster")]
mod member;
#[cfg(feature = "cluster")]
mod node;
#[cfg(feature = "cluster")]
#[doc(hidden)]
pub mod programs;
#[cfg(feature = "cluster")]
pub mod proxy;

#[cfg(feature = "cluster")]
mod takeover;
#[cfg(feature = "cluster")]
mod workloads;

pub use certus_runtime::clock::system_clock;
pub use certus_runtime::listener_options::Limits;
pub use certus_runtime::metrics::{Metrics, Side};
pub use certus_runtime::net::connect::connect_once as connect;
pub use certus_runtime::net::listen::{listen, listen_hint};
pub use certus_runtime::report::audit::{AUDIT_TARGET, AuditEvent, AuditKind};
pub use certus_runtime::report::failures::{Failure, Failures};
pub use embed::{Endpoint, EndpointBuilder, TlsOptions, TlsSource};
pub use parts::*;

#[cfg(feature = "cluster")]
pub use audit_file::AUDIT_FILES;
#[cfg(feature = "cluster")]
pub use certus_client::api::{Api, ApiError, JoinError, Joined, join};
#[cfg(feature = "cluster")]
pub use certus_client::files::{IdentityDir, NewCredentials, NodeDir, Stored};
#[cfg(feature = "cluster")]
pub use certus_client::readmission::readmission_hint;
#[cfg(feature = "cluster")]
pub use certus_node_proxy::context::ProxyContext;
#[cfg(feature = "cluster")]
pub use certus_node_proxy::credentials::credential_store::CredentialStore;
#[cfg(feature = "cluster")]
pub use certus_node_proxy::error::ProxyError;
#[cfg(feature = "cluster")]
pub use certus_node_proxy::plaintext_clients::{PlaintextClient, PlaintextClients, PlaintextStatus};
#[cfg(feature = "cluster")]
pub use certus_node_proxy::reload::Reloaded;
#[cfg(feature = "cluster")]
pub use certus_node_proxy::running::Proxy;
#[cfg(feature = "cluster")]
pub use certus_node_proxy::spec::{
    Backend, Balance, CloseNotify, E2e, HealthSpec, ListenerSpec, Mtls, OnStale, PeerId, PeerSpec,
    ProxyProtocol, SocketAccess, Staleness, Times, TlsSpec, Transport, WS_PATH,
};
#[cfg(feature = "cluster")]
pub use certus_os::files::FileError;
#[cfg(feature = "cluster")]
pub use certus_runtime::net::listen::sockets::Listening;
#[cfg(feature = "cluster")]
pub use certus_sources::bearer::BearerSpec;
#[cfg(feature = "cluster")]
pub use certus_sources::{MaterialSpec, Pem};
#[cfg(feature = "cluster")]
pub use certus_transport::e2e::{AgentKey, E2eError, E2eStream};
#[cfg(feature = "cluster")]
pub use config_handle::Settings;
#[cfg(feature = "cluster")]
pub use member::enrol::{EnrolError, EnrolOptions, Enrolled, enrol};
#[cfg(feature = "cluster")]
#[doc(hidden)]
pub use member::enrol::{
    Enrolment, JoinMethod,
    by_rule::{RuleJoin, no_pin},
};
#[cfg(feature = "cluster")]
pub use member::renew::RenewError;
#[cfg(feature = "cluster")]
pub use node::{ForAgent, ForWorker, Node, NodeBuilder, StartError};
#[cfg(feature = "cluster")]
pub use takeover::Succession;
#[cfg(feature = "cluster")]
pub use workloads::WorkloadSpec;

/// Builds endpoints. With the feature `cluster` it is the node of a cluster too.
#[cfg(not(feature = "cluster"))]
pub enum Node {}
