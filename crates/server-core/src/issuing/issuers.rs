//! Schedules a manager's issuers for nodes: the current one signs, and the next one is signed ahead while the
//! root is online.
//!
//! The next issuer takes over when the current issuer is due for replacement. Its key is generated and sealed
//! here, and every bundle contains it long before. So issuing continues for another issuer lifetime
//! without a root. Both issuers are replaced if the cluster's URL or key type changes, or the
//! place of this manager's keys.
//!
//! Until it takes over, the next issuer signs only this manager's own certificate, and its key is not shared. So the
//! managers still authenticate each other, and nodes know them, after a compromise has ended the shared issuers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use certus_ca::{ClusterState, IssuerPurpose, IssuerState, IssuerView};
use certus_pki::diagnostic::Explain;
use certus_pki::{Certificate, Epoch, Issuer, PublicUrl, Sha256, UnixTime, Validity};
use certus_runtime::renewal_schedule::{retry_after, time_until};
use tracing::{info, warn};

use crate::issuing::error::MaintenanceError;
use crate::issuing::issuance::{Issuance, REPLACED_CHECK, REPLACED_WITHIN};
use crate::issuing::issuer_keeper::{IssuerKeeper, IssuerPlan, RootSigner, is_signed_by, validity_under};
use crate::issuing::trust_updates::TrustUpdates;
use crate::keys::signing_root::SigningRoot;
use crate::keys::{IssuingKey, ManagerDir};
use crate::state::group::Managers;
use crate::state::presence::Presence;
use crate::state::replicated_state::StateError;

/// The longest wait for all connected nodes to learn of a new issuer. After it, the issuer signs anyway.
const ISSUER_KNOWN_WITHIN: Duration = Duration::from_secs(30);

/// Replaces this manager's issuer in time.
pub struct Issuers {
    pub managers: Arc<Managers>,
    pub dir: ManagerDir,
    pub issuance: Arc<Issuance>,
    pub presence: Arc<Presence>,
    pub trust: Arc<TrustUpdates>,
    pub keeper: IssuerKeeper,
    /// True while the next issuer waits for other programs to load its CRL.
    pub is_held_back: AtomicBool,
}

impl Issuers {
    /// Replaces issuers and has them signed ahead; runs until the manager stops.
    pub async fn keep(&self) {
        let state = &self.managers.state;
        let check = || async {
            let now = state.now();
            self.keep_at(now).await.map(|due| time_until(due, now))
        };
        let on_failure = |error: MaintenanceError, failures: u32| {
            warn!(explanation = %error.explain(), failures, "the next intermediate CA could not be made");
            retry_after(failures, Some(self.current_not_after()), state.now(), 0)
        };
        self.keeper
            .run(check, || self.is_from_future(state.now()) || self.issuance.has_ended(), on_failure)
            .await;
    }

    /// Returns the issuer of this manager's own certificate: the next issuer if it can sign, and otherwise the current one.
    pub(crate) fn for_own_certificate(&self) -> Result<Arc<IssuingKey>, MaintenanceError> {
        let (cluster, root) = self.signing_root()?;
        Ok(match self.signed_ahead(&cluster, &root, self.managers.state.now())? {
            Some(next) => Arc::new(next),
            None => self.issuance.key(),
        })
    }

    /// Returns true if this manager's own certificate can stay with `issuer`: it is the next issuer, or else any of this
    /// manager's. So no other manager's removal affects it.
    pub(crate) fn suits_own_certificate(&self, issuer: &Sha256) -> Result<bool, MaintenanceError> {
        let ((cluster, root), now) = (self.signing_root()?, self.managers.state.now());
        if let Some(next) = self.signed_ahead(&cluster, &root, now)? {
            return Ok(next.issuer.key_hash() == *issuer);
        }
        let is_own = |one: &IssuerView| {
            one.state == IssuerState::Signing && one.manager.as_ref() == Some(&self.managers.own)
        };
        let recorded = self.keeper.recorded(now).map_err(MaintenanceError::State)?;
        Ok(self.issuance.key().issuer.key_hash() == *issuer
            || recorded.iter().any(|one| one.key_hash == *issuer && is_own(one)))
    }

    /// Returns true if the current issuer is not valid yet: it took over while the clocks were ahead.
    fn is_from_future(&self, now: UnixTime) -> bool {
        now < self.issuance.key().issuer.certificate().not_before
    }

    /// Waits a moment until this manager signs with an issuer that has the cluster's URL and key type, and
    /// lives long enough for its certificates. A wait for other programs would outlast the call: the status shows it.
    pub async fn wait_until_current(&self) {
        let until = Instant::now() + REPLACED_WITHIN;
        let expires_too_soon = || {
            let longest = self.signing_root().map(|(cluster, _)| cluster.signed_lifetime());
            longest.is_ok_and(|longest| self.current_not_after() < self.managers.state.now().plus(longest))
        };
        while (self.needs_new_settings() || expires_too_soon())
            && !self.is_held_back.load(Ordering::Relaxed)
            && Instant::now() < until
        {
            tokio::time::sleep(REPLACED_CHECK).await;
        }
    }

    /// Returns true if the current issuer has an earlier URL or key type, and the root can sign another.
    fn needs_new_settings(&self) -> bool {
        self.signing_root().is_ok_and(|(cluster, root)| {
            !root.defers_issuers() && !self.is_current(self.issuance.key().issuer.certificate(), &cluster)
        })
    }

    /// Replaces the current issuer if it is due at `now`, and signs the next issuer ahead. Returns the time
    /// at which the current issuer is due.
    pub async fn keep_at(&self, now: UnixTime) -> Result<UnixTime, MaintenanceError> {
        let due = self.replace_if_due(now).await?;
        self.sign_ahead(now).await?;
        Ok(due)
    }

    /// Replaces the current issuer if it is due at `now`, by the issuer signed ahead or by a new issuer.
    /// Returns the time at which the current issuer is due.
    pub(crate) async fn replace_if_due(&self, now: UnixTime) -> Result<UnixTime, MaintenanceError> {
        let _one_at_a_time = self.keeper.lock().await;
        if self.needs_new_settings() {
            self.keeper.catch_up().await?;
        }
        let (cluster, root) = self.signing_root()?;
        let due = issuer_due(&self.issuance.key().issuer, &cluster);
        // It was distrusted, or seemed to have expired while the clocks were ahead.
        let has_ended = self.issuance.has_ended();
        if now < due && !self.is_from_future(now) && !has_ended && !self.needs_new_settings() {
            self.is_held_back.store(false, Ordering::Relaxed);
            return Ok(due);
        }
        self.keeper.confirm_clock().await?;
        let issuing = match self.signed_ahead(&cluster, &root, now)? {
            _ if has_ended && now < due && !self.is_from_future(now) && !root.is_offline() => {
                self.create_substitute(&cluster, &root, now).await?
            }
            Some(next) => {
                // After a crash, the bundle of a starting manager lacks what it has replayed from the log.
                self.trust.apply()?;
                next
            }
            None => self.create_current(&cluster, &root, now).await?,
        };
        let is_held_back =
            self.keeper.holds_back(&self.issuance.gate, &self.issuance.key(), &issuing.issuer, now).await?;
        self.is_held_back.store(is_held_back, Ordering::Relaxed);
        if is_held_back {
            return Ok(now);
        }
        self.keeper.store(&cluster, &issuing, now)?;
        let not_after = issuing.issuer.certificate().not_after;
        self.issuance.replace_key(issuing);
        info!(%not_after, "a new intermediate CA signs");
        Ok(issuer_due(&self.issuance.key().issuer, &cluster))
    }

    /// Signs the next issuer, if there is none yet. Does nothing if the root is offline or expires too soon.
    pub async fn sign_ahead(&self, now: UnixTime) -> Result<(), MaintenanceError> {
        let _one_at_a_time = self.keeper.lock().await;
        let (cluster, root) = self.signing_root()?;
        let next = self.dir.next_issuer().map_err(MaintenanceError::Keys)?;
        if let Some(next) = next.filter(|next| next.certificate().not_after > now) {
            // In 0.1.0, the next issuer was not valid before it took over.
            let is_usable =
                next.certificate().not_before <= now && self.is_current(next.certificate(), &cluster);
            return match self.is_active(&next)? {
                Some(true) if is_usable => Ok(()),
                // The next issuer was distrusted, or was signed for earlier settings.
                Some(_) => self.create_next(&cluster, &root, now).await,
                // The root was replaced after it signed the issuer.
                None if !is_signed_by(next.certificate(), &root) => {
                    self.create_next(&cluster, &root, now).await
                }
                // The manager stopped after it wrote the issuer, and before it was on record.
                None => self.record(&cluster, &next).await.map(drop).map_err(MaintenanceError::State),
            };
        }
        self.create_next(&cluster, &root, now).await
    }

    async fn create_next(
        &self,
        cluster: &ClusterState,
        root: &SigningRoot,
        now: UnixTime,
    ) -> Result<(), MaintenanceError> {
        let from = issuer_due(&self.issuance.key().issuer, cluster).max(now);
        if root.defers_issuers() {
            return Ok(());
        }
        self.keeper.confirm_clock().await?;
        let next = match self.sign_new_issuer(cluster, root, now, from) {
            // The current issuer already lives as long as the root.
            Err(MaintenanceError::RootExpires { .. }) => return Ok(()),
            made => made?,
        };
        self.store_and_record(cluster, &next).await?;
        info!(not_after = %next.issuer.certificate().not_after, "an intermediate CA was signed in advance");
        Ok(())
    }

    /// Returns the issuer that was signed ahead, if it can sign at `now`.
    fn signed_ahead(
        &self,
        cluster: &ClusterState,
        root: &SigningRoot,
        now: UnixTime,
    ) -> Result<Option<IssuingKey>, MaintenanceError> {
        let Some(next) = self.dir.next_issuer().map_err(MaintenanceError::Keys)? else { return Ok(None) };
        let certificate = next.certificate();
        // A leaf must expire before its issuer.
        let is_valid = certificate.not_before <= now
            && certificate.not_after >= now.plus(cluster.settings.leaf_lifetime)
            && (root.defers_issuers() || self.is_current(certificate, cluster));
        if !is_valid || self.is_active(&next)? != Some(true) {
            return Ok(None);
        }
        let key = self.dir.issuer_key(IssuerPurpose::Nodes, &cluster.name, &next.key_hash());
        Ok(Some(IssuingKey { issuer: next, key: key.map_err(MaintenanceError::Keys)? }))
    }

    /// Makes an issuer for the remaining time of one that was distrusted. The next issuer stays, because offline nodes know
    /// this manager by it. Nothing waits for nodes or CRLs: the certificates that this issuer replaces are refused already.
    async fn create_substitute(
        &self,
        cluster: &ClusterState,
        root: &SigningRoot,
        now: UnixTime,
    ) -> Result<IssuingKey, MaintenanceError> {
        let from = self.current_not_after().minus(cluster.settings.issuer_lifetime);
        let issuing = self.sign_new_issuer(cluster, root, now, from)?;
        self.dir
            .write_unused_key(IssuerPurpose::Nodes, &cluster.name, &issuing)
            .map_err(MaintenanceError::Keys)?;
        self.record(cluster, &issuing.issuer).await.map_err(MaintenanceError::State)?;
        self.trust.apply()?;
        self.issuance.gate.let_pass(issuing.issuer.key_hash());
        Ok(issuing)
    }

    /// Makes an issuer that signs from now on. Decrypts the root's key for this signature.
    async fn create_current(
        &self,
        cluster: &ClusterState,
        root: &SigningRoot,
        now: UnixTime,
    ) -> Result<IssuingKey, MaintenanceError> {
        let issuing = self.sign_new_issuer(cluster, root, now, now)?;
        let epoch = self.store_and_record(cluster, &issuing).await?;
        // Update this manager's own bundle first: what the new issuer signs must verify against the bundle
        // that this manager sends.
        self.trust.apply()?;
        // The current issuer must still be able to sign meanwhile.
        let left = self.current_not_after().secs_since(now) - i64::from(cluster.signed_lifetime().secs());
        let timeout = Duration::from_secs(u64::try_from(left / 2).unwrap_or(0)).min(ISSUER_KNOWN_WITHIN);
        let known = self.presence.wait_enforced(epoch, timeout).await;
        info!(known_to = known.enforced, not_yet_to = known.pending.len(), "a new intermediate CA was made");
        Ok(issuing)
    }

    /// Generates a key, and signs an issuer over it with the root. It is valid from `now`, and its lifetime counts from `from`.
    fn sign_new_issuer(
        &self,
        cluster: &ClusterState,
        root: &SigningRoot,
        now: UnixTime,
        from: UnixTime,
    ) -> Result<IssuingKey, MaintenanceError> {
        let current = self.current_not_after();
        let lifetime = cluster.settings.issuer_lifetime;
        if Validity::starting(from, lifetime).not_after > root.not_after {
            // Near the root's expiry, each new issuer would gain only seconds.
            let is_outdated = !self.is_current(self.issuance.key().issuer.certificate(), cluster)
                || self.issuance.has_ended();
            if root.not_after <= current.plus(cluster.settings.leaf_lifetime) && !is_outdated {
                return Err(MaintenanceError::RootExpires { root: root.not_after, current });
            }
        }
        let key_type = cluster.key_type().unwrap_or_else(|| self.issuance.key().key.public_key().key_type());
        let signer = RootSigner::open(&self.dir, cluster, root).map_err(MaintenanceError::Keys)?;
        let key = self.keeper.new_key(key_type)?;
        let not_after = validity_under(root, from, lifetime).not_after;
        let validity = Validity { not_after, ..Validity::starting(now, lifetime) };
        let plan = IssuerPlan::for_nodes(&self.managers.own, validity);

        let issuer = signer.sign(&plan, key.public_key()).map_err(MaintenanceError::Keys)?;
        Ok(IssuingKey { issuer, key })
    }

    /// Stores `next` as the next issuer, and records it. Returns the first epoch that accepts it.
    async fn store_and_record(
        &self,
        cluster: &ClusterState,
        next: &IssuingKey,
    ) -> Result<Epoch, MaintenanceError> {
        let cluster_key = self.dir.cluster_key().map_err(MaintenanceError::Keys)?;
        self.dir.write_next_issuer(&cluster.name, &cluster_key, next).map_err(MaintenanceError::Keys)?;
        self.record(cluster, &next.issuer).await.map_err(MaintenanceError::State)
    }

    /// Records an issuer whose key is stored. Returns the first epoch that accepts it.
    async fn record(&self, cluster: &ClusterState, issuer: &Issuer) -> Result<Epoch, StateError> {
        self.keeper.require_signing_root(issuer).await?;
        let revision =
            self.keeper.record(issuer).await?.ok_or(StateError::Mismatched { request: "new issuer" })?;
        Ok(Epoch { generation: cluster.epoch.generation, revision })
    }

    /// Returns true if the certificates of an issuer are accepted; `None` if the issuer is not on record.
    fn is_active(&self, issuer: &Issuer) -> Result<Option<bool>, MaintenanceError> {
        let key_hash: Sha256 = issuer.key_hash();
        let record = self.managers.state.read(|view| certus_ca::issuer(view, &key_hash));
        Ok(record.map_err(MaintenanceError::State)?.map(|record| record.active))
    }

    /// Returns true if an issuer has the cluster's URL and key type, and its key is in the configured place.
    fn is_current(&self, issuer: &Certificate, cluster: &ClusterState) -> bool {
        // A key that cannot be read now is no reason for another issuer.
        let key = self.dir.issuer_key(IssuerPurpose::Nodes, &cluster.name, &issuer.key_hash()).ok();
        PublicUrl::of(issuer) == cluster.urls.current
            && cluster.key_type().is_none_or(|key_type| key_type == issuer.public_key.key_type())
            && key.is_none_or(|key| self.dir.is_in_place(&key))
    }

    fn current_not_after(&self) -> UnixTime {
        self.issuance.key().issuer.certificate().not_after
    }

    /// Returns the cluster, and the root that signs issuers now.
    pub fn signing_root(&self) -> Result<(ClusterState, SigningRoot), MaintenanceError> {
        self.keeper.signing_root()
    }
}

/// Returns the time at which `issuer` is due for replacement.
fn issuer_due(issuer: &Issuer, cluster: &ClusterState) -> UnixTime {
    cluster.issuer_due(issuer.certificate().not_after)
}
