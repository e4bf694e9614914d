//! `certus cluster connections`: who talks to whom, from the reports of the nodes.

use certus_cli::args::{ClusterConnections, FlowUnit};
use certus_cli::context::Context;
use certus_cli::output::flows::FlowData;
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, Listing, count};
use certus_client::view::flows::{self, Row, coverage};
use certus_pki::{Diagnostic, UnixTime, error_code};
use certus_wire::v1;
use serde::Serialize;

const HEADINGS: &[&str] =
    &["CALLER", "SERVER", "NAME", "STATE", "LIVE", "ACCEPTED", "FAILED", "REPORTED BY", "LAST FAILURE"];

/// The last part of the document.
#[derive(Serialize)]
struct ListEnd {
    by_service: bool,
    /// The numbers of connected nodes that report, and that do not.
    reporting: u64,
    silent: u64,
    /// The managers whose nodes are missing.
    managers_missing: Vec<String>,
}

pub(crate) async fn run(context: &Context, options: ClusterConnections) -> Result<Exit, Diagnostic> {
    let managers = context.managers().await?;
    let cluster = managers.cluster().as_str();
    let mut request = v1::ListFlowsRequest {
        party: options.node.unwrap_or_default(),
        failed: options.failed,
        by_service: options.by == Some(FlowUnit::Service),
        ..Default::default()
    };
    let mut list = match options.by {
        Some(_) => managers.flows(request.clone()).await?,
        None => managers.flows_by_size(&mut request).await?,
    };
    // A misspelt id must not look like a node without connections.
    if list.flows.is_empty()
        && request.party != flows::STRANGERS
        && request.party.parse::<certus_pki::NodeId>().is_ok()
        && let Err(why) = managers.known(&request.party).await
        && why.code == error_code::UNKNOWN_NODE
    {
        return Err(why);
    }
    if list.flows.is_empty() && request.party.contains('*') {
        context.terminal.note(
            "`--node` takes a service as `--by service` shows it, such as `web-*`, and no other pattern",
        );
    }
    let mut listing = Listing::new(context.terminal, "connections", HEADINGS);
    let mut refused = None;
    loop {
        let now = format::now();
        let rows = flows::rows(&list, cluster, now);
        refused = refused.or_else(|| rows.iter().find_map(|row| explaining(row, cluster)));
        let goes_on = listing.page(&rows, FlowData::of, |row| cells(row, now));
        let Some(last) = list.flows.last().filter(|_| goes_on && list.more) else { break };
        request.after_caller.clone_from(&last.caller);
        request.after_server.clone_from(&last.server);
        list = managers.flows(request.clone()).await?;
    }
    let shown = listing.shown();
    let end = ListEnd {
        by_service: request.by_service,
        reporting: list.reporting,
        silent: list.silent,
        managers_missing: list.managers_missing.clone(),
    };
    listing.end(&end, || {
        let why = refused.map(|words| format!("\nwhy: {}", context.next_command(&words))).unwrap_or_default();
        format!("{}, {}{why}", count(shown, "row"), coverage(&list))
    });
    Ok(Exit::Done)
}

/// Returns the command that explains a row that needs attention.
fn explaining(row: &Row<'_>, cluster: &str) -> Option<String> {
    let [caller, server] = row.to_explain(cluster).filter(|_| row.judged.needs_attention)?;
    Some(format!("explain {caller} {server}"))
}

fn cells(row: &Row<'_>, now: UnixTime) -> Vec<String> {
    let failure =
        row.failure.as_ref().map(|(why, at, by)| format!("{} {}, says {by}", why.code, at.relative_to(now)));
    vec![
        row.caller.text(),
        row.server.text(),
        row.names(),
        row.state.as_str().to_owned(),
        row.number(|end| end.live),
        row.number(|end| end.accepted),
        row.number(|end| end.failures),
        row.reported_by(),
        failure.unwrap_or_else(|| "-".to_owned()),
    ]
}
