//! `certus access`: who may call which service, who did, and the rules that today's traffic needs.

mod grants;

use certus_cli::args::{AccessCommand, AccessLog};
use certus_cli::context::Context;
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, count, table};
use certus_client::operator::ManagerClient;
use certus_client::view::access::{self, Row, State};
use certus_client::view::{calls, csv};
use certus_config::{Doc, cluster_file};
use certus_pki::{Diagnostic, ServiceName, error_code};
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
        AccessCommand::Grant(args) => grants::grant(context, args).await,
        AccessCommand::Revoke(args) => grants::revoke(context, args).await,
        AccessCommand::Log(args) => log(context, *args).await,
        AccessCommand::Suggest => {
            let request = v1::ListAccessRequest { suggest: true, ..Default::default() };
            print_file(context, &context.managers().await?, request, Vec::new()).await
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

async fn log(context: &Context, args: AccessLog) -> Result<Exit, Diagnostic> {
    let terminal = context.terminal;
    if args.csv && terminal.is_json() {
        return Err(Diagnostic::new(error_code::USAGE, "--csv and --json exclude each other"));
    }
    let [to, from] = [&args.to, &args.from].map(|text| text.as_deref().unwrap_or_default());
    let request =
        v1::ListCallsRequest { hourly: args.hourly, ..calls::request(to, from, args.since, args.until) };
    let log = context.managers().await?.calls(&request).await?;
    let gaps = log.incomplete.iter().map(|gap| format!("incomplete {}", gap.text()));
    if args.csv {
        let lines = [csv::line(calls::COLUMNS)].into_iter().chain(log.file_rows().map(csv::line));
        terminal.bytes(String::from_iter(lines).as_bytes())?;
        gaps.chain(log.notes.iter().cloned()).for_each(|note| terminal.note(&note));
        return Ok(Exit::Done);
    }
    terminal.report(&log, || {
        let row = |row: &calls::Row| {
            let member_of = if row.member_of.is_empty() { "-".to_owned() } else { row.member_of.join(" ") };
            let [first, last] = [&row.first_seen, &row.last_seen].map(String::clone);
            vec![row.to_text(), row.caller_text(), member_of, format::thousands(row.connections), first, last]
        };
        let headings = ["TO", "FROM", "MEMBER OF", "CONNECTIONS", "FIRST SEEN", "LAST SEEN"];
        let mut lines =
            Vec::from_iter((!log.calls.is_empty()).then(|| table(&headings, log.calls.iter().map(row))));
        lines.push(format!(
            "{} from {} to {}",
            count(log.calls.iter().map(|row| row.connections).fold(0, u64::saturating_add), "connection"),
            log.since,
            log.until
        ));
        lines.extend(gaps.chain(log.notes.iter().map(|note| format!("note: {note}"))));
        lines.join("\n")
    });
    Ok(Exit::Done)
}

/// Prints the cluster's rules as a file, with the suggested ones if `request` asks for them, and then `sections`.
pub(super) async fn print_file(
    context: &Context,
    managers: &ManagerClient,
    request: v1::ListAccessRequest,
    sections: Vec<(&'static str, Doc)>,
) -> Result<Exit, Diagnostic> {
    let list = managers.access(request.clone()).await?;
    let rules =
        rules_from_wire(&[&list.rules[..], &list.suggested].concat()).map_err(super::apply::bad_answer)?;
    let document = cluster_file::document(&rules, sections);
    context
        .terminal
        .report_document(&cluster_file::for_json(&document), || document.to_yaml().trim_end().to_owned());
    if request.suggest {
        let (new, known) =
            (count(list.suggested.len() as u64, "new rule"), count(list.rules.len() as u64, "rule"));
        context.terminal.note(&format!("the file has {new} for recent callers, and the cluster's {known}"));
    }
    access::notes(&list).iter().for_each(|note| context.terminal.note(note));
    Ok(Exit::Done)
}
