//! Mutual TLS that keeps enforcing trust on live connections.
//!
//! A [`Publisher`] holds the identity of a process and the trust anchors, issuers and revocations that it
//! checks peers against. [`Server`]s and [`Client`]s read them through [`Credentials`]. Every handshake, full
//! or resumed, ends with one check of the peer against the newest [`Snapshot`] (I11). Publishing a new
//! snapshot closes exactly the connections that it no longer trusts. This crate opens no socket, reads no
//! file and no system clock: it takes any byte stream, and the clock is an argument.
//!
//! ```
//! use certus_tls::{Clock, Publisher, Server, ServerOptions, Snapshot, sweep_each_second};
//! # use certus_pki::AcceptPolicy;
//! # async fn serve(snapshot: Snapshot, clock: Clock, accept: AcceptPolicy, io: tokio::io::DuplexStream)
//! # -> Result<(), Box<dyn std::error::Error>> {
//! let publisher = Publisher::new(snapshot, clock);
//! tokio::spawn(sweep_each_second(publisher.credentials(), |cuts| drop(cuts)));
//! let server = Server::new(publisher.credentials(), ServerOptions::new(accept));
//! let stream = server.accept(io).await?;
//! let client = stream.peer().map(|peer| peer.peer.name());
//! # let _ = client;
//! # Ok(())
//! # }
//! ```
//!
//! Where TLS does not authenticate the peer, an end-to-end session inside the connection can. The
//! [`Admission`] of the connection then checks the policy again. It can be kept apart from the stream, and
//! signals when the connection is drained or cut:
//!
//! ```
//! # use certus_pki::{AgentId, Rejection};
//! # use certus_tls::TlsStream;
//! # async fn proxy<IO>(stream: &TlsStream<IO>, proven: AgentId) -> Result<(), Rejection> {
//! let admission = stream.admission().clone();
//! admission.prove_agent(proven)?;
//! tokio::select! {
//!     () = admission.draining().cancelled_owned() => { /* finish the requests in progress */ }
//!     () = admission.cancelled().cancelled_owned() => { /* cut: admission.cut() has the reason */ }
//! }
//! # Ok(())
//! # }
//! ```
//!
//! With the feature `quic`, on by default, QUIC uses the same handshake and checks. Recheck the peer for each
//! new stream, which costs nothing while trust and policy are unchanged, and close the QUIC connection when its
//! admission is cancelled:
//!
//! ```
//! # use certus_tls::{HandshakeError, Server};
//! # async fn serve(server: &Server, endpoint: &quinn::Endpoint) -> Result<(), HandshakeError> {
//! while let Some(incoming) = endpoint.accept().await {
//!     let quic = server.accept_quic(incoming, 100).await?;
//!     let (admission, connection) = (quic.admission(), quic.connection());
//!     loop {
//!         let stream = tokio::select! {
//!             stream = connection.accept_bi() => stream,
//!             () = admission.cancelled().cancelled_owned() => break connection.close(0u32.into(), b"cut"),
//!         };
//!         match stream {
//!             Ok((send, receive)) if admission.recheck().is_ok() => drop((send, receive)),
//!             _ => break,
//!         }
//!     }
//! }
//! # Ok(())
//! # }
//! ```

// The identity and trust of a process, as snapshots, and their publication.
mod credentials;
mod trust;

// Handshakes, and the check of the peer that ends each of them.
mod error;
mod handshake;
mod peer_check;
mod provider;

// Live connections, which are drained or cut when trust changes.
mod connections;

// Deprecated aliases.

// The unit tests share a module with the integration tests, which name this crate from outside.
#[cfg(test)]
extern crate self as certus_tls;
#[cfg(test)]
mod tests;

pub use connections::connection::BearerCaller;
pub use connections::connection_info::{ConnectionId, ConnectionInfo, CutRecord, PeerIdentity};
pub use connections::lifecycle::{Action, Cut, CutReason, Lifecycle};
#[doc(hidden)]
pub use connections::registry::LiveConnection;
pub use connections::registry::{ChangedBy, Holder, Registry};
pub use credentials::{Credentials, Follower, Publisher, sweep_each_second};
pub use error::{AcceptError, HandshakeError, explain_read_error, explain_source};
pub use handshake::acme_challenges::{AcmeChallenges, server_name as acme_server_name};
pub use handshake::alpn_probe::probe_alpn;
pub use handshake::bootstrap::connect_pinned;
pub use handshake::client::{Client, ClientOptions};
pub use handshake::danger;
#[cfg(feature = "quic")]
pub use handshake::quic;
pub use handshake::rustls_config::{ServerIdentity, client_config, server_config};
pub use handshake::server::{ClientCertificate, Server, ServerOptions, Versions};
pub use handshake::stream::TlsStream;
pub use peer_check::admission::Admission;
/// The version of rustls whose types are in the signatures of [`client_config`] and [`server_config`].
pub use rustls;
pub use trust::identity::{Identity, IdentityError};
pub use trust::pinned_keys::{PinnedPeer, PinnedPeerKeys};
pub use trust::snapshot::{PublishError, Snapshot};

/// A certificate chain in DER, leaf first. A connection shares it with the sessions that can be resumed.
pub(crate) type Chain = std::sync::Arc<[Vec<u8>]>;

/// Returns the current time: the system clock in a daemon, a simulated one in tests.
pub type Clock = std::sync::Arc<dyn Fn() -> certus_pki::UnixTime + Send + Sync>;
