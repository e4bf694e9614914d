//! Watches where a manager's keys are: checks that its PKCS#11 tokens sign, and gives up the issuers in a former place.

use std::time::{Duration, Instant};

use certus_ca::{IssuerPurpose, IssuerState, IssuerView, LifeCycleCommand};
use certus_client::view::effects::revoke_intermediates;
use certus_hsm::{KeyUri, TokenKey};
use certus_pki::{Diagnostic, error_code};
use certus_server_core::keys::IssuingKey;
use certus_server_core::keys::signing_key::SigningKey;
use certus_wire::status::explanation_to_wire;
use certus_wire::v1;
use tracing::{debug, error, info, warn};

use crate::context::ManagerContext;

/// Each check is a signature, for which clouds charge.
const CHECK_EVERY: Duration = Duration::from_secs(10);
/// Between these signatures the root's key is only looked for, so that its real uses stand out in the device's audit log.
const ROOT_SIGNS_EVERY: Duration = Duration::from_hours(24);
/// The pause while a token fails, or while keys move.
const CHECK_AGAIN: Duration = Duration::from_secs(1);
/// With a slower token, a few requests at once use up the time that each may wait.
const SIGNATURE_MAX: Duration = Duration::from_secs(1);

/// Runs until the manager stops.
pub(crate) async fn keep(context: &ManagerContext) {
    // The place changes only at a start.
    let mut has_moved = false;
    let mut has_logged_speed = false;
    let mut root_has_signed = None;
    loop {
        let checked = check(context, &mut root_has_signed);
        let turned_away = context.issuance.key().key.in_own_token().map_or(0, TokenKey::take_turned_away)
            + context
                .services
                .key()
                .and_then(|own| Some(own.key.in_own_token()?.take_turned_away()))
                .unwrap_or(0);
        // Only a person can supply a key that is missing.
        let is_working = !checked.as_ref().is_err_and(|why| why.code != error_code::HARDWARE_KEY);
        let fault = match checked {
            Ok(Some(took)) => {
                if !std::mem::replace(&mut has_logged_speed, true) {
                    info!(?took, "the PKCS#11 token of the intermediate CAs has made a signature");
                }
                too_slow(took, turned_away)
            }
            other => other.err(),
        };
        show(context, fault.or_else(|| waits_for_former_token(context)));
        if !has_moved {
            has_moved = abandon_misplaced(context)
                .await
                .inspect_err(|why| debug!(%why, "an intermediate CA could not be abandoned"))
                .unwrap_or(false);
        }
        if let Err(why) = follow_former_tokens(context).await {
            debug!(%why, "the state of a previous PKCS#11 token could not be recorded");
        }
        tokio::time::sleep(if is_working && has_moved { CHECK_EVERY } else { CHECK_AGAIN }).await;
    }
}

/// Gives the result of a check to the status, the metrics and the log.
fn show(context: &ManagerContext, fault: Option<Diagnostic>) {
    context.metrics.token_fails(fault.is_some());
    let former = std::mem::replace(&mut *context.dir.tokens.fault.lock(), fault.clone());
    match &fault {
        Some(why) if former.as_ref().is_none_or(|former| former.message != why.message) => {
            error!(code = %why.code, %why, hint = why.hint, "a CA's key cannot be made or used")
        }
        None if former.is_some() => info!("the PKCS#11 token signs again"),
        _ => {}
    }
}

/// Returns the fault of a token that signs, but not for everybody who asks.
fn too_slow(took: Duration, turned_away: usize) -> Option<Diagnostic> {
    (took > SIGNATURE_MAX || turned_away > 0).then(|| {
        Diagnostic::new(
            error_code::HARDWARE_UNAVAILABLE,
            "the PKCS#11 token of the intermediate CAs is too slow",
        )
        .fact("a signature takes", format!("{} ms", took.as_millis()))
        .fact("requests refused since the last check", turned_away)
        .hint("check the device; if that persists, add a manager with another token")
    })
}

/// Returns the fault that a revocation is in no list, because a former token is away.
fn waits_for_former_token(context: &ManagerContext) -> Option<Diagnostic> {
    let issuers = own_issuers(context, |issuer| !issuer.signs_lists).ok()?.into_iter();
    let (issuers, keys): (Vec<_>, Vec<_>) = issuers
        .filter(|(issuer, _)| context.revocation_lists.is_outdated(&issuer.key_hash))
        .filter_map(|(issuer, key)| Some((issuer.key_hash, key.location()?)))
        .unzip();
    let key = keys.first()?;
    let message =
        "the CRL of a retiring intermediate CA lacks a revocation, because its PKCS#11 token is unreachable";
    let hint = format!("connect the token. If it is lost, {}", revoke_intermediates(&issuers));
    Some(Diagnostic::new(error_code::HARDWARE_UNAVAILABLE, message).fact("key", key).hint(hint))
}

/// Returns the places of this manager's keys. It does not wait for a token.
pub(crate) fn report(context: &ManagerContext) -> v1::ManagerKeys {
    let issuers =
        own_issuers(context, |_| true).unwrap_or_default().into_iter().map(|(issuer, key)| v1::IssuerKey {
            key_hash: issuer.key_hash.as_bytes().to_vec(),
            for_services: issuer.purpose == IssuerPurpose::Services,
            uri: key.location_text(),
            retiring: issuer.state != IssuerState::Signing,
            lists_frozen: !issuer.signs_lists,
        });
    v1::ManagerKeys {
        node: context.identity.to_string(),
        issuers: issuers.collect(),
        has_root_token: root_token(context).is_some(),
        fault: context.dir.tokens.fault.lock().as_ref().map(explanation_to_wire),
    }
}

/// Tries the keys in tokens. Returns the time for a signature of the issuer for nodes, if that is one of them.
fn check(
    context: &ManagerContext,
    root_has_signed: &mut Option<(KeyUri, Instant)>,
) -> Result<Option<Duration>, Diagnostic> {
    let for_nodes = context.issuance.key();
    let of_issuer = |issuing: &IssuingKey| {
        issuing.key.in_own_token().map(TokenKey::time_signature).transpose().map_err(|why| match why.code {
            error_code::HARDWARE_KEY | error_code::KEY_MISMATCH => why.hint("check the module and the token. If the key is lost, start the manager with another `object` in --issuer-key"),
            _ => why,
        })
    };
    let can_issue = of_issuer(&for_nodes);
    *context.trials.token_fault.lock() = can_issue.clone().err();
    // `/ready` must not reuse a result from before this check.
    *context.trials.last.lock() = None;
    if let Some((purpose, why)) = context.dir.tokens.issuer_failures.lock().first() {
        let cluster = context
            .issuers
            .signing_root()
            .ok()
            .filter(|_| *purpose == IssuerPurpose::Nodes && can_issue.is_ok());
        let due = cluster.map(|(cluster, _)| cluster.issuer_due(for_nodes.issuer.certificate().not_after));
        let due =
            due.map(|due| format!("; the next intermediate CA is due {}", due.date())).unwrap_or_default();
        return Err(Diagnostic { message: format!("{}{due}", why.message), ..why.clone() });
    }
    if !context.dir.is_in_place(&for_nodes.key)
        && context.issuers.signing_root().is_ok_and(|(_, root)| root.defers_issuers())
    {
        return Err(Diagnostic::new(error_code::ROOT_NEEDED, "its intermediate CAs cannot move to the location in --issuer-key without the root's key")
            .hint("certus cluster root bring-online FILE|URI; during a rotation under an external root CA: certus cluster root complete FILE"));
    }
    let took = can_issue?;
    context.services.key().map(|for_services| of_issuer(&for_services)).transpose()?;
    root_token(context).map_or(Ok(()), |key| check_root(&key, root_has_signed)).map_err(|why| {
        let first = why.hint.clone().unwrap_or_default();
        let moved =
            "If the root's module or PIN has moved: certus cluster root bring-online URI --data-dir DIR";
        why.hint(format!("{first}. {moved}"))
    })?;
    Ok(took)
}

/// Checks a root's key: by a signature at first and after each failure, and otherwise by its presence.
fn check_root(key: &TokenKey, has_signed: &mut Option<(KeyUri, Instant)>) -> Result<(), Diagnostic> {
    let last = has_signed.take().filter(|(uri, at)| uri == key.uri() && at.elapsed() < ROOT_SIGNS_EVERY);
    if last.is_some() { key.check_presence() } else { key.check() }?;
    *has_signed = last.or_else(|| Some((key.uri().clone(), Instant::now())));
    Ok(())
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
    for (issuer, key) in own_issuers(context, |_| true)?.into_iter().filter(|(_, key)| !dir.is_in_place(key))
    {
        let current = match issuer.purpose {
            IssuerPurpose::Nodes => Some(context.issuance.key()),
            IssuerPurpose::Services => context.services.key(),
        };
        if !current.is_some_and(|current| dir.is_in_place(&current.key)) {
            is_done = false;
            continue;
        }
        if issuer.state == IssuerState::Signing {
            // Its last list may be final.
            context.revocation_lists.settle().await;
            abandon(context, &issuer, key.in_own_token().is_none_or(|key| key.check().is_ok())).await?;
        }
        dir.forget_abandoned_issuer(issuer.purpose, &issuer.key_hash)?;
        info!(issuer = %issuer.key_hash.short(), key = key.location_text(), "an intermediate CA retires, because the keys of this manager have moved");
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

/// Records whether the retiring issuers in tokens can sign their lists. Nothing tells a lost token from one that will
/// be back: the first must not keep the manager out of service, and the second must list what was revoked meanwhile.
async fn follow_former_tokens(context: &ManagerContext) -> Result<(), Diagnostic> {
    for (issuer, key) in own_issuers(context, |issuer| issuer.state != IssuerState::Signing)? {
        let Some(key) = key.in_own_token() else { continue };
        let checked = key.check();
        if checked.is_ok() == issuer.signs_lists {
            continue;
        }
        abandon(context, &issuer, checked.is_ok()).await?;
        let issuer = issuer.key_hash.short();
        match checked {
            Ok(()) => {
                info!(%issuer, "the PKCS#11 token of a retiring intermediate CA is back, and signs its CRLs")
            }
            Err(why) => {
                warn!(%issuer, %why, "the CRLs of a retiring intermediate CA cannot be updated while its PKCS#11 token is unreachable")
            }
        }
    }
    Ok(())
}

async fn abandon(context: &ManagerContext, issuer: &IssuerView, signs_lists: bool) -> Result<(), Diagnostic> {
    let by = context.identity.clone();
    let command = LifeCycleCommand::AbandonIssuer { issuer: issuer.key_hash, signs_lists, by };
    context.state.propose(&command.into()).await.map(drop).map_err(Diagnostic::from)
}

/// Returns the trusted issuers that are `wanted`, and whose keys this manager has. It reads each key from the disk.
fn own_issuers(
    context: &ManagerContext,
    wanted: impl Fn(&IssuerView) -> bool,
) -> Result<Vec<(IssuerView, SigningKey)>, Diagnostic> {
    let issuers = context.state.read(|view| certus_ca::all_issuers(view, context.state.now()))?;
    let with_key = |issuer: IssuerView| {
        let key = context.dir.issuer_key(issuer.purpose, &context.identity.cluster, &issuer.key_hash).ok()?;
        Some((issuer, key))
    };
    Ok(issuers
        .into_iter()
        .filter(|issuer| issuer.state.is_trusted() && wanted(issuer))
        .filter_map(with_key)
        .collect())
}
