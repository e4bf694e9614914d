//! Reads and writes manifests so that each scalar has the type that kubectl gives it.
//!
//! kubectl follows neither YAML 1.1 nor 1.2: `yes` is true and `oN` is text, `0644` is octal and `65e1234` is text.

use certus_pki::{Diagnostic, error_code};
use serde::{Serialize, Serializer};
use serde_json::{Number, Value};
use serde_saphyr::granit_parser::{Event, Parser, ScalarStyle};
use serde_saphyr::{DoubleQuoted, DuplicateKeyPolicy, LitStr};

/// The documents of a YAML stream, or concatenated JSON objects.
pub(super) struct Stream<'a> {
    pub(super) documents: Vec<Value>,
    whole: &'a str,
    /// The text of each YAML document; empty for JSON.
    texts: Vec<String>,
}

impl<'a> Stream<'a> {
    pub(super) fn read(text: &'a str) -> Result<Stream<'a>, Diagnostic> {
        let whole = text.trim_start_matches('\u{feff}');
        if whole.trim_start().starts_with('{')
            && let Ok(documents) = serde_json::Deserializer::from_str(whole).into_iter().collect()
        {
            return Ok(Stream { documents, whole, texts: Vec::new() });
        }
        let texts = documents(whole);
        let documents =
            texts.iter().zip(1..).map(|(text, number)| parse(text, number)).collect::<Result<_, _>>()?;
        Ok(Stream { documents, whole, texts })
    }

    /// Returns the stream with these documents, which may be more than it had. YAML without a change is as it came.
    pub(super) fn write(&self, documents: &[Value]) -> Result<String, Diagnostic> {
        if documents == self.documents {
            return Ok(self.whole.to_owned());
        }
        let mut output = String::new();
        for (at, after) in documents.iter().enumerate() {
            match self.texts.get(at) {
                Some(text) if self.documents[at] == *after => output += text,
                _ => {
                    if !output.is_empty() && !output.ends_with('\n') {
                        output.push('\n');
                    }
                    output += if at > 0 || self.whole.starts_with("---") { "---\n" } else { "" };
                    output += &serde_saphyr::to_string(&Typed(after))
                        .map_err(|error| Diagnostic::new(error_code::CONFIGURATION, error.to_string()))?;
                }
            }
        }
        Ok(output)
    }
}

/// Splits a stream before each `---` at the start of a line, as kubectl does.
fn documents(text: &str) -> Vec<String> {
    let mut all = vec![String::new()];
    for line in text.split_inclusive('\n') {
        if line
            .strip_prefix("---")
            .is_some_and(|rest| rest.is_empty() || rest.starts_with(char::is_whitespace))
        {
            all.push(String::new());
        }
        all.last_mut().into_iter().for_each(|last| last.push_str(line));
    }
    all.retain(|text| !text.is_empty());
    all
}

fn parse(text: &str, number: usize) -> Result<Value, Diagnostic> {
    let invalid = |error: &dyn std::fmt::Display| {
        Diagnostic::new(error_code::CONFIGURATION, format!("document {number} is not valid YAML"))
            .fact("because", error)
    };
    // The parser has other rules for plain scalars, so it gets them in the form of JSON.
    let mut explicit = String::new();
    let mut done = 0;
    for event in Parser::new_from_str(text) {
        if let (Event::Scalar { value: word, style: ScalarStyle::Plain { .. }, tag: None, .. }, span) =
            event.map_err(|error| invalid(&error))?
            && let Some(range) = span.byte_range().filter(|range| text.get(range.clone()) == Some(&word))
            && !matches!(&*word, "" | "<<")
        {
            explicit += &text[done..range.start];
            explicit += &resolve(&word).to_string();
            done = range.end;
        }
    }
    explicit += &text[done..];
    let options = serde_saphyr::options! { legacy_octal_numbers: true, duplicate_keys: DuplicateKeyPolicy::LastWins, with_snippet: false };
    let values = serde_saphyr::from_str_multiple_with_options::<Value, Vec<Value>>(&explicit, options);
    Ok(values.map_err(|error| invalid(&error))?.into_iter().next().unwrap_or_default())
}

/// Returns the value of a plain scalar.
fn resolve(word: &str) -> Value {
    match word {
        "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" | "true" | "True" | "TRUE" => true.into(),
        "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" | "false" | "False" | "FALSE" => false.into(),
        "~" | "null" | "Null" | "NULL" => Value::Null,
        _ => number(word).map_or_else(|| word.into(), Value::Number),
    }
}

fn number(word: &str) -> Option<Number> {
    let is_digit = |c: char| c.is_ascii_digit();
    // After a leading point, an underscore counts only between digits.
    let is_grouped = |(at, _)| word[..at].ends_with(is_digit) && word[at + 1..].starts_with(is_digit);
    if word.starts_with('_') || word.starts_with('.') && !word.match_indices('_').all(is_grouped) {
        return None;
    }
    let text = word.replace('_', "").to_ascii_lowercase();
    let (sign, digits) = text.split_at(usize::from(text.starts_with(['+', '-'])));
    let (radix, digits) = [(16, "0x"), (2, "0b"), (8, "0o"), (8, "0")]
        .into_iter()
        .find_map(|(radix, prefix)| {
            Some((radix, digits.strip_prefix(prefix).filter(|rest| !rest.is_empty())?))
        })
        .unwrap_or((10, digits));
    let integer = i128::from_str_radix(&format!("{sign}{digits}"), radix)
        .ok()
        .filter(|_| !digits.starts_with(['+', '-']));
    integer.and_then(Number::from_i128).or_else(|| Number::from_f64(text.parse().ok()?))
}

/// A value whose texts no YAML parser reads as something else.
struct Typed<'a>(&'a Value);
/// A key, or a text of one line.
struct Text<'a>(&'a str);

impl Serialize for Typed<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let is_script = |text: &str| {
            text.starts_with(|c: char| c.is_ascii_graphic())
                && text.trim_end().contains('\n')
                && text.len() <= text.trim_end().len() + 1
                && text.chars().all(|c| c.is_ascii_graphic() || matches!(c, ' ' | '\n'))
        };
        match self.0 {
            Value::String(text) if is_script(text) => LitStr(text).serialize(serializer),
            Value::String(text) => Text(text).serialize(serializer),
            Value::Array(items) => serializer.collect_seq(items.iter().map(Typed)),
            Value::Object(fields) => {
                serializer.collect_map(fields.iter().map(|(key, value)| (Text(key), Typed(value))))
            }
            other => other.serialize(serializer),
        }
    }
}

impl Serialize for Text<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // The serializer folds longer lines.
        let is_plain = self.0.len() < 80
            && self.0.trim_start_matches("--").starts_with(|c: char| c.is_ascii_alphabetic() || c == '/')
            && self.0.chars().all(|c| c.is_ascii_graphic())
            && resolve(&self.0.to_ascii_lowercase()).is_string();
        if is_plain { self.0.serialize(serializer) } else { DoubleQuoted(self.0).serialize(serializer) }
    }
}
