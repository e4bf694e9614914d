//! A page as data: its blocks, tables, cells and forms. `templates/page.html` renders it, and escapes every value.

mod cell;
mod message;

use askama::Template;
use certus_pki::{SpiffeId, escape};

use crate::map::Drawing;
pub(crate) use cell::{Cell, Field, Form, Style, Tone};
pub(crate) use message::{Message, facts_of};

/// The navigation.
pub(crate) const SECTIONS: [(&str, &str); 14] = [
    ("/", "Overview"),
    ("/map", "Map"),
    ("/explain", "Explain"),
    ("/access", "Access"),
    ("/access-log", "Access log"),
    ("/nodes", "Nodes"),
    ("/certs", "Certificates"),
    ("/workloads", "Workloads"),
    ("/tokens", "Tokens"),
    ("/rules", "Join rules"),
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

/// A response that can be sent twice.
#[derive(Clone)]
pub(crate) struct Reply {
    pub(crate) status: axum::http::StatusCode,
    pub(crate) headers: axum::http::HeaderMap,
    pub(crate) body: String,
}

/// A page with its frame.
#[derive(Template)]
#[template(path = "page.html")]
pub(crate) struct Document<'a> {
    pub(crate) page: &'a Page,
    pub(crate) path: &'a str,
    pub(crate) operator: &'a SpiffeId,
    pub(crate) mode: &'a str,
    /// The beginning of the operator's commands, such as `certus`.
    pub(crate) program: &'a str,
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

    /// Returns a command of a hint as the operator must type it; `None` for other code.
    fn as_command(&self, code: &str) -> Option<String> {
        let own = code.strip_prefix(self.program).filter(|words| words.starts_with(' '));
        Some(format!(
            "{}{}",
            self.program,
            own.or_else(|| code.strip_prefix("certus").filter(|words| words.starts_with(' ')))?
        ))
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

    fn heading(&self, column: &usize) -> &'static str {
        self.headings.get(*column).copied().unwrap_or_default()
    }

    fn is_number(&self, column: &usize) -> bool {
        self.rows.first().and_then(|row| row.get(*column)).is_some_and(|cell| cell.style == Style::Number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::address::address;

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
        let html = Document {
            page: &page,
            path: hostile,
            operator,
            mode: "",
            program: "certus",
            is_live: true,
            version: "",
        }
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
