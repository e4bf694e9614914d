//! Approves or refuses a request that waits.
//!
//! No page has the key of a request for an operator: the admin types its digits from the other terminal, once.

use certus_client::view::format::{at, full_hash, short_hash};
use certus_client::view::records::{compare_key, request_code, requests_missing, require_approvable};
use certus_pki::{Diagnostic, Grant, Sha256, error_code};
use certus_wire::v1;

use super::{confirmation, done, dry_run, is_confirmed};
use crate::page::{Block, Field, Message, Page, Tone};
use crate::visit::{FIELD, Visit};

const LIST: (&str, &str) = ("Waiting", "/waiting");

pub(super) async fn decide(visit: &Visit, approves: bool) -> Result<Page, Diagnostic> {
    let list = visit.managers.waiting().await?;
    let found = list.waiting.iter().find(|one| one.code == visit.get("name")).ok_or_else(|| {
        if let Some(missing) = requests_missing(&list) {
            return Diagnostic::new(error_code::UNKNOWN_NODE, "no other manager has this request")
                .hint(missing);
        }
        Diagnostic::new(error_code::UNKNOWN_NODE, "this request does not wait any more")
            .hint("a request expires after ten minutes, and the machine then shows another code")
    })?;
    let key = full_hash(&found.key_hash).map(|hash| hash.to_string()).unwrap_or_default();
    let who = format!("{} {}", found.role, found.id);
    let has_grant = approves && found.role == "client";
    let command =
        visit.command(if approves { "approve" } else { "approve --refuse" }, &[("", &request_code(found))]);
    if approves {
        require_approvable(found)?;
    }
    if !is_confirmed(visit) {
        let mut form =
            confirmation(visit, if approves { "Approve now" } else { "Refuse now" }, &["name"], LIST.1);
        form.hidden.push(("request", seal(found)));
        if has_grant {
            let record = if found.known {
                visit.managers.node(&format!("client/{}", found.id)).await?.node
            } else {
                None
            };
            let value = record.map(|record| record.grant).unwrap_or_default();
            form.fields.push(Field {
                value,
                ..Field::choice("grant", "Permission level", "read", &["none", "operate", "admin"])
            });
            let digits = Field::text(
                "digits",
                "The first digits of the key that the other terminal shows",
                "at least 4",
            );
            form.fields.push(Field { is_required: true, ..digits });
        } else if approves {
            form.title = "Does the log of that machine show the same key?";
            form.button = "Yes, approve now";
        }
        let title = format!("{} {who}?", if approves { "Approve" } else { "Refuse" });
        return Ok(Page {
            title,
            command,
            blocks: vec![dry_run(vec![describe(visit, found, approves)]), Block::Form(form)],
        });
    }
    let grant = has_grant
        .then(|| visit.parsed::<Grant>("grant"))
        .transpose()?
        .map(|grant| grant.unwrap_or(Grant::Read));
    if visit.get("request") != seal(found) {
        let why =
            Diagnostic::new(error_code::KEY_MISMATCH, "this is not the request that the dry run showed");
        return Err(why.hint("start again from the list"));
    }
    if has_grant {
        compare_key(visit.get("digits"), &key).map_err(|why| why.fact(FIELD, "digits"))?;
    }
    let request = v1::ApproveRequest {
        name: found.code.clone(),
        grant: grant.map(|grant| grant.to_string()).unwrap_or_default(),
        // The managers approve no other request with this code.
        key_hash: found.key_hash.clone(),
        refuse: !approves,
    };
    let reply = visit.managers.approve(request).await?;
    let (title, badge) = if approves { ("Approved", "approved") } else { ("Refused", "refused") };
    let may = grant.map(|grant| format!(" Its permission level is `{grant}`.")).unwrap_or_default();
    let message = Message::new(badge, Tone::Good, &format!("`{}` is {badge}.{may}", reply.node));
    let command = match grant {
        Some(grant) => format!("{command} --grant {grant} --key {}", key.get(..8).unwrap_or_default()),
        None => command,
    };
    Ok(done(format!("{title} {who}"), command, vec![message], LIST))
}

/// Returns a value that identifies the key of a request, and does not reveal its digits.
fn seal(found: &v1::Waiting) -> String {
    Sha256::of(&found.key_hash).to_string()
}

fn describe(visit: &Visit, found: &v1::Waiting, approves: bool) -> Message {
    let outcome = if approves { "becomes" } else { "does not become" };
    let which = match found.role.as_str() {
        "worker" => format!("with the key `{}`", short_hash(&found.key_hash)),
        _ => format!("with the code `{}`", request_code(found)),
    };
    let text = format!("The machine {which} {outcome} {} `{}`.", found.role, found.id);
    let (tone, proof) = match (found.known, found.older_key) {
        (true, _) => (Tone::Quiet, "It has the last key of that node."),
        (false, true) => {
            (Tone::Bad, "That node has a newer key since, so this machine is a copy of it or an old backup.")
        }
        (false, false) => (Tone::Quiet, "It has a new key."),
    };
    let since = at(found.since).relative_to(visit.now);
    Message::new(if approves { "admits" } else { "refuses" }, tone, &text)
        .detail(Some(format!(
            "It calls itself {}, and asked from {}, {since}.",
            found.machine.replace('`', "'"),
            found.address
        )))
        .detail(Some(proof))
}
