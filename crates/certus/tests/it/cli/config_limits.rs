//! Configurations that are too large, or that cannot work, are refused with a short error in plain words.

use crate::support::harness::World;

fn refused(world: &World, text: &str) -> String {
    world.write("c.yaml", text);
    let said = world.run(&["config", "check", "c.yaml"]).failed(3, "CT-5102").stderr;
    assert!(said.len() < 1_000, "{} bytes", said.len());
    said
}

#[test]
fn i6_an_endless_configuration_is_refused() {
    let world = World::new();
    for command in [&["config", "check"][..], &["node", "shadow", "--config"]] {
        let said = world.run(&[command, &["/dev/zero"]].concat());
        assert!(said.stderr.contains("the configuration is too large"), "{}", said.stderr);
    }
}

#[test]
fn i6_bombs_and_long_lines_have_short_errors() {
    let world = World::new();
    let mut bomb =
        "listeners:\n- transport: tcp\n  address: 127.0.0.1:1\n  allow:\n  - &a0 [any, any]\n".to_owned();
    for level in 1..8 {
        bomb += &format!("  - &a{level} [{}]\n", vec![format!("*a{}", level - 1); 9].join(", "));
    }
    assert!(refused(&world, &bomb).contains("the document has too many values"));
    let nested = format!("listeners: [{{allow: {}any{}}}]", "[".repeat(100), "]".repeat(100));
    assert!(refused(&world, &nested).contains("nested too deeply"));
    let long = "a ".repeat(100_000);
    for text in
        [format!("id: {long}"), format!("tls: {{mtls: {long}}}"), format!("? {long}\n: 1\n? {long}\n: 2")]
    {
        refused(&world, &text);
    }
}

#[test]
fn a_port_that_forwards_to_itself_is_refused() {
    let world = World::new();
    let listener = |transport: &str, address: &str, forward: &str| {
        format!(
            "listeners: [{{transport: {transport}, address: '{address}', forward: '{forward}', allow: any}}]"
        )
    };
    for (address, forward) in
        [("10.0.0.1:9", "10.0.0.1:9"), ("0.0.0.0:9", "127.0.0.1:9"), ("[::]:9", "localhost:9")]
    {
        assert!(refused(&world, &listener("tcp", address, forward)).contains("the listener's own address"));
    }
    for text in [listener("quic", "0.0.0.0:9", "127.0.0.1:9"), listener("tcp", "10.0.0.1:9", "127.0.0.1:9")] {
        world.write("c.yaml", &text);
        world.run(&["config", "check", "c.yaml", "--no-files"]).ok();
    }
    let peer = "peers: [{id: 'spiffe://prod/worker/db', transport: tcp, address: 'localhost:9', listen: '127.0.0.1:9'}]";
    assert!(refused(&world, peer).contains("the address that the peer connects to"));
}
