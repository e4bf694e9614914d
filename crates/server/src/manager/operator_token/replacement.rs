//! Decides whether a new identity for an operator would destroy another one, or end a block. It changes nothing.

use certus_ca::store::{StoreError, View};
use certus_ca::{BlockTarget, NodeState};
use certus_pki::diagnostic::Diagnostic;
use certus_pki::{NodeId, Role, SpiffeId, UnixTime, error_code};
use serde::Deserialize;

use crate::context::ManagerContext;

/// The identity in the user's home, which the new one overwrites.
#[derive(Deserialize)]
struct HomeIdentity {
    identity: String,
    serial: String,
    key_hash: String,
    is_expired: bool,
    /// The key hashes of the roots in its bundle.
    roots: Vec<String>,
}

/// How the identity in the home relates to the requested one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HomeState {
    /// It has no identity, or one of this cluster that no longer works.
    Free,
    /// It has the requested operator's current key, or a later one that a restore has lost.
    Current,
    /// It has a working identity of another operator.
    OtherOperator,
    OtherCluster,
}

/// The state of the requested id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum IdState {
    /// It is unknown, revoked or expired.
    Free,
    Active,
    Blocked,
}

/// What a new identity would destroy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Loss {
    KeyInHome,
    OtherKey,
    Block,
}

/// Refuses if a new identity with `id` would destroy something. `body` is a [`HomeIdentity`] as JSON, or `null`.
pub(super) async fn check(context: &ManagerContext, id: NodeId, body: &[u8]) -> Result<(), Diagnostic> {
    let own: Option<HomeIdentity> = serde_json::from_slice(body).map_err(|error| {
        Diagnostic::new(error_code::BAD_MESSAGE, "the request describes no identity").fact("because", error)
    })?;
    let operator = SpiffeId { cluster: context.identity.cluster.clone(), role: Role::Client, id };
    // Without a majority, the request for the token fails anyway.
    context.state.catch_up().await;
    let now = context.state.now();
    let states = context.state.read(|view| {
        let home = own.as_ref().map(|own| home_state(view, own, &operator)).transpose()?;
        Ok((home.unwrap_or(HomeState::Free), id_state(view, &operator, now)?))
    });
    let (home, id_state) = states?;
    let id = &operator.id;
    let refusal = |message: String| Diagnostic::new(error_code::ALREADY_EXISTS, message);
    match (loss(home, id_state), own) {
        (Some(Loss::KeyInHome), Some(own)) => {
            let (whose, keep) = match home {
                HomeState::OtherCluster => (", which is from a cluster with another root", ""),
                _ => ("", "--id ID keeps your id; "),
            };
            Err(refusal(format!("the new identity would delete your key as {}{whose}", own.identity))
                .hint(format!("{keep}--home DIR keeps both; --force replaces it")))
        }
        (Some(Loss::OtherKey), _) => Err(refusal(format!("the operator {id} exists, and has another key"))
            .hint(
                "--id ID creates another operator; --force revokes that key, if it is lost or compromised",
            )),
        (Some(Loss::Block), _) => Err(refusal(format!("the operator {id} is blocked"))
            .hint("--id ID creates another operator; --force removes the block, and makes this id an admin")),
        _ => Ok(()),
    }
}

fn loss(home: HomeState, id: IdState) -> Option<Loss> {
    match (home, id) {
        (_, IdState::Blocked) => Some(Loss::Block),
        (HomeState::OtherOperator | HomeState::OtherCluster, _) => Some(Loss::KeyInHome),
        (HomeState::Free, IdState::Active) => Some(Loss::OtherKey),
        (HomeState::Current, _) | (HomeState::Free, IdState::Free) => None,
    }
}

fn id_state(view: &dyn View, operator: &SpiffeId, now: UnixTime) -> Result<IdState, StoreError> {
    // A drill changes only its own copy of the records.
    if certus_ca::journal::last_restore(view)?.is_some_and(|restore| restore.is_drill) {
        return Ok(IdState::Free);
    }
    if certus_ca::block(view, &BlockTarget::Id(operator.clone()))?.is_some() {
        return Ok(IdState::Blocked);
    }
    let Some(record) = certus_ca::node(view, operator)? else { return Ok(IdState::Free) };
    let is_valid = certus_ca::cert(view, &record.newest)?.is_some_and(|newest| now <= newest.not_after);
    Ok(if record.state == NodeState::Active && is_valid { IdState::Active } else { IdState::Free })
}

fn home_state(view: &dyn View, own: &HomeIdentity, operator: &SpiffeId) -> Result<HomeState, StoreError> {
    let is_own_key = |cert: &certus_ca::CertRecord| cert.key_hash.to_string() == own.key_hash;
    if certus_ca::latest_cert(view, operator)?.as_ref().is_some_and(is_own_key) {
        return Ok(HomeState::Current);
    }
    let recorded =
        own.serial.parse().ok().map(|serial| certus_ca::certs_by_serial(view, &serial)).transpose()?;
    let recorded = recorded.into_iter().flatten().find(is_own_key);
    let has_root =
        certus_ca::all_roots(view)?.iter().any(|root| own.roots.contains(&root.key_hash.to_string()));
    let is_requested = own.identity == operator.to_string();
    Ok(match recorded {
        None if !has_root => HomeState::OtherCluster,
        _ if own.is_expired => HomeState::Free,
        None if is_requested => HomeState::Current,
        Some(cert) if is_requested || cert.revoked.is_some() => HomeState::Free,
        _ => HomeState::OtherOperator,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_free_id_or_the_users_own_key_is_replaced_unasked() {
        for (home, free, active) in [
            (HomeState::Free, None, Some(Loss::OtherKey)),
            (HomeState::Current, None, None),
            (HomeState::OtherOperator, Some(Loss::KeyInHome), Some(Loss::KeyInHome)),
            (HomeState::OtherCluster, Some(Loss::KeyInHome), Some(Loss::KeyInHome)),
        ] {
            let losses = [IdState::Free, IdState::Active, IdState::Blocked].map(|id| loss(home, id));
            assert_eq!(losses, [free, active, Some(Loss::Block)], "{home:?}");
        }
    }
}
