//! A revoked intermediate CA is refused, although the file with the trusted certificates has it.

use crate::support::harness::{World, answers, is_reached, open, port, service, until};
use crate::support::standalone_agent::start;

/// Makes `bob` below the first issuer, `srv` and `ann` below the second, and `chain.pem` with all three CAs.
fn site() -> World {
    let world = World::new();
    let issue = |name: &str| world.line(&format!("cert agent {name} --ip 127.0.0.1 --ca pki -o .")).ok();
    world.line("ca init -o pki").ok();
    issue("bob");
    world.line("ca add-issuer --ca pki").ok();
    issue("srv");
    issue("ann");
    world.line("ca crl --ca pki --output all.crl").ok();
    world.shell("cat pki/intermediate.crt pki/intermediate-2.crt pki/ca.crt > chain.pem").ok();
    world
}

fn revoke_first_issuer(world: &World) {
    world.line("cert revoke pki/intermediate.crt --ca pki").ok();
    world.line("ca crl --ca pki --output all.crl").ok();
}

#[test]
fn verification_fails() {
    let world = site();
    let commands = [
        "cert verify bob.crt --ca chain.pem --crl all.crl",
        "cert verify pki/intermediate.crt --ca chain.pem --crl all.crl",
        "cert verify bob.crt --ca pki/intermediate.crt",
    ];
    for command in commands {
        world.line(command).ok();
    }
    revoke_first_issuer(&world);
    for command in commands {
        let said = world.line(command);
        assert!(said.code == 1 && said.stderr.contains("revoked"), "{command}: {}", said.stderr);
    }
    world.line("cert verify ann.crt --ca chain.pem --crl all.crl").ok();
}

#[test]
fn a_listener_cuts_and_refuses_its_clients() {
    let world = site();
    let agent = |name: &str, more: &str, routes: String| {
        let tls = format!("ca: chain.pem, cert: {name}.crt, key: {name}.key, strict: true, mtls: true{more}");
        let file = format!("{name}.yaml");
        world.write(&file, &format!("tls: {{{tls}}}\n{routes}\n"));
        start(&world, &format!("{name}-data"), Some(&file)).0
    };
    let address = format!("transport: tcp, address: '127.0.0.1:{}'", port());
    let listener = format!("listeners: [{{{address}, forward: '127.0.0.1:{}', allow: any}}]", service());
    let server = agent("srv", ", crl: all.crl", listener);
    let [(_ann, of_ann), (_bob, of_bob)] = ["ann", "bob"].map(|name| {
        let local = port();
        (agent(name, "", format!("peers: [{{id: by-name, {address}, listen: '127.0.0.1:{local}'}}]")), local)
    });
    let mut stream = open(of_bob);
    assert!(answers(&mut stream));
    revoke_first_issuer(&world);
    until("the connection is cut", || !answers(&mut stream), || server.log());
    assert!(is_reached(of_ann) && !is_reached(of_bob), "{}", server.log());
}
