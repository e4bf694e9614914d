//! The page of an error code, and the reasons why one node can or cannot reach another.

use certus_client::view::format::short_node;
use certus_client::view::manual;
use certus_client::view::reach::{Step, Verdict};
use certus_pki::{Diagnostic, error_code};

use crate::page::{Block, Cell, Field, Form, Message, Page, Tone};
use crate::session::Session;
use crate::visit::{FIELD, Visit, invalid};

pub(super) async fn show(visit: &Visit) -> Result<Page, Diagnostic> {
    let (from, to) = (visit.get("from"), visit.get("to"));
    if from.is_empty() || to.is_empty() {
        return Ok(Page {
            command: visit.command("explain --help", &[]),
            blocks: vec![pair_form(from, to), code_form("")],
            ..forms()
        });
    }
    let reach = match visit.managers.reach(from, to, visit.now).await {
        Err(why) if why.code == error_code::UNKNOWN_NODE => {
            let is_caller_known = visit.managers.reach(from, from, visit.now).await.is_ok();
            return Err(why.fact(FIELD, if is_caller_known { "to" } else { "from" }));
        }
        reach => reach?,
    };
    let names = [&reach.caller, &reach.server].map(|party| short_node(party));
    let summary = Message::about(&names, reach.verdict.as_str(), tone(reach.verdict), &reach.summary);
    let step = |step: &Step| {
        Message::about(&names, step.verdict.as_str(), tone(step.verdict), &step.text).hint(step.hint.as_ref())
    };
    let mut blocks = vec![pair_form(from, to), Block::Messages("Answer", vec![summary])];
    blocks.extend(reach.steps.chunk_by(|_, next| next.about != "peer").map(|steps| {
        let title = if steps[0].about == "peer" { "Route" } else { "The two parties" };
        Block::Messages(title, steps.iter().map(step).collect())
    }));
    Ok(Page {
        title: "Explain".to_owned(),
        command: visit.command("explain", &[("", from), ("", to)]),
        blocks,
    })
}

/// Returns the page without a question.
pub(crate) fn forms() -> Page {
    Page { title: "Explain".to_owned(), blocks: vec![pair_form("", ""), code_form("")], ..Page::default() }
}

fn form(title: &'static str, button: &'static str, fields: Vec<(Field, &str)>) -> Block {
    let fields = fields.into_iter().map(|(field, value)| Field {
        is_required: true,
        value: value.to_owned(),
        ..field
    });
    Block::Form(Form {
        title,
        button,
        action: "/explain".to_owned(),
        fields: fields.collect(),
        ..Form::default()
    })
}

fn pair_form(from: &str, to: &str) -> Block {
    let fields =
        vec![(Field::text("from", "Caller", "web-2"), from), (Field::text("to", "Server", "db-1"), to)];
    form("Why can one node or workload reach another, or not?", "Explain", fields)
}

fn code_form(code: &str) -> Block {
    form("What does an error mean?", "Look up", vec![(Field::text("code", "Error code", "CT-1108"), code)])
}

/// Returns the page of an error code. It needs no manager.
pub(crate) fn error_code(session: &Session, code: &str) -> Result<Page, Diagnostic> {
    let code = manual::code_of(code);
    let entry = code.and_then(|code| Some((code, manual::entry(session.options.manual, code)?)));
    let (code, entry) = entry.ok_or_else(|| invalid("code", &"this version has no such error code"))?;
    let text = format!("\n{}", entry.text);
    let paragraphs = text.split("\n- ").filter(|text| !text.is_empty());
    let paragraphs =
        paragraphs.map(|text| Cell::prose(text.split_whitespace().collect::<Vec<_>>().join(" ")));
    let text = Block::Text(format!("{code}: {}", entry.title), paragraphs.collect());
    Ok(Page {
        title: "Explain".to_owned(),
        command: format!("certus explain {code}"),
        blocks: vec![text, code_form(&code.to_string()), pair_form("", "")],
    })
}

const fn tone(verdict: Verdict) -> Tone {
    match verdict {
        Verdict::Yes => Tone::Good,
        Verdict::Unknown => Tone::Warning,
        Verdict::No => Tone::Bad,
    }
}
