//! `certus admit`: the rules that admit nodes by the tokens of OpenID Connect issuers and of Kubernetes.

pub(super) mod add;
pub(super) mod block;
mod list;
mod test;

use certus_cli::args::AdmitCommand;
use certus_cli::context::Context;
use certus_cli::events::enforcement::exit_of;
use certus_cli::events::{confirmation, effects};
use certus_cli::output::terminal::{Exit, count};
use certus_pki::{Diagnostic, NodeId, UnixTime};
use certus_server::EffectReport;
use certus_wire::v1::{self, event_request, preview_request};
use serde::Serialize;

#[derive(Serialize)]
struct Removed {
    rule: String,
    /// The number of revoked certificates.
    revoked: usize,
    effects: Vec<EffectReport>,
}

pub(crate) async fn run(context: &Context, command: AdmitCommand) -> Result<Exit, Diagnostic> {
    match command {
        AdmitCommand::Add(args) => add::run(context, *args).await,
        AdmitCommand::List => list::run(context).await,
        AdmitCommand::Remove { name, revoke, dry_run, .. } => remove(context, &name, revoke, dry_run).await,
        AdmitCommand::Test { file, rule, role } => test::run(context, &file, rule, role).await,
        AdmitCommand::Confirm { unchanged_since, incidents, dry_run } => {
            let kind = confirmation::Kind::AdmissionRules;
            let exit =
                confirmation::by_time(context, kind, unchanged_since, incidents.incident, dry_run).await?;
            // The confirmation is made, and the status names what stays suspended.
            let _ = note_suspended(context, unchanged_since).await;
            Ok(exit)
        }
    }
}

async fn note_suspended(context: &Context, since: UnixTime) -> Result<(), Diagnostic> {
    let rules = context.managers().await?.rules().await?;
    for rule in rules.iter().filter(|rule| rule.suspended_at.is_some() && rule.set_at >= since.secs()) {
        context.terminal.note(&format!(
            "the rule {} was changed after that time, so it stays suspended: remove it, or add it again \
             with --replace",
            rule.name
        ));
    }
    Ok(())
}

async fn remove(
    context: &Context,
    name: &NodeId,
    revoke: bool,
    is_dry_run: bool,
) -> Result<Exit, Diagnostic> {
    let managers = context.managers().await?;
    let kind = event_request::Kind::RemoveRule(v1::RemoveRule { name: name.to_string(), revoke });
    if is_dry_run {
        return effects::dry_run(
            context,
            &managers,
            preview_request::Kind::Event(v1::EventRequest { kind: Some(kind) }),
        )
        .await;
    }
    let reply = managers.carry_out(kind).await?;
    let report =
        Removed { rule: name.to_string(), revoked: reply.certs.len(), effects: effects::of(&reply.effects) };
    context.terminal.report(&report, || {
        let revoked = if revoke || report.revoked > 0 {
            format!("   {} revoked", count(report.revoked as u64, "certificate"))
        } else {
            String::new()
        };
        format!("removed   {name}{revoked}{}", effects::lines(&report.effects))
    });
    if !revoke && report.effects.iter().any(|effect| effect.outcome == "suspended") {
        context.terminal.note(&format!(
            "to revoke the workers that joined by this rule: {}",
            context.next_command(&format!("admit remove {name} --revoke"))
        ));
    }
    Ok(exit_of(None, &report.effects))
}
