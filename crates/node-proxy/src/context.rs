//! The state that all listeners and peers of one proxy share.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{UnixTime, error_code};
use certus_runtime::metrics::Metrics;
use certus_runtime::net::listen::sockets::Inherited;
use certus_runtime::net::listen::{Socket, Wildcard, bound_at, open_all_as};
use certus_runtime::report::audit::{self, AuditKind, ConnectionDetails};
use certus_runtime::report::failures::Failures;
use certus_tls::{Admission, Credentials, explain_source};
use certus_transport::e2e::AgentKey;
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::credentials::credential_store::{CredentialSpec, CredentialStore};
use crate::credentials::stale_gate::StaleGate;
use crate::directory::Directory;
use crate::error::ProxyError;
use crate::links::Links;
use crate::links::calls::Calls;
use crate::links::lines::Lines;
use crate::plaintext_clients::PlaintextClients;
use crate::postgres_sessions::PostgresSessions;
use crate::spec::access::Access;
use crate::tokens::SharedKeys;

/// The ALPN protocol of a stream without an end-to-end session.
pub(crate) const ALPN: &[u8] = b"certus/1";
/// The ALPN protocol of a stream with an end-to-end session.
pub(crate) const ALPN_E2E: &[u8] = b"certus-e2e/1";
/// As [`ALPN`], but the listener first sends two bytes: zero if its service has accepted the connection, or an error code.
pub(crate) const ALPN_CONFIRMED: &[u8] = b"certus-confirmed/1";
/// How long the orderly end of a connection may take: the peer may be gone.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The shared state of listeners and peers. Cheap to clone.
#[derive(Clone)]
pub struct ProxyContext {
    /// The credentials of all listeners and peers.
    pub wallet: CredentialStore,
    /// The key for end-to-end sessions. Without it there are none.
    pub key: Option<Arc<AgentKey>>,
    /// The node's metrics.
    pub metrics: Metrics,
    /// The latest failures.
    pub failures: Failures,
    /// The plaintext clients of permissive listeners.
    pub clear: PlaintextClients,
    /// Refuses new connections while revocation data is stale.
    #[doc(hidden)]
    pub stale: StaleGate,
    /// If set, listeners and local ports accept nothing until it is cancelled. Clients wait in the system's backlog.
    #[doc(hidden)]
    pub held_until: Option<CancellationToken>,
    /// The sockets that the previous process listened on.
    #[doc(hidden)]
    pub inherited: Inherited,
    /// The keys of bearer tokens.
    #[doc(hidden)]
    pub bearer_keys: SharedKeys,
    /// The sessions that a cancel request may name. They outlive a reload of their listener.
    pub(crate) postgres_sessions: PostgresSessions,
    /// The counts for the reports to the managers.
    pub(crate) links: Arc<Links>,
    /// The sums for the managers' access log.
    #[doc(hidden)]
    pub calls: Calls,
    /// Takes the line of each connection.
    #[doc(hidden)]
    pub lines: Option<Lines>,
    /// The replicas of the services that the peers call.
    pub(crate) directory: Directory,
    /// The cluster's access rules.
    pub(crate) access: Access,
    /// The state that the listeners with `health` share.
    pub(crate) availability: Arc<Availability>,
    /// The tasks of dialed HTTP/2 connections, which still send data after their streams have ended.
    pub(crate) h2_drivers: TaskTracker,
}

impl ProxyContext {
    /// Creates a context with the node's own credentials, and without a key for end-to-end sessions.
    pub fn new(own: Credentials, metrics: Metrics) -> ProxyContext {
        let failures = Failures::new(own.clock().clone());
        let links = Arc::<Links>::default();
        let clear = PlaintextClients::new(own.clock().clone(), metrics.clone());
        let access = Access::new(links.clone(), own.clone());
        let wallet = CredentialStore::new(own).with_trail(failures.trail().clone());
        let stale = StaleGate::default();
        let inherited = Inherited::default();
        ProxyContext {
            wallet,
            key: None,
            metrics,
            failures,
            clear,
            stale,
            held_until: None,
            inherited,
            bearer_keys: SharedKeys::default(),
            postgres_sessions: PostgresSessions::default(),
            links,
            calls: Calls::default(),
            lines: None,
            directory: Directory::default(),
            access,
            availability: Arc::default(),
            h2_drivers: TaskTracker::new(),
        }
    }

    /// Reports a peer that was accepted with an expired certificate (`allow_expired`).
    pub(crate) fn report_expired(&self, details: ConnectionDetails<'_>, admission: &Admission) {
        let Some(peer) = admission.peer().filter(|peer| peer.peer.expired) else { return };
        self.metrics.expired_admitted(details.name);
        tracing::warn!(name = details.name, peer = peer.name(), not_after = %peer.peer.not_after,
            "accepted a peer with an expired certificate: allow_expired");
        let why = audit::expired(peer.peer.not_after, self.wallet.own().now());
        self.failures.trail().report(
            AuditKind::ExpiredAdmitted,
            ConnectionDetails { peer: &peer.name(), ..details },
            why,
        );
    }

    /// Records a connection that was refused or has failed.
    pub(crate) fn report_failure(&self, details: ConnectionDetails<'_>, why: Diagnostic) {
        let ConnectionDetails { side, name, transport, remote, peer } = details;
        self.links.failed(details, &why, false, self.wallet.own().now());
        self.failures.record(side, name, transport, remote, peer, why);
    }

    /// Reports that a connection was cut, if it was. Further calls report nothing.
    pub(crate) fn report_cut(&self, details: ConnectionDetails<'_>, admission: &Admission) {
        if let Some(cut) = admission.take_cut() {
            let peer = admission.peer_name();
            let why = cut.explain();
            // A connection that ends because of a rotation is no failure.
            if AuditKind::of(why.code).is_some() {
                let party = if details.peer.is_empty() { &peer } else { details.peer };
                self.links.failed(
                    ConnectionDetails { peer: party, ..details },
                    &why,
                    true,
                    self.wallet.own().now(),
                );
            }
            self.failures.trail().report(AuditKind::Cut, ConnectionDetails { peer: &peer, ..details }, why);
        }
    }

    /// Listens on every address of a name. Also returns the first bound address.
    pub(crate) async fn listen<S: Socket>(
        &self,
        name: &str,
        address: &str,
        wildcard: Wildcard,
    ) -> Result<(Vec<S>, SocketAddr), ProxyError> {
        let failed = |error| ProxyError::Listen { name: name.to_owned(), address: address.to_owned(), error };
        let sockets: Vec<S> = open_all_as(wildcard, name, address, &self.inherited).await.map_err(failed)?;
        let bound = sockets.first().map_or_else(|| Err(io::ErrorKind::AddrNotAvailable.into()), S::bound);
        let bound = bound.map_err(failed)?;
        tracing::info!(name, address = bound_at(&sockets), "listening");
        Ok((sockets, bound))
    }
}

/// The state that the listeners with `health` share.
#[derive(Default)]
pub(crate) struct Availability {
    pub(crate) drained_since: Mutex<Option<UnixTime>>,
    /// Notified when the managers need a new report.
    pub(crate) changed: Notify,
}

/// A listener or peer that a reload can replace by another at the same address. Clones see the same one.
pub(crate) struct Current<E>(Arc<RwLock<Arc<E>>>);

impl<E> Clone for Current<E> {
    fn clone(&self) -> Current<E> {
        Current(self.0.clone())
    }
}

impl<E> Current<E> {
    pub(crate) fn new(endpoint: E) -> Current<E> {
        Current(Arc::new(RwLock::new(Arc::new(endpoint))))
    }

    pub(crate) fn get(&self) -> Arc<E> {
        self.0.read().clone()
    }

    pub(crate) fn set(&self, endpoint: Arc<E>) {
        *self.0.write() = endpoint;
    }
}

/// Describes a connection that failed because this node shuts down.
pub(crate) fn node_stops() -> Diagnostic {
    Diagnostic::new(error_code::UNAVAILABLE, "this node is shutting down")
}

/// Describes why a protocol failed: by the refusal or cut of the TLS connection below it, if there is one.
pub(crate) fn root_cause<E: std::error::Error + Explain + 'static>(error: &E) -> Diagnostic {
    explain_source(error).unwrap_or_else(|| error.explain())
}

pub(crate) async fn credentials_for(
    context: &ProxyContext,
    name: &str,
    wanted_credentials: &CredentialSpec,
) -> Result<Credentials, ProxyError> {
    let credentials = context.wallet.credentials(wanted_credentials).await;
    credentials.map_err(|why| ProxyError::Material { name: name.to_owned(), why })
}
