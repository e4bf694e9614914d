//! The map: who talks to whom, as a drawing and as a table.

use std::collections::HashSet;

use certus_client::view::flows::{self, FlowState, Party, Row, coverage};
use certus_client::view::judgement::FAILING_FOR;
use certus_pki::Diagnostic;
use certus_wire::v1;

use crate::address::address;
use crate::map::Drawing;
use crate::page::{Block, Cell, Field, Page, Table, Tone};
use crate::visit::{AFTER, Visit, no_such_page};

/// The most failing flows that are taken out of the managers' order.
const FAILING_MAX: u32 = 500;
/// The flows between single nodes in one reply: five pages of the table.
const BY_NODE_MAX: u32 = 500;
/// The most rows on the page of one party.
const OF_PARTY_MAX: usize = 50;

pub(super) async fn show(visit: &Visit) -> Result<Page, Diagnostic> {
    let by = visit.choice("by", &["node", "service"])?;
    let failed = !visit.choice("show", &["failed"])?.is_empty();
    // A cursor has the number of rows to skip in a reply, and the flow before that reply.
    let mut after = visit.get(AFTER).splitn(3, '\n');
    let mut next_part = || after.next().unwrap_or_default().to_owned();
    let skipped: usize = Some(next_part())
        .filter(|part| !part.is_empty())
        .map_or(Ok(0), |part| part.parse())
        .map_err(|_| no_such_page())?;
    let mut request = v1::ListFlowsRequest {
        party: visit.get("node").to_owned(),
        by_service: by == "service",
        failed,
        limit: if by == "node" && !visit.is_export() { BY_NODE_MAX } else { 0 },
        after_caller: next_part(),
        after_server: next_part(),
        ..Default::default()
    };
    let (list, rest) = fetch(visit, &mut request, by.is_empty()).await?;
    let rows = worst_first(visit, &list);
    let (rows_max, _) = visit.limits();
    let shown = &rows[skipped.min(rows.len())..skipped.saturating_add(rows_max).min(rows.len())];
    let next = match skipped + shown.len() < rows.len() {
        true => {
            Some(format!("{}\n{}\n{}", skipped + shown.len(), request.after_caller, request.after_server))
        }
        false => rest.map(|(caller, server)| format!("0\n{caller}\n{server}")),
    };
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

/// Returns the drawing and the table for the page of one node or workload.
pub(super) async fn of_party(visit: &Visit, identity: &str) -> Result<Vec<Block>, Diagnostic> {
    let mut request = v1::ListFlowsRequest { party: identity.to_owned(), ..Default::default() };
    let (list, _) = fetch(visit, &mut request, true).await?;
    let rows = worst_first(visit, &list);
    let mut table = table(visit, &list, &rows[..rows.len().min(OF_PARTY_MAX)]);
    table.links.push(("All its connections", address("/map", &[("node", identity)])));
    let map = (!rows.is_empty()).then(|| Block::Map(Drawing::of(&rows, list.more, identity)));
    Ok(map.into_iter().chain([Block::Table(table)]).collect())
}

/// Returns the next flows, and the last one in the managers' order if more follow. If they do not fit into one reply,
/// the first reply is joined by the failing flows of the later ones.
async fn fetch(
    visit: &Visit,
    request: &mut v1::ListFlowsRequest,
    is_by_size: bool,
) -> Result<(v1::FlowList, Option<(String, String)>), Diagnostic> {
    let managers = &visit.managers;
    let mut list = if is_by_size {
        managers.flows_by_size(request).await?
    } else {
        managers.flows(request.clone()).await?
    };
    let key = |flow: &v1::Flow| (flow.caller.clone(), flow.server.clone());
    let mut rest = list.flows.last().filter(|_| list.more).map(key);
    let is_first = request.after_caller.is_empty();
    if visit.is_export() {
        while let Some((after_caller, after_server)) = rest.take_if(|_| list.flows.len() < visit.limits().0) {
            let next = managers
                .flows(v1::ListFlowsRequest { after_caller, after_server, ..request.clone() })
                .await?;
            rest = next.flows.last().filter(|_| next.more).map(key);
            list.flows.extend(next.flows);
            list.parties.extend(next.parties);
        }
    } else if rest.is_some() || !is_first {
        let (after_caller, after_server) = Default::default();
        let failing_since = Some(visit.now.minus(FAILING_FOR).secs());
        let failing = v1::ListFlowsRequest {
            after_caller,
            after_server,
            failing_since,
            limit: FAILING_MAX,
            ..request.clone()
        };
        let failing = managers.flows(failing).await?;
        let keys: HashSet<_> = failing.flows.iter().map(key).collect();
        list.flows.retain(|flow| !keys.contains(&key(flow)));
        list.flows.extend(failing.flows.into_iter().filter(|_| is_first));
        list.parties.extend(failing.parties);
    }
    Ok((list, rest))
}

/// Returns the rows of a list, the worst first.
fn worst_first<'a>(visit: &Visit, list: &'a v1::FlowList) -> Vec<Row<'a>> {
    let mut rows = flows::rows(list, visit.cluster(), visit.now);
    rows.sort_by_key(Row::rank);
    rows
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
        let is_wanted = row.state >= FlowState::Failing || visit.get("show") == "failed";
        let failure = row.failure.as_ref().filter(|_| is_wanted).map(|(why, at, by)| {
            Cell::code(why).below(format!("{}; {}, reported by {by}", why.message, at.relative_to(visit.now)))
        });
        let link = |[from, to]: [String; 2]| {
            Cell::new("Explain").link(address("/explain", &[("from", &from), ("to", &to)]))
        };
        let why = row.to_explain(visit.cluster()).map(link).unwrap_or_default();
        let reported_by =
            Cell::name(row.reported_by()).tone(if row.is_confirmed() { Tone::Quiet } else { Tone::Plain });
        vec![
            party(visit, &row.caller),
            party(visit, &row.server),
            Cell::name(row.names()).tone(Tone::Quiet),
            Cell::badge(row.state.as_str(), tone(row.state)),
            Cell::number(row.number(|end| end.live)),
            Cell::number(row.number(|end| end.accepted)),
            Cell::number(row.number(|end| end.failures)),
            reported_by,
            Cell { below_heading: "Reason", ..failure.unwrap_or_default() },
            why,
        ]
    };
    let note = format!(
        "Made {}. A row that only one end reports is not confirmed. Where there are two numbers, the first is the caller's and the second the server's.",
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
        other => Cell { data: other.data, ..Cell::name(party.text()) }
            .link(address("/map", &[("node", &party.name)])),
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
