//! Managers that start with an older copy of their data, for example from a file backup or a machine
//! snapshot.

use certus_node::files::IdentityDir;

use crate::support::cluster::Group;
use crate::support::harness::{World, until};

/// Copies the data directory of a running manager to `older`.
fn copy(group: &Group, id: &str) {
    group.daemon(id).snapshot(&group.world.path(id), &group.world.path("older"));
}

/// Replaces `dir` by the copy.
fn put_back(world: &World, copy: &str, dir: &str) {
    std::fs::remove_dir_all(world.path(dir)).unwrap();
    std::fs::rename(world.path(copy), world.path(dir)).unwrap();
}

fn revoke(world: &World, id: &str) {
    world.run(&["cert", "revoke", id, "--reason", "key-compromise", "--wait"]).ok();
}

#[test]
fn i4_a_leader_that_is_put_back_does_not_undo_a_revocation() {
    let mut group = Group::of_three();
    drop(group.worker("thief"));
    let leader = group.leader();
    copy(&group, &leader);
    revoke(&group.world, "thief");
    group.kill(&leader);
    put_back(&group.world, "older", &leader);
    group.start(&leader);
    for place in &group.places {
        let revoked = || {
            let said = group.world.run(&["--manager", &place.address, "node", "info", "thief", "--json"]);
            said.code == 0 && said.json()["revoked"] == true
        };
        until("every manager knows the revocation", revoked, || group.logs());
    }
    assert_ne!(group.leader(), leader, "one that has everything leads");
    let told = || group.logs().contains("data is older than before");
    until("the leader says that older data were put back", told, || group.logs());
}

#[test]
fn i5_a_lone_manager_that_is_put_back_says_so_and_its_later_revocations_are_enforced() {
    let mut group = Group::of_one(&[]);
    let service = group.worker("service");
    drop((group.worker("a"), group.worker("b")));
    copy(&group, "m1");
    revoke(&group.world, "a");
    group.kill("m1");
    put_back(&group.world, "older", "m1");
    group.start("m1");

    let status = || group.world.run(&["cluster", "status", "--json"]).ok().json();
    until("a node shows that data are lost", || !status()["older_data"].is_null(), || service.log());
    let doctor = group.world.run(&["doctor"]);
    assert!(doctor.stdout.contains("CT-4141"), "{}", doctor.stdout);

    revoke(&group.world, "b");
    let files = IdentityDir::at(group.world.path("service/certs/worker-service"));
    let known = files.look().unwrap().unwrap().bundle.revocations().len();
    assert_eq!(known, 2, "the lost revocation stays in force, and the later one is");
}
