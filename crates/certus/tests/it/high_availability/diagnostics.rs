//! What operators see of problems: a lost majority, a node that the managers reject.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;

use serde_json::Value;

use crate::support::cluster::Group;
use crate::support::harness::{World, until};

/// Returns the reply of a daemon's admin socket, without the header.
fn ask(data_dir: &Path, route: &str) -> String {
    let mut stream = UnixStream::connect(data_dir.join("admin.sock")).unwrap();
    write!(stream, "GET {route} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer.split_once("\r\n\r\n").map(|(_, body)| body.to_owned()).unwrap_or_default()
}

fn ready(data_dir: &Path) -> Value {
    let answer = ask(data_dir, "/ready");
    serde_json::from_str(&answer).unwrap_or_else(|error| panic!("{error}: {answer}"))
}

fn quorum(world: &World) -> Value {
    let report = world.run(&["doctor", "--json"]).json();
    let checks = report["checks"].as_array().unwrap();
    checks.iter().find(|check| check["name"] == "quorum").unwrap().clone()
}

#[test]
fn a_leader_without_quorum_reports_it() {
    let mut group = Group::of_three();
    let status = group.world.run(&["cluster", "status", "--json"]).ok().json();
    let leader = group.leader();
    assert_eq!(
        (&status["can_decide"], &status["undecided"]),
        (&Value::from(true), &Value::Null),
        "{status:#}"
    );
    assert_eq!(status["leader"], format!("spiffe://prod/manager/{leader}"));

    let lost: Vec<String> =
        group.places.iter().map(|place| place.id.clone()).filter(|id| *id != leader).collect();
    for id in &lost {
        group.kill(id);
    }
    // Immediately, because the replies are counted.
    let said = group.world.run(&["cluster", "status"]);
    assert_eq!(said.code, 3, "{}{}", said.stdout, said.stderr);
    assert!(said.stdout.contains("nothing is issued, renewed or revoked"), "{}", said.stdout);
    assert!(lost.iter().all(|id| said.stdout.contains(id)), "{}", said.stdout);
    let status = group.world.run(&["cluster", "status", "--json"]).json();
    assert_eq!((&status["can_decide"], &status["leader"]), (&Value::from(false), &Value::Null), "{status:#}");
    assert_eq!(status["away"].as_array().unwrap().len(), 2, "{status:#}");
    let check = quorum(&group.world);
    assert_eq!(
        (&check["state"], &check["findings"][0]["code"]),
        (&"failure".into(), &"CT-3305".into()),
        "{check:#}"
    );

    // The earlier election does not count any more either.
    let nobody_leads = || group.listed().iter().all(|manager| manager["leader"] == false);
    until("nobody is said to lead", nobody_leads, || format!("{:?}", group.listed()));
    let dir = group.world.path(&leader);
    let unknown = || {
        let numbers = ask(&dir, "/metrics");
        numbers.contains("certus_manager_leader_known 0\n")
            && numbers.contains("certus_manager_voters_away 2\n")
    };
    until("the numbers say so", unknown, || ask(&dir, "/metrics"));
    until("it is not ready", || ready(&dir)["ready"] == false, || ask(&dir, "/ready"));
    let reasons = ready(&dir)["reasons"].to_string();
    assert!(lost.iter().all(|id| reasons.contains(id)), "{reasons}");

    for id in &lost {
        group.start(id);
    }
    group.voters(3);
    until("it decides again", || group.world.run(&["cluster", "status"]).code == 0, || group.logs());
}

#[test]
fn a_refused_worker_reports_it_and_joins_again_with_a_token() {
    let mut group = Group::of_three();
    group.world.write("pass", "correct horse\n");
    let worker = group.worker("web-1");
    let backup = ["cluster", "backup", "b", "--data-dir", "m1", "--passphrase-file", "pass"];
    group.world.run(&backup).ok();
    // Certificates that another manager signs from now on are not on record after the restore, which distrusts its issuer.
    group.kill("m1");
    let by_another = || {
        let _ = group.world.run(&["cert", "rotate", "--data-dir", "web-1"]);
        let cert = group.world.run(&["cert", "info", "web-1/certs/worker-web-1/node.crt"]).stdout;
        cert.contains("issued by    CN=prod issuer m") && !cert.contains("CN=prod issuer m1")
    };
    until("another manager signed its certificate", by_another, || {
        group.world.run(&["cert", "info", "web-1/certs/worker-web-1/node.crt"]).stdout + &worker.log()
    });
    let address = group.place("m1").address.clone();
    for id in ["m2", "m3"] {
        group.kill(id);
    }
    let restore = ["cluster", "restore", "b", "--data-dir", "m1r", "--passphrase-file", "pass"];
    let said = group.world.run(&[&restore[..], &["--distrust", "m2", "--distrust", "m3"]].concat()).ok();
    assert!(said.stderr.contains("certus manager remove m3 --compromised"), "{}", said.stderr);
    let manager = group.world.daemon(&["manager", "start", "--data-dir", "m1r", "--listen", &address]);
    manager.ready(&group.world.path("m1r"));

    let dir = group.world.path("web-1");
    // It may learn that its issuer is distrusted before it learns that its renewal is refused.
    let is_refused = || ready(&dir)["reasons"][0].to_string().contains("the managers refuse");
    until("the worker says that it is refused", is_refused, || worker.log());
    assert_eq!(ready(&dir)["ready"], false);
    let reason = ready(&dir)["reasons"][0].clone();
    assert_eq!(reason["code"], "CT-1106", "{reason:#}");
    assert!(reason["hint"].as_str().unwrap().contains("--id web-1 --replace"), "{reason:#}");
    assert!(ask(&dir, "/metrics").contains("certus_ready 0\n"));
    let listed =
        || group.world.run(&["node", "list", "--json", "--role", "worker"]).ok().json()["nodes"][0].clone();
    assert_eq!(listed()["state"], "refused", "{:#}", listed());
    let doctor = group.world.run(&["doctor", "--json", "--data-dir", "web-1"]);
    assert_eq!(doctor.code, 3);
    assert!(doctor.stdout.contains("the managers refuse this node's certificate"), "{}", doctor.stdout);

    // Follows only the hint: the same directory, and a token.
    group.world.token("again", &["--id", "web-1", "--replace"]);
    assert_eq!(worker.end(), 0);
    let start = ["worker", "start", "--data-dir", "web-1", "--token-file", "again"];
    let worker = group.world.daemon(&start);
    worker.wait_for_log("watching the managers");
    worker.wait_for_log("the node runs");
    assert_eq!(ready(&dir)["ready"], true, "{}", worker.log());
    until("it is listed as ok", || listed()["state"] == "ok", || format!("{:#}", listed()));

    // A used-up token in the command is not needed and does no harm.
    assert_eq!(worker.end(), 0);
    let worker = group.world.daemon(&start);
    worker.wait_for_log("watching the managers");
    worker.wait_for_log("token not used: the managers accept");
    assert_eq!((worker.end(), manager.end()), (0, 0));
}
