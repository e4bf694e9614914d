//! The archive with real managers: it is written, searched, copied to a new manager, and restored from a backup.

use std::fs;
use std::path::PathBuf;

use serde_json::Value;

use crate::support::cluster::Group;
use crate::support::harness::{World, until};

fn files(world: &World, id: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(world.path(id).join("manager/archive")).into_iter().flatten();
    let paths = entries.map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|extension| extension == "segment")).collect()
}

/// Checks that the audit log begins with `entries`, and that the archive has the certificate `pem`.
fn check(world: &World, entries: &[Value], pem: &str) {
    let log = world.line("cluster audit --all --json").ok().json();
    assert_eq!(log["entries"].as_array().unwrap()[..entries.len()], *entries);
    let found = world.line("cert list --archived OLD.internal --json").ok().json();
    let [found] = &found["certificates"].as_array().unwrap()[..] else { panic!("{found}") };
    assert!(pem.starts_with(found["pem"].as_str().unwrap()) && found["pem"] != "", "{found}");
    let by_serial = world.line(&format!("cert list --archived {}", found["serial"].as_str().unwrap())).ok();
    assert!(by_serial.stdout.contains("old.internal"), "{}", by_serial.stdout);
}

#[test]
fn old_records_move_to_files_that_every_manager_and_every_backup_has() {
    let mut group = Group::nobody();
    if !group.world.shift_clock(0) {
        return;
    }
    let mut group = group.start_first(&[]);
    assert_eq!(group.world.line("cluster set --json").ok().json()["archive_after_secs"], 30 * 86_400);
    group.world.line("cert issue --cluster --role server old.internal --lifetime 1h").ok();
    let pem = fs::read_to_string(group.world.path("old.internal.crt")).unwrap();
    let entries = group.world.line("cluster audit --all --json").ok().json()["entries"].clone();
    let entries = entries.as_array().unwrap();

    assert_eq!(group.take("m1").end(), 0);
    group.world.advance_clock("8d");
    group.start_with("m1", &["--accept-clock"]);
    group.ready("m1");
    group.world.line("cluster operators create --data-dir m1 --force").ok();
    group.world.line("cluster set --archive-after 6d").failed(1, "CT-2211");
    group.world.line("cluster set --archive-after 7d").ok();
    let world = &group.world;
    let has_left = || world.line("cert info old.internal").code == 1 && files(world, "m1").len() == 1;
    until("the certificate is archived", has_left, || group.logs());
    check(world, entries, &pem);
    assert_eq!(
        world.line("cluster audit --since 9d --last 1000 --json").ok().json()["entries"][0],
        entries[0]
    );
    assert!(world.line("cert list --archived other.internal").ok().stdout.contains("no certificate"));

    let said = world.line("cert revoke old.internal.crt --reason key-compromise").failed(1, "CT-2203").stderr;
    assert!(said.contains("archived"), "{said}");

    group.join("m2");
    group.voters(2);
    let leave = || group.world.line("manager leave --data-dir m1").code == 0;
    until("the first manager has left", leave, || group.logs());
    assert_eq!(group.take("m1").ended(), 0);
    group.places.retain(|place| place.id != "m1");
    group.voters(1);
    check(&group.world, entries, &pem);

    group.world.write_secret("pass", "correct horse battery\n");
    let backup =
        group.world.line("cluster backup backup --data-dir m2 --passphrase-file pass --json").ok().json();
    assert_eq!((&backup["archive_files"], &backup["archive_absent"]), (&1.into(), &0.into()));
    group.kill("m2");
    fs::remove_dir_all(group.world.path("m2")).unwrap();
    group.world.line("cluster restore backup --data-dir m2 --passphrase-file pass").ok();
    group.start_with("m2", &["--audit-log", "exported"]);
    group.ready("m2");
    let world = &group.world;
    world.line("cluster operators create --data-dir m2 --force").ok();
    check(world, entries, &pem);
    let exported = || fs::read_to_string(world.path("exported")).unwrap_or_default();
    until("the log is exported", || exported().lines().count() > entries.len(), exported);
    for (number, line) in (1..).zip(exported().lines().take(entries.len())) {
        assert_eq!(serde_json::from_str::<Value>(line).unwrap()["number"], number);
    }

    fs::create_dir(world.path("nightly")).unwrap();
    let nightly = "cluster backup nightly --keep 1 --data-dir m2 --passphrase-file pass";
    let made = world.line(&format!("{nightly} --json")).ok().json()["file"].as_str().unwrap().to_owned();
    // Its name must differ from the next one's, also within a second.
    let good = world.path(&made.replace("/certus-20", "/certus-19"));
    fs::rename(world.path(&made), &good).unwrap();
    let file = files(world, "m2").remove(0);
    let mut bytes = fs::read(&file).unwrap();
    bytes[100] ^= 1;
    fs::write(&file, bytes).unwrap();
    for line in ["cluster audit --all", "cert list --archived"] {
        let said = world.line(line).failed(1, "CT-4103").stderr;
        assert!(said.contains("a file of the archive was changed"), "{said}");
    }
    let said = world.line(nightly).failed(1, "CT-4103").stderr;
    assert!(said.contains("no older one was removed"), "{said}");
    assert!(good.exists());
    fs::remove_file(&file).unwrap();
    for refused in fs::read_dir(world.path("nightly"))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| *path != good)
    {
        fs::remove_file(refused).unwrap();
    }
    let backup = world.line(nightly).ok().stdout;
    assert!(!good.exists());
    assert!(backup.contains("lacks     1 of the archive's 1 file"), "{backup}");
    world.line("cluster audit --since 1h").ok();
    for line in ["cluster audit --all", "cert list --archived", "cluster audit --refused"] {
        let said = world.line(line);
        assert!(
            said.code == 3 && said.stderr.contains("this manager lacks"),
            "{}{}",
            said.stdout,
            said.stderr
        );
    }
}
