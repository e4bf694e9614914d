//! Audit events of an endpoint: refused peers, refusals by peers, accepted expired peers, and cut
//! connections.
//!
//! Each event goes to `tracing` under the target `certus::audit` with fixed fields, and to subscribers.
//! Failures are also kept in the list of the latest ones.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{OtherNames, Peer, Rejection, VerifiedPeer};
use certus_runtime::metrics::{Metrics, Side};
use certus_runtime::report::audit::{AuditEvent, AuditKind, ConnectionDetails, Trail, expired};
use certus_runtime::report::failures::Failures;
use certus_tls::{Admission, Clock, Cut, HandshakeError};
use tokio::sync::broadcast;

/// The transport of a connection that a program opened itself.
const TCP: &str = "tcp";

/// Side, transport and remote address of a connection, for events about it.
#[derive(Clone)]
pub(super) struct ConnectionPath {
    pub(super) side: Side,
    pub(super) transport: &'static str,
    pub(super) remote: SocketAddr,
}

/// The audit events, failures and metrics of an endpoint.
pub(super) struct Audit {
    name: String,
    clock: Clock,
    pub(super) failures: Failures,
    pub(super) metrics: Metrics,
    expired: AtomicU64,
}

impl Audit {
    pub(super) fn new(name: String, clock: Clock) -> Audit {
        let failures = Failures::with_trail(Trail::of_endpoint(clock.clone(), &name), clock.clone());
        Audit { name, clock, failures, metrics: Metrics::new(), expired: AtomicU64::new(0) }
    }

    pub(super) fn subscribe(&self) -> broadcast::Receiver<AuditEvent> {
        self.failures.trail().subscribe()
    }

    pub(super) fn expired_admitted(&self) -> u64 {
        self.expired.load(Ordering::Relaxed)
    }

    /// Records the outcome of a handshake.
    pub(super) fn handshake<T>(&self, path: &ConnectionPath, outcome: &Result<T, HandshakeError>) {
        self.metrics.handshake(path.side, outcome.as_ref().map(drop));
        if let Err(error) = outcome {
            self.failed(path, "", error.explain());
        }
    }

    /// Records that the peer refused our certificate after the handshake had completed here (TLS 1.3).
    pub(super) fn refused_late(&self, path: &ConnectionPath, error: &HandshakeError) {
        self.metrics.late_refusal();
        self.failed(path, "", error.explain());
    }

    /// Records a failure on a connection. A validation failure becomes an audit event.
    pub(super) fn failed(&self, path: &ConnectionPath, peer: &str, why: Diagnostic) {
        self.failures.record(path.side, &self.name, path.transport, &path.remote.to_string(), peer, why);
    }

    /// Records an accepted peer. If its certificate has expired, logs a warning and sends an event.
    pub(super) fn admitted(&self, path: &ConnectionPath, admission: &Admission) {
        if let Some(identity) = admission.peer() {
            self.warn_if_expired(
                path.side,
                path.transport,
                &path.remote.to_string(),
                &identity.peer,
                &identity.names,
            );
        }
    }

    /// Records the check of a peer by a configuration of rustls, which does not know its address: `server` is
    /// the name of the server, and empty for a client.
    pub(super) fn checked(&self, side: Side, server: &str, outcome: Result<&VerifiedPeer, &Rejection>) {
        match outcome {
            Ok(peer) => self.warn_if_expired(side, TCP, server, peer, &peer.names),
            Err(rejection) => {
                let why = HandshakeError::Rejected(rejection.clone()).explain();
                self.failures.record(side, &self.name, TCP, server, "", why);
            }
        }
    }

    fn warn_if_expired(
        &self,
        side: Side,
        transport: &'static str,
        remote: &str,
        peer: &Peer,
        names: &OtherNames,
    ) {
        if !peer.expired {
            return;
        }
        self.expired.fetch_add(1, Ordering::Relaxed);
        let why = expired(peer.not_after, (self.clock)());
        let endpoint = &self.name;
        let name = names.name_of(peer);
        tracing::warn!(endpoint, remote, peer = name, code = %why.code, %why,
            "accepted a peer with an expired certificate");
        let details = ConnectionDetails { side, name: &self.name, transport, remote, peer: &name };
        self.failures.trail().report(AuditKind::ExpiredAdmitted, details, why);
    }

    /// Records a cut connection.
    pub(super) fn cut(&self, path: &ConnectionPath, peer: String, cut: &Cut) {
        self.metrics.cut(1);
        let remote = path.remote.to_string();
        let side = path.side;
        let transport = path.transport;
        let details = ConnectionDetails { side, name: &self.name, transport, remote: &remote, peer: &peer };
        self.failures.trail().report(AuditKind::Cut, details, cut.explain());
    }
}
