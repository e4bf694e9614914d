//! A listener with `bearer` is closed to callers without a token, and to keys that were withdrawn.

use std::fs;
use std::net::TcpListener;

use rustix::process::Signal;

use super::{listener, peer, token, world};
use crate::acme::listeners::ask;
use crate::support::harness::{World, answers, is_reached, open, port, service, until};
use crate::support::standalone_agent::start;

/// The status of a request for a WebSocket.
pub(super) fn status(world: &World, port: u16, token: &str) -> String {
    let mut curl =
        world.command_of("curl".as_ref(), &["-sk", "--http1.1", "-m", "20", "-o", "answer", "-D", "-"]);
    let authorization = format!("Authorization: Bearer {token}");
    for header in [
        "Connection: Upgrade",
        "Upgrade: websocket",
        "Sec-WebSocket-Version: 13",
        "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==",
        "Sec-WebSocket-Protocol: certus.v1",
        if token.is_empty() { "Accept: */*" } else { &authorization },
    ] {
        curl.args(["-H", header]);
    }
    curl.arg(format!("https://127.0.0.1:{port}/certus"));
    world.run_with(curl, "").stdout.split(' ').nth(1).unwrap_or("none").to_owned()
}

#[test]
fn an_agent_needs_a_token_unless_allow_names_it() {
    let (world, service) = (world(), service());
    token(&world, "reports.jwt", &["--subject", "dev:reports", "--audience", "db"]);
    let ids = ["server", "caller"].map(|dir| {
        let (agent, id) = start(&world, dir, None);
        assert_eq!(agent.end(), 0);
        id
    });
    for transport in ["h2", "ws", "quic"] {
        let (there, [bare, in_session, with_token]) = (port(), [port(), port(), port()]);
        let configure = |allow: &str| {
            world.write("server.yaml", &listener(transport, there, service).replace("jwt:reports", allow))
        };
        let one = |id: &str, here: u16, more: &str| {
            format!(
                "{{id: '{id}', transport: {transport}, address: '127.0.0.1:{there}', listen: '127.0.0.1:{here}'{more}}}"
            )
        };
        let peers = [
            one("by-name", bare, ""),
            one(&ids[0], in_session, ""),
            one("by-name", with_token, ", bearer_file: reports.jwt"),
        ];
        world.write(
            "caller.yaml",
            &format!("tls: {{ca: c/ca.crt, strict: true}}\npeers: [{}]", peers.join(", ")),
        );
        configure("[]");
        let (server, _) = start(&world, "server", Some("server.yaml"));
        let (caller, _) = start(&world, "caller", Some("caller.yaml"));
        for (reloads, (allow, expected)) in [
            ("any", [false, false, true]),
            ("{not: 'jwt:mallory'}", [false, false, true]),
            ("{all: [any, not: 'jwt:dev:*']}", [false, false, false]),
            (&format!("['jwt:*', 'agent:{}']", ids[1]), [false, true, true]),
            (&format!("{{not: 'agent:{}'}}", ids[0]), [false, false, false]),
            ("'jwt:dev:*'", [false, false, true]),
        ]
        .into_iter()
        .enumerate()
        {
            configure(allow);
            server.signal(Signal::HUP);
            until("it has reloaded", || server.log().matches("reloaded").count() > reloads, || server.log());
            let reached = || [bare, in_session, with_token].map(is_reached);
            let seen = || format!("{transport}, {allow}: {:?}\n{}{}", reached(), server.log(), caller.log());
            // A refused caller pauses before it dials again, so only an admission may take time.
            let is_expected = || {
                let reached = reached();
                assert!(
                    reached.iter().zip(expected).all(|(reached, expected)| expected || !reached),
                    "{}",
                    seen()
                );
                reached == expected
            };
            until("the right callers are admitted", is_expected, seen);
        }
        if transport == "ws" && test_requirements::has_program("curl") {
            assert_eq!(status(&world, there, ""), "401");
        }
        assert_eq!((server.end(), caller.end()), (0, 0));
    }
}

#[test]
fn a_rule_can_need_an_agent_and_its_token() {
    let (world, service) = (world(), service());
    token(&world, "reports.jwt", &["--subject", "reports", "--audience", "db"]);
    let [server_id, caller_id] = ["server", "caller"].map(|dir| {
        let (agent, id) = start(&world, dir, None);
        assert_eq!(agent.end(), 0);
        id
    });
    for transport in ["h2", "ws"] {
        for (allow, expected) in [
            (format!("{{all: ['jwt:reports', 'agent:{caller_id}']}}"), [true, false]),
            (format!("{{not: ['jwt:mallory', 'agent:{server_id}']}}"), [true, false]),
            (format!("{{not: ['jwt:mallory', 'agent:{caller_id}']}}"), [false, false]),
        ] {
            let (there, [in_session, bare]) = (port(), [port(), port()]);
            world.write("server.yaml", &listener(transport, there, service).replace("jwt:reports", &allow));
            let first = peer(transport, there, in_session).replace("by-name", &format!("'{server_id}'"));
            world
                .write("caller.yaml", &(first + peer(transport, there, bare).trim_start_matches("peers:\n")));
            let [(server, _), (caller, _)] =
                ["server", "caller"].map(|dir| start(&world, dir, Some(&format!("{dir}.yaml"))));
            assert_eq!([in_session, bare].map(is_reached), expected, "{transport} {allow}: {}", server.log());
            assert_eq!((server.end(), caller.end()), (0, 0));
        }
    }
}

#[test]
fn a_new_allow_does_not_open_the_former_service() {
    let world = world();
    token(&world, "reports.jwt", &["--subject", "guest", "--audience", "db"]);
    for transport in ["h2", "quic"] {
        let former = TcpListener::bind("127.0.0.1:0").unwrap();
        former.set_nonblocking(true).unwrap();
        let (there, here) = (port(), port());
        world.write("server.yaml", &listener(transport, there, former.local_addr().unwrap().port()));
        world.write("caller.yaml", &peer(transport, there, here));
        let [(server, _), (caller, _)] =
            ["server", "caller"].map(|dir| start(&world, dir, Some(&format!("{dir}.yaml"))));
        assert!(!is_reached(here));
        world.write("server.yaml", &listener(transport, there, service()).replace("jwt:reports", "'jwt:*'"));
        server.signal(Signal::HUP);
        until("the new service is reached", || is_reached(here), || server.log() + &caller.log());
        assert!(former.accept().is_err(), "{transport}");
        assert_eq!((server.end(), caller.end()), (0, 0));
    }
}

#[test]
fn i9_a_damaged_key_file_keeps_its_keys_and_a_deleted_one_ends_its_connections() {
    let (world, there, here) = (world(), port(), port());
    world.write("keys/README", "The keys of our issuer.\n");
    world.write("server.yaml", &listener("h2", there, service()));
    world.write("caller.yaml", &peer("h2", there, here));
    token(&world, "reports.jwt", &["--subject", "reports", "--audience", "db"]);
    let (server, _) = start(&world, "server", Some("server.yaml"));
    let (caller, _) = start(&world, "caller", Some("caller.yaml"));
    let both = || server.log() + &caller.log();
    let alert_is = |value: u8| {
        let series = format!("certus_source_failing{{source=\"keys\"}} {value}");
        until("the metric changes", || ask(&world, "server", "/metrics").contains(&series), both);
    };
    until("the service is reached", || is_reached(here), both);
    alert_is(0);
    let (mut kept, keys) = (open(here), fs::read_to_string(world.path("keys/login.json")).unwrap());
    assert!(answers(&mut kept));
    world.write("keys/login.json", &keys[..20]);
    alert_is(1);
    assert!(is_reached(here) && answers(&mut kept), "{}", both());
    fs::remove_file(world.path("keys/login.json")).unwrap();
    until("the connection ends", || !answers(&mut kept), both);
    assert!(!is_reached(here));

    world.write("keys/login.json", &keys);
    until("the service is reached again", || is_reached(here), both);
    alert_is(0);
    // The caller's HTTP/2 connection is older than this configuration.
    let mut kept = open(here);
    assert!(answers(&mut kept));
    world.write("server.yaml", &listener("h2", there, 1).replace("audience: db", "audience: web"));
    server.signal(Signal::HUP);
    until("the token's audience is no longer accepted", || !answers(&mut kept), both);
    assert!(!is_reached(here));
    assert_eq!((server.end(), caller.end()), (0, 0));
}

#[test]
fn config_check_says_whom_a_listener_admits() {
    let world = world();
    let bearer = "bearer: {keys: keys, issuer: login, audience: db}";
    let mutual = "tls: {mtls: true, strict: true, ca: c/ca.crt}";
    for (keys, admits, warning) in [
        (
            format!("{bearer}, allow: any"),
            "callers with a JWT from login for db, for any subject",
            "Write jwt:*",
        ),
        (
            format!("{bearer}, e2e: never, allow: {{not: 'jwt:dev:*'}}"),
            "callers with a JWT from login for db, except jwt:dev:*",
            "",
        ),
        ("allow: any".to_owned(), "every agent, even one with a newly generated key", ""),
        ("allow: {not: 'dns:a.internal'}".to_owned(), "", "Write agent:ID"),
        (
            format!("{mutual}, allow: {{not: 'spiffe://prod/worker/a'}}"),
            "callers with an identity of the cluster prod, except spiffe://prod/worker/a",
            "another origin",
        ),
    ] {
        let listener = format!("{{transport: h2, address: '127.0.0.1:1', forward: '127.0.0.1:2', {keys}}}");
        world.write(
            "a.yaml",
            &format!("tls: {{cert: c/localhost.crt, key: c/localhost.key}}\nlisteners: [{listener}]"),
        );
        let report = world.run(&["config", "check", "a.yaml", "--json"]).ok().json();
        assert_eq!(report["listeners"][0]["admits"][0].as_str().unwrap_or(""), admits);
        let said = report["warnings"][0].as_str().unwrap_or("");
        assert!(said.contains(warning) && said.is_empty() == warning.is_empty(), "{keys}: {said}");
    }
    world.write("a.yaml", &listener("h2", 1, 2).replace("keys: keys", "keys: nowhere"));
    assert!(world.run(&["config", "check", "a.yaml"]).failed(3, "CT-3101").stderr.contains("bearer.keys"));
}
