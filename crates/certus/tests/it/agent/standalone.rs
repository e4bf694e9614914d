//! Agents without a cluster: configured, started, and known to each other by their keys.

use std::net::TcpStream;

use rustix::process::Signal;
use test_requirements::invariant;

use crate::support::harness::{World, answers, is_reached, open, port, service, until};
use crate::support::standalone_agent::start;

#[test]
fn agents_reach_each_other_by_their_ids_on_every_transport() {
    let world = World::new();
    let (second, second_id) = start(&world, "a2", None);
    assert_eq!(second.end(), 0);
    let service = service();
    for transport in ["tcp", "h2", "ws", "quic"] {
        let (there, here, stranger) = (port(), port(), port());
        world.write(
            "a1.yaml",
            &format!(
                "listeners:\n  - {{transport: {transport}, address: '127.0.0.1:{there}', forward: '127.0.0.1:{service}', allow: 'agent:{second_id}'}}\n"
            ),
        );
        let (first, first_id) = start(&world, "a1", Some("a1.yaml"));
        let peer = |listen: u16, id: &str| {
            format!(
                "peers:\n  - {{id: {id}, transport: {transport}, address: '127.0.0.1:{there}', listen: '127.0.0.1:{listen}'}}\n"
            )
        };
        world.write("a2.yaml", &peer(here, &first_id));
        world.write("a3.yaml", &peer(stranger, &first_id));
        let (second, same) = start(&world, "a2", Some("a2.yaml"));
        assert_eq!(same, second_id, "the id is kept in the data directory");
        until("the service is reached", || is_reached(here), || first.log() + &second.log());
        // An agent with another key is refused.
        let (third, _) = start(&world, "a3", Some("a3.yaml"));
        assert!(!is_reached(stranger), "{}", first.log());
        assert_eq!((first.end(), second.end(), third.end()), (0, 0, 0), "{transport}");
    }
}

#[test]
fn a_reload_applies_a_valid_configuration_and_reports_the_rest() {
    let world = World::new();
    let (first, second, service) = (port(), port(), service());
    let listener = |address: u16| {
        format!(
            "listeners:\n  - {{name: web, transport: tcp, address: '127.0.0.1:{address}', forward: '127.0.0.1:{service}', allow: any}}\n"
        )
    };
    world.write("a.yaml", &listener(first));
    let (agent, _) = start(&world, "a", Some("a.yaml"));
    let listens = |port: u16| TcpStream::connect(("127.0.0.1", port)).is_ok();
    assert!(listens(first));
    let says = |words: &'static str| {
        agent.signal(Signal::HUP);
        agent.wait_for_log(words);
    };
    world.write("a.yaml", "listeners: [");
    says("keeping the old one");
    assert!(listens(first), "{}", agent.log());

    // A full disk can leave an empty file.
    world.write("a.yaml", "# nothing\n");
    says("is empty, which would remove every listener and peer");
    assert!(listens(first), "{}", agent.log());

    world.write("a.yaml", &listener(second));
    says("the configuration was reloaded");
    until("the new listener listens", || listens(second), || agent.log());

    // Settings of the agent itself do not change, and this is reported.
    assert!(!agent.log().contains("keeping the old values"));
    world.write("a.yaml", &format!("data_dir: elsewhere\n{}", listener(second)));
    says("keeping the old values");
    agent.wait_for_log("data_dir");
    assert_eq!(agent.end(), 0);
}

/// An agent's certificate and roots are in its configuration, and change with it. `node shadow` shows
/// beforehand which peers a candidate would refuse.
#[test]
fn an_agents_own_certificates_are_reloaded_and_shadowed() {
    let world = World::new();
    for ca in ["old", "new"] {
        world.run(&["cert", "ca", "--cn", ca, "-o", ca]).ok();
        world.run(&["cert", "agent", "--cn", "db", "--ip", "127.0.0.1", "-o", ca]).ok();
    }
    world.run(&["cert", "agent", "--cn", "web", "-o", "old"]).ok();
    let read = |file: &str| std::fs::read_to_string(world.path(file)).unwrap();
    world.write("both.crt", &(read("old/ca.crt") + &read("new/ca.crt")));
    let (there, here, service) = (port(), port(), service());
    let tls = |ca: &str, pair: &str| {
        format!("tls: {{ca: {ca}, cert: {pair}.crt, key: {pair}.key, strict: true, mtls: true}}\n")
    };
    let listener = format!(
        "listeners:\n  - {{name: web, transport: tcp, address: '127.0.0.1:{there}', forward: '127.0.0.1:{service}', allow: 'dns:web'}}\n"
    );
    world.write("a.yaml", &(tls("old/ca.crt", "old/db") + &listener));
    world.write("new.yaml", &(tls("new/ca.crt", "new/db") + &listener));
    let (one, id) = start(&world, "a", Some("a.yaml"));
    let peer = format!(
        "peers:\n  - {{id: {id}, transport: tcp, address: '127.0.0.1:{there}', listen: '127.0.0.1:{here}'}}\n"
    );
    world.write("b.yaml", &(tls("both.crt", "old/web") + &peer));
    let (two, _) = start(&world, "b", Some("b.yaml"));
    until("the service is reached", || is_reached(here), || one.log() + &two.log());
    let mut live = open(here);
    assert!(answers(&mut live));

    let asks = |file: &str| world.run(&["node", "shadow", "--config", file, "--data-dir", "a"]);
    let said = asks("a.yaml");
    assert!(said.code == 0 && said.stdout.contains("none of "), "{}{}", said.stdout, said.stderr);
    let said = asks("new.yaml");
    assert!(said.code == 3 && said.stdout.contains("accepted by web"), "{}{}", said.stdout, said.stderr);
    let told = world.run(&["node", "shadow", "--config", "new.yaml", "--data-dir", "a", "--json"]).json();
    assert_eq!(told["refused"][0]["connection"]["name"], "web", "{told}");
    world.write("wrong.yaml", "listeners:\n  - {transport: pigeon}\n");
    let said = asks("wrong.yaml");
    assert!(said.failed(2, "CT-5102").stderr.contains("wrong.yaml"));
    assert!(answers(&mut live), "nobody was cut by asking: {}", one.log());

    world.write("a.yaml", &read("new.yaml"));
    one.signal(Signal::HUP);
    one.wait_for_log("was reloaded");
    assert!(!answers(&mut live), "{}", one.log());
    assert!(!is_reached(here), "{}", one.log());
    one.wait_for_log("terminated a live connection");
    let said = world.run(&["node", "failures", "--data-dir", "b"]).ok().stdout;
    assert!(said.contains("\n      hint        "), "{said}");
    two.wait_for_log(" hint=");
    assert_eq!((one.end(), two.end()), (0, 0));
}

#[test]
fn an_agent_starts_with_a_configuration_written_by_init() {
    let world = World::new();
    world.run(&["key", "new", "--key-type", "p256", "--out", "mesh.key"]).ok();
    let (there, here) = (port(), port());
    let service = service();
    for name in ["a1", "a2"] {
        let (file, address) =
            (format!("{name}.yaml"), format!("127.0.0.1:{}", if name == "a1" { there } else { port() }));
        let words = [
            "init",
            "--ca-key",
            "mesh.key",
            "--cn",
            name,
            "--ip",
            "127.0.0.1",
            "-o",
            &file,
            "--address",
            &address,
        ];
        world.run(&words).ok();
    }
    let text = |file: &str| std::fs::read_to_string(world.path(file)).unwrap();
    world.write(
        "a1.yaml",
        &format!("{}    forward: 127.0.0.1:{service}\n    allow: dns:a2\n", text("a1.yaml")),
    );
    let (first, first_id) = start(&world, "a1", Some("a1.yaml"));
    let peer = format!(
        "peers:\n  - {{id: {first_id}, transport: quic, address: '127.0.0.1:{there}', listen: '127.0.0.1:{here}'}}\n"
    );
    world.write("a2.yaml", &format!("{}{peer}", text("a2.yaml")));
    let (second, _) = start(&world, "a2", Some("a2.yaml"));
    until("the service is reached", || is_reached(here), || first.log() + &second.log());
    assert_eq!((first.end(), second.end()), (0, 0));
    let said = world.everything_said();
    invariant!(!said.contains("PRIVATE KEY"), "{said}");
}

/// `certus node strict` reports whether plaintext clients are left.
#[test]
fn a_node_says_whether_strict_is_safe() {
    let world = World::new();
    world.run(&["key", "new", "--key-type", "p256", "--out", "mesh.key"]).ok();
    let (there, service) = (port(), service());
    let address = format!("127.0.0.1:{there}");
    world.run(&["init", "--ca-key", "mesh.key", "--cn", "a1", "-o", "a1.yaml", "--address", &address]).ok();
    let written = std::fs::read_to_string(world.path("a1.yaml")).unwrap();
    let tls = written.split("listeners:").next().unwrap();
    let listener = |mtls: &str| {
        format!(
            "listeners:\n  - {{name: web, transport: tcp, address: '{address}', forward: '127.0.0.1:{service}', allow: ['dns:a2', plaintext], tls: {{{mtls}}}}}\n"
        )
    };
    world.write("a1.yaml", &format!("{tls}{}", listener("mtls: permissive, mtls_until: 2099-01-01")));
    let (first, _) = start(&world, "a1", Some("a1.yaml"));
    let asked = || world.run(&["node", "strict", "--data-dir", "a1"]);
    let said = asked();
    assert_eq!(said.code, 3, "{}", said.stderr);
    assert!(said.stdout.contains("no plaintext since counting began"), "{}", said.stdout);
    let mut plain = open(there);
    assert!(answers(&mut plain));
    let said = asked();
    assert!(said.stdout.contains("1 connection in plaintext now"), "{}", said.stdout);
    drop(plain);
    let no_more = || asked().stdout.contains("last plaintext connection at 2");
    until("it is gone", no_more, || asked().stdout);
    let said = world.run(&["node", "strict", "--data-dir", "a1", "--json"]);
    let told = said.json();
    let web = &told["listeners"][0];
    assert_eq!((web["connections"].as_u64(), web["ready"].as_bool()), (Some(1), Some(false)), "{told}");
    assert_eq!(web["callers"][0]["from"].as_str(), Some("127.0.0.1"), "{told}");
    assert_eq!(first.end(), 0);
}
