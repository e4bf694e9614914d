//! A document that is printed as YAML or JSON, with its keys in a fixed order.

use serde::ser::{Serialize, SerializeMap, Serializer};

/// A value of the document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Doc {
    /// A scalar.
    Text(String),
    /// True or false.
    Flag(bool),
    /// A count.
    Number(u64),
    /// A list.
    List(Vec<Doc>),
    /// Keys with their values.
    Map(Vec<(&'static str, Doc)>),
    /// Names that users have chosen, with their values.
    Named(Vec<(String, Doc)>),
}

impl Doc {
    /// Returns a scalar.
    pub fn text(value: impl ToString) -> Doc {
        Doc::Text(value.to_string())
    }

    /// Returns a list of scalars.
    pub(super) fn texts(values: impl IntoIterator<Item = impl ToString>) -> Doc {
        Doc::List(values.into_iter().map(Doc::text).collect())
    }

    /// Returns the document as YAML.
    pub fn to_yaml(&self) -> String {
        let mut out = String::new();
        self.write(&mut out, 0);
        out
    }

    fn write(&self, out: &mut String, depth: usize) {
        let indent = "  ".repeat(depth);
        match self {
            Doc::Map(pairs) => {
                for (index, (key, value)) in pairs.iter().enumerate() {
                    // The first key of a list's item follows the dash.
                    if index > 0 || !out.ends_with("- ") {
                        out.push_str(&indent);
                    }
                    out.push_str(key);
                    out.push(':');
                    value.write_after_key(out, depth);
                }
            }
            Doc::Named(pairs) => {
                for (name, value) in pairs {
                    *out += &format!("{indent}{}:", scalar(name));
                    value.write_after_key(out, depth);
                }
            }
            Doc::List(list) => {
                for item in list {
                    out.push_str(&indent);
                    out.push_str("- ");
                    match item {
                        Doc::Map(pairs) if !pairs.is_empty() => item.write(out, depth + 1),
                        item => {
                            out.push_str(&item.inline());
                            out.push('\n');
                        }
                    }
                }
            }
            scalar => {
                out.push_str(&scalar.inline());
                out.push('\n');
            }
        }
    }

    fn write_after_key(&self, out: &mut String, depth: usize) {
        match self {
            Doc::Map(pairs) if !pairs.is_empty() => {
                out.push('\n');
                self.write(out, depth + 1);
            }
            Doc::Named(pairs) if !pairs.is_empty() => {
                out.push('\n');
                self.write(out, depth + 1);
            }
            Doc::List(list) if list.iter().any(|item| matches!(item, Doc::Map(_))) => {
                out.push('\n');
                self.write(out, depth + 1);
            }
            flat => {
                out.push(' ');
                out.push_str(&flat.inline());
                out.push('\n');
            }
        }
    }

    /// Returns the value on one line, in YAML's flow style.
    pub(super) fn inline(&self) -> String {
        match self {
            Doc::Text(text) => scalar(text),
            Doc::Flag(flag) => flag.to_string(),
            Doc::Number(number) => number.to_string(),
            Doc::List(list) => format!("[{}]", list.iter().map(Doc::inline).collect::<Vec<_>>().join(", ")),
            Doc::Named(pairs) => {
                let pairs = pairs.iter().map(|(name, value)| format!("{}: {}", scalar(name), value.inline()));
                format!("{{{}}}", Vec::from_iter(pairs).join(", "))
            }
            Doc::Map(pairs) => {
                let pairs: Vec<_> =
                    pairs.iter().map(|(key, value)| format!("{key}: {}", value.inline())).collect();
                format!("{{{}}}", pairs.join(", "))
            }
        }
    }
}

/// Formats text as a YAML scalar, quoted unless it is a plain word. `${` is escaped, because the reader would expand
/// it.
fn scalar(text: &str) -> String {
    let plain = text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.' | b'(' | b')'))
        && !matches!(text.to_ascii_lowercase().as_str(), "null" | "yes" | "no" | "on" | "off" | "y" | "n");
    if plain {
        return text.to_owned();
    }
    serde_json::Value::from(text.replace("${", "$${")).to_string()
}

impl Serialize for Doc {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Doc::Text(text) => serializer.serialize_str(text),
            Doc::Flag(flag) => serializer.serialize_bool(*flag),
            Doc::Number(number) => serializer.serialize_u64(*number),
            Doc::List(list) => serializer.collect_seq(list),
            Doc::Named(pairs) => serializer.collect_map(pairs.iter().map(|(name, value)| (name, value))),
            Doc::Map(pairs) => {
                let mut map = serializer.serialize_map(Some(pairs.len()))?;
                for (key, value) in pairs {
                    map.serialize_entry(key, value)?;
                }
                map.end()
            }
        }
    }
}
