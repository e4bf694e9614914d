//! `certus node remove --expired`: removes workers that expired and did not come back.

use certus_cli::args::RemoveNode;
use certus_cli::context::Context;
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, Terminal, count};
use certus_client::operator::{ManagerClient, PAGE};
use certus_client::view::node_state::NodeState;
use certus_pki::{Diagnostic, Lifetime, UnixTime, error_code};
use certus_wire::v1;
use inquire::Confirm;
use serde::Serialize;

#[derive(Serialize)]
struct Report {
    nodes: Vec<Expired>,
}

#[derive(Serialize)]
struct Expired {
    node: String,
    expired_at: String,
}

pub(crate) async fn run(context: &Context, remove: &RemoveNode, since: Lifetime) -> Result<Exit, Diagnostic> {
    let managers = context.managers().await?;
    let now = format::now();
    let found = expired(&managers, now.minus(since), now).await?;
    if remove.dry_run {
        let effect = certus_server::EffectReport {
            subject: "worker".to_owned(),
            outcome: "revoked".to_owned(),
            count: found.len() as u64,
            names: found.iter().map(|node| format::short_node(&node.node)).collect(),
            text: format!("Removed {}", count(found.len() as u64, "expired worker")),
            remedy: None,
        };
        let effects = Vec::from_iter((effect.count > 0).then_some(effect));
        return Ok(certus_cli::events::effects::report_dry_run(context, &effects));
    }
    if !remove.yes && !found.is_empty() {
        confirm(context.terminal, found.len())?;
    }
    for (done, node) in found.iter().enumerate() {
        managers.revoke(&node.node, remove.reason).await.map_err(|why| match done {
            0 => why,
            _ => why.after(
                format!("{done} of {} nodes are removed", found.len()),
                "repeat the command for the rest",
            ),
        })?;
    }
    let report = Report { nodes: found };
    context.terminal.report(&report, || {
        let removed =
            report.nodes.iter().map(|node| format!("\nremoved   {}", format::short_node(&node.node)));
        format!("{} removed{}", count(report.nodes.len() as u64, "node"), removed.collect::<String>())
    });
    Ok(Exit::Done)
}

/// Returns the workers that are not connected and whose newest certificate expired before `before`.
async fn expired(
    managers: &ManagerClient,
    before: UnixTime,
    now: UnixTime,
) -> Result<Vec<Expired>, Diagnostic> {
    let mut found = Vec::new();
    let mut after = Vec::new();
    loop {
        let request = v1::ListNodesRequest {
            after,
            limit: PAGE,
            role: Some("worker".to_owned()),
            connected: Some(false),
            without_der: true,
            ..v1::ListNodesRequest::default()
        };
        let page = managers.nodes(request).await?;
        for node in page.nodes.iter().filter(|node| NodeState::of(node, now) == NodeState::Expired) {
            let end = node.newest.as_ref().map_or(0, |cert| cert.not_after);
            if format::at(end) <= before {
                found.push(Expired { node: node.identity.clone(), expired_at: format::rfc3339(end) });
            }
        }
        after = page.next;
        if after.is_empty() {
            return Ok(found);
        }
    }
}

fn confirm(terminal: Terminal, nodes: usize) -> Result<(), Diagnostic> {
    let not_removed = |message: &str| {
        Diagnostic::new(error_code::USAGE, message.to_owned()).hint(certus_cli::context::with_yes())
    };
    if !terminal.can_ask() {
        return Err(not_removed("removing nodes needs a confirmation, and this is not a terminal"));
    }
    let nodes = count(nodes as u64, "node");
    let question =
        format!("Remove {nodes}? To come back with its id, each needs a join token created with --replace.");
    match Confirm::new(&question).with_default(false).prompt() {
        Ok(true) => Ok(()),
        Ok(false) | Err(_) => Err(not_removed("not removed")),
    }
}
