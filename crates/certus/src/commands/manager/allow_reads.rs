//! `certus manager allow-reads`: lets an operator read at the manager on this machine while it has no majority.

use certus_cli::args::AllowReads;
use certus_cli::context::Context;
use certus_cli::local::manager::LocalManager;
use certus_cli::output::format::short_node;
use certus_cli::output::terminal::Exit;
use certus_pki::Diagnostic;
use serde::{Deserialize, Serialize};

#[derive(Deserialize, Serialize)]
struct Report {
    manager: String,
    operator: String,
    /// `None` if the permission has ended.
    until: Option<String>,
}

pub(crate) async fn run(context: &Context, args: AllowReads) -> Result<Exit, Diagnostic> {
    let AllowReads { id, manager, period, end } = args;
    let route = format!("/allow-reads/{id}/{}", if end { 0 } else { period.secs() });
    let report: Report = LocalManager::of(context, manager)?.post(&route, String::new()).await?;
    let manager = short_node(&report.manager);
    context.terminal.report(&report, || match &report.until {
        Some(until) => format!(
            "allowed   {id} can read the database of {manager} without a quorum, unless a reachable manager \
             knows that this operator was removed\nuntil     {until}, or until {manager} reaches a leader \
             or restarts"
        ),
        None => {
            format!("ended     {id} can read the database of {manager} only while that manager has a quorum")
        }
    });
    Ok(Exit::Done)
}
