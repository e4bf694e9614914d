//! `certus doctor`: each check fails with a reason if something is wrong, and only then.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::sync::Arc;

use certus_pki::Lifetime;
use certus_server::{Manager, ManagerOptions};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::Value;
use test_requirements::skipped;

use crate::support::harness::{Said, World, port, until};

const CHECKS: [&str; 15] = [
    "clock",
    "daemons",
    "permissions",
    "reachability",
    "identity",
    "alarms",
    "operators",
    "disk",
    "store",
    "limits",
    "versions",
    "quorum",
    "root",
    "core dumps",
    "ssh",
];

fn doctor(world: &World, words: &[&str]) -> Said {
    world.run(&[&["doctor", "--json"], words].concat())
}

fn check<'a>(report: &'a Value, name: &str) -> &'a Value {
    report["checks"].as_array().unwrap().iter().find(|check| check["name"] == name).unwrap()
}

/// Returns the state of a check, and the codes of its findings.
fn outcome(report: &Value, name: &str) -> (String, Vec<String>) {
    let check = check(report, name);
    let codes =
        check["findings"].as_array().unwrap().iter().map(|one| one["code"].as_str().unwrap().to_owned());
    (check["state"].as_str().unwrap().to_owned(), codes.collect())
}

#[track_caller]
fn fails(said: Said, name: &str, code: &str) -> Value {
    let report = said.json();
    assert_eq!(said.code, 3, "{report:#}");
    assert_eq!(outcome(&report, name), ("failure".to_owned(), vec![code.to_owned()]), "{report:#}");
    let finding = check(&report, name)["findings"][0].clone();
    assert!(finding["hint"].is_string(), "{finding:#}");
    finding
}

fn founded(world: &World, options: &[&str]) -> String {
    let listen = format!("127.0.0.1:{}", port());
    let words = ["cluster", "init", "--name", "prod", "--data-dir", "m1", "--listen", &listen, "--no-start"];
    world.run(&[&words[..], options].concat()).ok();
    listen
}

#[test]
fn an_empty_machine_has_no_findings() {
    let world = World::new();
    let said = doctor(&world, &[]).ok();
    let report = said.json();
    let checks: Vec<&str> =
        report["checks"].as_array().unwrap().iter().map(|check| check["name"].as_str().unwrap()).collect();
    assert_eq!(checks, CHECKS);
    for name in CHECKS {
        assert_eq!(outcome(&report, name).0, "skipped", "{report:#}");
    }
}

#[test]
fn a_healthy_cluster_passes_from_a_manager_a_worker_and_a_laptop() {
    let world = World::new();
    let _manager = world.manager();
    world.token("w1.token", &[]);
    let config = format!(
        "listeners: [{{transport: tcp, address: '127.0.0.1:{}', forward: '127.0.0.1:1', limits: {{connections: 10}}}}]\n",
        port()
    );
    world.write("w1.yaml", &config);
    let address = world.manager_address();
    let start = ["worker", "start", "--data-dir", "w1", "--id", "web-1", "--config", "w1.yaml"];
    let worker = world.daemon(&[&start[..], &["--manager", &address, "--token-file", "w1.token"]].concat());
    worker.ready(&world.path("w1"));
    let good = |report: &Value, names: &[&str]| {
        for name in names {
            // Only Linux shows the limits of a running daemon, and the report says so.
            let is_unknown = test_requirements::is_portable() && ["limits", "core dumps"].contains(name);
            let state = if is_unknown { "skipped" } else { "ok" };
            assert_eq!(outcome(report, name), (state.to_owned(), vec![]), "{report:#}");
            assert!(!is_unknown || report.to_string().contains("another process needs Linux"), "{report:#}");
        }
    };
    let cluster = ["clock", "reachability", "alarms", "operators", "versions", "quorum", "root"];
    let machine = ["daemons", "permissions", "identity", "disk", "core dumps"];
    let store = ["store"];
    let laptop = doctor(&world, &["--strict"]).ok().json();
    good(&laptop, &cluster);
    good(&doctor(&world, &["--data-dir", "m1"]).ok().json(), &[&cluster[..], &machine, &store].concat());
    // On a worker's machine without a home, the worker's identity is used.
    let mut command = world.command(&["doctor", "--json", "--data-dir", "w1", "--config", "w1.yaml"]);
    command.env("CERTUS_HOME", world.path("nobody"));
    let worker = world.run_with(command, "").ok().json();
    good(&worker, &machine);
    good(&worker, &["clock", "reachability", "versions", "quorum", "limits"]);
    assert_eq!(outcome(&worker, "alarms").0, "skipped", "{worker:#}");
    let text = world.run(&["doctor"]).ok().stdout;
    assert!(text.contains("ok        clock         within a second of 1 manager"), "{text}");
}

#[test]
fn a_wrong_clock_is_reported_with_its_difference() {
    let world = World::new();
    founded(&world, &["--leaf-lifetime", "1h"]);
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
    let ahead = |minutes: u32| {
        let mut options = ManagerOptions::new(world.path("m1"));
        let machine = options.clock.clone();
        options.clock = Arc::new(move || machine().plus(Lifetime::from_minutes(minutes)));
        runtime.block_on(Manager::start(options)).unwrap()
    };
    let manager = ahead(10);
    let finding = fails(doctor(&world, &[]), "clock", "CT-3301");
    assert!(finding["message"].as_str().unwrap().contains("10 min behind"), "{finding:#}");
    runtime.block_on(manager.shutdown()).unwrap();
    // The manager's certificate is not valid yet for this clock, but its time is still found.
    let manager = ahead(45);
    let told = || {
        let report = doctor(&world, &[]).json();
        outcome(&report, "reachability").1 == ["CT-1103"]
            && check(&report, "clock")["findings"][0]["message"].to_string().contains("45 min behind")
    };
    until("the clock is told without a valid certificate", told, || doctor(&world, &[]).stdout);
    runtime.block_on(manager.shutdown()).unwrap();
}

#[test]
fn files_that_others_can_read_or_change_are_named() {
    let world = World::new();
    founded(&world, &[]);
    let mode =
        |path: &str, mode| fs::set_permissions(world.path(path), Permissions::from_mode(mode)).unwrap();
    let permissions = || doctor(&world, &["--data-dir", "m1"]);
    assert_eq!(outcome(&permissions().json(), "permissions").0, "ok");
    mode("m1/manager/cluster.key", 0o640);
    let finding = fails(permissions(), "permissions", "CT-3102");
    assert!(finding["message"].as_str().unwrap().ends_with("m1/manager/cluster.key can be read by others"));
    assert_eq!(finding["facts"]["came"], "mode 0640");
    mode("m1/manager/cluster.key", 0o600);
    mode("m1/certs", 0o770);
    fails(permissions(), "permissions", "CT-3102");
    mode("m1/certs", 0o700);
    fails(doctor(&world, &["--data-dir", "nowhere"]), "permissions", "CT-3101");
}

#[test]
fn an_offline_manager_is_named_with_its_code() {
    let world = World::new();
    let manager = world.manager();
    let (here, away) = (world.manager_address(), format!("127.0.0.1:{}", port()));
    let both = format!("{here},{away}");
    let finding = fails(doctor(&world, &["--manager", &both]), "reachability", "CT-2301");
    assert!(finding["message"].as_str().unwrap().contains(&away), "{finding:#}");
    manager.end();
    let finding = fails(doctor(&world, &[]), "reachability", "CT-2301");
    assert!(finding["message"].as_str().unwrap().contains(&here), "{finding:#}");
}

#[test]
fn an_expired_identity_is_a_failure() {
    let world = World::new();
    founded(&world, &["--leaf-lifetime", "10s"]);
    let ended = || {
        outcome(&doctor(&world, &["--data-dir", "m1"]).json(), "identity")
            == ("failure".into(), vec!["CT-1102".into()])
    };
    until("the identity has ended", ended, || doctor(&world, &[]).stdout);
    let finding = fails(doctor(&world, &["--data-dir", "m1"]), "identity", "CT-1102");
    assert!(finding["hint"].as_str().unwrap().contains("start the manager"), "{finding:#}");
}

#[test]
fn a_node_that_missed_its_renewal_is_named() {
    let Some(world) = World::with_clock() else { return };
    let _manager = world.manager();
    world.token("w1.token", &["--leaf-lifetime", "1h"]);
    let address = world.manager_address();
    let start = ["worker", "start", "--data-dir", "w1", "--id", "web-1", "--token-file", "w1.token"];
    let worker = world.daemon(&[&start[..], &["--manager", &address]].concat());
    worker.ready(&world.path("w1"));
    worker.end();
    world.advance_clock("50m");
    let report = doctor(&world, &[]).json();
    let facts = &check(&report, "alarms")["findings"][0]["facts"];
    assert!(facts["spiffe://prod/worker/web-1"].is_string(), "{report:#}");
    let (state, codes) = outcome(&report, "alarms");
    assert_eq!((state.as_str(), codes[0].as_str()), ("failure", "CT-3307"), "{report:#}");
}

#[test]
fn a_stopped_worker_and_its_used_port_are_failures() {
    let world = World::new();
    let _manager = world.manager();
    world.token("w1.token", &[]);
    let (address, taken) = (world.manager_address(), port());
    let listener =
        format!("{{name: web, transport: tcp, address: '127.0.0.1:{taken}', forward: '127.0.0.1:1'}}");
    world.write("w1.yaml", &format!("listeners: [{listener}]\n"));
    let start = ["worker", "start", "--data-dir", "w1", "--id", "web-1", "--config", "w1.yaml"];
    let worker = world.daemon(&[&start[..], &["--manager", &address, "--token-file", "w1.token"]].concat());
    worker.ready(&world.path("w1"));
    let look = || doctor(&world, &["--data-dir", "w1", "--config", "w1.yaml"]);
    assert_eq!(outcome(&look().json(), "daemons"), ("ok".into(), vec![]));
    assert_eq!(worker.end(), 0);
    let finding = fails(look(), "daemons", "CT-3313");
    assert!(finding["hint"].as_str().unwrap().contains("certus worker start"), "{finding:#}");
    let _other = std::net::TcpListener::bind(("127.0.0.1", taken)).unwrap();
    let report = look().json();
    assert_eq!(outcome(&report, "daemons").1, ["CT-3313", "CT-3104"], "{report:#}");
    let hint = check(&report, "daemons")["findings"][1]["hint"].to_string();
    assert!(hint.contains(&format!("another process uses port {taken}")), "{hint}");
}

#[test]
fn an_unresolvable_name_of_a_single_manager_is_no_lost_quorum() {
    let world = World::new();
    let listen = founded(&world, &[]);
    let advertise = format!("no-such-host.invalid:{}", listen.rsplit(':').next().unwrap());
    let manager = world.daemon(&["manager", "start", "--data-dir", "m1", "--advertise", &advertise]);
    manager.ready(&world.path("m1"));
    let report = || doctor(&world, &["--data-dir", "m1"]).json();
    let found = || outcome(&report(), "reachability").0 == "warning";
    until("the name is noticed", found, || format!("{:#}", report()));
    let report = report();
    assert_eq!(outcome(&report, "quorum"), ("ok".into(), vec![]), "{report:#}");
    let hint = check(&report, "reachability")["findings"][0]["hint"].to_string();
    assert!(hint.contains("--advertise"), "{report:#}");
}

#[test]
fn a_full_disk_and_too_few_open_files_are_failures() {
    let world = World::new();
    founded(&world, &[]);
    let finding = fails(doctor(&world, &["--data-dir", "m1", "--min-free", "1000T"]), "disk", "CT-3302");
    assert_eq!(finding["facts"]["expected"], "at least 1000.0 TiB free");
    if !test_requirements::has_linux_calls("the limits of other processes") {
        return;
    }
    let mut command = std::process::Command::new("sh");
    command.args([
        "-c",
        "ulimit -n 200; exec \"$0\" manager start --data-dir m1",
        env!("CARGO_BIN_EXE_certus"),
    ]);
    command.current_dir(world.path(""));
    let manager = world.daemon_with(command);
    manager.ready(&world.path("m1"));
    let finding = fails(doctor(&world, &["--data-dir", "m1"]), "limits", "CT-3303");
    assert_eq!(finding["facts"]["came"], "200");
}

#[test]
fn a_damaged_store_is_a_failure() {
    let world = World::new();
    founded(&world, &[]);
    let store = || doctor(&world, &["--data-dir", "m1"]);
    assert_eq!(outcome(&store().json(), "store").0, "ok");
    let state = world.path("m1/manager/store/state.redb");
    let before = fs::read(&state).unwrap();
    let noise: Vec<u8> = (0..before.len()).map(|at| (at % 251) as u8).collect();
    fs::write(&state, &noise).unwrap();
    fails(store(), "store", "CT-4103");
    assert_eq!(fs::read(&state).unwrap(), noise, "it was not touched");
}

#[test]
fn two_managers_are_a_warning_and_one_of_two_a_failure() {
    let world = World::new();
    let _first = world.manager();
    let (address, listen) = (world.manager_address(), format!("127.0.0.1:{}", port()));
    let token = world.run(&["token", "create", "--role", "manager", "--id", "m2"]).ok().stdout;
    world.write("m2.token", &token);
    // The token has the id.
    let join = ["manager", "join", "--manager", &address, "--token-file", "m2.token"];
    let second = world.daemon(&[&join[..], &["--data-dir", "m2", "--listen", &listen]].concat());
    second.ready(&world.path("m2"));
    let identities = std::fs::read_dir(world.path("m2/certs")).unwrap().count();
    assert_eq!(identities, 1, "nothing is left of the id that was tried first");
    let warned =
        || outcome(&doctor(&world, &[]).json(), "quorum") == ("warning".into(), vec!["CT-3305".into()]);
    until("both vote", warned, || doctor(&world, &[]).stdout);
    assert_eq!(doctor(&world, &["--strict"]).code, 3, "warnings count where they are asked for");
    second.end_by(rustix::process::Signal::KILL);
    let report = doctor(&world, &[]).json();
    assert_eq!(outcome(&report, "reachability"), ("failure".into(), vec!["CT-2301".into()]), "{report:#}");
    let (state, codes) = outcome(&report, "quorum");
    assert_eq!(state, "failure", "{report:#}");
    assert!(codes.iter().all(|code| code == "CT-3305"), "{report:#}");
}

#[test]
fn a_locked_manager_is_a_failure() {
    let world = World::new();
    founded(&world, &["--autolock"]);
    let _manager = world.daemon(&["manager", "start", "--data-dir", "m1"]);
    let locked = || outcome(&doctor(&world, &["--data-dir", "m1"]).json(), "root").0 == "failure";
    until("the manager waits for its key", locked, || doctor(&world, &["--data-dir", "m1"]).stdout);
    let finding = fails(doctor(&world, &["--data-dir", "m1"]), "root", "CT-4120");
    assert!(finding["hint"].as_str().unwrap().contains("certus node unlock"), "{finding:#}");
    let daemons = check(&doctor(&world, &["--data-dir", "m1"]).json(), "daemons").to_string();
    assert!(daemons.contains("is running, but locked"), "{daemons}");
}

#[test]
fn a_daemon_with_core_dumps_is_a_failure() {
    if !test_requirements::has_linux_calls("the limits of other processes") {
        return;
    }
    let Rlimit { maximum, .. } = getrlimit(Resource::Core);
    if maximum == Some(0) {
        skipped("core dumps cannot be turned on here");
        return;
    }
    // This process plays the daemon: it owns the socket.
    setrlimit(Resource::Core, Rlimit { current: maximum, maximum }).unwrap();
    let world = World::new();
    fs::create_dir(world.path("w1")).unwrap();
    let socket = UnixListener::bind(world.path("w1/admin.sock")).unwrap();
    std::thread::spawn(move || socket.incoming().for_each(drop));
    let finding = fails(doctor(&world, &["--data-dir", "w1"]), "core dumps", "CT-3306");
    assert!(finding["message"].as_str().unwrap().contains(&std::process::id().to_string()), "{finding:#}");
}
