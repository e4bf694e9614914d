//! The JSON Schema of `certus.yaml`, for editors. It describes each key; how keys depend on each other is
//! checked by the reader.

use serde_json::{Map, Value, json};

use super::keys::{Key, RawConfig, RawLimits, SECTIONS};
use super::value_schema::allow;

/// Returns the schema (JSON Schema 2020-12).
pub fn schema() -> Value {
    let mut definitions: Map<String, Value> =
        SECTIONS[1..].iter().map(|(name, keys)| ((*name).to_owned(), object(keys.iter()))).collect();
    let of_peers = RawLimits::KEYS.iter().filter(|key| key.name != "streams");
    definitions.insert("peer_limits".to_owned(), object(of_peers));
    definitions.insert("allow".to_owned(), allow());

    let mut schema = object(RawConfig::KEYS.iter());
    schema["$schema"] = json!("https://json-schema.org/draft/2020-12/schema");
    schema["title"] = json!("certus.yaml");
    schema["description"] = json!("The configuration of a worker or an agent");
    schema["$defs"] = definitions.into();
    schema
}

fn object<'a>(keys: impl Iterator<Item = &'a Key>) -> Value {
    let mut properties = Map::new();
    let mut required = Vec::new();
    for key in keys {
        let mut schema = (key.schema)();
        let default = (key.default)();
        let mut description = key.description.trim().to_owned();
        if !default.is_empty() {
            description += &format!("; default: {default}");
        }
        schema["description"] = description.into();
        if let Some(value) = key.default_value() {
            // `false` and `100` are a boolean and a number, `5m` is text.
            schema["default"] = serde_json::from_str(&value).unwrap_or_else(|_| value.into());
        }
        properties.insert(key.name.to_owned(), schema);
        if key.is_required() {
            required.push(key.name);
        }
    }
    json!({ "type": "object", "additionalProperties": false, "properties": properties, "required": required })
}
