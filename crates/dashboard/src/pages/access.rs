//! Who may reach what: the cluster's access rules, and the listeners with their own `allow`.

use certus_client::view::access::{self, Row, State};
use certus_pki::Diagnostic;
use certus_wire::v1;

use crate::page::{Block, Cell, Page, Table, Tone};
use crate::visit::Visit;

const HEADINGS: [&str; 5] = ["To", "From", "State", "Until", "Set in"];

pub(super) async fn list(visit: &Visit) -> Result<Page, Diagnostic> {
    let list = visit.managers.access(v1::ListAccessRequest::default()).await?;
    let notes = access::notes(&list).into_iter().map(|note| format!("Note: {note}. "));
    let table = Table {
        rows: access::rows(&list, visit.now).iter().map(|one| row(visit, one)).collect(),
        note: notes.collect::<String>() + "To change the cluster's rules: `certus apply --help`",
        ..Table::new(
            "",
            &HEADINGS,
            "The cluster has no access rule, and no connected worker has a listener with `allow`.",
        )
    };
    let blocks = vec![Block::Table(visit.paged(table, None))];
    Ok(Page { title: "Access".to_owned(), command: visit.command("access list", &[]), blocks })
}

fn row(visit: &Visit, row: &Row) -> Vec<Cell> {
    let tone = if row.state == State::Enforced { Tone::Good } else { Tone::Warning };
    let until = row.until.as_ref().and_then(|until| until.parse::<certus_pki::UnixTime>().ok());
    vec![
        Cell::new(row.to_text()),
        Cell::prose(row.callers_text()),
        Cell::badge(row.state.text(), tone),
        until.map_or_else(|| Cell::new(""), |until| Cell::time(until.secs(), visit.now)),
        Cell::prose(row.source_text()),
    ]
}
