//! The challenge dns-01: signed updates of a zone, whose records pebble reads, and programs that set them.

use std::process::Command;

use test_requirements::Bounded;
use test_requirements::has_program;

use crate::agent::start;
use crate::harness::{World, port, service, until};
use crate::name_server::{NameServer, SECRET, key, secret};
use crate::pebble::{listener, pebble, pebble_log, pebble_with, serial, state};

#[test]
fn a_zone_gets_and_loses_the_records_of_a_wildcard() {
    if !has_program("named") || !has_program("dig") || !has_program("pebble") {
        return;
    }
    let world = World::new();
    orders_for_a_wildcard(&world, &NameServer::bind(&world));
}

#[test]
fn knot_dns_understands_the_updates_too() {
    if !has_program("knotd") || !has_program("dig") || !has_program("nsupdate") || !has_program("pebble") {
        return;
    }
    let world = World::new();
    orders_for_a_wildcard(&world, &NameServer::knot(&world));
}

fn orders_for_a_wildcard(world: &World, server: &NameServer<'_>) {
    let names = server.address();
    let pebble = pebble_with(world, 3_600, &["-dnsserver", &names]);
    secret(world, "acme.key", &key("acme", SECRET));
    let own = port();
    let config = listener(&pebble, own, service(), &format!("dns_server: '{names}', dns_key_file: acme.key"));
    world.write("dns.yaml", &config.replace("[localhost]", "['*.example.test', example.test]"));
    let (node, _) = start(world, "dns", Some("dns.yaml"));
    let all = || node.log() + &pebble_log(world) + &server.log();
    until("dns-01 is answered", || serial(world, own).is_some(), all);
    until("the records are gone", || server.texts().is_empty(), all);
    assert_eq!(node.end(), 0);

    // An alias leads to the name that the key may change.
    world.write("dns.yaml", &config.replace("[localhost]", "[alias.example.test]"));
    let (node, _) = start(world, "alias", Some("dns.yaml"));
    let all = || node.log() + &pebble_log(world) + &server.log();
    until("the alias is followed", || serial(world, own).is_some(), all);
    assert_eq!(node.end(), 0);

    // As a crash leaves them.
    world.write("dns.yaml", &config.replace("[localhost]", "['*.example.test', example.test]"));
    let account = std::fs::read_dir(world.path("dns/acme")).unwrap().next().unwrap().unwrap().path();
    let mut orders = std::fs::read_dir(account).unwrap().map(|entry| entry.unwrap().path());
    let order = orders.find(|path| path.is_dir()).unwrap();
    std::fs::write(order.join("dns-records"), "_acme-challenge.example.test. left\n").unwrap();
    let update = format!(
        "server 127.0.0.1 {}\nupdate add _acme-challenge.example.test 60 TXT left\nsend\n",
        server.port
    );
    world.write("update", &update);
    let added = Command::new("nsupdate")
        .arg("-k")
        .arg(world.path("acme.key"))
        .arg(world.path("update"))
        .bounded_status();
    assert!(added.unwrap().success() && server.texts().contains("left"));
    let (node, _) = start(world, "dns", Some("dns.yaml"));
    until("what a crash left is gone", || server.texts().is_empty(), || node.log() + &server.log());
    assert_eq!(node.end(), 0);
}

#[test]
fn each_refusal_of_a_name_server_has_its_sentence() {
    if !has_program("named") || !has_program("pebble") {
        return;
    }
    let world = World::new();
    let bind = NameServer::bind(&world);
    let names = bind.address();
    let pebble = pebble_with(&world, 3_600, &["-dnsserver", &names]);
    let good = key("acme", SECRET);
    for (name, key, expected) in [
        ("example.test", key("acme", "b3RoZXJvdGhlcm90aGVyb3RoZXJvdGhl"), "has another secret for the key"),
        ("example.test", key("other", SECRET), "does not know the key"),
        ("www.example.test", good.clone(), "the key may not change this record"),
        ("example.invalid", good.clone(), "has no zone for this name"),
    ] {
        secret(&world, "acme.key", &key);
        let config = listener(&pebble, port(), 1, &format!("dns_server: '{names}', dns_key_file: acme.key"));
        world.write("dns.yaml", &config.replace("localhost]", &format!("{name}]")));
        let (node, _) = start(&world, "dns", Some("dns.yaml"));
        until(expected, || node.log().contains(expected), || node.log() + &bind.log());
        assert_eq!(node.end(), 0);
    }
}

/// Writes a program that appends its verb to `hook.log`, and then runs `script`. Returns the key that names it.
fn program(world: &World, script: &str) -> String {
    let hook = world.write("hook", &format!("#!/bin/sh\necho \"$1\" >> hook.log\n{script}\n"));
    std::fs::set_permissions(&hook, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    format!("dns_hook: '{}'", hook.display())
}

#[test]
fn a_program_that_hangs_or_fails_is_reported_and_called_again() {
    if !has_program("pebble") {
        return;
    }
    let world = World::new();
    let pebble = pebble(&world, 3_600);
    let config = |hook: &str| {
        let one = listener(&pebble, port(), 1, &format!("{hook}, dns_hook_timeout: 1s"));
        world.write("hook.yaml", &one.replace("[localhost]", "[example.test]"));
    };
    // It is ended with all that it started.
    config(&program(&world, "sleep 600 &\necho $! > child\nwait"));
    let (node, _) = start(&world, "node", Some("hook.yaml"));
    until("it is ended", || state(&world, "node")["failures"] == 1, || node.log() + &pebble_log(&world));
    node.wait_for_log("it did not end within 1 s");
    let child = std::fs::read_to_string(world.path("child")).unwrap();
    let runs =
        || std::fs::read(format!("/proc/{}/cmdline", child.trim())).is_ok_and(|words| !words.is_empty());
    until("the child is gone", || !runs(), || node.log());
    assert_eq!(node.end(), 0);

    // The record may be there, so each start and each order tries to remove it.
    let calls = |verb: &str| {
        let calls = std::fs::read_to_string(world.path("hook.log")).unwrap();
        calls.lines().filter(|call| *call == verb).count()
    };
    let cleanups = calls("cleanup");
    config(&program(&world, "head -c 1000000 /dev/zero | tr '\\0' x >&2\nexit 7"));
    let (node, _) = start(&world, "node", Some("hook.yaml"));
    until("it fails", || state(&world, "node")["failures"] == 2, || node.log() + &pebble_log(&world));
    let facts = state(&world, "node")["last_failure"]["facts"].clone();
    let said = facts["it says"].as_str().unwrap();
    assert!(facts["because"].as_str().unwrap().contains('7') && said.len() == 500, "{facts}");
    assert!(calls("cleanup") > cleanups, "{}", node.log());
    assert_eq!(node.end(), 0);
}

/// A hook may return before the record is there, as lego's users know it.
#[test]
fn the_ca_is_asked_when_the_name_servers_have_the_record() {
    if !has_program("named") || !has_program("nsupdate") || !has_program("pebble") {
        return;
    }
    let world = World::new();
    let bind = NameServer::bind(&world);
    let names = bind.address();
    let pebble = pebble_with(&world, 3_600, &["-dnsserver", &names]);
    secret(&world, "acme.key", &key("acme", SECRET));
    let update = format!(
        "[ $1 = present ] && change=\"update add $2 60 TXT $3\" || change=\"update delete $2 TXT $3\"\n\
         (sleep 1; printf 'server 127.0.0.1 {}\\n%s\\nsend\\n' \"$change\" | nsupdate -k acme.key) >/dev/null 2>&1 &",
        bind.port
    );
    let own = port();
    let hook = format!("{}, dns_server: '{names}'", program(&world, &update));
    let config = listener(&pebble, own, service(), &hook).replace("[localhost]", "[example.test]");
    world.write("late.yaml", &config);
    let (node, _) = start(&world, "late", Some("late.yaml"));
    let all = || node.log() + &pebble_log(&world) + &bind.log();
    until("there is a certificate", || serial(&world, own).is_some(), all);
    assert!(!node.log().contains("no certificate from the ACME CA"), "{}", all());
    assert_eq!(node.end(), 0);
}
