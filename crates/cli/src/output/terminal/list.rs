//! Long lists, printed page by page: as rows under headings, or as one JSON document.
//!
//! Holds one page in memory.

use serde::Serialize;

use super::{Terminal, cells, text};

/// The first pages can be short, and their rows narrower than the next ones. This many rows set the widths.
const FIRST_ROWS: usize = 200;

/// A list that is being printed.
pub struct Listing {
    terminal: Terminal,
    /// The name of the list in the JSON document.
    name: &'static str,
    headings: &'static [&'static str],
    widths: Vec<usize>,
    /// Rows that are not printed yet: the first ones set the widths of the columns.
    pending: Vec<Vec<String>>,
    shown: u64,
    /// True if the reader has closed the output (`| head`), or writing failed.
    closed: bool,
}

impl Listing {
    /// Creates a list. Nothing is printed until the first page.
    pub fn new(terminal: Terminal, name: &'static str, headings: &'static [&'static str]) -> Listing {
        Listing { terminal, name, headings, widths: Vec::new(), pending: Vec::new(), shown: 0, closed: false }
    }

    /// Prints a page. Returns false if no reader is left.
    pub fn page<T, D: Serialize>(
        &mut self,
        items: &[T],
        data: impl Fn(&T) -> D,
        row: impl Fn(&T) -> Vec<String>,
    ) -> bool {
        if self.terminal.json {
            for item in items {
                let before = if self.shown == 0 { format!("{{\n  \"{}\": [", self.name) } else { ",".into() };
                self.write(&format!("{before}\n{}", indented(&data(item), 4)));
                self.shown += 1;
            }
        } else {
            self.pending.extend(items.iter().map(row));
            self.shown += items.len() as u64;
            if self.pending.len() >= FIRST_ROWS {
                self.flush();
            }
        }
        !self.closed
    }

    /// Returns the number of printed rows.
    pub fn shown(&self) -> u64 {
        self.shown
    }

    /// Ends the list with the other fields of the JSON document, or with a last line of text.
    pub fn end<D: Serialize>(mut self, rest: &D, last: impl FnOnce() -> String) {
        if !self.terminal.json {
            self.flush();
            self.write(&format!("{}\n", last()));
            return;
        }
        let begun = if self.shown == 0 { format!("{{\n  \"{}\": []", self.name) } else { "\n  ]".to_owned() };
        let rest = indented(rest, 0);
        // Without the opening brace: the document's own is open.
        let rest = rest.strip_prefix('{').map(|rest| rest.trim_start_matches('\n'));
        match rest {
            Some("}") | None => self.write(&format!("{begun}\n}}\n")),
            Some(rest) => self.write(&format!("{begun},\n{rest}\n")),
        }
    }

    /// Prints the held rows, with the headings before the first ones.
    fn flush(&mut self) {
        let pending = std::mem::take(&mut self.pending);
        if !pending.is_empty() || self.widths.is_empty() {
            let text = self.rows(pending);
            self.write(&text);
        }
    }

    /// Formats a page. Columns never become narrower, so that pages are aligned.
    fn rows(&mut self, rows: Vec<Vec<String>>) -> String {
        let first = self.widths.is_empty();
        self.widths.resize(self.headings.len(), 0);
        let heads = first.then(|| self.headings.iter().map(ToString::to_string).collect::<Vec<_>>());
        let all: Vec<Vec<String>> = heads.into_iter().chain(rows.iter().map(|row| cells(row))).collect();
        for row in &all {
            for (width, cell) in self.widths.iter_mut().zip(row) {
                *width = (*width).max(cell.chars().count());
            }
        }
        let line = |row: &Vec<String>| {
            let cells = row.iter().zip(&self.widths).map(|(cell, width)| format!("{cell:<width$}"));
            format!("{}\n", cells.collect::<Vec<_>>().join("  ").trim_end())
        };
        all.iter().map(line).collect()
    }

    fn write(&mut self, text: &str) {
        let terminal = self.terminal;
        self.closed |= !if terminal.json {
            terminal.write_json(text)
        } else {
            terminal.write_result(&text::lines(text))
        };
    }
}

/// Formats a value as indented JSON.
fn indented<D: Serialize>(value: &D, by: usize) -> String {
    let text = serde_json::to_string_pretty(value).unwrap_or_else(|error| format!("\"not JSON: {error}\""));
    let lines = text.lines().map(|line| format!("{:by$}{line}", ""));
    lines.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::super::table;
    use super::*;

    #[test]
    fn pages_are_aligned() {
        let terminal = Terminal::new(false);
        let mut list = Listing::new(terminal, "nodes", &["NODE", "ROLE"]);
        let rows = |rows: &[[&str; 2]]| rows.iter().map(|row| row.map(ToOwned::to_owned).to_vec()).collect();
        let first = list.rows(rows(&[["long-name", "worker"], ["b", "x"]]));
        assert_eq!(first, "NODE       ROLE\nlong-name  worker\nb          x\n");
        assert_eq!(first.trim_end(), table(&["NODE", "ROLE"], rows(&[["long-name", "worker"], ["b", "x"]])));
        assert_eq!(list.rows(rows(&[["c", "y"]])), "c          y\n");
    }
}
