//! `certus node reload`: makes a node on this machine read its configuration again, and reports the result.

use certus_cli::args::LocalNode;
use certus_cli::context::Context;
use certus_cli::local::node::{AdminRequest, NodeDiagnostic, query};
use certus_cli::output::terminal::{Exit, count};
use certus_pki::Diagnostic;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Report {
    /// The numbers of listeners and peers.
    added: u64,
    changed: u64,
    removed: u64,
    /// The number of terminated connections.
    cut: u64,
    needs_restart: Option<NodeDiagnostic>,
}

pub(crate) async fn run(context: &Context, node: LocalNode) -> Result<Exit, Diagnostic> {
    let report: Report = query(context, node, AdminRequest::Post("/reload", String::new())).await?;
    context.terminal.report(&report, || {
        let Report { added, changed, removed, cut, needs_restart } = &report;
        let part = if needs_restart.is_some() { ", except for the settings below" } else { "" };
        let mut lines = vec![
            format!("reloaded  the configuration is in force{part}"),
            format!(
                "          listeners and peers: {added} added, {changed} changed, {removed} removed; {} terminated",
                count(*cut, "connection")
            ),
        ];
        if let Some(why) = needs_restart {
            lines.push(format!("pending   {}", why.message));
            lines.extend(why.lines().map(|line| format!("    {line}")));
        }
        lines.join("\n")
    });
    Ok(if report.needs_restart.is_some() { Exit::Problems } else { Exit::Done })
}
