//! Calls by name while name servers fail. Each process gets its own `resolv.conf` in a mount namespace.

use std::net::{Ipv4Addr, UdpSocket};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use test_requirements::{has_program, is_root, skipped};

use crate::support::harness::{World, is_reached, port, service, until};

/// Answers each query for an IPv4 address with 127.0.0.1, or with SERVFAIL once `fails` is set.
fn answer_queries(socket: &UdpSocket, fails: &AtomicBool) {
    let mut query = [0; 512];
    while let Ok((_, client)) = socket.recv_from(&mut query) {
        let end = 12 + query[12..].iter().position(|byte| *byte == 0).unwrap() + 5;
        let code = if fails.load(Ordering::Relaxed) { 2 } else { 0 };
        let has_record = code == 0 && query[end - 4..end - 2] == [0, 1];
        let header = [query[0], query[1], 0x81, 0x80 | code, 0, 1, 0, has_record.into(), 0, 0, 0, 0];
        let record: &[u8] =
            if has_record { &[0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 127, 0, 0, 1] } else { &[] };
        socket.send_to(&[&header, &query[12..end], record].concat(), client).unwrap();
    }
}

fn resolving(world: &World, line: &str) -> Command {
    let script = "mount --bind resolv.conf /etc/resolv.conf && exec \"$@\"";
    let words = ["--mount", "sh", "-c", script, "-", env!("CARGO_BIN_EXE_certus")];
    world.command_of("unshare".as_ref(), &words.into_iter().chain(line.split(' ')).collect::<Vec<_>>())
}

#[test]
fn calls_by_name_outlast_a_silent_first_name_server_and_then_all_of_them() {
    if !is_root("port 53 and mount namespaces") || !has_program("unshare") {
        return;
    }
    let world = World::new();
    world.write("resolv.conf", "");
    if world.run_with(resolving(&world, "--version"), "").code != 0 {
        return skipped("mount namespaces cannot be made here");
    }
    let [high, low] = port().to_be_bytes();
    let [silent, working] = [2, 3].map(|host| Ipv4Addr::new(127, high, low, host));
    let (_silent, socket) = (UdpSocket::bind((silent, 53)).unwrap(), UdpSocket::bind((working, 53)).unwrap());
    let fails = Arc::new(AtomicBool::new(false));
    std::thread::spawn({
        let fails = fails.clone();
        move || answer_queries(&socket, &fails)
    });
    world.write("resolv.conf", &format!("nameserver {silent}\nnameserver {working}\n"));

    let _manager = world.manager();
    let manager = world.manager_address().replace("127.0.0.1", "manager.test");
    let (service, tcp, quic, by_tcp, by_quic) = (service(), port(), port(), port(), port());
    let id = "spiffe://prod/worker/web";
    world.token("token", &["--id", "web"]);
    world.write(
        "web.yaml",
        &format!(
            "listeners:
  - {{transport: tcp, address: '127.0.0.1:{tcp}', forward: 'service.test:{service}', allow: '{id}'}}
  - {{transport: quic, address: '127.0.0.1:{quic}', forward: 'service.test:{service}', allow: '{id}'}}
peers:
  - {{transport: tcp, id: '{id}', address: 'tcp.test:{tcp}', listen: {by_tcp}}}
  - {{transport: quic, id: '{id}', address: 'quic.test:{quic}', listen: {by_quic}}}"
        ),
    );
    let start = format!(
        "worker start --data-dir web --id web --manager {manager} --token-file token --config web.yaml"
    );
    let worker = world.daemon_with(resolving(&world, &start));
    std::thread::scope(|commands| {
        for line in [
            format!("node list --manager {manager}"),
            format!("cert info {}", manager.replace(".test", ".test.")),
        ] {
            let world = &world;
            commands.spawn(move || world.run_with(resolving(world, &line), "").ok());
        }
        worker.ready(&world.path("web"));
        for local in [by_tcp, by_quic] {
            let worker = &worker;
            commands.spawn(move || assert!(is_reached(local), "{}", worker.log()));
        }
    });

    fails.store(true, Ordering::Relaxed);
    let is_unresolved = || {
        assert!(is_reached(by_tcp), "{}", worker.log());
        world.run_with(resolving(&world, &format!("cert info tcp.test:{tcp}")), "").code != 0
    };
    until("a new process cannot resolve the name", is_unresolved, String::new);
    assert!(is_reached(by_tcp) && is_reached(by_quic), "{}", worker.log());
}
