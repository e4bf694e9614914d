//! Operations while a manager is offline or compromised: they are refused with a reason, or completed by the
//! others, but never partly done.

use crate::support::cluster::Group;
use crate::support::harness::until;

/// Returns the managers whose disk has the data key of the root's key.
fn with_root(group: &Group) -> Vec<&str> {
    let has = |id: &str| group.world.path(id).join("manager/root-data-key.sealed").exists();
    group.places.iter().map(|place| &place.id[..]).filter(|id| has(id)).collect()
}

/// Waits until the cluster accepts changes; a busy machine may need another election.
#[track_caller]
fn decides(group: &Group) {
    let token = || group.world.run(&["token", "create", "--role", "worker"]).code == 0;
    until("the managers decide", token, || group.logs());
}

#[test]
fn a_manager_cannot_leave_if_the_others_would_lose_quorum() {
    let mut group = Group::of_three();
    group.kill("m3");
    let leave = |id: &str| group.world.run(&["manager", "leave", "--data-dir", id]);
    let said = leave("m2").failed(1, "CT-3305").stderr;
    assert!(said.contains("silent") && said.contains("certus manager remove m3"), "{said}");
    decides(&group);
    let said = group.world.run(&["manager", "remove", "m2", "--yes"]).failed(1, "CT-3305").stderr;
    assert!(said.contains("without m2"), "{said}");
    decides(&group);

    group.kill("m2");
    let said = group.world.run(&["manager", "leave", "--data-dir", "m1"]).failed(1, "CT-3305").stderr;
    assert!(said.contains("m2 (last contact") && said.contains("certus cluster recover"), "{said}");
    group.start("m2");
    group.start("m3");
    group.voters(3);
    decides(&group);
    // The refused removal is not in the log, so it is not done later.
    assert_eq!(group.listed().len(), 3);
    group.world.run(&["manager", "leave", "--data-dir", "m2"]).ok();
    assert_eq!(group.take("m2").ended(), 0);
    group.voters(2);
}

/// Waits for the record: a manager writes the file of its next issuer before that.
fn wait_for_next_issuers(group: &Group) {
    let are_recorded = || {
        let status = group.world.line("cluster status").ok().stdout;
        ["m1", "m2", "m3"].iter().all(|id| status.matches(&format!("CN=prod issuer {id}:")).count() == 2)
    };
    until("all have issuers ahead", are_recorded, || group.logs());
}

#[test]
fn the_root_stays_online_while_an_offline_manager_has_the_data_key() {
    let mut group = Group::of_three();
    group.world.write("pass", "correct horse\n");
    wait_for_next_issuers(&group);
    group.kill("m3");
    let take =
        ["cluster", "root", "take-offline", "root.key", "--data-dir", "m1", "--passphrase-file", "pass"];
    let said = group.world.run(&take).failed(1, "CT-4125").stderr;
    assert!(said.contains("m3 (last contact") && said.contains("--leave-key-at m3"), "{said}");
    group.world.run(&[&take[..], &["--leave-key-at", "nosuch"]].concat()).failed(2, "CT-5101");
    assert!(!group.world.path("root.key").exists());
    assert_eq!(with_root(&group), ["m1", "m2", "m3"]);

    let said = group.world.run(&[&take[..], &["--leave-key-at", "m3"]].concat()).ok().stdout;
    assert!(said.contains("not yet   m3"), "{said}");
    assert_eq!(with_root(&group), ["m3"], "the others have destroyed it when the command returns");
    let left = || group.world.run(&["cluster", "status", "--json"]).ok().json()["root_key_left_at"].clone();
    assert_eq!(left(), serde_json::json!(["spiffe://prod/manager/m3"]));
    let said = group.world.run(&["cluster", "status"]).ok().stdout;
    assert!(said.contains("m3 may still have the root key on its disk"), "{said}");

    group.start("m3");
    until("the one that was away destroys it", || with_root(&group).is_empty(), || group.logs());
    let left = || group.world.run(&["cluster", "status", "--json"]).ok().json()["root_key_left_at"].clone();
    until("all have confirmed it", || left() == serde_json::json!([]), || group.logs());

    // The log knows it too, so the loss of a manager raises no doubt.
    let recorded = || group.world.line("cluster audit --event root_key_deleted --json").ok().json();
    until("all have recorded it", || recorded()["entries"].as_array().unwrap().len() == 3, || group.logs());
    group.kill("m2");
    let status = group.world.line("cluster status --json").json();
    assert!(status["away"][0].is_object() && status["root_key_left_at"] == serde_json::json!([]), "{status}");
}

#[test]
fn a_removal_says_whether_the_disk_may_still_decrypt_an_offline_root() {
    let mut group = Group::of_three();
    group.world.write("pass", "correct horse\n");
    wait_for_next_issuers(&group);
    group.kill("m3");
    let world = &group.world;
    world
        .line("cluster root take-offline root.key --data-dir m1 --passphrase-file pass --leave-key-at m3")
        .ok();
    assert_eq!(with_root(&group), ["m3"]);
    for (id, has_key) in [("m3", true), ("m2", false)] {
        assert_eq!(
            world.line(&format!("manager remove {id} --yes --json")).ok().json()["could_open_root"],
            has_key
        );
    }
}

#[test]
fn i10_a_compromised_manager_has_no_say_in_its_removal() {
    let mut group = Group::of_three();
    // The leader, which would process every change.
    let bad = group.leader();
    let address = group.place(&bad).address.clone();
    let remove = ["manager", "remove", &bad, "--compromised", "--yes"];
    let said = group.world.run(&[&["--manager", &address], &remove[..]].concat()).failed(1, "CT-2301").stderr;
    assert!(said.contains("it cannot remove itself") && said.contains("--manager HOST:PORT"), "{said}");
    assert_eq!(group.listed().len(), 3);

    let all = format!("{address},{}", group.addresses());
    group.world.run(&[&["--manager", &all], &remove[..]].concat()).ok();
    until(
        "the removed manager is notified",
        || group.daemon(&bad).log().contains("removed"),
        || group.logs(),
    );
    assert_eq!(group.take(&bad).ended(), 1);
    group.places.retain(|place| place.id != bad);
    group.voters(2);
    // Repeated, it succeeds.
    let said = group.world.run(&remove).ok().stdout;
    assert!(
        said.contains("its intermediate CAs are rejected everywhere") && said.contains("earlier"),
        "{said}"
    );
    decides(&group);

    // This one is reported as compromised only after its removal.
    let bad = group.leader();
    group.world.run(&["manager", "remove", &bad, "--yes"]).ok();
    let said = group.world.run(&["manager", "remove", &bad, "--compromised", "--yes"]).ok().stdout;
    assert!(
        said.contains("distrust") && said.contains("its intermediate CAs are rejected everywhere"),
        "{said}"
    );
    assert_eq!(group.listed().len(), 1);
}
