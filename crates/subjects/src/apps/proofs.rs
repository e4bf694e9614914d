//! Records validations of names, and the outcomes of authorizations.
//!
//! A validation (`NameProof`) belongs to an account and a name, and is reused by later orders. An outcome belongs to
//! one order, and is final.

use certus_pki::defaults::{FAILED_PROOFS_MAX, PROOF_LIFETIME};
use certus_pki::{Feature, Lifetime, San, SpiffeId, UnixTime};

use super::{
    ACCOUNTS, AUTHORIZATIONS, AccountId, AuthorizationId, AuthorizationOutcome, FailedProof, NameProof,
    OrderId, PROOFS, PROVEN_BY, authorization, charge, name_proof, open_account,
};
use crate::audit::ServiceEvent;
use crate::cluster::replay;
use crate::decision::{self, Abort, ChangeSet, Refusal, ServiceRefusal, ServiceReply};
use crate::format::Persist;
use crate::limits::PROOF_ERROR_BYTES_MAX;
use crate::tokens;

/// The outcome of a validation.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[repr(u8)]
pub enum ProofOutcome {
    /// The account controls the name.
    Proven {
        /// The time at which the validation expires.
        until: UnixTime,
    } = 1,
    /// The validation failed.
    Failed {
        /// The reason, for the owner of the account.
        why: String,
    } = 2,
}

impl ProofOutcome {
    /// Converts the outcome of an authorization at `at` to that of its name. A deactivation ends the name's validation.
    pub fn of(outcome: &AuthorizationOutcome, at: UnixTime) -> ProofOutcome {
        match outcome {
            AuthorizationOutcome::Proven { until, .. } => ProofOutcome::Proven { until: *until },
            AuthorizationOutcome::Failed { why, .. } => ProofOutcome::Failed { why: why.clone() },
            AuthorizationOutcome::Deactivated => {
                ProofOutcome::Proven { until: at.minus(Lifetime::from_secs(1)) }
            }
        }
    }
}

/// Older failures are deleted: the account's owner has read them, or has given up.
const FAILURES_KEPT: Lifetime = Lifetime::from_hours(1);

/// The number of expired outcomes that each new outcome deletes. More than one, so that their number shrinks.
const FORGOTTEN_AT_ONCE: usize = 8;

pub fn record_proof(
    change_set: &mut ChangeSet<'_>,
    account: &AccountId,
    order: OrderId,
    name: &San,
    outcome: &ProofOutcome,
    by: &SpiffeId,
) -> Result<ServiceReply, Abort> {
    change_set.require_manager(by)?;
    update_proof(change_set, account, order, name, outcome)?;
    let proven = matches!(outcome, ProofOutcome::Proven { .. });
    decision::audit_service(
        change_set,
        by,
        ServiceEvent::NameChecked { account: *account, name: name.clone(), proven },
    );
    Ok(ServiceReply::ProofRecorded)
}

/// Records an outcome. The first outcome wins, even if two challenges are validated at once. Only a valid authorization
/// can be deactivated.
pub fn record_authorization(
    change_set: &mut ChangeSet<'_>,
    id: &AuthorizationId,
    outcome: &AuthorizationOutcome,
    by: &SpiffeId,
) -> Result<ServiceReply, Abort> {
    change_set.require_manager(by)?;
    if !replay::has_life_cycle(&change_set.cluster) {
        let feature = Feature::LifeCycle.name().to_owned();
        return Err(Refusal::FeatureUnknown { node: by.clone(), feature }.into());
    }
    match (authorization(change_set.view, id)?, outcome) {
        (None, _) | (Some(AuthorizationOutcome::Proven { .. }), AuthorizationOutcome::Deactivated) => {}
        _ => return Ok(ServiceReply::ProofRecorded),
    }
    update_proof(change_set, &id.account, id.order, &id.name, &ProofOutcome::of(outcome, change_set.at))?;
    forget_old_outcomes(change_set)?;
    let proven_by = PROVEN_BY.at((id.account, &id.name));
    match outcome {
        AuthorizationOutcome::Proven { .. } => change_set.put(proven_by, id),
        AuthorizationOutcome::Failed { .. } => {}
        // A deactivation ends the name's validation, and also deactivates the authorization that validated the name.
        AuthorizationOutcome::Deactivated => {
            if let Some(origin) = super::proven_by(change_set.view, &id.account, &id.name)? {
                change_set.put(AUTHORIZATIONS.at(&origin), outcome);
                change_set.delete(proven_by);
            }
        }
    }
    change_set.put(AUTHORIZATIONS.at(id), outcome);
    decision::audit_service(change_set, by, authorization_event(id, outcome));
    Ok(ServiceReply::ProofRecorded)
}

pub fn authorization_event(id: &AuthorizationId, outcome: &AuthorizationOutcome) -> ServiceEvent {
    ServiceEvent::AuthorizationDecided {
        account: id.account,
        name: id.name.clone(),
        outcome: outcome.clone(),
    }
}

fn forget_old_outcomes(change_set: &mut ChangeSet<'_>) -> Result<(), Abort> {
    let expired = AUTHORIZATIONS.span().before(change_set.at.minus(PROOF_LIFETIME));
    Ok(change_set.delete_first(&expired, FORGOTTEN_AT_ONCE)?)
}

fn update_proof(
    change_set: &mut ChangeSet<'_>,
    account: &AccountId,
    order: OrderId,
    name: &San,
    outcome: &ProofOutcome,
) -> Result<(), Abort> {
    let (record, token) = open_account(change_set.view, account)?;
    if !tokens::token_names(change_set.view, &token)?.iter().any(|permitted| permitted.permits(name)) {
        let name = name.clone();
        let permitted = token.names;
        return Err(ServiceRefusal::NameNotPermitted { name, permitted }.into());
    }
    let record = charge(record, change_set.at)?;
    let known = name_proof(change_set.view, account, name)?;
    let none =
        || NameProof { account: *account, name: name.clone(), valid_until: None, failures: Vec::new() };
    let mut proof = known.unwrap_or_else(none);
    let since = change_set.at.minus(FAILURES_KEPT);
    proof.failures.retain(|failure| failure.at >= since);
    match outcome {
        ProofOutcome::Proven { until } => proof.valid_until = Some(*until),
        ProofOutcome::Failed { why } => {
            if why.len() > PROOF_ERROR_BYTES_MAX {
                let allowed = format!("at most {PROOF_ERROR_BYTES_MAX} bytes");
                return Err(Refusal::out_of_bounds("reason of a failure", allowed, why.len()).into());
            }
            let excess = (proof.failures.len() + 1).saturating_sub(FAILED_PROOFS_MAX);
            proof.failures.drain(..excess);
            proof.failures.push(FailedProof { order, at: change_set.at, why: why.clone() });
        }
    }
    change_set.put(ACCOUNTS.at(account), &record);
    change_set.put(PROOFS.at((account, name)), &proof);
    Ok(())
}
