//! Keeps one of a manager's issuers: loads it, checks it regularly, and signs, stores and records its
//! successor.
//!
//! The purpose selects the files, the certificate's profile and the command. When an issuer is due differs by
//! purpose: `issuers.rs` decides that for nodes, and `services.rs` for services.

use std::sync::Arc;
use std::time::Duration;

use certus_ca::{
    ClusterState, Command, IssuerPurpose, IssuerState, IssuerView, LifeCycleCommand, Reply, ServiceCommand,
};
use certus_pki::issue::IssueError;
use certus_pki::{
    CaPlan, Certificate, Explain, Issuer, KeyType, Lifetime, PublicKey, PublicUrl, Sha256, SpiffeId, Subject,
    UnixTime, Validity, error_code,
};
use tokio::sync::{Mutex, MutexGuard};
use tracing::warn;

use crate::issuing::error::MaintenanceError;
use crate::issuing::list_gate::{ListGate, Meanwhile};
use crate::keys::signing_key::SigningKey;
use crate::keys::signing_root::{SigningRoot, signing_root};
use crate::keys::tokens::keys_on_record;
use crate::keys::{IssuingKey, KeysError, ManagerDir, fresh_serial};
use crate::state::group::Managers;
use crate::state::replicated_state::{ReplicatedState, StateError};

/// An issuer is replaced this long before it can no longer sign, even if other programs lack the next one's CRL.
const HANDOVER_MARGIN: Lifetime = Lifetime::from_minutes(1);

/// How often a wrong clock is looked at again.
pub(super) const CLOCK_CHECK: Duration = Duration::from_secs(1);
/// How often an issuer is tried again while a PKCS#11 token fails.
const TOKEN_CHECK: Duration = Duration::from_secs(2);
/// How often it is tried again while the token lacks a key, which can last for months.
const KEY_CHECK: Duration = Duration::from_secs(15);
/// The pause after a key could not be shared.
const SHARE_AGAIN: Duration = Duration::from_secs(1);

/// The steps that keep this manager's issuer for one purpose.
pub struct IssuerKeeper {
    purpose: IssuerPurpose,
    managers: Arc<Managers>,
    dir: ManagerDir,
    changing: Mutex<()>,
}

impl IssuerKeeper {
    pub fn new(purpose: IssuerPurpose, managers: Arc<Managers>, dir: ManagerDir) -> IssuerKeeper {
        IssuerKeeper { purpose, managers, dir, changing: Mutex::default() }
    }

    /// Returns a key that no CA of the cluster has had.
    pub(super) fn new_key(&self, key_type: KeyType) -> Result<SigningKey, MaintenanceError> {
        let state = &self.managers.state;
        let used = state.read(|view| keys_on_record(view, state.now())).map_err(MaintenanceError::State)?;
        self.dir.new_issuer_key(key_type, used).map_err(MaintenanceError::Keys)
    }

    /// Calls `check` until the manager stops: after the pause that it returns, or as soon as the cluster's
    /// requirements or the result of `is_unusable` change. `on_failure` gets an error with the number of consecutive
    /// failures, and returns the pause after it.
    pub(super) async fn run<F: Future<Output = Result<Duration, MaintenanceError>>>(
        &self,
        check: impl Fn() -> F,
        is_unusable: impl Fn() -> bool,
        on_failure: impl Fn(MaintenanceError, u32) -> Duration,
    ) {
        let state = &self.managers.state;
        let mut failures = 0;
        loop {
            let observe = || (Requirements::of(state), is_unusable());
            let before = observe();
            let checked = check().await;
            let failure = checked.as_ref().err().map(Explain::explain);
            let waits_for_person = failure.as_ref().is_some_and(|why| why.code == error_code::HARDWARE_KEY);
            let waits_for_token = self.dir.tokens.note_attempt(self.purpose, failure);
            let pause = match checked {
                Ok(pause) => {
                    failures = 0;
                    pause
                }
                // Readiness and the status report these, and they can end at any moment.
                Err(_) if waits_for_person => KEY_CHECK,
                Err(_) if waits_for_token => TOKEN_CHECK,
                Err(MaintenanceError::State(StateError::Clock(_))) => CLOCK_CHECK,
                Err(error) => {
                    failures += 1;
                    on_failure(error, failures)
                }
            };
            let _ = tokio::time::timeout(pause, state.until(|| observe() != before)).await;
        }
    }

    /// Excludes other changes of this issuer while the guard lives.
    pub(super) async fn lock(&self) -> MutexGuard<'_, ()> {
        self.changing.lock().await
    }

    /// Waits until the tables have caught up with the log. After a start they may lack the issuer, or the
    /// setting that it was signed for, and a good issuer would be replaced.
    pub(super) async fn catch_up(&self) -> Result<(), MaintenanceError> {
        let has_caught_up = self.managers.state.catch_up().await;
        if has_caught_up { Ok(()) } else { Err(MaintenanceError::State(StateError::Behind)) }
    }

    /// Fails unless the majority confirms this manager's clock. The log takes an issuer with any start.
    pub(super) async fn confirm_clock(&self) -> Result<(), MaintenanceError> {
        self.managers.state.confirm_clock().await.map_err(MaintenanceError::State)
    }

    /// Returns the cluster, and the root that signs issuers now.
    pub(super) fn signing_root(&self) -> Result<(ClusterState, SigningRoot), MaintenanceError> {
        let read = self.managers.state.read(|view| signing_root(view));
        read.map_err(MaintenanceError::State)?.ok_or(MaintenanceError::NoIdentity)
    }

    /// Returns all managers' issuers for this purpose, including former issuers.
    pub(super) fn recorded(&self, now: UnixTime) -> Result<Vec<IssuerView>, StateError> {
        let mut issuers = self.managers.state.read(|view| certus_ca::all_issuers(view, now))?;
        issuers.retain(|issuer| issuer.purpose == self.purpose);
        Ok(issuers)
    }

    /// Loads the current issuer, if one is stored.
    pub(super) fn load(&self, cluster: &ClusterState) -> Result<Option<IssuingKey>, KeysError> {
        let cluster_key = self.dir.cluster_key()?;
        let load = || self.dir.issuing_key(self.purpose, &cluster.name, &cluster_key);
        self.dir.has_issuer(self.purpose).then(load).transpose()
    }

    /// Returns true if `next` must not replace `current` yet: other programs lack its CRL, and `current` can still sign.
    pub(super) async fn holds_back(
        &self,
        gate: &ListGate,
        current: &IssuingKey,
        next: &Issuer,
        now: UnixTime,
    ) -> Result<bool, MaintenanceError> {
        let (cluster, _) = self.signing_root()?;
        let needed_until = now.plus(cluster.signed_lifetime()).plus(HANDOVER_MARGIN);
        let can_sign = |issuer: &IssuerView| {
            issuer.key_hash == current.issuer.key_hash()
                && issuer.state == IssuerState::Signing
                && issuer.not_after > needed_until
                && current.issuer.certificate().not_before <= now
        };
        Ok(self.recorded(now).map_err(MaintenanceError::State)?.iter().any(can_sign)
            && !gate
                .passes(next.certificate(), Meanwhile::FormerSigns)
                .await
                .map_err(MaintenanceError::State)?
            && current.key.in_own_token().is_none_or(|key| key.check().is_ok()))
    }

    /// Stores `issuing` as the current issuer. The keys of issuers that are still trusted stay, because they
    /// sign CRLs.
    pub(super) fn store(
        &self,
        cluster: &ClusterState,
        issuing: &IssuingKey,
        now: UnixTime,
    ) -> Result<(), MaintenanceError> {
        let recorded = self.recorded(now).map_err(MaintenanceError::State)?;
        let trusted = recorded.iter().filter(|issuer| issuer.state.is_trusted());
        let former: Vec<Sha256> = trusted.map(|issuer| issuer.key_hash).collect();
        let cluster_key = self.dir.cluster_key().map_err(MaintenanceError::Keys)?;
        let written = self.dir.write_issuer(self.purpose, &cluster.name, &cluster_key, issuing, &former);
        written.map_err(MaintenanceError::Keys)
    }

    /// Fails if the root that signed `issuer` has been replaced. The log would refuse the issuer; the next
    /// attempt uses the new root.
    pub(super) async fn require_signing_root(&self, issuer: &Issuer) -> Result<(), StateError> {
        let state = &self.managers.state;
        // If this manager cannot catch up, the proposal reports the cause.
        state.catch_up().await;
        match state.read(|view| signing_root(view))? {
            Some((_, root)) if is_signed_by(issuer.certificate(), &root) => Ok(()),
            _ => Err(StateError::Behind),
        }
    }

    /// Shares the keys of this manager's issuers as soon as the rules allow it; runs until the manager stops.
    pub async fn keep_shared(&self) {
        let mut failures = 0_u32;
        loop {
            let before = self.keys_to_share().ok();
            let shared = {
                let _one_at_a_time = self.lock().await;
                self.share_keys().await
            };
            if let Err(error) = shared {
                failures += 1;
                // A manager that starts has no leader yet.
                if failures > 1 && failures.is_power_of_two() {
                    warn!(explanation = %error.explain(), failures, "the key of an intermediate CA could not be shared");
                }
                tokio::time::sleep(SHARE_AGAIN).await;
            } else {
                failures = 0;
                self.managers.state.until(|| self.keys_to_share().ok() != before).await;
            }
        }
    }

    fn keys_to_share(&self) -> Result<Vec<Sha256>, StateError> {
        let (state, own) = (&self.managers.state, &self.managers.own);
        let mut due = state.read(|view| certus_ca::keys_to_share(view, own, state.now()))?;
        due.retain(|issuer| issuer.purpose == self.purpose);
        if self.purpose == IssuerPurpose::Nodes && !due.is_empty() {
            // The certificate of a new manager may yet move to any of its issuers.
            let signer = state.read(|view| certus_ca::node(view, own))?.map(|node| node.newest.issuer);
            let is_own = |one: &IssuerView| Some(one.key_hash) == signer && one.manager.as_ref() == Some(own);
            if !self.recorded(state.now())?.iter().any(is_own) {
                due.clear();
            }
        }
        Ok(due.iter().map(|issuer| issuer.key_hash).collect())
    }

    /// Puts the keys that are due into the log. The caller holds the lock.
    async fn share_keys(&self) -> Result<(), MaintenanceError> {
        // The manager's own certificate is about to move to the next issuer.
        let next = self.dir.next_issuer().map_err(MaintenanceError::Keys)?.map(|next| next.key_hash());
        let due = self.keys_to_share().map_err(MaintenanceError::State)?;
        for issuer in due.into_iter().filter(|issuer| Some(*issuer) != next) {
            let (cluster, root) = self.signing_root()?;
            let sealed = self.dir.seal_shared_key(self.purpose, &cluster.name, &root, &issuer);
            let Some(key_sealed) = sealed.map_err(MaintenanceError::Keys)? else { continue };
            let beside = (self.purpose == IssuerPurpose::Nodes).then(|| Sha256::of(&root.key_sealed));
            let by = self.managers.own.clone();
            // After a start, the tables may lack the entry that has shared it.
            self.catch_up().await?;
            if self.keys_to_share().map_err(MaintenanceError::State)?.contains(&issuer) {
                let command = LifeCycleCommand::ShareIssuerKey { issuer, key_sealed, beside, by };
                self.managers.state.propose(&command.into()).await.map_err(MaintenanceError::State)?;
            }
        }
        Ok(())
    }

    /// Records `issuer` in the log. Store its key first: a recorded issuer whose key is lost could never sign
    /// its CRL.
    ///
    /// Returns the revision of the first bundle that contains the issuer. No bundle contains an issuer for
    /// services.
    pub(super) async fn record(&self, issuer: &Issuer) -> Result<Option<u64>, StateError> {
        let der = issuer.certificate().der.clone();
        let by = self.managers.own.clone();
        let command = match self.purpose {
            IssuerPurpose::Nodes => Command::AddIssuer { der, by },
            IssuerPurpose::Services => Command::Service(ServiceCommand::AddIssuer { der, by }),
        };
        match (self.purpose, self.managers.state.propose(&command).await?) {
            (IssuerPurpose::Nodes, Reply::IssuerAdded { revision, .. }) => Ok(Some(revision)),
            (IssuerPurpose::Services, Reply::Service(_)) => {
                // Before it signs anything. `keep_shared` repeats a failed attempt, and reports it.
                let _ = self.share_keys().await;
                Ok(None)
            }
            _ => Err(StateError::Mismatched { request: "new issuer" }),
        }
    }
}

/// The settings that issuers depend on.
#[derive(PartialEq)]
struct Requirements {
    url: Option<PublicUrl>,
    key_type: Option<KeyType>,
    leaf_lifetime: Lifetime,
    issuer_lifetime: Lifetime,
    root: Sha256,
    defers_issuers: bool,
    has_usable_time: bool,
}

impl Requirements {
    fn of(state: &ReplicatedState) -> Option<Requirements> {
        let (cluster, root) = state.read(|view| signing_root(view)).ok()??;
        Some(Requirements {
            leaf_lifetime: cluster.signed_lifetime(),
            issuer_lifetime: cluster.settings.issuer_lifetime,
            key_type: cluster.key_type(),
            url: cluster.urls.current,
            root: root.key_hash,
            defers_issuers: root.defers_issuers(),
            has_usable_time: state.check_clock().is_ok(),
        })
    }
}

/// The content of an issuer's certificate.
pub enum IssuerPlan {
    Nodes(CaPlan),
    Services { subject: Subject, validity: Validity },
}

impl IssuerPlan {
    /// Plans the issuer for nodes of `manager`.
    pub fn for_nodes(manager: &SpiffeId, validity: Validity) -> IssuerPlan {
        IssuerPlan::Nodes(CaPlan::issuer(&manager.cluster, &CaPlan::issuer_tag(&manager.id), validity))
    }
}

/// The root with its decrypted key, for one signature. No `Debug` (I7).
pub struct RootSigner(pub IssuingKey);

impl RootSigner {
    /// Decrypts the root's key. One in a token is tried, so that no issuer's key is generated in vain.
    pub fn open(
        dir: &ManagerDir,
        cluster: &ClusterState,
        root: &SigningRoot,
    ) -> Result<RootSigner, KeysError> {
        let key = dir.root_key(&cluster.name, &dir.cluster_key()?, root)?;
        key.check().map_err(|error| KeysError::Explained(error.explain().fact("token of", "the root")))?;
        let issuer = Issuer::from_der(&root.der).map_err(KeysError::Issuer)?;
        Ok(RootSigner(IssuingKey { issuer: issuer.published_at(cluster.urls.current.clone()), key }))
    }

    /// Signs an issuer for `key`, and drops the root's key.
    pub fn sign(self, plan: &IssuerPlan, key: &PublicKey) -> Result<Issuer, KeysError> {
        let IssuingKey { issuer: root, key: root_key } = self.0;
        let serial = fresh_serial()?;
        root_key.sign(|root_key| match plan {
            IssuerPlan::Nodes(ca) => Subject::of_ca(&ca.common_name, &key.hash())
                .map_err(IssueError::Subject)
                .and_then(|subject| root.sign_ca_as(&subject, ca, key, serial, root_key)),
            IssuerPlan::Services { subject, validity } => {
                root.sign_noncritical_service_issuer(subject, key, *validity, serial, root_key)
            }
        })
    }
}

/// Returns the validity of an issuer that starts at `from`. An issuer never outlives the root.
pub fn validity_under(root: &SigningRoot, from: UnixTime, lifetime: Lifetime) -> Validity {
    let mut validity = Validity::starting(from, lifetime);
    validity.not_after = validity.not_after.min(root.not_after);
    validity
}

/// Returns true if the authority key identifier of `issuer` names `root`.
pub(super) fn is_signed_by(issuer: &Certificate, root: &SigningRoot) -> bool {
    issuer.authority_key_id == Some(root.key_id())
}
