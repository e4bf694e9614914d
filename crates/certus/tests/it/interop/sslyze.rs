//! Scans a public listener with sslyze: offered versions and suites, and known vulnerabilities.

use std::fs;

use serde_json::Value;
use test_requirements::has_program;

use crate::support::agents::{self, agent, issue, run, service_once};
use crate::support::harness::{World, port};

const SUITES_OF_TLS13: [&str; 3] =
    ["TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"];
/// Suites of TLS 1.2, without the part for the key type.
const SUITES_OF_TLS12: [&str; 3] = ["AES_128_GCM_SHA256", "AES_256_GCM_SHA384", "CHACHA20_POLY1305_SHA256"];

/// Differences from TLSRef's "intermediate" profile: no browser trusts our CA.
const KNOWN: [&str; 1] =
    ["certificate_path_validation: Certificate path validation failed for CN=public.test."];

/// The expected findings: a path in the scan's result, and its value.
const FOUND: [(&str, &str, &str); 13] = [
    ("ssl_2_0_cipher_suites", "/is_tls_version_supported", "false"),
    ("ssl_3_0_cipher_suites", "/is_tls_version_supported", "false"),
    ("tls_1_0_cipher_suites", "/is_tls_version_supported", "false"),
    ("tls_1_1_cipher_suites", "/is_tls_version_supported", "false"),
    ("tls_compression", "/supports_compression", "false"),
    ("openssl_ccs_injection", "/is_vulnerable_to_ccs_injection", "false"),
    ("tls_fallback_scsv", "/supports_fallback_scsv", "true"),
    ("heartbleed", "/is_vulnerable_to_heartbleed", "false"),
    ("robot", "/robot_result", r#""NOT_VULNERABLE_RSA_NOT_SUPPORTED""#),
    ("session_renegotiation", "/supports_secure_renegotiation", "true"),
    ("session_renegotiation", "/is_vulnerable_to_client_renegotiation_dos", "false"),
    ("tls_extended_master_secret", "/supports_ems_extension", "true"),
    ("certificate_info", "/certificate_deployments/0/received_chain_has_valid_order", "true"),
];

/// Runs sslyze. Returns its findings, and the differences from the profile.
fn sslyze(world: &World, options: &str, port: u16) -> (Value, Vec<String>, String) {
    let (_, said) = run(world, &format!("sslyze {options} --json_out=scan.json 127.0.0.1:{port}"));
    let mut scan =
        fs::read_to_string(world.path("scan.json")).unwrap_or_else(|error| panic!("{error}: {said}"));
    // The modulus of an RSA key is too large a number for serde_json.
    let mut digits = 0;
    scan.retain(|c| {
        digits = if c.is_ascii_digit() { digits + 1 } else { 0 };
        digits <= 100
    });
    let scan: Value = serde_json::from_str(&scan).unwrap();
    let against = said.lines().filter_map(|line| line.trim_start().strip_prefix("* "));
    let against = against.filter(|line| line.starts_with(|c: char| c.is_lowercase()) && line.contains(": "));
    let against = against.map(str::to_owned).collect();
    (scan["server_scan_results"][0]["scan_result"].clone(), against, said)
}

/// Returns the suites of a version, sorted by name.
fn suites(found: &Value, version: &str) -> Vec<String> {
    let accepted = found[version]["result"]["accepted_cipher_suites"].as_array().unwrap();
    let mut names: Vec<_> =
        accepted.iter().map(|suite| suite["cipher_suite"]["name"].as_str().unwrap().to_owned()).collect();
    names.sort();
    names
}

/// Checks versions, suites of a certificate with this kind of key, and known vulnerabilities.
fn check(found: &Value, kind: &str, said: &str) {
    for (scan, path, value) in FOUND {
        let is = found[scan]["result"].pointer(path).map(Value::to_string);
        assert_eq!(is.as_deref(), Some(value), "{scan}{path}: {said}");
    }
    assert_eq!(suites(found, "tls_1_3_cipher_suites"), SUITES_OF_TLS13);
    let old = SUITES_OF_TLS12.map(|suite| format!("TLS_ECDHE_{kind}_WITH_{suite}"));
    // The older of sslyze's two engines has no extended master secret (RFC 7627), which we require in TLS 1.2. It
    // reports some of our suites as refused.
    let seen = suites(found, "tls_1_2_cipher_suites");
    assert!(!seen.is_empty() && seen.iter().all(|suite| old.contains(suite)), "{seen:?}");
}

/// The managers' port for ACME clients, 7444 by default.
#[test]
fn sslyze_finds_only_the_private_root_of_the_acme_server() {
    if !has_program("sslyze") {
        return;
    }
    let (world, public) = (World::new(), port());
    let (listen, address) = (format!("127.0.0.1:{}", port()), format!("127.0.0.1:{public}"));
    let init = ["cluster", "init", "--name", "prod", "--data-dir", "m1", "--listen", &listen, "--no-start"];
    world.run(&init).ok();
    let manager = world.daemon(&["manager", "start", "--data-dir", "m1", "--public-listen", &address]);
    manager.ready(&world.path("m1"));
    // The port has a certificate from then on.
    world.run(&["token", "create", "--service", "--san", "web.internal"]).ok();
    let (found, against, said) = sslyze(&world, "", public);
    assert!(said.contains("Checking results against the TLSRef"), "{said}");
    let private_root = "certificate_path_validation: Certificate path validation failed for CN=localhost.";
    assert_eq!(against, [private_root], "{said}");
    check(&found, "ECDSA", &said);
    assert_eq!(manager.end(), 0);
}

#[test]
fn sslyze_finds_no_weakness_in_a_public_listener() {
    if !has_program("sslyze") {
        return;
    }
    let world = agents::world();
    for (key_type, kind) in [("p256", "ECDSA"), ("rsa2048", "RSA")] {
        issue(&world, "certs", "public.test", &["--key-type", key_type, "--force"]);
        let (listen, service) = (port(), service_once());
        let listener = format!(
            "listeners:\n  - {{transport: tcp, address: '127.0.0.1:{listen}', forward: '127.0.0.1:{service}', allow: any, e2e: never, tls: {{cert: certs/public.test.crt, key: certs/public.test.key, mtls: false, versions: '1.2+', key_types: [ecdsa, rsa]}}}}\n"
        );
        let (node, _) = agent(&world, "node", &listener);
        let (found, against, said) = sslyze(&world, "", listen);
        assert!(said.contains("Checking results against the TLSRef"), "{said}");
        assert_eq!(against, KNOWN, "{said}");
        check(&found, kind, &said);
        let (found, _, said) = sslyze(&world, "--early_data --tls_config=disable", listen);
        let early = &found["tls_1_3_early_data"]["result"]["supports_early_data"];
        assert_eq!(early, false, "{said}\n{}", node.log());
        assert_eq!(node.end(), 0);
    }
}
