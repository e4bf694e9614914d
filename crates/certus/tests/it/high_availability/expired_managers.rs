//! Managers that were off for longer than their certificates are valid continue when they are started.

use certus_node::files::IdentityDir;
use certus_node::system_clock;
use certus_pki::Certificate;

use crate::support::cluster::Group;
use crate::support::harness::until;

/// Returns the certificate on this manager's disk.
fn stored(group: &Group, id: &str) -> Certificate {
    let files = IdentityDir::at(group.world.path(id).join(format!("certs/manager-{id}")));
    files.look().unwrap().unwrap().leaf
}

/// Makes this manager renew its certificate with a lifetime such as `1h`, and waits until it has.
fn renew(group: &Group, id: &str, lifetime: &str) {
    let before = stored(group, id).serial;
    group.world.run(&["cluster", "set", "--leaf-lifetime", lifetime]).ok();
    group.world.run(&["--manager", &group.place(id).address, "cert", "rotate", id]).ok();
    until("the manager renews", || stored(group, id).serial != before, || group.logs());
}

#[test]
fn managers_with_expired_certificates_continue_one_or_all() {
    let Some(mut group) = Group::of_three_with_clock(&["--leaf-lifetime", "1h"]) else { return };
    // One manager, while the others continued and renewed.
    let one = group.follower();
    renew(&group, &one, "10s");
    assert_eq!(group.take(&one).end(), 0);
    for place in group.places.iter().filter(|place| place.id != one) {
        renew(&group, &place.id, "1h");
    }
    let end = stored(&group, &one).not_after;
    until("its certificate has ended", || system_clock()() > end, || format!("{one}: {end}"));
    group.start(&one);
    group.voters(3);
    assert!(group.daemon(&one).log().contains("waits for a quorum"), "{}", group.logs());
    let others = group.places.iter().filter(|place| place.id != one);
    let heard = others.filter(|place| {
        place.daemon.as_ref().unwrap().log().contains("accepted an expired certificate by its recorded key")
    });
    assert!(heard.count() >= 1, "{}", group.logs());

    // All managers.
    let all = ["m1", "m2", "m3"];
    for id in all {
        assert_eq!(group.take(id).end(), 0);
    }
    group.world.advance_clock("61m");
    group.start_with("m1", &[]);
    let alone = || group.daemon("m1").log().contains("waits for a quorum");
    until("the first one waits", alone, || group.logs());
    group.start_with("m2", &[]);
    group.start_with("m3", &[]);
    for id in all {
        group.ready(id);
    }
    group.voters(3);
    // Each of them accepts changes again.
    for place in &group.places {
        group.world.run(&["--manager", &place.address, "token", "create", "--role", "worker"]).ok();
    }
    let _worker = group.worker("web-1");
}
