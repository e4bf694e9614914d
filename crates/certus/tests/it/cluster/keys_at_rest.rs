//! Keys at rest: autolock, unlock, and a root that is taken offline and brought back.

use std::fs;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use certus_pki::PrivateKey;
use certus_pki::key::Passphrase;
use rustix::process::Signal;
use test_requirements::has_program;
use test_requirements::{Bounded, invariant};

use crate::support::harness::{Daemon, Said, World, port, rotate, until};

/// The beginning of an unencrypted private key.
const PLAIN: &[u8] = b"-----BEGIN PRIVATE KEY-----";

/// Initialises a cluster in `m1` without starting it. Returns the output of `init`.
fn found(world: &World, options: &[&str]) -> Said {
    let listen = format!("127.0.0.1:{}", port());
    let init = ["cluster", "init", "--name", "prod", "--data-dir", "m1", "--no-start", "--listen", &listen];
    world.run(&[&init[..], options].concat()).ok()
}

fn start(world: &World) -> Daemon {
    world.daemon(&["manager", "start", "--data-dir", "m1"])
}

/// Returns the reply of the manager in `m1` at `/ready`, or nothing if it does not answer.
fn readiness(world: &World) -> String {
    let mut answer = String::new();
    if let Ok(mut stream) = UnixStream::connect(world.path("m1/admin.sock")) {
        let _ = stream.write_all(b"GET /ready HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
        let _ = stream.read_to_string(&mut answer);
    }
    answer
}

fn locked(world: &World, manager: &Daemon) {
    let is_locked = || {
        let answer = readiness(world);
        answer.contains("503") && answer.contains("CT-4120") && answer.contains("certus node unlock")
    };
    until("the manager says that it is locked", is_locked, || manager.log());
}

/// Returns the content of every file under `dir`.
fn contents(dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap().map_while(Result::ok) {
        match entry.file_type().unwrap() {
            kind if kind.is_dir() => found.extend(contents(&entry.path())),
            kind if kind.is_file() => found.push((entry.path(), fs::read(entry.path()).unwrap())),
            _ => {}
        }
    }
    found
}

/// Returns the files that contain a secret, as bytes or as hexadecimal digits.
fn holding(files: &[(PathBuf, Vec<u8>)], secret: &[u8]) -> Vec<PathBuf> {
    let hex: String = secret.iter().map(|byte| format!("{byte:02x}")).collect();
    let has = |content: &[u8], part: &[u8]| content.windows(part.len()).any(|window| window == part);
    let holding = files.iter().filter(|(_, content)| has(content, secret) || has(content, hex.as_bytes()));
    holding.map(|(path, _)| path.clone()).collect()
}

/// Retries until the delay after a wrong key is over.
fn unlock(world: &World, key: &str) -> Said {
    let mut said = None;
    let unlocked = || {
        let tried = world
            .run_with(world.command(&["node", "unlock", "--data-dir", "m1", "--passphrase-file", "-"]), key);
        let done = tried.code == 0;
        said = Some(tried);
        done
    };
    until("the manager is unlocked", unlocked, String::new);
    said.unwrap()
}

#[test]
fn the_steps_after_a_restore_and_their_errors_name_the_unlock() {
    let world = World::new();
    let said = found(&world, &["--autolock", "--json"]);
    let key = said.json()["unlock_key"].as_str().unwrap().to_owned();
    world.write_secret("key", &key);
    let manager = start(&world);
    locked(&world, &manager);
    let backup = "cluster backup b --data-dir m1 --passphrase-file key";
    for command in [backup, "cluster operators create --data-dir m1"] {
        let said = world.line(command).failed(1, "CT-2212").stderr;
        assert!(said.contains("certus node unlock --data-dir") && !said.contains('{'), "{said}");
    }
    unlock(&world, &key);
    world.line(backup).ok();
    let said =
        world.line("cluster restore b --drill --data-dir m2 --passphrase-file key --unlock-file key").ok();
    assert!((said.stdout + &said.stderr).contains("certus node unlock --data-dir m2"));
}

#[test]
fn a_backup_outlives_the_unlock_key_and_its_restore_stays_locked() {
    let world = World::new();
    let manager = world.manager();
    let cluster_key = fs::read(world.path("m1/manager/cluster.key")).unwrap();
    world.write_secret("pass", "correct horse\n");
    world.line("cluster autolock on --data-dir m1").ok();
    world.line("cluster backup b --data-dir m1 --passphrase-file pass").ok();
    world.write_secret("new.key", &world.line("cluster autolock rotate --data-dir m1").ok().stdout);
    assert_eq!(manager.end(), 0);

    world.line("cluster restore b --verify --passphrase-file pass").ok();
    for (dir, option, key) in [("m2", "", "pass"), ("m3", "--unlock-file new.key", "new.key")] {
        let restore = format!("cluster restore b --data-dir {dir} --passphrase-file pass {option}");
        let said = world.line(restore.trim()).ok().stderr;
        assert!(said.contains(&format!("certus node unlock --data-dir {dir}")), "{said}");
        let files = contents(&world.path(dir));
        invariant!(holding(&files, &cluster_key).is_empty() && holding(&files, PLAIN).is_empty());
        assert_eq!(world.start(dir, &format!("manager start --passphrase-file {key}")).end(), 0);
    }
}

#[test]
fn an_unlock_key_that_nobody_receives_locks_nothing() {
    let world = World::new();
    let _manager = world.manager();
    let key_file = || fs::read(world.path("m1/manager/cluster.key")).unwrap();
    let certus = world.command(&[]).get_program().to_str().unwrap().to_owned();
    for (change, refused, code) in [("on", "rotate", "CT-4121"), ("rotate", "on", "CT-4101")] {
        let before = key_file();
        for output in ["/dev/full", "/dev/null"].into_iter().filter(|device| Path::new(device).exists()) {
            let said = world.shell(&format!("'{certus}' cluster autolock {change} --data-dir m1 >{output}"));
            invariant!(said.code != 0 && key_file() == before, "{change} >{output}: {}", said.stderr);
        }
        assert_eq!(
            world.line(&format!("cluster autolock {refused} --data-dir m1")).failed(1, code).stdout,
            ""
        );
        let report = world.line(&format!("cluster autolock {change} --data-dir m1 --json")).ok().json();
        assert!(
            key_file() != before && report["in_clear"] == serde_json::json!([]),
            "{}",
            report["in_clear"]
        );
    }
    let init = "cluster init --home other --data-dir m2 --no-start --autolock";
    world.shell(&format!("'{certus}' {init} >/dev/null")).failed(2, "CT-5101");
    assert!(!world.path("m2/manager").exists());
}

#[test]
fn unlock_reports_a_manager_whose_start_then_fails() {
    let world = World::new();
    let said = found(&world, &["--autolock", "--json"]);
    world.write_secret("key", said.json()["unlock_key"].as_str().unwrap());
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let manager = world.daemon(&["manager", "start", "--data-dir", "m1", "--listen", &address]);
    locked(&world, &manager);
    let said = world.line("node unlock --data-dir m1 --passphrase-file key").failed(1, "CT-2212").stderr;
    assert!(said.contains("the key is correct, but the manager has exited"), "{said}");
    assert_eq!(manager.ended(), 1);
}

#[test]
fn a_locked_manager_serves_nothing_until_it_is_unlocked() {
    let Some(world) = World::with_clock() else { return };
    let said = found(&world, &["--autolock", "--json"]);
    let key = said.json()["unlock_key"].as_str().unwrap().to_owned();
    assert!(key.starts_with("CERTUSKEY-1-") && key.len() == 64, "{key}");

    // With the key at start no unlock command is needed.
    world.write("unlock.key", &format!("{key}\n"));
    let with_key = ["manager", "start", "--data-dir", "m1", "--passphrase-file", "unlock.key"];
    let manager = world.daemon(&with_key);
    manager.ready(&world.path("m1"));
    assert_eq!(world.run(&["cluster", "status", "--json"]).ok().json()["autolock"], true);
    world.token("token", &["--id", "web-1", "--leaf-lifetime", "1h"]);
    let address = world.manager_address();
    let join = ["worker", "start", "--manager", &address, "--id", "web-1", "--data-dir", "w1"];
    let worker = world.daemon(&[&join[..], &["--token-file", "token"]].concat());
    worker.ready(&world.path("w1"));
    assert_eq!(manager.end(), 0);
    let at_rest = contents(&world.path("m1"));

    let manager = start(&world);
    locked(&world, &manager);
    world.run(&["cluster", "status"]).failed(1, "CT-2301");
    world.run(&["cluster", "operators", "create", "--data-dir", "m1"]).failed(1, "CT-2212");
    world.run(&["cluster", "autolock", "off", "--data-dir", "m1"]).failed(1, "CT-4120");
    world.run(&["node", "unlock", "--data-dir", "m1"]).failed(1, "CT-1208");
    let try_key = |key: &str| {
        let unlock = ["node", "unlock", "--data-dir", "m1", "--passphrase-file", "-"];
        world.run_with(world.command(&unlock), key)
    };
    let wrong = try_key("CERTUSKEY-1-WRONG\n").failed(1, "CT-1207");
    assert!(wrong.stderr.contains("not the unlock key of cluster prod"), "{}", wrong.stderr);
    try_key(&key).failed(1, "CT-2210");
    // The lock survives a kill.
    manager.end_by(Signal::KILL);
    let manager = start(&world);
    locked(&world, &manager);

    world.advance_clock("45m");
    let cannot_renew = || worker.log().contains("renewal failed") || worker.log().contains("CT-2301");
    until("the worker cannot renew", cannot_renew, || worker.log());
    let said = unlock(&world, &key);
    assert!(said.stdout.contains("is ready"), "{}", said.stdout);
    world.run(&["cluster", "status"]).ok();
    worker.wait_for_log("renewed");
    assert!(unlock(&world, &key).stdout.contains("was not locked"));

    // Now the locked key is known, and it was not in any file.
    world.run(&["cluster", "autolock", "off", "--data-dir", "m1"]).ok();
    let cluster_key = fs::read(world.path("m1/manager/cluster.key")).unwrap();
    assert_eq!(cluster_key.len(), 32);
    assert_eq!(holding(&at_rest, &cluster_key), Vec::<PathBuf>::new());
    assert_eq!(holding(&at_rest, key.as_bytes()), Vec::<PathBuf>::new());
    assert_eq!(holding(&at_rest, PLAIN), Vec::<PathBuf>::new(), "the manager's own key is locked too");
    assert_eq!(holding(&contents(&world.path("m1")), PLAIN).len(), 2);
    invariant!(!world.everything_said().contains(&key));
    manager.wait_for_log("autolock was changed at the admin socket");
}

#[test]
fn autolock_is_switched_on_rotated_and_off_while_the_manager_runs() {
    let world = World::new();
    let manager = world.manager();
    let key_file = world.path("m1/manager/cluster.key");
    let cluster_key = fs::read(&key_file).unwrap();
    let autolock = |words: &[&str]| {
        world.run(&[&["cluster", "autolock"], words, &["--data-dir", "m1", "--json"]].concat())
    };
    assert_eq!(autolock(&["status"]).ok().json()["autolock"], false);
    for refused in [&["off"][..], &["rotate"]] {
        let said = world.run(&[&["cluster", "autolock"], refused, &["--data-dir", "m1"]].concat());
        said.failed(1, "CT-4121");
    }
    let first = autolock(&["on"]).ok().json()["unlock_key"].as_str().unwrap().to_owned();
    let now = contents(&world.path("m1"));
    assert_eq!(holding(&now, &cluster_key), Vec::<PathBuf>::new());
    assert_eq!(holding(&now, PLAIN), Vec::<PathBuf>::new());
    world.run(&["cluster", "autolock", "on", "--data-dir", "m1"]).failed(1, "CT-4101");
    let second = autolock(&["rotate"]).ok().json()["unlock_key"].as_str().unwrap().to_owned();
    assert_ne!(first, second);
    assert_eq!(autolock(&["status"]).ok().json()["autolock"], true);
    // The running manager needs neither key.
    world.run(&["token", "create", "--role", "worker"]).ok();
    assert_eq!(manager.end(), 0);

    world.write("first", &first);
    world.write("second", &second);
    let started =
        |file: &str| world.run(&["manager", "start", "--data-dir", "m1", "--passphrase-file", file]);
    started("first").failed(1, "CT-1207");
    let mut command = world.command(&["manager", "start", "--data-dir", "m1"]);
    command.env("CERTUS_PASSPHRASE", &second);
    let manager = world.daemon_with(command);
    manager.ready(&world.path("m1"));

    // The user's own passphrase is not printed.
    world.write("own", "correct horse\n");
    let own = autolock(&["rotate", "--passphrase-file", "own"]).ok();
    assert_eq!(own.json().get("unlock_key"), None);
    assert_eq!(manager.end(), 0);
    started("second").failed(1, "CT-1207");
    let manager = start(&world);
    locked(&world, &manager);
    unlock(&world, "correct horse\n");
    autolock(&["off"]).ok();
    assert_eq!(fs::read(&key_file).unwrap(), cluster_key);
    assert_eq!(manager.end(), 0);
    let manager = start(&world);
    manager.ready(&world.path("m1"));
}

#[test]
fn issuing_continues_while_the_root_is_offline_and_an_alert_comes_in_time() {
    let Some(world) = World::with_clock() else { return };
    found(&world, &["--id", "m1", "--leaf-lifetime", "20h", "--issuer-lifetime", "60h"]);
    let manager = start(&world);
    manager.ready(&world.path("m1"));
    world.token("token", &["--id", "web-1"]);
    let address = world.manager_address();
    let join = ["worker", "start", "--manager", &address, "--id", "web-1", "--data-dir", "w1"];
    let worker = world.daemon(&[&join[..], &["--token-file", "token"]].concat());
    worker.ready(&world.path("w1"));

    world.write("pass", "correct horse\n");
    let root = |verb: &str, file: &str, options: &[&str]| {
        let words = ["cluster", "root", verb, file, "--data-dir", "m1", "--passphrase-file", "pass"];
        world.run(&[&words[..], options].concat())
    };
    root("take-offline", "m1/root.key", &[]).failed(2, "CT-5101");
    root("take-offline", "-", &[]).failed(2, "CT-5101");
    root("bring-online", "pass", &[]).failed(1, "CT-1202");
    assert!(world.path("m1/manager/root-data-key.sealed").exists(), "nothing was destroyed yet");
    let taken = root("take-offline", "root.key", &["--json"]).ok().json();
    assert_eq!(taken["offline"], true);
    root("take-offline", "root.key", &[]).failed(1, "CT-4101");
    root("take-offline", "again.key", &[]).failed(1, "CT-4122");

    let pem = fs::read_to_string(world.path("root.key")).unwrap();
    let inspected = ["key", "inspect", "root.key", "--passphrase-file", "pass", "--json"];
    assert_eq!(world.run(&inspected).ok().json()["key_hash"], taken["root_key_hash"]);
    openssl_reads(&world);
    no_root_key_in(&world, &pem);

    let status = || {
        // An operator's certificate expires with the issuers, so it may have expired here.
        world.run(&["cluster", "operators", "create", "--data-dir", "m1"]).ok();
        world.run(&["cluster", "status", "--json"]).ok().json()
    };
    assert_eq!(status()["root_offline"], true);
    // The first certificates expire after 20 hours, so both nodes renew before that.
    world.advance_clock("11h");
    let serial = || world.line("node info m1 --json").ok().json()["newest"]["serial"].clone();
    let first = serial();
    world.line("cert rotate m1").ok();
    until("the manager renews", || serial() != first, || manager.log());
    rotate(&world, &worker, "web-1");
    assert_eq!(status()["root_alert"].as_str(), None);
    // The issuer is due after 20 hours, and the alert after 30.
    world.advance_clock("1170m");
    let rolled = || manager.log().contains("a new intermediate CA signs");
    until("the issuer that was signed ahead takes over", rolled, || manager.log());
    rotate(&world, &worker, "web-1");
    manager.wait_for_log("CT-4124");
    assert!(status()["root_alert"].as_str().unwrap().contains("expires soon"));
    let words = world.run(&["cluster", "status"]).ok().stdout;
    assert!(words.contains("offline; issuing is possible until"), "{words}");
    assert!(words.contains("certus cluster root bring-online FILE"), "{words}");

    // A wrong key, a wrong passphrase, then the right ones.
    world.run(&["key", "new", "--out", "other.key", "--passphrase-file", "pass"]).ok();
    root("bring-online", "other.key", &[]).failed(1, "CT-1201");
    let mut command = world.command(&["cluster", "root", "bring-online", "root.key", "--data-dir", "m1"]);
    command.env("CERTUS_PASSPHRASE", "battery staple");
    world.run_with(command, "").failed(1, "CT-1207");
    let ahead = manager.log().matches("an intermediate CA was signed in advance").count();
    let brought = root("bring-online", "root.key", &["--json"]).ok().json();
    assert_eq!((&brought["offline"], &brought["root_key_hash"]), (&false.into(), &taken["root_key_hash"]));
    assert_eq!(manager.log().matches("an intermediate CA was signed in advance").count(), ahead + 1);
    root("bring-online", "root.key", &[]).failed(1, "CT-4123");
    let after = status();
    assert_eq!((&after["root_offline"], after["root_alert"].as_str()), (&false.into(), None));
    no_root_key_in(&world, &pem);
    let said = world.everything_said();
    invariant!(!said.contains("correct horse") && !said.contains("BEGIN ENCRYPTED"), "a secret was said");
}

/// Checks that the manager's files contain neither the root's private number nor its PEM text.
fn no_root_key_in(world: &World, pem: &str) {
    let passphrase = Passphrase::new("correct horse".to_owned());
    let document =
        PrivateKey::from_pem_with(pem, Some(&passphrase)).ok().unwrap().to_pkcs8_der().ok().unwrap();
    // RFC 5915: the private number is an octet string of 32 bytes.
    let at = document.windows(2).position(|pair| pair == [0x04, 0x20]).unwrap() + 2;
    let files = contents(&world.path("m1"));
    assert_eq!(holding(&files, &document[at..at + 32]), Vec::<PathBuf>::new());
}

fn openssl_reads(world: &World) {
    if !has_program("openssl") {
        return;
    }
    let words = ["pkey", "-in", "root.key", "-passin", "file:pass", "-noout", "-check"];
    let checked = Command::new("openssl").args(words).current_dir(world.path("")).bounded_output().unwrap();
    assert!(checked.status.success(), "{}", String::from_utf8_lossy(&checked.stderr));
}
