//! `certus manager remove`: removes a manager from the cluster, and explains the consequences.

use certus_cli::args::Remove;
use certus_cli::context::Context;
use certus_cli::events::effects;
use certus_cli::events::steps::{self, StepData};
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, Terminal, count};
use certus_client::operator::ManagerClient;
use certus_pki::{Diagnostic, error_code};
use certus_server::EffectReport;
use certus_wire::v1;
use certus_wire::v1::preview_request::Kind;
use inquire::Confirm;
use serde::Serialize;

/// How long to wait for the list of managers, and for the place of the root's key.
const STATUS_WITHIN: std::time::Duration = std::time::Duration::from_secs(2);

/// The JSON output; its fields are stable.
#[derive(Default, Serialize)]
struct Report {
    removed: String,
    compromised: bool,
    revision: u64,
    /// True if the manager had the data key of the root's key.
    could_open_root: bool,
    /// True if others may know the root's key.
    root_known: bool,
    /// The number of valid certificates that the manager signed; their nodes are notified to renew.
    leaves: u64,
    /// The time of the removal, if that was before this command.
    removed_at: Option<String>,
    /// Invalidated tokens and revoked clients with a grant: the manager may have created any of them.
    tokens: u32,
    clients: Vec<String>,
    /// The remaining managers.
    managers: Vec<String>,
    /// The effects of the command.
    effects: Vec<EffectReport>,
    /// The steps that are left.
    steps: Vec<StepData>,
}

pub(crate) async fn run(context: &Context, remove: Remove) -> Result<Exit, Diagnostic> {
    if !remove.yes && !remove.dry_run {
        confirm(context.terminal, &remove)?;
    }
    let managers = context.managers().await?;
    let managers = if remove.compromised { managers.avoiding(&remove.id)? } else { managers };
    let (name, compromised, unrecorded) = (remove.id.clone(), remove.compromised, remove.unrecorded);
    let request = v1::RemoveManagerRequest { name, compromised, unrecorded };
    if remove.dry_run {
        return effects::dry_run(context, &managers, Kind::RemoveManager(request)).await;
    }
    // A manager that removes itself answers no more, and may be the only one that this user knows.
    if let Ok(Ok(listed)) = tokio::time::timeout(STATUS_WITHIN, managers.list()).await {
        managers.keep(context.home()?, listed, certus_node::system_clock()()).await;
    }
    let reply = match managers.remove(request).await {
        // A restore or a recovery removes the other managers by itself.
        Err(why) if why.code == error_code::ALREADY_REVOKED && !remove.compromised => {
            return removed_before(context, &managers, &remove.id).await;
        }
        reply => reply?,
    };
    managers.keep_trust(context.home()?, reply.epoch).await;
    // The removal is done, and a manager that has removed itself answers no more.
    let within = if remove.compromised { steps::STATUS_WITHIN } else { STATUS_WITHIN };
    let status =
        tokio::time::timeout(within, managers.status()).await.ok().and_then(Result::ok).unwrap_or_default();
    let (root, checklist) = (status.root_state, status.checklist.unwrap_or_default());
    let report = Report {
        removed: reply.node.clone(),
        compromised: remove.compromised,
        revision: reply.epoch.unwrap_or_default().revision,
        could_open_root: reply.could_open_root,
        root_known: remove.compromised && reply.could_open_root,
        leaves: reply.leaves,
        removed_at: reply.removed_at.map(format::rfc3339),
        tokens: reply.tokens,
        clients: reply.clients.clone(),
        managers: reply.managers.clone(),
        effects: effects::of(&reply.effects),
        steps: steps::data(&checklist.steps),
    };
    let in_token = root.as_ref().filter(|root| !root.key_uri.is_empty());
    context.terminal.report(&report, || {
        let text = match remove.compromised {
            _ if unrecorded => unrecorded_text(&reply),
            true => removal_text(&reply),
            false => planned_text(&reply, in_token.is_some()),
        };
        text + &steps::after(&report.effects, &checklist)
    });
    // The effects of a planned removal say it.
    if remove.compromised
        && in_token.is_some_and(|root| {
            !root.offline && root.keys.iter().all(|keys| keys.node == reply.node || !keys.has_root_token)
        })
    {
        context.terminal.note(
            "no remaining manager has access to the root's HSM: certus cluster root \
            bring-online URI --data-dir DIR",
        );
    }
    // Save a remaining manager for the next command: the removed one may not know of its removal yet.
    managers.remember(context.home()?).await;
    // An offline root's CRL is a task of the checklist, and a script must go on to it.
    let is_final = |effect: &EffectReport| matches!(&effect.outcome[..], "never_listed" | "list_cannot_grow");
    Ok(if report.effects.iter().any(is_final) { Exit::Problems } else { Exit::Done })
}

async fn removed_before(context: &Context, managers: &ManagerClient, id: &str) -> Result<Exit, Diagnostic> {
    let name = if id.contains('/') { id.to_owned() } else { format!("manager/{id}") };
    let detail = managers.node(&name).await?;
    let left = managers.list().await?;
    let report = Report {
        removed: detail.node.map_or(name, |node| node.identity),
        revision: left.epoch.unwrap_or_default().revision,
        removed_at: detail.revoked_at.map(format::rfc3339),
        managers: left.managers.into_iter().map(|manager| manager.node).collect(),
        ..Report::default()
    };
    let since = report.removed_at.clone().unwrap_or_default();
    context.terminal.report(&report, || format!("removed   {id}   earlier, at {since}: nothing was changed"));
    Ok(Exit::Done)
}

fn confirm(terminal: Terminal, remove: &Remove) -> Result<(), Diagnostic> {
    let not_removed = |message: &str| {
        let diagnostic = Diagnostic::new(error_code::USAGE, message.to_owned()).fact("manager", &remove.id);
        diagnostic.hint(certus_cli::context::with_yes())
    };
    if !terminal.can_ask() {
        return Err(not_removed("removing a manager needs a confirmation, and this is not a terminal"));
    }
    let question = format!("Remove the manager {}? To come back it must join again.", remove.id);
    match Confirm::new(&question).with_default(false).prompt() {
        Ok(true) => Ok(()),
        Ok(false) | Err(_) => Err(not_removed("not removed")),
    }
}

/// Formats the report of a manager that is on no record. Nothing says which issuers were its own.
fn unrecorded_text(reply: &v1::RemoveManagerReply) -> String {
    format!(
        "reported  {}: this manager is not in the database\nCAs       the intermediate CAs of \
         all managers that are not in the database are distrusted, as soon as a worker reports \
         them\nnodes     a node with an unrecorded certificate from these CAs needs a new join token: \
         certus approve --restored --dry-run lists them",
        format::short_node(&reply.node)
    )
}

/// Formats the removal alone.
fn removal_text(reply: &v1::RemoveManagerReply) -> String {
    let manager = format::short_node(&reply.node);
    let certificates = count(reply.leaves, "certificate");
    let renewed = match reply.leaves {
        0 => "no certificates that nodes still use".to_owned(),
        1 => format!("{certificates} that it signed is renewed at another manager"),
        _ => format!("{certificates} that it signed are renewed at other managers"),
    };
    match reply.removed_at.map(format::at) {
        Some(since) => format!(
            "distrusted {manager}: its intermediate CAs are rejected everywhere\n\
             removed   {since}, earlier\nissued    {renewed}"
        ),
        None => format!("removed   {manager}\nissued    {renewed}"),
    }
}

/// Formats a planned removal.
fn planned_text(reply: &v1::RemoveManagerReply, is_root_in_token: bool) -> String {
    let root = match reply.could_open_root {
        _ if is_root_in_token => {
            "the root's key is in a PKCS#11 token: if that manager had access to the token, remove that \
             access, and change the PIN"
        }
        false => {
            "it could not decrypt the root's key, which is offline. Its disk has the keys that sign application\n          \
             certificates: erase it. If others get its disk or a backup, repeat this with --compromised"
        }
        true => {
            "its disk may still decrypt the root's key: erase it. If others get its disk or a backup,\n          \
             replace the root: certus cluster root rotate --compromised --yes"
        }
    };
    let backups = "make a backup on another manager: this manager's backups stop working when its intermediate CAs retire";
    format!("{}\nroot      {root}\nbackups   {backups}", removal_text(reply))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(could_open_root: bool, leaves: u64) -> v1::RemoveManagerReply {
        let epoch = Some(v1::Epoch { generation: 0, revision: 7 });
        let node = "spiffe://prod/manager/m2".into();
        let managers = vec!["spiffe://prod/manager/m1".into(), "spiffe://prod/manager/m3".into()];
        v1::RemoveManagerReply { epoch, node, could_open_root, leaves, managers, ..Default::default() }
    }

    #[test]
    fn the_consequences_are_explained() {
        let text = planned_text(&reply(true, 12), false);
        assert!(text.starts_with("removed   m2\nissued    12 certificates that it signed are"), "{text}");
        assert!(text.contains("If others get its disk") && text.contains("cluster root rotate"), "{text}");
        let text = planned_text(&reply(false, 0), false);
        assert!(text.contains("it could not decrypt"), "{text}");
        assert!(text.contains("issued    no certificates that nodes still use\n"), "{text}");
        let text =
            removal_text(&v1::RemoveManagerReply { removed_at: Some(1_764_000_000), ..reply(true, 0) });
        assert!(text.starts_with("distrusted m2: ") && text.contains("removed   2025-"), "{text}");
    }
}
