//! The steps of the status lead from an incident to a green status.

use std::path::Path;

use certus_node::system_clock;
use serde_json::Value;
use test_requirements::has_program;

use super::{status, until_green, works};
use crate::support::cluster::{Group, Place};
use crate::support::harness::{World, port, until};
use crate::support::openssl::openssl;

fn names(report: &Value) -> Vec<&str> {
    report["steps"].as_array().unwrap().iter().map(|step| step["name"].as_str().unwrap()).collect()
}

/// Runs the commands of the first step as the status prints them, until no step is left. Returns the steps' names.
fn follow(group: &mut Group, intruder_came: &str) -> Vec<String> {
    let mut taken: Vec<String> = Vec::new();
    let directory = Path::new(env!("CARGO_BIN_EXE_certus")).parent().unwrap().display().to_string();
    loop {
        let (printed, now) = (group.world.line("cluster status").ok().stdout, status(&group.world));
        let Some(step) = now["steps"].get(0) else { return taken };
        let name = step["name"].as_str().unwrap().to_owned();
        assert!(now["healthy"] == false && !taken.contains(&name), "{taken:?}\n{printed}");
        for command in step["commands"].as_array().unwrap().iter().map(|one| one.as_str().unwrap()) {
            assert!(printed.contains(command), "{command}\n{printed}");
            if let Some(words) = command.strip_prefix("certus manager join ") {
                join(group, name.trim_start_matches("join-"), words);
                continue;
            }
            let file = if name == "root-online" { "root.key" } else { &format!("new-{name}") };
            let command = command
                .replace("TIME", intruder_came)
                .replace("PERIOD", "1d")
                .replace("DIR", "m1")
                .replace("FILE", file);
            // These stand for the answers at a terminal.
            let answers = match &name[..] {
                "approve" => "--yes",
                "backup" | "root-online" | "root-offline" => "--passphrase-file pass",
                _ => "",
            };
            group.world.shell(&format!("PATH={directory}:$PATH; {command} {answers}")).ok();
        }
        taken.push(name);
    }
}

fn join(group: &mut Group, id: &str, words: &str) {
    let dir = format!("new-{id}");
    let words = format!("manager join {}", words.replace("DIR", &dir));
    let daemon = group.world.daemon(&Vec::from_iter(words.split(' ')));
    daemon.ready(&group.world.path(&dir));
    group.places.retain(|place| place.id != id);
    let address = words.rsplit(' ').next().unwrap().to_owned();
    group.places.push(Place { id: id.to_owned(), address, daemon: Some(daemon) });
}

/// Returns a time after all changes so far.
fn from_now() -> String {
    let before = system_clock()();
    until("the next second", || system_clock()() > before, String::new);
    system_clock()().to_string()
}

fn steal_m3(group: &mut Group) -> Value {
    group.kill("m3");
    let remove = || group.world.line("manager remove m3 --compromised --yes --json");
    group.leader();
    remove().ok().json()
}

#[test]
fn the_commands_of_the_status_lead_from_a_stolen_manager_to_green() {
    let mut group = Group::of_three();
    let worker = group.worker("web-1");
    let world = &group.world;
    world.line("workload allow api --on web-*").ok();
    world.token("open.token", &[]);
    world.write_secret("pass", "correct horse");
    world.line("cluster bundle --output stolen-root").ok();
    until_green(world);
    let intruder_came = from_now();
    let removed = steal_m3(&mut group);
    assert_eq!(removed["steps"], status(&group.world)["steps"]);

    // The steps are in the cluster's state.
    group.kill("m1");
    group.start("m1");
    group.voters(2);
    let taken = follow(&mut group, &intruder_came);
    let order = [
        "check-managers",
        "replace-root",
        "review",
        "confirm-workload",
        "root-files",
        "urls",
        "join-m3",
        "tokens",
        "backup",
        "old-backups",
    ];
    assert_eq!(taken, order);
    group.voters(3);
    let world = &group.world;
    until_green(world);
    works(world, "ann");
    let root = |file| std::fs::read_to_string(world.path(file)).unwrap();
    assert!(!root("ca.crt").contains(&root("stolen-root")));
    world.line("cert rotate web-1").ok();
    worker.wait_for_log("renewed with a new key");
    assert!(world.line("cluster audit").ok().stdout.contains("step done"));
}

#[test]
fn a_replacement_joins_in_the_second_of_the_report_of_a_theft() {
    let mut group = Group::of_three();
    group.kill("m3");
    group.leader();
    std::fs::remove_dir_all(group.world.path("m3")).unwrap();
    from_now();
    group.world.line("manager remove m3 --compromised --yes").ok();
    group.join_at("m3", &format!("127.0.0.1:{}", port()), &group.addresses(), &["--replace"]);
    group.voters(3);
}

#[test]
fn with_an_offline_root_the_steps_bring_its_key_online_and_take_it_away_again() {
    let mut group = Group::of_three();
    group.world.write_secret("pass", "correct horse");
    works(&group.world, "before");
    group.world.line("cluster root take-offline root.key --data-dir m1 --passphrase-file pass").ok();
    // The attacker has the shared key that signed this certificate.
    assert!(names(&steal_m3(&mut group)).contains(&"services"));
    assert_eq!(group.world.line("cert revoke before").code, 3, "the root's CRL must end it");
    let taken = follow(&mut group, "");
    let order = [
        "check-managers",
        "judge-root",
        "root-online",
        "review",
        "join-m3",
        "root-offline",
        "backup",
        "old-backups",
    ];
    assert_eq!(taken, order);
    group.voters(3);
    until_green(&group.world);
    let new = &group.place("m3").address;
    group.world.line(&format!("--manager {new} cert issue --cluster --role client bob")).ok();
    works(&group.world, "ann");
}

/// The managers had the key of the undone root, although the one that signs was offline all the time.
#[test]
fn i10_the_steps_after_a_theft_end_the_key_of_an_undone_root() {
    if !has_program("openssl") {
        return;
    }
    let mut group = Group::of_three();
    let world = &group.world;
    world.write_secret("pass", "correct horse");
    works(world, "before");
    let with_key = |line: &str| world.line(&format!("cluster {line} --passphrase-file pass")).ok();
    with_key("root take-offline root.key --data-dir m1");
    world.line("cluster bundle --output ca.crt").ok();
    with_key("root rotate --root-key root.key");
    works(world, "meanwhile");
    with_key("backup meanwhile.backup --data-dir m1");
    with_key("root take-offline undone.key --data-dir m1");
    let undone = world.line("cluster root rotate --undo --json").ok().json();
    assert_eq!(names(&undone), ["root-files", "urls", "backup", "old-backups"]);

    let chain = std::fs::read_to_string(world.path("meanwhile.crt")).unwrap();
    world.write("cross.crt", &chain[chain.rfind("-----BEGIN").unwrap()..]);
    let forge =
        "req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -keyout forged.key -subj /CN=forged";
    let sign = "x509 -req -CA cross.crt -CAkey undone.key -passin file:pass -out forged.crt";
    world.shell(&format!("openssl {forge} | openssl {sign}")).ok();
    let is_accepted =
        |world: &World| openssl(world, "verify -CAfile ca.crt -untrusted cross.crt forged.crt").0;
    assert!(is_accepted(world));

    for name in ["before", "meanwhile"] {
        world.line(&format!("cert revoke {name}.crt")).ok();
    }
    steal_m3(&mut group);
    let taken = follow(&mut group, "");
    assert_eq!(taken[..2], ["check-managers", "replace-root"]);
    assert!(taken.contains(&"root-offline".to_owned()), "{taken:?}");
    assert!(!is_accepted(&group.world));
    group.voters(3);
    works(&group.world, "ann");
}

#[test]
fn the_steps_lead_from_a_recovery_and_from_a_restore_to_green() {
    let mut group = Group::of_three();
    group.world.write_secret("pass", "correct horse");
    group.world.line("cluster backup old.backup --data-dir m1 --passphrase-file pass").ok();
    let events = [
        "cluster recover --data-dir m1 --yes --json",
        "cluster restore old.backup --data-dir m1 --passphrase-file pass --json",
    ];
    for (number, event) in events.into_iter().enumerate() {
        ["m1", "m2", "m3"].into_iter().for_each(|id| group.kill(id));
        group.places.truncate(1);
        if event.contains("restore") {
            group.world.shell("rm -r m1 new-m2 new-m3 new-backup").ok();
        }
        let printed = group.world.line(event).ok().json();
        group.start("m1");
        assert_eq!(names(&printed), names(&status(&group.world)));
        let taken = follow(&mut group, "");
        assert!(
            taken[0] == "stop-lost" && taken.ends_with(&["join-m2", "join-m3", "backup"].map(String::from))
        );
        group.voters(3);
        until_green(&group.world);
        works(&group.world, &format!("client-{number}"));
    }
}

#[test]
fn the_steps_follow_a_rotation_and_only_admins_end_one() {
    let world = World::new();
    let _manager = world.manager();
    let rotated = world.line("cluster root rotate --json").ok().json();
    assert_eq!(names(&rotated), ["root-files", "backup", "finish"]);
    world.line("cluster root rotate --undo").ok();
    assert_eq!(names(&status(&world)), ["root-files", "urls", "old-backups"]);

    let rotated = world.line("cluster root rotate --compromised --yes").ok();
    assert!(
        rotated.stdout.contains("URLs with the fingerprint of any previous root will no longer work"),
        "{}",
        rotated.stdout
    );
    world.write("bob.token", &world.line("token create --role client --grant operate --id bob").ok().stdout);
    let url = format!("certus://{}", world.manager_address());
    world.line(&format!("--home bob login {url} --token-file bob.token")).ok();
    assert_eq!(world.line("--home bob cluster done urls").code, 1);
    world.line("cluster done backup").failed(1, "CT-3335");
    assert_eq!(names(&status(&world)), ["root-files", "urls", "backup", "old-backups"]);
    world.line("cluster done backup --skip").ok();
    world.line("cluster done urls").ok();
    assert_eq!(names(&status(&world)), ["root-files", "old-backups"]);
    assert!(world.line("cluster audit").ok().stdout.contains("step skipped"));
}

#[test]
fn a_restore_in_the_middle_of_an_incident_does_not_end_it() {
    let mut group = Group::of_three();
    let _worker = group.worker("web-1");
    group.world.write_secret("pass", "correct horse");
    let backup = |world: &World, file| {
        world.line(&format!("cluster backup {file} --data-dir m1 --passphrase-file pass")).ok()
    };
    backup(&group.world, "before");
    let journal = |world: &World| {
        world.path("web-1/certs/worker-web-1/journal").metadata().map_or(0, |file| file.len())
    };
    let before = journal(&group.world);
    steal_m3(&mut group);
    // A timer's backup has whatever the intruder has made.
    backup(&group.world, "early");
    assert!(names(&status(&group.world)).contains(&"backup"));
    let revision = status(&group.world)["revision"].clone();
    let has_all = || {
        status(&group.world)["connected"][0]["revision"].as_u64() >= revision.as_u64()
            && journal(&group.world) > before
    };
    until("the worker keeps the withdrawals", has_all, || format!("{:#}", status(&group.world)));
    ["m1", "m2"].into_iter().for_each(|id| group.kill(id));
    group.world.shell("rm -r m1").ok();
    group.world.line("cluster restore before --data-dir m1 --passphrase-file pass").ok();
    group.start("m1");
    group.world.line("cluster operators create --data-dir m1 --force").ok();
    let is_back = || {
        ["check-managers", "replace-root", "review"]
            .iter()
            .all(|name| names(&status(&group.world)).contains(name))
    };
    until("the steps of the compromise are back", is_back, || group.world.line("cluster status").stdout);
}

#[test]
fn a_stolen_admin_leaves_her_webhook_and_her_operators_to_do() {
    let world = World::new();
    let _manager = world.manager();
    let url = format!("certus://{}", world.manager_address());
    for (by, id) in [("home", "cat"), ("cat", "dan")] {
        let create = format!("--home {by} token create --role client --grant admin --id {id}");
        world.write("token", &world.line(&create).ok().stdout);
        world.line(&format!("--home {id} login {url} --token-file token")).ok();
    }
    world.write_secret("hook", &format!("http://127.0.0.1:{}/\n", crate::support::harness::service()));
    world.line("--home dan cluster set --notify-file hook").ok();
    let removed = world.line("cluster operators remove cat --compromised --yes --json").ok().json();
    assert_eq!(names(&removed), ["review", "operators", "webhook", "backup"]);
}
