//! Watches where a manager's keys are: checks that its PKCS#11 tokens sign, and gives up the issuers in a former place.

use std::time::Duration;

use certus_ca::{IssuerPurpose, IssuerState, IssuerView, LifeCycleCommand};
use certus_hsm::TokenKey;
use certus_pki::{Certificate, Diagnostic, Explain, Feature, error_code};
use certus_wire::status::explanation_to_wire;
use certus_wire::v1;
use tracing::{debug, error, info};

use crate::context::ManagerContext;
use crate::keys::IssuingKey;
use crate::keys::signing_key::SigningKey;
use crate::state::features::use_feature;

/// Each check is a signature, for which clouds charge.
const CHECK_EVERY: Duration = Duration::from_secs(10);
/// The pause while a token fails, or while keys move.
const CHECK_AGAIN: Duration = Duration::from_secs(1);

/// Runs until the manager stops.
pub(crate) async fn keep(context: &ManagerContext) {
    // The place changes only at a start.
    let mut has_moved = false;
    loop {
        let fault = check(context).err();
        context.metrics.token_fails(fault.is_some());
        let former = std::mem::replace(&mut *context.dir.tokens.fault.lock(), fault.clone());
        match &fault {
            Some(why) if former.as_ref().is_none_or(|former| former.message != why.message) => {
                error!(code = %why.code, %why, hint = why.hint, "a CA's key cannot be made or used")
            }
            None if former.is_some() => info!("the PKCS#11 token signs again"),
            _ => {}
        }
        if !has_moved {
            has_moved = abandon_misplaced(context)
                .await
                .inspect_err(|why| debug!(%why, "an issuer could not be given up"))
                .unwrap_or(false);
        }
        tokio::time::sleep(if fault.is_none() && has_moved { CHECK_EVERY } else { CHECK_AGAIN }).await;
    }
}

/// Returns the places of this manager's keys. It does not wait for a token.
pub(crate) fn report(context: &ManagerContext) -> v1::ManagerKeys {
    let issuers = own_issuers(context).unwrap_or_default().into_iter().map(|(issuer, key)| v1::IssuerKey {
        key_hash: issuer.key_hash.as_bytes().to_vec(),
        for_services: issuer.purpose == IssuerPurpose::Services,
        uri: key.location_text(),
        retiring: issuer.state != IssuerState::Signing,
    });
    v1::ManagerKeys {
        node: context.identity.to_string(),
        issuers: issuers.collect(),
        has_root_token: root_token(context).is_some(),
        fault: context.dir.tokens.fault.lock().as_ref().map(explanation_to_wire),
    }
}

fn check(context: &ManagerContext) -> Result<(), Diagnostic> {
    let for_nodes = context.issuance.key();
    let of_issuer = |issuing: &IssuingKey| {
        issuing.key.in_own_token().map_or(Ok(()), TokenKey::check).map_err(|why| match why.code {
            error_code::HARDWARE_KEY | error_code::KEY_MISMATCH => why.hint("check the module and the token. If the key is lost, start the manager with another `object` in --issuer-key"),
            _ => why,
        })
    };
    let can_issue = of_issuer(&for_nodes);
    *context.trials.token_fault.lock() = can_issue.clone().err();
    // `/ready` must not reuse a result from before this check.
    *context.trials.last.lock() = None;
    if let Some(why) = context.dir.tokens.creation_failure.lock().clone() {
        return Err(why);
    }
    if !context.dir.is_in_place(&for_nodes.key)
        && context.issuers.signing_root().is_ok_and(|(_, root)| root.defers_issuers())
    {
        return Err(Diagnostic::new(error_code::ROOT_NEEDED, "its issuers cannot move to the place of --issuer-key without the root")
            .hint("certus cluster root bring-online FILE|URI; during a rotation below a company: certus cluster root complete FILE"));
    }
    can_issue?;
    context.services.key().map_or(Ok(()), |for_services| of_issuer(&for_services))?;
    root_token(context).map_or(Ok(()), |key| key.check()).map_err(|why| {
        let first = why.hint.clone().unwrap_or_default();
        let moved =
            "If the root's module or PIN has moved: certus cluster root bring-online URI --data-dir DIR";
        why.hint(format!("{first}. {moved}"))
    })
}

fn root_token(context: &ManagerContext) -> Option<TokenKey> {
    let (_, root) = context.issuers.signing_root().ok().filter(|(_, root)| !root.is_offline())?;
    context.dir.attached_root(&root.key_hash).ok()?
}

/// Lets the issuers in a former place retire, once their successors sign. Their holders then
/// renew, as after the planned removal of a manager. Returns true if none is left.
async fn abandon_misplaced(context: &ManagerContext) -> Result<bool, Diagnostic> {
    let dir = &context.dir;
    let mut is_done = context.state.catch_up().await;
    for (issuer, key) in own_issuers(context)?.into_iter().filter(|(_, key)| !dir.is_in_place(key)) {
        let current = match issuer.purpose {
            IssuerPurpose::Nodes => Some(context.issuance.key()),
            IssuerPurpose::Services => context.services.key(),
        };
        if !current.is_some_and(|current| dir.is_in_place(&current.key)) {
            is_done = false;
            continue;
        }
        let mut signs_lists = issuer.signs_lists;
        if issuer.state == IssuerState::Signing {
            // One that was signed ahead has no certificates.
            let has_begun =
                Certificate::from_der(&issuer.der).is_ok_and(|ca| ca.not_before <= context.state.now());
            signs_lists = has_begun && key.in_own_token().is_none_or(|key| key.check().is_ok());
            for feature in [Feature::LifeCycle, Feature::HardwareKeys] {
                use_feature(&context.managers, feature).await.map_err(|error| error.explain())?;
            }
            // Its last list may be final.
            context.revocation_lists.settle().await;
            let command = LifeCycleCommand::AbandonIssuer {
                issuer: issuer.key_hash,
                signs_lists,
                by: context.identity.clone(),
            };
            context.state.propose(&command.into()).await.map_err(|error| error.explain())?;
        }
        if !signs_lists {
            dir.forget_abandoned_issuer(issuer.purpose, &issuer.key_hash).map_err(|error| error.explain())?;
        }
        info!(issuer = %issuer.key_hash.short(), key = key.location_text(), "an issuer retires, because the keys of this manager have moved");
        if context
            .publisher
            .current()
            .identity()
            .is_some_and(|own| own.leaf().authority_key_id.as_deref() == Some(issuer.key_hash.key_id()))
        {
            context.trust.renewal_requested.notify_one();
        }
    }
    Ok(is_done)
}

/// Returns the trusted issuers whose keys this manager has.
fn own_issuers(context: &ManagerContext) -> Result<Vec<(IssuerView, SigningKey)>, Diagnostic> {
    let issuers = context
        .state
        .read(|view| certus_ca::all_issuers(view, context.state.now()))
        .map_err(|error| error.explain())?;
    let with_key = |issuer: IssuerView| {
        let key = context.dir.issuer_key(issuer.purpose, &context.identity.cluster, &issuer.key_hash).ok()?;
        Some((issuer, key))
    };
    Ok(issuers.into_iter().filter(|issuer| issuer.state.is_trusted()).filter_map(with_key).collect())
}
