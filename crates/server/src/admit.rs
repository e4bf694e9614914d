//! Admits nodes by rules: verifies a token, finds its rule, and issues the certificate.
//!
//! Nothing reaches the log before the token's signature is verified (I6).

pub(crate) mod by_join_token;

use certus_ca::{
    IssueDecision, LifeCycleCommand, NodeState, Refusal, RuleRefusal, RuleRequest, TokenSubject,
};
use certus_pki::{CertId, Diagnostic, Explain, Feature, PublicKey, Role, SpiffeId, error_code};

use crate::context::ManagerContext;
use crate::issuing::admission::Wish;
use crate::life_cycle::forget_for_successor;
use crate::state::replicated_state::StateError;
use by_join_token::{has_join_token, join_by_token};

/// `certus login --sso` puts this into the claim `nonce`, followed by the hash of its new key.
const NONCE_PREFIX: &str = "certus-";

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

/// Issues a certificate by the rule that admits the token. Returns the node and its chain.
pub(crate) async fn admit(
    context: &ManagerContext,
    application: Application<'_>,
) -> Result<(SpiffeId, Vec<Vec<u8>>), Diagnostic> {
    let Application { token, role, rule, public_key, renews } = application;
    let state = &context.state;
    state.check_clock().map_err(|error| error.explain())?;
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
    let times = &claims.registered;
    if let Some(issued_at) = times.issued_at.filter(|_| renews.is_none())
        && state
            .read(|view| certus_ca::had_expired(view, issued_at, times.expires_at))
            .map_err(|error| error.explain())?
    {
        let message = "this token had expired by the cluster's time, before that was set back";
        return Err(Diagnostic::new(error_code::TOKEN_EXPIRED, message).hint("use a new token"));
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
    record_addresses(context, &request.subject, certus_ca::addresses_in(claims))
        .await
        .map_err(|error| error.explain())?;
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

/// Records the e-mail addresses of a subject if one is new, so that a block of an address finds the subject.
async fn record_addresses(
    context: &ManagerContext,
    subject: &TokenSubject,
    addresses: Vec<String>,
) -> Result<(), StateError> {
    let state = &context.state;
    let known = state.read(|view| certus_ca::addresses(view, subject))?;
    if addresses.iter().all(|address| known.contains(address)) || !state.uses(Feature::Withdrawals)? {
        return Ok(());
    }
    let command = LifeCycleCommand::RecordAddresses {
        subject: subject.clone(),
        addresses,
        by: context.identity.clone(),
    };
    state.propose(&command.into()).await.map(drop)
}

/// Refuses to replace a worker that is connected: a stolen token must not take the place of its machine or pod.
async fn require_gone(context: &ManagerContext, node: &SpiffeId) -> Result<(), Diagnostic> {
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
