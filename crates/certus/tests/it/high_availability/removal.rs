//! A manager is removed or falls silent, while nodes are connected to it or other managers hang.

use std::io::Write;
use std::os::unix::net::UnixStream;

use rustix::process::Signal;

use crate::support::cluster::Group;
use crate::support::cluster::issuers::take_root_offline;
use crate::support::harness::Daemon;

/// Returns the manager to which `worker` connected last.
fn watches_at(group: &Group, worker: &str) -> Option<String> {
    let begins = format!("watch started node=spiffe://prod/worker/{worker} ");
    let last = |place: &crate::support::cluster::Place| {
        let log = place.daemon.as_ref()?.log();
        // Each line begins with its time.
        Some((log.lines().rfind(|line| line.contains(&begins))?.to_owned(), place.id.clone()))
    };
    group.places.iter().filter_map(last).max().map(|(_, manager)| manager)
}

/// Starts a worker until it is connected to `manager`: it chooses one at random.
fn worker_at(group: &Group, id: &str, manager: &str) -> Daemon {
    let mut worker = group.worker(id);
    let begin = std::time::Instant::now();
    loop {
        assert!(begin.elapsed() < crate::support::harness::DEADLINE, "{id} never watches at {manager}");
        worker.wait_for_log("watching the managers");
        if watches_at(group, id).as_deref() == Some(manager) {
            return worker;
        }
        worker.end();
        worker = group.world.daemon(&["worker", "start", "--data-dir", id]);
    }
}

#[test]
fn i10_a_revocation_waits_for_the_nodes_of_a_manager_that_was_removed_just_then() {
    let mut group = Group::of_three();
    // The workers must stay connected: one that reconnected and stopped soon afterwards would be waited for
    // too.
    let mut workers = Vec::new();
    for (round, options) in [&["--compromised"][..], &[]].into_iter().enumerate() {
        let removed = group.follower();
        let (id, bad) = (format!("web-{round}"), [format!("bad-{round}"), format!("worse-{round}")]);
        let worker = worker_at(&group, &id, &removed);
        let revoked = [group.worker(&bad[0]), group.worker(&bad[1])];

        // While the worker is paused, it is unknown what it accepts.
        worker.signal(Signal::STOP);
        let remove = ["manager", "remove", &removed, "--yes"];
        group.world.run(&[&remove[..], options].concat()).ok();
        let revoke = |id: &str, timeout: &str| {
            group.world.run(&["cert", "revoke", id, "--wait", "--timeout", timeout, "--json"])
        };
        // By then the others have connected to another manager.
        let said = revoke(&bad[0], "8s");
        let enforcement = &said.json()["enforcement"];
        let name = format!("spiffe://prod/worker/{id}");
        assert_eq!(said.code, 3, "{enforcement:#}\n{}", group.logs());
        assert_eq!(enforcement["moving"], serde_json::json!([name]), "{enforcement:#}");
        assert_eq!(enforcement["pending"], serde_json::json!([name]), "{enforcement:#}");

        // It continues, receives the revocation from another manager, and only then the command returns.
        worker.signal(Signal::CONT);
        let said = revoke(&bad[1], "50s").ok();
        assert!(!said.json()["enforcement"]["offline"].to_string().contains(&name), "{}", said.stdout);
        let revision = said.json()["revision"].as_u64().unwrap();
        let info = group.world.run(&["node", "info", &id, "--json"]).ok().json();
        assert!(info["enforces_revision"].as_u64().unwrap() >= revision, "{info:#}");

        // The removed manager was notified, and stopped.
        assert_eq!(group.take(&removed).ended(), 1);
        group.places.retain(|place| place.id != removed);
        drop(revoked);
        workers.push(worker);
        if group.places.len() < 3 {
            group.join(&format!("m{}", 4 + round));
            group.voters(3);
        }
    }
}

#[test]
fn i10_a_revocation_waits_for_the_nodes_of_a_manager_that_does_not_answer() {
    for signal in [Signal::KILL, Signal::STOP] {
        let group = Group::of_three();
        let (leader, lost) = (group.leader(), group.follower());
        let worker = worker_at(&group, "web", &lost);
        let _revoked = [group.worker("bad"), group.worker("worse")];
        worker.signal(Signal::STOP);
        group.daemon(&lost).signal(signal);
        let revoke = |options: &str| {
            let at = &group.place(&leader).address;
            group.world.line(&format!("cert revoke {options} --wait --json --manager {at}"))
        };
        let said = revoke("bad --timeout 6s");
        assert_eq!(said.code, 3, "{}{}", said.stdout, said.stderr);
        assert!(said.json()["enforcement"]["moving"].to_string().contains("worker/web"), "{}", said.stdout);

        worker.signal(Signal::CONT);
        group.daemon(&lost).signal(Signal::KILL);
        let said = revoke("worse --timeout 50s").ok();
        assert_eq!(said.json()["enforcement"]["offline"], serde_json::json!([]), "{}", said.stdout);
    }
}

#[test]
fn i10_after_a_planned_stop_a_revocation_waits_only_for_the_nodes_of_that_manager() {
    let mut group = Group::of_three();
    let stopped = group.follower();
    let (worker, away) = (worker_at(&group, "web", &stopped), worker_at(&group, "away", &group.leader()));
    let _revoked = group.worker("bad");
    away.signal(Signal::TERM);
    assert_eq!(away.ended(), 0);
    worker.signal(Signal::STOP);
    let manager = group.take(&stopped);
    manager.signal(Signal::TERM);
    assert_eq!(manager.ended(), 0);
    let said = group.world.line("cert revoke bad --wait --timeout 2s --json");
    worker.signal(Signal::CONT);
    assert_eq!(said.code, 3, "{}", said.stdout);
    let moving = said.json()["enforcement"]["moving"].to_string();
    assert!(moving.contains("worker/web") && !moving.contains("worker/away"), "{}", said.stdout);
}

#[test]
fn the_leader_is_removed_while_a_follower_hangs() {
    let group = Group::of(4, None, &[]);
    let leader = group.leader();
    let followers: Vec<_> = group.places.iter().filter(|place| place.id != leader).collect();
    // The first one would be asked first, to take over and to remove the leader.
    group.daemon(&followers[0].id).signal(Signal::STOP);
    let said = group.world.line(&format!("manager remove {leader} --yes --manager {}", followers[2].address));
    group.daemon(&followers[0].id).signal(Signal::CONT);
    assert_eq!(said.code, 0, "{}\n{}", said.stderr, group.logs());
    group.voters(3);
}

#[test]
fn a_manager_that_is_stopped_while_it_leaves_deletes_its_keys() {
    let mut group = Group::of_three();
    let (leader, id) = (group.leader(), group.follower());
    let leaving = group.take(&id);
    // The leader holds the removal back until the signal has arrived.
    group.daemon(&leader).signal(Signal::STOP);
    let mut socket = UnixStream::connect(group.world.path(&id).join("admin.sock")).unwrap();
    socket.write_all(b"POST /leave HTTP/1.1\r\nhost: certus\r\ncontent-length: 0\r\n\r\n").unwrap();
    leaving.wait_for_log("this manager asks to leave");
    leaving.signal(Signal::TERM);
    leaving.wait_for_log("the manager stops");
    group.daemon(&leader).signal(Signal::CONT);
    assert_eq!(leaving.ended(), 0);
    let keys = group.world.shell(&format!("find {id} -name '*key*'")).ok().stdout;
    assert_eq!(keys, "", "{}", group.logs());
}

#[test]
fn a_revocation_names_the_signer_of_its_list_that_has_only_just_begun_to_hang() {
    let group = Group::of_three();
    let (signer, leader) = (group.place(&group.follower()), group.place(&group.leader()));
    let world = &group.world;
    take_root_offline(world);
    world.write_secret("web.token", &world.line("token create --id web").ok().stdout);
    let start =
        ["worker", "start", "--token-file", "web.token", "--data-dir", "web", "--manager", &signer.address];
    world.daemon(&start).wait_for_log("watching the managers");

    signer.daemon.as_ref().unwrap().signal(Signal::STOP);
    let said = world.run(&["--manager", &leader.address, "cert", "revoke", "web"]);
    assert_eq!(said.code, 3);
    assert!(
        said.stdout.contains("once it learns"),
        "its nodes still accept the certificate: {}",
        said.stdout
    );
    assert!(said.stdout.contains(&format!("until {} is back", signer.id)), "{}", said.stdout);
}
