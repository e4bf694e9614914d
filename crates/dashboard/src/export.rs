//! The table of a page as CSV (RFC 4180) or JSON, with whole identities and times.

use certus_pki::escape;

use crate::page::{Cell, Style, Table};

pub(crate) fn csv(table: &Table) -> String {
    let line =
        |values: Vec<String>| values.iter().map(|value| field(value)).collect::<Vec<_>>().join(",") + "\r\n";
    let headings =
        table.headings.iter().filter(|heading| !heading.is_empty()).map(|heading| (*heading).to_owned());
    let rows = table.rows.iter().map(|row| line(values(table, row).map(|(_, value)| value).collect()));
    std::iter::once(line(headings.collect())).chain(rows).collect()
}

pub(crate) fn json(table: &Table) -> String {
    let key = |heading: &str| heading.to_lowercase().replace(' ', "_");
    let row = |row: &Vec<Cell>| -> serde_json::Map<String, serde_json::Value> {
        let is_number = |heading| {
            table.headings.iter().zip(row).any(|(one, cell)| *one == heading && cell.style == Style::Number)
        };
        let typed = |heading, value: String| {
            value.parse::<u64>().ok().filter(|_| is_number(heading)).map_or_else(|| value.into(), Into::into)
        };
        values(table, row).map(|(heading, value)| (key(heading), typed(heading, value))).collect()
    };
    let rows: Vec<_> = table.rows.iter().map(row).collect();
    escape::json(&serde_json::json!({ "rows": rows, "more": table.is_cut }).to_string()).into_owned() + "\n"
}

fn values<'a>(table: &'a Table, row: &'a [Cell]) -> impl Iterator<Item = (&'static str, String)> + 'a {
    let value = |cell: &Cell| match cell.below.as_str() {
        below if !below.is_empty() && cell.style != Style::Word => format!("{}: {below}", cell.value()),
        _ => cell.value().to_owned(),
    };
    let cells = table.headings.iter().zip(row).filter(|(heading, _)| !heading.is_empty());
    cells.map(move |(heading, cell)| (*heading, value(cell)))
}

/// Quotes a field. An apostrophe keeps spreadsheets from taking it for a formula, also where they split at semicolons.
fn field(value: &str) -> String {
    let mut text = String::new();
    let mut is_start = true;
    for c in escape::line(value).chars() {
        if is_start && "=+-@＝＋－＠".contains(c) {
            text.push('\'');
        }
        is_start = c == ';' || (is_start && (c.is_whitespace() || c == '"'));
        text.push(c);
    }
    format!("\"{}\"", text.replace('"', "\"\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_field_is_a_formula_or_ends_its_row() {
        let fields = ["=1+1", " @a", "\t-2", "a;=b", "a\"\r\n=b", "web-1"].map(field);
        assert_eq!(
            fields,
            [r#""'=1+1""#, r#"" '@a""#, r#""\t-2""#, r#""a;'=b""#, r#""a""\r\n=b""#, r#""web-1""#]
        );
    }
}
