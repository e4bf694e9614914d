//! `certus dev` and its tour.

use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::support::harness::{World, until};

/// `dev` always prefers the same ports, so these tests run one at a time.
fn alone() -> MutexGuard<'static, ()> {
    static ONE: Mutex<()> = Mutex::new(());
    ONE.lock().unwrap_or_else(PoisonError::into_inner)
}

#[test]
fn every_step_of_the_tour_succeeds() {
    let (_alone, world) = (alone(), World::new());
    let said = world.run(&["dev", "--tour"]).ok().stdout;
    assert_eq!(said.lines().filter(|line| line.starts_with(" ✓ ")).count(), 9, "{said}");
    assert!(said.lines().last().unwrap().starts_with("9 of 9 in "), "{said}");
    let data = world.run(&["dev", "--tour", "--json"]).ok().json();
    assert_eq!((data["observed"].as_u64(), data["of"].as_u64()), (Some(9), Some(9)));
    assert!(
        !world.path("user").exists() && !world.path("home").exists(),
        "it touched the user's directories"
    );
}

#[test]
fn the_tour_can_be_repeated_in_one_directory() {
    let (_alone, world) = (alone(), World::new());
    for _ in 0..2 {
        let data = world.run(&["dev", "--tour", "--dir", "lab", "--json"]).ok().json();
        assert_eq!((data["observed"].as_u64(), data["of"].as_u64()), (Some(9), Some(9)));
    }
}

#[test]
fn dev_runs_until_it_is_stopped_and_leaves_no_files() {
    let (_alone, world) = (alone(), World::new());
    let dev = world.daemon(&["dev", "--json"]);
    until("dev runs", || dev.out().trim_end().ends_with('}'), || dev.log());
    let report: serde_json::Value = serde_json::from_str(&dev.out()).unwrap();
    let text = |name: &str| report[name].as_str().unwrap().to_owned();
    let home = text("home");

    let mut stream = std::net::TcpStream::connect(text("entrance")).unwrap();
    assert!(greets(&mut stream), "{}", dev.log());
    let rows = || {
        world.run(&["--home", &home, "cluster", "connections", "--json"]).ok().json()["connections"].clone()
    };
    until("its own calls are on the map", || rows()[0]["by_server"]["live"] == 2, || rows().to_string());
    let listed = world.run(&["--home", &home, "cert", "list"]).ok().stdout;
    assert!(listed.contains("web-1") && listed.contains("web-2"), "{listed}");
    let revoked = world.run(&["--home", &home, "cert", "revoke", "web-2", "--wait"]).ok().stdout;
    assert!(revoked.contains("enforced  by 3 of 3"), "{revoked}");
    assert!(!greets(&mut stream), "a revoked node still gets through");
    dev.wait_for_log("this node was revoked, or removed from the cluster");
    until("the map shows the revocation", || rows()[0]["state"] == "revoked", || rows().to_string());
    assert!(!dev.log().contains("no manager could be reached"), "the manager runs: {}", dev.log());

    assert_eq!(dev.end_by(rustix::process::Signal::INT), 0);
    assert!(!std::path::Path::new(&home).exists(), "{home} is still there");
    assert!(
        !world.path("user").exists() && !world.path("home").exists(),
        "it touched the user's directories"
    );
}

#[test]
fn dev_continues_in_an_existing_directory() {
    let (_alone, world) = (alone(), World::new());
    let mut roots = Vec::new();
    for time in 0..3 {
        let dev = world.daemon(&["dev", "--json", "--dir", "lab"]);
        until("dev runs", || dev.out().trim_end().ends_with('}'), || dev.log());
        let report: serde_json::Value = serde_json::from_str(&dev.out()).unwrap();
        let entrance = report["entrance"].as_str().unwrap();
        assert!(greets(&mut std::net::TcpStream::connect(entrance).unwrap()), "{}", dev.log());
        roots.push(report["root_key_hash"].clone());
        if time == 1 {
            // What `dev` suggests to try.
            let home = report["home"].as_str().unwrap();
            world.run(&["--home", home, "cert", "revoke", "web-2", "--wait"]).ok();
        }
        assert_eq!(dev.end(), 0);
    }
    assert!(roots[0] == roots[1] && roots[1] == roots[2]);
    assert!(world.path("lab").exists());
}

fn greets(stream: &mut std::net::TcpStream) -> bool {
    use std::io::{Read, Write};
    let mut answer = [0; 15];
    stream.set_read_timeout(Some(crate::support::harness::DEADLINE)).unwrap();
    let asked = stream.write_all(b"GET / HTTP/1.1\r\nHost: web-1\r\n\r\n");
    if asked.is_err() || stream.read_exact(&mut answer).is_err() || &answer != b"HTTP/1.1 200 OK" {
        return false;
    }
    let mut rest = Vec::new();
    let mut byte = [0];
    while !rest.ends_with(b"hello from web-1\n") {
        if !matches!(stream.read(&mut byte), Ok(1)) {
            return false;
        }
        rest.push(byte[0]);
    }
    true
}
