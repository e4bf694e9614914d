//! Wrong clocks: the difference is reported before it does any damage.
//!
//! A small library in LD_PRELOAD changes the time of processes. Without a C compiler these tests are skipped,
//! and only crates/server/tests/it/managers/persistence.rs tests the rules.

use std::fs::OpenOptions;
use std::io::Write;
use std::path::PathBuf;
use std::process::Command;

use crate::support::harness::{Daemon, SHIFT, Said, World, until};
use crate::support::process::{number, preloaded};

/// Processes with clocks of their own.
pub(crate) struct Clocks {
    pub(crate) world: World,
    shim: PathBuf,
}

impl Clocks {
    /// `None`, with a message, without a C compiler.
    pub(crate) fn new() -> Option<Clocks> {
        let world = World::new();
        let shim = preloaded(&world, "shift", SHIFT)?;
        Some(Clocks { world, shim })
    }

    /// Sets the clock of all processes with this file, also of running ones.
    fn set(&self, clock: &str, secs: i64) -> PathBuf {
        let path = self.world.path(clock);
        // Overwrites the file, because running processes have it mapped.
        let mut file = OpenOptions::new().create(true).truncate(false).write(true).open(&path).unwrap();
        file.write_all(&secs.to_ne_bytes()).unwrap();
        path
    }

    fn command(&self, secs: i64, words: &[&str]) -> Command {
        let mut command = self.world.command(words);
        let clock = self.set(&format!("clock{secs}"), secs);
        command.env("LD_PRELOAD", &self.shim).env("TEST_CLOCK_SHIFT", clock);
        command
    }

    fn run(&self, secs: i64, words: &[&str]) -> Said {
        self.world.run_with(self.command(secs, words), "")
    }

    pub(crate) fn daemon(&self, secs: i64, words: &[&str]) -> Daemon {
        self.world.daemon_with(self.command(secs, words))
    }
}

const HOUR: i64 = 3_600;
const DAY: i64 = 24 * HOUR;

#[test]
fn a_manager_with_an_impossible_clock_reports_both_times() {
    let world = World::new();
    let Some(shim) = preloaded(&world, "shift", SHIFT) else { return };
    assert_eq!(world.manager().end(), 0);
    let clocks = Clocks { world, shim };
    let start = ["manager", "start", "--data-dir", "m1"];
    for (secs, says) in
        [(-630, "10 min behind"), (-5 * DAY - HOUR, "5 d behind"), (40 * DAY + HOUR, "40 d ahead")]
    {
        // This clock makes the certificate invalid too, but the clock is reported first.
        let said = clocks.run(secs, &start).failed(1, "CT-4140");
        assert!(said.stderr.contains(says) && said.stderr.contains("  hint "), "{}", said.stderr);
        assert!(
            said.stderr.contains("cluster's last change") && said.stderr.contains("clock"),
            "{}",
            said.stderr
        );
    }
    // With the right time it continues. With --accept-clock it runs ahead, and reports when the clock is set
    // back.
    let manager = clocks.daemon(0, &start);
    manager.ready(&clocks.world.path("m1"));
    clocks.world.run(&["cluster", "status"]).ok();
    assert_eq!(manager.end(), 0);
    let manager = clocks.daemon(40 * DAY, &[&start[..], &["--accept-clock"]].concat());
    manager.ready(&clocks.world.path("m1"));
    clocks.run(40 * DAY, &["token", "create", "--role", "worker"]).ok();
    assert_eq!(manager.end(), 0);
    let said = clocks.run(0, &start).failed(1, "CT-4140");
    assert!(
        said.stderr.contains("behind") && said.stderr.contains("cluster clock --accept"),
        "{}",
        said.stderr
    );
}

#[test]
fn a_worker_with_a_wrong_clock_learns_the_difference() {
    let world = World::new();
    let Some(shim) = preloaded(&world, "shift", SHIFT) else { return };
    let manager = world.manager();
    let clocks = Clocks { world, shim };
    let address = clocks.world.manager_address();
    for (number, (secs, skew)) in
        [(-HOUR, "behind"), (-5 * DAY, "behind"), (100 * DAY, "ahead")].iter().enumerate()
    {
        let (token, dir) = (format!("t{number}"), format!("w{number}"));
        clocks.world.token(&token, &[]);
        let start = [
            "worker",
            "start",
            "--manager",
            &address,
            "--id",
            &dir,
            "--data-dir",
            &dir,
            "--token-file",
            &token,
        ];
        let said = clocks.run(*secs, &start);
        assert_eq!(said.code, 1, "{secs}: {}", said.stderr);
        let code = said.stderr.contains("error CT-1102") || said.stderr.contains("error CT-1103");
        assert!(code && said.stderr.contains("  hint "), "{secs}: {}", said.stderr);
        assert!(said.stderr.contains("clock") && said.stderr.contains(skew), "{secs}: {}", said.stderr);
        // The token is not used up: with the right time it works.
        let worker = clocks.daemon(0, &start);
        worker.ready(&clocks.world.path(&dir));
        assert_eq!(worker.end(), 0);
    }
    // A few minutes do not matter, because certificates are backdated.
    clocks.world.token("late", &[]);
    let start = [
        "worker",
        "start",
        "--manager",
        &address,
        "--id",
        "late-1",
        "--data-dir",
        "late-1",
        "--token-file",
        "late",
    ];
    let worker = clocks.daemon(-4 * 60, &start);
    worker.ready(&clocks.world.path("late-1"));
    assert_eq!(worker.end(), 0);
    assert_eq!(manager.end(), 0);
}

/// Nobody is asked for an approval that this machine could not use.
#[test]
fn a_login_with_a_wrong_clock_learns_the_difference() {
    let world = World::new();
    let Some(shim) = preloaded(&world, "shift", SHIFT) else { return };
    let manager = world.manager();
    let clocks = Clocks { world, shim };
    let json = |words: &[&str]| clocks.world.run(&[words, &["--json"]].concat()).ok().json();
    let status = json(&["cluster", "status"]);
    let login = ["--home", "ann", "login", status["login_url"].as_str().unwrap(), "--id", "ann"];
    for (secs, skew) in [(-HOUR, "behind"), (-5 * DAY, "behind"), (100 * DAY, "ahead")] {
        let asker = clocks.daemon(secs, &login);
        let log = asker.log_path().to_owned();
        assert_eq!(asker.ended(), 1, "{secs}");
        let said = std::fs::read_to_string(log).unwrap();
        let code = said.contains("error CT-1102") || said.contains("error CT-1103");
        assert!(code && said.contains("clock") && said.contains(skew), "{secs}: {said}");
    }
    assert_eq!(json(&["approve"])["waiting"].as_array().unwrap().len(), 0);
    // With the right time it works.
    let asker = clocks.daemon(0, &login);
    asker.wait_for_log("certus approve");
    clocks.world.run(&["approve", "ann", "--yes"]).ok();
    assert_eq!((asker.ended(), manager.end()), (0, 0));
}

/// The worker compares its clock with the managers' all the time, and reports a difference before
/// certificates fail.
#[test]
fn a_running_worker_reports_when_its_clock_becomes_wrong_and_right_again() {
    let world = World::new();
    let Some(shim) = preloaded(&world, "shift", SHIFT) else { return };
    let manager = world.manager();
    let clocks = Clocks { world, shim };
    let address = clocks.world.manager_address();
    clocks.world.token("token", &["--id", "web-1"]);
    let start = ["worker", "start", "--manager", &address, "--id", "web-1", "--data-dir", "w1"];
    let worker = clocks.daemon(0, &[&start[..], &["--token-file", "token"]].concat());
    let dir = clocks.world.path("w1");
    worker.ready(&dir);
    // With a clock this wrong no new connection to a manager is possible; an open one continues.
    worker.wait_for_log("watching the managers");
    clocks.set("clock0", -2 * HOUR);
    worker.wait_for_log("2 h behind");
    let line = worker.log().lines().find(|line| line.contains("2 h behind")).unwrap().to_owned();
    assert!(line.contains("CT-3301") && line.contains(&address), "{line}");
    assert!(line.contains("the manager's clock 20") && line.contains("this machine's 20"), "{line}");
    let offset = number(&dir, "certus_clock_offset_seconds").unwrap();
    assert!((offset - 2.0 * HOUR as f64).abs() < 30.0, "{offset}");
    clocks.set("clock0", 0);
    let right = || worker.log().contains("agrees with the managers' again");
    until("it says that its clock is right", right, || worker.log());
    // The service was reachable all the time, and still is.
    clocks.world.run(&["cert", "rotate", "--node", "web-1"]).ok();
    worker.wait_for_log("renewed with a new key");
    assert_eq!(worker.end(), 0);
    assert_eq!(manager.end(), 0);
}

#[test]
fn doctor_blames_no_clock_for_an_expired_operator() {
    let Some(clocks) = Clocks::new() else { return };
    assert_eq!(clocks.world.manager().end(), 0);
    let manager = clocks.daemon(200 * DAY, &["manager", "start", "--data-dir", "m1", "--accept-clock"]);
    manager.ready(&clocks.world.path("m1"));
    let said = clocks.run(200 * DAY, &["doctor"]);
    let all = format!("{}{}", said.stdout, said.stderr);
    assert!(said.code == 3 && all.contains("certus login") && all.contains("1 failed"), "{all}");
    assert!(!all.contains("date -u") && !all.contains("WARN"), "{all}");
}
