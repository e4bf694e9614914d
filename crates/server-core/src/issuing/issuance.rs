//! Issues certificates to nodes: plans, signs, records, and only then answers (I4).

use std::sync::Arc;
use std::time::{Duration, Instant};

use certus_ca::{
    Command, IssueDecision, JoinRequest, LifeCycleCommand, Refusal, RenewRequest, RenewalDenied, Reply,
    RuleRequest,
};
use certus_pki::cert::Certificate;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{CertId, LeafPlan, Lineage, Role, Serial, SpiffeId, UnixTime};
use certus_runtime::log_throttle::{LineLimits, LogThrottle};
use parking_lot::RwLock;
use tracing::debug;

use crate::issuing::list_gate::ListGate;
use crate::keys::{IssuingKey, KeysError, fresh_serial, serial_bits};
use crate::state::replicated_state::{ReplicatedState, StateError};

/// Limits the audit records of cloned nodes that are refused a renewal. A clone retries every few minutes, so
/// each of its certificates gets one record an hour. The total bounds what a thief of many old certificates
/// can write (I6).
const COPIES_RECORDED: LineLimits = LineLimits { per_key: 1, total: 100, period: Duration::from_secs(3600) };
/// How long a call waits for an issuer that is being replaced. Its client waits ten seconds.
pub const REPLACED_WITHIN: Duration = Duration::from_secs(4);
pub(super) const REPLACED_CHECK: Duration = Duration::from_millis(20);

/// Signs with this manager's current issuer.
pub struct Issuance {
    pub(super) state: Arc<ReplicatedState>,
    pub gate: Arc<ListGate>,
    key: RwLock<Arc<IssuingKey>>,
    copies: LogThrottle<CertId>,
}

impl Issuance {
    pub fn new(state: Arc<ReplicatedState>, gate: Arc<ListGate>, key: IssuingKey) -> Issuance {
        Issuance { state, gate, key: RwLock::new(Arc::new(key)), copies: LogThrottle::new(COPIES_RECORDED) }
    }

    /// Returns the current issuer.
    pub fn key(&self) -> Arc<IssuingKey> {
        self.key.read().clone()
    }

    /// Returns true if the cluster no longer accepts the current issuer.
    pub(crate) fn has_ended(&self) -> bool {
        self.is_ended(&self.key().issuer.key_hash())
    }

    /// Returns true if this issuer for nodes was distrusted or has retired.
    pub fn is_ended(&self, issuer: &certus_pki::Sha256) -> bool {
        let record = self.state.read(|view| certus_ca::issuer(view, issuer));
        record.is_ok_and(|record| record.is_some_and(|record| !record.active))
    }

    /// Returns the current issuer, after a short wait if it has ended. All nodes renew at that moment.
    async fn accepted_key(&self) -> Arc<IssuingKey> {
        let until = Instant::now() + REPLACED_WITHIN;
        while self.has_ended() && Instant::now() < until {
            tokio::time::sleep(REPLACED_CHECK).await;
        }
        self.key()
    }

    /// Replaces the current issuer.
    pub(crate) fn replace_key(&self, key: IssuingKey) {
        *self.key.write() = Arc::new(key);
    }

    /// Admits a node: plans, signs, records, and only then answers (I4). Returns the chain, leaf first.
    pub async fn join(&self, request: JoinRequest) -> Result<Vec<Vec<u8>>, IssueError> {
        // With a wrong time, the plan would refuse a good token.
        self.state.check_clock()?;
        let planned_at = self.state.now();
        let plan = self.state.plan(|view| certus_ca::plan_join(view, planned_at, &request)).await?;
        let admit = |der| Command::Admit { request, planned_at, der };
        self.issue(plan, None, None, admit).await
    }

    /// Renews a node's certificate in the same way: with `issuing`, or else with the current issuer.
    pub async fn renew(
        &self,
        request: RenewRequest,
        issuing: Option<Arc<IssuingKey>>,
    ) -> Result<Vec<Vec<u8>>, IssueError> {
        self.state.check_clock()?;
        let planned_at = self.state.now();
        let from = request.from;
        let plan = self.state.plan(|view| certus_ca::plan_renew(view, planned_at, &request)).await;
        let renew = |der| Command::Renew { request, planned_at, der };
        match plan.map_err(IssueError::State) {
            Ok(plan) => self.issue(plan, Some(from), issuing, renew).await,
            Err(refused) => {
                if refused.is_by_copy() && self.copies.allow_key(from, Instant::now()).is_some() {
                    // Propose the refused command, so that the audit log records it. That needs no
                    // certificate.
                    let recorded = self.state.propose(&renew(Vec::new())).await;
                    debug!(?recorded, "the refused renewal of a copy was proposed for the audit log");
                }
                Err(refused)
            }
        }
    }

    /// Issues the certificate that was planned for a request by a rule. `by` is this manager.
    pub async fn by_rule(
        &self,
        request: RuleRequest,
        planned_at: UnixTime,
        plan: IssueDecision,
        by: &SpiffeId,
    ) -> Result<Vec<Vec<u8>>, IssueError> {
        self.issue(plan, request.from, None, |der| {
            LifeCycleCommand::AdmitByRule { request, planned_at, der, by: by.clone() }.into()
        })
        .await
    }

    /// Generates a serial. After a restore it has the `lineage`, because only nodes may know that the presented
    /// certificate is revoked (I10).
    pub(super) fn serial(&self, lineage: Option<Lineage>) -> Result<Serial, IssueError> {
        let now = self.state.now();
        if let Some(lineage) = lineage
            && let Some(restore) =
                self.state.read(|view| certus_ca::journal::recent_restores(view, now))?.pop()
        {
            return Ok(lineage.serial(restore.generation, serial_bits()?));
        }
        Ok(fresh_serial()?)
    }

    async fn issue(
        &self,
        admission: IssueDecision,
        renewed: Option<CertId>,
        issuing: Option<Arc<IssuingKey>>,
        command: impl FnOnce(Vec<u8>) -> Command,
    ) -> Result<Vec<Vec<u8>>, IssueError> {
        let plan: LeafPlan = match admission {
            IssueDecision::Existing { der } => return self.chain_of(der),
            IssueDecision::New(plan) => plan,
        };
        let issuing = match issuing {
            Some(issuing) => issuing,
            None => self.accepted_key().await,
        };
        // Managers call no other program, and must be able to renew before any worker can report.
        if plan.identity.role != Role::Manager {
            self.gate.require(issuing.issuer.certificate()).await?;
        }
        let issuer = issuing.issuer.clone().published_at(self.state.public_url()?);
        let form = self.state.read(|view| certus_ca::subject_of(view, &plan.identity))?;
        // Nodes must reach a restored manager, even one that was removed after its backup.
        let renewed = renewed.filter(|_| plan.identity.role != Role::Manager);
        let serial = self.serial(renewed.map(|cert| Lineage::renewal(cert.serial)))?;
        let der = issuing.key.sign_for_caller(move |key| issuer.sign_leaf(form, &plan, serial, key)).await?;
        let issued = match self.state.propose(&command(der.clone())).await? {
            Reply::Admitted(issued) | Reply::Renewed(issued) => issued,
            _ => return Err(StateError::Mismatched { request: "request for a certificate" }.into()),
        };
        // Return the recorded certificate: an earlier attempt of the same request may have been committed
        // first.
        if issued.der == der {
            return Ok(vec![der, issuing.issuer.certificate().der.clone()]);
        }
        self.chain_of(issued.der)
    }

    /// Returns the chain of `leaf`: the certificate and its issuer, which may be a former issuer.
    pub(crate) fn chain_of(&self, leaf: Vec<u8>) -> Result<Vec<Vec<u8>>, IssueError> {
        let unreadable =
            |error| IssueError::Keys(KeysError::Issuer(certus_pki::issue::IssueError::Certificate(error)));
        let certificate = Certificate::from_der(&leaf).map_err(unreadable)?;
        let signed_by = |key_id: &[u8]| certificate.authority_key_id.as_deref() == Some(key_id);
        let issuing = self.key();
        let current = issuing.issuer.certificate();
        if current.subject_key_id.as_deref().is_some_and(signed_by) {
            return Ok(vec![leaf, current.der.clone()]);
        }
        let issuers = self.state.read(|view| certus_ca::all_issuers(view, self.state.now()))?;
        let issuer = issuers.into_iter().find(|issuer| signed_by(issuer.key_hash.key_id()));
        let issuer = issuer.ok_or(StateError::Mismatched { request: "certificate of a known issuer" })?;
        Ok(vec![leaf, issuer.der])
    }
}

/// No certificate was issued.
#[derive(Debug, thiserror::Error)]
pub enum IssueError {
    /// The rules refuse it, or the state is not available.
    #[error(transparent)]
    State(#[from] StateError),
    /// The certificate could not be signed.
    #[error(transparent)]
    Keys(#[from] KeysError),
}

impl IssueError {
    /// Returns true if a renewal was refused because another holder of the node's keys has renewed since.
    pub fn is_by_copy(&self) -> bool {
        let IssueError::State(StateError::Refused(refusal)) = self else { return false };
        matches!(refusal, Refusal::RenewalRefused { why: RenewalDenied::OutdatedCert { .. }, .. })
    }
}

impl Explain for IssueError {
    fn explain(&self) -> Diagnostic {
        match self {
            IssueError::State(error) => error.explain(),
            IssueError::Keys(error) => error.explain(),
        }
    }
}

certus_pki::into_diagnostic!(IssueError);
