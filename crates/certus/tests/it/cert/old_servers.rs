//! `cert check` and `cert info` read servers with which the proxy would not talk, and each address of a name.

use std::net::TcpStream;

use test_requirements::has_program;

use crate::support::harness::{Daemon, World, port, until};

fn world() -> Option<World> {
    let world = has_program("openssl").then(World::new)?;
    world.line("ca init --preset mesh -o pki").ok();
    world.line("cert issue --role server old --key-type rsa2048 --lifetime 5d --ca pki").ok();
    world.line("cert issue --role server new --ca pki").ok();
    Some(world)
}

fn serve(world: &World, address: &str, name: &str, options: &str) -> Daemon {
    let line = format!("s_server -www -accept {address} -cert pki/{name}.crt -key pki/{name}.key {options}");
    let server =
        world.daemon_with(world.command_of("openssl".as_ref(), &Vec::from_iter(line.split_whitespace())));
    until("it listens", || TcpStream::connect(address).is_ok(), || server.log());
    server
}

#[test]
fn the_certificates_are_read_however_old_the_tls_is_and_however_the_handshake_ends() {
    let Some(world) = world() else { return };
    for (options, version, authorities) in [
        ("-tls1_2 -cipher AES256-GCM-SHA384", "TLS 1.2", 0),
        ("-tls1_2 -cipher ECDHE-RSA-AES256-SHA384", "TLS 1.2", 0),
        ("-tls1_2 -groups P-521 -cipher ECDHE", "TLS 1.2", 0),
        ("-tls1 -cipher AES128-SHA@SECLEVEL=0 -Verify 1 -CAfile pki/ca.crt", "TLS 1.0", 1),
        ("-tls1_1 -cipher ALL@SECLEVEL=0 -max_send_frag 512", "TLS 1.1", 0),
        ("-tls1_2 -Verify 1 -CAfile pki/ca.crt", "TLS 1.2", 1),
        ("-tls1_3 -groups P-521", "TLS 1.3", 0),
        ("-tls1_3 -Verify 1 -CAfile pki/ca.crt", "TLS 1.3", 1),
    ] {
        let address = format!("127.0.0.1:{}", port());
        let _server = serve(&world, &address, "old", options);
        let checked = world.line(&format!("cert check {address}"));
        assert!(
            checked.code == 3 && checked.stdout.contains("expires soon"),
            "{options}: {}",
            checked.stderr
        );
        let server = &world.line(&format!("cert info {address} --json")).ok().json()["server"];
        let seen = (server["version"].as_str(), server["client_authorities"].as_array().map(Vec::len));
        assert_eq!(seen, (Some(version), Some(authorities)), "{options}");
    }
}

#[test]
fn each_address_of_a_name_is_asked() {
    let Some(world) = world() else { return };
    world.write("hosts", "127.0.0.2 pair.test\n127.0.0.3 pair.test\n::1 pair.test\n");
    world.write("host.conf", "multi on\n");
    let with_hosts = |command: &str| {
        world.shell(&format!(
            "RESOLV_HOST_CONF=host.conf unshare --mount sh -c 'mount --bind hosts /etc/hosts && {command}'"
        ))
    };
    if with_hosts("true").code != 0 {
        return test_requirements::skipped("no mount namespace can be made");
    }
    let at = port();
    let certus = |line| with_hosts(&format!("{} cert {line} pair.test:{at}", env!("CARGO_BIN_EXE_certus")));
    let _first = serve(&world, &format!("127.0.0.2:{at}"), "new", "");
    let said = certus("check");
    assert!(said.code == 1 && said.stdout.contains("at 127.0.0.3"), "{}{}", said.stdout, said.stderr);
    let _second = serve(&world, &format!("127.0.0.3:{at}"), "old", "");
    let said = certus("check");
    assert!(said.code == 3 && said.stdout.contains("at 127.0.0.3"), "{}{}", said.stdout, said.stderr);
    let info = certus("info --json").ok().json();
    assert_eq!(
        [&info["certificates"], &info["other_servers"]].map(|all| all.as_array().unwrap().len()),
        [2, 1]
    );
}
