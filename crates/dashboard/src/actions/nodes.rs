//! Revokes a node or a certificate, and tells a node to renew.

use std::time::Duration;

use certus_client::view::alarms::named;
use certus_client::view::effects::{sentence, would};
use certus_client::view::flows;
use certus_client::view::format::{self, count, short_node, thousands};
use certus_client::view::gaps::{self, Cuts};
use certus_client::view::node::{lifetime_text, state_text};
use certus_pki::{Diagnostic, Reason, error_code};
use certus_wire::v1;
use certus_wire::v1::preview_request::Kind;

use super::{confirmation, done, dry_run, is_confirmed};
use crate::page::{Block, Field, Form, Message, Page, Table, Tone};
use crate::pages::connections;
use crate::visit::{FIELD, Visit};

/// How long the page after a revocation waits for the nodes.
const ENFORCED_WITHIN: Duration = Duration::from_secs(3);
/// The most pairs of parties in a dry run.
const CUTS_MAX: usize = 100;
/// The field with the reason for which the dry run was made.
const PREVIEWED: &str = "previewed";
/// Above this number of holders, the operator types the name.
const UNTYPED_MAX: u64 = 10;

pub(super) async fn revoke(visit: &Visit) -> Result<Page, Diagnostic> {
    let name = visit.get("name");
    let reason = visit.parsed("reason")?.unwrap_or(Reason::Unspecified);
    let preview_of = async |reason: Reason| {
        let request = v1::RevokeRequest { name: name.to_owned(), reason: reason.number().into() };
        visit.managers.preview_with_connections(Kind::Revoke(request)).await
    };
    let preview = preview_of(reason).await?;
    // The reason is chosen below the dry run, and `key-compromise` can revoke more than that has shown.
    let outcomes = |effects: &[v1::Effect]| {
        Vec::from_iter(effects.iter().map(|one| (one.subject.clone(), one.outcome.clone(), one.count)))
    };
    let has_changed = match visit.parsed(PREVIEWED)?.filter(|previewed| *previewed != reason) {
        Some(previewed) => outcomes(&preview_of(previewed).await?.effects) != outcomes(&preview.effects),
        None => false,
    };
    let certs = visit.managers.cert(name).await.unwrap_or_default();
    let holder = certs.first().map(|cert| cert.node.as_str()).unwrap_or_default();
    let id = if holder.is_empty() { name.to_owned() } else { short_node(holder) };
    let what = if name.contains('/') || name == id { id.clone() } else { format!("a certificate of {id}") };
    let is_own = holder == visit.session.operator.to_string();
    let is_grave = format::role(holder) == "manager"
        || is_own
        || preview.effects.iter().any(|effect| {
            effect.outcome == "revoked" && effect.subject != "certificate" && effect.count > UNTYPED_MAX
        });
    if !is_confirmed(visit) || has_changed {
        let reasons = Reason::ALL.map(Reason::as_str);
        let mut fields = vec![Field {
            choices: reasons.map(|one| (one, one)).to_vec(),
            value: reason.to_string(),
            ..Field::text("reason", "Reason", "")
        }];
        fields.extend(
            is_grave
                .then(|| Field { is_required: true, ..Field::text("typed", "Type its id to confirm", "") }),
        );
        let changed = format!(
            "With the reason `{reason}`, the effects differ from those that you saw. Check them again."
        );
        let mut messages =
            Vec::from_iter(has_changed.then(|| Message::new("changed", Tone::Warning, &changed)));
        messages.extend(effects(&preview.effects, false));
        messages.extend(is_own.then(|| {
            Message::new("you", Tone::Bad, "This is your own identity. Revoking it stops the dashboard.")
        }));
        let mut blocks = vec![dry_run(messages)];
        blocks.extend(preview.connections.map(|list| {
            let rows = flows::rows(&list, visit.cluster(), visit.now);
            let table = connections::table(visit, &list, &rows[..rows.len().min(CUTS_MAX)]);
            let more = if rows.len() > CUTS_MAX {
                format!("The first of {} pairs. ", thousands(rows.len() as u64))
            } else {
                String::new()
            };
            let note = more + &table.note;
            let all = Cuts::of_all(&list);
            Block::Table(Table {
                title: if all.kept == 0 {
                    "Live connections that it would terminate"
                } else {
                    "Live connections: not all would be terminated"
                },
                if_empty: "None is reported.",
                note,
                ..table
            })
        }));
        let title = "A revocation cannot be undone";
        let mut form =
            Form { title, fields, tone: Tone::Bad, ..confirmation(visit, "Revoke now", &["name"], "/nodes") };
        form.hidden.push((PREVIEWED, reason.to_string()));
        blocks.push(Block::Form(form));
        return Ok(Page {
            title: format!("Revoke {what}?"),
            command: visit.command("cert revoke --dry-run", &[("", name), ("--reason", visit.get("reason"))]),
            blocks,
        });
    }
    if is_grave && visit.get("typed") != id {
        let why = Diagnostic::new(error_code::USAGE, "nothing was revoked: the typed id does not match");
        return Err(why.compared(id, visit.get("typed")).fact(FIELD, "typed"));
    }
    let reply = visit.managers.revoke(name, reason).await?;
    let epoch = reply.epoch.unwrap_or_default();
    let text = format!(
        "{} revoked, in revision {}.",
        count(reply.certs.len() as u64, "certificate"),
        epoch.revision
    );
    let mut messages = vec![Message::new("revoked", Tone::Good, &text)];
    match visit.managers.enforcement(epoch, ENFORCED_WITHIN).await {
        Ok(enforcement) => messages.extend(enforced(&enforcement)),
        Err(why) => messages.push(Message::of("unknown", Tone::Warning, &why)),
    }
    messages.extend(effects(&reply.effects, true));
    let command = visit.command("cert revoke --wait", &[("", name), ("--reason", reason.as_str())]);
    Ok(done(format!("Revoked {what}"), command, messages, ("Map", "/map")))
}

fn effects(effects: &[v1::Effect], is_done: bool) -> Vec<Message> {
    let message = |effect: &v1::Effect| {
        let text = if is_done { sentence(effect) } else { would(&sentence(effect)) };
        let tone = match effect.outcome.as_str() {
            "revoked" if is_done => Tone::Bad,
            "kept" if effect.subject == "connection" => Tone::Warning,
            _ => Tone::Quiet,
        };
        Message::new(
            &if is_done { effect.outcome.replace('_', " ") } else { "preview".to_owned() },
            tone,
            &text,
        )
        .detail(effect.remedy.as_ref())
    };
    effects.iter().map(message).collect()
}

fn enforced(reply: &v1::EnforcementReply) -> Vec<Message> {
    let ids = |nodes: Vec<&String>| {
        Some(named(&nodes.into_iter().map(|node| short_node(node)).collect::<Vec<_>>()))
    };
    let connected = count(reply.connected.into(), "connected node");
    let text = format!(
        "Enforced at {} of {connected}. Terminated {} (connections to managers count too).",
        reply.enforced,
        count(reply.cut.into(), "live connection")
    );
    let limits = gaps::of_enforcement(reply);
    let mut messages = vec![match reply.pending.is_empty() {
        true if !limits.is_empty() => Message::new("in part", Tone::Warning, &text),
        true => Message::new("enforced", Tone::Good, &text),
        false => Message::new("pending", Tone::Warning, &text).detail(ids(reply.pending.iter().collect())),
    }];
    messages.extend(limits.iter().map(|(label, why)| Message::of(label, Tone::Warning, why)));
    if !reply.offline.is_empty() {
        let message =
            Message::new("offline", Tone::Warning, "These workers learn of it when they reach a manager.");
        messages.push(message.detail(ids(reply.offline.iter().map(|offline| &offline.node).collect())));
    }
    messages
}

pub(super) async fn rotate(visit: &Visit) -> Result<Page, Diagnostic> {
    let name = visit.get("name");
    let command = visit.command("cert rotate", &[("--node", name)]);
    let detail = visit.managers.node(name).await?;
    let id = short_node(&detail.node.clone().unwrap_or_default().identity);
    if !is_confirmed(visit) {
        let text = format!(
            "`{id}` is told to renew with a new key. Its current certificate stays valid until it expires."
        );
        let message = Message::new("renews", Tone::Quiet, &text)
            .detail(Some(format!("Now: {}", state_text(&detail, visit.now))))
            .detail(Some(format!("Lifetime: {}", lifetime_text(&detail))));
        let blocks =
            vec![dry_run(vec![message]), Block::Form(confirmation(visit, "Rotate now", &["name"], "/nodes"))];
        return Ok(Page { title: format!("Rotate the certificate of {id}?"), command, blocks });
    }
    let reply = visit.managers.rotate(name).await?;
    let message = match reply.connected {
        true => Message::new("notified", Tone::Good, &format!("`{id}` renews now.")),
        false => Message::new(
            "recorded",
            Tone::Warning,
            &format!("`{id}` is not connected. It renews when it reaches a manager."),
        ),
    };
    let page = format!("/nodes/{}/{id}", format::role(&reply.node));
    Ok(done(format!("Told {id} to renew"), command, vec![message], (&id, &page)))
}
