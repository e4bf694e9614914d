//! The page after an error in a form: the same form again, with what was typed, and with the wrong field marked.

use certus_pki::{Diagnostic, Grant};

use crate::page::{Block, Page};
use crate::visit::{FIELD, Visit};
use crate::{actions, pages};

/// Returns a page with the form that `visit` has sent, and nothing that depends on its values.
pub(crate) async fn form_of(visit: &Visit, is_action: bool, why: &Diagnostic) -> Option<Page> {
    let mut blank = visit.clone();
    if is_action {
        if visit.path == "/create-token" {
            return visit.may(Grant::Operate).then(|| pages::tokens::creation_page(visit.may(Grant::Admin)));
        }
        // Any other error may mean that the dry run is out of date.
        field_of(why)?;
        blank.params.retain(|name, _| name == "name");
        return Box::pin(actions::run(&blank)).await.ok()?;
    }
    blank.params.clear();
    let mut page = Box::pin(pages::show(&blank)).await.ok()??;
    page.blocks.retain(|block| matches!(block, Block::Form(form) if !form.is_post));
    page.command.clear();
    (!page.blocks.is_empty()).then_some(page)
}

/// Fills the forms of `page` with the values of `typed`, and marks the field of `why`. That gets the field's label.
pub(crate) fn fill(page: &mut Page, typed: impl Fn(&str) -> String, why: &mut Diagnostic) {
    let wrong = field_of(why).map(str::to_owned);
    let forms = page.blocks.iter_mut().filter_map(|block| match block {
        Block::Form(form) => Some(form),
        _ => None,
    });
    for field in forms.flat_map(|form| &mut form.fields) {
        field.value = typed(field.name);
        if wrong.as_deref() == Some(field.name) {
            why.message = why.message.replace(&format!("`{}`", field.name), &format!("“{}”", field.label));
            field.is_wrong = true;
        }
    }
}

fn field_of(why: &Diagnostic) -> Option<&str> {
    why.facts.iter().find(|(label, _)| label == FIELD).map(|(_, name)| name.as_str())
}
