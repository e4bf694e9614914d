//! Valid documents become values, and errors have their line.

use super::*;

mod addresses;
mod listeners;
mod mesh;
mod mutated;
mod schema;
mod sections;
mod services;
mod shown;
mod unverified;

const GOOD: &str = r#"
id: web-1
managers: ["${MANAGER}", "[::1]:7443"]
listeners:
  - name: web
    transport: tcp
    address: 127.0.0.1:${PORT:-9443}
    forward: "127.0.0.1:8080"
    allow: ["spiffe://prod/worker/web-2", "spiffe://prod/client/*"]
peers:
  - {name: db, id: "spiffe://prod/worker/db-1", transport: tcp, address: db.internal:9443, listen: 127.0.0.1:5432}
"#;

/// An agent's id.
const HEX: &str = "5f1c0000000000000000000000000000000000000000000000000000000000a2";

/// A root, a certificate that it issued, and the certificate's key, as PEM.
struct Pki {
    ca: String,
    cert: String,
    key: String,
}

impl Pki {
    fn new() -> Pki {
        use certus_pki::{
            AuthorityPlan, CertPlan, Issuer, KeyType, Lifetime, Names, PrivateKey, Serial, Signer, UnixTime,
            Usage, Validity,
        };
        let now = UnixTime::from_secs(1_795_356_190);
        let year = Validity::starting(now, Lifetime::from_days(365));
        let (root_key, key) = (PrivateKey::generate(KeyType::P256), PrivateKey::generate(KeyType::P256));
        let (root_key, key) = (root_key.unwrap(), key.unwrap());
        let plan = AuthorityPlan::new("CN=mesh".parse().unwrap(), None, year);
        let root = Issuer::new_root(&plan, Serial::from_random([7; 16]), &root_key).unwrap();
        let names = Names::new(["agent-1.internal".parse().unwrap()]).unwrap();
        let plan = CertPlan::new("CN=agent-1".parse().unwrap(), names, Usage::ANY, year);
        let leaf = root.sign_cert(&plan, key.public_key(), Serial::from_random([9; 16]), &root_key).unwrap();
        Pki {
            ca: root.certificate().to_pem(),
            cert: certus_pki::pem::encode(certus_pki::pem::CERTIFICATE, &leaf),
            key: key.to_pem().unwrap().to_string(),
        }
    }
}

/// PEM text as the block value of a key that is indented by two.
fn block(pem: &str) -> String {
    pem.lines().map(|line| format!("\n    {line}")).collect()
}

fn parse_as(node: NodeKind, text: &str) -> Result<Config, Diagnostic> {
    let overrides = Overrides { node: Some(node), mtls: None, ca_bundle: None };
    Config::parse(text, Path::new("certus.yaml"), &|_| None, overrides)
}

fn parse(text: &str) -> Result<Config, Diagnostic> {
    let lookup = |name: &str| match name {
        "MANAGER" => Some("10.0.0.7:7443".to_owned()),
        "SECRET" => Some("hunter2!".to_owned()),
        _ => None,
    };
    Config::parse(text, Path::new("certus.yaml"), &lookup, Overrides::default())
}

fn refused(text: &str) -> Diagnostic {
    parse(text).err().unwrap_or_else(|| panic!("accepted: {text}"))
}

#[test]
fn a_valid_document_is_read() {
    let config = parse(GOOD).unwrap();
    assert_eq!(config.id.unwrap().as_str(), "web-1");
    assert_eq!(config.managers, ["10.0.0.7:7443", "[::1]:7443"]);
    for text in ["manager: a:1,b:2", "managers: ['a:1, b:2']", "managers: ['a:1', 'b:2']"] {
        assert_eq!(parse(text).unwrap().managers, ["a:1", "b:2"], "{text}");
    }
    assert_eq!(refused("manager: a:1,b").code, error_code::CONFIGURATION);
    let [listener] = &config.listeners[..] else { panic!() };
    assert_eq!(
        (listener.address.as_str(), listener.allow.to_string().matches(" or ").count()),
        ("127.0.0.1:9443", 1)
    );
    assert_eq!(config.peers[0].id.to_string(), "spiffe://prod/worker/db-1");
}

#[test]
fn an_empty_document_is_an_empty_configuration() {
    for text in ["", "# nothing yet\n", "---\n"] {
        assert!(parse(text).unwrap().listeners.is_empty());
    }
}

#[test]
fn an_unknown_key_is_an_error_with_its_line() {
    let error = refused("id: web-1\nlisteners:\n  - name: web\n    tranport: tcp\n");
    assert_eq!(error.code, error_code::CONFIGURATION);
    assert!(error.message.contains("tranport") && error.message.contains("transport"), "{error}");
    assert_eq!(error.facts[0].1, "certus.yaml, line 4");
    assert_eq!(error.facts[1], ("it says".into(), "tranport: tcp".into()));
}

#[test]
fn every_transport_is_read() {
    for transport in Transport::ALL {
        let config = parse(&GOOD.replacen("transport: tcp", &format!("transport: {transport}"), 1)).unwrap();
        assert_eq!(config.listeners[0].transport, transport);
    }
    let error = refused(&GOOD.replacen(" tcp", " pigeon", 1));
    assert!(error.facts.contains(&("expected".into(), "tcp, h2, ws, quic, postgres".into())), "{error}");
    assert_eq!(error.facts[0].1, "certus.yaml, line 6");
}

#[test]
fn an_invalid_value_is_an_error_with_its_key() {
    for (text, word) in [
        ("id: -x-", "node id"),
        ("manager: nowhere", "address"),
        ("manager: a:99999", "address"),
        ("id: ${NONE}", "NONE"),
        ("listeners: 7", "a list is expected"),
        ("id: [a", ""),
        ("id: a\nid: b", "id"),
    ] {
        let error = refused(text);
        assert!(error.message.contains(word), "{text}: {error}");
        assert!(error.facts[0].1.starts_with("certus.yaml, line "), "{error}");
    }
    let twice =
        GOOD.replace("peers:", "  - {name: web, transport: tcp, address: 'a:1', forward: 'b:2'}\npeers:");
    assert!(refused(&twice).message.contains("same name"));
}

#[test]
fn i7_substituted_values_and_pem_are_not_printed() {
    for text in
        ["id: ${SECRET}", "manager: ${SECRET}", "id: a\nlisteners: ${SECRET}", "data_dir: a\n'${SECRET}': b"]
    {
        assert!(!refused(text).to_string().contains("hunter2"), "{text}");
    }
    let token = "ab".repeat(32);
    assert!(!refused(&format!("token: {token}")).to_string().contains(&token));
    let pem = "id: |\n  -----BEGIN PRIVATE KEY-----\n  c2VjcmV0\nidd: c2VjcmV0\n";
    let error = refused(pem).to_string();
    assert!(!error.contains("c2VjcmV0"), "{error}");
}
