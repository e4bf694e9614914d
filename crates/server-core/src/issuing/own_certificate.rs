//! Renews this manager's own certificate, also after it expired while the manager was off.
//!
//! The other managers recognise a manager with an expired certificate by the public key on record, and accept
//! only Raft messages and a renewal from it. Managers that were all off thus form a majority first, and renew
//! afterwards.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aws_lc_rs::rand::fill;
use certus_ca::RenewRequest;
use certus_client::files::{IdentityDir, NewCredentials};
use certus_pki::cert::Certificate;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{CertId, Csr, PrivateKey, Sha256, Signer, UnixTime, error_code};
use certus_raft::ProposeError;
use certus_runtime::metrics::Metrics;
use certus_runtime::renewal_schedule::{renewal_due, retry_after, time_until};
use certus_tls::{Credentials, Identity, PublishError, Publisher, Snapshot};
use certus_wire::v1;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use crate::issuing::error::MaintenanceError;
use crate::issuing::issuance::Issuance;
use crate::issuing::issuer_keeper::CLOCK_CHECK;
use crate::issuing::issuers::Issuers;
use crate::issuing::list_gate::Meanwhile;
use crate::issuing::trust_updates::TrustUpdates;
use crate::state::group::Managers;
use crate::state::manager_clients::{says_revoked, with_causes};
use crate::state::replicated_state::StateError;

/// The pause between attempts to replace an expired certificate: a majority may form at any moment, and the
/// manager serves nothing until then.
const RETRY_EXPIRED: Duration = Duration::from_secs(1);
/// The time for another manager to sign and commit.
const REPLY_WITHIN: Duration = Duration::from_secs(10);

/// Renews this manager's certificate.
pub struct OwnCertificate {
    pub managers: Arc<Managers>,
    pub publisher: Arc<Publisher>,
    pub files: IdentityDir,
    pub issuance: Arc<Issuance>,
    pub issuers: Arc<Issuers>,
    pub trust: Arc<TrustUpdates>,
    pub metrics: Metrics,
    /// Cancelled when this manager was removed.
    pub removed: CancellationToken,
    /// Notified when an operator requests a renewal.
    pub requested: Arc<Notify>,
    /// Notified when the root's key can be used here again.
    pub root_back: Arc<Notify>,
    /// True if the renewal needs the root's key, which is offline.
    pub needs_root: AtomicBool,
    /// Held during a renewal.
    pub renewing: tokio::sync::Mutex<()>,
}

impl OwnCertificate {
    /// Renews the certificate when it is due, and when an operator requests it; runs until the manager stops.
    pub async fn keep(&self) {
        let mut jitter = [0];
        let _ = fill(&mut jitter);
        let mut failures = 0_u32;
        let mut credentials = self.publisher.credentials();
        loop {
            let now = self.managers.state.now();
            let wait = match self.renew_if_due(now, jitter[0]).await {
                Ok(due) => {
                    failures = 0;
                    time_until(due, now)
                }
                // Readiness and the status report it, and it can end at any moment.
                Err(MaintenanceError::State(StateError::Clock(_))) => CLOCK_CHECK,
                Err(failed) => {
                    failures += 1;
                    let is_expired = self.is_expired(now);
                    // While this manager waits for the others, log at exponentially growing intervals.
                    if !is_expired || failures.is_power_of_two() {
                        warn!(explanation = %failed.explain(), failures, "the manager's own renewal failed");
                    }
                    let not_after = self.publisher.current().identity().map(|own| own.leaf().not_after);
                    // An issued certificate that cannot be used here costs a log entry each time.
                    let is_wasted =
                        matches!(failed, MaintenanceError::Publish(_) | MaintenanceError::Files(_));
                    match is_expired && !is_wasted {
                        true => RETRY_EXPIRED,
                        false => retry_after(failures, not_after, now, jitter[0]),
                    }
                }
            };
            tokio::select! {
                () = tokio::time::sleep(wait) => {}
                () = self.until_outdated(&mut credentials, now, failures == 0) => {}
                () = self.requested.notified() => {
                    if let Err(failed) = self.renew_now().await {
                        warn!(explanation = %failed.explain(), "the requested renewal failed");
                    }
                }
            }
        }
    }

    /// Waits until the certificate has expired by a jump of the clock after `since`, or is expired under a new bundle. A
    /// bundle can end the issuer, and follows each correction of the cluster's time. With `follows_issuer`, a new issuer for
    /// this certificate ends the wait too.
    async fn until_outdated(&self, credentials: &mut Credentials, since: UnixTime, follows_issuer: bool) {
        let was_expired = self.is_expired(since);
        loop {
            // `self` has the publisher, so the channel stays open.
            let has_changed = tokio::time::timeout(CLOCK_CHECK, credentials.changed()).await.is_ok();
            let is_expired = (has_changed || !was_expired) && self.is_expired(self.managers.state.now());
            if is_expired || (has_changed && follows_issuer && !self.has_right_issuer()) {
                return;
            }
        }
    }

    /// Returns false if the certificate should move to another issuer.
    fn has_right_issuer(&self) -> bool {
        let own = self.publisher.current().identity().and_then(|own| issuer_of(own));
        own.is_none_or(|own| self.issuers.suits_own_certificate(&own).unwrap_or(true))
    }

    /// Renews the certificate at once. Returns the new certificate.
    pub async fn renew_now(&self) -> Result<Certificate, MaintenanceError> {
        let _one_at_a_time = self.renewing.lock().await;
        let snapshot = self.publisher.current();
        self.renew(snapshot.identity().ok_or(MaintenanceError::NoIdentity)?).await?;
        let renewed = self.publisher.current();
        renewed.identity().map(|own| own.leaf().clone()).ok_or(MaintenanceError::NoIdentity)
    }

    /// Renews the certificate if it is due at `now`. Returns when the next renewal is due.
    async fn renew_if_due(&self, now: UnixTime, jitter: u8) -> Result<UnixTime, MaintenanceError> {
        let _one_at_a_time = self.renewing.lock().await;
        let snapshot = self.publisher.current();
        let own = snapshot.identity().ok_or(MaintenanceError::NoIdentity)?;
        self.managers.state.check_clock().map_err(MaintenanceError::State)?;
        if has_expired(&snapshot, now) {
            let renewed = self.renew_expired().await;
            self.note_need_of_root(&renewed);
            return renewed;
        }
        let due = renewal_due(own.leaf(), jitter);
        if now < due && self.has_right_issuer() {
            return Ok(due);
        }
        // After a restart, this certificate shows that the current issuer need not wait again.
        let issuing = self.issuance.key();
        let passes = self.issuance.gate.passes(issuing.issuer.certificate(), Meanwhile::NothingSigns);
        if now < due && !passes.await.map_err(MaintenanceError::State)? {
            return Ok(now);
        }
        self.renew(own).await
    }

    /// Signs a certificate over a new key, and records it in the log like every other.
    async fn renew(&self, own: &Identity) -> Result<UnixTime, MaintenanceError> {
        let key = self.new_key(own)?;
        let issuer = issuer_of(own).ok_or(MaintenanceError::NoIdentity)?;
        let from = CertId { issuer, serial: own.leaf().serial };
        let public_key = key.public_key().clone();
        let request = RenewRequest { node: self.managers.own.clone(), from, public_key };
        let issuing = self.issuers.for_own_certificate()?;
        let chain = self.issuance.renew(request, Some(issuing)).await.map_err(MaintenanceError::Issue)?;
        // The issuer may be newer than this manager's bundle.
        self.trust.apply()?;
        self.install(&key, &chain)
    }

    /// Generates a key of the cluster's key type, or else of the type of the current key.
    fn new_key(&self, own: &Identity) -> Result<PrivateKey, MaintenanceError> {
        let cluster = self
            .managers
            .state
            .read(|view| certus_ca::cluster_state(view))
            .map_err(MaintenanceError::State)?;
        let key_type = cluster.and_then(|cluster| cluster.key_type());
        PrivateKey::generate(key_type.unwrap_or_else(|| own.leaf().public_key.key_type()))
            .map_err(MaintenanceError::Key)
    }

    /// Uses a new certificate from now on. Returns when it is due for renewal.
    fn install(&self, key: &PrivateKey, chain: &[Vec<u8>]) -> Result<UnixTime, MaintenanceError> {
        let identity = Arc::new(Identity::new(key, chain.to_vec()).map_err(MaintenanceError::Identity)?);
        let bundle = self.publisher.current().bundle().clone();
        // Checked, then stored, then used: a bad answer replaces nothing (I9).
        let snapshot = Snapshot::new(Some(identity.clone()), bundle.clone());
        snapshot.check(self.managers.state.now()).map_err(MaintenanceError::Publish)?;
        self.files.store(&NewCredentials { key, chain, bundle: &bundle }).map_err(MaintenanceError::Files)?;
        self.publisher.publish_identity(identity.clone()).map_err(MaintenanceError::Publish)?;
        if let Some(clients) = self.managers.state.clients() {
            clients.reconnect();
        }
        self.metrics.renewed();
        info!(not_after = %identity.leaf().not_after, "the manager renewed its own certificate");
        Ok(renewal_due(identity.leaf(), 0))
    }

    /// Replaces an expired certificate. Returns when the new one is due for renewal.
    ///
    /// A leader, or the only manager, signs the certificate itself, with a new issuer if that is due. A
    /// follower, and a leader whose issuers cannot sign while the root is offline, request the certificate
    /// from another manager. Managers accept a renewal from a manager with an expired certificate, but no
    /// commands.
    async fn renew_expired(&self) -> Result<UnixTime, MaintenanceError> {
        let snapshot = self.publisher.current();
        let own = snapshot.identity().ok_or(MaintenanceError::NoIdentity)?;
        let state = &self.managers.state;
        if !state.replica.status().leading {
            return self.renew_at_other_manager(own).await;
        }
        // An issuer that is due and cannot be replaced may still sign.
        let issuer = self.issuers.replace_if_due(state.now()).await;
        let failed = match self.renew(own).await {
            Ok(due) => return Ok(due),
            Err(failed) => issuer.err().unwrap_or(failed),
        };
        self.renew_at_other_manager(own).await.map_err(|_| failed)
    }

    /// Replaces an expired certificate. If that needs the root's key and the root is offline, waits until it
    /// is online.
    pub async fn renew_expired_with_root(&self) -> Result<(), MaintenanceError> {
        loop {
            let back = self.root_back.notified();
            let renewed = self.renew_expired().await;
            let needs_root = self.note_need_of_root(&renewed);
            match renewed {
                Err(failed) if needs_root => {
                    error!(explanation = %failed.explain(), "the manager cannot serve until the root is back");
                    back.await;
                }
                renewed => return renewed.map(drop),
            }
        }
    }

    /// Gets a new certificate from another manager, and installs it.
    async fn renew_at_other_manager(&self, own: &Identity) -> Result<UnixTime, MaintenanceError> {
        // The signer may have joined while this manager was off.
        if !self.managers.state.catch_up().await {
            let no_leader = ProposeError::NotLeading { leader: None };
            return Err(MaintenanceError::State(StateError::Proposal(no_leader)));
        }
        self.managers.state.check_clock().map_err(MaintenanceError::State)?;
        self.trust.apply()?;
        let key = self.new_key(own)?;
        let chain = self.request_certificate(&key).await.map_err(MaintenanceError::State)?;
        self.install(&key, &chain)?;
        // The next certificate comes from the manager's own issuer, as soon as that can sign.
        Ok(self.managers.state.now())
    }

    /// Requests a certificate over `key` from the other managers, the leader first.
    async fn request_certificate(&self, key: &PrivateKey) -> Result<Vec<Vec<u8>>, StateError> {
        let state = &self.managers.state;
        let own = &self.managers.own;
        let failed = |why: String| StateError::Elsewhere { why };
        let csr = Csr::make(key, own.id.as_str()).map_err(|error| failed(error.to_string()))?;
        let leader = state.replica.status().leader;
        let mut others = self.managers.present()?;
        others.retain(|manager| manager.node != *own);
        others.sort_by_key(|manager| Some(manager.member) != leader);
        let mut why = "no other manager is known".to_owned();
        for manager in others {
            let client = state.clients().and_then(|clients| clients.renewal_client(manager.member));
            let Some(mut client) = client else { continue };
            let reply = client.renew(v1::RenewRequest { csr: csr.clone(), ..Default::default() });
            match tokio::time::timeout(REPLY_WITHIN, reply).await {
                Ok(Ok(renewed)) => return Ok(renewed.into_inner().chain),
                Ok(Err(status)) if says_revoked(&status) => {
                    self.removed.cancel();
                    return Err(StateError::Explained(certus_wire::status::from_status(&status)));
                }
                Ok(Err(status)) => why = format!("{}: {}", manager.node, with_causes(&status)),
                Err(_) => why = format!("{} did not answer", manager.node),
            }
        }
        Err(failed(why))
    }

    /// Waits until this manager has a usable certificate.
    pub async fn usable(&self) {
        let mut credentials = self.publisher.credentials();
        while self.publisher.current().check(self.managers.state.now()).is_err() {
            // A corrected clock makes the certificate usable again without a change of credentials.
            if let Ok(false) = tokio::time::timeout(RETRY_EXPIRED, credentials.changed()).await {
                return;
            }
        }
    }

    /// Returns true if the certificate has expired at `now`.
    fn is_expired(&self, now: UnixTime) -> bool {
        has_expired(&self.publisher.current(), now)
    }

    /// Explains why the certificate cannot be used, with a hint.
    pub fn explain_unusable(&self, unusable: &PublishError) -> Diagnostic {
        let why = unusable.explain();
        match self.is_expired(self.managers.state.now()) {
            true => why.hint("start the other managers: with a quorum of them it renews by itself"),
            false => why,
        }
    }

    /// Explains why the manager is not ready, if it waits for the root.
    pub fn explain_need_of_root(&self) -> Option<Diagnostic> {
        let message =
            "the manager's own certificate and intermediate CAs expired, and the root's key is offline";
        let why = Diagnostic::new(error_code::ROOT_OFFLINE, message)
            .hint("certus cluster root bring-online FILE --data-dir DIR");
        self.needs_root.load(Ordering::Relaxed).then_some(why)
    }

    /// Records and returns whether a renewal failed because the root is offline.
    fn note_need_of_root<T>(&self, renewed: &Result<T, MaintenanceError>) -> bool {
        let needs_root =
            renewed.as_ref().is_err_and(|failed| failed.explain().code == error_code::ROOT_OFFLINE);
        self.needs_root.store(needs_root, Ordering::Relaxed);
        needs_root
    }
}

/// Returns true also for what clocks that were ahead leave behind, which is replaced in the same way: a certificate from
/// the future, and one whose issuer has ended because it seemed to have expired.
fn has_expired(snapshot: &Snapshot, now: UnixTime) -> bool {
    snapshot.identity().is_some_and(|own| {
        own.leaf().not_after < now
            || now < own.leaf().not_before
            || issuer_of(own).is_some_and(|issuer| snapshot.bundle().has_distrusted(&issuer))
    })
}

fn issuer_of(own: &Identity) -> Option<Sha256> {
    Certificate::from_der(own.chain().get(1)?).ok().map(|issuer| issuer.key_hash())
}
