//! Two of three managers are lost: the remaining one continues the cluster, and others join it.

use std::time::Instant;

use crate::high_availability::crash::{renewals, serves_again, still_renews};
use crate::support::cluster::Group;
use crate::support::cluster::history::renew_all;
use crate::support::cluster::load::{Hands, Load};

#[test]
fn i5_one_manager_that_is_left_of_three_is_brought_back_alone() {
    let mut group = Group::of_three();
    let worker = group.worker("web-1");
    let load = Load::start(&group);
    let (witness, _) = load.stop();
    witness.hold_and_nothing_failed(&group);

    // The remaining manager was not necessarily the leader.
    let left = group.follower();
    let lost: Vec<String> =
        group.places.iter().map(|place| place.id.clone()).filter(|id| *id != left).collect();
    for id in &lost {
        group.kill(id);
    }
    // Alone it knows that it has no quorum, and accepts no change.
    let address = group.place(&left).address.clone();
    let create = ["--manager", &address, "token", "create", "--role", "worker"];
    group.world.run(&create).failed(1, "CT-3305");
    let recover = ["cluster", "recover", "--data-dir", &left, "--yes"];
    group.world.run(&recover).failed(1, "CT-3106");
    assert_eq!(group.take(&left).end(), 0);
    let said = group.world.run(&recover).ok();
    assert!(said.stderr.contains("of 3 voters"), "{}", said.stderr);
    assert!(said.stdout.contains("now the only voter"), "{}", said.stdout);
    group.start(&left);
    let gone = group.places.iter().position(|place| place.id == lost[0]).unwrap();
    let first = group.places.remove(gone);
    let gone = group.places.iter().position(|place| place.id == lost[1]).unwrap();
    let second = group.places.remove(gone);

    // No acknowledged change is lost, because this manager had all of them.
    witness.hold_against(&group);
    let before = renewals(&worker);
    let hands = Hands::start(&group, "web-1");
    still_renews(&worker, before, &hands);
    let listed = group.listed();
    assert_eq!(listed.len(), 1, "{listed:?}");

    // A lost manager that returns is refused with a reason, and changes nothing.
    group.places.push(first);
    group.start_with(&lost[0], &[]);
    let old = group.daemon(&lost[0]);
    old.wait_for_log("removed");
    assert_eq!(group.take(&lost[0]).ended(), 1);
    assert_eq!(group.listed().len(), 1);
    group.places.retain(|place| place.id == left);

    let load = Load::start(&group);
    let since = Instant::now();
    group.join("m4");
    group.join("m5");
    group.voters(3);
    serves_again(&group, "two new managers joined", &load, since);
    let (later, members) = load.stop();
    assert_eq!(hands.stop(), Vec::<String>::new(), "{}", group.logs());
    later.hold_and_nothing_failed(&group);
    witness.hold_against(&group);
    renew_all(&group, members);
    drop(second);
}

#[test]
fn a_cluster_is_not_recovered_while_its_managers_answer() {
    let mut group = Group::of(2, None, &[]);
    let left = group.follower();
    let other = group.places.iter().find(|place| place.id != left).unwrap().id.clone();
    assert_eq!(group.take(&left).end(), 0);
    let recover = ["cluster", "recover", "--data-dir", &left, "--yes"];
    let said = group.world.run(&recover).failed(1, "CT-4133");
    assert!(said.stderr.contains(&group.place(&other).address), "{}", said.stderr);
    assert!(said.stderr.contains(&format!("--abandon {other}")), "{}", said.stderr);
    group.world.run(&[&recover[..], &["--abandon", "m9"]].concat()).failed(2, "CT-5101");
    // Nothing was changed: both continue.
    group.start(&left);
    group.voters(2);

    // A manager that cannot be stopped can be named.
    assert_eq!(group.take(&left).end(), 0);
    let said = group.world.run(&[&recover[..], &["--abandon", &other]].concat()).ok();
    assert!(said.stderr.contains("two clusters with one name"), "{}", said.stderr);
}

#[test]
fn a_manager_that_missed_a_new_root_still_finds_the_others() {
    let mut group = Group::of_three();
    let left = group.follower();
    assert_eq!(group.take(&left).end(), 0);
    group.world.run(&["cluster", "root", "rotate", "--compromised", "--yes"]).ok();
    let said = group.world.run(&["cluster", "recover", "--data-dir", &left, "--yes"]).failed(1, "CT-4133");
    assert!(said.stderr.contains("other managers of this cluster answer"), "{}", said.stderr);
}

#[test]
fn a_joined_manager_is_recovered_from_its_log_after_a_power_loss() {
    let mut group = Group::of_three();
    let _worker = group.worker("web-1");
    // This manager answers only when it has applied the worker's record.
    let address = group.place("m3").address.clone();
    group.world.run(&["--manager", &address, "node", "list"]).ok();
    for id in ["m1", "m2", "m3"] {
        group.kill(id);
    }
    let said = group.world.run(&["cluster", "recover", "--data-dir", "m3", "--yes"]).ok();
    assert!(said.stderr.contains("lost      m1") && said.stderr.contains("lost      m2"), "{}", said.stderr);
    group.start("m3");
    let nodes = group.world.run(&["--manager", &address, "node", "list"]).ok().stdout;
    assert!(nodes.contains("web-1"), "{nodes}");
}
