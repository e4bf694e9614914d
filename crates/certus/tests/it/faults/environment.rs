//! Starts without a home, a writable disk, a short path, a running manager, or a setting for the allocator.

use std::fs;
use std::path::Path;
use std::process::Command;

use rustix::process::Signal;
use test_requirements::skipped;

use crate::support::harness::{World, port, until};
use crate::support::process::{Small, ask, proc};

/// Returns a command without HOME and CERTUS_HOME, as in init scripts and with `env -i`.
fn homeless(world: &World, words: &[&str]) -> Command {
    let mut command = world.command(words);
    command.env_remove("HOME").env_remove("CERTUS_HOME");
    command
}

#[test]
fn commands_run_without_a_home_or_name_the_missing_option() {
    let world = World::new();
    let run = |words: &[&str]| world.run_with(homeless(&world, words), "");
    run(&["config", "schema"]).ok();
    run(&["completions", "bash"]).ok();
    world.write("w.yaml", "id: web-1\nmanagers: ['a:1']\n");
    run(&["config", "check", "w.yaml"]).ok();
    run(&["config", "show", "w.yaml"]).ok();
    run(&["manager", "start", "--data-dir", "m1"]).failed(1, "CT-4102");
    assert!(world.manager().end() == 0);
    let manager = world.daemon_with(homeless(&world, &["manager", "start", "--data-dir", "m1"]));
    manager.ready(&world.path("m1"));
    assert_eq!(manager.end(), 0);
    let no_place = run(&["manager", "start"]).failed(2, "CT-5101");
    assert!(no_place.stderr.contains("--data-dir"), "{}", no_place.stderr);
    let no_identity = run(&["token", "create"]).failed(2, "CT-5101");
    assert!(no_identity.stderr.contains("CERTUS_HOME"), "{}", no_identity.stderr);
}

#[test]
fn an_empty_list_of_managers_is_ignored() {
    let world = World::new();
    let manager = world.manager();
    let status = |managers: &str| {
        let mut command = world.command(&["cluster", "status"]);
        command.env("CERTUS_MANAGER", managers);
        world.run_with(command, "")
    };
    status("").ok();
    status(&format!(" {}, ", world.manager_address())).ok();
    assert!(status("https://here").failed(2, "CT-5101").stderr.contains("CERTUS_MANAGER"));
    assert_eq!(manager.end(), 0);
}

#[test]
fn an_agent_with_its_own_certificate_needs_no_writable_directory() {
    let world = World::new();
    let Some(disk) = Small::mount(&world.path("disk"), 1 << 10) else { return };
    disk.remount("ro");
    world.run(&["ca", "init", "--preset", "mesh", "-o", "ca"]).ok();
    world.run(&["cert", "issue", "--role", "agent", "agent", "--ca", "ca", "-o", "ca"]).ok();
    let (listen, metrics) = (port(), format!("127.0.0.1:{}", port()));
    world.write(
        "a.yaml",
        &format!(
            "tls: {{ca_pem: '${{CA}}', cert_pem: '${{CERT}}', key_pem: '${{KEY}}', mtls: false}}\nlisteners:\n  - {{transport: tcp, address: '127.0.0.1:{listen}', forward: '127.0.0.1:1', allow: any}}\n"
        ),
    );
    let start = ["agent", "start", "--config", "a.yaml", "--metrics-listen", &metrics];
    let command = || {
        let mut command = world.command(&start);
        command.env("CERTUS_HOME", world.path("disk/home"));
        for (name, file) in [("CA", "ca.crt"), ("CERT", "agent.crt"), ("KEY", "agent.key")] {
            command.env(name, fs::read_to_string(world.path("ca").join(file)).unwrap());
        }
        command
    };
    let agent = world.daemon_with(command());
    let is_ready = || std::net::TcpStream::connect(("127.0.0.1", listen)).is_ok();
    until("it listens", is_ready, || agent.log());
    assert_eq!(agent.log().matches("running without a data directory").count(), 1, "{}", agent.log());
    assert_eq!(agent.end(), 0);
    // An agent that is identified by its key needs a directory for it.
    let mut bare = world.command(&["agent", "start"]);
    bare.env("CERTUS_HOME", world.path("disk/home"));
    let said = world.run_with(bare, "").failed(1, "CT-3101");
    assert!(said.stderr.contains("--data-dir"), "{}", said.stderr);
}

#[test]
fn daemons_and_commands_work_with_a_long_path() {
    let world = World::new();
    let manager = world.manager();
    assert_eq!(manager.end(), 0);
    let long = "customers/northwind-traders/environments/production/eu-central-1/nodes/web-frontend-1/certus";
    fs::create_dir_all(world.path(long)).unwrap();
    let (m1, w1) = (format!("{long}/m1"), format!("{long}/w1"));
    fs::rename(world.path("m1"), world.path(&m1)).unwrap();
    assert!(world.path(&m1).join("admin.sock").as_os_str().len() > 107);
    let manager = world.daemon(&["manager", "start", "--data-dir", &world.path(&m1).display().to_string()]);
    until("it serves", || world.run(&["cluster", "status"]).code == 0, || manager.log());
    world.token("token", &["--id", "web-1"]);
    let (address, data_dir) = (world.manager_address(), world.path(&w1).display().to_string());
    let join = ["worker", "start", "--manager", &address, "--id", "web-1", "--token-file", "token"];
    let worker = world.daemon(&[&join[..], &["--data-dir", &data_dir]].concat());
    let connections = ["node", "connections", "--data-dir", &data_dir];
    until("the node answers", || world.run(&connections).code == 0, || worker.log());
    world.run(&["cert", "rotate", "--data-dir", &data_dir]).ok();
    let m1 = world.path(&m1).display().to_string();
    world
        .run(&["cluster", "operators", "create", "--data-dir", &m1, "--id", "cli-ann", "--home", "other"])
        .ok();
    assert_eq!((worker.end(), manager.end()), (0, 0));
}

#[test]
fn a_first_start_waits_for_its_manager_but_not_after_a_permanent_error() {
    let world = World::new();
    let manager = world.manager();
    world.token("token", &["--id", "web-1"]);
    world.token("another", &["--id", "web-2"]);
    let said = world.run(&["token", "create", "--role", "manager", "--id", "m2"]).ok();
    world.write("m2.token", &said.stdout);
    let address = world.manager_address();
    assert_eq!(manager.end(), 0);

    let join = |id: &'static str, token: &'static str| {
        ["worker", "start", "--manager", &address, "--id", id, "--token-file", token, "--data-dir", id]
            .map(str::to_owned)
    };
    let started = |words: &[String]| world.daemon(&words.iter().map(String::as_str).collect::<Vec<_>>());
    let worker = started(&join("web-1", "token"));
    let listen = format!("127.0.0.1:{}", port());
    let second = ["manager", "join", "--manager", &address, "--token-file", "m2.token", "--data-dir", "m2"];
    let second = world.daemon(&[&second[..], &["--listen", &listen]].concat());
    for waiting in [&worker, &second] {
        waiting.wait_for_log("waiting for a manager");
        waiting.wait_for_log(&address);
    }
    // A signal stops it.
    let ended = started(&join("web-3", "token"));
    ended.wait_for_log("waiting for a manager");
    assert_eq!(ended.end_by(Signal::INT), 0);
    // The time limit is over: it fails as without waiting.
    let mut short = join("web-2", "another").to_vec();
    short.extend(["--join-timeout".to_owned(), "1s".to_owned()]);
    world.run(&short.iter().map(String::as_str).collect::<Vec<_>>()).failed(1, "CT-2301");

    let manager = world.daemon(&["manager", "start", "--data-dir", "m1"]);
    worker.ready(&world.path("web-1"));
    second.ready(&world.path("m2"));
    assert!(ask(&world.path("m2"), "/ready").contains("true"));
    // A token for another id.
    let wrong = join("web-4", "another");
    world.run(&wrong.each_ref().map(String::as_str)).failed(1, "CT-2109");
    assert_eq!(worker.end(), 0);
    drop((second, manager));
}

#[test]
fn a_manager_keeps_its_name_and_has_one_arena_by_default() {
    if !cfg!(target_env = "gnu") || !rustix::process::geteuid().is_root() {
        return skipped("arenas need glibc, and only root can read the environment of a manager");
    }
    let world = World::new();
    assert_eq!(world.manager().end(), 0);
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_certus"), world.path("ca-manager")).unwrap();
    for (chosen, expected) in [(None, "MALLOC_ARENA_MAX=1"), (Some("4"), "MALLOC_ARENA_MAX=4")] {
        let mut command =
            world.command_of(Path::new("ca-manager"), &["manager", "start", "--data-dir", "m1"]);
        command.env("PATH", world.path(""));
        command.env_remove("MALLOC_ARENA_MAX").envs(chosen.map(|number| ("MALLOC_ARENA_MAX", number)));
        let manager = world.daemon_with(command);
        manager.ready(&world.path("m1"));
        assert!(proc(manager.pid(), "environ").split('\0').any(|variable| variable == expected));
        assert_eq!(proc(manager.pid(), "comm"), "ca-manager\n");
        assert_eq!(manager.end(), 0);
    }
}

#[test]
fn a_manager_that_cannot_execute_itself_serves() {
    const LOADER: &str = "/lib64/ld-linux-x86-64.so.2";
    if !Path::new(LOADER).exists() {
        return skipped(format_args!("there is no {LOADER}"));
    }
    let world = World::new();
    assert_eq!(world.manager().end(), 0);
    world.copy_binary(&world.path("copy"));
    let deleted = r#"exec 3<copy && rm copy && exec /dev/fd/3 "$@""#;
    for launcher in [&[LOADER, env!("CARGO_BIN_EXE_certus")][..], &["sh", "-c", deleted, "sh"]] {
        let words = [&launcher[1..], &["manager", "start", "--data-dir", "m1"]].concat();
        let manager = world.daemon_with(world.command_of(Path::new(launcher[0]), &words));
        manager.ready(&world.path("m1"));
        manager.signal(Signal::PIPE);
        world.run(&["cluster", "status"]).ok();
        assert_eq!(manager.end(), 0);
    }
}
