//! Schedules a manager's issuer for services. The next one is recorded ahead, so that its CRL precedes its certificates.

use std::sync::Arc;
use std::time::Duration;

use certus_ca::{ClusterState, IssuerPurpose, IssuerState, ServiceIssuer};
use certus_pki::diagnostic::Explain;
use certus_pki::issue::IssueError;
use certus_pki::{Certificate, Issuer, KeyType, Lifetime, PublicKey, PublicUrl, Subject, UnixTime};
use tracing::{info, warn};

use super::ServiceIssuance;
use crate::issuing::error::MaintenanceError;
use crate::issuing::issuer_keeper::{IssuerPlan, RootSigner, is_signed_by, validity_under};
use crate::issuing::list_gate::{LOOK_MIN, Meanwhile};
use crate::keys::signing_root::SigningRoot;
use crate::keys::{IssuingKey, KeysError};
use crate::state::replicated_state::StateError;

/// The pause after a failure, and while an issuer waits for other programs.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How often a manager checks whether the issuer is due.
const CHECK: Duration = Duration::from_secs(10);
/// The issuer's lifetime, as a multiple of the cluster's issuer lifetime. The issuer is replaced at half of
/// it, so issuing continues for one issuer lifetime while the root is offline.
const LIFETIMES: u32 = 2;
/// The next issuer is recorded this part of an issuer lifetime before it is due: a month by default.
const AHEAD_PART: u32 = 12;
/// The longest sequence of steps: sign again, prepare, hand over, and sign the new issuer again.
const STEPS_MAX: usize = 4;

/// The next step for the issuer for services.
enum Step {
    /// There is no issuer that can sign.
    First,
    /// A new certificate for the same key: the root, the URL or the criticality of the name constraints changed.
    SignAgain(Arc<IssuingKey>),
    /// Records the next issuer.
    Prepare,
    /// The next issuer takes over.
    HandOver { current: Arc<IssuingKey>, next: Box<IssuingKey> },
}

/// The recorded certificate of the current issuer, parsed. Every request checks it.
pub(super) struct Parsed {
    issuer: Issuer,
    is_below_root: bool,
    url: Option<PublicUrl>,
    has_critical_constraints: bool,
}

impl ServiceIssuance {
    /// Makes the issuer once the cluster serves services, and replaces it in time; runs until the manager
    /// stops.
    pub async fn keep(&self) {
        let state = &self.managers.state;
        // The manager that makes the first token for services, or signs for the first pod, has the first
        // issuer.
        state.until(|| self.keeper.recorded(state.now()).is_ok_and(|issuers| !issuers.is_empty())).await;
        let check = || async {
            let is_done = self.advance().await? && self.may_sign().await;
            Ok(if is_done { CHECK } else { RETRY_AFTER })
        };
        let on_failure = |error: MaintenanceError, failures: u32| {
            // The failure lasts for as long as the root is offline.
            if failures.is_power_of_two() {
                warn!(explanation = %error.explain(), failures, "the intermediate CA for applications could not be made");
            }
            RETRY_AFTER
        };
        self.keeper.run(check, || self.is_distrusted(), on_failure).await;
    }

    pub(super) fn is_distrusted(&self) -> bool {
        self.key().is_some_and(|own| {
            self.record_of(&own).is_ok_and(|record| record.is_some_and(|record| !record.active))
        })
    }

    /// Makes sure that there is an issuer, with the cluster's URL and key type, signed by the root that signs
    /// now.
    ///
    /// # Errors
    /// A new issuer is needed, and the root's key is offline.
    pub async fn ensure(&self) -> Result<(), MaintenanceError> {
        self.advance().await.map(drop)
    }

    /// Waits until the issuer, if there is one, no longer waits for other programs to load its CRL.
    pub async fn until_published(&self) {
        while !self.may_sign().await {
            tokio::time::sleep(LOOK_MIN).await;
        }
    }

    async fn may_sign(&self) -> bool {
        let Some(current) = self.key() else { return true };
        self.nodes.gate.passes(current.issuer.certificate(), Meanwhile::NothingSigns).await.unwrap_or(false)
    }

    /// Takes the steps that are due. Returns false if the next issuer waits for other programs.
    async fn advance(&self) -> Result<bool, MaintenanceError> {
        let _one_at_a_time = self.keeper.lock().await;
        let is_loaded = self.key.read().is_some();
        if !is_loaded
            && let Some(stored) = self.keeper.load(&self.cluster()?).map_err(MaintenanceError::Keys)?
        {
            self.install(stored);
        }
        let state = &self.managers.state;
        let due = || {
            let (cluster, root) = self.keeper.signing_root()?;
            let step = self.next_step(&cluster, &root, state.now()).map_err(MaintenanceError::State)?;
            Ok::<_, MaintenanceError>(step.map(|step| (step, cluster, root)))
        };
        if due()?.is_none() {
            return Ok(true);
        }
        self.keeper.catch_up().await?;
        for _ in 0..STEPS_MAX {
            let Some((step, cluster, root)) = due()? else { break };
            match step {
                Step::First => self.replace(&cluster, &root, None).await?,
                Step::SignAgain(current) => self.replace(&cluster, &root, Some(&current)).await?,
                Step::Prepare => {
                    let next = self.sign_issuer(&cluster, &root, None).await?;
                    self.dir
                        .write_unused_key(IssuerPurpose::Services, &cluster.name, &next)
                        .map_err(MaintenanceError::Keys)?;
                    self.keeper.record(&next.issuer).await.map_err(MaintenanceError::State)?;
                }
                Step::HandOver { current, next } => {
                    self.keeper.confirm_clock().await?;
                    if self.keeper.holds_back(&self.nodes.gate, &current, &next.issuer, state.now()).await? {
                        return Ok(false);
                    }
                    self.keeper.store(&cluster, &next, state.now())?;
                    info!(not_after = %next.issuer.certificate().not_after, "an intermediate CA for applications signs");
                    self.install(*next);
                }
            }
            // The next step reads the record of this one.
            self.keeper.catch_up().await?;
        }
        Ok(true)
    }

    /// Decides which step is due.
    fn next_step(
        &self,
        cluster: &ClusterState,
        root: &SigningRoot,
        now: UnixTime,
    ) -> Result<Option<Step>, StateError> {
        let Some(current) = self.key() else { return Ok(Some(Step::First)) };
        // The record decides, not the file: the manager may have stopped after it wrote another certificate
        // for the same key.
        let record = self.record_of(&current)?.filter(|record| record.active);
        let Some((parsed, added_at)) =
            record.and_then(|record| Some((self.parse(&record.der, root).ok()?, record.added_at)))
        else {
            return Ok(Some(Step::First));
        };
        let certificate = parsed.issuer.certificate();
        // While the root is offline or held back, the issuer signs for as long as it outlives a leaf. Then one that was
        // recorded ahead takes over.
        if root.defers_issuers() && (root.is_offline() || self.leads_to_trusted_root(certificate, now)?) {
            let needed_until = now.plus(cluster.settings.leaf_lifetime);
            let can_sign = |ca: &Certificate| ca.not_before <= now && needed_until < ca.not_after;
            if can_sign(certificate) {
                return Ok(None);
            }
            let mut later = self.recorded_since(cluster, added_at, now)?.into_iter();
            if let Some(next) = later.find(|next| can_sign(next.issuer.certificate())) {
                return Ok(Some(Step::HandOver { current, next: Box::new(next) }));
            }
        }
        let suits = |issuing: &IssuingKey, certificate: &Certificate, at| {
            !is_due(certificate, cluster, root, at)
                && self.dir.is_in_place(&issuing.key)
                && certificate.public_key.key_type() == self.key_type(cluster)
        };
        let is_outdated = !suits(&current, certificate, now);
        let is_current = parsed.is_below_root
            && parsed.url == cluster.urls.current
            // b521768a made them critical, which mbedTLS cannot parse.
            && !parsed.has_critical_constraints;
        // An issuer that is about to hand over needs no other certificate, unless its root was replaced.
        let can_wait = is_outdated && (parsed.is_below_root || certificate.not_after < now);
        if !is_current && !can_wait {
            return Ok(Some(Step::SignAgain(current)));
        }
        let soon = now.plus(Lifetime::from_secs(cluster.settings.issuer_lifetime.secs() / AHEAD_PART));
        if !is_outdated && suits(&current, certificate, soon) {
            return Ok(None);
        }
        let mut later = self.recorded_since(cluster, added_at, now)?.into_iter();
        let is_successor =
            |next: &IssuingKey| [now, soon].into_iter().all(|at| suits(next, next.issuer.certificate(), at));
        Ok(match later.find(is_successor) {
            Some(next) => is_outdated.then(|| Step::HandOver { current, next: Box::new(next) }),
            None => Some(Step::Prepare),
        })
    }

    /// Returns false if the root of `issuer` has ended while this manager was away. No program accepts its certificates.
    fn leads_to_trusted_root(&self, issuer: &Certificate, now: UnixTime) -> Result<bool, StateError> {
        self.managers.state.read(|view| {
            let roots = certus_ca::current_roots(view, now)?.roots;
            let chain = certus_ca::issuer_chain(view, &issuer.der)?;
            let mut signers =
                chain.iter().filter_map(|der| Certificate::from_der(der).ok()?.authority_key_id);
            Ok(signers.any(|signer| roots.iter().any(|root| signer == root.key_id())))
        })
    }

    fn parse(&self, der: &[u8], root: &SigningRoot) -> Result<Arc<Parsed>, IssueError> {
        self.parsed.get_or_compute([der.to_vec(), root.der.clone()], || {
            let issuer = Issuer::from_der(der)?;
            Ok(Parsed {
                is_below_root: is_signed_by(issuer.certificate(), root),
                url: PublicUrl::of(issuer.certificate()),
                has_critical_constraints: issuer.has_critical_name_constraints(),
                issuer,
            })
        })
    }

    /// Returns this manager's issuers that were recorded at `since` or later, and whose keys it has.
    fn recorded_since(
        &self,
        cluster: &ClusterState,
        since: UnixTime,
        now: UnixTime,
    ) -> Result<Vec<IssuingKey>, StateError> {
        let own = self.keeper.recorded(now)?.into_iter().filter(|issuer| {
            issuer.state == IssuerState::Signing
                && issuer.manager.as_ref() == Some(&self.managers.own)
                && issuer.added_at >= since
        });
        let with_key = own.filter_map(|record| {
            let key = self.dir.issuer_key(IssuerPurpose::Services, &cluster.name, &record.key_hash).ok()?;
            Some(IssuingKey { issuer: Issuer::from_der(&record.der).ok()?, key })
        });
        Ok(with_key.collect())
    }

    /// Returns the key type of the cluster, or else that of this manager's issuer for nodes.
    fn key_type(&self, cluster: &ClusterState) -> KeyType {
        match cluster.key_type().unwrap_or_else(|| self.nodes.key().key.public_key().key_type()) {
            // Browsers do not accept Ed25519 signatures in certificates.
            KeyType::Ed25519 => KeyType::P256,
            key_type => key_type,
        }
    }

    /// Signs and installs a new issuer certificate, for the key of `current` or for a new key.
    async fn replace(
        &self,
        cluster: &ClusterState,
        root: &SigningRoot,
        current: Option<&IssuingKey>,
    ) -> Result<(), MaintenanceError> {
        let issuing = self.sign_issuer(cluster, root, current).await?;
        self.keeper.store(cluster, &issuing, self.managers.state.now())?;
        self.keeper.record(&issuing.issuer).await.map_err(MaintenanceError::State)?;
        info!(not_after = %issuing.issuer.certificate().not_after, "an intermediate CA for applications signs");
        self.install(issuing);
        Ok(())
    }

    async fn sign_issuer(
        &self,
        cluster: &ClusterState,
        root: &SigningRoot,
        current: Option<&IssuingKey>,
    ) -> Result<IssuingKey, MaintenanceError> {
        self.keeper.confirm_clock().await?;
        let now = self.managers.state.now();
        // No service depends on the cluster's first issuer yet, so that one can wait for the company.
        if root.is_awaited && self.keeper.recorded(now).map_err(MaintenanceError::State)?.is_empty() {
            crate::state::company::require_room_for_issuer(&self.managers.state)
                .map_err(MaintenanceError::State)?;
        }
        // Before the key is generated: an RSA key takes seconds, and the root may stay offline for many
        // attempts.
        let signer = RootSigner::open(&self.dir, cluster, root).map_err(MaintenanceError::Keys)?;
        let key = match current {
            Some(current) => current.key.clone(),
            None => self.keeper.new_key(self.key_type(cluster))?,
        };
        let lifetime = cluster.settings.issuer_lifetime.secs().saturating_mul(LIFETIMES);
        let validity = validity_under(root, now, Lifetime::from_secs(lifetime));
        let subject = self.subject(cluster, current, key.public_key())?;
        let plan = IssuerPlan::Services { subject, validity };
        let issuer = signer.sign(&plan, key.public_key()).map_err(MaintenanceError::Keys)?;
        self.keeper.require_signing_root(&issuer).await.map_err(MaintenanceError::State)?;
        Ok(IssuingKey { issuer, key })
    }

    /// Makes `issuing` the issuer that signs.
    fn install(&self, issuing: IssuingKey) {
        *self.key.write() = Some(Arc::new(issuing));
        self.changed.notify_waiters();
    }

    /// Returns the issuer's subject: that of `current`, or a new subject, which is unique to the key.
    fn subject(
        &self,
        cluster: &ClusterState,
        current: Option<&IssuingKey>,
        key: &PublicKey,
    ) -> Result<Subject, MaintenanceError> {
        let name = format!("{} services {}", cluster.name, self.managers.own.id);
        let name: String = name.chars().take(Subject::COMMON_NAME_CHARS_MAX).collect();
        let subject = match current {
            Some(current) => Subject::from_der(&current.issuer.certificate().subject_der),
            None => Subject::of_ca(&name, &key.hash()),
        };
        let subject = subject.map_err(IssueError::Subject);
        subject.map_err(|error| MaintenanceError::Keys(KeysError::Issuer(error)))
    }

    fn record_of(&self, issuing: &IssuingKey) -> Result<Option<ServiceIssuer>, StateError> {
        let key_hash = issuing.issuer.key_hash();
        self.managers.state.read(|view| certus_ca::service_issuer(view, key_hash.key_id()))
    }
}

/// Returns true if `issuer` is due for a new key at `at`. One that already expires with the root cannot be extended.
fn is_due(issuer: &Certificate, cluster: &ClusterState, root: &SigningRoot, at: UnixTime) -> bool {
    let half = i64::from(cluster.settings.issuer_lifetime.secs()) * i64::from(LIFETIMES) / 2;
    at < issuer.not_before || (issuer.not_after.secs_since(at) < half && issuer.not_after < root.not_after)
}
