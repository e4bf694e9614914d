//! Callers that show a token instead of a certificate.

mod enforcement;
mod issuers;

use certus_node::system_clock;
use certus_pki::Lifetime;
use certus_pki::jwt::{JwtClaims, JwtSigner};
use test_requirements::has_python_module;
use test_requirements::{Bounded, invariant};

use crate::support::harness::{World, is_reached, port, service, until};
use crate::support::standalone_agent::start;

/// A CA, a server certificate, the key of an issuer of tokens, and its public half in `keys/`.
fn world() -> World {
    let world = World::new();
    world.run(&["ca", "init", "--preset", "mesh", "-o", "c"]).ok();
    world
        .run(&["cert", "issue", "--role", "server", "localhost", "--ip", "127.0.0.1", "--ca", "c", "-o", "c"])
        .ok();
    world.run(&["key", "new", "--out", "login.key"]).ok();
    std::fs::create_dir(world.path("keys")).unwrap();
    world.write("keys/login.json", &world.run(&["jwt", "keys", "login.key"]).ok().stdout);
    world
}

fn token(world: &World, file: &str, more: &[&str]) {
    let words = ["jwt", "create", "--key", "login.key", "--issuer", "login", "--out", file, "--force"];
    world.run(&[&words, more].concat()).ok();
}

fn listener(transport: &str, port: u16, service: u16) -> String {
    format!(
        "tls: {{cert: c/localhost.crt, key: c/localhost.key}}
listeners:
  - transport: {transport}
    address: 127.0.0.1:{port}
    forward: 127.0.0.1:{service}
    bearer: {{keys: keys, issuer: login, audience: db}}
    allow: jwt:reports
"
    )
}

fn peer(transport: &str, there: u16, here: u16) -> String {
    format!(
        "peers:
  - id: by-name
    transport: {transport}
    address: 127.0.0.1:{there}
    listen: 127.0.0.1:{here}
    bearer_file: reports.jwt
    tls: {{ca: c/ca.crt, strict: true}}
"
    )
}

#[test]
fn a_token_opens_a_service_over_every_transport_that_can_carry_one() {
    let world = world();
    let service = service();
    for transport in ["h2", "ws", "quic"] {
        let (there, here) = (port(), port());
        world.write("server.yaml", &listener(transport, there, service));
        world.write("caller.yaml", &peer(transport, there, here));
        // For another audience at first.
        token(&world, "reports.jwt", &["--subject", "reports", "--audience", "web"]);
        let (server, _) = start(&world, &format!("server-{transport}"), Some("server.yaml"));
        let (caller, _) = start(&world, &format!("caller-{transport}"), Some("caller.yaml"));
        let both = || server.log() + &caller.log();
        until(
            "the token is refused",
            || !is_reached(here) && server.log().contains("the JWT is for another audience"),
            both,
        );
        token(&world, "reports.jwt", &["--subject", "reports", "--audience", "db"]);
        // The log says which token it was, without the token.
        server.wait_for_log("reason token_audience; iss login; sub reports; kid ");
        until("the service is reached", || is_reached(here), both);
        // Another subject is known, but not allowed.
        token(&world, "reports.jwt", &["--subject", "web", "--audience", "db"]);
        until("web is refused", || !is_reached(here) && server.log().contains("jwt:web"), both);
        assert_eq!((server.end(), caller.end()), (0, 0));
        let secrets = std::fs::read_to_string(world.path("reports.jwt")).unwrap();
        invariant!(!world.everything_said().contains(secrets.trim()));
    }
}

#[test]
fn a_connection_ends_with_its_token_and_keys_can_be_replaced() {
    let mut world = world();
    if !world.shift_clock(0) {
        return;
    }
    let (service, there, here) = (service(), port(), port());
    world.write("server.yaml", &listener("h2", there, service));
    world.write("caller.yaml", &peer("h2", there, here));
    token(&world, "reports.jwt", &["--subject", "reports", "--audience", "db", "--ttl", "1h"]);
    let (server, _) = start(&world, "server", Some("server.yaml"));
    let (caller, _) = start(&world, "caller", Some("caller.yaml"));
    let both = || server.log() + &caller.log();
    until("the service is reached", || is_reached(here), both);
    let mut open = crate::support::harness::open(here);
    assert!(crate::support::harness::answers(&mut open));
    world.advance_clock("61m");
    until("the connection ends", || !crate::support::harness::answers(&mut open), both);
    server.wait_for_log("the bearer token expired");

    // A new key signs, the old one is gone.
    world.run(&["key", "new", "--out", "login.key", "--force"]).ok();
    token(&world, "reports.jwt", &["--subject", "reports", "--audience", "db"]);
    until("the new key is unknown", || !is_reached(here) && server.log().contains("unknown key"), both);
    world.write("keys/login.json", &world.run(&["jwt", "keys", "login.key"]).ok().stdout);
    until("the service is reached again", || is_reached(here), both);
    assert_eq!((server.end(), caller.end()), (0, 0));
}

/// kubelet replaces the files of a mounted secret all at once, by one link.
#[test]
fn the_keys_can_be_a_mounted_secret() {
    use std::os::unix::fs::symlink;

    let world = world();
    let mount = |generation: u32| {
        let files = format!("mounted/..{generation}");
        std::fs::create_dir_all(world.path(&files)).unwrap();
        world.write(&format!("{files}/login.json"), &world.run(&["jwt", "keys", "login.key"]).ok().stdout);
        symlink(format!("..{generation}"), world.path("mounted/..data_tmp")).unwrap();
        std::fs::rename(world.path("mounted/..data_tmp"), world.path("mounted/..data")).unwrap();
    };
    mount(1);
    symlink("..data/login.json", world.path("mounted/login.json")).unwrap();
    let (there, here) = (port(), port());
    world.write("server.yaml", &listener("h2", there, service()).replace("keys: keys", "keys: mounted"));
    world.write("caller.yaml", &peer("h2", there, here));
    token(&world, "reports.jwt", &["--subject", "reports", "--audience", "db"]);
    let (server, _) = start(&world, "server", Some("server.yaml"));
    let (caller, _) = start(&world, "caller", Some("caller.yaml"));
    let both = || server.log() + &caller.log();
    until("the service is reached", || is_reached(here), both);

    world.run(&["key", "new", "--out", "login.key", "--force"]).ok();
    mount(2);
    std::fs::remove_dir_all(world.path("mounted/..1")).unwrap();
    until("the old key is unknown", || !is_reached(here) && server.log().contains("unknown key"), both);
    token(&world, "reports.jwt", &["--subject", "reports", "--audience", "db"]);
    until("the service is reached again", || is_reached(here), both);
    assert_eq!((server.end(), caller.end()), (0, 0));
}

/// Older issuers sign with a secret that they share with the service.
#[test]
fn a_shared_secret_is_accepted_where_the_configuration_says_so() {
    let world = world();
    let secret = "a shared secret of at least 32 bytes";
    std::fs::create_dir(world.path("secrets")).unwrap();
    world.write_secret("secrets/old", secret);
    let sign = |secret: &str| {
        let claims = JwtClaims::new("login", "reports", "db", system_clock()(), Lifetime::from_hours(1));
        let token = claims.sign(&JwtSigner::Secret { id: "old", secret: secret.as_bytes() }).unwrap();
        world.write_secret("reports.jwt", &token);
    };
    sign("another secret of at least 32 bytes");
    let (there, here) = (port(), port());
    let by_secret = listener("h2", there, service())
        .replace("keys: keys, issuer: login", "keys: secrets, algorithm: HS256, issuer: login");
    world.write("server.yaml", &by_secret);
    world.write("caller.yaml", &peer("h2", there, here));
    let (server, _) = start(&world, "server", Some("server.yaml"));
    let (caller, _) = start(&world, "caller", Some("caller.yaml"));
    let both = || server.log() + &caller.log();
    until("a guess is refused", || !is_reached(here) && server.log().contains("signature is wrong"), both);
    sign(secret);
    until("the service is reached", || is_reached(here), both);
    assert_eq!((server.end(), caller.end()), (0, 0));
    invariant!(!world.everything_said().contains(secret));
}

#[test]
fn a_url_contains_the_token_or_names_its_file() {
    let world = world();
    let there = port();
    world.write("server.yaml", &listener("h2", there, service()));
    token(&world, "reports.jwt", &["--subject", "reports", "--audience", "db"]);
    let token = std::fs::read_to_string(world.path("reports.jwt")).unwrap();
    let token = token.trim();
    let (server, _) = start(&world, "server", Some("server.yaml"));
    for url in [
        format!("certus://{token}@localhost:{there}?ca-bundle=c/ca.crt"),
        format!("certus://localhost:{there}?ca-bundle=c/ca.crt&jwt-file=reports.jwt"),
        format!("certus-ca://.%2Fc%2Fca.crt@localhost:{there}?jwt-file=reports.jwt"),
    ] {
        let here = port();
        let peer = format!("{{id: by-name, transport: h2, address: '{url}', listen: '127.0.0.1:{here}'}}");
        world.write("caller.yaml", &format!("peers: [{peer}]\n"));
        let shown = world.run(&["config", "show", "caller.yaml"]).ok();
        invariant!(!shown.stdout.contains(token), "{}", shown.stdout);
        let (caller, _) = start(&world, "caller", Some("caller.yaml"));
        until("the service is reached", || is_reached(here), || server.log() + &caller.log());
        assert_eq!(caller.end(), 0);
    }
    assert_eq!(server.end(), 0);
    invariant!(!world.everything_said().contains(token));
}

#[test]
fn tokens_without_a_safe_place_are_refused_at_the_start() {
    let world = world();
    let check = |text: &str, expected: &str| {
        world.write("wrong.yaml", text);
        let said = world.run(&["config", "check", "wrong.yaml"]);
        assert!(said.code != 0 && said.stderr.contains(expected), "{expected}: {}", said.stderr);
    };
    check(&listener("tcp", 1, 2), "cannot carry a bearer token");
    check(
        &listener("h2", 1, 2).replace("    bearer:", "    tls: {mtls: true, ca: c/ca.crt}\n    bearer:"),
        "instead of a certificate",
    );
    check(&peer("tcp", 1, 2), "cannot carry a bearer token");
    check(
        &peer("h2", 1, 2)
            .replace("id: by-name", &format!("id: {}", "a".repeat(64)))
            .replace("strict: true", "strict: false"),
        "only sent to a verified peer",
    );
    let without = listener("h2", 1, 2).replace("    bearer: {keys: keys, issuer: login, audience: db}\n", "");
    check(&without, "accepts no bearer tokens");
}

#[test]
fn other_programs_read_our_tokens() {
    let world = world();
    token(&world, "reports.jwt", &["--subject", "reports", "--audience", "db"]);
    let verify =
        ["jwt", "verify", "reports.jwt", "--keys", "keys/login.json", "--issuer", "login", "--audience"];
    let said = world.run(&[&verify[..], &["db", "--json"]].concat()).ok().json();
    assert_eq!((&said["subject"], &said["audience"][0]), (&"reports".into(), &"db".into()));
    world.run(&[&verify[..], &["web"]].concat()).failed(1, "CT-1123");
    if !has_python_module("jwt") {
        return;
    }
    let script = r#"
import json, jwt
token = open("reports.jwt").read().strip()
keys = jwt.PyJWKSet.from_dict(json.load(open("keys/login.json")))
key = keys[jwt.get_unverified_header(token)["kid"]]
print(jwt.decode(token, key, algorithms=["ES256"], audience="db", issuer="login")["sub"])
"#;
    let output = std::process::Command::new("python3")
        .args(["-c", script])
        .current_dir(world.path(""))
        .bounded_output();
    let output = output.unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), "reports", "{error}");
}
