//! A key that seems to guard a listener or peer does so, or is refused.

use super::*;

/// Returns the error for a top-level `tls`, and one listener or peer with these keys.
fn error(file: &str, endpoint: &str) -> Option<String> {
    let endpoint = match endpoint.strip_prefix("peer ") {
        Some(keys) => format!("peers: [{{id: {HEX}, transport: quic, address: 'a:1', {keys}}}]"),
        None => format!("listeners: [{{transport: h2, address: 'a:1', {endpoint}}}]"),
    };
    parse_as(NodeKind::Agent, &format!("tls: {{{file}}}\n{endpoint}")).err().map(|error| error.message)
}

#[test]
fn a_guard_without_verification_is_refused() {
    let open = "forward: 'b:1', allow: any";
    let by_id = format!("forward: 'b:1', allow: 'agent:{HEX}'");
    for (file, endpoint, expected) in [
        ("ca: c", open, "`ca` does not guard"),
        ("ca: c, crl: l, strict: true", open, "`ca` does not guard"),
        ("ca: c", "forward: 'b:1', allow: ['dns:a', any], e2e: never", "`ca` does not guard"),
        ("", "tls: {ca: c}", "`ca` does not guard"),
        ("ca: c", "tls: {strict: true}", "`strict` does not guard"),
        ("ca: c, crl: l", &by_id, "`crl` does not guard"),
        ("ca: c, required_sans: .a", &by_id, "`required_sans` does not guard"),
        ("mtls_until: 2027-01-01", open, "`mtls_until` does not guard"),
        ("ca: c", "tls: {mtls: false, required_sans: .a}", "required_sans: has no effect"),
        ("ca: c", "tls: {mtls: false, allow_expired: 1d}", "allow_expired: has no effect"),
        ("ca: c, mtls: false, required_sans: .a", open, "required_sans: has no effect"),
        ("ca: c, mtls: false, crl: l", open, "crl: has no effect"),
        ("ca: c, mtls: true", "tls: {crl_outdated: refuse}", "crl_outdated: has no effect"),
        ("", "peer tls: {ca: c}", "`ca` does not guard"),
        ("ca: c, crl: l, mtls: true", "peer ", "`crl` does not guard"),
        ("ca: c, required_sans: .a", "peer ", "`required_sans` does not guard"),
        ("ca: c", "peer intermediary: true, tls: {required_sans: .a}", "required_sans: has no effect"),
        ("ca: c", "peer tls: {mtls: true}", "mtls: has no effect"),
        ("ca: c, strict: true", "peer bearer_file: t", "cannot carry a bearer token"),
    ] {
        let error = error(file, endpoint).unwrap_or_default();
        assert!(error.contains(expected), "{file}; {endpoint}: {error}");
    }
    let of_worker = "id: a\ntls: {crl: l}\nlisteners: [{transport: tcp, address: 'a:1'}]";
    assert!(refused(of_worker).message.contains("crl: has no effect"));
}

#[test]
fn a_decision_against_certificates_is_accepted() {
    let open = "forward: 'b:1', allow: any";
    for (file, endpoint) in [
        ("", open),
        ("ca: c, mtls: false", open),
        ("ca: c, crl: l, mtls: true", "tls: {crl: off}"),
        ("ca: c, crl: l, required_sans: .a, mtls: true", open),
        ("ca: c", &format!("{open}, tls: {{mtls: false}}")),
        ("ca: c", &format!("{open}, plaintext: true")),
        ("ca: c", &format!("{open}, bearer: {{keys: k, issuer: i, audience: a}}")),
        ("ca: c, strict: true", &format!("forward: 'b:1', allow: 'agent:{HEX}'")),
        ("ca: c, strict: true", ""),
        ("ca: c", "peer "),
        ("strict: false", "peer tls: {ca: c}"),
    ] {
        assert_eq!(error(file, endpoint), None, "{file}; {endpoint}");
    }
    assert!(parse("tls: {ca: c, crl: l, required_sans: .a}\nlisteners: []").is_ok());
}
