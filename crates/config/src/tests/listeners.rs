//! Listeners and peers: every key is read, and contradictory keys are refused.

use certus_node::{Backend, E2e, Mtls, Times};
use certus_pki::{Allow, Lifetime};

use super::*;

fn listener(rest: &str) -> Result<ListenerSpec, Diagnostic> {
    let text = format!(
        "tls: {{ca: roots.pem, mtls: false}}\nlisteners:\n  - transport: tcp\n    address: 127.0.0.1:9443\n{rest}\n"
    );
    parse_as(NodeKind::Agent, &text).map(|mut config| config.listeners.remove(0))
}

fn peer(rest: &str) -> Result<PeerSpec, Diagnostic> {
    let text = format!("tls: {{ca: roots.pem}}\npeers:\n  - id: {HEX}\n    address: 'b:9443'\n{rest}\n");
    parse_as(NodeKind::Agent, &text).map(|mut config| config.peers.remove(0))
}

fn allow(text: &str) -> Result<Allow, Diagnostic> {
    listener(&format!("    forward: a:1\n    allow: {text}")).map(|listener| listener.allow)
}

#[test]
fn every_key_of_a_listener_is_read() {
    let text = "listeners:
  - name: web
    transport: ws
    address: 127.0.0.1:9443
    forward: unix:/run/web.sock
    allow: any
    plaintext: true
    e2e: never
    proxy_protocol: {accept: true, send: true}
    path: /in
    limits: {connections: 5, streams: 6, handshakes: 7}
";
    let listener = parse(text).unwrap().listeners.remove(0);
    assert_eq!(listener.forward, Some(Backend::Unix("/run/web.sock".into())));
    assert!(listener.allow.is_anyone() && listener.plaintext && listener.e2e == E2e::Never);
    assert!(listener.proxy_protocol.accept && listener.proxy_protocol.send);
    let limits = listener.limits;
    assert_eq!((limits.connections, limits.streams, limits.handshakes), (5, 6, 7));
    assert_eq!((listener.name.as_str(), listener.path.as_str()), ("web", "/in"));
}

#[test]
fn every_key_of_a_peer_is_read() {
    let text = format!(
        "peers:
  - name: db
    id: agent:{HEX}
    transport: ws
    address: db:9443
    listen: 127.0.0.1:5432
    e2e: auto
    intermediary: true
    server_name: db.example.com
    http_proxy: http://ann:secret@proxy:3128
    path: /db
"
    );
    let config = parse(&text).unwrap();
    let peer = &config.peers[0];
    assert_eq!((peer.id.to_string().as_str(), peer.listen.as_deref()), (HEX, Some("127.0.0.1:5432")));
    assert_eq!(peer.http_proxy.as_ref().map(|url| url.as_str()), Some("http://ann:secret@proxy:3128"));
    assert!(peer.intermediary && peer.server_name.is_some() && peer.path == "/db");
}

#[test]
fn without_allow_a_service_is_closed() {
    assert!(listener("    forward: a:1").unwrap().allow.is_nobody());
    assert!(listener("").unwrap().allow.is_anyone());
}

#[test]
fn conditions_combine() {
    let key = "ab".repeat(32);
    for (text, shown) in [
        ("any", "any".to_owned()),
        ("dns:web.internal", "dns:web.internal".to_owned()),
        (&format!("key:{key}"), format!("key:{key}")),
        (&format!("['agent:{HEX}', 'ip:10.0.0.0/8']"), format!("agent:{HEX} or ip:10.0.0.0/8")),
        (
            "{all: ['spiffe://p/worker/*', {not: 'ip:10.0.0.7'}]}",
            "spiffe://p/worker/* and not ip:10.0.0.7".to_owned(),
        ),
        ("{not: ['dns:a', 'dns:b']}", "not (dns:a or dns:b)".to_owned()),
        ("{any: ['dns:a', {all: ['dns:b', 'dns:c']}]}", "dns:a or (dns:b and dns:c)".to_owned()),
    ] {
        assert_eq!(allow(text).unwrap().to_string(), shown, "{text}");
    }
    assert!(allow("[]").unwrap().is_nobody());
}

#[test]
fn invalid_conditions_are_refused() {
    for (text, word) in [
        ("somebody", "invalid `allow` entry"),
        ("{al: [any]}", "combine"),
        ("{all: []}", "no conditions"),
        ("{all: any}", "needs a list"),
        ("{all: [any], any: [any]}", "exactly one key"),
        ("{}", "exactly one key"),
        ("plaintext", "accepts only TLS"),
        ("'agent:12'", "invalid `allow` entry"),
        ("[{not: {not: {not: {not: {not: {not: {not: {not: any}}}}}}}}]", "nested too deeply"),
    ] {
        let error = allow(text).err().unwrap_or_else(|| panic!("{text}"));
        assert!(error.message.contains(word), "{text}: {error}");
    }
    assert!(allow("{al: [any]}").err().unwrap().facts.contains(&("meant".into(), "all".into())));
    let deep = format!("{}any{}", "{not: ".repeat(5000), "}".repeat(5000));
    assert!(allow(&deep).is_err());
    let lists = format!("{}any{}", "{any: [".repeat(8), "]}".repeat(8));
    assert!(allow(&lists).is_ok());
    let within = "{not: {not: {not: {not: {not: {not: {not: {not: any}}}}}}}}";
    assert!(allow(within).is_ok());
}

#[test]
fn contradictory_keys_are_refused() {
    for (text, word) in [
        ("    plaintext: true\n    tls: {strict: false}", "has no effect"),
        ("    forward: a:1\n    e2e: never", "e2e: never"),
        ("    forward: a:1\n    e2e: never\n    tls: {strict: true}", "e2e: never"),
        ("    forward: a:1\n    e2e: never\n    plaintext: true", "e2e: never"),
        ("    forward: unix:run/a", "begin with /"),
        ("    path: /in", "only a WebSocket"),
        (
            &format!(
                "    forward: a:1\n    allow: ['agent:{HEX}', 'dns:a']\n    e2e: never\n    tls: {{strict: true, mtls: true}}"
            ),
            "only an end-to-end session proves",
        ),
        ("    limits: {connections: 0}", "connections"),
        ("    limits: {streams: many}", "streams"),
        ("    name: ''", "name"),
    ] {
        let error = listener(text).err().unwrap_or_else(|| panic!("{text}"));
        assert!(error.message.contains(word), "{text}: {error}");
    }
    assert!(listener("    forward: a:1\n    e2e: never\n    tls: {strict: true, mtls: true}").is_ok());
    assert!(listener("    forward: a:1\n    e2e: never\n    allow: any").is_ok());
    let plaintext = "    allow: [plaintext, any]\n    tls: {mtls: permissive, mtls_until: 2027-01-01}";
    assert!(listener(plaintext).unwrap().allow.mentions_plaintext());
    let over_quic = format!(
        "tls: {{ca: roots.pem}}\nlisteners:\n  - transport: quic\n    address: 127.0.0.1:1\n{plaintext}\n"
    );
    let error = parse_as(NodeKind::Agent, &over_quic).err().unwrap();
    assert!(error.message.contains("allow: plaintext, but QUIC"), "{error}");
    // In the listener's section it is an error; in the file's it is meant for the other listeners.
    let permissive = "{ca: r.pem, mtls: permissive, mtls_until: 2027-01-01}";
    let quic = "listeners: [{transport: quic, address: 'a:1'";
    let error = parse(&format!("{quic}, tls: {permissive}}}]")).err().unwrap();
    assert!(error.message.contains("mtls: permissive, but QUIC"), "{error}");
    let config = parse(&format!("tls: {permissive}\n{quic}}}, {{transport: tcp, address: 'a:2'}}]")).unwrap();
    let [over_quic, over_tcp] = &config.listeners[..] else { panic!() };
    assert_eq!(over_quic.tls.mtls, Mtls::Required);
    assert!(matches!(over_tcp.tls.mtls, Mtls::Permissive { .. }));
    for (text, word) in [
        ("    transport: tcp\n    e2e: never", "e2e: never"),
        ("    transport: tcp\n    tls: {strict: true}\n    e2e: never", "proves an agent's id"),
        ("    transport: quic\n    plaintext: true", "RFC 9001"),
        ("    transport: tcp\n    http_proxy: http://p:1", "only a WebSocket"),
        ("    transport: ws\n    http_proxy: https://p:1", "not the address of a proxy"),
        ("    transport: ws\n    http_proxy: http://p", "not the address of a proxy"),
        ("    transport: ws\n    path: in", "not the path"),
    ] {
        let error = peer(text).err().unwrap_or_else(|| panic!("{text}"));
        assert!(error.message.contains(word), "{text}: {error}");
    }
    let quic = "listeners: [{transport: quic, address: 'a:1', proxy_protocol: {accept: true}}]";
    assert!(parse(quic).err().unwrap().message.contains("only on TCP connections"));
    let spiffe = "agent: {}\npeers: [{id: 'spiffe://p/worker/a', transport: tcp, address: 'a:1'}]";
    assert!(parse(spiffe).err().unwrap().message.contains("verified certificate"));
    let by_name = "peers: [{id: by-name, transport: tcp, address: 'a:1'}]";
    assert!(parse(by_name).err().unwrap().message.contains("verified certificate"));
    assert!(parse(&format!("tls: {{ca: c, strict: true}}\n{by_name}")).is_ok());
    let abc = "peers: [{id: abc123, transport: tcp, address: 'a:1'}]";
    assert!(parse(abc).err().unwrap().message.contains("not a peer's id"));
}

#[test]
fn i7_a_proxys_secret_is_not_repeated() {
    let error = peer("    transport: ws\n    http_proxy: http://ann:hunter2@nowhere").err().unwrap();
    assert!(!error.to_string().contains("hunter2"), "{error}");
    let error = peer("    transport: ws\n    http_proxy: [http://ann:hunter2@p:1]").err().unwrap();
    assert!(!error.to_string().contains("hunter2"), "{error}");
}

/// An intermediary does not belong to the mesh: requirements for the mesh's certificates apply to it only if
/// the peer's own section has them.
#[test]
fn an_intermediary_may_have_any_certificate() {
    let tls = |own: &str| {
        let node = "tls: {ca: r.pem, strict: true, mtls: true, key_types: [ecdsa], required_sans: [.a]}";
        let peer = format!("id: {HEX}, transport: ws, address: 'a:1', intermediary: true{own}");
        parse_as(
            NodeKind::Agent,
            &format!("{node}\nlisteners: [{{transport: tcp, address: 'a:2'}}]\npeers: [{{{peer}}}]"),
        )
        .unwrap()
        .peers
        .remove(0)
        .tls
    };
    let free = tls("");
    assert!(!free.strict && free.keys == certus_pki::KeyPolicy::any() && free.required_sans.is_empty());
    let held = tls(", tls: {ca: web.pem}");
    assert!(held.strict && held.keys == certus_pki::KeyPolicy::any());
    assert!(tls(", tls: {strict: true, key_types: [ecdsa]}").keys != certus_pki::KeyPolicy::any());
}

#[test]
fn two_on_one_address_are_refused_with_the_line_of_the_second() {
    let two = |one: &str, other: &str| {
        parse(&format!("listeners:\n  - {{transport: {one}}}\n  - {{transport: {other}}}\n"))
    };
    for (one, other) in [
        ("tcp, address: '127.0.0.1:1'", "h2, address: '127.0.0.1:1'"),
        ("quic, address: '0.0.0.0:1'", "quic, address: '127.0.0.1:1'"),
        ("tcp, address: '[::1]:1'", "ws, address: '[::]:1'"),
    ] {
        let error = two(one, other).err().unwrap();
        assert!(error.message.contains("same address"), "{error}");
        assert_eq!(error.facts[0].1, "certus.yaml, line 3");
    }
    for (one, other) in [
        ("tcp, address: '127.0.0.1:1'", "quic, address: '127.0.0.1:1'"),
        ("tcp, address: '127.0.0.1:1'", "tcp, address: '127.0.0.2:1'"),
        ("tcp, address: '127.0.0.1:0'", "tcp, address: '127.0.0.1:0'"),
    ] {
        assert!(two(one, other).is_ok(), "{one}, {other}");
    }
    let peer = format!("peers: [{{id: {HEX}, transport: quic, address: 'a:1', listen: '127.0.0.1:1'}}]");
    let error = refused(&format!("listeners: [{{transport: tcp, address: '127.0.0.1:1'}}]\n{peer}"));
    assert!(error.to_string().contains("listener tcp-1"), "{error}");
}

#[test]
fn listeners_without_a_name_get_one() {
    let text = "listeners:
  - {transport: tcp, address: 'a:1'}
  - {transport: tcp, address: 'b:1'}
  - {transport: tcp, address: 'c:1', name: tcp-1-2}
  - {transport: h2, address: '[::1]:1'}
";
    let names: Vec<String> =
        parse(text).unwrap().listeners.into_iter().map(|listener| listener.name).collect();
    assert_eq!(names, ["tcp-1", "tcp-1-3", "tcp-1-2", "h2-1"]);
}

#[test]
fn likely_mistakes_are_warnings() {
    let now = "2026-11-22".parse().unwrap();
    let said = |text: &str| crate::warnings(&parse_as(NodeKind::Agent, text).unwrap(), now).join("\n");
    let one = |rest: &str| format!("tls: {{ca: c}}\nlisteners: [{{name: web, transport: tcp, {rest}}}]");
    for (text, word) in [
        (String::new(), "does nothing"),
        (one("address: '127.0.0.1:1', forward: 'a:1'"), "refuses all callers"),
        (one("address: '0.0.0.0:1', plaintext: true"), "plaintext from other machines"),
        (one("address: '127.0.0.1:1', allow: any, e2e: never"), "open to everybody"),
        (one("address: '127.0.0.1:1', tls: {mtls: true, allow_expired: 1d}"), "1d after their expiry"),
        (
            one(
                "address: '127.0.0.1:1', allow: [any, plaintext], tls: {mtls: permissive, mtls_until: 2026-11-20}",
            ),
            "no longer permissive",
        ),
        (one("address: '127.0.0.1:1', tls: {mtls: permissive, mtls_until: 2027-11-20}"), "has no plaintext"),
        (one("address: '127.0.0.1:1', forward: 'a:1', allow: ['dns:a']"), "callers show none"),
    ] {
        assert!(said(&text).contains(word), "{text}: {}", said(&text));
    }
    assert_eq!(said(&one("address: '127.0.0.1:1', plaintext: true")), "");
}

#[test]
fn limits_of_the_file_hold_unless_a_listener_or_peer_has_its_own() {
    let text = format!(
        "limits: {{connections: 5, idle_timeout: 1h, half_closed_timeout: off, drain_timeout: 30s}}
listeners:
  - {{transport: tcp, address: 'a:1'}}
  - {{transport: tcp, address: 'a:2', limits: {{connections: 6, idle_timeout: off, half_closed_timeout: 2m}}}}
peers:
  - {{id: {HEX}, transport: tcp, address: 'b:1'}}
  - {{id: {HEX}, transport: tcp, address: 'b:2', limits: {{drain_timeout: 1s, connections: 7, handshakes: 8}}}}
"
    );
    let config = parse(&text).unwrap();
    let of = |times: Times| {
        let secs = |limit: Option<Lifetime>| limit.map(Lifetime::secs);
        (secs(times.idle), secs(times.half_closed), times.drain.secs())
    };
    let listeners: Vec<_> = config.listeners.iter().map(|it| (it.limits.connections, of(it.times))).collect();
    assert_eq!(listeners, [(5, (Some(3_600), None, 30)), (6, (None, Some(120), 30))]);
    let peers: Vec<_> =
        config.peers.iter().map(|peer| (peer.connections_max, peer.handshakes_max, of(peer.times))).collect();
    assert_eq!(peers, [(10_000, 256, (Some(3_600), None, 30)), (7, 8, (Some(3_600), None, 1))]);
    for (wrong, said) in [
        ("limits: {idle_timeout: 0s}", "idle_timeout"),
        ("limits: {drain_timeout: 2d}", "drain_timeout"),
        ("limits: {half_closed_timeout: soon}", "half_closed_timeout"),
    ] {
        let error = parse(wrong).unwrap_err().to_string();
        assert!(error.contains(said), "{error}");
    }
    // A peer accepts no streams.
    let text = format!("peers: [{{id: {HEX}, transport: tcp, address: 'b:1', limits: {{streams: 1}}}}]");
    assert!(parse(&text).unwrap_err().to_string().contains("streams"));
}
