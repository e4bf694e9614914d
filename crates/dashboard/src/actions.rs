//! The changes of `--write`. A form first gets its dry run, and only the form on that page changes anything.

mod approve;
mod nodes;
mod tokens;

use certus_pki::{Diagnostic, Grant, error_code};

use crate::page::{Block, Cell, Form, Message, Page, Tone};
use crate::visit::Visit;

/// The field that the form of a dry run adds.
const CONFIRMED: &str = "confirmed";
/// The field that tells that form from all others, so that a reload repeats no change.
pub(crate) const ONCE: &str = "form";

/// Runs the action at the path of `visit`, if there is one.
pub(crate) async fn run(visit: &Visit) -> Result<Option<Page>, Diagnostic> {
    require(visit, Grant::Operate)?;
    let page = match visit.path.as_str() {
        "/revoke" => nodes::revoke(visit).await,
        "/rotate" => nodes::rotate(visit).await,
        "/approve" => approve::decide(visit, true).await,
        "/refuse" => approve::decide(visit, false).await,
        "/create-token" => tokens::create(visit).await,
        "/revoke-token" => tokens::revoke(visit).await,
        _ => return Ok(None),
    };
    page.map(Some)
}

/// Refuses a dry run of a change that the managers would refuse. They alone decide the change itself.
fn require(visit: &Visit, grant: Grant) -> Result<(), Diagnostic> {
    if visit.may(grant) || is_confirmed(visit) {
        return Ok(());
    }
    let why = Diagnostic::new(error_code::PERMISSION_DENIED, "your permission level does not allow this");
    let id = &visit.session.operator.id;
    Err(why
        .compared(grant, visit.grant)
        .hint(format!("ask an admin: `certus cluster operators grant {id} {grant}`")))
}

fn is_confirmed(visit: &Visit) -> bool {
    visit.get(CONFIRMED) == "yes"
}

/// Returns the form of a dry run, with the parameters `kept` of the first form.
fn confirmation(visit: &Visit, button: &'static str, kept: &[&'static str], cancel: &'static str) -> Form {
    let kept = kept.iter().map(|name| (*name, visit.get(name).to_owned()));
    let hidden = kept.chain([(CONFIRMED, "yes".to_owned()), (ONCE, visit.session.forms.open())]).collect();
    Form { hidden, cancel, tone: Tone::Good, ..Form::post(&visit.path, button, "") }
}

fn dry_run(messages: Vec<Message>) -> Block {
    Block::Messages("Dry run: nothing has changed yet", messages)
}

/// Returns the page after a change, with a link to its list.
fn done(title: String, command: String, mut messages: Vec<Message>, (label, href): (&str, &str)) -> Page {
    messages.first_mut().into_iter().for_each(|first| first.links.push(Cell::new(label).link(href)));
    Page { title, command, blocks: vec![Block::Messages("", messages)] }
}
