//! Failover and balancing among the addresses of a peer, without a cluster.

use std::sync::atomic::Ordering;

use rustix::process::Signal;

use super::backends::{Backend, answering, call, spread, until_answering};
use crate::support::agents::{TLS, agent, issue, world};
use crate::support::harness::{Daemon, World, port, until};

struct Replica {
    agent: Daemon,
    backend: Backend,
    port: u16,
}

fn replica(world: &World, name: &str, transport: &str, more: &str) -> Replica {
    let (backend, port) = (Backend::new(name), port());
    let listener = format!(
        "transport: {transport}, address: '127.0.0.1:{port}', forward: {}, allow: any, {more}",
        backend.port
    );
    Replica { agent: agent(world, name, &format!("{TLS}listeners: [{{{listener}}}]")).0, backend, port }
}

fn caller(world: &World, transport: &str, replicas: &[Replica], more: &str) -> (Daemon, u16) {
    let addresses = Vec::from_iter(replicas.iter().map(|replica| format!("127.0.0.1:{}", replica.port)));
    let local = port();
    let peer =
        format!("id: by-name, transport: {transport}, address: {addresses:?}, listen: {local}, {more}");
    (agent(world, "caller", &format!("{TLS}peers: [{{{peer}}}]")).0, local)
}

fn calls_are_spread_and_leave_a_replica_that_hangs_or_dies(transport: &str) {
    let world = world();
    let mut replicas = Vec::from(["a", "b", "c"].map(|name| replica(&world, name, transport, "")));
    let (caller, local) = caller(&world, transport, &replicas, "balance: least-connections");
    let log = || caller.log();
    until_answering(local, &["a", "b", "c"], log);
    let spread = spread(local, 300);
    assert!(spread.len() == 3 && spread.values().all(|calls| (90..=110).contains(calls)), "{spread:?}");

    replicas[0].agent.signal(Signal::STOP);
    assert_eq!(answering(local), ["b", "c"], "{}", log());
    replicas[0].agent.signal(Signal::CONT);
    until_answering(local, &["a", "b", "c"], log);

    replicas[1].backend.stop();
    if transport == "tcp" {
        // The listener has accepted the client's bytes before it learns of this, so they are not sent again.
        until("a call finds the service down", || call(local).is_empty(), log);
        until("the caller has noticed", || log().contains("before the service answered"), log);
    }
    assert_eq!(answering(local), ["a", "c"], "{}", log());
    drop(replicas.pop());
    assert_eq!(answering(local), ["a"], "{}", log());
    replicas[1].backend.start();
    until_answering(local, &["a", "b"], log);
}

#[test]
fn failover_over_tcp() {
    calls_are_spread_and_leave_a_replica_that_hangs_or_dies("tcp");
}

#[test]
fn failover_over_h2() {
    calls_are_spread_and_leave_a_replica_that_hangs_or_dies("h2");
}

#[test]
fn failover_over_ws() {
    calls_are_spread_and_leave_a_replica_that_hangs_or_dies("ws");
}

#[test]
fn failover_over_quic() {
    calls_are_spread_and_leave_a_replica_that_hangs_or_dies("quic");
}

#[test]
fn the_first_replica_gets_all_calls_unless_it_is_unhealthy_or_drained() {
    let world = world();
    let replicas = ["a", "b"].map(|name| replica(&world, name, "tcp", "health: {http: /healthz}"));
    let (caller, local) = caller(&world, "tcp", &replicas, "");
    let log = || caller.log();
    until_answering(local, &["a"], log);

    replicas[0].backend.is_healthy.store(false, Ordering::SeqCst);
    until_answering(local, &["b"], log);
    assert!(crate::support::harness::ask(&world.path("a"), "/ready").contains("answers /healthz with 503"));
    replicas[0].backend.is_healthy.store(true, Ordering::SeqCst);
    until_answering(local, &["a"], log);

    let drained = world.run(&["node", "drain", "--wait", "--data-dir", "a"]).ok().stdout;
    assert!(drained.contains("no connection is open"), "{drained}");
    assert_eq!(answering(local), ["b"]);
    // With all set aside, all are tried.
    world.run(&["node", "undrain", "--data-dir", "a"]).ok();
    world.run(&["node", "drain", "--wait", "--data-dir", "b"]).ok();
    assert_eq!(answering(local), ["a"]);
}

#[test]
fn each_entry_of_a_list_needs_its_own_name() {
    let world = world();
    issue(&world, "certs", "localhost", &[]);
    let nameless = replica(&world, "nameless", "tcp", "");
    let named = replica(&world, "named", "tcp", "tls: {cert: certs/localhost.crt, key: certs/localhost.key}");
    // Both are valid for 127.0.0.1, the name of the last entry.
    let (list, local) = (format!("localhost:{},localhost:{},127.0.0.1:1", nameless.port, named.port), port());
    let peer = format!("id: by-name, transport: tcp, address: '{list}', listen: {local}");
    let (caller, _) = agent(&world, "caller", &format!("{TLS}peers: [{{{peer}}}]"));
    assert_eq!(answering(local), ["named"], "{}", caller.log());
}
