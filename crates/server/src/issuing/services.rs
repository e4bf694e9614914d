//! Issues certificates to services: keeps this manager's issuer for them, signs with it, and records what it
//! signed.
//!
//! This issuer cannot certify a node, and is in no bundle. Its name constraints make every URI invalid, so a
//! thief of its key can impersonate a web server, but never a node.

use std::sync::Arc;
use std::time::{Duration, Instant};

use certus_ca::{
    ClusterState, Command, IssuerPurpose, IssuerState, Reply, ServiceCommand, ServiceDecision, ServiceHolder,
    ServiceIssuer, ServiceReply, ServiceRequest,
};
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{
    CertId, CertPlan, Feature, Issuer, KeyType, Lifetime, PublicKey, PublicUrl, Sha256, Subject, TokenId,
    UnixTime, error_code,
};
use parking_lot::RwLock;
use tokio::sync::Notify;
use tracing::{info, warn};
use zeroize::Zeroizing;

use crate::issuing::error::MaintenanceError;
use crate::issuing::issuance::{Issuance, IssueError};
use crate::issuing::issuer_keeper::{IssuerKeeper, IssuerPlan, RootSigner, is_signed_by, validity_under};
use crate::keys::signing_root::SigningRoot;
use crate::keys::{IssuingKey, KeysError, ManagerDir, fresh_serial};
use crate::state::group::Managers;
use crate::state::replicated_state::StateError;
use certus_runtime::log_throttle::{LineLimits, LogThrottle};

/// The pause after a failure.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How often a manager checks whether the issuer is due.
const CHECK: Duration = Duration::from_secs(10);
/// The issuer's lifetime, as a multiple of the cluster's issuer lifetime. The issuer is replaced at half of
/// it, so issuing continues for one issuer lifetime while the root is offline.
const LIFETIMES: u32 = 2;
/// A worker repeats a refused request every few minutes, so each of its programs gets one audit record an hour
/// (I6).
const REFUSALS_RECORDED: LineLimits =
    LineLimits { per_key: 1, total: 100, period: Duration::from_secs(3600) };

/// This manager's issuer for services.
pub(crate) struct ServiceIssuance {
    managers: Arc<Managers>,
    dir: ManagerDir,
    /// The issuer for nodes, whose key type is the default.
    nodes: Arc<Issuance>,
    /// `None` until the cluster serves services, or until the root has signed it.
    key: RwLock<Option<Arc<IssuingKey>>>,
    keeper: IssuerKeeper,
    /// Notified when there is an issuer.
    changed: Notify,
    /// Limits the audit records of refused workers, by worker and holder.
    refusals: LogThrottle<Sha256>,
}

/// How the issuer for services must be replaced.
enum Replacement {
    NewKey,
    /// A new certificate for the same key: the root, the URL or the criticality of the name constraints
    /// changed.
    Signature(Arc<IssuingKey>),
}

impl ServiceIssuance {
    pub(crate) fn new(managers: Arc<Managers>, dir: ManagerDir, nodes: Arc<Issuance>) -> ServiceIssuance {
        let key = RwLock::default();
        let keeper = IssuerKeeper::new(IssuerPurpose::Services, managers.clone(), dir.clone());
        let changed = Notify::new();
        ServiceIssuance {
            managers,
            dir,
            nodes,
            key,
            keeper,
            changed,
            refusals: LogThrottle::new(REFUSALS_RECORDED),
        }
    }

    /// Makes the issuer once the cluster serves services, and replaces it in time; runs until the manager
    /// stops.
    pub(crate) async fn keep(&self) {
        let state = &self.managers.state;
        // The manager that makes the first token for services, or signs for the first pod, has the first
        // issuer.
        state.until(|| self.keeper.recorded(state.now()).is_ok_and(|issuers| !issuers.is_empty())).await;
        let check = || async { self.ensure().await.map(|()| CHECK) };
        let on_failure = |error: MaintenanceError, failures: u32| {
            // The failure lasts for as long as the root is offline.
            if failures.is_power_of_two() {
                warn!(explanation = %error.explain(), failures, "the issuer for services could not be made");
            }
            RETRY_AFTER
        };
        self.keeper.run(check, on_failure).await;
    }

    /// Makes sure that there is an issuer, with the cluster's URL and key type, signed by the root that signs
    /// now.
    ///
    /// # Errors
    /// A new issuer is needed, and the root's key is offline.
    pub(crate) async fn ensure(&self) -> Result<(), MaintenanceError> {
        let _one_at_a_time = self.keeper.lock().await;
        let is_loaded = self.key.read().is_some();
        if !is_loaded
            && let Some(stored) = self.keeper.load(&self.cluster()?).map_err(MaintenanceError::Keys)?
        {
            self.install(stored);
        }
        let state = &self.managers.state;
        let needed = || {
            let (cluster, root) = self.keeper.signing_root()?;
            let replacement =
                self.replacement(&cluster, &root, state.now()).map_err(MaintenanceError::State)?;
            Ok::<_, MaintenanceError>(replacement.map(|replacement| (replacement, cluster, root)))
        };
        if needed()?.is_some() {
            self.keeper.catch_up().await?;
        }
        match needed()? {
            None => Ok(()),
            Some((Replacement::NewKey, cluster, root)) => {
                self.replace(&cluster, &root, None, state.now()).await
            }
            Some((Replacement::Signature(current), cluster, root)) => {
                self.replace(&cluster, &root, Some(&current), state.now()).await
            }
        }
    }

    /// Decides whether the current issuer must be replaced, and how.
    fn replacement(
        &self,
        cluster: &ClusterState,
        root: &SigningRoot,
        now: UnixTime,
    ) -> Result<Option<Replacement>, StateError> {
        let Some(current) = self.key.read().clone() else { return Ok(Some(Replacement::NewKey)) };
        // The record decides, not the file: the manager may have stopped after it wrote another certificate
        // for the same key.
        let record = self.record_of(&current)?.filter(|record| record.active);
        let Some(issuer) = record.and_then(|record| Issuer::from_der(&record.der).ok()) else {
            return Ok(Some(Replacement::NewKey));
        };
        let certificate = issuer.certificate();
        // While the root is offline or awaits its signature, the issuer signs for as long as it outlives a leaf.
        if root.defers_issuers() && certificate.not_after > now.plus(cluster.settings.leaf_lifetime) {
            return Ok(None);
        }
        let half = i64::from(cluster.settings.issuer_lifetime.secs()) * i64::from(LIFETIMES) / 2;
        // An issuer that already expires with the root cannot be extended.
        let is_due = certificate.not_after.secs_since(now) < half && certificate.not_after < root.not_after;
        if is_due
            || !self.dir.is_in_place(&current.key)
            || certificate.public_key.key_type() != self.key_type(cluster)
        {
            return Ok(Some(Replacement::NewKey));
        }
        let is_current = is_signed_by(certificate, root)
            && PublicUrl::of(certificate) == cluster.urls.current
            && issuer.has_critical_name_constraints() == needs_critical_constraint(cluster);
        Ok((!is_current).then_some(Replacement::Signature(current)))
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
        now: UnixTime,
    ) -> Result<(), MaintenanceError> {
        // No service depends on the cluster's first issuer yet, so that one can wait for the company.
        if root.is_awaited && self.keeper.recorded(now).map_err(MaintenanceError::State)?.is_empty() {
            crate::root::company::require_room_for_issuer(&self.managers.state)
                .map_err(MaintenanceError::State)?;
        }
        // Before the key is generated: an RSA key takes seconds, and the root may stay offline for many
        // attempts.
        let signer = RootSigner::open(&self.dir, cluster, root).map_err(MaintenanceError::Keys)?;
        let key = match current {
            Some(current) => current.key.clone(),
            None => self.dir.new_issuer_key(self.key_type(cluster)).map_err(MaintenanceError::Keys)?,
        };
        let lifetime = cluster.settings.issuer_lifetime.secs().saturating_mul(LIFETIMES);
        let validity = validity_under(root, now, Lifetime::from_secs(lifetime));
        let subject = self.subject(cluster, current, key.public_key())?;
        let plan =
            IssuerPlan::Services { subject, validity, is_critical: needs_critical_constraint(cluster) };
        let issuer = signer.sign(&plan, key.public_key()).map_err(MaintenanceError::Keys)?;
        self.keeper.require_signing_root(&issuer).await.map_err(MaintenanceError::State)?;
        let issuing = IssuingKey { issuer, key };
        self.keeper.store(cluster, &issuing, self.managers.state.now())?;
        self.keeper.record(&issuing.issuer).await.map_err(MaintenanceError::State)?;
        info!(not_after = %validity.not_after, "an issuer for services signs");
        self.install(issuing);
        Ok(())
    }

    /// Returns the issuer that signs, if there is one.
    pub(crate) fn key(&self) -> Option<Arc<IssuingKey>> {
        self.key.read().clone()
    }

    /// Makes `issuing` the issuer that signs.
    fn install(&self, issuing: IssuingKey) {
        *self.key.write() = Some(Arc::new(issuing));
        self.changed.notify_waiters();
    }

    /// Returns the issuer's subject: that of `current`, or a new subject, which is unique to the key if all
    /// managers support that.
    fn subject(
        &self,
        cluster: &ClusterState,
        current: Option<&IssuingKey>,
        key: &PublicKey,
    ) -> Result<Subject, MaintenanceError> {
        let name = format!("{} services {}", cluster.name, self.managers.own.id);
        let name: String = name.chars().take(Subject::COMMON_NAME_CHARS_MAX).collect();
        let is_distinct = self.managers.state.uses(Feature::DistinctIssuers);
        let subject = match current {
            Some(current) => Subject::from_der(&current.issuer.certificate().subject_der),
            None if is_distinct.map_err(MaintenanceError::State)? => Subject::of_ca(&name, &key.hash()),
            None => Subject::common_name(&name),
        };
        let subject = subject.map_err(certus_pki::issue::IssueError::Subject);
        subject.map_err(|error| MaintenanceError::Keys(KeysError::Issuer(error)))
    }

    /// Waits until this manager has an issuer for services.
    pub(crate) async fn ready(&self) {
        loop {
            let changed = self.changed.notified();
            tokio::pin!(changed);
            // From here on no change is missed.
            changed.as_mut().enable();
            if self.key.read().is_some() {
                return;
            }
            changed.await;
        }
    }

    fn record_of(&self, issuing: &IssuingKey) -> Result<Option<ServiceIssuer>, StateError> {
        let key_hash = issuing.issuer.key_hash();
        self.managers.state.read(|view| certus_ca::service_issuer(view, key_hash.key_id()))
    }

    /// Issues a certificate: plans, signs, records, and only then returns it with its id (I4).
    pub(crate) async fn issue(&self, request: ServiceRequest) -> Result<(CertId, Vec<u8>), IssueError> {
        self.issue_at(self.managers.state.now(), request).await
    }

    /// Issues like `issue`, for a caller that has derived the certificate's expiry from `planned_at`.
    pub(crate) async fn issue_at(
        &self,
        planned_at: UnixTime,
        request: ServiceRequest,
    ) -> Result<(CertId, Vec<u8>), IssueError> {
        let state = &self.managers.state;
        let plan: CertPlan =
            match state.plan(|view| certus_ca::plan_service(view, planned_at, &request)).await? {
                ServiceDecision::Existing { cert, der } => return Ok((cert, der)),
                ServiceDecision::New(plan) => plan,
            };
        let issuing = match request.holder {
            ServiceHolder::Workload { .. } => self.nodes.key(),
            _ => {
                // The root or a setting may just have changed. If that fails, the current issuer still signs.
                let ensured = self.ensure().await;
                self.key.read().clone().ok_or_else(|| StateError::Explained(not_ready(ensured.err())))?
            }
        };
        let issuer_ends = issuing.issuer.certificate().not_after;
        if matches!(request.holder, ServiceHolder::Manual { .. }) && issuer_ends < plan.validity.not_after {
            return Err(StateError::Explained(outlives_issuer(issuer_ends, planned_at)).into());
        }
        let serial = fresh_serial()?;
        let issuer = issuing.issuer.clone().published_at(state.public_url()?);
        let public_key = request.public_key.clone();
        let der =
            issuing.key.sign_for_caller(move |key| issuer.sign_cert(&plan, &public_key, serial, key)).await?;
        let by = self.managers.own.clone();
        match self.propose(ServiceCommand::Issue { request, planned_at, der, by }).await? {
            // An earlier attempt of the same order may have been committed first.
            ServiceReply::Issued { cert, der, .. } => Ok((cert, der)),
            _ => Err(StateError::Mismatched { request: "request for a certificate" }.into()),
        }
    }

    /// Puts the refusal of a worker's request on the audit record, unless it is there already.
    pub(crate) async fn record_refusal(&self, request: ServiceRequest) {
        let holder = Sha256::of(format!("{:?}", request.holder).as_bytes());
        if self.refusals.allow_key(holder, Instant::now()).is_some() {
            // The rules refuse the command again, and never look at the certificate.
            let planned_at = self.managers.state.now();
            let command =
                ServiceCommand::Issue { request, planned_at, der: Vec::new(), by: self.managers.own.clone() };
            let _ = self.propose(command).await;
        }
    }

    /// Proposes a command for an ACME client, unless it would be refused: a refusal in the log makes an audit
    /// record, and clients repeat their requests without end (I6).
    pub(crate) async fn propose_for_client(
        &self,
        command: ServiceCommand,
    ) -> Result<ServiceReply, StateError> {
        let state = &self.managers.state;
        let planned = Command::Service(command.clone());
        state.plan(|view| Ok(certus_ca::decide(view, state.now(), &planned)?.reply)).await?;
        self.propose(command).await
    }

    /// Proposes a command about services.
    pub(crate) async fn propose(&self, command: ServiceCommand) -> Result<ServiceReply, StateError> {
        match self.managers.state.propose(&Command::Service(command)).await? {
            Reply::Service(reply) => Ok(reply),
            _ => Err(StateError::Mismatched { request: "command about services" }),
        }
    }

    /// Returns a certificate's chain: the leaf, its issuer, and the cross-certificates to former roots.
    pub(crate) fn chain_of(&self, cert: &CertId, der: Vec<u8>) -> Result<Vec<Vec<u8>>, IssueError> {
        let above = self.managers.state.read(|view| {
            let issuer = match certus_ca::service_issuer(view, cert.issuer.key_id())? {
                Some(issuer) => Some(issuer.der),
                None => certus_ca::issuer(view, &cert.issuer)?.map(|for_nodes| for_nodes.der),
            };
            issuer.map(|issuer| certus_ca::issuer_chain(view, &issuer)).transpose()
        });
        let above = above?.ok_or(StateError::Mismatched { request: "certificate of a known issuer" })?;
        Ok([vec![der], above].concat())
    }

    /// Derives the EAB MAC key of a token. Every manager derives the same key, and none stores it.
    pub(crate) fn token_secret(&self, token: &TokenId) -> Result<Zeroizing<[u8; 32]>, MaintenanceError> {
        self.derived("certus service token", token.as_bytes(), &self.cluster()?)
    }

    /// Derives the key of a token's secret directory URL, in the same way.
    pub(crate) fn url_secret(&self, token: &TokenId) -> Result<Zeroizing<[u8; 32]>, MaintenanceError> {
        self.derived("certus secret directory url", token.as_bytes(), &self.cluster()?)
    }

    /// Derives a key for `purpose`. All managers get the same key; each compromise of a manager changes it.
    pub(crate) fn derived(
        &self,
        purpose: &str,
        context: &[u8],
        cluster: &ClusterState,
    ) -> Result<Zeroizing<[u8; 32]>, MaintenanceError> {
        let cluster_key = self.dir.cluster_key().map_err(MaintenanceError::Keys)?;
        let secret = cluster_key.derived_secret(purpose, context, cluster.salts());
        secret.map_err(|error| MaintenanceError::Keys(KeysError::Seal(error)))
    }

    pub(crate) fn cluster(&self) -> Result<ClusterState, MaintenanceError> {
        let cluster = self.managers.state.read(|view| certus_ca::cluster(view));
        cluster.map_err(MaintenanceError::State)?.ok_or(MaintenanceError::NoIdentity)
    }

    /// Returns the managers that cannot issue certificates to services yet.
    pub(crate) fn not_ready(&self) -> Result<Vec<String>, StateError> {
        let present = self.managers.present()?;
        let issuers = self.keeper.recorded(self.managers.state.now())?;
        let is_ready = |manager: &certus_ca::ManagerRecord| {
            issuers
                .iter()
                .any(|issuer| issuer.state == IssuerState::Signing && issuer.member == Some(manager.member))
        };
        Ok(present.iter().filter(|manager| !is_ready(manager)).map(|one| one.node.id.to_string()).collect())
    }
}

/// Returns true if the name constraints must be critical. mbedTLS cannot parse such an issuer, but managers
/// of earlier versions refuse any other.
fn needs_critical_constraint(cluster: &ClusterState) -> bool {
    cluster.life_cycle.is_none()
}

/// Returns the error for an operator's lifetime that ends after the issuer's.
fn outlives_issuer(issuer_ends: UnixTime, now: UnixTime) -> Diagnostic {
    let left = u32::try_from(issuer_ends.secs_since(now)).unwrap_or(0);
    let day = Lifetime::from_days(1).secs();
    let longest = Lifetime::from_secs(if left > day { left - left % day } else { left });
    Diagnostic::new(error_code::OUT_OF_BOUNDS, "the certificate would outlive the issuer for services")
        .fact("issuer expires", issuer_ends)
        .hint(format!("use --lifetime {longest} at most. A longer one needs the root's key online, and a longer issuer: certus cluster set --issuer-lifetime 365d"))
}

/// Returns the error of a manager that has no issuer for services.
fn not_ready(cause: Option<MaintenanceError>) -> Diagnostic {
    if let Some(why) =
        cause.as_ref().map(Explain::explain).filter(|why| why.code == error_code::COMPANY_SIGNATURE)
    {
        return why;
    }
    let why = Diagnostic::new(error_code::UNAVAILABLE, "this manager has no issuer for services yet");
    cause.into_iter().fold(why, |why, cause| why.fact("because", cause.explain().message))
        .hint("certus cluster status shows whether the root's key is offline; then: certus cluster root bring-online FILE")
}

#[cfg(test)]
mod tests;
