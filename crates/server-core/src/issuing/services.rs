//! Issues certificates to services: signs with this manager's issuer for them, and records what it signed.
//!
//! This issuer cannot certify a node, and is in no bundle. Its name constraints make every URI invalid, so a
//! thief of its key can impersonate a web server, but never a node.

mod issuer;

use std::sync::Arc;
use std::time::{Duration, Instant};

use certus_ca::{
    ClusterState, Command, IssuerPurpose, IssuerState, Reply, ServiceCommand, ServiceDecision, ServiceHolder,
    ServiceReply, ServiceRequest,
};
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{CertId, CertPlan, Lifetime, Lineage, Sha256, TokenId, UnixTime, error_code};
use parking_lot::RwLock;
use tokio::sync::Notify;
use zeroize::Zeroizing;

use crate::issuing::error::MaintenanceError;
use crate::issuing::issuance::{Issuance, IssueError};
use crate::issuing::issuer_keeper::IssuerKeeper;
use crate::keys::signing_key::{cannot_sign, is_of_token};
use crate::keys::{IssuingKey, KeysError, ManagerDir};
use crate::state::group::Managers;
use crate::state::memo::Memo;
use crate::state::replicated_state::StateError;
use certus_runtime::log_throttle::{LineLimits, LogThrottle};

/// A worker repeats a refused request every few minutes, so each of its programs gets one audit record an hour
/// (I6).
const REFUSALS_RECORDED: LineLimits =
    LineLimits { per_key: 1, total: 100, period: Duration::from_secs(3600) };

/// This manager's issuer for services.
pub struct ServiceIssuance {
    managers: Arc<Managers>,
    dir: ManagerDir,
    /// The issuer for nodes, whose key type is the default.
    nodes: Arc<Issuance>,
    /// `None` until the cluster serves services, or until the root has signed it.
    key: RwLock<Option<Arc<IssuingKey>>>,
    pub keeper: IssuerKeeper,
    /// By the DER of the issuer and of the signing root.
    parsed: Memo<[Vec<u8>; 2], issuer::Parsed, 1>,
    /// Notified when there is an issuer.
    changed: Notify,
    /// Limits the audit records of refused workers, by worker and holder.
    refusals: LogThrottle<Sha256>,
}

impl ServiceIssuance {
    pub fn new(managers: Arc<Managers>, dir: ManagerDir, nodes: Arc<Issuance>) -> ServiceIssuance {
        let key = RwLock::default();
        let keeper = IssuerKeeper::new(IssuerPurpose::Services, managers.clone(), dir.clone());
        let changed = Notify::new();
        ServiceIssuance {
            managers,
            dir,
            nodes,
            key,
            keeper,
            parsed: Memo::default(),
            changed,
            refusals: LogThrottle::new(REFUSALS_RECORDED),
        }
    }

    /// Returns the issuer that signs, if there is one.
    pub fn key(&self) -> Option<Arc<IssuingKey>> {
        self.key.read().clone()
    }

    /// Waits until this manager has an issuer for services.
    pub async fn ready(&self) {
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

    /// Issues a certificate: plans, signs, records, and only then returns it with its id (I4).
    pub async fn issue(&self, request: ServiceRequest) -> Result<(CertId, Vec<u8>), IssueError> {
        self.issue_at(self.managers.state.now(), request, None).await
    }

    /// Issues like `issue`, for a caller that has derived the certificate's expiry from `planned_at`.
    pub async fn issue_at(
        &self,
        planned_at: UnixTime,
        request: ServiceRequest,
        lineage: Option<Lineage>,
    ) -> Result<(CertId, Vec<u8>), IssueError> {
        let state = &self.managers.state;
        state.check_clock()?;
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
                let key = self.key().filter(|_| ensured.is_ok() || !self.is_distrusted());
                key.ok_or_else(|| StateError::Explained(not_ready(ensured.err())))?
            }
        };
        self.nodes.gate.require(issuing.issuer.certificate()).await?;
        if state.now() < issuing.issuer.certificate().not_before {
            let why =
                Diagnostic::new(error_code::UNAVAILABLE, "this manager's intermediate CA is not valid yet");
            return Err(StateError::Explained(why.hint("certus cluster status shows what to do")).into());
        }
        let issuer_ends = issuing.issuer.certificate().not_after;
        if matches!(request.holder, ServiceHolder::Manual { .. }) && issuer_ends < plan.validity.not_after {
            return Err(StateError::Explained(outlives_issuer(issuer_ends, planned_at)).into());
        }
        let serial = self.nodes.serial(lineage)?;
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
    pub async fn record_refusal(&self, request: ServiceRequest) {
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
    pub async fn propose_for_client(&self, command: ServiceCommand) -> Result<ServiceReply, StateError> {
        let state = &self.managers.state;
        let planned = Command::Service(command.clone());
        state.plan(|view| Ok(certus_ca::decide(view, state.now(), &planned)?.reply)).await?;
        self.propose(command).await
    }

    /// Proposes a command about services.
    pub async fn propose(&self, command: ServiceCommand) -> Result<ServiceReply, StateError> {
        match self.managers.state.propose(&Command::Service(command)).await? {
            Reply::Service(reply) => Ok(reply),
            _ => Err(StateError::Mismatched { request: "command about services" }),
        }
    }

    /// Returns a certificate's chain: the leaf, its issuer, and the cross-certificates to former roots.
    pub fn chain_of(&self, cert: &CertId, der: Vec<u8>) -> Result<Vec<Vec<u8>>, IssueError> {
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
    pub fn token_secret(&self, token: &TokenId) -> Result<Zeroizing<[u8; 32]>, MaintenanceError> {
        self.derived("certus service token", token.as_bytes(), &self.cluster()?)
    }

    /// Derives the key of a token's secret directory URL, in the same way.
    pub fn url_secret(&self, token: &TokenId) -> Result<Zeroizing<[u8; 32]>, MaintenanceError> {
        self.derived("certus secret directory url", token.as_bytes(), &self.cluster()?)
    }

    /// Derives a key for `purpose`. All managers get the same key; each compromise of a manager changes it.
    pub fn derived(
        &self,
        purpose: &str,
        context: &[u8],
        cluster: &ClusterState,
    ) -> Result<Zeroizing<[u8; 32]>, MaintenanceError> {
        let cluster_key = self.dir.cluster_key().map_err(MaintenanceError::Keys)?;
        let secret = cluster_key.derived_secret(purpose, context, cluster.salts());
        secret.map_err(|error| MaintenanceError::Keys(KeysError::Seal(error)))
    }

    pub fn cluster(&self) -> Result<ClusterState, MaintenanceError> {
        let cluster = self.managers.state.read(|view| certus_ca::cluster_state(view));
        cluster.map_err(MaintenanceError::State)?.ok_or(MaintenanceError::NoIdentity)
    }

    /// Returns the managers that cannot issue certificates to services yet.
    pub fn not_ready(&self) -> Result<Vec<String>, StateError> {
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

/// Returns the error for an operator's lifetime that ends after the issuer's.
fn outlives_issuer(issuer_ends: UnixTime, now: UnixTime) -> Diagnostic {
    let left = u32::try_from(issuer_ends.secs_since(now)).unwrap_or(0);
    let day = Lifetime::from_days(1).secs();
    let longest = Lifetime::from_secs(if left > day { left - left % day } else { left });
    Diagnostic::new(error_code::OUT_OF_BOUNDS, "the certificate would outlive the intermediate CA for applications")
        .fact("issuer expires", issuer_ends)
        .hint(format!("use --lifetime {longest} at most. A longer lifetime needs the root's key online, and a longer-lived intermediate CA: certus cluster set --issuer-lifetime 365d"))
}

/// Returns the error of a manager that has no issuer for services.
fn not_ready(cause: Option<MaintenanceError>) -> Diagnostic {
    match cause.as_ref().map(Explain::explain) {
        Some(why) if why.code == error_code::COMPANY_SIGNATURE => return why,
        Some(why) if is_of_token(&why) => return cannot_sign(&why),
        _ => {}
    }
    let why = Diagnostic::new(
        error_code::UNAVAILABLE,
        "this manager has no usable intermediate CA for applications",
    );
    cause.into_iter().fold(why, |why, cause| why.fact("because", cause.explain().message))
        .hint("certus cluster status shows whether the root's key is offline; then: certus cluster root bring-online FILE --data-dir DIR")
}
