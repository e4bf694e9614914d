//! The reader, the schema and the documentation have the same keys and defaults.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::{Deserialize, Deserializer, Visitor};
use serde_json::Value;

use super::super::keys::{
    Key, RawAgent, RawConfig, RawLimits, RawListener, RawPeer, RawProxyProtocol, RawTls, SECTIONS,
};
use super::*;

const DOCUMENTATION: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/configuration.md");
const GUIDES: [&str; 8] =
    ["services", "migrate-to-mtls", "agents", "agent-certificates", "lets-encrypt", "vault", "jwt", "crl"];

/// A deserializer that returns no value: its error has the fields that a type expects.
struct FieldsOnly;

#[derive(Debug)]
struct Fields(BTreeSet<String>);

impl std::fmt::Display for Fields {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}", self.0)
    }
}

impl std::error::Error for Fields {}

impl serde::de::Error for Fields {
    fn custom<T: std::fmt::Display>(_: T) -> Fields {
        Fields(BTreeSet::new())
    }
}

impl<'de> Deserializer<'de> for FieldsOnly {
    type Error = Fields;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Fields> {
        Err(Fields(BTreeSet::new()))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        _: V,
    ) -> Result<V::Value, Fields> {
        Err(Fields(fields.iter().map(|&field| field.to_owned()).collect()))
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit
        unit_struct newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

fn fields<T: for<'de> Deserialize<'de>>() -> BTreeSet<String> {
    T::deserialize(FieldsOnly).err().map(|fields| fields.0).unwrap_or_default()
}

#[test]
fn the_schema_has_the_readers_keys() {
    let is_of_peers = |key: &String| key != "streams";
    let schema = super::super::schema();
    for (section, keys) in [
        ("", fields::<RawConfig>()),
        ("agent", fields::<RawAgent>()),
        ("tls", fields::<RawTls>()),
        ("listener", fields::<RawListener>()),
        ("proxy_protocol", fields::<RawProxyProtocol>()),
        ("limits", fields::<RawLimits>()),
        ("peer", fields::<RawPeer>()),
        ("peer_limits", fields::<RawLimits>().into_iter().filter(is_of_peers).collect()),
    ] {
        let object = if section.is_empty() { &schema } else { &schema["$defs"][section] };
        let known: BTreeSet<String> = object["properties"].as_object().unwrap().keys().cloned().collect();
        assert!(!keys.is_empty());
        assert_eq!(known, keys, "{section}");
        assert_eq!(object["additionalProperties"], false, "{section}");
    }
    // `service` can take the place of each key of a peer.
    let required = ["listener", "peer"].map(|section| schema["$defs"][section]["required"].clone());
    assert_eq!(required, [serde_json::json!(["address"]), serde_json::json!([])]);
}

#[test]
fn references_lead_somewhere() {
    fn walk(value: &Value, schema: &Value) {
        match value {
            Value::Object(map) => {
                if let Some(Value::String(to)) = map.get("$ref") {
                    let name = to.strip_prefix("#/$defs/").unwrap();
                    assert!(schema["$defs"].get(name).is_some(), "{to}");
                }
                map.values().for_each(|value| walk(value, schema));
            }
            Value::Array(list) => list.iter().for_each(|value| walk(value, schema)),
            _ => {}
        }
    }
    let schema = super::super::schema();
    walk(&schema, &schema);
}

/// The declared defaults are those that the reader fills in.
#[test]
fn declared_defaults_are_in_effect() {
    fn compare(section: &str, keys: &[Key], shown: &Doc) {
        let Doc::Map(shown) = shown else { panic!("{section} is no section") };
        let shown: BTreeMap<&str, &Doc> = shown.iter().map(|(key, value)| (*key, value)).collect();
        for key in keys {
            let (Some(value), Some(expected)) = (shown.get(key.name), key.default_value()) else { continue };
            assert_eq!(value.inline().trim_matches('"'), expected, "{section}.{}", key.name);
        }
    }
    fn item<'a>(doc: &'a Doc, key: &str) -> &'a Doc {
        let Doc::Map(pairs) = doc else { panic!("{key}: not in a section") };
        match &pairs.iter().find(|(name, _)| *name == key).unwrap().1 {
            Doc::List(items) => &items[0],
            section => section,
        }
    }
    let peer = format!("peers: [{{id: {HEX}, transport: ws, address: 'b:1'}}]");
    let document = format!("listeners: [{{transport: ws, address: 'a:1'}}]\n{peer}");
    let agent = show(&parse_as(NodeKind::Agent, &document).unwrap(), Path::new("d"));
    let worker = show(&parse_as(NodeKind::Worker, "").unwrap(), Path::new("d"));
    let (listener, peer) = (item(&agent, "listeners"), item(&agent, "peers"));
    compare("file", RawConfig::KEYS, &worker);
    compare("agent", RawAgent::KEYS, item(&agent, "agent"));
    compare("tls", RawTls::KEYS, item(&agent, "tls"));
    compare("listener", RawListener::KEYS, listener);
    compare("proxy_protocol", RawProxyProtocol::KEYS, item(listener, "proxy_protocol"));
    compare("limits", RawLimits::KEYS, item(listener, "limits"));
    compare("peer", RawPeer::KEYS, peer);
    let limits = item(listener, "limits");
    assert!(matches!(limits, Doc::Map(keys) if keys.len() == RawLimits::KEYS.len()));
}

/// The table of a section, as Markdown.
fn table(keys: &[Key]) -> String {
    let rows = keys.iter().map(|key| {
        let default = if key.is_required() { "required".to_owned() } else { (key.default)() };
        let cells = [format!("`{}`", key.name), default, key.description.trim().to_owned()];
        assert!(cells.iter().all(|cell| !cell.contains(['|', '\n'])), "{cells:?}");
        format!("| {} |\n", cells.join(" | ").replace("|  |", "| |"))
    });
    format!("| key | default | description |\n|---|---|---|\n{}", rows.collect::<String>())
}

/// `docs/reference/configuration.md` has a table for each section, between two comments.
#[test]
fn the_documentation_has_the_declared_keys() {
    let text = std::fs::read_to_string(DOCUMENTATION).unwrap();
    let mut expected = text.clone();
    for (section, keys) in SECTIONS {
        let begin = format!("<!-- keys of {section} -->\n");
        let (before, rest) = expected.split_once(&begin).unwrap_or_else(|| panic!("{begin} is missing"));
        let (_, after) = rest.split_once("<!-- end -->").expect("the table has an end");
        expected = format!("{before}{begin}{}<!-- end -->{after}", table(keys));
    }
    if std::env::var_os("CERTUS_BLESS").is_some_and(|value| value == "1") {
        std::fs::write(DOCUMENTATION, &expected).unwrap();
    } else {
        assert!(
            text == expected,
            "docs/reference/configuration.md differs from config/src/keys.rs; write its tables anew with \
             `CERTUS_BLESS=1 cargo test -p certus-config --lib documentation`"
        );
    }
}

/// The reader accepts the examples of the documentation.
#[test]
fn the_documentations_examples_are_valid() {
    let pki = Pki::new();
    let lookup = |name: &str| match name {
        "TLS_CA" => Some(pki.ca.clone()),
        "TLS_CERT" => Some(pki.cert.clone()),
        "TLS_KEY" => Some(pki.key.clone()),
        _ => None,
    };
    let guides = GUIDES.map(|name| DOCUMENTATION.replace("reference/configuration", name));
    let pages = guides.iter().map(String::as_str).chain([DOCUMENTATION]);
    let text: String = pages.map(|page| std::fs::read_to_string(page).unwrap()).collect();
    let mut read = 0;
    for example in text.split("```yaml\n").skip(1).filter_map(|rest| rest.split("```").next()) {
        // A document for Kubernetes.
        if example.contains("apiVersion") {
            continue;
        }
        let config = Config::parse(example, Path::new("docs"), &lookup, Overrides::default());
        assert!(config.is_ok(), "{example}\n{}", config.err().unwrap());
        read += 1;
    }
    assert!(read > 15, "{read}");
}
