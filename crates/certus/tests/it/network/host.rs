//! The host's side of the proxy: Unix sockets, and addresses as people write them for nginx.

use std::fs::{self, Permissions};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::net::UnixStream;

use rustix::process::Signal;
use test_requirements::{has_program, is_root, skipped};

use crate::support::agents::{TLS, agent, run, world};
use crate::support::harness::{World, is_reached, port, service, until};

fn with_socket(world: &World, at: u16, service: u16, access: &str) -> String {
    let socket = world.path("web.sock");
    format!(
        "{TLS}listeners: [{{transport: tcp, address: '127.0.0.1:{at}', forward: {service}, allow: any}}]
peers: [{{transport: tcp, id: by-name, address: '127.0.0.1:{at}', listen: 'unix:{}', {access}}}]",
        socket.display()
    )
}

#[test]
fn the_owner_group_and_mode_of_a_peers_socket_decide_who_connects() {
    if !is_root("other users") || !has_program("curl") || !has_program("setpriv") {
        return;
    }
    let (world, at, service) = (world(), port(), service());
    fs::set_permissions(world.path(""), Permissions::from_mode(0o755)).unwrap();
    let (agent, _) = agent(&world, "a", &with_socket(&world, at, service, "owner: 4001"));
    let admitted = || {
        [(4001, 4001), (4002, 4100), (4003, 4003)].map(|(user, group)| {
            let curl = "curl -sS --unix-socket web.sock http://web/";
            run(&world, &format!("setpriv --reuid={user} --regid={group} --clear-groups {curl}")).1 == "hello"
        })
    };
    assert_eq!(admitted(), [true, false, false], "{}", agent.log());
    for (access, expected) in [("group: 4100", [false, true, false]), ("mode: '0660'", [false; 3])] {
        world.write("a.yaml", &with_socket(&world, at, service, access));
        agent.signal(Signal::HUP);
        until(access, || admitted() == expected, || agent.log());
    }

    let other = world.write_secret("other", "");
    fs::remove_file(world.path("web.sock")).unwrap();
    std::os::unix::fs::symlink(&other, world.path("web.sock")).unwrap();
    world.write("a.yaml", &with_socket(&world, at, service, "mode: '0666'"));
    agent.signal(Signal::HUP);
    agent.wait_for_log("is not a socket");
    assert_eq!(fs::metadata(other).unwrap().mode() & 0o777, 0o600);
}

#[test]
fn a_peers_socket_is_handed_over_replaced_after_a_crash_and_not_taken_from_another_process() {
    let (world, at, service) = (world(), port(), service());
    let config = with_socket(&world, at, service, "");
    let answers = || {
        let mut client = UnixStream::connect(world.path("web.sock")).unwrap();
        client.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
        client.read_exact(&mut [0; 5]).is_ok()
    };
    let file = || fs::metadata(world.path("web.sock")).unwrap();
    let (first, _) = agent(&world, "a", &config);
    assert!(answers() && file().mode() & 0o777 == 0o600);
    world.write("b.yaml", &with_socket(&world, port(), service, ""));
    let refused = world.line("agent start --data-dir b --config b.yaml");
    assert!(refused.stderr.contains("another process answers at"), "{}", refused.stderr);

    let second = world.daemon(&["agent", "start", "--data-dir", "a", "--config", "a.yaml", "--take-over"]);
    assert_eq!(first.ended(), 0);
    assert!(answers(), "{}", second.log());
    second.end_by(Signal::KILL);
    let _third = agent(&world, "a", &config);
    assert!(answers());
}

#[test]
fn a_port_alone_and_both_wildcards_listen_as_in_nginx() {
    if TcpListener::bind("[::1]:0").is_err() {
        return skipped("this machine has no IPv6");
    }
    let (world, at, local) = (world(), port(), port());
    let rest = format!("forward: 'http://localhost:{}/', allow: any", service());
    let listeners = [("tcp", "*"), ("tcp", "[::]"), ("quic", "[::]"), ("quic", "")]
        .map(|(transport, host)| format!("{{transport: {transport}, address: '{host}:{at}', {rest}}}"));
    let peer = format!("{{transport: tcp, id: by-name, address: '127.0.0.1:{at}', listen: {local}}}");
    let (agent, _) =
        agent(&world, "a", &format!("{TLS}listeners: [{}]\npeers: [{peer}]", listeners.join(", ")));
    assert!(is_reached(local), "{}", agent.log());
    assert!(TcpStream::connect(("::1", at)).is_ok());
    assert!(TcpStream::connect(("127.0.0.2", local)).is_err(), "a local port stays on loopback");
}

#[test]
fn config_check_warns_a_user_who_cannot_create_the_socket() {
    if !is_root("other users") || !has_program("setpriv") {
        return;
    }
    let world = World::new();
    fs::set_permissions(world.path(""), Permissions::from_mode(0o755)).unwrap();
    world.copy_binary(&world.path("certus"));
    let peer = format!(
        "id: 'spiffe://prod/worker/db', transport: tcp, address: 'db:1', listen: 'unix:{}'",
        world.path("db.sock").display()
    );
    fs::set_permissions(
        world.write("a.yaml", &format!("peers: [{{{peer}}}]")),
        Permissions::from_mode(0o644),
    )
    .unwrap();
    let (code, said) =
        run(&world, "setpriv --reuid=4001 --regid=4001 --clear-groups ./certus config check a.yaml");
    assert!(code == 0 && said.contains("cannot create"), "{said}");
}

#[test]
fn config_check_refuses_what_a_start_refuses() {
    let (world, at) = (world(), port());
    let dir = world.path("").display().to_string();
    world.write("file", "");
    fs::create_dir(world.path("open")).unwrap();
    fs::set_permissions(world.path("open"), Permissions::from_mode(0o777)).unwrap();
    let listener = |keys: &str| format!("listeners: [{{transport: tcp, forward: 8080, allow: any, {keys}}}]");
    let peer = |keys: &str| format!("peers: [{{transport: tcp, id: by-name, address: 'web:443', {keys}}}]");
    for (section, expected) in [
        (listener(&format!("address: '192.0.2.1:{at}'")), "no interface of this machine has 192.0.2.1"),
        (listener(&format!("address: {at}, forward_from: 192.0.2.1")), "is not an address of this machine"),
        (peer(&format!("listen: 'unix:{dir}/none/web.sock'")), "create the directory"),
        (peer(&format!("listen: 'unix:{dir}/file'")), "is not a socket"),
        (peer(&format!("listen: 'unix:{dir}/open/web.sock'")), "other users could replace"),
        (peer(&format!("listen: 'unix:{dir}/web.sock', group: no-such-group")), "there is no group"),
    ] {
        world.write("a.yaml", &format!("{TLS}{section}"));
        for command in ["config check a.yaml", "agent start --data-dir a --config a.yaml"] {
            let said = world.line(command);
            assert!(
                said.code != 0 && said.stderr.contains(expected),
                "{command}: {section}\n{}",
                said.stderr
            );
        }
        world.line("config check a.yaml --no-files").ok();
    }
}
