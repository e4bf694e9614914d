//! `certus node failures NODE`: the failures in a node's report to the managers.

use certus_cli::context::Context;
use certus_cli::output::flows::FailureData;
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, count, shown_label};
use certus_client::view::node::{failures, party_text, traffic_of};
use certus_pki::{Diagnostic, error_code};
use serde::Serialize;

#[derive(Serialize)]
struct Report {
    node: String,
    reported_at: String,
    total: u64,
    failures: Vec<FailureData>,
}

pub(crate) async fn run(context: &Context, name: &str) -> Result<Exit, Diagnostic> {
    let managers = context.managers().await?;
    let report = managers.report(name).await?;
    let traffic = traffic_of(&report).map_err(|why| {
        Diagnostic::new(error_code::UNAVAILABLE, why).hint(match format::role(&report.node).as_str() {
            "worker" => "on its machine: certus node failures --data-dir DIR",
            _ => {
                "only workers proxy connections; `certus cluster status` lists the nodes that managers refuse"
            }
        })
    })?;
    let all = failures(traffic);
    let data = Report {
        node: report.node.clone(),
        reported_at: format::rfc3339(report.at),
        total: all.iter().fold(0, |sum, (_, failure, _)| sum.saturating_add(failure.count)),
        failures: all
            .iter()
            .map(|(link, failure, why)| FailureData::of(traffic, link, failure, why))
            .collect(),
    };
    context.terminal.report(&data, || {
        let mut lines = Vec::new();
        for (link, failure, why) in &all {
            let party = party_text(link, managers.cluster().as_str());
            let times = count(failure.count, "time");
            lines.push(format!(
                "{}  {}  {party} ({}), {times}",
                format::at(failure.last_at),
                link.name,
                failure.address
            ));
            lines.push(format!("  {}  {}", why.code, why.message));
            let facts = why.facts.iter().map(|(label, value)| (shown_label(label), value));
            let facts = facts.chain(why.hint.iter().map(|hint| ("hint", hint)));
            lines.extend(facts.map(|(label, value)| format!("      {label:<10}  {value}")));
        }
        let id = format::short_node(&report.node);
        let left =
            report.left_at.map(|left| format!("; it left {}", format::at(left).relative_to(format::now())));
        lines.push(format!(
            "{}, reported by {id}; the last of each kind, newest first{}",
            count(data.total, "failure"),
            left.unwrap_or_default()
        ));
        lines.join("\n")
    });
    Ok(Exit::Done)
}
