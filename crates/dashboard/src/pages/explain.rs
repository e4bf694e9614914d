//! The page of an error code, and the reasons why one node can or cannot reach another.

use certus_client::view::manual;
use certus_client::view::reach::{Step, Verdict};
use certus_pki::Diagnostic;

use crate::page::{Block, Cell, Field, Form, Message, Page, Tone};
use crate::visit::{Visit, invalid};

pub(super) async fn show(visit: &Visit) -> Result<Page, Diagnostic> {
    let required = |field| Field { is_required: true, ..field };
    let pair =
        vec![required(Field::text("from", "Caller", "web-2")), required(Field::text("to", "Server", "db-1"))];
    let pair =
        Form { title: "Why can one node reach another, or not?", button: "Explain", ..visit.filter(pair) };
    let code = vec![required(Field::text("code", "Error code", "CT-1108"))];
    let code = Form { title: "What does an error mean?", button: "Look up", ..visit.filter(code) };
    let (from, to) = (visit.get("from"), visit.get("to"));
    let (command, blocks) = if !visit.get("code").is_empty() {
        (
            visit.command("explain", &[("", visit.get("code"))]),
            vec![entry(visit)?, Block::Form(code), Block::Form(pair)],
        )
    } else if from.is_empty() || to.is_empty() {
        (visit.command("explain --help", &[]), vec![Block::Form(pair), Block::Form(code)])
    } else {
        let reach = visit.managers.reach(from, to, visit.now).await?;
        let summary = Message::new(reach.verdict.as_str(), tone(reach.verdict), &reach.summary);
        let step = |step: &Step| {
            Message::new(step.verdict.as_str(), tone(step.verdict), &step.text).detail(step.hint.as_ref())
        };
        let steps = Block::Messages("Step by step", reach.steps.iter().map(step).collect());
        (
            visit.command("explain", &[("", from), ("", to)]),
            vec![Block::Form(pair), Block::Messages("Answer", vec![summary]), steps],
        )
    };
    Ok(Page { title: "Explain".to_owned(), command, blocks })
}

fn entry(visit: &Visit) -> Result<Block, Diagnostic> {
    let code = manual::code_of(visit.get("code"));
    let entry = code.and_then(|code| Some((code, manual::entry(visit.session.options.manual, code)?)));
    let (code, entry) = entry.ok_or_else(|| invalid("code", &"this version has no such error code"))?;
    let text = format!("\n{}", entry.text);
    let paragraphs = text.split("\n- ").filter(|text| !text.is_empty());
    let paragraphs =
        paragraphs.map(|text| Cell::prose(text.split_whitespace().collect::<Vec<_>>().join(" ")));
    Ok(Block::Text(format!("{code}: {}", entry.title), paragraphs.collect()))
}

const fn tone(verdict: Verdict) -> Tone {
    match verdict {
        Verdict::Yes => Tone::Good,
        Verdict::Unknown => Tone::Warning,
        Verdict::No => Tone::Bad,
    }
}
