//! A value on a page, and the forms and buttons beside it.

use certus_client::view::flows::label;
use certus_client::view::format::at;
use certus_pki::{Diagnostic, SpiffeId, UnixTime};

use crate::address::address;

/// A longer name may be broken across lines.
const WORD_CHARS_MAX: usize = 40;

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
    /// Code with a button that copies it.
    Copied,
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
    /// The heading of that line's own column in files; empty if files omit it.
    pub(crate) below_heading: &'static str,
    pub(crate) buttons: Vec<Form>,
}

impl Cell {
    pub(crate) fn new(text: impl ToString) -> Cell {
        Cell { text: text.to_string(), ..Cell::default() }
    }

    pub(crate) fn prose(text: impl ToString) -> Cell {
        Cell { style: Style::Prose, ..Cell::new(text) }
    }

    /// Returns a name, which is broken across lines only if it is very long.
    pub(crate) fn name(text: impl ToString) -> Cell {
        let text = text.to_string();
        if text.len() > WORD_CHARS_MAX { Cell::prose(text) } else { Cell::new(text) }
    }

    pub(crate) fn mono(text: impl ToString) -> Cell {
        Cell { style: Style::Mono, ..Cell::new(text) }
    }

    pub(crate) fn copied(text: impl ToString) -> Cell {
        Cell { style: Style::Copied, ..Cell::new(text) }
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

    /// Returns the short name of an identity, with a link if it is a node or a workload of `cluster`.
    pub(crate) fn node(name: &str, cluster: &str) -> Cell {
        let node = name.parse::<SpiffeId>().ok().filter(|node| node.cluster.as_str() == cluster);
        let cell = match node {
            Some(node) => Cell::new(&node.id).link(format!("/nodes/{}/{}", node.role, node.id)),
            None if name.is_empty() => Cell::default(),
            None => {
                let workload = name.strip_prefix(&format!("spiffe://{cluster}/workload/"));
                let workload = workload.and_then(|name| name.parse::<certus_pki::NodeId>().ok());
                Cell::name(label(name, cluster))
                    .link(workload.map(|name| format!("/workloads/{name}")).unwrap_or_default())
            }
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

    /// Adds a second line, which files have as the column `heading`.
    pub(crate) fn with_column(self, heading: &'static str, below: impl Into<String>) -> Cell {
        Cell { below_heading: heading, ..self.below(below) }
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
            Style::Prose | Style::Copied => "prose",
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
    /// True if the error on the page is about this field.
    pub(crate) is_wrong: bool,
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
