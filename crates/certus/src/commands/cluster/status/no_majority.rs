//! The status from a manager that withholds its records, because no majority confirms the operator's grant.

use certus_cli::context::Context;
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, shown_label};
use certus_client::operator::ManagerClient;
use certus_pki::Diagnostic;
use certus_wire::v1;
use serde::Serialize;

use super::Away;

/// The keys of the full report that every member may know.
#[derive(Serialize)]
struct Report<'a> {
    cluster: String,
    managers: Vec<&'a str>,
    away: Vec<Away>,
    leader: Option<String>,
    can_decide: bool,
    undecided: &'a str,
    healthy: bool,
}

pub(super) async fn run(
    context: &Context,
    client: &ManagerClient,
    why: Diagnostic,
) -> Result<Exit, Diagnostic> {
    let Ok(v1::ManagerList { managers, .. }) = client.list().await else { return Err(why) };
    let away = |manager: &v1::Manager| Away {
        manager: manager.node.clone(),
        heard_at: manager.away_since.map(format::rfc3339),
    };
    let report = Report {
        cluster: client.cluster().to_string(),
        managers: managers.iter().map(|manager| manager.node.as_str()).collect(),
        away: managers.iter().filter(|manager| manager.away).map(away).collect(),
        leader: None,
        can_decide: false,
        undecided: &why.message,
        healthy: false,
    };
    context.terminal.report(&report, || {
        let mut lines = vec![format!("critical   {} ({})", why.message, why.code)];
        let facts = why.facts.iter().map(|(label, value)| format!("{}: {value}", shown_label(label)));
        lines.extend(
            facts
                .chain(why.hint.iter().map(|hint| format!("hint: {hint}")))
                .map(|detail| format!("           {detail}")),
        );
        lines.push(format!("cluster    {}", report.cluster));
        for v1::Manager { node, address, away, .. } in &managers {
            lines.push(format!(
                "manager    {node}   {address}, {}",
                if *away { "offline" } else { "answers" }
            ));
        }
        lines.join("\n")
    });
    Ok(Exit::Problems)
}
