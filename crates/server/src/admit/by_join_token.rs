//! Admits pods as earlier versions do.
//!
//! A sidecar of an earlier version cannot renew with a token, and older managers cannot record a rule. Then the manager
//! creates a join token for this pod only, and the pod has the terms of a machine.

use certus_ca::store::{StoreError, View};
use certus_ca::{
    Command, CreateToken, Holder, HolderKind, JoinRequest, NodeState, Refusal, Reply, RuleIssuer, RuleRefusal,
};
use certus_pki::jwt::{PodToken, TokenClaims};
use certus_pki::{
    Diagnostic, Explain, Grant, Lifetime, PublicKey, Role, Sha256, SpiffeId, TokenId, error_code,
};

use super::require_gone;
use crate::context::ManagerContext;
use crate::issuing::admission::Judgement;
use crate::state::replicated_state::StateError;

/// The shortest lifetime of a join token made here: a service account's token is accepted until shortly after
/// its end.
const LIFETIME_MIN: Lifetime = Lifetime::from_minutes(2);

/// Admits a pod of an account in the options with a join token that is made for it. Returns its chain.
pub(crate) async fn join_by_token(
    context: &ManagerContext,
    judgement: &Judgement,
    node: &SpiffeId,
    public_key: PublicKey,
) -> Result<Vec<Vec<u8>>, Diagnostic> {
    let state = &context.state;
    let of_options = judgement.verdicts.iter().filter(|verdict| verdict.candidate.version.is_none());
    let granted = of_options.filter_map(|verdict| verdict.matched.as_ref().ok()).next();
    if judgement.requires_review() {
        let message = "a rule for this pod requires TokenReview, and this node would renew without a token";
        return Err(Diagnostic::new(error_code::VERSIONS_DIFFER, message).hint("upgrade this node's image"));
    }
    let Some((pod, granted)) = judgement.pod.as_ref().zip(granted) else {
        let why = Diagnostic::new(
            error_code::VERSIONS_DIFFER,
            "a rule admits only nodes that can renew with a token",
        );
        return Err(why.hint(
            "upgrade this node's image, or start the managers with --service-account for its account",
        ));
    };
    if node.id != pod.id {
        let message = "the token of the service account is for another node";
        return Err(Diagnostic::new(error_code::TOKEN_WRONG_ID, message).compared(&pod.id, &node.id));
    }
    let secret_hash = admission_hash(pod);
    // The decision needs every revocation that was committed before the call (I10).
    if !state.catch_up().await {
        return Err(StateError::Behind.explain());
    }
    let subject = RuleIssuer::Pods.subject(&judgement.claims.registered.subject);
    let refusal =
        state.read(|view| match certus_ca::blocks_on(view, node, Some((&subject, false)))?.first() {
            Some(block) => Ok(Some(block.refusal())),
            None if certus_ca::has_lost_id(view, node, &subject)? => {
                Ok(Some(RuleRefusal::OfAnother { node: node.clone() }.into()))
            }
            None => Ok(certus_ca::journal::last_restore(view)?
                .filter(|restore| restore.is_pending)
                .map(|restore| RuleRefusal::AwaitsApproval { since: restore.at }.into())),
        });
    if let Some(refusal) = refusal.map_err(|error| error.explain())? {
        return Err(refusal.explain());
    }
    let read = state.read(|view| {
        let exists = has_join_token(view, pod)?;
        Ok((
            certus_ca::signing_root(view)?.filter(|_| !exists),
            may_replace(view, node, &judgement.claims)?,
            certus_ca::is_token_used(view, pod.expires_at, &pod.hash)?,
        ))
    });
    let (root, replace, is_used) = read.map_err(|error| error.explain())?;
    if is_used {
        return Err(Refusal::from(RuleRefusal::TokenUsed).explain());
    }
    if let Some(root) = root {
        if replace {
            require_gone(context, node).await?;
        }
        let left = u32::try_from(pod.expires_at.secs_since(state.now()).max(0)).unwrap_or(u32::MAX);
        let create = CreateToken {
            secret_hash,
            root: root.key_hash,
            role: Role::Worker,
            id: Some(node.id.clone()),
            sans: granted.names.clone(),
            ttl: Lifetime::from_secs(left).max(LIFETIME_MIN),
            uses: 1,
            replace,
            grant: Grant::None,
            by: context.identity.clone(),
        };
        match state.propose(&Command::CreateToken(create)).await {
            // The token also exists if another attempt of the same pod created it first.
            Ok(Reply::TokenCreated { .. }) | Err(StateError::Refused(Refusal::AlreadyExists { .. })) => {}
            Ok(_) => return Err(StateError::Mismatched { request: "new token" }.explain()),
            Err(error) => return Err(error.explain()),
        }
    }
    let request = JoinRequest { secret_hash, role: Role::Worker, id: node.id.clone(), public_key };
    context.issuance.join(request).await.map_err(|error| match error.explain() {
        why if why.code == error_code::TOKEN_USED_UP => why.hint(LOST_IDENTITY),
        why => why,
    })
}

/// The hint for a pod that joins again: each token of its service account admits the pod only once.
const LOST_IDENTITY: &str = "this pod has joined, and lost its identity: keep --data-dir in a volume, such as an \
                             emptyDir. It can join again when Kubernetes has replaced the token";

/// Returns true if a join token was made for this token of a pod.
pub(super) fn has_join_token(view: &dyn View, pod: &PodToken) -> Result<bool, StoreError> {
    Ok(certus_ca::token(view, &TokenId::from(admission_hash(pod)))?.is_some())
}

/// Returns the hash of the join token for a pod. It cannot collide with a real token's, whose secret has 16
/// bytes.
fn admission_hash(pod: &PodToken) -> Sha256 {
    Sha256::of(&[b"certus.v1 service account", &pod.hash.as_bytes()[..]].concat())
}

/// Returns true if a pod may replace the node with its id. A pod of a StatefulSet replaces its predecessor,
/// but never another kind of node, nor a pod that an operator removed (I10).
fn may_replace(view: &dyn View, node: &SpiffeId, claims: &TokenClaims) -> Result<bool, StoreError> {
    if certus_ca::admission(view, node)?.is_some_and(|known| known.subject.sub != claims.registered.subject) {
        return Ok(false);
    }
    let Some(holder) = certus_ca::node(view, node)? else { return Ok(false) };
    let is_present = holder.state == NodeState::Active || certus_ca::is_forgotten(view, node)?;
    Ok(is_present && Holder::of_node(view, holder)?.kind() == HolderKind::Pod)
}

#[cfg(test)]
mod tests;
