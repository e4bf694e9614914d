//! The revocation lists that workers deliver to other programs lose nothing in a restore.

use std::fs;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use test_requirements::has_program;

use super::{backup, join, lose, state, waiting, worker};
use crate::support::cluster::issuers::{intermediate_of, take_root_offline};
use crate::support::harness::{Daemon, World, until};

/// Starts a worker that delivers a certificate, the roots and the lists to the directory `tls`.
pub(super) fn deliverer(world: &World) -> Daemon {
    world.token("db.token", &["--id", "db", "--san", "db.internal"]);
    let (address, dir) = (world.manager_address(), world.path("tls"));
    let config = format!(
        "id: db\nmanagers: ['{address}']\ncertificates: [{{names: [db.internal], dir: '{}'}}]\n",
        dir.display()
    );
    world.write("db.yaml", &config);
    world.start("db", "worker start --config db.yaml --token-file db.token")
}

/// Returns true if OpenSSL refuses the certificate in `file` by the delivered lists.
fn is_listed(world: &World, file: &str) -> bool {
    let said = world.shell(&format!(
        "openssl verify -crl_check_all -trusted tls/ca.crt -CRLfile tls/crl.pem -untrusted {file} {file}"
    ));
    said.stderr.contains("certificate revoked")
}

#[test]
fn i10_a_delivered_list_never_loses_a_revocation() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    let manager = world.manager();
    let db = deliverer(&world);
    for user in ["ann", "bob", "cat", "dan"] {
        world.line(&format!("cert issue --cluster --role client {user}")).ok();
    }
    backup(&world);
    world.line("cert revoke ann --wait").ok();
    until("ann is listed", || is_listed(&world, "ann.crt"), || db.log());
    let manager = lose(&world, manager, &[]);
    waiting(&world, &[("revocations", 1)]);
    world.line("cert revoke bob --wait").ok();
    until("bob is listed before the approval", || is_listed(&world, "bob.crt"), || db.log());
    assert!(is_listed(&world, "ann.crt"));

    // The worker is off at this approval, so no list of the manager has ann and bob. Like one of an older version, it has no journal.
    assert_eq!(db.end(), 0);
    fs::remove_file(world.path("db/certs/worker-db/journal")).unwrap();
    let manager = lose(&world, manager, &[]);
    world.line("approve --restored --yes").ok();
    world.line("cert revoke dan").ok();
    let start = || world.daemon(&["worker", "start", "--data-dir", "db", "--config", "db.yaml"]);
    let db = start();
    until("dan is listed without another approval", || is_listed(&world, "dan.crt"), || db.log());
    assert!(is_listed(&world, "ann.crt") && is_listed(&world, "bob.crt"));

    // A report that comes a certificate lifetime after the restore is in no list. The worker has the files of an older version.
    assert_eq!(db.end(), 0);
    for file in ["journal", "lists"] {
        fs::remove_file(world.path(&format!("db/certs/worker-db/{file}"))).unwrap();
    }
    let _manager = lose(&world, manager, &["--generation", "9000000000"]);
    let restored = Instant::now();
    world.line("approve --restored --yes").ok();
    world.line("cert revoke cat").ok();
    world.line("cluster set --leaf-lifetime 10s --operator-lifetime 1d").ok();
    until("the lifetime has passed", || restored.elapsed() > Duration::from_secs(11), String::new);
    let db = start();
    let names_it = || world.line("cluster status").stdout.contains("applications keep their current CRL");
    until("the status names the list that is held back", names_it, || db.log());
    assert!(is_listed(&world, "ann.crt") && is_listed(&world, "bob.crt") && !is_listed(&world, "cat.crt"));
    world.line("approve --restored --yes").ok();
    until("cat is listed", || is_listed(&world, "cat.crt"), || db.log());
    assert!(is_listed(&world, "ann.crt") && is_listed(&world, "bob.crt"));
}

#[test]
fn i10_a_revocation_that_no_list_can_have_is_named_with_a_command_that_ends_it() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    let first = world.manager();
    let (second, at_second) = join(&world, "m2");
    let db = deliverer(&world);
    take_root_offline(&world);
    worker(&world, "bob", &at_second, "").end_by(Signal::TERM);
    world.shell("cp bob/certs/worker-bob/node.crt bob.crt").ok();
    world.line("cluster crl --output all.crl").ok();
    backup(&world);
    second.end_by(Signal::KILL);
    let _manager = lose(&world, first, &[]);
    world.line("cluster root bring-online root.key --data-dir m1 --passphrase-file root.pass").ok();
    assert_eq!(world.line("cert revoke bob").code, 3);
    let remedy = &format!("cert revoke --intermediate {}", intermediate_of(&world, "bob.crt"));
    for line in ["approve --restored --yes", "cluster status", "doctor"] {
        let said = world.line(line);
        assert!((said.stdout + &said.stderr).contains(remedy), "{line}");
    }
    let verify =
        "openssl verify -crl_check_all -trusted tls/ca.crt -CRLfile tls/crl.pem -untrusted bob.crt bob.crt";
    until("the lists accept bob", || world.shell(verify).code == 0, || db.log());
    world.line(remedy).ok();
    until("the lists refuse bob", || world.shell(verify).code != 0, || db.log());
    assert!(!world.line("cluster status").stdout.contains(remedy));
}

#[test]
fn i10_the_certificates_of_a_program_from_after_the_backup_end_with_its_worker() {
    let world = World::new();
    let manager = world.manager();
    let db = deliverer(&world);
    backup(&world);
    let read = |file: &str| fs::read(world.path(file)).unwrap_or_default();
    let first = read("tls/tls.crt");
    world.line("cert rotate db.internal").ok();
    until("the program has a new certificate", || read("tls/tls.crt") != first, || db.log());
    let lost = certus_pki::Certificate::many_from_pem(&String::from_utf8(read("tls/tls.crt")).unwrap())
        .unwrap()[0]
        .serial;
    let has_receipt = || {
        read("db/certs/worker-db/receipts").windows(lost.as_bytes().len()).any(|part| part == lost.as_bytes())
    };
    until("the worker has its receipt", has_receipt, || db.log());
    let _manager = lose(&world, manager, &[]);
    until("the worker is back", || state(&world, "db") == "ok", || db.log());
    let said = world.line("cert revoke worker/db --json").ok().stdout;
    assert!(said.contains(&lost.to_string()) && !said.contains("unrecorded"), "{said}");
}

#[test]
fn i10_a_reported_revocation_outlasts_its_worker_a_restart_and_another_restore() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    let manager = world.manager();
    let (db, web) = (deliverer(&world), worker(&world, "web", &world.manager_address(), ""));
    for user in ["ann", "bob", "cat"] {
        world.line(&format!("cert issue --cluster --role client {user}")).ok();
    }
    backup(&world);
    assert_eq!(db.end(), 0);
    world.line("cert revoke ann").ok();
    world.line("block add worker/nobody --wait").ok();
    assert_eq!(web.end(), 0);
    // Like a worker of an older version, it has no journal.
    fs::remove_file(world.path("web/certs/worker-web/journal")).unwrap();
    let manager = lose(&world, manager, &[]);
    let [db, web] = ["db", "web"]
        .map(|id| world.daemon(&["worker", "start", "--data-dir", id, "--config", &format!("{id}.yaml")]));
    until("ann is listed", || is_listed(&world, "ann.crt"), || db.log());
    web.end_by(Signal::KILL);
    let still_has_ann = |revoked: &str| {
        world.line(&format!("cert revoke {revoked} --wait")).ok();
        let has_both = || {
            assert!(is_listed(&world, "ann.crt"), "before {revoked}");
            is_listed(&world, &format!("{revoked}.crt"))
        };
        until(revoked, has_both, || db.log());
        assert!(is_listed(&world, "ann.crt"), "with {revoked}");
    };

    manager.end_by(Signal::TERM);
    let manager = world.daemon(&["manager", "start", "--data-dir", "m1"]);
    manager.ready(&world.path("m1"));
    still_has_ann("bob");
    let _manager = lose(&world, manager, &["--generation", "9000000000"]);
    still_has_ann("cat");

    waiting(&world, &[("revocations", 2)]);
    assert!(world.line("approve --restored --dry-run").ok().stdout.contains("would revoke ann"));
    world.line("node remove web --yes").ok();
    let said = world.line("approve --restored --dry-run").ok().stdout;
    assert!(said.contains("from the CRLs: ann") && !said.contains("would revoke ann"), "{said}");
    world.line("approve --restored --yes").ok();
    until("the rejected report has left the list", || !is_listed(&world, "ann.crt"), || db.log());
}

#[test]
fn i10_a_revocation_that_only_a_delivered_list_has_comes_back() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    let manager = world.manager();
    let db = deliverer(&world);
    for user in ["ann", "bob"] {
        world.line(&format!("cert issue --cluster --role client {user}")).ok();
    }
    backup(&world);
    assert_eq!(db.end(), 0);
    world.shell("cp -a db/certs/worker-db before && rm -f before/lists").ok();
    let start = || world.daemon(&["worker", "start", "--data-dir", "db", "--config", "db.yaml"]);
    let db = start();
    world.line("cert revoke ann").ok();
    until("ann is listed", || is_listed(&world, "ann.crt"), || db.log());
    assert_eq!(db.end(), 0);
    // The list came before the revocation itself.
    world.shell("cp -a before/. db/certs/worker-db").ok();

    let _manager = lose(&world, manager, &[]);
    world.line("cert revoke bob").ok();
    let db = start();
    until("bob is listed", || is_listed(&world, "bob.crt"), || db.log());
    assert!(is_listed(&world, "ann.crt"));
    waiting(&world, &[("revocations", 1)]);
    world.line("approve --restored --yes").ok();
    world.line("cert revoke ann.crt").failed(1, "CT-2214");
}
