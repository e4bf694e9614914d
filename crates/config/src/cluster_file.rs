//! `cluster.yaml`, the file of `certus apply`: reads it, writes it, and has its JSON Schema.

use std::cell::RefCell;
use std::path::Path;

use certus_pki::{AccessRule, AccessRules, Diagnostic, ServiceName, error_code};
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};
use serde_saphyr::Spanned;

use crate::doc::Doc;
use crate::reader::Reader;
use crate::sections::allow::nested;
use crate::value::{Text, Tree};
use crate::value_schema;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawFile {
    access: Option<Vec<RawRule>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawRule {
    to: Text,
    from: Tree,
    #[serde(default, deserialize_with = "present")]
    until: Option<Spanned<Option<String>>>,
}

/// Tells a key without a value from a missing key: an empty `until` must not mean "for ever".
fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(from: D) -> Result<Option<T>, D::Error> {
    T::deserialize(from).map(Some)
}

/// Parses a file. Errors name `path`; `lookup` returns the values of variables.
pub fn parse(
    text: &str,
    path: &Path,
    lookup: &dyn Fn(&str) -> Option<String>,
) -> Result<AccessRules, Diagnostic> {
    let reader = Reader { text, path, lookup, files: RefCell::default() };
    let Some(rules) = reader.document::<RawFile>()?.and_then(|file| file.access) else {
        return Err(Diagnostic::new(error_code::CONFIGURATION, "the file has no list `access`")
            .fact("file", path.display())
            .hint("start from `certus apply --export`. To remove all rules, write `access: []`"));
    };
    let rules: AccessRules = rules.iter().map(|raw| reader.rule(raw)).collect::<Result<_, _>>()?;
    rules.check().map_err(|why| why.fact("file", path.display()))?;
    Ok(rules)
}

impl Reader<'_> {
    fn rule(&self, raw: &RawRule) -> Result<(ServiceName, AccessRule), Diagnostic> {
        let to = self.value(&raw.to)?;
        let name = to.text.strip_prefix(ServiceName::PREFIX).unwrap_or(&to.text);
        let service = name.parse().map_err(|error| {
            self.invalid("to", &raw.to, to.substituted, &error)
                .hint("name one service, as in `to: service:db`")
        })?;
        let from = self.allow("from", &raw.from)?;
        if let Some(fault) = AccessRule::fault_of(&from) {
            return Err(self.error_at(&raw.from, &format!("from: {fault}")));
        }
        let until = raw.until.as_ref().map(|raw| {
            let value = self.expanded(raw, raw.value.as_deref().unwrap_or_default())?;
            value.text.parse().map_err(|error| {
                self.invalid("until", raw, value.substituted, &error)
                    .hint("write a date or a time, as 2027-02-01 or 2027-02-01T18:00:00Z, or remove the key")
            })
        });
        Ok((service, AccessRule { from, until: until.transpose()? }))
    }
}

/// Returns the file that has these rules, with one item for each.
pub fn document(rules: &AccessRules) -> Doc {
    let item = |(to, rule): (&ServiceName, &AccessRule)| {
        let keys = [("to", Doc::Text(format!("{}{to}", ServiceName::PREFIX))), ("from", nested(&rule.from))];
        Doc::Map(keys.into_iter().chain(rule.until.map(|until| ("until", Doc::text(until)))).collect())
    };
    Doc::Map(vec![("access", Doc::List(rules.iter().map(item).collect()))])
}

/// Returns the schema (JSON Schema 2020-12).
pub fn schema() -> Value {
    let rule = json!({
        "type": "object",
        "additionalProperties": false,
        "required": ["to", "from"],
        "properties": {
            "to": { "type": "string", "description": "the service that is called, as service:NAME" },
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
        "required": ["access"],
        "properties": { "access": { "type": "array", "description": "who may call which service", "items": rule } },
        "$defs": { "allow": value_schema::allow() },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Result<AccessRules, Diagnostic> {
        parse(text, Path::new("cluster.yaml"), &|_| None)
    }

    const FILE: &str = "access:
  - {to: service:db, from: [service:api, 'cn:a or $${b}'], until: 2027-02-01}
  - to: pay
    from: {all: ['uri:spiffe://prod/worker/*', {not: [service:api, spiffe://prod/workload/shop]}]}
";

    #[test]
    fn an_exported_file_has_the_same_rules() {
        let rules = parsed(FILE).unwrap();
        assert_eq!(rules.count(), 3);
        for rules in [rules, AccessRules::default()] {
            assert_eq!(parsed(&document(&rules).to_yaml()).unwrap(), rules);
        }
        let rules = parsed(&FILE.replace("$${b}", "b")).unwrap();
        assert_eq!(parsed(&serde_json::to_string(&document(&rules)).unwrap()).unwrap(), rules);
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
    fn a_bad_file_is_refused_with_its_line_and_key() {
        let rule = |keys: &str| format!("access:\n  - {{to: db, from: any}}\n  - {{{keys}}}");
        for (text, expected) in [
            (String::new(), &["has no list `access`"][..]),
            ("access:\n".to_owned(), &["has no list `access`"]),
            ("acess: []".to_owned(), &["line 1", "meant", "access"]),
            (rule("to: db"), &["line 3", "missing key `from`"]),
            (rule("to: db, form: any"), &["line 3", "meant", "from"]),
            (rule("to: 'spiffe://prod/worker/db', from: any"), &["line 3", "to:"]),
            (rule("to: db, from: api"), &["line 3", "from:", "service:NAME"]),
            (rule("to: db, from: []"), &["line 3", "from: a list is empty"]),
            (rule("to: db, from: plaintext"), &["line 3", "from: `plaintext`"]),
            (rule("to: db, from: any, until: 2h"), &["line 3", "until:"]),
            (rule("to: db, from: any, until: "), &["line 3", "until:"]),
        ] {
            let why = format!("{:?}", parsed(&text).unwrap_err());
            assert!(expected.iter().all(|part| why.contains(part)), "{text}: {why}");
        }
    }
}
