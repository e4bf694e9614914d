//! `certus access`: who may call which service, and the rules that today's traffic needs.

use certus_cli::args::AccessCommand;
use certus_cli::context::Context;
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, count, table};
use certus_client::view::access::{self, Row, State};
use certus_config::cluster_file;
use certus_pki::{Diagnostic, ServiceName};
use certus_wire::access::rules_from_wire;
use certus_wire::v1;
use serde::Serialize;

#[derive(Serialize)]
struct List {
    access: Vec<Row>,
    notes: Vec<String>,
}

pub(crate) async fn run(context: &Context, command: AccessCommand) -> Result<Exit, Diagnostic> {
    match command {
        AccessCommand::List { to } => list(context, to).await,
        AccessCommand::Suggest => {
            print_file(context, v1::ListAccessRequest { suggest: true, ..Default::default() }).await
        }
    }
}

async fn list(context: &Context, to: Option<ServiceName>) -> Result<Exit, Diagnostic> {
    let service = to.as_ref().map(ToString::to_string).unwrap_or_default();
    let list =
        context.managers().await?.access(v1::ListAccessRequest { service, ..Default::default() }).await?;
    let report = List { access: access::rows(&list, format::now()), notes: access::notes(&list) };
    context.terminal.report(&report, || {
        let row = |row: &Row| {
            let until = row.until.clone().unwrap_or_else(|| "-".to_owned());
            vec![
                row.to_text(),
                row.callers_text().to_owned(),
                until,
                row.state.text().to_owned(),
                row.source_text(),
            ]
        };
        let mut lines = vec![match &to {
            _ if !report.access.is_empty() => {
                table(&["TO", "FROM", "UNTIL", "STATE", "SET IN"], report.access.iter().map(row))
            }
            Some(service) if list.listeners.is_empty() => {
                format!("service:{service} has no rule, and no connected replica; see: certus service list")
            }
            Some(service) => format!("nobody may call service:{service}"),
            None => "no rule and no listener admits anybody; see: certus apply --help".to_owned(),
        }];
        let is_ignored = report.access.iter().any(|row| row.state == State::Ignored);
        lines.extend(
            is_ignored
                .then(|| "note: a listener with its own `allow` ignores the cluster's rules".to_owned()),
        );
        lines.extend(report.notes.iter().map(|note| format!("note: {note}")));
        lines.join("\n")
    });
    Ok(Exit::Done)
}

/// Prints the cluster's rules as a file, with the suggested ones if `request` asks for them.
pub(super) async fn print_file(
    context: &Context,
    request: v1::ListAccessRequest,
) -> Result<Exit, Diagnostic> {
    let list = context.managers().await?.access(request.clone()).await?;
    let rules =
        rules_from_wire(&[&list.rules[..], &list.suggested].concat()).map_err(super::apply::bad_answer)?;
    let document = cluster_file::document(&rules);
    context.terminal.report_document(&document, || document.to_yaml().trim_end().to_owned());
    if request.suggest {
        let (new, known) =
            (count(list.suggested.len() as u64, "new rule"), count(list.rules.len() as u64, "rule"));
        context.terminal.note(&format!("the file has {new} for recent callers, and the cluster's {known}"));
    }
    access::notes(&list).iter().for_each(|note| context.terminal.note(note));
    Ok(Exit::Done)
}
