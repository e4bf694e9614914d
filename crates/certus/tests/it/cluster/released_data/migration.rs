//! Managers with the data of b521768a serve nothing until all of them can migrate.

use super::{archives, lists_the_same, unpacked};
use crate::support::harness::{ask, port, until};

#[test]
fn a_migration_waits_for_a_manager_that_is_away_until_it_is_removed() {
    let archives = archives().into_iter().filter(|archive| archive.ends_with("b521768a.tar.gz"));
    for (archive, removal) in
        archives.flat_map(|archive| ["", "--compromised"].map(|how| (archive.clone(), how)))
    {
        let Some(world) = unpacked(&archive) else { return };
        let addresses = [(); 2].map(|()| format!("127.0.0.1:{}", port()));
        let all = addresses.join(",");
        let start = |(dir, address): (&str, &String)| {
            let start = ["manager", "start", "--data-dir", dir, "--listen", address, "--advertise", address];
            world.daemon(&[&start[..], &["--manager", &all]].concat())
        };
        let managers = Vec::from_iter(["three/m1", "three/m2"].into_iter().zip(&addresses).map(start));
        let logs = || managers.iter().map(|manager| manager.log()).collect();
        let options = format!("--home three/home --manager {all}");
        let run = |line: &str| world.line(&format!("{options} {line}"));
        until("a manager leads", || run("manager list").stdout.contains("leader"), logs);
        let waits = || {
            let ready = ask(&world.path("three/m1"), "/ready");
            ready.contains("CT-3304") && ready.contains("m3") && !ready.contains("m2 (")
        };
        until("the migration waits for m3 alone", waits, logs);
        let refused = run("token create").failed(1, "CT-3304").stderr;
        assert!(refused.contains("m3") && refused.contains("certus manager remove"), "{refused}");

        run(&format!("manager remove m3 {removal} --dry-run")).ok();
        run(&format!("manager remove m3 {removal} --yes")).ok();
        until("they serve", || run("token list").code == 0, logs);
        managers[0].ready(&world.path("three/m1"));
        if removal.is_empty() {
            let list = format!("{options} token list --json");
            lists_the_same(&world, &Vec::from_iter(list.split(' ')), "three/token-list.json");
        } else {
            assert!(run("cluster status").stdout.contains("root rotate --compromised"));
        }
    }
}
