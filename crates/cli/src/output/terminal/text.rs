//! Makes texts of several lines printable: the line breaks of the layout stay, those inside values are escaped.

use certus_pki::escape;
use serde_json::Value;

/// Escapes every line. Tabs stay where they indent a line.
pub(super) fn lines(text: &str) -> String {
    let line = |line: &str| {
        let rest = line.trim_start_matches('\t');
        format!("{}{}", &line[..line.len() - rest.len()], escape::line(rest))
    };
    text.split('\n').map(line).collect::<Vec<_>>().join("\n")
}

/// Escapes the line breaks of a report's text that are part of a value. `json` is the same report as data, which
/// distinguishes the values from the layout. The arguments of the command are values too.
pub(super) fn with_values_on_one_line(text: &str, json: &str) -> String {
    let data = json.contains("\\n").then(|| serde_json::from_str(json).ok()).flatten().unwrap_or(Value::Null);
    let arguments: Vec<String> =
        std::env::args_os().map(|word| word.to_string_lossy().into_owned()).collect();
    // The value of `--option=VALUE` is printed without the option.
    let mut values: Vec<&str> = arguments.iter().flat_map(|word| word.splitn(2, '=')).collect();
    strings(&data, &mut values);
    // Skip values of white space alone: they cannot forge a line, and would match the layout's own line breaks.
    values.retain(|value| value.contains('\n') && !value.trim().is_empty());
    let breaks: Vec<(&str, &str)> =
        values.iter().flat_map(|value| value.match_indices('\n').map(|(at, _)| value.split_at(at))).collect();
    let mut out = String::with_capacity(text.len());
    for (at, c) in text.char_indices() {
        let is_part = |(before, after): &(&str, &str)| {
            text[..at].ends_with(before.trim_start()) && text[at..].starts_with(after.trim_end())
        };
        if c == '\n' && breaks.iter().any(is_part) { out.push_str("\\n") } else { out.push(c) }
    }
    out
}

fn strings<'a>(data: &'a Value, found: &mut Vec<&'a str>) {
    match data {
        Value::String(text) => found.push(text),
        Value::Array(list) => list.iter().for_each(|item| strings(item, found)),
        Value::Object(map) => map.values().for_each(|item| strings(item, found)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_layout_breaks_lines() {
        let shown = |text: &str, value: &str| {
            lines(&with_values_on_one_line(text, &serde_json::json!({ "a": [value] }).to_string()))
        };
        assert_eq!(shown("file a\nb\u{7}\n\tnext\tx", "a\nb\u{7}"), "file a\\nb\\u{7}\n\tnext\\tx");
        assert_eq!(shown("file \nb\nnext", "\nb"), "file \\nb\nnext");
        assert_eq!(shown("file a\nb\nnext", " a\nb "), "file a\\nb\nnext");
        assert_eq!(shown("a\nb", "\n"), "a\nb");
    }
}
