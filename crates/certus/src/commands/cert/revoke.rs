//! `certus cert revoke`: revokes certificates of a cluster; with `--wait` it reports which nodes enforce it.

mod ca_directory;
mod same_name;

use std::path::Path;

use certus_cli::args::{Revoke, Selection};
use certus_cli::context::Context;
use certus_cli::events::effects;
use certus_cli::events::enforcement::{EnforcementData, enforced, exit_of, serials, wait_for_withdrawal};
use certus_cli::files;
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, count};
use certus_pki::{Certificate, Diagnostic, error_code};
use certus_server::EffectReport;
use certus_wire::v1;
use certus_wire::v1::event_request::Kind as Event;
use certus_wire::v1::preview_request::Kind;
use serde::Serialize;

use self::same_name::StillValid;

#[derive(Serialize)]
struct Report<'a> {
    node: Option<String>,
    serials: Vec<String>,
    reason: String,
    revision: u64,
    /// Tokens that named the node and are now invalid.
    tokens: u32,
    /// Offline managers whose CRL lacks this revocation until they are back.
    lists_behind: Vec<String>,
    /// Removed managers whose CRL will never have this revocation.
    lists_final: Vec<String>,
    /// Other certificates with the name of the service.
    #[serde(skip_serializing_if = "<[StillValid]>::is_empty")]
    still_valid: &'a [StillValid],
    /// The effects of the command.
    effects: Vec<EffectReport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    enforcement: Option<EnforcementData>,
}

/// Says how to reach the holders of a token that is newer than a backup.
fn with_lost_token(error: Diagnostic) -> Diagnostic {
    match error.code {
        error_code::UNKNOWN_TOKEN => error.hint(
            "certus token list. If a restore has lost it, revoke its nodes by their ids; or repeat this after \
             `certus approve --restored` has recorded one of its workers",
        ),
        _ => error,
    }
}

pub(crate) async fn run(context: &Context, revoke: Revoke) -> Result<Exit, Diagnostic> {
    if context.is_offline(&revoke.ca_args) {
        return ca_directory::run(context, &revoke);
    }
    let managers = context.managers().await?;
    let now = format::now();
    let reason = revoke.reason.number().into();
    let selection = revoke.selection.to_wire();
    let mut object = revoke.object.clone().unwrap_or_else(|| selected(&revoke.selection));
    let mut all =
        selection.map(|selection| Event::RevokeAll(v1::RevokeAll { selection: Some(selection), reason }));
    if let Some(id) = &revoke.intermediate {
        (object, all) = (format!("intermediate CA {id}"), Some(Event::DistrustIssuer(id.clone())));
    }
    if let Some(chain) = revoke.object.as_deref().map(chain_in_file).transpose()?.flatten() {
        object = chain[0].serial.to_string();
        if managers.find_certs(&object).await.is_err_and(|error| same_name::is_unknown(&error)) {
            let chain = chain.into_iter().map(|certificate| certificate.der).collect();
            all = Some(Event::RevokeChain(v1::RevokeChain { chain, reason }));
        }
    }
    if revoke.dry_run {
        let request = match all {
            Some(all) => Kind::Event(v1::EventRequest { kind: Some(all) }),
            None => Kind::Revoke(v1::RevokeRequest { name: object, reason }),
        };
        return effects::dry_run(context, &managers, request).await.map_err(with_lost_token);
    }
    let reply = match all {
        Some(all) => managers.carry_out(all).await.map(as_revocation),
        None => managers.revoke(&object, revoke.reason).await,
    };
    let reply = match reply {
        Err(error) if error.code == error_code::ALREADY_REVOKED => {
            // Users who repeat the command may believe that this was the only certificate with the name.
            let others = same_name::still_valid(context, &managers, &object).await;
            let error = match managers.status().await.is_ok_and(|status| status.restore.is_some()) {
                true => error.hint("a restore may have lost a newer certificate with this name. Revoke that by its file: certus cert revoke FILE"),
                false => error,
            };
            return Err(others.iter().fold(error, |error, cert| error.fact("valid", cert.text(now))));
        }
        reply => reply.map_err(with_lost_token)?,
    };
    let is_one_cert = reply.node.is_none() && revoke.object.is_some();
    let still_valid =
        if is_one_cert { same_name::still_valid(context, &managers, &object).await } else { Vec::new() };
    let epoch = reply.epoch.unwrap_or_default();
    let enforcement =
        wait_for_withdrawal(&managers, epoch, &reply.certs, revoke.wait.then_some(revoke.timeout)).await?;
    let serials = serials(&reply);
    let text = || {
        let what = reply.node.as_deref().map_or_else(|| object.clone(), format::short_node);
        let certs = count(serials.len() as u64, "certificate");
        let mut text = match revoke.intermediate {
            Some(_) => format!("revoked   {what}"),
            None => format!("revoked   {what}   {certs}"),
        };
        if !still_valid.is_empty() {
            text += &same_name::lines(&still_valid, now);
        }
        if let Some(enforcement) = &enforcement {
            text.push('\n');
            text.push_str(&enforced(enforcement, now));
        }
        text + &effects::lines(&effects::of(&reply.effects))
    };
    let report = Report {
        node: reply.node.clone(),
        serials: serials.clone(),
        reason: revoke.reason.to_string(),
        revision: epoch.revision,
        tokens: reply.tokens,
        lists_behind: reply.lists_behind.iter().map(|manager| format::short_node(manager)).collect(),
        lists_final: reply.lists_final.iter().map(|manager| format::short_node(manager)).collect(),
        still_valid: &still_valid,
        effects: effects::of(&reply.effects),
        enforcement: enforcement.as_ref().map(EnforcementData::of),
    };
    context.terminal.report(&report, text);
    if let Some(operator) = reply.node.as_deref().filter(|node| format::role(node) == "client")
        && revoke.reason == certus_pki::Reason::KeyCompromise
        && !reply.is_reported
    {
        let command = format!("cluster operators remove {} --compromised", format::short_node(operator));
        context.terminal.note(&format!(
            "only another admin can revoke what an attacker has created with this key: {}",
            context.next_command(&command)
        ));
    }
    Ok(exit_of(enforcement.as_ref(), &report.effects))
}

/// Returns the certificates in the file that `object` names, if it does. A file in the working directory must not take
/// the place of a node with the same name, so it needs a path or the extension of a certificate.
fn chain_in_file(object: &str) -> Result<Option<Vec<Certificate>>, Diagnostic> {
    let path = Path::new(object);
    let is_named =
        object.contains('/') || [".crt", ".pem", ".cer", ".der"].iter().any(|end| object.ends_with(end));
    if !is_named || !path.exists() || path.is_dir() {
        return Ok(None);
    }
    files::certificates(path).map(|chain| Some(chain).filter(|chain| !chain.is_empty()))
}

/// Names the holders that the options select.
pub(super) fn selected(selection: &Selection) -> String {
    match (&selection.token, &selection.account) {
        (Some(token), _) => format!("everything issued with token {token}"),
        (_, Some(account)) => format!("everything issued to ACME account {account}"),
        _ => "all application certificates".to_owned(),
    }
}

fn as_revocation(reply: v1::EventReply) -> v1::RevokeReply {
    let v1::EventReply { epoch, effects, certs, lists_behind, lists_final } = reply;
    v1::RevokeReply { epoch, effects, certs, lists_behind, lists_final, ..v1::RevokeReply::default() }
}
