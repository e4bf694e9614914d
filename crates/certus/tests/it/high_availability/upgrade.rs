//! Managers and workers of an older version are upgraded one by one, under load, with a way back.
//!
//! `CERTUS_OTHER_VERSION` is the path of the older binary; `.ci/nightly upgrade` builds each released one.

use std::path::PathBuf;
use std::process::Command;

use test_requirements::skipped;
use test_requirements::{Bounded, has_program};

use crate::company;
use crate::high_availability::crash::restart;
use crate::support::cluster::Group;
use crate::support::cluster::history::renew_all;
use crate::support::cluster::load::{Hands, Load};

#[test]
fn an_upgrade_has_a_way_back_until_every_manager_is_upgraded() {
    let Some(older) = std::env::var_os("CERTUS_OTHER_VERSION").map(PathBuf::from) else {
        return skipped("CERTUS_OTHER_VERSION names no older binary");
    };
    let [rotates_roots, knows_companies] = ["rotate", "request"].map(|command| {
        Command::new(&older)
            .args(["cluster", "root", command, "--help"])
            .bounded_output()
            .unwrap()
            .status
            .success()
    });
    let mut group = Group::of(3, Some(older.clone()), &[]);
    let worker = group.worker("web-1");
    let load = Load::start(&group);
    let hands = Hands::start(&group, "web-1");
    let older = Some(older.as_path());
    let there = [("m1", None), ("m2", None)];
    let back = [("m1", older), ("m2", older)];
    for (id, binary) in there.into_iter().chain(back).chain(there) {
        restart(&mut group, id, binary, &load, (&worker, &hands));
    }
    let rotation = group.world.run(&["cluster", "root", "rotate"]);
    if rotates_roots {
        // The older manager applies what a newer one proposes.
        rotation.ok();
        group.world.run(&["cluster", "root", "rotate", "--finish"]).ok();
    } else {
        // The log must not contain a rotation while m3 could not read it.
        assert_ne!(rotation.code, 0, "{}", rotation.stdout);
    }
    restart(&mut group, "m3", None, &load, (&worker, &hands));
    let (witness, members) = load.stop();
    assert_eq!(hands.stop(), Vec::<String>::new(), "{}", group.logs());
    witness.hold_and_nothing_failed(&group);
    renew_all(&group, members);

    // A worker has a way back too, and a new root waits for one that cannot follow it.
    assert_eq!(worker.end(), 0);
    for binary in [None, older] {
        group.binary = binary.map(PathBuf::from);
        let worker = group.start_worker("web-1", &[]);
        if binary.is_some() && !rotates_roots {
            let refused = group.world.run(&["cluster", "root", "rotate"]).failed(1, "CT-3304");
            assert!(refused.stderr.contains("web-1"), "{}", refused.stderr);
        }
        assert_eq!(worker.end(), 0);
    }
    group.binary = older.filter(|_| rotates_roots).map(PathBuf::from);
    let worker = group.start_worker("web-1", &[]);
    let rotated = group.world.run(&["cluster", "root", "rotate"]).ok().stdout;
    assert!(rotated.contains("enforced  1 of 1"), "{rotated}");
    if rotates_roots && !knows_companies && has_program("openssl") {
        // That worker would go on presenting a chain that the company's programs refuse.
        company::answer(&group.world, company::CA, "");
        let refused = group.world.line(&format!("{} --yes", company::COMPLETE)).failed(1, "CT-3304");
        assert!(refused.stderr.contains("web-1"), "{}", refused.stderr);
    }
    assert_eq!(worker.end(), 0);
}
