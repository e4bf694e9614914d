//! The map: who talks to whom, as a drawing and as a table.

use certus_client::view::flows::{self, FlowState, Party, Row, coverage};
use certus_pki::{Diagnostic, SpiffeId};
use certus_wire::v1;

use crate::address::address;
use crate::map::Drawing;
use crate::page::{Block, Cell, Field, Page, Table, Tone};
use crate::visit::{AFTER, Visit};

pub(super) async fn show(visit: &Visit) -> Result<Page, Diagnostic> {
    let by = visit.choice("by", &["node", "service"])?;
    let failed = !visit.choice("show", &["failed"])?.is_empty();
    let (after_caller, after_server) = visit.get(AFTER).split_once('\n').unwrap_or_default();
    let mut request = v1::ListFlowsRequest {
        party: visit.get("node").to_owned(),
        by_service: by == "service",
        failed,
        after_caller: after_caller.to_owned(),
        after_server: after_server.to_owned(),
        ..Default::default()
    };
    let mut list = match by {
        "" => visit.managers.flows_by_size(&mut request).await?,
        _ => visit.managers.flows(request.clone()).await?,
    };
    let (rows_max, _) = visit.limits();
    while let Some(last) = list.flows.last().filter(|_| list.more && list.flows.len() < rows_max) {
        request.after_caller.clone_from(&last.caller);
        request.after_server.clone_from(&last.server);
        let next = visit.managers.flows(request.clone()).await?;
        list.more = next.more && !next.flows.is_empty();
        list.flows.extend(next.flows);
        list.parties.extend(next.parties);
    }
    let rows = flows::rows(&list, visit.cluster(), visit.now);
    let shown = &rows[..rows.len().min(rows_max)];
    let last = shown.last().filter(|_| list.more || shown.len() < rows.len());
    let next = last.map(|row| format!("{}\n{}", row.flow.caller, row.flow.server));
    let filter = visit.filter(vec![
        Field::text("node", "Node or service", "db-1 or web-*"),
        Field::choice("show", "Show", "all", &["failed"]),
        Field::choice(
            "by",
            "One box for each",
            if request.by_service { "automatic: service" } else { "automatic: node" },
            &["node", "service"],
        ),
    ]);
    let is_drawn = !rows.is_empty() && !visit.is_export() && visit.get(AFTER).is_empty();
    let mut blocks = vec![Block::Form(filter)];
    blocks.extend(is_drawn.then(|| Block::Map(Drawing::of(&rows, list.more, visit.get("node")))));
    blocks.push(Block::Table(visit.paged(table(visit, &list, shown), next.as_deref())));
    let words = if failed { "cluster connections --failed" } else { "cluster connections" };
    let command = visit.command(words, &[("--node", visit.get("node")), ("--by", by)]);
    Ok(Page { title: "Who talks to whom".to_owned(), command, blocks })
}

/// Returns the table of some rows of `list`.
pub(crate) fn table(visit: &Visit, list: &v1::FlowList, rows: &[Row<'_>]) -> Table {
    let headings = [
        "Caller",
        "Server",
        "Listener",
        "State",
        "Live",
        "Accepted",
        "Failed",
        "Reported by",
        "Last failure",
        "",
    ];
    let row = |row: &Row<'_>| {
        let failure = row.failure.as_ref().map(|(why, at, by)| {
            Cell::code(why).below(format!("{}; {}, says {by}", why.message, at.relative_to(visit.now)))
        });
        let nodes = [&row.caller, &row.server].map(|party| party.name.parse::<SpiffeId>().ok());
        let why = match nodes {
            [Some(caller), Some(server)] => {
                let [from, to] = [caller, server].map(|node| format!("{}/{}", node.role, node.id));
                Cell::new("Explain").link(address("/explain", &[("from", &from), ("to", &to)]))
            }
            _ => Cell::default(),
        };
        let reported_by =
            Cell::prose(row.reported_by()).tone(if row.is_confirmed() { Tone::Quiet } else { Tone::Plain });
        vec![
            party(visit, &row.caller),
            party(visit, &row.server),
            Cell::prose(row.names()).tone(Tone::Quiet),
            Cell::badge(row.state.as_str(), tone(row.state)),
            Cell::number(row.number(|end| end.live)),
            Cell::number(row.number(|end| end.accepted)),
            Cell::number(row.number(|end| end.failures)),
            reported_by,
            failure.unwrap_or_default(),
            why,
        ]
    };
    let note = format!(
        "Made {}. A row that only one end reports is not confirmed. Two numbers are the caller's and the server's.",
        coverage(list)
    );
    Table {
        rows: rows.iter().map(row).collect(),
        note,
        ..Table::new("Connections", &headings, "No connections are reported.")
    }
}

fn party(visit: &Visit, party: &Party) -> Cell {
    match Cell::node(&party.name, visit.cluster()) {
        node if !node.href.is_empty() => node,
        other => Cell { text: party.text(), ..other }.link(address("/map", &[("node", &party.name)])),
    }
}

const fn tone(state: FlowState) -> Tone {
    match state {
        FlowState::Idle => Tone::Quiet,
        FlowState::Live => Tone::Good,
        FlowState::Failing => Tone::Warning,
        FlowState::Refused | FlowState::Revoked => Tone::Bad,
    }
}
