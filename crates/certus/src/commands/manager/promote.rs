//! `certus manager promote`: promotes a learner to a voter.

use certus_cli::context::Context;
use certus_cli::output::format;
use certus_cli::output::terminal::Exit;
use certus_pki::Diagnostic;
use serde::Serialize;

/// The JSON output; its fields are stable.
#[derive(Serialize)]
struct Report {
    promoted: String,
    /// True if the manager is a voter already.
    votes: bool,
}

pub(crate) async fn run(context: &Context, id: &str) -> Result<Exit, Diagnostic> {
    let reply = context.managers().await?.promote(id).await?;
    let manager = format::short_node(&reply.node);
    let report = Report { promoted: reply.node, votes: reply.votes };
    context.terminal.report(&report, || match report.votes {
        true => format!("promoted  {manager} has a vote"),
        false => format!("promoted  {manager} gets a vote once it answers and has the whole log"),
    });
    Ok(Exit::Done)
}
