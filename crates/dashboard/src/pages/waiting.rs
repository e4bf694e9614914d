//! The requests that wait for approval.

use certus_client::view::format::short_hash;
use certus_client::view::records::{request_code, request_proof, requests_missing};
use certus_pki::{Diagnostic, Grant};
use certus_wire::v1;

use crate::page::{Block, Cell, Form, Message, Page, Table, Tone};
use crate::visit::Visit;

pub(super) async fn list(visit: &Visit) -> Result<Page, Diagnostic> {
    let list = visit.managers.waiting().await?;
    let missing = requests_missing(&list).map(|text| Message::new("incomplete", Tone::Warning, &text));
    let empty = match missing {
        Some(_) => "No request waits at the other managers.",
        None => "No request waits. A `certus login` on another machine appears here.",
    };
    let mut waiting = list.waiting;
    waiting.retain(|one| one.approved_by.is_empty());
    let row = |one: &v1::Waiting| {
        let may = visit.may(if one.role == "worker" { Grant::Operate } else { Grant::Admin });
        let buttons =
            [Form::post("/approve", "Approve", &one.code), Form::post("/refuse", "Refuse", &one.code)];
        vec![
            Cell::mono(request_code(one)),
            Cell::new(&one.role),
            Cell::new(&one.id),
            Cell::prose(one.machine.replace('`', "'")).with_column("Address", &one.address),
            Cell::time(one.since, visit.now),
            // The approval of an operator asks for it.
            if one.role == "worker" {
                Cell::mono(short_hash(&one.key_hash))
            } else {
                Cell::new("on its terminal").tone(Tone::Quiet)
            },
            Cell::badge(request_proof(one), if one.older_key { Tone::Bad } else { Tone::Quiet }),
            Cell::buttons(buttons.into_iter().filter(|_| may).collect()),
        ]
    };
    let headings = ["Code", "Role", "Id", "Machine", "Since", "Key", "Proof", ""];
    let table = Table {
        rows: waiting.iter().map(row).collect(),
        note:
            "The machine chooses its id and its name. Only the key tells who asks: get it from the terminal of that machine."
                .to_owned(),
        ..Table::new("", &headings, empty)
    };
    let mut blocks = Vec::from_iter(missing.map(|message| Block::Messages("", vec![message])));
    blocks.push(Block::Table(visit.paged(table, None)));
    Ok(Page { title: "Waiting for approval".to_owned(), command: visit.command("approve", &[]), blocks })
}
