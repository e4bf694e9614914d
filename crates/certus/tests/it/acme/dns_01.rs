//! The challenge dns-01: signed updates of a zone, whose records pebble reads, and programs that set them.

mod lookups;

use std::process::Command;

use test_requirements::Bounded;
use test_requirements::has_program;

use crate::support::harness::{World, port, service, until};
use crate::support::name_server::{NameServer, SECRET, key, secret};
use crate::support::pebble::{listener, pebble, pebble_log, pebble_with, serial, state};
use crate::support::standalone_agent::start;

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
    until("the records are gone", || !server.texts().contains('"'), all);
    assert_eq!(node.end(), 0);

    // An alias leads to the name that the key may change.
    world.write("dns.yaml", &config.replace("[localhost]", "[alias.example.test]"));
    let (node, _) = start(world, "alias", Some("dns.yaml"));
    let all = || node.log() + &pebble_log(world) + &server.log();
    until("the alias is followed", || serial(world, own).is_some(), all);
    assert_eq!(node.end(), 0);

    // The name itself is an alias of the zone's name, which has the SOA record.
    world.write("dns.yaml", &config.replace("[localhost]", "[shop.example.test]"));
    let (node, _) = start(world, "shop", Some("dns.yaml"));
    let all = || node.log() + &pebble_log(world) + &server.log();
    until("the zone is found", || serial(world, own).is_some(), all);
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
    until("what a crash left is gone", || !server.texts().contains('"'), || node.log() + &server.log());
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
        ("loop.example.test", good.clone(), "form a loop"),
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

#[test]
fn a_hook_that_is_not_executable_fails_the_check() {
    let world = World::new();
    world.write("hook", "#!/bin/sh\n");
    let acme = "{directory: 'https://localhost/dir', names: [example.test], dns_hook: hook}";
    let listener = "transport: tcp, address: '127.0.0.1:443', forward: '127.0.0.1:80', allow: any";
    world.write("a.yaml", &format!("listeners: [{{{listener}, tls: {{mtls: false, acme: {acme}}}}}]"));
    let checked = world.run(&["config", "check", "a.yaml"]);
    let said = checked.stdout + &checked.stderr;
    assert!(checked.code == 3 && said.contains("chmod +x"), "{said}");
}

/// Writes a program that appends its verb and the record's name to `hook.log`, and then runs `script`. Returns the key that
/// names it, by a relative path.
fn program(world: &World, script: &str) -> String {
    world.write_program("hook", &format!("#!/bin/sh\necho \"$1 $2\" >> hook.log\n{script}\n"));
    "dns_hook: hook".to_owned()
}

pub(crate) fn hook_calls(world: &World) -> Vec<String> {
    std::fs::read_to_string(world.path("hook.log")).unwrap().lines().map(str::to_owned).collect()
}

/// Returns the keys for a program that changes the zone a second after it has ended.
pub(crate) fn updating_hook(world: &World, bind: &NameServer<'_>) -> String {
    secret(world, "acme.key", &key("acme", SECRET));
    let update = format!(
        "[ $1 = present ] && change=\"update add $2 60 TXT \\\"$3\\\"\" || change=\"update delete $2 TXT \\\"$3\\\"\"\n\
         (sleep 1; printf 'server 127.0.0.1 {}\\nzone example.test\\n%s\\nsend\\n' \"$change\" | nsupdate -k acme.key) \
         >/dev/null 2>&1 &",
        bind.port
    );
    format!("{}, dns_server: '{}'", program(world, &update), bind.address())
}

#[test]
fn a_program_that_hangs_or_fails_is_reported_and_called_again() {
    if !has_program("pebble") {
        return;
    }
    let world = World::new();
    let pebble = pebble(&world, 3_600);
    let closed = port();
    let config = |hook: &str| {
        let one = listener(
            &pebble,
            port(),
            1,
            &format!("{hook}, dns_hook_timeout: 1s, dns_server: '127.0.0.1:{closed}'"),
        );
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
    let calls = |verb: &str| hook_calls(&world).iter().filter(|call| call.starts_with(verb)).count();
    let cleanups = calls("cleanup");
    config(&program(&world, "echo refused\nhead -c 1000000 /dev/zero | tr '\\0' x >&2\nexit 7"));
    let (node, _) = start(&world, "node", Some("hook.yaml"));
    until("it fails", || state(&world, "node")["failures"] == 2, || node.log() + &pebble_log(&world));
    let facts = state(&world, "node")["last_failure"]["facts"].clone();
    let said = facts["it says"].as_str().unwrap();
    assert!(
        facts["because"].as_str().unwrap().contains('7') && said.len() == 500 && said.starts_with("refused"),
        "{facts}"
    );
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
    let own = port();
    let config = listener(&pebble, own, service(), &updating_hook(&world, &bind));
    let config = config.replace("[localhost]", "[alias.example.test]");
    world.write("late.yaml", &config);
    let (node, _) = start(&world, "late", Some("late.yaml"));
    let all = || node.log() + &pebble_log(&world) + &bind.log();
    until("there is a certificate", || serial(&world, own).is_some(), all);
    assert!(!node.log().contains("no certificate from the ACME CA"), "{}", all());
    // As with lego, the program gets the end of the alias.
    assert_eq!(hook_calls(&world)[0], "present _acme-challenge.example.test.");
    assert_eq!(node.end(), 0);
}

/// Unsigned questions reach a view in which the name has a zone of its own.
#[test]
fn the_zone_is_found_in_the_view_of_the_key() {
    if !has_program("named") || !has_program("pebble") {
        return;
    }
    let world = World::new();
    std::fs::create_dir(world.path("dns")).unwrap();
    world.write("dns/inside", "$TTL 60\n@ SOA ns h 1 60 60 600 60\n@ NS ns\nns A 127.0.0.1\n");
    let views = "view outside { match-clients { key acme; }; ZONE };
        view inside { zone \"shop.example.test\" { type primary; file \"inside\"; }; };";
    let bind = NameServer::bind_with(&world, views);
    let names = bind.address();
    let pebble = pebble_with(&world, 3_600, &["-dnsserver", &names]);
    secret(&world, "acme.key", &key("acme", SECRET));
    let config = listener(&pebble, port(), 1, &format!("dns_server: '{names}', dns_key_file: acme.key"));
    world.write("dns.yaml", &config.replace("[localhost]", "[shop.example.test]"));
    let (node, _) = start(&world, "dns", Some("dns.yaml"));
    let is_set =
        || bind.log().lines().any(|line| line.contains("view outside") && line.contains("adding an RR"));
    until("the record is set", is_set, || node.log() + &bind.log());
    assert_eq!(node.end(), 0);

    // An algorithm that is not supported is found before the start.
    secret(&world, "acme.key", &key("acme", SECRET).replace("sha256", "md5"));
    let said = world.run(&["config", "check", "dns.yaml"]);
    assert!(said.code != 0 && (said.stdout + &said.stderr).contains("algorithm"));
}
