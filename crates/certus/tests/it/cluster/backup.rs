//! An operator backs up a cluster, loses it, and restores it.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use test_requirements::invariant;

use crate::support::harness::{Daemon, World, port, until};

const BACKUP: [&str; 7] =
    ["cluster", "backup", "prod.backup", "--data-dir", "m1", "--passphrase-file", "pass"];

fn worker(world: &World, id: &str) -> Daemon {
    world.token(&format!("token-{id}"), &[]);
    let manager = world.manager_address();
    let token = format!("token-{id}");
    let node = world.daemon(&[
        "worker",
        "start",
        "--manager",
        &manager,
        "--token-file",
        &token,
        "--id",
        id,
        "--data-dir",
        id,
    ]);
    node.ready(&world.path(id));
    node
}

fn generation(world: &World) -> u64 {
    world.run(&["cluster", "status", "--json"]).ok().json()["generation"].as_u64().unwrap()
}

fn names(dir: &Path) -> Vec<String> {
    let mut names: Vec<String> = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned())
        .collect();
    names.sort();
    names
}

#[test]
fn a_lost_manager_is_restored_elsewhere_and_its_workers_go_on() {
    let world = World::new();
    let manager = world.manager();
    world.write("pass", "correct horse\n");
    let first = worker(&world, "web-1");
    // Backups made while nodes join are complete.
    let made = std::thread::scope(|scope| {
        let joining = scope.spawn(|| [worker(&world, "web-2"), worker(&world, "web-3")]);
        let made = world.run(&[&BACKUP[..], &["--json"]].concat()).ok().json();
        drop(joining.join().unwrap());
        made
    });
    assert_eq!((made["cluster"].as_str(), made["generation"].as_u64()), (Some("prod"), Some(0)));
    for number in ["revision", "rows", "bytes", "took_ms"] {
        assert!(made[number].is_u64(), "{number}: {made}");
    }
    assert_eq!(made["sha256"].as_str().unwrap().len(), 64);
    let mode = fs::metadata(world.path("prod.backup")).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    world.run(&BACKUP).failed(1, "CT-4101");

    let checked = ["cluster", "restore", "prod.backup", "--verify", "--passphrase-file", "pass"];
    let said = world.run(&checked).ok().stdout;
    for words in ["cluster   prod\n", "of spiffe://prod/manager/", "certs", "complete and unchanged"] {
        assert!(said.contains(words), "{words}: {said}");
    }
    let again = world.run(&[&checked[..], &["--json"]].concat()).ok().json();
    assert_eq!((&again["sha256"], &again["rows"]), (&made["sha256"], &made["rows"]));

    let late = worker(&world, "web-9");
    assert_eq!(manager.end_by(rustix::process::Signal::KILL), -1);
    let restore = ["cluster", "restore", "prod.backup", "--passphrase-file", "pass", "--data-dir"];
    world.run(&[&restore[..], &["m1"]].concat()).failed(1, "CT-4101");
    let restored = world.run(&[&restore[..], &["m2", "--json"]].concat()).ok().json();
    assert!(restored["generation"].as_u64() > Some(0), "{restored}");
    assert!(restored["tokens_voided"].as_u64().unwrap() >= 1, "{restored}");
    let manager = world.daemon(&["manager", "start", "--data-dir", "m2"]);
    manager.ready(&world.path("m2"));
    assert_eq!(restored["generation"], generation(&world));

    let logs = |daemon: &Daemon, words: &str| daemon.log().contains(words);
    let epoch = format!("epoch={}.", restored["generation"]);
    until("the worker takes the new generation", || logs(&first, &epoch), || first.log());
    world.run(&["cert", "rotate", "--node", "web-1"]).ok();
    until("the worker renews", || logs(&first, "renewed with a new key"), || first.log());
    // One that joined after the backup is told what to do, when it calls.
    let told = || logs(&late, "certus token create --role worker --id web-9");
    until("the late worker is told", told, || late.log());
    let said = world.run(&["cert", "list", "--unknown"]).ok().stdout;
    assert!(said.contains("web-9") && said.ends_with("1 certificate not in the database\n"), "{said}");
    let unknown = world.run(&["cert", "list", "--unknown", "--json"]).ok().json();
    let serial = unknown["certificates"][0]["serial"].as_str().unwrap().to_owned();
    assert_eq!(unknown["certificates"][0]["fingerprint"].as_str().unwrap().len(), 64);
    assert!(world.run(&["cluster", "status"]).ok().stdout.contains("certus cert list --unknown"));
    world.run(&["cert", "revoke", &serial, "--wait"]).ok();
    assert!(
        world
            .run(&["cert", "list", "--unknown"])
            .ok()
            .stdout
            .ends_with("0 certificates not in the database\n")
    );
    world.run(&["cert", "info", &serial]).failed(1, "CT-2203");
    until("the late worker ends", || logs(&late, "CT-3109"), || late.log());
    drop(late);
    assert_eq!((first.end(), manager.end()), (0, 0));
    let said = world.everything_said();
    invariant!(!said.contains("correct horse"), "the passphrase was said");
}

#[test]
fn an_invalid_backup_is_refused_with_a_reason() {
    let world = World::new();
    let _manager = world.manager();
    world.write("pass", "correct horse\n");
    world.write("wrong", "another\n");
    world.write("empty", "\n");
    world.run(&BACKUP[..5]).failed(1, "CT-1208");
    world.run(&[&BACKUP[..6], &["empty"]].concat()).failed(2, "CT-5101");
    world.run(&BACKUP).ok();
    let verify = |file: &str, pass: &str| {
        world.run(&["cluster", "restore", file, "--verify", "--passphrase-file", pass])
    };
    let said = verify("prod.backup", "wrong").failed(1, "CT-1207").stderr;
    assert!(said.contains("the passphrase does not match the backup"), "{said}");
    let bytes = fs::read(world.path("prod.backup")).unwrap();
    fs::write(world.path("cut"), &bytes[..bytes.len() - 20]).unwrap();
    let said = verify("cut", "pass").failed(1, "CT-4131").stderr;
    assert!(said.contains("the backup is truncated"), "{said}");
    let mut flipped = bytes.clone();
    flipped[bytes.len() / 2] ^= 1;
    fs::write(world.path("flipped"), &flipped).unwrap();
    verify("flipped", "pass").failed(1, "CT-4131");
    let mut newer = bytes;
    newer[9] = 9;
    fs::write(world.path("newer"), &newer).unwrap();
    let said = verify("newer", "pass").failed(1, "CT-4132").stderr;
    assert!(said.contains("format 2 or older") && said.contains("hint"), "{said}");
    verify("pass", "pass").failed(1, "CT-4131");
    verify("nothing", "pass").failed(1, "CT-3101");
    let restored = world.run(&["cluster", "restore", "cut", "--passphrase-file", "pass", "--data-dir", "m3"]);
    restored.failed(1, "CT-4131");
    assert!(!world.path("m3").exists());
}

/// Runs the binary with a file size limit of 4 KiB. Writing then fails with an error instead of a signal.
fn limited(world: &World) -> Command {
    let command = world.command(&[]);
    let mut limited = Command::new("sh");
    let script = "trap '' XFSZ; ulimit -f 8; exec \"$0\" \"$@\"";
    limited.arg("-c").arg(script).arg(command.get_program());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => limited.env(name, value),
            None => limited.env_remove(name),
        };
    }
    limited.current_dir(world.path(""));
    limited
}

#[test]
fn a_full_disk_leaves_no_partial_backup() {
    let world = World::new();
    let manager = world.manager();
    world.write("pass", "correct horse\n");
    fs::create_dir(world.path("disk")).unwrap();
    let mut command = limited(&world);
    command.args(["cluster", "backup", "disk/prod.backup"]).args(&BACKUP[3..]);
    let said = world.run_with(command, "").failed(1, "CT-3101").stderr;
    assert!(said.contains("cannot write disk/prod.backup.new"), "{said}");
    assert!(names(&world.path("disk")).is_empty(), "{:?}", names(&world.path("disk")));
    // The manager is not affected.
    world
        .run(&["cluster", "backup", "disk/prod.backup", "--data-dir", "m1", "--passphrase-file", "pass"])
        .ok();
    assert_eq!(names(&world.path("disk")), ["prod.backup"]);
    assert_eq!(manager.end(), 0);
    world.run(&[&BACKUP[..], &["--force"]].concat()).failed(1, "CT-2301");

    // A failed restore leaves nothing that would start or block the next attempt.
    let restore = ["cluster", "restore", "disk/prod.backup", "--passphrase-file", "pass", "--data-dir", "m2"];
    let mut command = limited(&world);
    command.args(restore);
    assert_eq!(world.run_with(command, "").code, 1);
    world.run(&["manager", "start", "--data-dir", "m2"]).failed(1, "CT-4102");
    world.run(&restore).ok();
    let manager = world.daemon(&["manager", "start", "--data-dir", "m2"]);
    manager.ready(&world.path("m2"));
}

#[test]
fn a_single_or_running_manager_is_not_recovered() {
    let world = World::new();
    let manager = world.manager();
    let recover = ["cluster", "recover", "--data-dir", "m1", "--yes"];
    world.run(&recover).failed(1, "CT-3106");
    assert_eq!(manager.end(), 0);
    let said = world.run(&recover).failed(1, "CT-4133").stderr;
    assert!(said.contains("certus manager start"), "{said}");
    world.run(&["cluster", "recover", "--data-dir", "none", "--yes"]).failed(1, "CT-4102");
    let manager = world.daemon(&["manager", "start", "--data-dir", "m1"]);
    manager.ready(&world.path("m1"));
    assert_eq!((generation(&world), manager.end()), (0, 0));
}

/// Backs up the manager in `data_dir` to the directory `safe`. Returns the name of the file.
fn back_up_to_directory(world: &World, data_dir: &str, keep: u32) -> String {
    let backup =
        format!("cluster backup safe --keep {keep} --data-dir {data_dir} --passphrase-file pass --json");
    world.line(&backup).ok().json()["file"].as_str().unwrap().strip_prefix("safe/").unwrap().to_owned()
}

/// Gives a backup in `safe` the date `day`, and with `has_origin` false the name that older managers gave it.
fn redate(world: &World, name: &str, day: &str, has_origin: bool) -> String {
    let origin = if has_origin { name.split_once('Z').unwrap().1 } else { ".backup" };
    let new = format!("certus-{day}T00-00-00Z{origin}");
    fs::rename(world.path("safe").join(name), world.path("safe").join(&new)).unwrap();
    new
}

#[test]
fn a_directory_keeps_the_newest_backups_and_every_other_file() {
    let world = World::new();
    let _manager = world.manager();
    world.write("pass", "correct horse\n");
    fs::create_dir(world.path("safe")).unwrap();
    world.write("safe/certus-before-upgrade.backup", "older");
    let days = [("2019-01-01", false), ("2020-01-01", true), ("2020-01-02", true)];
    let [without_origin, _, second] =
        days.map(|(day, has_origin)| redate(&world, &back_up_to_directory(&world, "m1", 9), day, has_origin));
    let new = back_up_to_directory(&world, "m1", 2);
    assert!(new.contains("-prod-"), "{new}");
    invariant!(
        names(&world.path("safe")) == [&without_origin[..], &second, &new, "certus-before-upgrade.backup"]
    );
    let verified = world.line("cluster restore safe --verify --passphrase-file pass --json").ok().json();
    assert_eq!(verified["file"], format!("safe/{new}"));

    let refused = world.run(&["cluster", "backup", "one-file", "--keep", "2", "--data-dir", "m1"]);
    refused.failed(2, "CT-5101");
}

#[test]
fn clusters_that_share_a_directory_neither_remove_nor_restore_each_others_backups() {
    let world = World::new();
    let _manager = world.manager();
    world.write("pass", "correct horse\n");
    fs::create_dir(world.path("safe")).unwrap();
    let own = redate(&world, &back_up_to_directory(&world, "m1", 1), "2020-01-01", true);
    // Neither the name of a cluster nor a file's name without an origin tells whose backup it is.
    for (name, has_origin) in [("prod", true), ("lab", false)] {
        let _other = world.start(
            name,
            &format!("--home {name}-home cluster init --name {name} --listen 127.0.0.1:{}", port()),
        );
        let other = redate(&world, &back_up_to_directory(&world, name, 1), "2020-01-02", has_origin);
        invariant!(names(&world.path("safe")) == [&own[..], &other[..]]);
        let said =
            world.line("cluster restore safe --verify --passphrase-file pass").failed(2, "CT-5101").stderr;
        assert!(said.contains(&own) && said.contains(&other), "{said}");
        fs::remove_file(world.path("safe").join(other)).unwrap();
    }
}

#[test]
fn the_next_backup_removes_what_a_killed_one_has_left() {
    let world = World::new();
    let _manager = world.manager();
    world.write("pass", "correct horse\n");
    fs::create_dir(world.path("safe")).unwrap();
    let [killed, running] = [1, 2].map(|day| format!("certus-2020-01-0{day}T00-00-00Z.backup.new"));
    for name in [&killed, &running, "mine.backup.new"] {
        world.write(&format!("safe/{name}"), "a part");
    }
    let held = fs::File::open(world.path("safe").join(&running)).unwrap();
    held.lock().unwrap();
    world.run(&[&["cluster", "backup", "safe"], &BACKUP[3..]].concat()).ok();
    let names = names(&world.path("safe"));
    assert!(names.len() == 3 && names[0] == running && names[2] == "mine.backup.new", "{names:?}");
}
