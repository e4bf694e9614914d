//! The access rules with the listeners that have their own `allow`, and the access log.

use certus_client::view::access::{self, Row, State};
use certus_client::view::calls;
use certus_pki::{Diagnostic, Lifetime};
use certus_wire::v1;

use crate::page::{Block, Cell, Field, Message, Page, Table, Tone};
use crate::visit::{AFTER, Visit};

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

pub(super) async fn log(visit: &Visit) -> Result<Page, Diagnostic> {
    let time_or_age = |name| match visit.get(name).parse() {
        Ok(age) => Ok(Some(visit.now.minus(age))),
        Err(_) => visit.parsed(name),
    };
    let (to, from) = (visit.get("to"), visit.get("from"));
    let since = time_or_age("since")?.unwrap_or(visit.now.minus(Lifetime::from_days(7)));
    let request = calls::request(to, from, since, time_or_age("until")?);
    let hourly = !visit.choice("sums", &["hourly"])?.is_empty();
    let log = visit.managers.calls(&v1::ListCallsRequest { hourly, ..request }).await?;
    if visit.is_export() {
        let rows = log.file_rows().map(|row| row.map(Cell::new).into()).collect();
        let table = visit.paged(Table { rows, ..Table::new("", &calls::COLUMNS, "") }, None);
        return Ok(Page { blocks: vec![Block::Table(table)], ..Page::default() });
    }
    let time = |text: &str| Cell::time(text.parse().map_or(0, certus_pki::UnixTime::secs), visit.now);
    let row = |row: &calls::Row| {
        vec![
            Cell::name(row.to_text()),
            Cell::node(&row.from, visit.cluster()),
            Cell::prose(row.member_of.join(" ")),
            Cell::number(row.connections),
            time(&row.first_seen),
            time(&row.last_seen),
        ]
    };
    let (first, rows_max) = (visit.parsed::<usize>(AFTER)?.unwrap_or(0), visit.limits().0);
    let table = Table {
        rows: log.calls.iter().skip(first).take(rows_max).map(row).collect(),
        note: log.notes.iter().fold(format!("From {} to {}.", log.since, log.until), |all, note| {
            format!("{all} Note: {note}.")
        }),
        ..Table::new(
            "",
            &["To", "From", "Member of", "Connections", "First seen", "Last seen"],
            "No call matches.",
        )
    };
    let next = Some(first.saturating_add(rows_max))
        .filter(|next| *next < log.calls.len())
        .map(|next| next.to_string());
    let filter = visit.filter(vec![
        Field::text("to", "To", "service:db"),
        Field::text("from", "From", "web-1"),
        Field::text("since", "Since", "7d"),
        Field::text("until", "Until", "2027-02-01"),
        Field::choice("sums", "Sums", "whole period", &["hourly"]),
    ]);
    let mut blocks = vec![Block::Form(filter), Block::Table(visit.paged(table, next.as_deref()))];
    let gaps = Vec::from_iter(
        log.incomplete
            .iter()
            .rev()
            .take(rows_max)
            .map(|gap| Message::new("incomplete", Tone::Warning, &gap.text())),
    );
    blocks.extend((!gaps.is_empty()).then_some(Block::Messages("Calls may be missing", gaps)));
    let words = if hourly { "access log --hourly" } else { "access log" };
    let command = visit.command(
        words,
        &[("--to", to), ("--from", from), ("--since", visit.get("since")), ("--until", visit.get("until"))],
    );
    Ok(Page { title: "Access log".to_owned(), command, blocks })
}
