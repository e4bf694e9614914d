//! The entry of an error code in `docs/troubleshooting.md`, as plain text.

use certus_pki::ErrorCode;

/// The entry of one code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The heading, without the code.
    pub title: String,
    /// The text. Each link is followed by the page that it leads to.
    pub text: String,
}

/// Reads `CT-1108`, `ct1108` or `1108`.
pub fn code_of(text: &str) -> Option<ErrorCode> {
    let text = text.trim().trim_end_matches(':').to_ascii_uppercase();
    let digits = text.strip_prefix("CT").map_or(&*text, |rest| rest.trim_start_matches('-'));
    let is_code = digits.len() == 4 && digits.bytes().all(|digit| digit.is_ascii_digit());
    digits.parse().ok().filter(|_| is_code).map(ErrorCode::from_number)
}

/// Returns the entry of `code` in the page `manual`.
pub fn entry(manual: &str, code: ErrorCode) -> Option<Entry> {
    let (_, rest) = manual.split_once(&format!("\n### {code} "))?;
    let mut lines = rest.lines();
    let title = lines.next()?.to_owned();
    let text: Vec<&str> = lines.take_while(|line| !line.starts_with("##")).collect();
    Some(Entry { title, text: without_links(text.join("\n").trim()) })
}

fn without_links(mut text: &str) -> String {
    let mut plain = String::new();
    while let Some((before, rest)) = text.split_once("](")
        && let Some((before, label)) = before.rsplit_once('[')
        && let Some((target, after)) = rest.split_once(')')
    {
        let place = match target.strip_prefix("../") {
            _ if target.starts_with('#') => String::new(),
            _ if target.contains("://") => format!(" ({target})"),
            Some(above) => format!(" ({above})"),
            None => format!(" (docs/{target})"),
        };
        plain.extend([before, label, &place]);
        text = after;
    }
    plain + text
}
