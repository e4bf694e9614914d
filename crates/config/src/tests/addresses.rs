//! Addresses as people write them, Unix sockets, and ALPN.

use super::*;

fn listener(keys: &str) -> String {
    format!("id: a\nlisteners: [{{transport: tcp, {keys}}}]")
}

fn peer(keys: &str) -> String {
    format!("id: a\npeers: [{{transport: tcp, id: 'spiffe://prod/worker/b', address: 'b:9443', {keys}}}]")
}

#[test]
fn the_forms_of_nginx_become_host_and_port() {
    for (written, address, local) in [
        ("9443", "0.0.0.0:9443", "127.0.0.1:9443"),
        ("':9443'", "0.0.0.0:9443", "127.0.0.1:9443"),
        ("'*:9443'", "0.0.0.0:9443", "0.0.0.0:9443"),
        ("'[::]:9443'", "[::]:9443", "[::]:9443"),
    ] {
        assert_eq!(parse(&listener(&format!("address: {written}"))).unwrap().listeners[0].address, address);
        assert_eq!(
            parse(&peer(&format!("listen: {written}"))).unwrap().peers[0].listen.as_deref(),
            Some(local)
        );
    }
    for (written, forward) in [
        ("8080", "127.0.0.1:8080"),
        ("http://web:8080/", "web:8080"),
        ("http://web", "web:80"),
        ("http://[::1]", "[::1]:80"),
        ("grpc://web.:50051", "web.:50051"),
        ("http://unix:/run/web.sock:/", "unix:/run/web.sock"),
        ("unix:///run/web.sock", "unix:/run/web.sock"),
    ] {
        let config = parse(&listener(&format!("address: 9443, forward: '{written}'"))).unwrap();
        assert_eq!(config.listeners[0].forward.as_ref().unwrap().to_string(), forward);
    }
}

#[test]
fn a_socket_is_private_unless_it_has_a_group() {
    for (keys, mode) in [("", 0o600), ("owner: app", 0o600), ("group: app", 0o660), ("mode: 0666", 0o666)] {
        let config = parse(&peer(&format!("listen: 'unix:/run/b.sock', {keys}"))).unwrap();
        assert_eq!(config.peers[0].socket_access.mode, mode, "{keys}");
    }
}

#[test]
fn what_cannot_work_is_refused() {
    let two = |first: &str, second: &str| {
        let entry = |listen| {
            format!("{{transport: tcp, id: 'spiffe://prod/worker/b', address: 'b:1', listen: '{listen}'}}")
        };
        format!("id: a\npeers: [{}, {}]", entry(first), entry(second))
    };
    for (text, expected) in [
        (listener("address: *:9443"), "needs quotes"),
        (listener("address: [::]:9443"), "needs quotes"),
        ("listeners:\n  - transport: tcp\n    address: [::1]:9443".to_owned(), "needs quotes"),
        (listener("address: 70000"), "not an address"),
        (listener("address: 'unix:/run/a.sock'"), "a listener needs HOST:PORT"),
        (listener("address: 9443, forward: 9443"), "the listener's own address"),
        (listener("address: 9443, forward: 'https://web:443'"), "knows no URLs"),
        (listener("address: 9443, forward: 'http://web:80/api'"), "knows no URLs"),
        (
            listener("address: 9443, forward: 'unix:/a.sock', forward_from: 127.0.0.2"),
            "only a service at HOST:PORT",
        ),
        (listener("address: 9443, forward: 8080, forward_from: '::1'"), "both be IPv4"),
        (listener("address: 9443, alpn: 'h2,http/1.1'"), "not a list"),
        (listener("address: 9443, alpn: certus-e2e/1"), "not a list"),
        (listener("address: 9443, alpn: h2").replace("tcp", "h2"), "only `tcp`"),
        (peer("alpn: [h2, http/1.1]"), "offers one protocol"),
        (peer("listen: 9080, group: app"), "only a Unix socket"),
        (peer("listen: 'unix:b.sock'"), "must begin with /"),
        (peer(&format!("listen: 'unix:{}'", "/long".repeat(30))), "does not fit"),
        (peer("listen: 'unix:/run/b.sock', mode: 0640"), "0600, 0660 or 0666"),
        (two("unix:/run/b.sock", "unix:///run/b.sock"), "the same address"),
        (two("localhost:9080", "127.0.0.1:09080"), "the same address"),
    ] {
        let message = refused(&text).message;
        assert!(message.contains(expected), "{text}: {message}");
    }
}
