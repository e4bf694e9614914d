//! A message with its next step. Diagnostics are written for a terminal, and become sentences here.

use certus_client::view::manual::code_of;
use certus_pki::Diagnostic;

use super::cell::{Cell, Tone};
use crate::address::address;

/// The programs whose commands stand in hints.
const PROGRAMS: [&str; 5] = ["certus", "systemctl", "journalctl", "kubectl", "df"];

/// The words at which a sentence goes on after a command.
const AFTER_COMMAND: [&str; 10] = ["lists", "shows", "names", "says", "has", "on", "with", "and", "or", "to"];

pub(crate) struct Message {
    /// A word, in the colour of the message.
    pub(crate) badge: Cell,
    pub(crate) text: Cell,
    pub(crate) facts: Vec<(String, Cell)>,
    pub(crate) details: Vec<Cell>,
    pub(crate) links: Vec<Cell>,
    /// True for the error of a request. A wrong field refers to it.
    pub(crate) is_error: bool,
}

impl Message {
    pub(crate) fn new(badge: &str, tone: Tone, text: &str) -> Message {
        Message::about(&[], badge, tone, text)
    }

    /// Returns a message whose text may begin with one of `names`, which keep their case.
    pub(crate) fn about(names: &[String], badge: &str, tone: Tone, text: &str) -> Message {
        let first = text.split(' ').next();
        let is_name = names.iter().any(|name| name.split(' ').next() == first);
        let text = Cell::prose(sentence(text, is_name));
        Message {
            badge: Cell::badge(badge, tone),
            text,
            facts: Vec::new(),
            details: Vec::new(),
            links: Vec::new(),
            is_error: false,
        }
    }

    /// Returns the message of a diagnostic, with its facts, its hint and a link to its code.
    pub(crate) fn of(badge: &str, tone: Tone, why: &Diagnostic) -> Message {
        let mut message = Message::new(badge, tone, &why.message).facts(why).hint(why.hint.as_ref());
        message.links.push(Cell::code(why));
        message
    }

    pub(crate) fn facts(mut self, why: &Diagnostic) -> Message {
        self.facts.extend(why.facts.iter().map(|(label, value)| {
            let is_code = value.starts_with("CT-") && code_of(value).is_some();
            let href = if is_code { address("/explain", &[("code", value)]) } else { String::new() };
            (label_of(label).to_owned(), Cell::prose(value).link(href))
        }));
        self
    }

    /// Adds a next step.
    pub(crate) fn hint(self, hint: Option<impl AsRef<str>>) -> Message {
        self.detail(hint.map(|hint| sentence(hint.as_ref(), false)))
    }

    /// Adds a line as it is.
    pub(crate) fn detail(mut self, text: Option<impl ToString>) -> Message {
        self.details.extend(text.map(Cell::prose));
        self
    }
}

/// Formats the facts of a diagnostic on one line.
pub(crate) fn facts_of(why: &Diagnostic) -> String {
    Vec::from_iter(why.facts.iter().map(|(label, value)| format!("{}: {value}", label_of(label)))).join(" · ")
}

fn label_of(label: &str) -> &str {
    if label == "came" { "actual" } else { label }
}

/// Gives a text a capital, a full stop, and backticks around its commands.
fn sentence(text: &str, begins_with_name: bool) -> String {
    let parts = text.split('`').zip([false, true].into_iter().cycle());
    let parts = parts.map(|(part, is_code)| if is_code { part.to_owned() } else { with_commands(part) });
    let mut text = Vec::from_iter(parts).join("`");
    let first = text.split([' ', ',']).next().unwrap_or_default();
    if !begins_with_name && !first.is_empty() && first.bytes().all(|letter| letter.is_ascii_lowercase()) {
        text[..1].make_ascii_uppercase();
    }
    if text.ends_with(|last: char| !".?!`…".contains(last)) {
        text.push('.');
    }
    text
}

fn with_commands(text: &str) -> String {
    let mut words = text.split(' ').peekable();
    let mut marked = Vec::new();
    let mut is_command = false;
    while let Some(word) = words.next() {
        let open = if PROGRAMS.contains(&word) && !is_command { "`" } else { "" };
        is_command |= PROGRAMS.contains(&word);
        let bare = word.trim_end_matches(['.', ',', ';', ':']);
        let ends = is_command
            && (bare != word
                || words.peek().is_none_or(|next| next.is_empty() || AFTER_COMMAND.contains(next)));
        is_command &= !ends;
        marked.push(format!("{open}{bare}{}{}", if ends { "`" } else { "" }, &word[bare.len()..]));
    }
    marked.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_diagnostic_becomes_a_sentence() {
        for (text, expected) in [
            ("the root expires in 3 d", "The root expires in 3 d."),
            ("web-1 has no listener", "web-1 has no listener."),
            (
                "replace it: certus cluster root rotate, then --finish",
                "Replace it: `certus cluster root rotate`, then --finish.",
            ),
            ("certus approve lists who waits. Or not", "`certus approve` lists who waits. Or not."),
            ("start it: `certus worker start`", "Start it: `certus worker start`"),
            ("certus node list shows `id`", "`certus node list` shows `id`"),
            ("systemctl disable certus-manager. Or not", "`systemctl disable certus-manager`. Or not."),
            ("é", "é."),
        ] {
            assert_eq!(sentence(text, false), expected);
        }
        assert_eq!(Message::about(&["web".into()], "", Tone::Bad, "web has none").text.text, "web has none.");
    }
}
