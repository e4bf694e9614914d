//! Nodes with an expired certificate: every output reports it, and they come back by themselves.

use rustix::process::Signal;
use serde_json::Value;

use crate::support::harness::{Daemon, World, until};

fn worker(world: &World, id: &str, token: &str) -> Daemon {
    let address = world.manager_address();
    let start = ["worker", "start", "--manager", &address, "--id", id, "--data-dir", id];
    world.daemon(&[&start[..], &["--token-file", token]].concat())
}

#[test]
fn an_expired_node_is_reported_and_renews_when_it_wakes() {
    let Some(world) = World::with_clock() else { return };
    let manager = world.manager();
    for id in ["web-1", "job-7"] {
        world.token(&format!("{id}.token"), &["--id", id, "--leaf-lifetime", "1h"]);
    }
    let (paused, gone) = (worker(&world, "web-1", "web-1.token"), worker(&world, "job-7", "job-7.token"));
    paused.ready(&world.path("web-1"));
    gone.ready(&world.path("job-7"));
    assert_eq!(gone.end(), 0);
    // A paused process, like a laptop that sleeps.
    paused.signal(Signal::STOP);
    world.advance_clock("61m");
    let state = |id: &str| world.run(&["node", "info", id, "--json"]).ok().json()["state"].clone();
    let expired = || ["web-1", "job-7"].iter().all(|id| state(id) == "expired");
    until("both are called expired", expired, || world.run(&["node", "list"]).stdout);
    let status = world.run(&["cluster", "status"]).ok().stdout;
    let back = "start it: it renews by itself; if it is too late for that, certus approve web-1";
    assert!(
        status.contains("web-1: its certificate expired") && status.contains(&back.replace("web-1", "ID")),
        "{status}"
    );
    let info = world.run(&["node", "info", "web-1"]).ok().stdout;
    assert!(info.contains(back), "{info}");

    paused.signal(Signal::CONT);
    until("it is connected again", || state("web-1") == "ok", || paused.log());

    // Nodes that no longer exist are removed in one step.
    let said = world.run(&["node", "remove", "--expired", "1s"]).failed(2, "CT-5101").stderr;
    assert!(said.contains("certus node remove --expired 1s --yes"), "{said}");
    let removed = world.run(&["node", "remove", "--expired", "1s", "--yes", "--json"]).ok().json();
    assert_eq!(removed["nodes"].as_array().unwrap().len(), 1, "{removed:#}");
    assert_eq!(removed["nodes"][0]["node"], "spiffe://prod/worker/job-7");
    let overdue = || world.run(&["cluster", "status", "--json"]).ok().json()["overdue"].clone();
    assert_eq!(overdue(), Value::Array(Vec::new()));

    // The audit log has the operator.
    let audit = world.run(&["cluster", "audit", "--node", "job-7", "--json"]).ok().json();
    let last = audit["entries"].as_array().unwrap().last().unwrap().clone();
    assert_eq!(last["event"], "node_revoked", "{audit:#}");
    assert!(last["by"].as_str().unwrap().starts_with("spiffe://prod/client/"), "{last:#}");
    let text = world.run(&["cluster", "audit", "--last", "3"]).ok().stdout;
    assert!(text.contains("node revoked") && text.ends_with("3 entries\n"), "{text}");
    assert_eq!((paused.end(), manager.end()), (0, 0));
}
