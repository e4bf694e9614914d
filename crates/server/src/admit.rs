//! Admits nodes by rules: verifies a token, finds its rule, and issues the certificate.
//!
//! Nothing reaches the log before the token's signature is verified (I6).

mod addresses;

use certus_ca::{IssueDecision, NodeState, Refusal, RuleIssuer, RuleRefusal, RuleRequest, Wish};
use certus_pki::{
    CertId, Diagnostic, Explain, KeyType, NodeId, PrivateKey, PublicKey, Role, Sha256, Signer, SpiffeId,
    TokenId, UnixTime, error_code,
};
use certus_server_core::issuing::admission::{Judgement, Proof};
use certus_server_core::state::replicated_state::StateError;

use crate::context::ManagerContext;
use crate::life_cycle::{forget_for_successor, is_due_to_be_forgotten};
use addresses::Shown;

/// `certus login --sso` puts this into the claim `nonce`, followed by the hash of its new key.
const NONCE_PREFIX: &str = "certus-";

/// A request with a token. No `Debug` (I7).
pub(crate) struct Application<'a> {
    pub(crate) proof: Proof<'a>,
    pub(crate) role: Role,
    /// The rule that the node names.
    pub(crate) rule: Option<NodeId>,
    /// The node's id so far, or else its host name.
    pub(crate) name: Option<NodeId>,
    pub(crate) public_key: PublicKey,
    /// The node and its certificate, if it renews.
    pub(crate) renews: Option<(&'a SpiffeId, CertId)>,
}

/// The result of `admit test` for an admitted token.
#[derive(PartialEq, Eq)]
pub(crate) enum Tested {
    Joins,
    /// The token names a pod that is connected.
    OnlyRenews,
}

/// Issues a certificate by the rule that admits the token. Returns the node and its chain.
pub(crate) async fn admit(
    context: &ManagerContext,
    application: Application<'_>,
) -> Result<(SpiffeId, Vec<Vec<u8>>), Diagnostic> {
    let Application { proof, role, rule, name, public_key, renews } = application;
    let state = &context.state;
    state.check_clock()?;
    let recorded = renews.map(|(node, _)| state.read(|view| certus_ca::admission(view, node))).transpose();
    let recorded = recorded?.flatten().and_then(|admission| admission.rule);
    let wish =
        Wish { role, rule: rule.as_ref(), id: renews.map(|(node, _)| &node.id), recorded: recorded.as_ref() };
    let judgement = context.admission.judge_for(proof, &wish).await?;
    let request = request_of(context, &judgement, &wish, name.as_ref(), public_key)?;
    let request = RuleRequest { from: renews.map(|(_, cert)| cert), ..request };
    let node = request.node.clone();
    if renews.is_none() && has_joined_by_token(context, &judgement)? {
        return Err(Refusal::from(RuleRefusal::TokenUsed).explain());
    }
    let shown = Shown::of(context, &judgement, &wish, &request.subject)?;
    shown.record().await?;
    let mut planned = plan(context, &request).await;
    if matches!(
        &planned,
        Err(StateError::Refused(Refusal::Rule(RuleRefusal::OfAnother { .. } | RuleRefusal::Blocked { .. })))
    ) && forget_for_successor(context, &node).await.unwrap_or(false)
    {
        planned = plan(context, &request).await;
    }
    let (planned_at, plan) = planned.map_err(|error| explain(context, &error, &request))?;
    shown.check()?;
    if role == Role::Worker && renews.is_none() && matches!(plan, IssueDecision::New(_)) {
        require_gone(context, &node).await?;
    }
    let chain = context.issuance.by_rule(request, planned_at, plan, &context.identity).await;
    Ok((node, chain?))
}

/// Takes the steps of [`admit`] for a new node with a new key, and changes nothing.
pub(crate) async fn test(
    context: &ManagerContext,
    judgement: &Judgement,
    wish: &Wish<'_>,
) -> Result<Tested, Diagnostic> {
    context.state.check_clock()?;
    let key = PrivateKey::generate(KeyType::P256)?;
    let request = request_of(context, judgement, wish, Some(&context.identity.id), key.public_key().clone())?;
    let node = &request.node;
    let shown = Shown::of(context, judgement, wish, &request.subject)?;
    // A join records the addresses first, so that its plan finds their blocks.
    if let Some(block) = shown.block()? {
        return Err(block.refusal().explain());
    }
    let is_used = match plan(context, &request).await {
        Ok(_) => has_joined_by_token(context, judgement)?,
        Err(StateError::Refused(Refusal::Rule(RuleRefusal::TokenUsed))) => true,
        Err(StateError::Refused(Refusal::Rule(RuleRefusal::OfAnother { .. })))
            if is_due_to_be_forgotten(context, node).await.unwrap_or(false) =>
        {
            false
        }
        Err(error) => return Err(explain(context, &error, &request)),
    };
    shown.check()?;
    let gone = if node.role == Role::Worker { require_gone(context, node).await } else { Ok(()) };
    match gone {
        Err(_) if judgement.pod.is_some() => Ok(Tested::OnlyRenews),
        _ if is_used => Err(Refusal::from(RuleRefusal::TokenUsed).explain()),
        gone => gone.map(|()| Tested::Joins),
    }
}

/// Chooses the rule, and returns the request of a node that joins by it.
fn request_of(
    context: &ManagerContext,
    judgement: &Judgement,
    wish: &Wish<'_>,
    name: Option<&NodeId>,
    public_key: PublicKey,
) -> Result<RuleRequest, Diagnostic> {
    let state = &context.state;
    let (candidate, granted) = judgement.choose(wish)?;
    let claims = &judgement.claims;
    if claims
        .values("nonce")
        .iter()
        .any(|nonce| nonce.strip_prefix(NONCE_PREFIX).is_some_and(|key| key != public_key.hash().to_string()))
    {
        return Err(Diagnostic::new(error_code::TOKEN_USED_UP, "this JWT is for another key")
            .hint("certus login --sso"));
    }
    let times = &claims.registered;
    if let Some(issued_at) = times.issued_at.filter(|_| wish.id.is_none())
        && state.read(|view| certus_ca::had_expired(view, issued_at, times.expires_at))?
    {
        let message = "this JWT expired by the cluster's time, before that time was set back";
        return Err(Diagnostic::new(error_code::TOKEN_EXPIRED, message).hint("use a new JWT"));
    }
    let subject = candidate.rule.issuer.subject(&claims.registered.subject);
    let unnamed = || Diagnostic::new(error_code::BAD_MESSAGE, "a shared rule needs the name of the node");
    let id = match wish.id.or(name) {
        Some(name) => granted.id_for(name, &public_key.hash()),
        None if granted.is_shared => return Err(unnamed()),
        None => granted.id.clone(),
    };
    Ok(RuleRequest {
        rule: candidate.version.map(|version| (candidate.rule.name.clone(), version)),
        subject,
        token: claims.hash,
        token_expires_at: claims.registered.expires_at,
        node: SpiffeId { cluster: context.identity.cluster.clone(), role: wish.role, id },
        names: granted.names.clone(),
        public_key,
        from: None,
    })
}

/// Returns true if a version up to 0.1.0 has made a join token for this token of a pod. A token admits only one key.
fn has_joined_by_token(context: &ManagerContext, judgement: &Judgement) -> Result<bool, Diagnostic> {
    let Some(pod) = &judgement.pod else { return Ok(false) };
    let hash = Sha256::of(&[b"certus.v1 service account", &pod.hash.as_bytes()[..]].concat());
    let token = context.state.read(|view| certus_ca::token(view, &TokenId::from(hash)));
    Ok(token?.is_some())
}

async fn plan(
    context: &ManagerContext,
    request: &RuleRequest,
) -> Result<(UnixTime, IssueDecision), StateError> {
    let at = context.state.now();
    Ok((at, context.state.plan(|view| certus_ca::plan_by_rule(view, at, request)).await?))
}

fn explain(context: &ManagerContext, error: &StateError, request: &RuleRequest) -> Diagnostic {
    let RuleRequest { node: own, subject, .. } = request;
    let mut hand_over = RuleRefusal::hand_over_hint(own, &subject.issuer, &subject.sub);
    if context.state.read(|view| certus_ca::has_lost_id(view, own, subject)).unwrap_or(false) {
        hand_over = format!(
            "this subject has lost the id, perhaps after a compromise: see `certus cluster audit --node {}` first; {hand_over}",
            own.id
        );
    }
    let has_other_subject = || {
        context
            .state
            .read(|view| certus_ca::admission(view, own))
            .is_ok_and(|known| known.is_some_and(|known| known.subject != *subject))
    };
    match error {
        StateError::Refused(Refusal::Rule(RuleRefusal::OfAnother { .. }))
            if subject.issuer == RuleIssuer::Pods.as_str() =>
        {
            error.explain().hint(hand_over)
        }
        StateError::Refused(Refusal::Rule(RuleRefusal::OfAnother { .. })) => error.explain().hint(format!(
            "a rule with its own prefix and {{sub}} in --id gives each subject its own id. Or, {hand_over}"
        )),
        StateError::Refused(Refusal::Rule(RuleRefusal::Blocked { node, .. }))
            if node == own && has_other_subject() =>
        {
            error.explain().hint(format!("another subject had this id; {hand_over}"))
        }
        StateError::Refused(Refusal::Rule(RuleRefusal::Blocked { node, .. }))
            if node != own && node.role == Role::Worker =>
        {
            error.explain().hint(format!(
                "no machine of its scale set can join during the block, because their JWTs are alike. An \
                 operator deletes the blocked machine, waits until its last JWT has expired, and runs: \
                 certus block remove worker/{}",
                node.id
            ))
        }
        _ => error.explain(),
    }
}

/// Refuses to replace a worker that is connected: a stolen token must not take the place of its machine or pod.
async fn require_gone(context: &ManagerContext, node: &SpiffeId) -> Result<(), Diagnostic> {
    let record = context.state.read(|view| certus_ca::node(view, node))?;
    if record.is_none_or(|record| record.state != NodeState::Active) {
        return Ok(());
    }
    let (state, hint) = match context.view.is_connected(node).await? {
        Some(false) => return Ok(()),
        Some(true) => (
            "is connected",
            "stop the old pod or worker. Or make the rule give each its own id: with a claim in --id, or with --shared for a scale set",
        ),
        None => ("may be connected to a manager that does not answer", "try again in a minute"),
    };
    let message = format!("{} {state}, and only a disconnected worker can be replaced", node.id);
    Err(Diagnostic::new(error_code::UNAVAILABLE, message).hint(hint))
}

/// Parses an id or the name of a rule, for which the protocol has an empty text if there is none.
pub(crate) fn optional_id(field: &'static str, text: &str) -> Result<Option<NodeId>, certus_wire::Malformed> {
    (!text.is_empty()).then(|| certus_wire::parsed(field, text)).transpose()
}
