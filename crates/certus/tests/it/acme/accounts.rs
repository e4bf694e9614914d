//! What an ACME CA asks of an account, and of a certificate's successor.

use serde_json::json;
use test_requirements::{has_program, invariant};

use crate::support::harness::{World, service, until};
use crate::support::pebble::{credentials, listener, pebble, pebble_log, pebble_of, serial, state};
use crate::support::standalone_agent::start;

#[test]
fn an_account_is_bound_to_one_that_exists() {
    if !has_program("pebble") {
        return;
    }
    let world = World::new();
    let key = "zWNDZM6eQGHWpSRTPal5eIUYFTu7EajVIoguysqZ9wG44nMEtx3MUAsUDkMTQ12W";
    let more = json!({ "externalAccountBindingRequired": true, "externalAccountMACKeys": { "known": key } });
    let pebble = pebble_of(&world, 3_600, &[], &more);
    let write = |key: &str| {
        let path = world.write("eab.key", key);
        std::fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
    };
    let other = "b3RoZXJvdGhlcm90aGVyb3RoZXJvdGhlcm90aGVyb3RoZXJvdGhlcm90aGVyb3Ro";
    for (id, secret, expected) in [
        (None, "", "externalAccountRequired"),
        (Some("unknown"), key, "a key that is not known to the ACME server"),
        (Some("known"), other, "external account binding JWS verification error"),
    ] {
        write(secret);
        let binding = id.map_or_else(String::new, |id| format!("eab_id: {id}, eab_key_file: eab.key"));
        world.write("a.yaml", &listener(&pebble, pebble.tls, service(), &binding));
        let (node, _) = start(&world, "refused", Some("a.yaml"));
        until(expected, || node.log().contains(expected), || node.log() + &pebble_log(&world));
        let hint = if id.is_some() { "compare `eab_id`" } else { "set `eab_id`" };
        node.wait_for_log(hint);
        assert_eq!(node.end(), 0);
    }
    write(key);
    let binding = "eab_id: known, eab_key_file: eab.key";
    world.write("a.yaml", &listener(&pebble, pebble.tls, service(), binding));
    let (node, _) = start(&world, "a", Some("a.yaml"));
    until("it gets one", || serial(&world, pebble.tls).is_some(), || node.log() + &pebble_log(&world));
    assert_eq!(node.end(), 0);
    invariant!(!world.everything_said().contains(key));
}

/// After a restore from a backup, the node has a certificate that it replaced already.
#[test]
fn a_certificate_that_was_replaced_already_is_replaced_again() {
    if !has_program("pebble") {
        return;
    }
    let world = World::new();
    let pebble = pebble(&world, 86_400);
    let config =
        listener(&pebble, pebble.tls, service(), "").replace("[localhost]", "['127.0.0.1', localhost]");
    world.write("a.yaml", &config);
    let (node, _) = start(&world, "a", Some("a.yaml"));
    until("it gets one", || serial(&world, pebble.tls).is_some(), || node.log() + &pebble_log(&world));
    assert_eq!(node.end(), 0);
    let file = credentials(&world, "a").remove(0);
    let stored = std::fs::read(&file).unwrap();
    let serial_of = || {
        let said = world.run(&["cert", "info", file.to_str().unwrap(), "--json"]).ok().json();
        said["certificates"][0]["serial"].as_str().unwrap().to_owned()
    };
    let first = serial_of();
    for what in ["it is renewed", "it is renewed although it has a successor"] {
        std::fs::write(&file, &stored).unwrap();
        let (node, _) = start(&world, "a", Some("a.yaml"));
        world.run(&["acme", "renew", "localhost", "--data-dir", "a"]).ok();
        until(what, || serial_of() != first, || node.log() + &pebble_log(&world));
        assert_eq!(node.end(), 0);
    }
}

/// The CA's own roots change while nodes run.
#[test]
fn the_roots_of_the_ca_are_read_for_each_order() {
    if !has_program("pebble") {
        return;
    }
    let world = World::new();
    let pebble = pebble(&world, 86_400);
    world.run(&["ca", "init", "--preset", "mesh", "-o", "other"]).ok();
    let trust = |ca: &str| std::fs::copy(world.path(ca), world.path("roots.crt")).unwrap();
    trust("other/ca.crt");
    let config = listener(&pebble, pebble.tls, service(), "");
    world.write("a.yaml", &config.replace("ca: web/ca.crt", "ca: roots.crt"));
    let (node, _) = start(&world, "a", Some("a.yaml"));
    until("it is not trusted", || state(&world, "a")["failures"] == 1, || node.log());
    trust("web/ca.crt");
    world.run(&["acme", "renew", "--data-dir", "a"]).ok();
    until("it is trusted", || serial(&world, pebble.tls).is_some(), || node.log() + &pebble_log(&world));
    assert_eq!(node.end(), 0);
}
