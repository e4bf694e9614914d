//! Join tokens that replace a node: what they keep of it, and those that a manager creates itself.

use aws_lc_rs::rand::fill;
use certus_ca::{Command, CreateToken, Inheritance, LifeCycleCommand, Terms};
use certus_pki::diagnostic::Diagnostic;
use certus_pki::{Grant, JoinToken, Lifetime, NodeId, Role, SpiffeId, TokenId, error_code};

use crate::state::replicated_state::{ReplicatedState, StateError};

/// Gives `create` the names of the node that it replaces, unless it has its own, and with `keeps_grant` that node's grant.
/// Returns what it has taken, and the terms for [`record_terms`].
pub fn inherit(
    state: &ReplicatedState,
    create: &mut CreateToken,
    keeps_grant: bool,
) -> Result<Inheritance, StateError> {
    let mut kept = state.read(|view| certus_ca::inheritance(view, state.now(), create))?;
    match create.sans.is_empty() {
        true => create.sans.clone_from(&kept.sans),
        false => kept.sans.clear(),
    }
    kept.grant = kept.grant.filter(|_| keeps_grant);
    create.grant = kept.grant.unwrap_or(create.grant);
    Ok(kept)
}

/// Records the terms of a new token, whose secret must not be shown if that fails.
pub async fn record_terms(
    state: &ReplicatedState,
    create: &CreateToken,
    terms: Terms,
) -> Result<(), StateError> {
    if terms == Terms::default() {
        return Ok(());
    }
    let token = TokenId::from(create.secret_hash);
    let set = LifeCycleCommand::SetTerms { token, terms, names: create.sans.clone(), by: create.by.clone() };
    let Err(failed) = state.propose(&set.into()).await else { return Ok(()) };
    // Ignore errors: nobody has the secret, so the token cannot be used.
    let _ = state.propose(&Command::RevokeToken { token, by: create.by.clone() }).await;
    Err(failed)
}

/// Makes a token that admits one node with this id, also if the id exists. A client gets the grant `admin`.
///
/// # Errors
/// The token is not on record. Then it admits nobody.
pub async fn replacing_token(
    state: &ReplicatedState,
    own: &SpiffeId,
    role: Role,
    id: NodeId,
    ttl: Lifetime,
) -> Result<JoinToken, Diagnostic> {
    let mut secret = [0; JoinToken::HALF];
    fill(&mut secret)
        .map_err(|_| Diagnostic::new(error_code::UNAVAILABLE, "the system gave no randomness"))?;
    let root = state.read(|view| certus_ca::signing_root(view))?;
    let root = root.ok_or_else(|| Diagnostic::new(error_code::NOT_FOUNDED, "no root is trusted here"))?;
    let token = JoinToken::new(secret, &root.key_hash);
    let mut create = CreateToken {
        secret_hash: token.secret_hash(),
        root: root.key_hash,
        role,
        id: Some(id),
        sans: Vec::new(),
        ttl,
        uses: 1,
        replace: true,
        grant: if role == Role::Client { Grant::Admin } else { Grant::None },
        by: own.clone(),
    };
    let kept = inherit(state, &mut create, false)?;
    state.propose(&Command::CreateToken(create.clone())).await?;
    record_terms(state, &create, kept.terms).await?;
    Ok(token)
}
