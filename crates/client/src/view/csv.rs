//! Tables as CSV (RFC 4180).

use certus_pki::escape;

/// Returns one row, with its line break.
pub fn line(values: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    Vec::from_iter(values.into_iter().map(|value| field(value.as_ref()))).join(",") + "\r\n"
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
