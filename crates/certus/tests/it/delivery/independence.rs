//! Neither another entry nor an error in the configuration delays a revocation, and only changes cause reloads.

use std::fs;

use rustix::process::Signal;
use test_requirements::{has_linux_calls, has_program, is_root};

use super::{
    cluster, configure, deliver, staging_worker, text, wait_for_status, wait_until_current, with_path_unit,
    worker,
};
use crate::support::harness::{Daemon, World, ask, until};
use crate::support::openssl::mode;

/// Revokes a new certificate, and waits until these files list it.
fn revoke(world: &World, user: &str, files: &[&str]) {
    world.run(&["cert", "issue", "--cluster", "--role", "client", user]).ok();
    world.run(&["cert", "revoke", user]).ok();
    for file in files {
        let is_listed = || {
            let said =
                world.run(&["cert", "verify", "--ca", "a/ca.crt", "--crl", file, &format!("{user}.crt")]);
            said.code != 0 && (said.stdout + &said.stderr).contains("revoked")
        };
        until(&format!("{file} lists {user}"), is_listed, || world.everything_said());
    }
}

fn overtakes_a_command(world: &World, start_worker: fn(&World) -> Daemon) {
    // The command ends with this file, also if the test fails.
    let hang = tempfile::NamedTempFile::new().unwrap();
    let slow = format!("echo >> runs; while test -e {}; do sleep 0.2; done", hang.path().display());
    let a = format!("{{names: app, dir: a, then: '{slow}', then_timeout: 10m}}");
    configure(world, &format!("certificates: [{a}, {{names: app, dir: b, then: cp b/crl.pem loaded.pem}}]"));
    let node = start_worker(world);
    wait_until_current(&node, "\"b\"", 1);
    revoke(world, "ann", &["a/crl.pem", "loaded.pem"]);
    assert_eq!(text(world, "runs"), "\n", "a command never runs twice at once");
    drop(hang);
    wait_until_current(&node, "\"a\"", 1);
    assert_eq!(text(world, "runs"), "\n\n", "the first run was for the former lists");
}

#[test]
fn a_revocation_overtakes_a_command_in_the_worker() {
    let (world, _manager) = cluster();
    overtakes_a_command(&world, worker);
}

#[test]
fn a_revocation_overtakes_a_command_in_deliver() {
    if !is_root("`certus deliver`") {
        return;
    }
    let (world, _manager) = cluster();
    with_path_unit(&world, || overtakes_a_command(&world, staging_worker));
}

#[test]
fn deliver_goes_on_with_the_last_valid_configuration() {
    if !is_root("`certus deliver`") {
        return;
    }
    let (world, _manager) = cluster();
    let good = "certificates:\n  - {names: app, dir: a, then: 'cp a/crl.pem ${LOADED:-unset}'}\n";
    configure(&world, good);
    world.write_secret("certus.env", "LOADED=loaded.pem\nOTHER=unrelated\n");
    with_path_unit(&world, || {
        let _node = staging_worker(&world);
        for (user, typo) in
            [("ann", "listeners: [{adress: a}]"), ("bob", "  - {dir: b}"), ("eve", "peers: [")]
        {
            configure(&world, &format!("{good}{typo}"));
            revoke(&world, user, &["loaded.pem"]);
            assert!(deliver(&world).failed(2, "CT-5102").stderr.contains("last valid configuration"));
        }
        fs::remove_file(world.path("w.yaml")).unwrap();
        revoke(&world, "kim", &["loaded.pem"]);
        configure(&world, "");
        revoke(&world, "joe", &["loaded.pem"]);
    });
    assert_eq!(mode(&world.path("delivered/last-valid-config")), 0o600);
    assert!(!text(&world, "delivered/last-valid-config").contains("unrelated"));

    let line = "deliver --config w.yaml --data-dir w --delivery-dir delivered --changes-only";
    let changes = || world.run(&line.split(' ').collect::<Vec<_>>()).ok().stdout;
    assert_eq!(changes(), "");
    fs::remove_file(world.path("a/ca.crt")).unwrap();
    assert!(changes().contains("written"));
}

#[test]
fn an_entry_with_a_fault_keeps_its_certificate_and_gets_revocations() {
    let (world, _manager) = cluster();
    configure(&world, "certificates: [{names: app, dir: a}]");
    let node = worker(&world);
    wait_until_current(&node, "", 1);
    let chain = text(&world, "a/tls.crt");
    assert_eq!(node.end(), 0);
    for (user, keys, fault) in [
        ("ann", "names: [app, typo]", "cannot get a certificate"),
        ("bob", "names: app, owner: no-such-user", "no user `no-such-user`"),
        ("eve", "names: app, also: [pkcs12], password_file: absent", "absent"),
        ("joe", "names: typo, owner: no-such-user", "cannot get a certificate"),
    ] {
        configure(&world, &format!("certificates: [{{{keys}, dir: a, then: cp a/crl.pem loaded.pem}}]"));
        let node = worker(&world);
        node.wait_for_log(fault);
        fs::remove_file(world.path("a/crl.pem")).unwrap();
        revoke(&world, user, &["loaded.pem"]);
        assert!(text(&world, "a/tls.crt") == chain && super::is_failing(&world, "a"));
        assert_eq!(node.end(), 0);
    }
    let (node, stolen) = (worker(&world), text(&world, "a/ca.crt"));
    world.line("cluster root rotate --compromised --yes").ok();
    until("the stolen root is gone", || !text(&world, "a/ca.crt").contains(&stolen), || node.log());
}

#[test]
fn a_restart_of_the_manager_reloads_nothing() {
    let (world, manager) = cluster();
    let a = "{names: app, dir: a, then: 'echo >> reloads'}";
    configure(&world, &format!("certificates: [{a}]"));
    let node = worker(&world);
    wait_until_current(&node, "", 1);
    let before = text(&world, "a/crl.pem");
    assert_eq!((node.end(), manager.end()), (0, 0));
    let manager = world.daemon(&["manager", "start", "--data-dir", "m1"]);
    manager.ready(&world.path("m1"));
    let has_other_lists = || {
        world.run(&["cluster", "crl", "--output", "all.crl", "--force"]).ok();
        text(&world, "all.crl").lines().any(|line| !before.contains(line))
    };
    until("the lists are signed again", has_other_lists, || manager.log());
    // The first files of an entry wait for the manager's lists.
    configure(&world, &format!("certificates: [{a}, {{names: app, dir: b}}]"));
    wait_until_current(&worker(&world), "", 2);
    assert_eq!((text(&world, "a/crl.pem"), text(&world, "reloads")), (before, "\n".to_owned()));
}

#[test]
fn an_entry_does_not_take_the_directory_of_another_by_a_link() {
    let (world, _manager) = cluster();
    let a = "{names: app, dir: a}";
    configure(&world, &format!("certificates: [{a}]"));
    let node = worker(&world);
    wait_until_current(&node, "", 1);
    let chain = text(&world, "a/tls.crt");
    world.shell("ln -s a link && cp -a a copy").ok();
    let others = ["link", "copy"].map(|dir| format!("{{names: db.internal, dir: {dir}}}")).join(", ");
    configure(&world, &format!("certificates: [{others}, {a}]"));
    node.signal(Signal::HUP);
    wait_for_status(&world, &["link at db-1: another entry has the same directory", "entry: a"]);
    wait_until_current(&node, "\"copy\"", 1);
    revoke(&world, "ann", &["a/crl.pem", "copy/crl.pem"]);
    assert!(text(&world, "a/tls.crt") == chain && text(&world, "copy/tls.crt") != chain);
}

#[test]
fn without_a_saved_outcome_deliver_reloads_for_a_revocation_and_not_at_each_request() {
    if !is_root("`certus deliver`") {
        return;
    }
    let (world, _manager) = cluster();
    configure(&world, "certificates: [{names: app, dir: a, then: 'echo >> runs; cp a/crl.pem loaded.pem'}]");
    with_path_unit(&world, || {
        let node = staging_worker(&world);
        wait_until_current(&node, "", 1);
        // In the place of the temporary file. Dropping it lets the delivery end, also if the test fails.
        let mut obstacle = None;
        let is_in_place = || {
            let mut name = tempfile::Builder::new();
            obstacle =
                name.prefix(".outcome.json.new").rand_bytes(0).tempdir_in(world.path("delivered")).ok();
            obstacle.is_some()
        };
        until("no outcome is being saved", is_in_place, || node.log());
        let runs = || text(&world, "runs").len();
        let before = runs();
        revoke(&world, "ann", &["loaded.pem"]);
        // The worker has repeated its request five times by then. A reload soon after another is repeated once.
        node.wait_for_log("has not delivered");
        assert!(runs() <= before + 2, "{} runs", runs());
        drop(obstacle);
        until("the outcome is saved", || !super::is_failing(&world, "a"), || node.log());
    });
}

#[test]
fn a_metric_shows_that_a_reload_was_refused() {
    let (world, _manager) = cluster();
    configure(&world, "certificates: [{names: app, dir: a}]");
    let node = worker(&world);
    for (key, value) in [("dri", 1), ("dir", 0)] {
        configure(&world, &format!("certificates: [{{names: app, {key}: a}}]"));
        node.signal(Signal::HUP);
        let line = format!("certus_task_failing{{task=\"reload\"}} {value}");
        until(&line, || ask(&world.path("w"), "/metrics").contains(&line), || node.log());
    }
}

#[test]
fn a_lock_that_stays_taken_is_reported_and_that_of_an_ended_process_is_replaced() {
    if !has_program("python3") || !has_linux_calls("the state of a process") {
        return;
    }
    let (world, _manager) = cluster();
    configure(&world, "certificates: [{names: app, dir: a}]");
    let node = worker(&world);
    wait_until_current(&node, "", 1);
    // Its main thread ends, and another one keeps the file open, as one does that hangs in the kernel.
    let program = "import ctypes, fcntl, os, threading, time
lock = os.open('w/programs/lock', os.O_WRONLY)
fcntl.flock(lock, fcntl.LOCK_EX)
os.write(lock, b'%10d' % os.getpid())
threading.Thread(target=time.sleep, args=(600,)).start()
open('locked', 'w')
while not os.path.exists('end'):
    time.sleep(0.05)
ctypes.CDLL(None).pthread_exit(0)
";
    let holder = world.daemon_with(world.command_of("python3".as_ref(), &["-c", program]));
    until("it has the lock", || world.path("locked").exists(), || holder.log());
    revoke(&world, "ann", &[]);
    wait_for_status(&world, &["a at db-1: the worker has not delivered"]);
    world.write("end", "");
    revoke(&world, "bob", &["a/crl.pem"]);
    until("the fault has ended", || !super::is_failing(&world, "a"), || node.log());
}
