//! The reported outcome of changes without a quorum is correct.

use crate::support::cluster::Group;

#[test]
fn a_change_is_reported_as_not_made_only_if_that_is_certain() {
    let mut group = Group::of_three();
    let _workers = ["web-1", "web-2"].map(|id| group.worker(id));
    let leader = group.leader();
    let lost: Vec<String> =
        group.places.iter().map(|place| place.id.clone()).filter(|id| *id != leader).collect();
    for id in &lost {
        group.kill(id);
    }
    // At first the leader does not know that it is alone.
    let said = ["web-1", "web-2"].map(|id| group.world.run(&["cert", "revoke", id]));
    for said in &said {
        assert_eq!(said.code, 1, "{}", said.stderr);
        let unchanged = said.stderr.contains("nothing was changed");
        let open = said.stderr.contains("may still take effect");
        assert!(unchanged != open, "{}", said.stderr);
    }
    assert!(said[1].stderr.contains("nothing was changed"), "{}", said[1].stderr);
    for id in &lost {
        group.start(id);
    }
    group.voters(3);
    for (id, said) in ["web-1", "web-2"].iter().zip(said) {
        let revoked = group.world.run(&["node", "info", id, "--json"]).ok().json()["revoked"] == true;
        assert!(!revoked, "{id}: {}", said.stderr);
    }
}
