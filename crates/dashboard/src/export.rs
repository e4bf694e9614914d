//! The table of a page as CSV (RFC 4180) or JSON, with whole identities and times.

use certus_client::view::csv::line;
use certus_pki::escape;

use crate::page::{Cell, Style, Table};

/// A column of a file: its heading, the place of its cell in a row, and true for the cell's second line.
type Column = (&'static str, usize, bool);

pub(crate) fn csv(table: &Table) -> String {
    let columns = columns(table);
    let rows = table.rows.iter().map(|row| line(columns.iter().map(|column| value(row, column))));
    std::iter::once(line(columns.iter().map(|(heading, ..)| heading))).chain(rows).collect()
}

pub(crate) fn json(table: &Table) -> String {
    let columns = columns(table);
    let row = |row: &Vec<Cell>| -> serde_json::Map<String, serde_json::Value> {
        let entry = |column @ &(heading, place, _): &Column| {
            let text = value(row, column);
            let number = text.parse::<u64>().ok().filter(|_| row[place].style == Style::Number);
            (heading.to_lowercase().replace(' ', "_"), number.map_or_else(|| text.into(), Into::into))
        };
        columns.iter().map(entry).collect()
    };
    let rows: Vec<_> = table.rows.iter().map(row).collect();
    escape::json(&serde_json::json!({ "rows": rows, "more": table.is_cut }).to_string()).into_owned() + "\n"
}

/// Returns the columns of the table, and after them those of its second lines.
fn columns(table: &Table) -> Vec<Column> {
    let own = table.headings.iter().enumerate().map(|(place, heading)| (*heading, place, false));
    let first = table.rows.first().into_iter().flatten().enumerate();
    let second = first.map(|(place, cell)| (cell.below_heading, place, true));
    own.chain(second).filter(|(heading, ..)| !heading.is_empty()).collect()
}

fn value<'a>(row: &'a [Cell], &(_, place, is_second): &Column) -> &'a str {
    if is_second { &row[place].below } else { row[place].value() }
}
