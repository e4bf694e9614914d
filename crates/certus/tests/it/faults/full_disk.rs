//! Full and read-only disks: daemons report them, lose nothing, and continue when there is space.

use std::fs;
use std::path::{Path, PathBuf};

use certus_client::files::IdentityDir;
use rustix::process::Signal;

use crate::support::harness::{Daemon, World, port, until};
use crate::support::process::{Small, ask, number};

/// Initialises a manager on its own small disk.
pub(crate) fn founded_on(world: &World, disk: &Path) -> String {
    let (dir, listen) = (disk.join("m1").display().to_string(), format!("127.0.0.1:{}", port()));
    let found = ["cluster", "init", "--name", "prod", "--listen", &listen, "--no-start", "--data-dir", &dir];
    world.run(&found).ok();
    dir
}

#[test]
fn a_manager_with_a_full_disk_reports_it_loses_nothing_and_continues() {
    let world = World::new();
    let Some(disk) = Small::mount(&world.path("disk"), 24 << 10) else { return };
    let dir = founded_on(&world, &world.path("disk"));
    let start = ["manager", "start", "--data-dir", &dir];
    let manager = world.daemon(&start);
    manager.ready(Path::new(&dir));
    let mut answered = Vec::new();
    answered.push(world.token("first", &[]));
    let ballast = disk.fill();

    // At some point a change needs space. Acknowledged changes are kept; others fail with a reason.
    let mut refused = None;
    for number in 0..600 {
        let said = world.run(&["token", "create", "--role", "worker", "--id", &format!("w-{number}")]);
        if said.code != 0 {
            refused = Some(said);
            break;
        }
        answered.push(said.stdout.trim_end().to_owned());
    }
    let refused = refused.expect("a full disk is noticed");
    assert!(refused.stderr.contains("error CT-"), "{}", refused.stderr);
    println!("{} tokens before the disk was full; then: {}", answered.len(), refused.stderr.trim());
    assert_eq!(manager.ended(), 1, "it stops, so that nothing is lost");
    let log = world.everything_said();
    assert!(log.contains("CT-4103") && log.contains("free or repair the disk"), "{log}");

    // The disk is still full: an error, not a panic. It may also start, if its files have free pages.
    let again = world.daemon(&start);
    let has_failed = || again.log().split_once("error CT-").is_some_and(|(_, rest)| rest.contains("  hint "));
    let runs = || ask(Path::new(&dir), "/ready").starts_with("HTTP/1.1");
    until("it starts, or fails with a hint", || has_failed() || runs(), || again.log());
    assert!(!again.log().contains("panicked"), "{}", again.log());
    again.end_by(Signal::KILL);
    fs::remove_file(ballast).unwrap();
    let manager = world.daemon(&start);
    manager.ready(Path::new(&dir));
    let listed = world.run(&["token", "list", "--json"]).ok().json();
    let known = listed["tokens"].as_array().unwrap().len();
    assert!(known >= answered.len(), "{known} of {} tokens are on record (I4)", answered.len());
    assert_eq!(manager.end(), 0);
}

#[test]
fn a_manager_with_a_read_only_disk_reports_it_and_continues() {
    let world = World::new();
    let Some(disk) = Small::mount(&world.path("disk"), 64 << 10) else { return };
    let dir = founded_on(&world, &world.path("disk"));
    let start = ["manager", "start", "--data-dir", &dir];
    assert_eq!(
        {
            let m = world.daemon(&start);
            m.ready(Path::new(&dir));
            m.end()
        },
        0
    );
    disk.remount("ro");
    let said = world.run(&start);
    assert_eq!(said.code, 1, "{}", said.stderr);
    assert!(said.stderr.starts_with("error CT-") || said.stderr.contains("\nerror CT-"), "{}", said.stderr);
    assert!(
        said.stderr.contains("  hint ") && said.stderr.to_lowercase().contains("read-only"),
        "{}",
        said.stderr
    );
    disk.remount("rw");
    let manager = world.daemon(&start);
    manager.ready(Path::new(&dir));
    world.run(&["cluster", "status"]).ok();
    assert_eq!(manager.end(), 0);
}

/// A worker on its own small disk.
struct Worker {
    world: World,
    disk: Small,
    dir: PathBuf,
    manager: Daemon,
}

impl Worker {
    fn joined() -> Option<(Worker, Daemon)> {
        let world = World::new();
        let disk = Small::mount(&world.path("disk"), 4 << 10)?;
        let (manager, dir) = (world.manager(), world.path("disk/w1"));
        world.token("token", &["--id", "web-1"]);
        let here = Worker { world, disk, dir, manager };
        let worker = here.start();
        Some((here, worker))
    }

    fn start(&self) -> Daemon {
        let (address, data_dir) = (self.world.manager_address(), self.dir.display().to_string());
        let start = ["worker", "start", "--manager", &address, "--id", "web-1", "--token-file", "token"];
        let worker = self.world.daemon(&[&start[..], &["--data-dir", &data_dir]].concat());
        worker.ready(&self.dir);
        worker
    }

    fn rotate(&self) {
        self.world.run(&["cert", "rotate", "--node", "web-1"]).ok();
    }

    fn credentials(&self) -> String {
        fs::read_to_string(self.dir.join("certs/worker-web-1/credentials.pem")).unwrap()
    }
}

/// I9: a node with a full disk continues, enforces revocations, and renews in its reserved space.
#[test]
fn i9_a_worker_on_a_full_disk_renews_in_the_room_that_it_kept() {
    let Some((here, worker)) = Worker::joined() else { return };
    let (world, before) = (&here.world, here.credentials());
    until("room is kept", || here.dir.join("certs/worker-web-1/.reserve-3").exists(), || worker.log());
    here.disk.fill();
    here.rotate();
    worker.wait_for_log("renewed with a new key");
    assert_ne!(here.credentials(), before, "it is on the disk");
    assert!(!worker.log().contains("in memory only"), "{}", worker.log());
    // The revocation of another node is enforced.
    world.token("other", &["--id", "web-2"]);
    let address = world.manager_address();
    let other = ["worker", "start", "--manager", &address, "--id", "web-2", "--data-dir", "w2"];
    let other = world.daemon(&[&other[..], &["--token-file", "other"]].concat());
    other.ready(&world.path("w2"));
    world.run(&["cert", "revoke", "web-2", "--wait"]).ok();
    worker.wait_for_log("a trust update is in force");
    assert_eq!((worker.end(), here.manager.end()), (0, 0));
}

/// I9: without any space the renewed certificate is in memory. After a restart the node renews with the old
/// one.
#[test]
fn i9_a_certificate_that_cannot_be_written_is_in_force_and_a_restart_is_not_locked_out() {
    let Some((here, worker)) = Worker::joined() else { return };
    let full = |number: usize| {
        for slot in 0..4 {
            let _ = fs::remove_file(here.dir.join(format!("certs/worker-web-1/.reserve-{slot}")));
        }
        here.disk.fill_by(&format!("ballast-{number}"));
    };
    let mut fills = 0;
    let mut until_held = |worker: &Daemon| {
        let held = || {
            fills += 1;
            full(fills);
            here.rotate();
            worker.log().contains("in memory only")
        };
        until("it cannot be written", held, || worker.log());
    };
    until_held(&worker);
    assert_eq!(number(&here.dir, "certus_certificate_unsaved"), Some(1.0));
    let ready = ask(&here.dir, "/ready");
    assert!(ready.contains(r#""ready":true"#) && ready.contains("CT-3302"), "{ready}");
    let status = || here.world.run(&["cluster", "status"]).ok().stdout;
    until(
        "the status names it",
        || status().contains("web-1: the renewed certificate is in memory only"),
        status,
    );
    // The manager issues no newer one: then the certificate on the disk could not be renewed any more.
    let said = here.world.run(&["cert", "rotate", "--data-dir", "disk/w1"]);
    assert!(said.code == 1 && said.stderr.contains("CT-3101"), "{}", said.stderr);
    assert_eq!(worker.end_by(Signal::KILL), -1);

    let worker = here.start();
    until_held(&worker);
    for number in 1..=fills {
        fs::remove_file(here.world.path(&format!("disk/ballast-{number}"))).unwrap();
    }
    worker.wait_for_log("is stored now");
    assert_eq!(number(&here.dir, "certus_certificate_unsaved"), Some(0.0));
    here.world.run(&["cert", "rotate", "--data-dir", "disk/w1"]).ok();
    assert_eq!((worker.end(), here.manager.end()), (0, 0));
}

/// I10: a revocation that a full disk refuses is reported, and stored once there is space.
#[test]
fn i10_a_revocation_that_cannot_be_stored_is_reported_and_stored_later() {
    let Some((here, worker)) = Worker::joined() else { return };
    let world = &here.world;
    until("room is kept", || here.dir.join("certs/worker-web-1/.reserve-3").exists(), || worker.log());
    let stored = || {
        IdentityDir::at(here.dir.join("certs/worker-web-1"))
            .look()
            .unwrap()
            .unwrap()
            .bundle
            .revocations()
            .len()
    };
    let revoke_on_full_disk = |id: &str| {
        world.token("other", &["--id", id]);
        let address = world.manager_address();
        let start = ["worker", "start", "--manager", &address, "--id", id, "--data-dir", id];
        let other = world.daemon(&[&start[..], &["--token-file", "other"]].concat());
        other.ready(&world.path(id));
        let ballast = here.disk.fill();
        let said = world.run(&["cert", "revoke", id, "--wait"]).ok().stdout;
        assert!(said.contains("unsaved   web-1: a trust update is in force, but not stored"), "{said}");
        ballast
    };
    let status = || world.run(&["cluster", "status"]).ok().stdout;

    let ballast = revoke_on_full_disk("web-2");
    assert!(status().contains("web-1: a trust update is in force, but not stored"), "{}", status());
    assert!(ask(&here.dir, "/ready").contains("not stored"));
    assert_eq!(stored(), 0);
    fs::remove_file(ballast).unwrap();
    until("the alarm ends", || !status().contains("not stored"), status);
    assert_eq!(stored(), 1);

    fs::remove_file(revoke_on_full_disk("web-3")).unwrap();
    assert_eq!(worker.end(), 0);
    assert_eq!(stored(), 2, "it is stored at the latest when the node stops");
}
