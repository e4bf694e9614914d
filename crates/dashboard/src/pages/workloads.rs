//! The rules for workloads, and the page of one workload.

use certus_client::view::format::{named, thousands};
use certus_client::view::workload::WorkloadState;
use certus_pki::Diagnostic;
use certus_wire::v1;

use super::{certs, connections};
use crate::page::{Block, Cell, Message, Page, Table, Tone};
use crate::visit::Visit;

pub(super) const HEADINGS: [&str; 6] = ["Workload", "Allowed on", "State", "Workers", "By", "Allowed"];

pub(super) async fn list(visit: &Visit) -> Result<Page, Diagnostic> {
    let mut rules = visit.managers.workload_rules("").await?;
    rules.sort_by_key(WorkloadState::of_rule);
    let if_empty = "No workload is allowed. To give an application an identity of its own: `certus workload allow --help`";
    let table = Table {
        rows: rules.iter().map(|rule| row(visit, rule)).collect(),
        ..Table::new("", &HEADINGS, if_empty)
    };
    let blocks = vec![Block::Table(visit.paged(table, None))];
    Ok(Page { title: "Workloads".to_owned(), command: visit.command("workload list", &[]), blocks })
}

pub(super) fn row(visit: &Visit, rule: &v1::WorkloadRule) -> Vec<Cell> {
    let state = WorkloadState::of_rule(rule);
    let running = rule.running.clone().unwrap_or_default();
    vec![
        Cell::new(&rule.workload).link(format!("/workloads/{}", rule.workload)),
        Cell::mono(&rule.nodes),
        Cell::badge(state.as_str(), tone(state)),
        Cell::new(thousands(running.count)).below(named(&running.names[..running.names.len().min(3)])),
        Cell::node(&rule.by, visit.cluster()),
        Cell::time(rule.allowed_at, visit.now),
    ]
}

const fn tone(state: WorkloadState) -> Tone {
    match state {
        WorkloadState::Ok => Tone::Good,
        WorkloadState::NotRunning | WorkloadState::Forbidden => Tone::Quiet,
        WorkloadState::Suspended | WorkloadState::Failing => Tone::Warning,
    }
}

pub(super) async fn one(visit: &Visit, name: &str) -> Result<Page, Diagnostic> {
    let workload = visit.managers.workload(name).await?;
    let (state, faults) = (workload.state(visit.now), workload.faults());
    let (text, hint) = workload.text(visit.now);
    let mut messages = Vec::from_iter(faults.iter().map(|why| Message::of("failing", Tone::Warning, why)));
    if state != WorkloadState::Failing || faults.is_empty() {
        messages.insert(0, Message::new(state.as_str(), tone(state), &text).hint(hint));
    }
    let rules = workload.rules.iter().map(|rule| row(visit, rule)).collect();
    let certs = workload.certs.iter().map(|cert| certs::service(visit, cert)).collect();
    let mut blocks = vec![
        Block::Messages("", messages),
        Block::Facts("Identity", vec![("SPIFFE ID", Cell::prose(format!("`{}`", workload.identity)))]),
        Block::Table(Table { rows: rules, ..Table::new("Rules", &HEADINGS, "No rule allows it.") }),
    ];
    blocks.extend(connections::of_party(visit, &workload.identity).await?);
    blocks.push(Block::Table(Table {
        rows: certs,
        ..Table::new("Certificates", &certs::HEADINGS, "It has none.")
    }));
    let title = format!("workload/{name}");
    Ok(Page { command: visit.command("explain", &[("", &title)]), title, blocks })
}
