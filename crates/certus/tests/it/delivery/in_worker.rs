//! A worker that delivers its files itself: renewals, restarts, other configurations, and what can fail.

use std::fs;

use rustix::process::Signal;
use test_requirements::{has_linux_calls, has_program};

use super::{cluster, configure, is_failing, start, text, wait_for_status, wait_until_current, worker};
use crate::support::agents::{run, server};
use crate::support::alerts::{assert_firing, wait_for_sample};
use crate::support::harness::{World, port, until};
use crate::support::openssl::mode;
use crate::support::process::Small;

fn reloads(world: &World) -> usize {
    text(world, "reloads").lines().count()
}

#[test]
fn a_pending_reload_survives_a_crash_and_other_restarts_reload_nothing() {
    let (world, _manager) = cluster();
    fs::create_dir(world.path("a")).unwrap();
    world.write("a/other.conf", "mine");
    let then = "then: 'test -e up && echo >> reloads'";
    let a = format!("{{names: db.internal, dir: a, also: [pem, pkcs12], {then}}}");
    configure(&world, &format!("certificates: [{a}, {{names: app, dir: b, {then}}}]"));
    let node = worker(&world);
    for file in ["tls.crt", "tls.key", "ca.crt", "crl.pem", "tls.pem", "tls.p12"] {
        let expected = if ["tls.key", "tls.pem", "tls.p12"].contains(&file) { 0o600 } else { 0o644 };
        assert_eq!(mode(&world.path("a").join(file)), expected, "{file}");
    }
    assert_ne!(text(&world, "a/tls.key"), text(&world, "b/tls.key"));
    node.wait_for_log("does not seem to run");
    assert!(!is_failing(&world, "a"), "a stopped program is no alarm at first");
    node.end_by(Signal::KILL);

    let files = || ["a/tls.p12", "b/tls.crt"].map(|file| fs::read(world.path(file)).unwrap());
    let before = files();
    world.write("up", "");
    for _ in 0..2 {
        let node = worker(&world);
        wait_until_current(&node, "", 2);
        assert_eq!((reloads(&world), node.end()), (1, 0));
    }
    assert!(files() == before, "{}", world.everything_said());
    assert_eq!(text(&world, "a/other.conf"), "mine");
}

#[test]
fn entries_are_added_changed_and_removed_while_the_worker_runs() {
    let (world, _manager) = cluster();
    configure(
        &world,
        "certificates: [{names: app, dir: kept}, {names: app, dir: changed}, {names: app, dir: gone}]",
    );
    let node = worker(&world);
    let [kept, changed] = ["kept/tls.crt", "changed/tls.crt"].map(|file| text(&world, file));
    let entries = "{names: app, dir: kept, also: pem}, {names: db.internal, dir: changed}";
    configure(&world, &format!("certificates: [{entries}, {{names: app, dir: new, lifetime: 10s}}]"));
    node.signal(Signal::HUP);
    let is_applied = || {
        ["kept/tls.pem", "new/tls.crt"].iter().all(|file| world.path(file).exists())
            && text(&world, "changed/tls.crt") != changed
    };
    until("the entries are applied", is_applied, || node.log());
    assert_eq!(text(&world, "kept/tls.crt"), kept);
    assert!(world.path("gone/tls.key").exists(), "the program may still need it");
    let metrics = wait_for_sample(&world.path("w"), r#"certus_program_failing{name="new"} 0"#);
    assert!(!metrics.contains("gone"), "{metrics}");
    let staged = fs::read_dir(world.path("w/programs")).unwrap().flatten();
    assert_eq!(staged.filter(|file| file.file_name().to_string_lossy().starts_with("entry-")).count(), 3);

    // The successor renews from now on.
    let mut node = node;
    if has_linux_calls("--take-over") {
        let words = ["worker", "start", "--data-dir", "w", "--config", "w.yaml", "--take-over"];
        assert_eq!(std::mem::replace(&mut node, world.daemon(&words)).ended(), 0);
    }
    let key = text(&world, "new/tls.key");
    until("it is renewed", || text(&world, "new/tls.key") != key, || node.log());
    assert_eq!(text(&world, "kept/tls.crt"), kept);
}

#[test]
fn a_program_that_serves_the_old_certificate_is_named_until_it_is_mended() {
    if !has_program("openssl") {
        return;
    }
    let (world, _manager) = cluster();
    let at = port();
    let entry =
        format!("{{names: db.internal, dir: tls, then: 'true', check: {{address: '127.0.0.1:{at}'}}}}");
    configure(&world, &format!("certificates: [{entry}]"));
    let node = worker(&world);
    // With TLS 1.2 this server ends the handshake of the check, which has no client certificate.
    let line = format!(
        "openssl s_server -www -tls1_2 -Verify 1 -accept 127.0.0.1:{at} -cert tls/tls.crt -key tls/tls.key"
    );
    let program = server(&world, &line, at);
    wait_until_current(&node, "tls", 1);
    world.run(&["cert", "rotate", "db.internal"]).ok();
    wait_for_status(
        &world,
        &["db-1", &format!("tls at db-1: 127.0.0.1:{at} still serves another certificate")],
    );
    let doctor = world.run(&["doctor"]).stdout;
    assert!(doctor.contains(&format!("db-1: 127.0.0.1:{at} still serves another certificate")), "{doctor}");
    let metrics = wait_for_sample(&world.path("w"), r#"certus_program_failing{name="tls"} 1"#);
    assert_firing(&world, &metrics, 0, &["CertusProgramFails"]);
    drop(program);
    let _program = server(&world, &line, at);
    wait_for_sample(&world.path("w"), r#"certus_program_failing{name="tls"} 0"#);
}

#[test]
fn lost_reloads_are_repeated_until_the_program_serves_the_new_certificate() {
    let (world, _manager) = cluster();
    super::loses_reloads(&world, || worker(&world));
}

#[test]
fn a_program_with_two_types_of_keys_passes_both_checks_and_is_reloaded_once() {
    if !has_program("openssl") {
        return;
    }
    let (world, _manager) = cluster();
    let at = port();
    let entry = |dir: &str, key_type: &str| {
        let steps = format!("then: 'echo >> {dir}.reloads', check: {{address: '127.0.0.1:{at}'}}");
        format!("{{names: db.internal, dir: {dir}, key_type: {key_type}, crl: false, {steps}}}")
    };
    configure(&world, &format!("certificates: [{}, {}]", entry("ecdsa", "p256"), entry("rsa", "rsa2048")));
    let node = worker(&world);
    let files = "-cert ecdsa/tls.crt -key ecdsa/tls.key -dcert rsa/tls.crt -dkey rsa/tls.key";
    let _program = server(&world, &format!("openssl s_server -www -accept 127.0.0.1:{at} {files}"), at);
    for dir in ["ecdsa", "rsa"] {
        wait_until_current(&node, &format!("\"{dir}\""), 1);
        assert_eq!(text(&world, &format!("{dir}.reloads")), "\n", "{}", node.log());
    }
}

#[test]
fn each_failure_is_reported_and_harms_no_other_entry() {
    let (world, _manager) = cluster();
    fs::create_dir(world.path("taken")).unwrap();
    world.write("taken/tls.key", "mine");
    let config = "certificates:
  - {names: other.internal, dir: refused}
  - {names: app, dir: ownerless, owner: no-such-user}
  - {names: app, dir: taken}
  - {names: app, dir: hangs, then: sleep 600, then_timeout: 1s}
  - {names: app, dir: misspelt, then: no-such-command}
  - {names: app, dir: good, then: 'true'}";
    configure(&world, config);
    let node = worker(&world);
    let reasons = [
        "other.internal",
        "no user `no-such-user`",
        "taken/tls.key is not a file of",
        "did not end within 1 s",
        "no-such-command",
    ];
    reasons.iter().for_each(|reason| node.wait_for_log(reason));
    for name in ["refused", "ownerless", "taken", "hangs", "misspelt"] {
        until(name, || is_failing(&world, name), || node.log());
    }
    wait_for_status(&world, &["hangs at db-1: the command in `then` failed"]);
    wait_until_current(&node, "good", 1);
    assert_eq!(text(&world, "taken/tls.key"), "mine");
    assert_eq!(fs::read_dir(world.path("taken")).unwrap().count(), 1);
    assert!(!world.path("refused").exists() && !world.path("ownerless").exists());
    let audit = world.run(&["cluster", "audit"]).ok().stdout;
    assert!(audit.contains("other.internal"), "{audit}");
}

#[test]
fn the_last_good_files_stay_on_a_full_disk() {
    let (world, _manager) = cluster();
    let Some(disk) = Small::mount(&world.path("small"), 256) else { return };
    configure(&world, "certificates: [{names: db.internal, dir: small/tls}]");
    let node = worker(&world);
    let files = || ["small/tls/tls.crt", "small/tls/tls.key"].map(|file| text(&world, file));
    let before = files();
    let ballast = disk.fill();
    world.run(&["cert", "rotate", "db.internal"]).ok();
    wait_for_status(&world, &["small/tls at db-1: cannot write", "No space left"]);
    assert!(files() == before);
    fs::remove_file(ballast).unwrap();
    until("it is delivered", || files() != before && !is_failing(&world, "small/tls"), || node.log());
}

#[test]
fn the_first_certificate_is_delivered_although_the_root_is_offline() {
    let (world, _manager) = cluster();
    world.write_secret("pass", "a passphrase");
    let words =
        ["cluster", "root", "take-offline", "root.key", "--data-dir", "m1", "--passphrase-file", "pass"];
    world.run(&words).ok();
    configure(&world, "certificates: [{names: db.internal, dir: tls}]");
    let node = start(&world, world.command(&[]));
    node.ready(&world.path("w"));
    until("it is delivered", || world.path("tls/tls.crt").exists(), || node.log());
}

#[test]
fn java_uses_the_key_store_and_the_trust_store() {
    if !has_program("java") {
        return;
    }
    let (world, _manager) = cluster();
    world.write_secret("password", "open-sesame\n");
    let entry = "{names: db.internal, dir: tls, profile: mutual, also: [pkcs12, truststore], password_file: password}";
    configure(&world, &format!("certificates: [{entry}]"));
    let _node = worker(&world);
    world.write("Mutual.java", include_str!("Mutual.java"));
    let store = |kind: &str, file: &str| {
        format!("-Djavax.net.ssl.{kind}Store=tls/{file} -Djavax.net.ssl.{kind}StorePassword=open-sesame")
    };
    let line = format!("java {} {} Mutual.java", store("key", "tls.p12"), store("trust", "truststore.p12"));
    let (code, said) = run(&world, &line);
    assert!(code == 0 && said.contains("client CN=db.internal"), "{said}");
}

#[test]
fn a_password_that_java_cannot_use_is_refused() {
    let (world, _manager) = cluster();
    world.write_secret("password", "sésame\n");
    configure(&world, "certificates: [{names: app, dir: a, also: [truststore], password_file: password}]");
    let _node = worker(&world);
    wait_for_status(&world, &["a at db-1: the password in", "is not ASCII"]);
    assert!(!world.path("a").exists());
}

#[test]
fn publish_replaces_no_key_or_certificate() {
    let (world, _manager) = cluster();
    let roots = world.run(&["cluster", "bundle"]).ok().stdout;
    world.write("lists.pem", &roots);
    configure(&world, "publish: {crl: lists.pem}");
    let node = worker(&world);
    node.wait_for_log("contains a key or a certificate");
    wait_for_status(&world, &["publish lists.pem at db-1: "]);
    assert_eq!(text(&world, "lists.pem"), roots);
    world.write("lists.pem", "");
    until("the lists are written", || text(&world, "lists.pem").contains("X509 CRL"), || node.log());
}

#[test]
fn a_damaged_file_is_written_again() {
    let (world, _manager) = cluster();
    configure(&world, "certificates: [{names: app, dir: a}]");
    assert_eq!(worker(&world).end(), 0);
    let chain = text(&world, "a/tls.crt");
    world.write("a/tls.crt", "junk");
    super::set_mode(&world, "a/tls.key", 0o644);
    let node = worker(&world);
    let is_mended = || text(&world, "a/tls.crt") == chain && mode(&world.path("a/tls.key")) == 0o600;
    until("the files are mended", is_mended, || node.log());
}

#[test]
fn a_rotation_waits_for_a_program_that_has_not_reloaded() {
    let (world, _manager) = cluster();
    configure(&world, "certificates: [{names: app, dir: a, crl: false, then: 'test ! -e down'}]");
    let node = worker(&world);
    wait_until_current(&node, "", 1);
    world.write("down", "");
    let before = text(&world, "a/tls.crt");
    world.run(&["cluster", "root", "rotate"]).ok();
    until("the worker has renewed", || text(&world, "a/tls.crt") != before, || node.log());
    wait_for_status(&world, &["not replaced yet in the files of applications at db-1"]);
    let finish = || world.run(&["cluster", "root", "rotate", "--finish", "--json"]).ok().json();
    assert_eq!(finish()["step"], "waiting");
    fs::remove_file(world.path("down")).unwrap();
    // A restart runs the command again at once.
    assert_eq!(node.end(), 0);
    let node = worker(&world);
    let roots = || text(&world, "a/ca.crt").matches("BEGIN CERTIFICATE").count();
    until("the rotation has finished", || roots() == 1, || node.log());
}

#[test]
fn a_restore_takes_no_revocation_out_of_the_delivered_lists() {
    let (world, manager) = cluster();
    configure(&world, "certificates: [{names: app, dir: a}]");
    let node = worker(&world);
    world.run(&["cert", "issue", "--cluster", "--role", "client", "ann"]).ok();
    world.write_secret("pass", "a long enough passphrase");
    world.run(&["cluster", "backup", "prod.backup", "--data-dir", "m1", "--passphrase-file", "pass"]).ok();
    world.run(&["cert", "revoke", "ann"]).ok();
    let verify = ["cert", "verify", "--ca", "a/ca.crt", "--crl", "a/crl.pem", "ann.crt"];
    let is_listed = || {
        let said = world.run(&verify);
        (said.stdout + &said.stderr).contains("revoked")
    };
    until("the list has it", is_listed, || node.log());

    let before = text(&world, "a/crl.pem");
    assert_eq!(manager.end(), 0);
    world.run(&["cluster", "restore", "prod.backup", "--data-dir", "m2", "--passphrase-file", "pass"]).ok();
    let manager = world.daemon(&["manager", "start", "--data-dir", "m2"]);
    manager.ready(&world.path("m2"));
    // The issuer for nodes signs another list.
    world.run(&["cluster", "operators", "create", "--data-dir", "m2", "--id", "bob", "--home", "bob"]).ok();
    world.run(&["cert", "revoke", "bob"]).ok();
    until("the worker has the new lists", || text(&world, "a/crl.pem") != before, || node.log());
    assert!(is_listed());
}
