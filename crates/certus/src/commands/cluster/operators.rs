//! `certus cluster operators`: who may operate the cluster.

use certus_cli::args::{Operators, OperatorsCommand, Party};
use certus_cli::context::Context;
use certus_cli::events::enforcement::exit_of;
use certus_cli::events::{effects, steps};
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, count, table};
use certus_client::operator::{ManagerClient, PAGE};
use certus_client::view::node_state::NodeState;
use certus_pki::{Diagnostic, Reason, error_code};
use certus_server::EffectReport;
use certus_wire::v1;
use certus_wire::v1::preview_request::Kind;
use serde::Serialize;

use crate::commands::admit::block::note_unknown;

#[derive(Serialize)]
struct List {
    operators: Vec<Entry>,
}

#[derive(Serialize)]
struct Entry {
    id: String,
    grant: String,
    groups: Vec<String>,
    state: NodeState,
    admitted_at: String,
    expires_at: Option<String>,
    /// The admission rule that has admitted the operator.
    rule: Option<String>,
    /// True for an admin who has only the grant `operate` since a restore.
    unconfirmed: bool,
}

#[derive(Serialize)]
struct Changed {
    node: String,
    /// The operator's new grant; `None` after a removal.
    grant: Option<String>,
    /// The effects of the command, and the steps that remain.
    effects: Vec<EffectReport>,
}

pub(crate) async fn run(context: &Context, operators: Operators) -> Result<Exit, Diagnostic> {
    match operators.command {
        Some(OperatorsCommand::Create(operator)) => return super::operator::run(context, operator).await,
        None | Some(OperatorsCommand::List) => list(context, &context.managers().await?).await?,
        Some(OperatorsCommand::Grant { id, grant, dry_run }) => {
            let managers = context.managers().await?;
            let grant = grant.grant();
            if grant == certus_pki::Grant::Admin {
                refuse_second_key(&managers, &id).await?;
            }
            if dry_run {
                let request = v1::SetGrantRequest { name: id, grant: grant.to_string() };
                return effects::dry_run(context, &managers, Kind::SetGrant(request)).await;
            }
            let reply = managers.set_grant(&id, grant).await?;
            let changed = Changed {
                node: reply.node,
                grant: Some(grant.to_string()),
                effects: effects::of(&reply.effects),
            };
            let text = || {
                format!(
                    "changed   {}   now has the permission level {grant}{}",
                    changed.node,
                    effects::lines(&changed.effects)
                )
            };
            context.terminal.report(&changed, text);
        }
        Some(OperatorsCommand::Remove { id, compromised, dry_run, .. }) => {
            let managers = context.managers().await?;
            if id.contains('@') {
                return remove_person(context, &managers, id, compromised, dry_run).await;
            }
            let name = if id.contains('/') { id } else { format!("client/{id}") };
            return remove(context, &managers, name, compromised, dry_run).await;
        }
    }
    Ok(Exit::Done)
}

/// Blocks an e-mail address, and with it every id under which that person has logged in.
async fn remove_person(
    context: &Context,
    managers: &ManagerClient,
    address: String,
    compromised: bool,
    dry_run: bool,
) -> Result<Exit, Diagnostic> {
    let target = Party::named(&address).to_wire();
    let event = match compromised {
        true => v1::event_request::Kind::CompromisedOperator(address.clone()),
        false => v1::event_request::Kind::Block(v1::SetBlock {
            target: Some(target.clone()),
            reason: Reason::PrivilegeWithdrawn.number().into(),
            ..Default::default()
        }),
    };
    if dry_run {
        return effects::dry_run(context, managers, Kind::Event(v1::EventRequest { kind: Some(event) }))
            .await;
    }
    let reply = managers.carry_out(event).await?;
    if compromised {
        report_compromise(context, managers, "blocked", address, &reply.effects).await;
    } else {
        report_removal(context, "blocked", address, &reply.effects);
    }
    // Nobody was removed, although the operator expects that.
    let is_unknown = note_unknown(context, managers, &target, false).await;
    if is_unknown && compromised {
        context.terminal.note(
            "this command has not revoked what the attacker created. Find the operator's id in `certus \
             cluster audit`, and run: certus cluster operators remove ID --compromised",
        );
    }
    Ok(if is_unknown { Exit::Problems } else { exit_of(None, &effects::of(&reply.effects)) })
}

/// Refuses to confirm an admin after a restore while another key calls with her id: it may have replaced the one on record.
async fn refuse_second_key(managers: &ManagerClient, id: &str) -> Result<(), Diagnostic> {
    let v1::Restored { certs, restore: Some(restore), .. } = managers.restored().await? else {
        return Ok(());
    };
    let held = restore.held_admins.unwrap_or_default().names;
    let is_hers = |cert: &&v1::UnrecordedCert| {
        held.contains(&cert.node) && (cert.node == id || cert.node.ends_with(&format!("/{id}")))
    };
    let Some(cert) = certs.iter().find(is_hers) else { return Ok(()) };
    let (id, serial) = (format::short_node(&cert.node), certus_client::operator::restored::serial_of(cert));
    let message =
        format!("{id} has a key from after the backup, which may have replaced the key in the database");
    Err(Diagnostic::new(error_code::RESTORE_WAITS, message).hint(format!(
        "ask {id} for the key digits in the error that they get, and run: certus approve --restored {id} \
         --grant admin --key DIGITS. If the key belongs to somebody else: certus cert revoke {serial}"
    )))
}

/// The removal of a compromised operator, with the steps that are left.
#[derive(Serialize)]
struct Reported<'a> {
    #[serde(flatten)]
    changed: &'a Changed,
    steps: Vec<steps::StepData>,
}

async fn report_compromise(
    context: &Context,
    managers: &ManagerClient,
    word: &str,
    node: String,
    effects: &[v1::Effect],
) {
    let checklist = steps::fetch(managers).await;
    let changed = Changed { node, grant: None, effects: effects::of(effects) };
    let report = Reported { changed: &changed, steps: steps::data(&checklist.steps) };
    context.terminal.report(&report, || {
        format!("{word}   {}{}", changed.node, steps::after(&changed.effects, &checklist))
    });
}

fn report_removal(context: &Context, word: &str, node: String, effects: &[v1::Effect]) {
    let changed = Changed { node, grant: None, effects: effects::of(effects) };
    context
        .terminal
        .report(&changed, || format!("{word}   {}{}", changed.node, effects::lines(&changed.effects)));
}

async fn remove(
    context: &Context,
    managers: &ManagerClient,
    name: String,
    compromised: bool,
    dry_run: bool,
) -> Result<Exit, Diagnostic> {
    let reason = Reason::PrivilegeWithdrawn;
    let event = v1::event_request::Kind::CompromisedOperator(name.clone());
    if dry_run {
        let request = match compromised {
            true => Kind::Event(v1::EventRequest { kind: Some(event) }),
            false => Kind::Revoke(v1::RevokeRequest { name, reason: reason.number().into() }),
        };
        return effects::dry_run(context, managers, request).await;
    }
    let (node, effects) = if compromised {
        let reply = managers.carry_out(event).await?;
        (managers.node(&name).await.ok().and_then(|detail| Some(detail.node?.identity)), reply.effects)
    } else {
        let reply = managers.revoke(&name, reason).await?;
        (reply.node, reply.effects)
    };
    let node = node.unwrap_or(name);
    if compromised {
        report_compromise(context, managers, "removed", node, &effects).await;
    } else {
        report_removal(context, "removed", node, &effects);
    }
    Ok(exit_of(None, &effects::of(&effects)))
}

async fn list(context: &Context, managers: &ManagerClient) -> Result<(), Diagnostic> {
    let mut found = Vec::new();
    let mut after = Vec::new();
    loop {
        let role = Some("client".to_owned());
        let request = v1::ListNodesRequest {
            after,
            limit: PAGE,
            role,
            revoked: Some(false),
            ..v1::ListNodesRequest::default()
        };
        let page = managers.nodes(request).await?;
        found.extend(page.nodes);
        after = page.next;
        if after.is_empty() {
            break;
        }
    }
    let restore = managers.restored().await?.restore;
    let unconfirmed = restore.as_ref().and_then(|state| state.held_admins.clone()).unwrap_or_default().names;
    let now = format::now();
    let entry = |node: &v1::NodeRecord| Entry {
        id: format::short_node(&node.identity),
        grant: node.grant.clone(),
        groups: format::groups_of(node),
        state: NodeState::of(node, now),
        admitted_at: format::rfc3339(node.admitted_at),
        expires_at: node.newest.as_ref().map(|cert| format::rfc3339(cert.not_after)),
        rule: node.rule.clone(),
        unconfirmed: unconfirmed.contains(&node.identity),
    };
    let report = List { operators: found.iter().map(entry).collect() };
    let held = restore.and_then(|state| {
        if state.is_pending {
            certus_client::view::restore::waits(&state)
        } else {
            certus_client::view::restore::held_admins(&state)
        }
    });
    context.terminal.report(&report, || {
        let headings = ["ID", "PERMISSION", "EXPIRES", "STATE", "GROUPS"];
        let columns = if report.operators.iter().any(|entry| !entry.groups.is_empty()) { 5 } else { 4 };
        let rows = found.iter().map(|node| {
            let expires = node.newest.as_ref().map(|cert| format::at(cert.not_after).relative_to(now));
            let rule = node.rule.as_ref().map(|rule| format!(", by the rule {rule}")).unwrap_or_default();
            let held = if unconfirmed.contains(&node.identity) { ", unconfirmed" } else { "" };
            [
                format::short_node(&node.identity),
                format!("{}{rule}{held}", node.grant),
                expires.unwrap_or_default(),
                NodeState::of(node, now).as_str().to_owned(),
                format::groups_of(node).join(", "),
            ][..columns]
                .to_vec()
        });
        // Operators do not renew on a schedule, so warn here before their certificates expire. A login by a
        // rule is meant to end.
        let alerts = found.iter().filter(|node| node.rule.is_none()).filter_map(|node| {
            let advice = NodeState::of(node, now).advice(&node.identity)?;
            Some(format!("\nalert     {}: {advice}", format::short_node(&node.identity)))
        });
        let alerts = alerts.chain(held.iter().map(|why| format!("\nheld      {}", why.message)));
        format!(
            "{}{}\n{}",
            table(&headings[..columns], rows),
            alerts.collect::<String>(),
            count(found.len() as u64, "operator")
        )
    });
    Ok(())
}
