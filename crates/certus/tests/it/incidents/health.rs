//! The status, `doctor` and `/ready` try what a manager is there for.

use super::{fault, status, until_green, works};
use crate::support::cluster::Group;
use crate::support::harness::{World, ask, until};
use crate::support::process::log_index;

#[test]
fn trying_the_health_writes_nothing() {
    let world = World::new();
    let _manager = world.manager();
    until_green(&world);
    // The manager may still be recording features.
    let is_unchanged = || {
        let before = log_index(&world.path("m1"));
        assert!(world.line("doctor").ok().stdout.contains("ok        alarms "));
        world.line("cluster status").ok();
        assert!(ask(&world.path("m1"), "/ready").starts_with("HTTP/1.1 200"));
        log_index(&world.path("m1")) == before
    };
    until("a round of questions leaves the log as it was", is_unchanged, String::new);
}

#[test]
fn a_new_roots_key_survives_the_manager_that_made_it() {
    let mut group = Group::of_three();
    let address = group.place("m3").address.clone();
    group.world.line(&format!("--manager {address} cluster root rotate --compromised --yes")).ok();
    group.kill("m3");
    let rotates = || group.world.line("cluster root rotate").code == 0;
    until("the others sign with the root", rotates, || group.logs());
    works(&group.world, "ann");
}

#[test]
fn an_issuer_that_an_offline_root_cannot_replace_is_reported_and_the_hint_leads_out() {
    let Some(world) = World::with_clock() else { return };
    let listen = format!("127.0.0.1:{}", crate::support::harness::port());
    let lifetimes = "--leaf-lifetime 1d --issuer-lifetime 30d";
    world
        .line(&format!("cluster init --name prod --data-dir m1 --listen {listen} {lifetimes} --no-start"))
        .ok();
    let manager = world.start("m1", "manager start");
    world.write_secret("pass", "correct horse");
    world.line("cluster root take-offline root.key --data-dir m1 --passphrase-file pass").ok();
    let until_then = status(&world)["issuing_until"].clone();
    assert!(until_then.is_string(), "{:#}", status(&world));
    assert_eq!(manager.end(), 0);
    // The last issuer ends after 40 days. Operators get 10 days, and nodes one.
    world.advance_clock("719h");
    let manager = world.start("m1", "manager start");
    world.line("cluster operators create --data-dir m1").ok();
    let is_promised = || status(&world)["now"].as_str() < until_then.as_str();
    assert!(is_promised());
    world.advance_clock("2h");
    assert!(!is_promised() && status(&world)["healthy"] == false);
    assert_eq!(manager.end(), 0);
    world.advance_clock("214h");
    let manager = world.start("m1", "manager start");
    world.advance_clock("2h");
    assert!(fault(&world, "cannot_issue").to_string().contains("bring-online"));
    assert!(ask(&world.path("m1"), "/ready").starts_with("HTTP/1.1 503"));
    assert_eq!([world.line("cluster status").code, world.line("doctor").code], [3, 3]);
    world.line("cluster root bring-online root.key --data-dir m1 --passphrase-file pass").ok();
    manager.ready(&world.path("m1"));
}

#[test]
fn a_manager_whose_key_files_are_gone_says_so_and_makes_no_backup() {
    let world = World::new();
    let manager = world.manager();
    world.write_secret("pass", "correct horse");
    // A new manager makes its second issuer after it is ready.
    let has_keys = || world.shell("ls m1/manager").stdout.matches(".issuer-key.sealed").count() == 2;
    until("it has the keys of both issuers", has_keys, || manager.log());
    manager.snapshot(&world.path("m1/manager"), &world.path("intact"));
    let backup = || world.line("cluster backup backup --force --data-dir m1 --passphrase-file pass").code;
    for (file, kind) in [
        ("cluster.key", "keys_damaged"),
        ("*.issuer-key.sealed", "keys_damaged"),
        ("root-data-key.sealed", "root_unusable"),
    ] {
        world.shell(&format!("rm m1/manager/{file}")).ok();
        fault(&world, kind);
        assert_eq!([world.line("doctor").code, backup()], [3, 1], "{file}");
        world.shell(&format!("cp -a intact/{file} m1/manager")).ok();
        until_green(&world);
        assert_eq!(backup(), 0);
    }
}

#[test]
fn a_damaged_copy_of_a_list_is_fetched_again() {
    let mut group = Group::of_three();
    works(&group.world, "ann");
    let (follower, address) = ("m2", group.place("m2").address.clone());
    let lists = |world: &World| world.line(&format!("--manager {address} cluster crl --json")).stdout;
    until("it has the lists", || lists(&group.world).contains("issuer m1"), String::new);
    group.kill(follower);
    for file in std::fs::read_dir(group.world.path("m2/manager/lists")).unwrap().flatten() {
        let mut content = std::fs::read(file.path()).unwrap();
        *content.last_mut().unwrap() ^= 1;
        std::fs::write(file.path(), content).unwrap();
    }
    group.start(follower);
    group.daemon(follower).wait_for_log("a stored CRL is damaged");
    until("it has them again", || lists(&group.world).contains("issuer m1"), || group.logs());
    until_green(&group.world);
}
