//! Admits nodes by rules: verifies a token, finds its rule, and issues the certificate.
//!
//! Nothing reaches the log before the token's signature is verified (I6). The unverified `iss` only selects rules; it
//! is never called.

mod judge;

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use certus_ca::{AdmissionRule, IssueDecision, NodeState, Refusal, RuleRefusal, RuleRequest, TokenSubject};
use certus_pki::{CertId, Diagnostic, Explain, Feature, PublicKey, Role, SpiffeId, error_code};
use certus_sources::oidc::Issuer;
use parking_lot::Mutex;

use super::service_accounts::{ServiceAccounts, has_join_token, join_by_token};
use crate::context::ManagerContext;
use crate::life_cycle::forget_for_successor;
use crate::state::replicated_state::{ReplicatedState, StateError};
pub(crate) use judge::{Candidate, Judgement, Wish};

/// `certus login --sso` puts this into the claim `nonce`, followed by the hash of its new key.
const NONCE_PREFIX: &str = "certus-";

/// The keys of the issuers, and the service accounts in this manager's options.
pub(crate) struct Admission {
    state: Arc<ReplicatedState>,
    /// By the URL and the roots of each issuer.
    issuers: Mutex<HashMap<(String, String), Issuer>>,
    pub(crate) pods: OnceLock<ServiceAccounts>,
}

/// A request with a token. No `Debug` (I7).
pub(crate) struct Application<'a> {
    pub(crate) token: &'a str,
    pub(crate) role: Role,
    /// The rule that the node names; may be empty.
    pub(crate) rule: &'a str,
    pub(crate) public_key: PublicKey,
    /// The node and its certificate, if it renews.
    pub(crate) renews: Option<(&'a SpiffeId, CertId)>,
}

impl Admission {
    pub(crate) fn new(state: Arc<ReplicatedState>) -> Admission {
        Admission { state, issuers: Mutex::default(), pods: OnceLock::new() }
    }

    /// Returns the rules on record, then those in this manager's options.
    pub(crate) fn candidates(&self) -> Result<Vec<Candidate>, StateError> {
        let records = self.state.read(|view| certus_ca::admission_rules(view))?;
        let recorded = records.into_iter().map(|record| Candidate {
            rule: record.rule,
            version: Some(record.version),
            suspended_at: record.suspended_at,
        });
        let all: Vec<Candidate> =
            recorded.chain(self.pods.get().into_iter().flat_map(ServiceAccounts::candidates)).collect();
        let mut issuers = self.issuers.lock();
        if issuers.len() > all.len() {
            issuers.retain(|(url, roots), _| {
                all.iter().any(|one| one.rule.issuer == *url && one.rule.roots == *roots)
            });
        }
        Ok(all)
    }

    /// Returns the issuer of a rule without fixed keys.
    pub(crate) fn issuer(&self, rule: &AdmissionRule) -> Issuer {
        let new = || Issuer::new(&rule.issuer, &rule.roots, self.state.clock.clone());
        self.issuers.lock().entry((rule.issuer.clone(), rule.roots.clone())).or_insert_with(new).clone()
    }
}

/// Issues a certificate by the rule that admits the token. Returns the node and its chain.
pub(crate) async fn admit(
    context: &ManagerContext,
    application: Application<'_>,
) -> Result<(SpiffeId, Vec<Vec<u8>>), Diagnostic> {
    let Application { token, role, rule, public_key, renews } = application;
    let state = &context.state;
    let recorded = renews.map(|(node, _)| state.read(|view| certus_ca::admission(view, node))).transpose();
    let recorded = recorded.map_err(|error| error.explain())?.flatten().and_then(|admission| admission.rule);
    let wish =
        Wish { role: Some(role), rule, id: renews.map(|(node, _)| &node.id), recorded: recorded.as_ref() };
    let judgement = context.admission.judge_for(token, &wish).await?;
    let (candidate, granted) = judgement.choose(&wish)?;
    let claims = &judgement.claims;
    if claims
        .values("nonce")
        .iter()
        .any(|nonce| nonce.strip_prefix(NONCE_PREFIX).is_some_and(|key| key != public_key.hash().to_string()))
    {
        return Err(Diagnostic::new(error_code::TOKEN_USED_UP, "this token is for another key")
            .hint("certus login --sso"));
    }
    let node = SpiffeId { cluster: context.identity.cluster.clone(), role, id: granted.id.clone() };
    // A token admits one key, by whichever way.
    let joining_pod = judgement.pod.as_ref().filter(|_| renews.is_none());
    let has_joined = joining_pod
        .map(|pod| state.read(|view| has_join_token(view, pod)))
        .transpose()
        .map_err(|error| error.explain())?;
    if has_joined == Some(true) || !state.uses(Feature::AdmissionRules).map_err(|error| error.explain())? {
        return Ok((node.clone(), join_by_token(context, &judgement, &node, public_key).await?));
    }
    let request = RuleRequest {
        rule: candidate.version.map(|version| (candidate.rule.name.clone(), version)),
        subject: TokenSubject {
            issuer: candidate.rule.issuer.clone(),
            sub: claims.registered.subject.clone(),
        },
        token: claims.hash,
        token_expires_at: claims.registered.expires_at,
        node: node.clone(),
        names: granted.names.clone(),
        public_key,
        from: renews.map(|(_, cert)| cert),
    };
    let plan = async || {
        let planned_at = state.now();
        Ok((planned_at, state.plan(|view| certus_ca::plan_by_rule(view, planned_at, &request)).await?))
    };
    let mut planned = plan().await;
    if matches!(
        &planned,
        Err(StateError::Refused(Refusal::Rule(RuleRefusal::OfAnother { .. } | RuleRefusal::Blocked { .. })))
    ) && forget_for_successor(context, &node).await.unwrap_or(false)
    {
        planned = plan().await;
    }
    let (planned_at, plan) = planned.map_err(|error| error.explain())?;
    if role == Role::Worker && renews.is_none() && matches!(plan, IssueDecision::New(_)) {
        require_gone(context, &node).await?;
    }
    let chain = context.issuance.by_rule(request, planned_at, plan, &context.identity).await;
    Ok((node, chain.map_err(|error| error.explain())?))
}

/// Refuses to replace a worker that is connected: a stolen token must not take the place of its machine or pod.
pub(super) async fn require_gone(context: &ManagerContext, node: &SpiffeId) -> Result<(), Diagnostic> {
    let record = context.state.read(|view| certus_ca::node(view, node)).map_err(|error| error.explain())?;
    if record.is_some_and(|record| record.state == NodeState::Active)
        && context.view.connected_everywhere().await.contains_key(node)
    {
        let message = format!("{} is connected, and only a worker that is gone is replaced", node.id);
        return Err(Diagnostic::new(error_code::UNAVAILABLE, message)
            .hint("end the old pod or worker, or let the rule give each its own id"));
    }
    Ok(())
}
