//! Services of a cluster: membership, the directory, drains, and what operators see.

use std::io::Read;
use std::time::Instant;

use rustix::process::Signal;
use serde_json::Value;

use super::backends::{Backend, answering, call, hold, spread, until_answering};
use crate::support::cluster::Group;
use crate::support::harness::{Daemon, port, until};

/// Starts a worker that knows only the manager `at`, and is a member of `service` unless that is empty.
pub(super) fn worker(group: &Group, id: &str, service: &str, at: &str, config: &str) -> Daemon {
    let member_of = if service.is_empty() { &[][..] } else { &["--member-of", service] };
    group.world.token(&format!("{id}.token"), &[&["--id", id], member_of].concat());
    let head = format!("id: {id}\nmanagers: ['{}']\ntoken_file: {id}.token\n", group.place(at).address);
    group.world.write(&format!("{id}.yaml"), &(head + config));
    start(group, id)
}

pub(super) fn start(group: &Group, id: &str) -> Daemon {
    let worker =
        group.world.daemon(&["worker", "start", "--data-dir", id, "--config", &format!("{id}.yaml")]);
    worker.wait_for_log("the node runs");
    worker
}

fn listener(service: &str, backend: &Backend, more: &str) -> String {
    let listener =
        format!("service: {service}, address: {}, forward: {}, allow: 'service:api'", port(), backend.port);
    format!("listeners: [{{{listener}, {more}}}]")
}

fn replica(group: &Group, id: &str, at: &str, more: &str) -> (Daemon, Backend) {
    let backend = Backend::new(id);
    (worker(group, id, "pay", at, &listener("pay", &backend, more)), backend)
}

pub(super) fn caller(group: &Group, id: &str, service: &str, at: &str) -> (Daemon, u16) {
    let local = port();
    (worker(group, id, service, at, &format!("peers: [{{service: pay, listen: {local}}}]")), local)
}

pub(super) fn json(group: &Group, line: &str) -> Value {
    let words = Vec::from_iter(line.split(' ').chain(["--json"]));
    serde_json::from_str(&group.world.run(&words).stdout).unwrap_or_default()
}

#[track_caller]
fn until_states(group: &Group, expected: &[&str]) {
    let info = || json(group, "service info pay");
    let is_so =
        || info()["replicas"].as_array().is_some_and(|all| all.iter().map(|one| &one["state"]).eq(expected));
    until(&format!("the replicas are {expected:?}"), is_so, || info().to_string());
}

fn no_call_fails_while_replicas_come_and_go(transport: &str) {
    let mut group = Group::of_one(&[]);
    let more = format!("transport: {transport}");
    let (first, mut backend) = replica(&group, "a", "m1", &more);
    until_states(&group, &["up"]);
    let (api, local) = caller(&group, "api-1", "api", "m1");
    assert_eq!(answering(local), ["a"], "{}", api.log());
    let (second, _backend) = replica(&group, "b", "m1", &more);
    until_answering(local, &["a", "b"], || api.log());
    let spread = spread(local, 200);
    assert!(spread.len() == 2 && spread.values().all(|calls| (90..=110).contains(calls)), "{spread:?}");

    // Traffic needs no manager, even after the caller's restart.
    group.kill("m1");
    assert_eq!(api.end(), 0);
    let api = start(&group, "api-1");
    let log = || api.log();
    until_answering(local, &["a", "b"], log);

    backend.stop();
    assert_eq!(answering(local), ["b"], "{}", log());
    backend.start();
    until_answering(local, &["a", "b"], log);

    first.signal(Signal::STOP);
    assert_eq!(answering(local), ["b"], "{}", log());
    first.signal(Signal::CONT);
    until_answering(local, &["a", "b"], log);

    group.world.run(&["node", "drain", "--wait", "--data-dir", "a"]).ok();
    assert_eq!(answering(local), ["b"], "{}", log());
    assert_eq!(first.end(), 0);
    let _first = start(&group, "a");
    until_answering(local, &["a", "b"], log);

    drop(second);
    assert_eq!(answering(local), ["a"], "{}", log());
}

#[test]
fn a_service_over_tcp() {
    no_call_fails_while_replicas_come_and_go("tcp");
}

#[test]
fn a_service_over_h2() {
    no_call_fails_while_replicas_come_and_go("h2");
}

#[test]
fn a_service_over_ws() {
    no_call_fails_while_replicas_come_and_go("ws");
}

#[test]
fn a_service_over_quic() {
    no_call_fails_while_replicas_come_and_go("quic");
}

#[test]
fn every_manager_knows_all_replicas_and_can_drain_them() {
    let group = Group::of_three();
    let (_first, mut backend) = replica(&group, "a", "m2", "");
    let _second = replica(&group, "b", "m3", "");
    until_states(&group, &["up", "up"]);
    let (api, local) = caller(&group, "api-1", "api", "m1");
    let log = || api.log();
    until("the list has arrived", || !call(local).is_empty(), log);
    until_answering(local, &["a", "b"], log);
    let list = || group.world.run(&["service", "list"]).ok().stdout;
    until("the list names the caller", || list().contains("2 of 2") && list().contains("api"), list);
    let explain = || group.world.run(&["explain", "api-1", "pay"]).stdout;
    until("explain follows the service", || explain().starts_with("2 of the 2 replicas"), explain);
    let flows = || group.world.run(&["cluster", "connections", "--by", "service"]).stdout;
    until("the replicas are one party", || flows().contains("service:pay (2)"), flows);

    group.world.run(&["node", "drain", "b", "--wait"]).ok();
    assert_eq!(answering(local), ["a"]);
    until_states(&group, &["up", "drained"]);
    let partly = explain();
    assert!(
        partly.starts_with("1 of the 2 replicas") && partly.contains("certus node undrain b"),
        "{partly}"
    );
    assert!(!json(&group, "cluster status")["alarms"].to_string().contains("replica"), "a drain is planned");

    backend.stop();
    until_states(&group, &["down", "drained"]);
    assert_eq!(call(local), "");
    api.wait_for_log("the service pay has no healthy replica");
    let status = json(&group, "cluster status");
    assert!(
        status["healthy"] == false && status["alarms"].to_string().contains("refuses connections"),
        "{status}"
    );

    group.world.run(&["node", "undrain", "b"]).ok();
    assert_eq!(answering(local), ["b"]);
    let unknown = group.world.run(&["service", "info", "pya"]);
    assert!(unknown.code == 1 && unknown.stderr.contains("pay"), "{}", unknown.stderr);
}

/// A paused stream or transaction looks like an idle connection.
#[test]
fn a_drain_closes_an_idle_connection_only_towards_its_timeout() {
    let group = Group::of_one(&[]);
    let _replica = replica(&group, "a", "m1", "");
    until_states(&group, &["up"]);
    let (_api, local) = caller(&group, "api-1", "api", "m1");
    for node in [&["a"][..], &["--data-dir", "a"]] {
        until("the replica takes calls", || call(local) == "a", String::new);
        let (mut held, began) = (hold(local), Instant::now());
        let closed = std::thread::spawn(move || (held.read(&mut [0]).unwrap(), began.elapsed()));
        let said = group.world.run(&[&["node", "drain", "--wait", "--timeout", "12s"], node].concat());
        assert!(said.stderr.contains("1 connection still open; closing the idle ones"), "{}", said.stderr);
        let (read, after) = closed.join().unwrap();
        assert!(read == 0 && after.as_secs() >= 12 - 7 + 3, "{after:?}");
        group.world.run(&[&["node", "undrain"], node].concat()).ok();
    }
}

#[test]
fn only_members_are_called_and_only_members_call() {
    let group = Group::of_one(&[]);
    let (_member, _backend) = replica(&group, "a", "m1", "");
    let (outside, other) = (Backend::new("b"), Backend::new("mail-1"));
    let outsider = worker(&group, "b", "", "m1", &listener("pay", &outside, ""));
    outsider.wait_for_log("the worker is not a member of pay");
    until_states(&group, &["up", "down"]);
    let (api, local) = caller(&group, "api-1", "api", "m1");
    assert_eq!(answering(local), ["a"], "{}", api.log());

    let (stranger, refused) = caller(&group, "web-1", "web", "m1");
    assert_eq!(answering(refused), [""]);
    stranger.wait_for_log("access_denied");

    // Wrong addresses give nobody the calls: not a worker without the name, nor another listener of a member.
    let (plain, reused, misled) = (port(), port(), port());
    let at = |port| format!("transport: h2, address: {port}, forward: {}, allow: any", other.port);
    let _mail = worker(&group, "mail-1", "mail", "m1", &format!("listeners: [{{{}}}]", at(plain)));
    let both =
        worker(&group, "both", "pay,mail", "m1", &format!("listeners: [{{service: mail, {}}}]", at(reused)));
    let peer =
        format!("service: pay, address: ['127.0.0.1:{plain}', '127.0.0.1:{reused}'], listen: {misled}");
    let _misled = worker(&group, "api-2", "api", "m1", &format!("peers: [{{{peer}}}]"));
    assert_eq!(answering(misled), [""]);
    both.wait_for_log("the listener is not a replica of pay");

    // A membership begins with a renewal, and ends with a revocation.
    let tokens = json(&group, "token list");
    let token = tokens["tokens"].as_array().unwrap().iter().find(|token| token["node_id"] == "b").unwrap();
    group.world.run(&["token", "set", token["id"].as_str().unwrap(), "--member-of", "pay"]).ok();
    group.world.run(&["cert", "rotate", "b"]).ok();
    until_answering(local, &["a", "b"], || api.log());
    group.world.run(&["node", "remove", "a", "--yes", "--wait"]).ok();
    assert_eq!(answering(local), ["b"], "{}", api.log());
    until_states(&group, &["up"]);
}
