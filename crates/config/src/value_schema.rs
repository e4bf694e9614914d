//! JSON Schemas of the values that keys accept.

use serde_json::{Value, json};

use super::choices::{MtlsWord, VERSIONS};

pub(super) fn text() -> Value {
    json!({ "type": "string" })
}

pub(super) fn flag() -> Value {
    json!({ "enum": [true, false, "true", "false"] })
}

pub(super) fn number() -> Value {
    json!({ "type": ["integer", "string"] })
}

pub(super) fn one_of<T>(words: &[(&str, T)]) -> Value {
    json!({ "enum": words.iter().map(|(word, _)| *word).collect::<Vec<_>>() })
}

/// Returns the schema of `mtls`. It allows booleans, because editors read `true` as a boolean.
pub(super) fn mtls() -> Value {
    with_more(one_of(&MtlsWord::WORDS), [json!(true), json!(false)])
}

/// Returns the schema of `versions`. It allows a number, because editors read `1.3` as a number.
pub(super) fn versions() -> Value {
    with_more(one_of(&VERSIONS), [json!(1.3)])
}

fn with_more<const N: usize>(mut schema: Value, values: [Value; N]) -> Value {
    schema["enum"].as_array_mut().into_iter().for_each(|known| known.extend(values.clone()));
    schema
}

pub(super) fn key_types() -> Value {
    one_or_more(&json!({ "enum": ["ecdsa", "ed25519", "rsa", "rsa2048", "rsa3072", "rsa4096"] }))
}

pub(super) fn on_expiry() -> Value {
    json!({ "type": "string", "pattern": format!("^(follow|{ACTION})$") })
}

pub(super) fn action() -> Value {
    json!({ "type": "string", "pattern": format!("^({ACTION})$") })
}

/// The pattern of a lifecycle action. The last alternative is a variable, `${NAME}`.
const ACTION: &str = r"keep|cut|drain\([0-9]+[smhdy]\)|.*\$\{.*";

pub(super) fn list(item: &Value) -> Value {
    json!({ "type": "array", "items": item })
}

pub(super) fn one_or_more(item: &Value) -> Value {
    json!({ "anyOf": [item, list(item)] })
}

/// Returns a reference to the section that is defined under this name.
pub(super) fn section(name: &str) -> Value {
    json!({ "$ref": format!("#/$defs/{name}") })
}

pub(super) fn ssh_users() -> Value {
    json!({ "anyOf": [{ "const": "cluster" }, { "type": "object", "additionalProperties": section("allow") }] })
}

/// Returns the schema of `allow`, whose conditions may be nested.
pub(super) fn allow() -> Value {
    let one = section("allow");
    let several = list(&section("allow"));
    let combined = |word: &str, value: &Value| json!({ "type": "object", "additionalProperties": false, "properties": { word: value }, "required": [word] });
    json!({
        "description": "who may connect; a list means any of its conditions",
        "anyOf": [
            { "type": "string", "description": "any, plaintext, a SPIFFE ID, service:, dns:, ip:, uri:, cn:, key:, jwt: or agent:" },
            several,
            combined("all", &several),
            combined("any", &several),
            combined("not", &one),
        ],
    })
}
