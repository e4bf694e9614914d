//! If a node is killed, no program takes what it has received for the whole.

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use rustix::process::Signal;

use crate::support::harness::{Daemon, World, port, until};
use crate::support::standalone_agent::start;

/// Only ends a test that hangs.
const LIMIT: Option<Duration> = Some(Duration::from_secs(60));

/// Returns a client's and the service's socket of one connection, after data has passed in both directions.
fn connect(port: u16, service: &TcpListener) -> [TcpStream; 2] {
    let mut client = TcpStream::connect(("127.0.0.1", port)).unwrap();
    client.write_all(b"a").unwrap();
    let mut accepted = None;
    let is_called = || {
        accepted = service.accept().ok();
        accepted.is_some()
    };
    until("the service is called", is_called, String::new);
    let mut served = accepted.unwrap().0;
    served.set_nonblocking(false).unwrap();
    served.write_all(b"b").unwrap();
    [client, served].map(|mut tcp| {
        tcp.set_read_timeout(LIMIT).unwrap();
        tcp.read_exact(&mut [0]).unwrap();
        tcp
    })
}

fn is_reset(tcp: &mut TcpStream) -> bool {
    tcp.read(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::ConnectionReset)
}

fn agent(world: &World, name: &str, config: &str) -> (Daemon, String) {
    let file = format!("{name}.yaml");
    world.write(&file, config);
    start(world, name, Some(&file))
}

#[test]
fn the_programs_beside_a_killed_node_see_a_reset() {
    let world = World::new();
    let service = TcpListener::bind("127.0.0.1:0").unwrap();
    service.set_nonblocking(true).unwrap();
    let forward = format!("forward: '{}', allow: any", service.local_addr().unwrap());
    let routes = ["tcp", "h2", "ws", "quic"].map(|transport| (transport, port(), port()));
    let plain = port();
    let mut listeners = format!(
        "listeners:\n  - {{transport: tcp, address: '127.0.0.1:{plain}', plaintext: true, e2e: never, {forward}}}\n"
    );
    for (transport, there, _) in routes {
        listeners += &format!("  - {{transport: {transport}, address: '127.0.0.1:{there}', {forward}}}\n");
    }
    let (server, id) = agent(&world, "server", &listeners);
    let peers = routes.map(|(transport, there, here)| {
        format!(
            "{{id: '{id}', transport: {transport}, address: '127.0.0.1:{there}', listen: '127.0.0.1:{here}'}}"
        )
    });
    let peers = format!("peers: [{}]", peers.join(", "));

    let (caller, _) = agent(&world, "caller", &peers);
    let mut connections = routes.map(|(transport, _, here)| (transport, connect(here, &service)));
    caller.end_by(Signal::KILL);
    for (transport, [client, _]) in &mut connections {
        assert!(is_reset(client), "the client, over {transport}");
    }

    let _caller = agent(&world, "next-caller", &peers);
    let mut connections = routes.map(|(transport, _, here)| (transport, connect(here, &service)));
    let mut without_tls = connect(plain, &service);
    server.end_by(Signal::KILL);
    for (transport, [_, served]) in &mut connections {
        assert!(is_reset(served), "the service, over {transport}");
    }
    assert!(without_tls.iter_mut().all(is_reset), "both ends of a listener without TLS");
}
