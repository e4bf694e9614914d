//! Several addresses of managers, some of which do not answer.

use std::fs;
use std::net::TcpListener;

use crate::support::harness::{World, port};

/// Addresses without a manager: a closed port, and a server that never replies.
fn none_of_use() -> (String, TcpListener) {
    let silent = TcpListener::bind(("127.0.0.1", 0)).unwrap();
    let addresses = format!("127.0.0.1:{},{}", port(), silent.local_addr().unwrap());
    (addresses, silent)
}

#[test]
fn commands_and_workers_skip_managers_that_do_not_answer() {
    let world = World::new();
    let _manager = world.manager();
    let (gone, _silent) = none_of_use();
    let all = format!("{gone},{}", world.manager_address());
    world.run(&["--manager", &all, "cluster", "status"]).ok();
    world.token("token", &["--id", "web-1"]);
    let worker =
        ["worker", "start", "--manager", &all, "--token-file", "token", "--id", "web-1", "--data-dir", "w1"];
    let node = world.daemon(&worker);
    node.ready(&world.path("w1"));
    assert_eq!(node.end(), 0);

    // The environment and a file work in the same way; the worker has joined and needs no token.
    world.write("w.yaml", &format!("id: web-1\nmanager: {gone}\n"));
    let node = world.daemon(&["worker", "start", "--data-dir", "w1", "--config", "w.yaml"]);
    node.ready(&world.path("w1"));
    // It received the address of the running manager when it joined.
    let listed = || world.run(&["node", "list", "--json"]).ok().json();
    let connected = || listed()["nodes"].to_string().contains("\"connected_since\":\"");
    crate::support::harness::until("it watches", connected, || node.log());
    assert_eq!(node.end(), 0);
    let mut command = world.command(&["cluster", "status"]);
    command.env("CERTUS_MANAGER", &all);
    world.run_with(command, "").ok();
}

#[test]
fn managers_are_listed_and_remembered() {
    let world = World::new();
    let _manager = world.manager();
    let said = world.run(&["manager", "list"]).ok().stdout;
    assert!(said.starts_with("MANAGER") && said.contains("voter") && said.ends_with("1 manager\n"), "{said}");
    let listed = world.run(&["manager", "list", "--json"]).ok().json();
    let address = world.manager_address();
    assert_eq!(listed["managers"][0]["address"], address.as_str());
    assert_eq!(listed["managers"][0]["leader"], true);
    // The named address is not a manager's any more; a saved one works.
    let path = world.path("home").join("clusters.json");
    let known = fs::read_to_string(&path).unwrap();
    let mut known: serde_json::Value = serde_json::from_str(&known).unwrap();
    assert_eq!(known["clusters"][0]["learned"][0], address.as_str());
    known["clusters"][0]["managers"][0] = format!("127.0.0.1:{}", port()).into();
    fs::write(&path, known.to_string()).unwrap();
    world.run(&["cluster", "status"]).ok();
}

#[test]
fn removing_a_manager_needs_a_confirmation() {
    let world = World::new();
    let said = world.run(&["manager", "remove", "m2"]).failed(2, "CT-5101").stderr;
    assert!(said.contains("certus manager remove m2 --yes"), "{said}");
    let said = world.run(&["manager", "remove", "m2", "--compromised"]).failed(2, "CT-5101").stderr;
    assert!(said.contains("certus manager remove m2 --compromised --yes"), "{said}");
    world.run(&["manager", "leave", "--data-dir", "nothing"]).failed(1, "CT-4102");
    let help = world.run(&["manager", "--help"]).ok().stdout;
    for verb in ["list", "promote", "remove", "leave", "\n  start "] {
        assert!(help.contains(verb), "{help}");
    }
}

#[test]
fn blanks_in_lists_and_empty_variables_are_accepted() {
    let world = World::new();
    let _manager = world.manager();
    let address = world.manager_address();
    let listed = format!("127.0.0.1:{}, {address} ,", port());
    world.run(&["--manager", &listed, "cluster", "status"]).ok();
    let token = ["token", "create", "--san", "web.test, 10.0.0.7,", "--json"];
    world.run(&token).ok();
    // compose and Kubernetes pass unset variables as empty ones.
    let mut command = world.command(&["cluster", "status"]);
    command.env("HOME", world.path("")).env("CERTUS_HOME", "").env("CERTUS_MANAGER", "");
    command.env("CERTUS_CA", "").env("CERTUS_JOIN_TIMEOUT", "");
    std::os::unix::fs::symlink(world.path("home"), world.path(".certus")).unwrap();
    world.run_with(command, "").ok();
    let mut command = world.command(&["manager", "join", "--token-file", "none"]);
    command.env("CERTUS_JOIN_TIMEOUT", "");
    let said = world.run_with(command, "").failed(2, "CT-5101").stderr;
    assert!(said.contains("the address of a manager is missing"), "{said}");
}

#[test]
fn a_login_saves_the_addresses_of_the_managers() {
    let world = World::new();
    let _manager = world.manager();
    let address = world.manager_address();
    world.write("token", &world.line("token create --role client --grant read --id ann").ok().stdout);
    world.line(&format!("--home ann login certus://{address} --token-file token")).ok();
    let known = fs::read_to_string(world.path("ann/clusters.json")).unwrap();
    let known: serde_json::Value = serde_json::from_str(&known).unwrap();
    assert_eq!(known["clusters"][0]["learned"][0], address.as_str());
}
