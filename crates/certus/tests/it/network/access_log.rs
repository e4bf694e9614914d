//! Who has called whom: `access log`, and the line of each connection.

use std::fs;

use serde_json::{Value, json};

use super::backends::{Backend, call, hold};
use super::services::{json, start, worker};
use crate::support::cluster::Group;
use crate::support::harness::{Daemon, port, until};

/// Starts the replica `a` at `manager`, and the callers `api-1` and `job`. They have its address, so they send no probes.
fn shop(group: &Group, manager: &str, transport: &str, keys: &str) -> (Daemon, Backend, [(Daemon, u16); 2]) {
    let (backend, at) = (Backend::new("a"), port());
    let listener =
        format!("service: pay, transport: {transport}, address: {at}, forward: {}, {keys}", backend.port);
    let pay = worker(group, "a", "pay", manager, &format!("listeners: [{{{listener}}}]"));
    let callers = [("api-1", "api"), ("job", "")].map(|(id, service)| {
        let (local, peer) = (
            port(),
            format!("id: spiffe://prod/worker/a, transport: {transport}, address: '127.0.0.1:{at}'"),
        );
        (worker(group, id, service, "m1", &format!("peers: [{{{peer}, listen: {local}}}]")), local)
    });
    (pay, backend, callers)
}

/// Waits until the log has exactly these callers and numbers of connections.
#[track_caller]
fn until_logged(group: &Group, options: &str, expected: &Value) -> Value {
    let log = || json(group, &format!("access log {options}"));
    let brief = |log: Value| {
        Value::from_iter(
            log["calls"].as_array().into_iter().flatten().map(|row| json!([row["from"], row["connections"]])),
        )
    };
    until(&format!("the log has {expected}"), || brief(log()) == *expected, || log().to_string());
    log()
}

/// Makes `count` calls that succeed.
fn call_times(local: u16, count: usize) {
    (0..count).for_each(|_| until("the call succeeds", || !call(local).is_empty(), String::new));
}

#[test]
fn the_log_outlives_the_worker_a_lost_manager_and_a_restart_of_the_others() {
    let mut group = Group::of_three();
    let (pay, _backend, [(_api, by_api), (_job, by_job)]) = shop(&group, "m3", "tcp", "allow: service:api");
    call_times(by_api, 3);
    assert_eq!(call(by_job), "");
    // A worker that stops sends its last calls first, and the next process counts on.
    assert_eq!(pay.end(), 0);
    let pay = start(&group, "a");
    call_times(by_api, 2);
    assert_eq!(pay.end(), 0);
    let expected = json!([["spiffe://prod/worker/api-1", 5]]);
    let [first, second] = ["m1", "m2"].map(|id| format!("--to pay --manager {}", group.place(id).address));
    for at in [&first, &second] {
        until_logged(&group, at, &expected);
    }
    group.world.line("cert revoke a --yes").ok();

    ["m3", "m1", "m2"].into_iter().for_each(|id| group.kill(id));
    fs::remove_dir_all(group.world.path("m3")).unwrap();
    ["m1", "m2"].into_iter().for_each(|id| group.start_with(id, &[]));
    let log = until_logged(&group, &format!("{first} --from service:api"), &expected);
    assert_eq!(
        [&log["calls"][0]["to"], &log["calls"][0]["member_of"]],
        [&json!("service:pay"), &json!(["api"])]
    );
    let reasons = Vec::from_iter(log["incomplete"].as_array().unwrap().iter().map(|gap| &gap["reason"]));
    assert_eq!(reasons, ["no_reports"], "only the days before the cluster: {log}");
    assert!(log["notes"].to_string().contains("m3"), "{log}");
    let csv = group.world.line(&format!("access log {first} --csv")).ok().stdout;
    assert!(csv.contains(r#","service:pay","pay","spiffe://prod/worker/api-1","api","5","#), "{csv}");
    assert!(csv.contains(r#""","incomplete 20"#), "{csv}");
    for (filter, note) in [("--to pya", "no service `pya`"), ("--from apii", "no caller here")] {
        assert!(group.world.line(&format!("access log {filter}")).ok().stdout.contains(note), "{filter}");
    }
}

#[test]
fn calls_during_an_outage_arrive_later_and_a_crash_is_named() {
    let mut group = Group::of_one(&[]);
    let (pay, _backend, [(_api, local), _job]) = shop(&group, "m1", "h2", "access_log: true");
    group.world.write("cluster.yaml", "access: [{to: pay, from: service:api}]");
    group.world.line("apply cluster.yaml").ok();
    call_times(local, 1);
    group.kill("m1");
    call_times(local, 2);
    group.start("m1");
    until_logged(&group, "--to worker/a", &json!([["spiffe://prod/worker/api-1", 3]]));

    let _held = hold(local);
    group.world.write("cluster.yaml", "access: []");
    let plan = || group.world.line("apply cluster.yaml --dry-run").stdout;
    until("the plan counts them", || plan().contains("4 connections in the last day"), plan);
    group.world.line("apply cluster.yaml --yes").ok();
    let text = || fs::read_to_string(group.world.path("a/access.jsonl")).unwrap_or_default();
    until("each connection has a line", || text().lines().count() == 4, text);
    let lines = Vec::from_iter(text().lines().map(|line| serde_json::from_str::<Value>(line).unwrap()));
    let serial = &json(&group, "node info api-1")["live"][0]["serial"];
    assert_eq!(
        [&lines[0]["caller"], &lines[0]["serial"], &lines[0]["bytes_out"]],
        [&json!("spiffe://prod/worker/api-1"), serial, &json!(1)]
    );
    assert_eq!([&lines[0]["end"], &lines[3]["end"], &lines[3]["code"]], ["closed", "terminated", "CT-1108"]);

    pay.end_by(rustix::process::Signal::KILL);
    let log = || group.world.line("access log --since 1h").stdout;
    until("the crash is named", || log().contains("the last calls at a were not reported"), log);
}
