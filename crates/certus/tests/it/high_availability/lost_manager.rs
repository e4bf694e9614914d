//! A manager joins after the backup and is stolen. The restored cluster has no record of it.

use certus_node::files::IdentityDir;
use test_requirements::has_program;

use crate::support::cluster::Group;
use crate::support::harness::{port, until};

#[test]
fn i10_a_stolen_manager_on_no_record_is_reported_like_any_other() {
    if !has_program("openssl") {
        return;
    }
    let mut group = Group::of_one(&[]);
    let worker = group.worker("web-1");
    group.world.write("pass", "correct horse\n");
    group.world.run(&["cluster", "backup", "b", "--data-dir", "m1", "--passphrase-file", "pass"]).ok();
    let files = IdentityDir::at(group.world.path("web-1/certs/worker-web-1"));
    let issuers = || files.look().unwrap().unwrap().bundle.issuers().len();
    let report = ["manager", "remove", "m2", "--compromised", "--yes"];
    let unrecorded = [&report[..], &["--unrecorded"]].concat();
    group.world.run(&unrecorded).failed(2, "CT-5101");
    let before = issuers();
    group.join("m2");
    until("the worker accepts the issuer of m2", || issuers() > before, || worker.log());
    group.world.token("late.token", &["--id", "late"]);
    let late = ["worker", "start", "--id", "late", "--data-dir", "late", "--config", "late.yaml"];
    group
        .world
        .write("late.yaml", &format!("publish: {{crl: '{}'}}\n", group.world.path("late.crl").display()));
    group.world.run(&["cluster", "bundle", "--output", "roots.pem"]).ok();
    let verify = "openssl verify -crl_check_all -CAfile roots.pem -CRLfile late.crl \
                  -untrusted late/certs/worker-late/node.crt late/certs/worker-late/node.crt";
    let at_m2 = ["--manager", &group.place("m2").address, "--token-file", "late.token"];
    let joined = group.world.daemon(&[&late[..], &at_m2].concat());
    joined.ready(&group.world.path("late"));
    until("its CRLs accept the issuer of m2", || group.world.shell(verify).code == 0, || joined.log());
    assert_eq!(joined.end(), 0);

    for id in ["m1", "m2"] {
        group.kill(id);
        std::fs::remove_dir_all(group.world.path(id)).unwrap();
    }
    group.places.retain(|place| place.id == "m1");
    group.world.run(&["cluster", "restore", "b", "--data-dir", "m1", "--passphrase-file", "pass"]).ok();
    group.start("m1");
    let waiting = || group.world.run(&["approve", "--restored", "--dry-run"]).stdout;
    until("the worker reports that issuer", || waiting().contains("is newer than the backup"), waiting);
    group.world.run(&["approve", "--restored", "--yes"]).ok();
    group.world.token("open", &[]);

    let said = group.world.run(&report).failed(1, "CT-2202");
    assert!(said.stderr.contains("certus manager remove m2 --compromised --unrecorded"), "{}", said.stderr);
    let said = group.world.run(&[&unrecorded[..], &["--json"]].concat()).ok().json();
    assert_eq!(said["tokens"], 1, "{said:#}");
    assert!(said["steps"].to_string().contains("replace-root"), "{said:#}");
    let is_distrusted = || files.look().unwrap().unwrap().bundle.distrusted().len() > 0;
    until("the worker distrusts that issuer", is_distrusted, || worker.log());
    group.world.run(&unrecorded).ok();
    // The manager has never accepted that issuer, and must know it as distrusted all the same.
    let returned = group.world.daemon(&[&late[..], &["--manager", &group.addresses()]].concat());
    returned.wait_for_log("CT-1106");
    let late_files = IdentityDir::at(group.world.path("late/certs/worker-late"));
    let is_told = || {
        let bundle = late_files.look().unwrap().unwrap().bundle;
        bundle.issuers().eq(files.look().unwrap().unwrap().bundle.issuers()) && bundle.distrusted().len() > 0
    };
    until("a refused worker accepts that issuer no more", is_told, || returned.log());
    until("nor do its CRLs", || group.world.shell(verify).code != 0, || returned.log());
    // Its journal does not count yet, so a step waits until it has joined again or is given up.
    let has_step = || group.world.run(&["cluster", "status"]).stdout.contains(". approve:");
    assert!(has_step() && waiting().contains("certus block add worker/late"), "{}", waiting());
    group.world.run(&["block", "add", "worker/late"]).ok();
    assert!(!has_step(), "{}", waiting());

    // The theft of its successor is another one.
    group.join_at("m2", &format!("127.0.0.1:{}", port()), &group.addresses(), &["--replace"]);
    group.world.run(&unrecorded).failed(2, "CT-5101");
    group.world.run(&["manager", "remove", "m2", "--yes"]).ok();
    group.world.token("second", &[]);
    group.world.token("third", &[]);
    let said = group.world.run(&[&report[..], &["--json"]].concat()).ok().json();
    assert_eq!(said["tokens"], 2, "{said:#}");
}

/// The thief can forge what a refused worker returns, so its journal counts only with a new certificate.
#[test]
fn i10_a_worker_from_a_stolen_manager_returns_its_revocations_when_it_joins_again() {
    let mut group = Group::of_one(&[]);
    let other = group.worker("web-1");
    assert_eq!(group.worker("stolen").end(), 0);
    group.world.write("pass", "correct horse\n");
    group.world.line("cluster backup b --data-dir m1 --passphrase-file pass").ok();
    group.join("m2");
    assert_eq!(other.end(), 0);
    group.world.token("late.token", &["--id", "late"]);
    let start_late = |group: &Group, manager: &str, more: &str| {
        let words = format!("worker start --id late --data-dir late --manager {manager} {more}");
        group.world.daemon(&Vec::from_iter(words.split_whitespace()))
    };
    let late = start_late(&group, &group.place("m2").address, "--token-file late.token");
    late.ready(&group.world.path("late"));
    group.world.line("cert revoke stolen --reason key-compromise --wait").ok();
    assert_eq!(late.end(), 0);

    for id in ["m1", "m2"] {
        group.kill(id);
        std::fs::remove_dir_all(group.world.path(id)).unwrap();
    }
    group.places.retain(|place| place.id == "m1");
    group.world.line("cluster restore b --data-dir m1 --passphrase-file pass").ok();
    group.start("m1");
    let other = group.start_worker("web-1", &[]);
    group.world.line("approve --restored --yes").ok();
    group.world.line("manager remove m2 --compromised --unrecorded --yes").ok();
    // The manager has not seen that worker, and a restart would forget it.
    group.kill("m1");
    group.start("m1");
    let world = &group.world;
    assert!(world.line("cluster status").stdout.contains(". lost-workers:"));
    let is_blocked = || world.line("block list").ok().stdout.contains("worker/stolen");
    let waiting = || world.line("approve --restored --dry-run").stdout;
    let refused = start_late(&group, &group.addresses(), "");
    until("the approval names the worker", || waiting().contains("block add worker/late"), waiting);
    assert!(!is_blocked());
    drop(refused);

    assert!(waiting().contains("certus token create --id late)"));
    world.token("again.token", &["--id", "late"]);
    let late = start_late(&group, &group.addresses(), "--token-file again.token");
    until("the revocation is back", is_blocked, || late.log());
    let files = IdentityDir::at(world.path("web-1/certs/worker-web-1"));
    let is_told = || files.look().unwrap().unwrap().bundle.revocations().len() > 0;
    until("the other worker has it", is_told, || other.log());
    assert!(!waiting().contains("worker/late"), "{}", waiting());
    world.line("approve --restored --yes").ok();
    let has_no_step = || !world.line("cluster status").stdout.contains(". approve:");
    until("the step ends", has_no_step, waiting);
}
