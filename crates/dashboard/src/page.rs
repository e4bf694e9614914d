//! A page as data: its blocks, tables, cells and forms. `templates/page.html` renders it, and escapes every value.

use askama::Template;
use certus_client::view::flows::label;
use certus_client::view::format::at;
use certus_pki::{Diagnostic, SpiffeId, UnixTime, escape};

use crate::address::address;
use crate::map::Drawing;

/// The navigation.
pub(crate) const SECTIONS: [(&str, &str); 10] = [
    ("/", "Overview"),
    ("/map", "Map"),
    ("/explain", "Explain"),
    ("/nodes", "Nodes"),
    ("/certs", "Certificates"),
    ("/tokens", "Tokens"),
    ("/accounts", "Accounts"),
    ("/waiting", "Waiting"),
    ("/audit", "Audit"),
    ("/managers", "Managers"),
];

/// The content of a page.
#[derive(Default)]
pub(crate) struct Page {
    pub(crate) title: String,
    /// The command that gives the same.
    pub(crate) command: String,
    pub(crate) blocks: Vec<Block>,
}

/// A page with its frame.
#[derive(Template)]
#[template(path = "page.html")]
pub(crate) struct Document<'a> {
    pub(crate) page: &'a Page,
    pub(crate) path: &'a str,
    pub(crate) operator: &'a SpiffeId,
    pub(crate) mode: &'a str,
    /// True if the script fetches the page again.
    pub(crate) is_live: bool,
    /// Changes with the assets.
    pub(crate) version: &'a str,
}

impl Document<'_> {
    /// Renders the page. Control and bidirectional characters become escapes, wherever they are.
    pub(crate) fn html(&self) -> askama::Result<String> {
        Ok(self.render()?.split('\n').map(escape::line).collect::<Vec<_>>().join("\n"))
    }

    fn is_current(&self, section: &str) -> bool {
        self.path == section || self.path.strip_prefix(section).is_some_and(|rest| rest.starts_with('/'))
    }
}

pub(crate) enum Block {
    Tiles(Vec<Tile>),
    /// A heading, and messages with their next steps.
    Messages(&'static str, Vec<Message>),
    Timeline(Timeline),
    Map(Drawing),
    Table(Table),
    /// A heading, and labelled values.
    Facts(&'static str, Vec<(&'static str, Cell)>),
    Form(Form),
    /// A heading, and lines of the manual.
    Text(String, Vec<Cell>),
}

pub(crate) struct Tile {
    pub(crate) label: &'static str,
    pub(crate) value: Cell,
    pub(crate) detail: String,
}

pub(crate) struct Message {
    /// A word, in the colour of the message.
    pub(crate) badge: Cell,
    pub(crate) text: Cell,
    pub(crate) details: Vec<Cell>,
    pub(crate) links: Vec<Cell>,
}

impl Message {
    pub(crate) fn new(badge: &str, tone: Tone, text: &str) -> Message {
        let mut letters = text.chars();
        // A sentence may begin with an id, which keeps its case.
        let is_word = [
            "the ", "no ", "a ", "this ", "two ", "it ", "manager ", "nodes ", "waiting ", "at ", "due ",
            "in ",
        ];
        let text = match letters.next().filter(|_| is_word.iter().any(|word| text.starts_with(word))) {
            Some(first) => format!("{}{}", first.to_ascii_uppercase(), letters.as_str()),
            None => text.to_owned(),
        };
        Message {
            badge: Cell::badge(badge, tone),
            text: Cell::prose(text),
            details: Vec::new(),
            links: Vec::new(),
        }
    }

    pub(crate) fn detail(mut self, text: Option<impl ToString>) -> Message {
        self.details.extend(text.map(Cell::prose));
        self
    }

    /// Returns the message of a diagnostic, with its facts, its hint and a link to its code.
    pub(crate) fn of(badge: &str, tone: Tone, why: &Diagnostic) -> Message {
        let mut message =
            Message::new(badge, tone, &why.message).detail(facts_of(why)).detail(why.hint.as_ref());
        message.links.push(Cell::code(why));
        message
    }
}

/// Formats the facts of a diagnostic on one line.
pub(crate) fn facts_of(why: &Diagnostic) -> Option<String> {
    let label = |label: &'_ str| if label == "came" { "actual".to_owned() } else { label.to_owned() };
    let facts: Vec<String> =
        why.facts.iter().map(|(name, value)| format!("{}: {value}", label(name))).collect();
    (!facts.is_empty()).then(|| facts.join(" · "))
}

pub(crate) struct Timeline {
    pub(crate) periods: Vec<&'static str>,
    pub(crate) lanes: Vec<Lane>,
}

pub(crate) struct Lane {
    pub(crate) kind: Cell,
    /// For each period: the number, and the size of its mark from 0 to 4.
    pub(crate) marks: Vec<(Cell, u32)>,
    pub(crate) first: String,
    pub(crate) first_at: Cell,
}

#[derive(Default)]
pub(crate) struct Table {
    pub(crate) title: &'static str,
    /// A column without a heading has buttons, and is in no file.
    pub(crate) headings: Vec<&'static str>,
    pub(crate) rows: Vec<Vec<Cell>>,
    /// The sentence for a table without rows.
    pub(crate) if_empty: &'static str,
    pub(crate) note: String,
    pub(crate) links: Vec<(&'static str, String)>,
    /// True if more rows follow.
    pub(crate) is_cut: bool,
    /// True for the table that `?format=` gives.
    pub(crate) is_exported: bool,
}

impl Table {
    pub(crate) fn new(title: &'static str, headings: &[&'static str], if_empty: &'static str) -> Table {
        Table { title, headings: headings.to_vec(), if_empty, ..Table::default() }
    }

    fn is_number(&self, column: &usize) -> bool {
        self.rows.first().and_then(|row| row.get(*column)).is_some_and(|cell| cell.style == Style::Number)
    }
}

/// The meaning of a colour. A word always says the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Tone {
    #[default]
    Plain,
    Quiet,
    Good,
    Warning,
    Bad,
}

impl Tone {
    pub(crate) const fn class(self) -> &'static str {
        match self {
            Tone::Plain => "plain",
            Tone::Quiet => "quiet",
            Tone::Good => "good",
            Tone::Warning => "warning",
            Tone::Bad => "bad",
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Style {
    /// Never broken across lines.
    #[default]
    Word,
    Number,
    Mono,
    Badge,
    /// A sentence, with code between backticks.
    Prose,
    Time,
}

/// A value on a page.
#[derive(Clone, Default)]
pub(crate) struct Cell {
    pub(crate) text: String,
    pub(crate) style: Style,
    pub(crate) tone: Tone,
    pub(crate) href: String,
    /// The value in files, if it differs from the text: a whole identity, or a time.
    pub(crate) data: Option<String>,
    /// A second line.
    pub(crate) below: String,
    pub(crate) buttons: Vec<Form>,
}

impl Cell {
    pub(crate) fn new(text: impl ToString) -> Cell {
        Cell { text: text.to_string(), ..Cell::default() }
    }

    pub(crate) fn prose(text: impl ToString) -> Cell {
        Cell { style: Style::Prose, ..Cell::new(text) }
    }

    pub(crate) fn mono(text: impl ToString) -> Cell {
        Cell { style: Style::Mono, ..Cell::new(text) }
    }

    pub(crate) fn number(text: impl ToString) -> Cell {
        let text = text.to_string();
        let tone = if text == "0" { Tone::Quiet } else { Tone::Plain };
        Cell { style: Style::Number, tone, data: Some(text.replace(',', "")), ..Cell::new(text) }
    }

    pub(crate) fn badge(text: impl ToString, tone: Tone) -> Cell {
        Cell { style: Style::Badge, tone, ..Cell::new(text) }
    }

    /// Returns a time of the protocol; an empty cell for zero.
    pub(crate) fn time(secs: i64, now: UnixTime) -> Cell {
        match secs {
            0 => Cell::default(),
            _ => Cell {
                style: Style::Time,
                data: Some(at(secs).to_string()),
                ..Cell::new(at(secs).relative_to(now))
            },
        }
    }

    /// Returns the short name of an identity, with a link if it is a node of `cluster`.
    pub(crate) fn node(name: &str, cluster: &str) -> Cell {
        let node = name.parse::<SpiffeId>().ok().filter(|node| node.cluster.as_str() == cluster);
        let cell = match node {
            Some(node) => Cell::new(&node.id).link(format!("/nodes/{}/{}", node.role, node.id)),
            None if name.is_empty() => Cell::default(),
            None => Cell::prose(label(name, cluster)),
        };
        Cell { data: Some(name.to_owned()), ..cell }
    }

    /// Returns the code of a diagnostic, with a link to its page of the manual.
    pub(crate) fn code(why: &Diagnostic) -> Cell {
        Cell::mono(why.code).link(address("/explain", &[("code", &why.code.to_string())]))
    }

    pub(crate) fn buttons(buttons: Vec<Form>) -> Cell {
        Cell { buttons, ..Cell::default() }
    }

    pub(crate) fn link(self, href: impl Into<String>) -> Cell {
        Cell { href: href.into(), ..self }
    }

    pub(crate) fn tone(self, tone: Tone) -> Cell {
        Cell { tone, ..self }
    }

    pub(crate) fn below(self, below: impl Into<String>) -> Cell {
        Cell { below: below.into(), ..self }
    }

    pub(crate) fn value(&self) -> &str {
        self.data.as_deref().unwrap_or(&self.text)
    }

    pub(crate) const fn class(&self) -> &'static str {
        match self.style {
            Style::Word | Style::Time => "word",
            Style::Number => "number",
            Style::Mono => "mono",
            Style::Badge => "badge",
            Style::Prose => "prose",
        }
    }

    /// Returns the parts of the text, each with true if it is code.
    pub(crate) fn parts(&self) -> Vec<(bool, &str)> {
        match self.style == Style::Prose && self.text.matches('`').count().is_multiple_of(2) {
            true => [false, true].into_iter().cycle().zip(self.text.split('`')).collect(),
            false => vec![(false, &self.text)],
        }
    }
}

#[derive(Clone, Default)]
pub(crate) struct Form {
    /// The heading of a form that is a block of its own.
    pub(crate) title: &'static str,
    pub(crate) action: String,
    pub(crate) is_post: bool,
    pub(crate) hidden: Vec<(&'static str, String)>,
    pub(crate) fields: Vec<Field>,
    pub(crate) button: &'static str,
    /// The object of the button, for screen readers.
    pub(crate) object: String,
    pub(crate) tone: Tone,
    /// The address of a link beside the button.
    pub(crate) cancel: &'static str,
}

impl Form {
    /// Returns a button that asks for the dry run of an action.
    pub(crate) fn post(action: &str, button: &'static str, name: &str) -> Form {
        let hidden = (!name.is_empty()).then(|| ("name", name.to_owned())).into_iter().collect();
        Form {
            action: action.to_owned(),
            is_post: true,
            hidden,
            button,
            object: name.to_owned(),
            ..Form::default()
        }
    }
}

#[derive(Clone, Default)]
pub(crate) struct Field {
    pub(crate) name: &'static str,
    pub(crate) label: &'static str,
    pub(crate) value: String,
    pub(crate) example: &'static str,
    /// The values and labels of a choice; empty for a text.
    pub(crate) choices: Vec<(&'static str, &'static str)>,
    pub(crate) is_required: bool,
}

impl Field {
    pub(crate) fn text(name: &'static str, label: &'static str, example: &'static str) -> Field {
        Field { name, label, example, ..Field::default() }
    }

    /// Returns a choice among `values`, whose default is called `default`.
    pub(crate) fn choice(
        name: &'static str,
        label: &'static str,
        default: &'static str,
        values: &[&'static str],
    ) -> Field {
        let choices =
            [("", default)].into_iter().chain(values.iter().map(|value| (*value, *value))).collect();
        Field { name, label, choices, ..Field::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_of_others_stays_text() {
        let hostile = "`<img src=x>` \"onfocus=a \u{202e}\u{1b}";
        let cell = Cell::prose(hostile).link(address("/map", &[("node", hostile)])).below(hostile);
        let form = Form {
            fields: vec![Field { value: hostile.into(), ..Field::default() }],
            ..Form::post("/a", "A", hostile)
        };
        let table = Table { rows: vec![vec![cell, Cell::buttons(vec![form.clone()])]], ..Table::default() };
        let page = Page {
            title: hostile.into(),
            command: hostile.into(),
            blocks: vec![Block::Table(table), Block::Form(form)],
        };
        let operator = &"spiffe://prod/client/ann".parse().unwrap();
        let html = Document { page: &page, path: hostile, operator, mode: "", is_live: true, version: "" }
            .html()
            .unwrap();
        assert!(
            !html.contains("<img src=x")
                && !html.contains("\"onfocus")
                && !html.contains(['\u{202e}', '\u{1b}']),
            "{html}"
        );
        assert!(html.contains(r"\u{202e}"));
    }

    #[test]
    fn no_template_turns_escaping_off() {
        for file in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/templates")).unwrap() {
            let path = file.unwrap().path();
            let text = std::fs::read_to_string(&path).unwrap();
            assert!(
                path.extension().unwrap() == "html" && !text.contains("safe") && !text.contains("escape"),
                "{path:?}"
            );
        }
    }
}
