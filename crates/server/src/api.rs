//! The managers' API: authentication, authorisation and the services.

mod audit;
mod auth_layer;
pub mod authorise;
mod bootstrap;
mod cluster;
mod directory;
mod endings;
mod enforcement;
mod listen;
mod lists;
mod node;
mod node_list;
mod page;
mod programs;
mod quorum;
mod raft_sender;
mod refusal_audit;
mod reports;
mod resolve_name;
mod restored;
mod services;
mod tokens;

pub use cluster::rules::reach_of;

use std::net::SocketAddr;
use std::sync::Arc;

use certus_pki::defaults::REQUEST_BYTES_MAX;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{Purpose, SpiffeId, verify_peer};
use certus_server_core::state::requester::Requester;
use certus_tls::PeerIdentity;
use certus_wire::MESSAGE_BYTES_MAX;
use certus_wire::v1::bootstrap_server::BootstrapServer;
use certus_wire::v1::cluster_server::ClusterServer;
use certus_wire::v1::node_server::NodeServer;
use certus_wire::v1::quorum_server::QuorumServer;
use tonic::service::Routes;
use tonic::{Request, Status};

use crate::context::ManagerContext;

pub(crate) use audit::entries as audit_entries;
pub(crate) use auth_layer::AuthLayer;
pub(crate) use cluster::Cluster;
pub(crate) use listen::serve;

/// The peer of a connection.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    /// The verified peer; `None` if it sent no certificate.
    pub(crate) peer: Option<Arc<PeerIdentity>>,
    /// The certificate chain that the peer sent.
    pub(crate) chain: Arc<[Vec<u8>]>,
    /// The remote address.
    pub(crate) address: SocketAddr,
}

impl Caller {
    /// Returns true if the caller's chain verifies at this moment. A clock may have been wrong at the handshake.
    fn is_valid_now(&self, context: &ManagerContext) -> bool {
        let trust = context.publisher.current();
        verify_peer(&self.chain, trust.bundle(), context.state.now(), Purpose::Client).is_ok()
    }

    /// Returns the SPIFFE ID in the caller's certificate, and the caller's address.
    pub(crate) fn node(&self) -> Option<(&SpiffeId, SocketAddr)> {
        Some((self.peer.as_ref()?.peer.identity.as_ref()?, self.address))
    }

    /// Returns the caller as the audit log records it: SPIFFE ID and IP address, without the port.
    fn requester(&self) -> Requester {
        let node = self.node().map(|(node, _)| node.clone());
        Requester { node, address: self.address.ip().to_canonical() }
    }
}

/// Returns the routes of all services, without authorisation: [`AuthLayer`] adds that.
pub(crate) fn routes(context: &Arc<ManagerContext>) -> Routes {
    let bootstrap = BootstrapServer::new(bootstrap::Bootstrap { context: context.clone() });
    let node = NodeServer::new(node::Node { context: context.clone() });
    let cluster = ClusterServer::new(cluster::Cluster { context: context.clone() });
    let quorum = QuorumServer::new(quorum::Quorum { context: context.clone() });
    Routes::new(bootstrap.max_decoding_message_size(REQUEST_BYTES_MAX))
        .add_service(node.max_decoding_message_size(REQUEST_BYTES_MAX))
        .add_service(cluster.max_decoding_message_size(REQUEST_BYTES_MAX))
        .add_service(quorum.max_decoding_message_size(MESSAGE_BYTES_MAX))
}

/// Returns the verified peer of a call. The authorisation layer rejects calls that need a certificate and
/// have none.
pub(crate) fn peer_of<T>(request: &Request<T>) -> Result<Arc<PeerIdentity>, Status> {
    let caller = request.extensions().get::<Caller>();
    caller.and_then(|caller| caller.peer.clone()).ok_or_else(|| {
        let what = "this call needs a client certificate";
        refuse(Diagnostic::new(certus_pki::error_code::NO_CERTIFICATE, what))
    })
}

/// Returns the SPIFFE ID of the caller.
pub(crate) fn caller_of<T>(request: &Request<T>) -> Result<SpiffeId, Status> {
    identity_of(&*peer_of(request)?)
}

/// Returns the SPIFFE ID of a verified peer. A cluster's bundle accepts no certificate without a SPIFFE ID.
pub(crate) fn identity_of(peer: &PeerIdentity) -> Result<SpiffeId, Status> {
    peer.peer.identity.clone().ok_or_else(|| {
        let what = "this call needs a certificate with an identity of the cluster";
        refuse(Diagnostic::new(certus_pki::error_code::NO_IDENTITY, what))
    })
}

/// Runs a long-waiting call, and cancels it when the manager stops. The client then retries at another
/// manager.
pub(crate) async fn unless_stopping<T>(
    context: &ManagerContext,
    call: impl Future<Output = T>,
) -> Result<T, Status> {
    context.stopping.run_until_cancelled(call).await.ok_or_else(stopping)
}

fn stopping() -> Status {
    refuse(Diagnostic::new(certus_pki::error_code::UNAVAILABLE, "this manager is stopping"))
}

/// Converts an error to a gRPC status.
pub(crate) fn refuse(error: impl Explain) -> Status {
    certus_wire::status::to_status(&error.explain())
}

/// Returns the error of a later step of a call whose first one is committed. `done` says what that has changed.
pub(crate) fn after(status: &tonic::Status, done: &str) -> tonic::Status {
    refuse(certus_wire::status::from_status(status).after(done, "repeat the command for the rest"))
}

/// Returns the refusal of a peer of this `kind` that lacks a feature of the baseline.
fn too_old(kind: &str) -> certus_pki::Diagnostic {
    let message =
        format!("this {kind} is older than {}, which managers require", certus_pki::OLDEST_SUPPORTED_VERSION);
    certus_pki::Diagnostic::new(certus_pki::error_code::VERSIONS_DIFFER, message)
}
