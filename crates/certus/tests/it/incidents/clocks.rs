//! The managers' clocks are wrong for a while, and leave nothing behind.

use std::fs::File;
use std::os::unix::fs::FileExt;

use super::{fault, status, until_green, verifies_by_list, works};
use crate::support::cluster::Group;
use crate::support::harness::{World, ask, until};
use crate::support::openssl::openssl;
use crate::support::process::log_index;

const DAY: i64 = 86_400;
const ALL: [&str; 3] = ["m1", "m2", "m3"];

/// Starts three managers, each with the clock in its file `ID.clock`. Commands have the clock in `clock`.
fn group() -> Option<Group> {
    let mut group = Group::nobody();
    group.world.shift_clock(0).then_some(())?;
    ALL.iter().for_each(|id| set(&group.world, &format!("{id}.clock"), 0));
    group.wrap = Some(|id| vec!["env".to_owned(), format!("TEST_CLOCK_SHIFT={id}.clock")]);
    Some(group.start_first(&[]).grow_to(3))
}

/// Running processes have the file mapped, so it is not truncated.
fn set(world: &World, file: &str, secs: i64) {
    let file = File::options().create(true).truncate(false).write(true).open(world.path(file)).unwrap();
    file.write_all_at(&secs.to_ne_bytes(), 0).unwrap();
}

fn set_all(world: &World, secs: i64) {
    ["clock", "m1.clock", "m2.clock", "m3.clock"].iter().for_each(|file| set(world, file, secs));
}

#[test]
fn a_jump_of_all_clocks_is_reported_and_not_written() {
    let Some(group) = group() else { return };
    let world = &group.world;
    world.token("open.token", &["--id", "web-1"]);
    until_green(world);
    set_all(world, 10 * DAY);
    assert!(fault(world, "clock_wrong").to_string().contains("certus cluster clock --accept"));
    assert_eq!([world.line("cluster status").code, world.line("doctor").code], [3, 3]);
    assert!(ALL.iter().all(|id| ask(&world.path(id), "/ready").starts_with("HTTP/1.1 503")));
    assert_eq!(world.line("token create").code, 1);
    set_all(world, 0);
    until_green(world);
    works(world, "ann");
    // Its day has not passed.
    group.start_worker("web-1", &["--token-file", "open.token"]);
}

/// After 200 days the managers have replaced their own certificates, which are then from the future.
#[test]
fn i5_one_command_ends_a_time_that_is_ahead_and_revives_nothing() {
    for days in [10, 200] {
        let Some(group) = group() else { return };
        let world = &group.world;
        world.token("expired.token", &["--id", "late"]);
        works(world, "before");
        world.shell("cp -a home home-before").ok();
        set_all(world, days * DAY);
        world.line("cluster clock --accept --data-dir m1").ok();
        if days > 90 {
            let operator =
                || world.line("cluster operators create --data-dir m1 --id ahead --force").code == 0;
            until("an operator of that time", operator, || group.logs());
        }
        until("a change", || world.line("token create").code == 0, || group.logs());
        world.line("cluster root rotate").ok();
        set_all(world, 0);
        world.shell("rm -r home; mv home-before home").ok();
        let before = log_index(&world.path("m2"));
        assert_ne!(status(world)["healthy"], true);

        let accepted = world.line("cluster clock --accept --data-dir m2 --json").ok().json();
        assert!(accepted["set_back_from"].is_string() && log_index(&world.path("m2")) > before, "{accepted}");
        until("no fault is left", || status(world)["faults"] == serde_json::json!([]), || group.logs());
        ALL.iter().for_each(|id| group.ready(id));
        works(world, "after");
        assert!(!test_requirements::has_program("openssl") || verifies_by_list(world, "before"));
        let join = ["--manager", &group.addresses(), "worker", "start", "--id", "late", "--data-dir", "late"];
        let late = world.run(&[&join[..], &["--token-file", "expired.token"]].concat());
        assert!(late.code == 1 && late.stderr.contains("revoked"), "{}", late.stderr);
        assert!(status(world)["steps"].to_string().contains("certus cluster done repeat-mistimed"));
    }
}

#[test]
fn a_lone_manager_that_refuses_to_start_is_set_back_without_a_restore() {
    let Some(world) = World::with_clock() else { return };
    let manager = world.manager();
    works(&world, "before");
    set(&world, "clock", 10 * DAY);
    world.line("token create").ok();
    assert_eq!(manager.end(), 0);
    set(&world, "clock", 0);
    let refused = world.line("manager start --data-dir m1").failed(1, "CT-4140");
    assert!(refused.stderr.contains("certus cluster clock --accept"), "{}", refused.stderr);
    world.line("cluster clock --accept --data-dir m1").ok();
    let _manager = world.start("m1", "manager start");
    works(&world, "after");
}

#[test]
fn a_follower_whose_clock_is_ahead_signs_its_lists_with_the_leaders_time() {
    let Some(group) = group().filter(|_| test_requirements::has_program("openssl")) else { return };
    let (world, follower) = (&group.world, group.follower());
    for name in ["bob", "carl"] {
        let address = &group.place(&follower).address;
        world.line(&format!("--manager {address} cert issue --cluster --role client {name}")).ok();
    }
    until("the lists are complete", || verifies_by_list(world, "bob"), || group.logs());
    set(world, &format!("{follower}.clock"), 7_200);
    assert!(fault(world, "clock_wrong").to_string().contains(&follower));
    world.line(&format!("--manager {} cert revoke bob", group.place(&group.leader()).address)).ok();
    let is_current = || !verifies_by_list(world, "bob") && verifies_by_list(world, "carl");
    until("the follower's list has the revocation, and is valid", is_current, || group.logs());
    // Managers that connect to it now seem to have expired.
    set(world, &format!("{follower}.clock"), 100 * DAY);
    group.daemon(&follower).wait_for_log("accepted an expired certificate");
    set(world, &format!("{follower}.clock"), 0);
    until_green(world);
    world.line("cert revoke carl").ok();
    let leader = &group.place(&group.leader()).address;
    let is_listed = || {
        world.line(&format!("--manager {leader} cluster crl --output lists --force")).ok();
        openssl(world, "verify -CAfile roots -untrusted carl.crt -CRLfile lists -crl_check carl.crt")
            .1
            .contains("revoked")
    };
    until("the others get its lists again", is_listed, || group.logs());
}

/// The first issuers seem to have expired then.
#[test]
fn a_rotation_that_finishes_while_the_clocks_are_a_year_ahead_locks_nobody_out() {
    let Some(world) = World::with_clock() else { return };
    let manager = world.manager();
    world.line("cluster root rotate").ok();
    set(&world, "clock", 400 * DAY);
    world.line("cluster clock --accept --data-dir m1").ok();
    let has_finished = || manager.log().contains("the root rotation is finished");
    until("the rotation finishes", has_finished, || manager.log());
    set(&world, "clock", 0);
    world.line("cluster clock --accept --data-dir m1").ok();
    // An attempt before the next issuer signs takes the id with a certificate that is not valid yet.
    let operator = || world.line("cluster operators create --data-dir m1 --force").code == 0;
    until("an operator", operator, || manager.log());
    works(&world, "after");
}

/// Its certificate is then valid by its dates, and below an issuer that has ended.
#[test]
fn a_lone_manager_that_stops_before_it_stores_a_certificate_a_year_ahead_starts_again() {
    let Some(world) = World::with_clock() else { return };
    let manager = world.manager();
    manager.snapshot(&world.path("m1/certs"), &world.path("certs-before"));
    set(&world, "clock", 400 * DAY);
    world.line("cluster clock --accept --data-dir m1").ok();
    manager.wait_for_log("the manager renewed its own certificate");
    assert_eq!(manager.end(), 0);
    world.shell("rm -r m1/certs; mv certs-before m1/certs").ok();
    set(&world, "clock", 0);
    world.line("cluster clock --accept --data-dir m1").ok();
    let _manager = world.start("m1", "manager start");
    world.line("cluster operators create --data-dir m1").ok();
    works(&world, "after");
}
