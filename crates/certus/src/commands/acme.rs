//! `certus acme`: shows and renews the certificates that a local node gets as an ACME client, and manages the accounts
//! of the cluster's ACME server.

mod accounts;

use std::path::PathBuf;

use certus_cli::args::AcmeCommand;
use certus_cli::context::Context;
use certus_cli::local::node::{AdminRequest, NodeDiagnostic, query};
use certus_cli::output::terminal::{Exit, count};
use certus_pki::{Diagnostic, error_code};
use certus_sources::acme::stored_report;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Status {
    certificates: Vec<Certificate>,
}

#[derive(Serialize, Deserialize)]
struct Certificate {
    names: Vec<String>,
    directory: String,
    not_after: Option<String>,
    next_try: Option<String>,
    failures: u32,
    last_failure: Option<NodeDiagnostic>,
    explanation_url: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct Renewing {
    renewing: u64,
}

pub(crate) async fn run(context: &Context, command: AcmeCommand) -> Result<Exit, Diagnostic> {
    match command {
        AcmeCommand::Status(node) => {
            let data_dir = node.data_dir.clone();
            let status: Status = match query(context, node, AdminRequest::Get("/acme")).await {
                Err(why) if why.code == error_code::LISTEN => stored_status(context, data_dir).ok_or(why)?,
                answered => answered?,
            };
            context.terminal.report(&status, || status_text(&status));
            Ok(if status.certificates.iter().any(has_problem) { Exit::Problems } else { Exit::Done })
        }
        AcmeCommand::Renew(renew) => {
            let name = renew.name.unwrap_or_default();
            let renewing: Renewing =
                query(context, renew.node, AdminRequest::Post("/acme", name.clone())).await?;
            if renewing.renewing == 0 {
                let why =
                    Diagnostic::new(error_code::UNKNOWN_CERTIFICATE, "the node has no such certificate");
                return Err(why.fact("name", name).hint("certus acme status lists them"));
            }
            context.terminal.report(&renewing, || {
                format!("renewing  {}; see: certus acme status", count(renewing.renewing, "certificate"))
            });
            Ok(Exit::Done)
        }
        AcmeCommand::Accounts { state, name } => accounts::list(context, state, name).await,
        AcmeCommand::Confirm(confirm) => accounts::confirm(context, confirm).await,
        AcmeCommand::Deactivate { id, .. } => accounts::deactivate(context, id).await,
    }
}

/// Reads the status from the data directory, for a node that is not running.
fn stored_status(context: &Context, data_dir: Option<PathBuf>) -> Option<Status> {
    let data_dirs = match data_dir {
        Some(data_dir) => vec![data_dir],
        None => ["worker", "agent"].iter().filter_map(|role| context.data_dir(None, role).ok()).collect(),
    };
    let report = data_dirs.iter().find_map(|data_dir| stored_report(data_dir))?;
    let status = serde_json::from_str(&report).ok()?;
    context.terminal.note("the node does not answer, so this is its last saved status");
    Some(status)
}

fn status_text(status: &Status) -> String {
    if status.certificates.is_empty() {
        return "this node has no certificates from an ACME CA".to_owned();
    }
    let all = count(status.certificates.len() as u64, "certificate");
    let mut lines = vec![match status.certificates.iter().filter(|one| has_problem(one)).count() {
        0 => format!("healthy: {all}"),
        problems => format!("needs attention: {problems} of {all}"),
    }];
    for one in &status.certificates {
        lines.push(one.names.join(", "));
        lines.push(match &one.not_after {
            Some(end) => format!("  valid until  {end}"),
            None => {
                "  no certificate yet; meanwhile the listener uses its previous certificate, if it has one"
                    .to_owned()
            }
        });
        lines.extend(one.next_try.iter().map(|at| format!("  next try     {at}")));
        lines.extend(one.explanation_url.iter().map(|url| format!("  because of   {url}")));
        lines.push(format!("  from         {}", one.directory));
        if let Some(why) = &one.last_failure {
            lines.push(format!(
                "  {} failed, the last with {}: {}",
                count(one.failures.into(), "attempt"),
                why.code,
                why.message
            ));
            lines.extend(why.lines());
        }
    }
    lines.join("\n")
}

/// Returns whether the certificate is missing, or its last order failed.
fn has_problem(certificate: &Certificate) -> bool {
    certificate.not_after.is_none() || certificate.failures > 0
}
