//! A built endpoint. Its credentials and policy can change at any time.

use std::sync::{Arc, Weak};

use certus_pki::Allow;
use certus_pki::diagnostic::Explain;
use certus_runtime::metrics::{Metrics, SourceStatus};
use certus_runtime::report::audit::AuditEvent;
use certus_runtime::report::failures::Failures;
use certus_sources::check_own;
use certus_tls::{Credentials, CutRecord, Registry};
use tokio::net::ToSocketAddrs;
use tokio::sync::{broadcast, watch};

use super::connector::Connector;
use super::error::EndpointError;
use super::inner::Inner;
use super::listener::{ListenOptions, Listener};
use super::options::Policy;

#[cfg(feature = "quic")]
use super::quic::QuicListener;

/// One identity in this process, and everything that listens and connects with it. Clones share it.
///
/// Certificates, trusted roots, revocations and policy can change at any time. New handshakes use the latest
/// ones, and connections that are no longer trusted are cut. This works as long as the endpoint, or a
/// listener, connector or stream from it, lives.
#[derive(Clone)]
pub struct Endpoint(pub(super) Arc<Inner>);

impl Endpoint {
    /// Returns the id, if one was set.
    pub fn id(&self) -> Option<&str> {
        self.0.id.as_deref()
    }

    /// Returns the display name.
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// Returns the address given to the builder.
    pub fn address(&self) -> Option<&str> {
        self.0.address.as_deref()
    }

    /// Listens on `address` for peers that the policy accepts, without an application protocol (ALPN).
    ///
    /// # Errors
    /// [`EndpointError::Listen`].
    pub async fn listen(&self, address: impl ToSocketAddrs + ToString) -> Result<Listener, EndpointError> {
        self.listen_with(address, ListenOptions::default()).await
    }

    /// Listens like [`listen`](Endpoint::listen), with protocols and limits.
    ///
    /// # Errors
    /// [`EndpointError::Listen`].
    pub async fn listen_with(
        &self,
        address: impl ToSocketAddrs + ToString,
        options: ListenOptions,
    ) -> Result<Listener, EndpointError> {
        Listener::bind(self.0.clone(), address, options).await
    }

    #[cfg(feature = "quic")]
    /// Listens for QUIC connections on `address`, a UDP port.
    ///
    /// # Errors
    /// [`EndpointError::Listen`], or the endpoint has no certificate.
    pub async fn quic_listen(
        &self,
        address: impl ToSocketAddrs + ToString,
        options: ListenOptions,
    ) -> Result<QuicListener, EndpointError> {
        QuicListener::bind(self.0.clone(), address, options).await
    }

    /// Returns a connector that verifies the host name: the certificate must be for the dialed host (RFC
    /// 9525).
    pub fn connector(&self) -> Connector {
        Connector::new(self.0.clone(), None)
    }

    /// Returns a connector that verifies the identity, whatever the address: `allow` must match the
    /// certificate, for example `spiffe://prod/worker/web-1` or `key:…`. The host name is checked only if
    /// [`Connector::server_name`] is set, so [`Allow::Anyone`] accepts every certificate below the trusted
    /// roots.
    pub fn connector_to(&self, allow: impl Into<Allow>) -> Connector {
        Connector::new(self.0.clone(), Some(allow.into()))
    }

    /// Returns the policy in force.
    pub fn policy(&self) -> Policy {
        self.0.policy_users().policy.clone()
    }

    /// Replaces the policy for all listeners and connectors. Sessions of the old policy cannot be resumed.
    /// Live connections that the new one refuses are closed as the lifecycle says; those that were cut at
    /// once are returned.
    ///
    /// # Errors
    /// The policy contradicts itself or the endpoint's options, or the endpoint's own key is of a type that
    /// it does not accept. The old policy stays in force then.
    pub fn set_policy(&self, policy: Policy) -> Result<Vec<CutRecord>, EndpointError> {
        policy.check()?;
        if !self.0.rules.verify_chain && !policy.is_open() {
            return Err(EndpointError::NothingVerified);
        }
        let current = self.0.credentials.current();
        if let (Some((.., keys)), Some(own)) = (&self.0.following, current.identity()) {
            check_own(policy.keys, own.leaf()).map_err(|error| EndpointError::Material(error.explain()))?;
            keys.set(policy.keys);
        }
        let mut policy_users = self.0.policy_users();
        policy_users.policy = policy;
        policy_users.remove_dropped();
        let mut cuts = Vec::new();
        for server in policy_users.servers.iter().filter_map(Weak::upgrade) {
            cuts.extend(server.set_accept(policy_users.policy.accept(policy_users.policy.allow.clone())));
        }
        for dialer in policy_users.dialers.iter().filter_map(Weak::upgrade) {
            let accept = policy_users.policy.accept(dialer.allow.clone());
            let accept = match &dialer.name {
                Some(name) => accept.named(name.clone()),
                None => accept,
            };
            cuts.extend(dialer.client.set_accept(accept));
        }
        tracing::info!(endpoint = self.0.name, cut = cuts.len(), "a new policy is in force");
        Ok(cuts)
    }

    /// Returns the live identity and trust, for clients and servers that are created elsewhere.
    pub fn credentials(&self) -> Credentials {
        self.0.credentials.clone()
    }

    /// Returns the registry of live connections.
    pub fn registry(&self) -> &Arc<Registry> {
        self.0.credentials.registry()
    }

    /// Returns the status of the source: age, failures, expiry alarms. `None` for a cluster's node, which
    /// reports that in its own metrics.
    pub fn status(&self) -> Option<watch::Receiver<SourceStatus>> {
        self.0.following.as_ref().map(|(status, ..)| status.clone())
    }

    /// Checks the source for changes now. This also happens periodically. Vault is asked for another
    /// certificate.
    pub fn reload(&self) {
        if let Some((_, reload, _)) = &self.0.following {
            reload.notify_one();
        }
    }

    /// Returns the latest failures.
    pub fn failures(&self) -> &Failures {
        &self.0.audit.failures
    }

    /// Subscribes to audit events: validation failures and accepted expired peers. A subscriber that lags
    /// receives the number of missed events.
    pub fn audit(&self) -> broadcast::Receiver<AuditEvent> {
        self.0.audit.subscribe()
    }

    /// Returns the number of peers that were accepted with an expired certificate.
    pub fn expired_admitted(&self) -> u64 {
        self.0.audit.expired_admitted()
    }

    /// Returns the endpoint's metrics, to be added to a registry.
    pub fn metrics(&self) -> &Metrics {
        &self.0.audit.metrics
    }
}
