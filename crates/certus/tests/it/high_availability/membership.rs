//! Managers join, leave and are removed while nodes join and renew.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use crate::high_availability::crash::{renewals, serves_again, still_renews};
use crate::support::cluster::Group;
use crate::support::cluster::history::renew_all;
use crate::support::cluster::load::{Hands, Load};

#[test]
fn i4_i5_no_call_fails_while_managers_join_leave_and_are_removed() {
    let mut group = Group::of_one(&[]);
    group.join("m2");
    group.voters(2);
    let worker = group.worker("web-1");
    let load = Load::start(&group);
    let hands = Hands::start(&group, "web-1");

    let mut since = Instant::now();
    group.join("m3");
    group.voters(3);
    serves_again(&group, "m3 joined", &load, since);

    // The leaving manager may be the leader.
    let leaves = group.leader();
    let before = renewals(&worker);
    since = Instant::now();
    group.world.run(&["manager", "leave", "--data-dir", &leaves]).ok();
    assert_eq!(group.take(&leaves).ended(), 0);
    assert!(!group.world.path(&leaves).join("manager").exists(), "its keys are gone");
    group.voters(2);
    serves_again(&group, &format!("{leaves} left, which led"), &load, since);
    still_renews(&worker, before, &hands);

    // It joins again as a new manager, with the remains of its directory.
    since = Instant::now();
    let address = group.place(&leaves).address.clone();
    let others = group.addresses();
    group.join_at(&leaves, &address, &others, &["--replace"]);
    group.voters(3);
    serves_again(&group, &format!("{leaves} is back"), &load, since);

    // A removed manager stops by itself, with a hint.
    let removed = group.follower();
    since = Instant::now();
    let said = group.world.run(&["manager", "remove", &removed, "--compromised", "--yes"]).ok().stdout;
    assert!(said.contains("removed") && said.contains("root"), "{said}");
    let log = {
        let daemon = group.take(&removed);
        daemon.wait_for_log("removed");
        let path = daemon.log_path().to_owned();
        assert_eq!(daemon.ended(), 1);
        std::fs::read_to_string(path).unwrap()
    };
    assert!(log.contains("this manager was removed") && log.contains("certus manager join"), "{log}");
    serves_again(&group, &format!("{removed} was removed"), &load, since);
    group.voters(2);

    let (witness, members) = load.stop();
    assert_eq!(hands.stop(), Vec::<String>::new(), "{}", group.logs());
    witness.hold_and_nothing_failed(&group);
    // Nodes with certificates of the removed manager still renew.
    renew_all(&group, members);
}

#[test]
fn the_status_has_no_alert_while_the_leader_leaves() {
    let mut group = Group::of_three();
    for _ in 0..2 {
        let (leaves, has_left) = (group.leader(), AtomicBool::new(false));
        let world = &group.world;
        std::thread::scope(|scope| {
            for _ in 0..3 {
                scope.spawn(|| {
                    while !has_left.load(Ordering::Relaxed) {
                        world.line("cluster status").ok();
                    }
                });
            }
            let left = world.run(&["manager", "leave", "--data-dir", &leaves]);
            has_left.store(true, Ordering::Relaxed);
            left.ok();
        });
        assert_eq!(group.take(&leaves).ended(), 0);
    }
}
