//! Workers whose certificate expired while they were paused or off: back by themselves, by an approval, or not at all.

use rustix::process::Signal;
use serde_json::Value;

use crate::support::approvals::{login_url, waiting};
use crate::support::harness::{Daemon, World, port, rotate, until};

/// Starts a cluster whose workers get certificates for an hour. Returns the manager and the URL for joining.
pub(crate) fn short_lived(world: &World) -> (Daemon, String) {
    let listen = format!("127.0.0.1:{}", port());
    let init = ["cluster", "init", "--name", "prod", "--data-dir", "m1", "--listen", &listen, "--no-start"];
    let made = world.run(&[&init[..], &["--json"]].concat()).ok().json();
    let manager = world.daemon(&["manager", "start", "--data-dir", "m1"]);
    manager.ready(&world.path("m1"));
    // The manager keeps its first certificate, which outlasts those of the workers.
    world.run(&["cluster", "set", "--leaf-lifetime", "1h"]).ok();
    let url = login_url(world);
    assert_eq!(made["login_url"], url.as_str(), "it is shown from the beginning");
    (manager, url)
}

fn worker(world: &World, url: &str) -> Daemon {
    world.daemon(&["worker", "start", "--manager", url, "--id", "web-1", "--data-dir", "w1"])
}

/// Approves web-1 as soon as it asks.
pub(crate) fn approve(world: &World, node: &Daemon, known: bool) {
    let asks = || waiting(world).iter().any(|one| one["id"] == "web-1" && one["known"] == known);
    until("it asks", asks, || node.log());
    world.run(&["approve", "web-1", "--yes"]).ok();
}

pub(crate) fn state(world: &World) -> Value {
    world.run(&["node", "info", "web-1", "--json"]).ok().json()["state"].clone()
}

/// Moves the clock past the end of the certificate of web-1, which must be paused or off.
pub(crate) fn expire(world: &World) {
    world.advance_clock("61m");
    assert_eq!(state(world), "expired");
}

#[test]
fn a_worker_that_slept_renews_by_itself_or_with_an_approval() {
    let Some(world) = World::with_clock() else { return };
    let (manager, url) = short_lived(&world);
    let node = worker(&world, &url);
    approve(&world, &node, false);
    node.ready(&world.path("w1"));
    let sleeps = || {
        node.signal(Signal::STOP);
        expire(&world);
        node.signal(Signal::CONT);
    };
    sleeps();
    until("it has renewed by itself", || state(&world) == "ok", || node.log());
    let audit = world.run(&["cluster", "audit", "--event", "node_renewed_after_expiry"]).ok().stdout;
    assert!(audit.contains("web-1") && audit.contains("1 entry"), "{audit}");

    // After the window an operator says one word, and nobody touches its machine.
    world.run(&["cluster", "set", "--recover-within", "never"]).ok();
    sleeps();
    approve(&world, &node, true);
    node.wait_for_log("certus approve web-1");
    until("it is back", || state(&world) == "ok", || node.log());
    assert_eq!((node.end(), manager.end()), (0, 0));
}

#[test]
fn a_worker_that_was_off_comes_back_or_is_forgotten() {
    let Some(world) = World::with_clock() else { return };
    let (manager, url) = short_lived(&world);
    world.run(&["cluster", "set", "--recover-within", "never"]).ok();
    let node = worker(&world, &url);
    approve(&world, &node, false);
    node.ready(&world.path("w1"));
    assert_eq!(node.end(), 0);
    expire(&world);
    let node = worker(&world, &url);
    approve(&world, &node, true);
    until("it is back", || state(&world) == "ok", || node.log());
    assert_eq!(node.end(), 0);

    // What nobody needs any more leaves the lists, and its alarm with it.
    world.run(&["cluster", "set", "--forget-after", "1s"]).ok();
    world.advance_clock("61m");
    until("it is forgotten", || state(&world) == "revoked", || manager.log());
    let status = world.run(&["cluster", "status", "--json"]).ok().json();
    assert_eq!(status["overdue"], Value::Array(Vec::new()));
    let is_listed = |options: &[&str]| {
        let listed = world.run(&[&["node", "list", "--json"], options].concat()).ok().json();
        listed["nodes"].to_string().contains("worker/web-1")
    };
    assert_eq!([&[][..], &["--all"], &["--revoked"]].map(is_listed), [false, true, true]);
    assert_eq!(manager.end(), 0);
}

/// A service starts its worker with the same words each time, also with the token of the first time.
#[test]
fn a_worker_that_was_off_past_its_end_renews_when_it_starts() {
    let Some(world) = World::with_clock() else { return };
    let (manager, _) = short_lived(&world);
    world.token("token", &["--id", "web-1"]);
    let address = world.manager_address();
    let start = ["worker", "start", "--manager", &address, "--id", "web-1", "--data-dir", "w1"];
    let start = [&start[..], &["--token-file", "token"]].concat();
    let node = world.daemon(&start);
    node.ready(&world.path("w1"));
    assert_eq!(node.end(), 0);
    expire(&world);
    let node = world.daemon(&start);
    until("it is back", || state(&world) == "ok", || node.log());
    node.ready(&world.path("w1"));
    assert!(!node.log().contains("waits for approval"), "nobody has to do anything: {}", node.log());
    let audit = world.run(&["cluster", "audit", "--event", "node_renewed_after_expiry"]).ok().stdout;
    assert!(audit.contains("web-1") && audit.contains("1 entry"), "{audit}");
    assert_eq!((node.end(), manager.end()), (0, 0));
}

/// One was paused, the other was off.
#[test]
fn a_worker_that_was_removed_while_it_slept_learns_it_and_stops() {
    let Some(world) = World::with_clock() else { return };
    let (manager, _) = short_lived(&world);
    let address = world.manager_address();
    let start = |id: &str| {
        let token = format!("{id}.token");
        let start = ["worker", "start", "--manager", &address, "--id", id, "--data-dir", id];
        world.daemon(&[&start[..], &["--token-file", &token]].concat())
    };
    let ids = ["web-1", "web-2"];
    let [paused, off] = ids.map(|id| {
        world.token(&format!("{id}.token"), &["--id", id]);
        let node = start(id);
        node.ready(&world.path(id));
        node
    });
    paused.signal(Signal::STOP);
    assert_eq!(off.end(), 0);
    let state = |id: &str| world.run(&["node", "info", id, "--json"]).ok().json()["state"].clone();
    world.advance_clock("61m");
    let expired = || ids.iter().all(|id| state(id) == "expired");
    until("their certificates expire", expired, || manager.log());
    for id in ids {
        world.run(&["node", "remove", id, "--yes"]).ok();
    }
    paused.signal(Signal::CONT);
    for node in [paused, start("web-2")] {
        let log = node.log_path().to_owned();
        assert_eq!(node.ended(), 1);
        let said = std::fs::read_to_string(log).unwrap();
        assert!(said.contains("CT-3109") && said.contains("removed from the cluster"), "{said}");
    }
    assert!(waiting(&world).is_empty(), "neither asks for an approval");
    assert_eq!(manager.end(), 0);
}

/// Copies the directory of web-1, and lets the node renew twice. The copy's certificate has then expired, and its
/// keys are older than the last two of the node.
fn copied(world: &World, node: &Daemon) {
    node.snapshot(&world.path("w1"), &world.path("w2"));
    for _ in 0..2 {
        world.advance_clock("31m");
        rotate(world, node, "web-1");
    }
}

/// Only one of the two may come back by itself, whether the other is awake or not.
#[test]
fn a_copy_that_slept_is_refused_and_named() {
    let Some(world) = World::with_clock() else { return };
    let (manager, url) = short_lived(&world);
    let node = worker(&world, &url);
    approve(&world, &node, false);
    node.ready(&world.path("w1"));
    copied(&world, &node);
    let start = ["worker", "start", "--manager", &url, "--id", "web-1", "--data-dir", "w2"];
    let named = || {
        let log = manager.log();
        let is_named =
            |line: &&str| line.contains("a copy of this node has renewed") && line.contains("web-1");
        log.lines().filter(is_named).count()
    };
    let copy = world.daemon(&start);
    until("the copy is noticed", || named() > 0, || copy.log());
    let refused = world.run(&["cluster", "audit", "--refused", "--node", "web-1"]).ok().stdout;
    assert!(refused.contains("node renewed") && refused.contains("refused, CT-"), "{refused}");
    assert_eq!(state(&world), "ok");
    assert_eq!(copy.end(), 0);

    node.signal(Signal::STOP);
    expire(&world);
    let before = named();
    let copy = world.daemon(&start);
    until("the copy that wakes first is noticed", || named() > before, || copy.log());
    assert_eq!(state(&world), "expired", "it got no certificate");
    node.signal(Signal::CONT);
    until("the node is back", || state(&world) == "ok", || node.log());
    assert_eq!((copy.end(), node.end(), manager.end()), (0, 0, 0));
}

/// Where an operator decides who comes back, the operator sees which one is the copy.
#[test]
fn a_copy_that_asks_for_approval_is_named() {
    let Some(world) = World::with_clock() else { return };
    let (manager, url) = short_lived(&world);
    world.run(&["cluster", "set", "--recover-within", "never"]).ok();
    let node = worker(&world, &url);
    approve(&world, &node, false);
    node.ready(&world.path("w1"));
    copied(&world, &node);
    node.signal(Signal::STOP);
    expire(&world);
    let copy = world.daemon(&["worker", "start", "--manager", &url, "--id", "web-1", "--data-dir", "w2"]);
    let code_of = |field: &str| {
        let asks = waiting(&world).into_iter().find(|one| one["id"] == "web-1" && one[field] == true);
        asks.map(|one| one["code"].as_str().unwrap().to_owned())
    };
    until("the copy asks", || code_of("older_key").is_some(), || copy.log());
    let listed = world.run(&["approve"]).ok().stdout;
    assert!(listed.contains("an older key") && listed.contains("is a clone or an old backup"), "{listed}");
    manager.wait_for_log("a copy of this node, or an old backup, asks");
    let refused = world.run(&["approve", "web-1", "--yes"]).failed(1, "CT-2106").stderr;
    assert!(refused.contains("a copy of it or an old backup"), "{refused}");

    node.signal(Signal::CONT);
    until("the node asks", || code_of("known").is_some(), || node.log());
    world.run(&["approve", &code_of("known").unwrap(), "--yes"]).ok();
    until("the node is back", || state(&world) == "ok", || node.log());
    assert_eq!((copy.end(), node.end(), manager.end()), (0, 0, 0));
}
