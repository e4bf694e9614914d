//! Managers and workers of the oldest supported version are upgraded one by one, under load, with a way back.
//!
//! `CERTUS_OTHER_VERSION` is the path of the older binary; `.ci/nightly upgrade` builds it.

use std::path::PathBuf;

use serde_json::{Value, json};
use test_requirements::skipped;

use crate::admission::fixture::Issuer;
use crate::high_availability::crash::restart;
use crate::support::approvals::login_url;
use crate::support::cluster::Group;
use crate::support::cluster::history::renew_all;
use crate::support::cluster::load::{Hands, Load};
use crate::support::harness::rotate;

const OWN: &str = env!("CARGO_PKG_VERSION");

#[test]
fn an_upgrade_has_a_way_back_until_every_manager_is_upgraded() {
    let Some(older) = std::env::var_os("CERTUS_OTHER_VERSION").map(PathBuf::from) else {
        return skipped("CERTUS_OTHER_VERSION names no older binary");
    };
    let mut group = Group::of(3, Some(older.clone()), &[]);
    let worker = group.worker("web-1");
    let load = Load::start(&group);
    let hands = Hands::start(&group, "web-1");
    let (release, older) = (&older, Some(older.as_path()));
    let there = [("m1", None), ("m2", None)];
    let back = [("m1", older), ("m2", older)];
    for (id, binary) in there.into_iter().chain(back).chain(there) {
        restart(&mut group, id, binary, &load, (&worker, &hands));
    }
    for address in group.every_address() {
        let listed = group.world.line(&format!("manager list --json --manager {address}")).ok().json();
        assert_eq!(versions(&listed["managers"]), [OWN, OWN, "0.1.0"]);
    }

    // Each version of a worker joins by a JWT at each version of a manager.
    let issuer = Issuer::start();
    issuer.rule(&group.world, "machines", &[]);
    let pin = login_url(&group.world).split_once('#').unwrap().1.to_owned();
    let mut joined = Vec::new();
    for (number, (binary, manager)) in
        [(None, "m1"), (None, "m3"), (older, "m1"), (older, "m3")].into_iter().enumerate()
    {
        let id = format!("ci-{}", number + 1);
        group.world.write_secret(
            &format!("{id}.jwt"),
            &issuer.token(&json!({ "run_id": (number + 1).to_string(), "sub": id })),
        );
        let (url, source) =
            (format!("certus://{}#{pin}", group.place(manager).address), format!("file:{id}.jwt"));
        group.binary = binary.map(PathBuf::from);
        let words = ["worker", "start", "--manager", &url, "--oidc", &source, "--data-dir", &id];
        let node = group.world.daemon_with(group.command_of(&id, &words));
        node.wait_for_log("watching the managers");
        joined.push((id, node));
    }

    // Each version of a manager replaces the root, and all workers follow.
    for manager in ["m1", "m3"] {
        let rotation = format!("cluster root rotate --manager {}", group.place(manager).address);
        let rotated = group.world.line(&rotation).ok().stdout;
        assert!(rotated.contains("enforced  by 5 of 5"), "{rotated}");
        group.world.line(&format!("{rotation} --finish")).ok();
        joined.iter().for_each(|(id, node)| rotate(&group.world, node, id));
    }
    restart(&mut group, "m3", None, &load, (&worker, &hands));
    let (witness, members) = load.stop();
    assert_eq!(hands.stop(), Vec::<String>::new(), "{}", group.logs());
    witness.hold_and_nothing_failed(&group);
    renew_all(&group, members);

    // A worker has a way back too.
    assert_eq!(worker.end(), 0);
    for (binary, version) in [(None, OWN), (older, "0.1.0")] {
        group.binary = binary.map(PathBuf::from);
        let worker = group.start_worker("web-1", &[]);
        worker.wait_for_log("watching the managers");
        assert_eq!(
            versions(&group.world.line("node list --prefix web-1 --json").ok().json()["nodes"]),
            [version]
        );
        assert_eq!(worker.end(), 0);
    }

    // With a new feature, the older version would apply the log by its own rules.
    group.world.line("cluster set --recover-within 1h").ok();
    group.world.line(&format!("node list --manager {}", group.place("m3").address)).ok();
    group.kill("m3");
    let start = format!("{} manager start --data-dir m3", release.display());
    group.world.shell(&start).failed(1, "CT-4132");
}

fn versions(rows: &Value) -> Vec<&str> {
    rows.as_array().unwrap().iter().map(|row| row["version"].as_str().unwrap_or_default()).collect()
}
