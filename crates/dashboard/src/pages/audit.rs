//! The audit log, newest first, with the check of its hash chain.

use certus_client::audit_chain::Chain;
use certus_client::operator::PAGE;
use certus_client::view::audit::{EVENTS, about, concerns, event_named, refusal_code};
use certus_pki::Diagnostic;
use certus_wire::v1;

use crate::page::{Block, Cell, Field, Message, Page, Table, Tone};
use crate::visit::{AFTER, Visit, invalid};

pub(super) async fn list(visit: &Visit) -> Result<Page, Diagnostic> {
    let node = visit.get("node");
    let event = visit.given("event").map(|typed| event_named(&typed).map_err(|why| invalid("event", &why)));
    let event = event.transpose()?.unwrap_or_default();
    let only_refused = !visit.choice("show", &["refused"])?.is_empty();
    let is_wanted = |entry: &&v1::AuditEntry| {
        (node.is_empty() || concerns(entry, node))
            && (event.is_empty() || entry.event == event)
            && (!only_refused || entry.refused.is_some())
    };
    let newest =
        visit.managers.audit(v1::ListAuditRequest { last: 1, limit: 1, ..Default::default() }).await?;
    let newest = newest.last_number.max(newest.entries.first().map_or(0, |entry| entry.number));
    // The number of the newest entry that is not read yet.
    let mut unread = visit.parsed::<u64>(AFTER)?.map_or(newest, |after| after.saturating_sub(1).min(newest));
    let first = unread;
    let mut table = Table::new("", &["Number", "At", "Event", "By", "From", "About"], "No entry matches.");
    let (mut broken, mut absent) = (None, None);
    let (rows_max, calls_max) = visit.limits();
    for call in 0..calls_max {
        if unread == 0 || table.rows.len() >= rows_max {
            break;
        }
        // One entry more than is shown, which links these entries to the newer ones.
        let limit = if call == 0 { u32::try_from(rows_max + 1).unwrap_or(PAGE).min(PAGE) } else { PAGE };
        let before = unread.saturating_sub(u64::from(limit) - 1);
        let request = v1::ListAuditRequest { after_number: Some(before), limit, ..Default::default() };
        let page = visit.managers.audit(request.clone()).await?;
        let mut chain = Chain::after(before);
        chain.check(&request, &page);
        broken = broken.or(chain.broken());
        absent = absent.or(chain.absent());
        let entries = page.entries.iter().rev().filter(|entry| entry.number <= unread);
        table.rows.extend(entries.filter(is_wanted).map(|entry| row(visit, entry)));
        unread = before;
    }
    let mut filter = visit.filter(vec![
        Field::text("node", "By or about", "web-1"),
        Field::choice("event", "Event", "all", EVENTS),
        Field::choice("show", "Show", "all", &["refused"]),
    ]);
    filter.fields[1].value.clone_from(&event);
    let mut blocks = vec![Block::Form(filter)];
    match broken {
        Some(broken) => {
            blocks.push(Block::Messages("", vec![Message::new("broken", Tone::Bad, &broken.to_string())]))
        }
        None if let Some(absent) = absent => table.note = absent.to_string(),
        None if first > unread => {
            table.note = format!("The hash chain of entries {} to {first} is intact.", unread + 1)
        }
        None => {}
    }
    let next = (unread > 0).then(|| (unread + 1).to_string());
    blocks.push(Block::Table(visit.paged(table, next.as_deref())));
    let words = if only_refused { "cluster audit --all --refused" } else { "cluster audit --all" };
    Ok(Page {
        title: "Audit log".to_owned(),
        command: visit.command(words, &[("--node", node), ("--event", &event)]),
        blocks,
    })
}

fn row(visit: &Visit, entry: &v1::AuditEntry) -> Vec<Cell> {
    let event = entry.event.replace('_', " ");
    vec![
        Cell::number(entry.number).tone(Tone::Quiet),
        Cell::time(entry.at, visit.now),
        if refusal_code(entry).is_some() { Cell::badge(event, Tone::Bad) } else { Cell::new(event) },
        Cell::node(&entry.by, visit.cluster()),
        Cell::new(&entry.from).tone(Tone::Quiet),
        Cell::prose(about(entry)),
    ]
}
