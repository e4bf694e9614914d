//! `cluster.yaml`, the file of `certus apply`: reads it, writes it, and has its JSON Schema.
//!
//! Its join rules, workloads and settings are the options of commands, so those commands check their values.

use std::cell::RefCell;
use std::path::Path;

use certus_pki::{AccessRule, AccessRules, AccessTarget, Diagnostic, ServiceName, error_code};
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};
use serde_saphyr::Spanned;

use crate::doc::Doc;
use crate::reader::Reader;
use crate::sections::allow::nested;
use crate::value::{Branch, Text, Tree};
use crate::value_schema;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawFile {
    #[serde(default, deserialize_with = "present")]
    access: Option<Spanned<Option<Vec<RawRule>>>>,
    #[serde(default, deserialize_with = "present")]
    admit: Option<Tree>,
    #[serde(default, deserialize_with = "present")]
    workloads: Option<Tree>,
    #[serde(default, deserialize_with = "present")]
    settings: Option<Tree>,
}

/// The sections of a file; `None` for those that it lacks.
#[derive(Debug, PartialEq, Eq)]
pub struct ClusterFile {
    /// Who may call which service.
    pub access: Option<AccessRules>,
    /// The name of each join rule, with its options.
    pub admit: Option<Vec<(Entry, Vec<Entry>)>>,
    /// Each workload, with its patterns of workers.
    pub workloads: Option<Vec<Entry>>,
    /// The options of `cluster set`.
    pub settings: Option<Vec<Entry>>,
}

/// A key with its values, as they were typed.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Entry {
    /// The key.
    pub key: String,
    /// The file and the line, for an error.
    pub place: String,
    /// One scalar, the items of a list, or `NAME=VALUE` for each value in a map.
    pub values: Vec<String>,
    /// True if the values are those of a map.
    pub is_map: bool,
    /// True if a value is from the environment, so that no error may quote it (I7).
    pub is_substituted: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawRule {
    to: Text,
    #[serde(rename = "as", default, deserialize_with = "present")]
    account: Option<Spanned<Option<String>>>,
    from: Tree,
    #[serde(default, deserialize_with = "present")]
    until: Option<Spanned<Option<String>>>,
}

/// Tells a key without a value from a missing key: an empty `until` must not mean "for ever", nor an empty `as` the listeners.
fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(from: D) -> Result<Option<T>, D::Error> {
    T::deserialize(from).map(Some)
}

/// Parses a file. Errors name `path`; `lookup` returns the values of variables.
pub fn parse(
    text: &str,
    path: &Path,
    lookup: &dyn Fn(&str) -> Option<String>,
) -> Result<ClusterFile, Diagnostic> {
    // The positions of scalars count from after the byte order mark.
    let reader =
        Reader { text: text.trim_start_matches('\u{feff}'), path, lookup, files: RefCell::default() };
    let has_section = |raw: &RawFile| {
        raw.access.is_some() || raw.admit.is_some() || raw.workloads.is_some() || raw.settings.is_some()
    };
    let Some(raw) = reader.document::<RawFile>()?.filter(has_section) else {
        return Err(Diagnostic::new(
            error_code::CONFIGURATION,
            "the file has none of `access`, `admit`, `workloads` and `settings`",
        )
        .fact("file", path.display())
        .hint("start from `certus apply --export`"));
    };
    let join_rule =
        |(name, options): &(Text, Tree)| Ok((reader.named(name), reader.entries(&name.value, options)?));
    Ok(ClusterFile {
        access: raw.access.map(|raw| reader.access(&raw)).transpose()?,
        admit: raw
            .admit
            .map(|raw| reader.pairs("admit", &raw)?.iter().map(join_rule).collect::<Result<_, Diagnostic>>())
            .transpose()?,
        workloads: raw.workloads.map(|raw| reader.entries("workloads", &raw)).transpose()?,
        settings: raw.settings.map(|raw| reader.entries("settings", &raw)).transpose()?,
    })
}

impl Reader<'_> {
    fn access(&self, raw: &Spanned<Option<Vec<RawRule>>>) -> Result<AccessRules, Diagnostic> {
        let Some(rules) = &raw.value else {
            return Err(self
                .error_at(raw, "access: a list is missing")
                .hint("to remove all rules, write `access: []`"));
        };
        let rules: AccessRules = rules.iter().map(|raw| self.rule(raw)).collect::<Result<_, _>>()?;
        rules.check().map_err(|why| why.fact("file", self.path.display()))?;
        Ok(rules)
    }

    fn pairs<'t>(&self, key: &str, raw: &'t Tree) -> Result<&'t [(Text, Tree)], Diagnostic> {
        match &raw.value {
            Branch::Map(pairs) => Ok(pairs),
            _ => Err(self
                .error_at(raw, &format!("{key}: a map is expected here"))
                .hint("certus apply --help has an example")),
        }
    }

    fn named(&self, key: &Text) -> Entry {
        let place = format!("{}, line {}", self.path.display(), key.referenced.line());
        Entry { key: key.value.clone(), place, ..Entry::default() }
    }

    fn entries(&self, section: &str, raw: &Tree) -> Result<Vec<Entry>, Diagnostic> {
        let entry = |(key, raw): &(Text, Tree)| {
            let mut entry = self.named(key);
            match &raw.value {
                Branch::Map(pairs) if !pairs.is_empty() => {
                    entry.is_map = true;
                    pairs.iter().try_for_each(|(name, raw)| {
                        self.add_values(&mut entry, &format!("{}=", name.value), raw)
                    })?
                }
                _ => self.add_values(&mut entry, "", raw)?,
            }
            Ok(entry)
        };
        self.pairs(section, raw)?.iter().map(entry).collect()
    }

    /// Adds a scalar, or the items of a list. An empty list is refused: without its claims, a rule would admit more.
    fn add_values(&self, entry: &mut Entry, prefix: &str, raw: &Tree) -> Result<(), Diagnostic> {
        let items = match &raw.value {
            Branch::List(items) if !items.is_empty() => &items[..],
            _ => std::slice::from_ref(raw),
        };
        for item in items {
            let Branch::Scalar(parsed) = &item.value else {
                return Err(self.error_at(item, &format!("{}: a value is expected here", entry.key)));
            };
            let value = self.expanded(item, self.plain_word(item).unwrap_or(parsed))?;
            entry.is_substituted |= value.substituted;
            entry.values.push(format!("{prefix}{}", value.text));
        }
        Ok(())
    }

    /// Returns an unquoted word as it was typed. YAML would turn the claim `1.10` into `1.1`, and `no` into `false`.
    fn plain_word(&self, raw: &Tree) -> Option<&str> {
        let Branch::Scalar(parsed) = &raw.value else { return None };
        let span = raw.defined.span();
        let start = usize::try_from(span.byte_offset()?).ok()?;
        let typed = self.text.get(start..start + usize::try_from(span.byte_len()?).ok()?)?;
        let is_converted = parsed.parse::<f64>().is_ok() || parsed.parse::<bool>().is_ok();
        (is_converted && typed.chars().all(|c| c.is_ascii_alphanumeric() || "+-._".contains(c)))
            .then_some(typed)
    }

    fn rule(&self, raw: &RawRule) -> Result<(AccessTarget, AccessRule), Diagnostic> {
        let to = self.value(&raw.to)?;
        let name = to.text.strip_prefix(ServiceName::PREFIX).unwrap_or(&to.text);
        let service = name.parse().map_err(|error| {
            self.invalid("to", &raw.to, to.substituted, &error)
                .hint("name one service, as in `to: service:db`")
        })?;
        let from = self.allow("from", &raw.from)?;
        let account = raw.account.as_ref().map(|raw| {
            let value = self.expanded(raw, raw.value.as_deref().unwrap_or_default())?;
            value.text.parse().map_err(|error| self.invalid("as", raw, value.substituted, &error))
        });
        let account = account.transpose()?;
        let for_account = || account.as_ref().and_then(|_| AccessRule::fault_for_account(&from));
        if let Some(fault) = AccessRule::fault_of(&from).or_else(for_account) {
            return Err(self.error_at(&raw.from, &format!("from: {fault}")));
        }
        let until = raw.until.as_ref().map(|raw| {
            let value = self.expanded(raw, raw.value.as_deref().unwrap_or_default())?;
            value.text.parse().map_err(|error| {
                self.invalid("until", raw, value.substituted, &error)
                    .hint("write a date or a time, as 2027-02-01 or 2027-02-01T18:00:00Z, or remove the key")
            })
        });
        Ok((AccessTarget { service, account }, AccessRule { from, until: until.transpose()? }))
    }
}

/// Returns the file with one item for each of these rules, and then the other `sections`.
pub fn document(rules: &AccessRules, sections: Vec<(&'static str, Doc)>) -> Doc {
    let item = |(to, rule): (&AccessTarget, &AccessRule)| {
        let keys = [
            Some(("to", Doc::Text(format!("{}{}", ServiceName::PREFIX, to.service)))),
            to.account.as_ref().map(|account| ("as", Doc::text(account))),
            Some(("from", nested(&rule.from))),
            rule.until.map(|until| ("until", Doc::text(until))),
        ];
        Doc::Map(keys.into_iter().flatten().collect())
    };
    Doc::Map([("access", Doc::List(rules.iter().map(item).collect()))].into_iter().chain(sections).collect())
}

/// Returns a file for printing as JSON: [`parse`] would take `${` in a value for a variable.
pub fn for_json(file: &Doc) -> Doc {
    match file {
        Doc::Text(text) => Doc::Text(text.replace("${", "$${")),
        Doc::Flag(_) | Doc::Number(_) => file.clone(),
        Doc::List(items) => Doc::List(items.iter().map(for_json).collect()),
        Doc::Map(pairs) => Doc::Map(pairs.iter().map(|(key, value)| (*key, for_json(value))).collect()),
        Doc::Named(pairs) => {
            Doc::Named(pairs.iter().map(|(key, value)| (key.clone(), for_json(value))).collect())
        }
    }
}

/// Returns the schema (JSON Schema 2020-12), with those of a join rule and of the settings.
pub fn schema(join_rule: &Value, settings: &Value) -> Value {
    let rule = json!({
        "type": "object",
        "additionalProperties": false,
        "required": ["to", "from"],
        "properties": {
            "to": { "type": "string", "description": "the service that is called, as service:NAME" },
            "as": { "type": "string", "description": "an SSH account on the workers of the service, instead of its listeners" },
            "from": value_schema::section("allow"),
            "until": { "type": "string", "description": "when the rule ends; a date means its beginning in UTC" },
        },
    });
    json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": "cluster.yaml",
        "description": "The file of `certus apply`",
        "type": "object",
        "additionalProperties": false,
        "minProperties": 1,
        "properties": {
            "access": { "type": "array", "description": "who may call which service", "items": rule },
            "admit": { "type": "object", "description": "the join rules, by name", "additionalProperties": join_rule },
            "workloads": {
                "type": "object",
                "description": "the workers on which each workload may run, as db-1 or db-*",
                "additionalProperties": { "type": ["string", "array"], "items": { "type": "string" }, "minItems": 1 },
            },
            "settings": settings,
        },
        "$defs": { "allow": value_schema::allow() },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Result<AccessRules, Diagnostic> {
        parse(text, Path::new("cluster.yaml"), &|_| None).map(|file| file.access.unwrap())
    }

    const FILE: &str = "access:
  - {to: service:db, from: [service:api, 'cn:a or $${b}'], until: 2027-02-01}
  - {to: db, as: deploy, from: group:sre}
  - to: pay
    from: {all: ['uri:spiffe://prod/worker/*', {not: [service:api, spiffe://prod/workload/shop]}]}
";

    #[test]
    fn an_exported_file_has_the_same_rules() {
        let rules = parsed(FILE).unwrap();
        assert_eq!(rules.count(), 4);
        for rules in [rules, AccessRules::default()] {
            assert_eq!(parsed(&document(&rules, Vec::new()).to_yaml()).unwrap(), rules);
        }
        let rules = parsed(FILE).unwrap();
        assert_eq!(
            parsed(&serde_json::to_string(&for_json(&document(&rules, Vec::new()))).unwrap()).unwrap(),
            rules
        );
    }

    #[test]
    fn a_file_as_editors_save_it_has_the_same_rules() {
        for saved in [
            format!("\u{feff}{FILE}"),
            FILE.replace('\n', " \r\n"),
            format!("---\n# ours\n{}", FILE.trim_end()),
        ] {
            assert_eq!(parsed(&saved).unwrap(), parsed(FILE).unwrap(), "{saved:?}");
        }
    }

    #[test]
    fn the_values_of_options_stay_as_they_were_typed() {
        let text = "\u{feff}# é\r\nadmit:\r\n  ci: {claim: {v: 1.10, land: no, id: [007, 0x1f, 12345678901234567890123, '1.0']}}";
        let file = parse(text, Path::new("f"), &|_| None).unwrap();
        let expected = ["v=1.10", "land=no", "id=007", "id=0x1f", "id=12345678901234567890123", "id=1.0"];
        assert_eq!(file.admit.unwrap()[0].1[0].values, expected);
    }

    #[test]
    fn a_bad_file_is_refused_with_its_line_and_key() {
        let rule = |keys: &str| format!("access:\n  - {{to: db, from: any}}\n  - {{{keys}}}");
        for (text, expected) in [
            (String::new(), &["has none of `access`"][..]),
            ("access:\n".to_owned(), &["line 1", "access: []"]),
            ("access: []\nadmit:\n".to_owned(), &["line 2", "a value is missing"]),
            ("admit: [deploy]".to_owned(), &["line 1", "admit: a map"]),
            ("admit:\n  deploy:\n    claim: {groups: []}".to_owned(), &["line 3", "claim: a value"]),
            ("workloads:\n  db: a\n  db: b".to_owned(), &["line 3"]),
            (rule("to: db, from: "), &["line 3", "a value is missing"]),
            ("acess: []".to_owned(), &["line 1", "meant", "access"]),
            (rule("to: db"), &["line 3", "missing key `from`"]),
            (rule("to: db, form: any"), &["line 3", "meant", "from"]),
            (rule("to: 'spiffe://prod/worker/db', from: any"), &["line 3", "to:"]),
            (rule("to: db, from: api"), &["line 3", "from:", "service:NAME"]),
            (rule("to: db, from: []"), &["line 3", "from: a list is empty"]),
            (rule("to: db, from: plaintext"), &["line 3", "from: `plaintext`"]),
            (rule("to: db, from: any, as: "), &["line 3", "as:"]),
            (rule("to: db, from: any, as: '*'"), &["line 3", "as:"]),
            (rule("to: db, from: service:api, as: root"), &["line 3", "matches no person"]),
            (rule("to: db, from: any, until: 2h"), &["line 3", "until:"]),
            (rule("to: db, from: any, until: "), &["line 3", "until:"]),
        ] {
            let why = format!("{:?}", parsed(&text).unwrap_err());
            assert!(expected.iter().all(|part| why.contains(part)), "{text}: {why}");
        }
    }
}
