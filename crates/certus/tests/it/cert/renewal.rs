//! Certificates of a CA in files are renewed with their names and lifetime, and those of an old CA are
//! reported until then.

use serde_json::Value;

use crate::support::harness::{World, until};
use crate::support::openssl::mode;

fn info(world: &World, file: &str) -> Value {
    world.run(&["cert", "info", file, "--json"]).ok().json()["certificates"][0].clone()
}

/// Returns the states of the certificates in use, by name.
fn states(world: &World, ca: &str) -> Vec<(String, String)> {
    let listed = world.run(&["cert", "list", "--ca", ca, "--json"]).ok().json();
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let all = listed["certificates"].as_array().unwrap();
    all.iter().map(|cert| (text(&cert["name"]), text(&cert["state"]))).collect()
}

fn list(value: &Value) -> usize {
    value.as_array().unwrap().len()
}

#[test]
fn a_renewed_certificate_keeps_its_properties() {
    use std::os::unix::fs::PermissionsExt;
    let world = World::new();
    let hosts = "host-a=192.168.1.10+alt.name";
    world.run(&["tls", "init", "-o", "certs", "--hosts", hosts, "--days", "100", "--key-type", "p384"]).ok();
    let (cert, key) = ("certs/host-a/server.crt", "certs/host-a/server.key");
    let before = info(&world, cert);
    std::fs::set_permissions(world.path(key), std::fs::Permissions::from_mode(0o640)).unwrap();
    let said = world.run(&["cert", "renew", "host-a", "--ca", "certs", "--json"]).ok().json();
    assert_eq!((list(&said["made"]), list(&said["left"])), (1, 0));
    let after = info(&world, cert);
    for same in ["names", "subject", "server", "client", "key_type"] {
        assert_eq!(after[same], before[same], "{same}");
    }
    assert_eq!(after["names"], serde_json::json!(["host-a", "192.168.1.10", "alt.name"]));
    assert!(after["key_hash"] != before["key_hash"] && after["serial"] != before["serial"]);
    let date = |cert: &Value| cert["expires_at"].as_str().unwrap()[..10].to_owned();
    assert_eq!(date(&after), date(&before), "the lifetime is what it was");
    assert_eq!((mode(&world.path(key)), mode(&world.path(cert))), (0o640, 0o644));
    let inspected = world.run(&["key", "inspect", key, "--json"]).ok().json();
    assert_eq!(inspected["key_hash"], after["key_hash"]);
    world.run(&["cert", "renew", cert, "--keep-key", "--ca", "certs"]).ok();
    assert_eq!(info(&world, cert)["key_hash"], after["key_hash"]);
    // `cert issue --force` without names keeps them, and says so.
    let issue = ["cert", "issue", "--role", "server", "host-a", "--ca", "certs", "--force"];
    assert!(world.run(&issue).ok().stderr.contains("ip:192.168.1.10"));
    assert_eq!(info(&world, cert)["names"], before["names"]);
    // With given names it has only those, and lists the dropped ones.
    let said = world.run(&[&issue[..], &["--ip", "10.0.0.9"]].concat()).ok();
    assert!(said.stderr.contains("left out: ip:192.168.1.10, dns:alt.name"), "{}", said.stderr);
    world.run(&["cert", "renew", "host-a", "--dns", "other.name", "--ca", "certs"]).ok();
    assert_eq!(info(&world, cert)["names"], serde_json::json!(["host-a", "10.0.0.9", "other.name"]));
    world.run(&["cert", "renew", "--all", "--dns", "other.name", "--ca", "certs"]).failed(2, "CT-5101");
    // The old certificates were not revoked; with --revoke all six are.
    let revoked = ["cert", "list", "--ca", "certs", "--revoked", "--json"];
    assert_eq!(list(&world.run(&revoked).ok().json()["certificates"]), 0);
    world.run(&["cert", "renew", "host-a", "--revoke", "--ca", "certs"]).ok();
    let revoked = world.run(&revoked).ok().json();
    assert_eq!(
        (list(&revoked["certificates"]), &revoked["certificates"][0]["reason"]),
        (6, &"superseded".into())
    );
    world.run(&["cert", "revoke", "host-a", "--ca", "certs"]).ok();
    let refused = world.run(&["cert", "renew", "host-a", "--ca", "certs"]).failed(1, "CT-2214");
    assert!(
        refused.stderr.contains("certus cert issue --ca certs --role server host-a --force"),
        "{}",
        refused.stderr
    );
    world.run(&["cert", "renew", "--ca", "certs"]).failed(2, "CT-5101");
}

#[test]
fn only_due_certificates_are_renewed_and_only_that_needs_the_key() {
    let Some(world) = World::with_clock() else { return };
    world.write("p", "correct horse\n");
    world.run(&["cert", "ca", "--cn", "X", "-o", "certs", "--passphrase-file", "p"]).ok();
    let issue = |name: &str, lifetime: &str| {
        let words = ["cert", "agent", "--cn", name, "-o", "certs", "--lifetime", lifetime];
        world.run(&[&words[..], &["--passphrase-file", "p"]].concat()).ok()
    };
    issue("lasting", "90d");
    let due = ["cert", "renew", "--due", "--ca", "certs"];
    let said = world.run(&[&due[..], &["--json"]].concat()).ok().json();
    assert_eq!(list(&said["made"]), 0);
    assert!(said["next_due"].is_string());
    issue("short", "1h");
    world.advance_clock("50m");
    let dry = [&due[..], &["--dry-run", "--json"]].concat();
    assert_eq!(list(&world.run(&dry).ok().json()["to_renew"]), 1);
    world.run(&["cert", "needs-renewal", "--ca", "certs"]).failed_check();
    world.run(&due).failed(1, "CT-1208");
    let said = world.run(&[&due[..], &["--passphrase-file", "p", "--json"]].concat()).ok().json();
    assert_eq!((list(&said["made"]), &said["made"][0]["name"]), (1, &"short".into()));
    // An encrypted key is not replaced by an unencrypted one.
    let rotate = ["ca", "rotate", "--ca", "certs", "--emergency", "--yes"];
    world.run(&rotate).failed(1, "CT-1208");
    world.run(&[&rotate[..], &["--passphrase-file", "p"]].concat()).ok();
    assert!(std::fs::read_to_string(world.path("certs/ca.key")).unwrap().contains("BEGIN ENCRYPTED"));
}

#[test]
fn an_expired_ca_is_replaced_with_all_its_certificates() {
    let Some(world) = World::with_clock() else { return };
    world.run(&["ca", "init", "-o", "c", "--cn", "X", "--preset", "mesh", "--ca-lifetime", "1h"]).ok();
    world.run(&["cert", "agent", "--cn", "one", "-o", "c"]).ok();
    let issue = || world.run(&["cert", "agent", "--cn", "two", "-o", "c", "--force"]);
    issue().ok();
    world.advance_clock("61m");
    assert!(issue().failed(1, "CT-1102").stderr.contains("certus ca rotate --compromised"));
    world.run(&["ca", "rotate", "--ca", "c", "--emergency", "--yes"]).ok();
    world.run(&["cert", "renew", "--all", "--ca", "c"]).ok();
    // The old certificate expired with its CA; the new one has the usual lifetime.
    world.run(&["cert", "check", "--days", "80", "c/one.crt"]).ok();
}

#[test]
fn after_an_emergency_one_more_command_is_needed() {
    let world = World::new();
    world.run(&["tls", "init", "-o", "certs", "--hosts", "host-a=10.0.0.1,host-b"]).ok();
    let said = world.run(&["ca", "rotate", "--ca", "certs", "--emergency", "--yes", "--json"]).ok().json();
    assert_eq!(
        (list(&said["to_issue_again"]), &said["next"][0]),
        (3, &"certus cert renew --all --ca certs".into())
    );
    assert!(states(&world, "certs").iter().all(|(_, state)| state == "untrusted"));
    // Every command reports what remains, and the command to finish.
    let checked = world.run(&["cert", "check", "--ca", "certs"]).failed_check();
    let status = world.run(&["ca", "status", "--ca", "certs"]).ok();
    let listed = world.run(&["cert", "list", "--ca", "certs"]).ok();
    let left = world.run(&["ca", "rotate", "--ca", "certs"]).ok();
    for said in [checked, status, listed, left] {
        let named = said.stdout.contains("host-a") && said.stdout.contains("host-b");
        assert!(named && said.stdout.contains("certus cert renew --due --ca certs"), "{}", said.stdout);
    }
    assert!(!world.path("certs/ca-next.crt").exists(), "no other change is begun");
    let step = world.run(&["ca", "rotate", "--ca", "certs", "--json"]).ok().json();
    assert_eq!(step["step"], "unfinished");
    world.run(&["cert", "renew", "host-b", "--ca", "certs"]).ok();
    assert_eq!(states(&world, "certs").iter().filter(|(_, state)| state == "ok").count(), 1);
    world.run(&["cert", "renew", "--all", "--ca", "certs"]).ok();
    assert!(states(&world, "certs").iter().all(|(_, state)| state == "ok"));
    for leaf in ["host-a/server.crt", "host-b/server.crt", "client/client.crt"] {
        world.run(&["cert", "verify", "--ca", "certs/ca.crt", &format!("certs/{leaf}")]).ok();
    }
    assert_eq!(info(&world, "certs/host-a/server.crt")["names"], serde_json::json!(["host-a", "10.0.0.1"]));
    world.run(&["cert", "check", "--ca", "certs"]).ok();
    assert_eq!(world.run(&["ca", "rotate", "--ca", "certs", "--json"]).ok().json()["step"], "prepared");
}

#[test]
fn certificates_of_a_replaced_ca_are_not_shown_as_valid() {
    let world = World::new();
    world.run(&["tls", "init", "-o", "certs", "--hosts", "host-a,host-b"]).ok();
    world.run(&["tls", "init", "-o", "certs", "--hosts", "host-a", "--force"]).ok();
    let left: Vec<_> = states(&world, "certs").into_iter().filter(|(_, state)| state != "ok").collect();
    assert_eq!(left, [("host-b".to_owned(), "untrusted".to_owned())]);
    // With --force another rotation can start all the same.
    world.run(&["ca", "rotate", "--ca", "certs", "--force"]).ok();
    assert!(world.path("certs/ca-next.crt").exists());
}

#[test]
fn a_planned_rotation_is_finished_by_renewing() {
    let world = World::new();
    world.run(&["ca", "init", "-o", "pki", "--cn", "Root"]).ok();
    world.run(&["cert", "issue", "--role", "server", "web", "--ca", "pki"]).ok();
    world.run(&["ca", "rotate", "--ca", "pki"]).ok();
    assert_eq!(states(&world, "pki"), [("web".to_owned(), "ok".to_owned())]);
    world.run(&["ca", "rotate", "--ca", "pki", "--activate"]).ok();
    assert_eq!(states(&world, "pki"), [("web".to_owned(), "old_ca".to_owned())]);
    // Accepted until the rotation is finished, so this is not an error.
    assert!(world.run(&["cert", "check", "--ca", "pki"]).ok().stdout.contains("web"));
    world.run(&["ca", "rotate", "--ca", "pki", "--finish"]).failed(1, "CT-2211");
    world.run(&["cert", "renew", "--due", "--ca", "pki"]).ok();
    world.run(&["ca", "rotate", "--ca", "pki", "--finish"]).ok();
    world.run(&["cert", "verify", "--ca", "pki/ca.crt", "pki/server/web.crt"]).ok();
}

#[test]
fn keys_that_are_elsewhere_are_certified_again() {
    let world = World::new();
    world.run(&["cert", "ca", "--cn", "X", "-o", "certs"]).ok();
    world.run(&["key", "new", "--out", "away.key"]).ok();
    world.run(&["csr", "new", "--key", "away.key", "--cn", "web", "--dns", "web", "--out", "r.csr"]).ok();
    let sign = ["cert", "sign", "r.csr", "--role", "server", "--dns", "web", "--ca", "certs"];
    world.run(&[&sign[..], &["--out", "certs/web.crt"]].concat()).ok();
    let before = info(&world, "certs/web.crt");
    let said = world.run(&["cert", "renew", "--all", "--ca", "certs"]).ok();
    assert!(said.stderr.contains("web: the key was not changed, because"), "{}", said.stderr);
    let after = info(&world, "certs/web.crt");
    assert_eq!((&after["key_hash"], &after["names"]), (&before["key_hash"], &before["names"]));
    assert!(after["serial"] != before["serial"] && !world.path("certs/web.key").exists());
    // A certificate that was only printed cannot be renewed, and does not stop the others.
    world.run(&sign).ok();
    let said = world.run(&["cert", "renew", "--all", "--ca", "certs", "--json"]).failed_check().json();
    assert_eq!((list(&said["made"]), list(&said["left"])), (1, 1));
    assert!(said["left"][0]["why"].as_str().unwrap().contains("certus cert sign"));
}

#[test]
fn files_that_another_ca_replaced_are_kept() {
    let world = World::new();
    world.run(&["tls", "init", "-o", "certs", "--hosts", "a,b,c"]).ok();
    world.run(&["tls", "init", "-o", "other", "--hosts", "a"]).ok();
    let read = |file: &str| std::fs::read_to_string(world.path(file)).unwrap();
    let (foreign, combined) =
        (read("other/a/server.crt"), format!("{}{}", read("certs/b/server.crt"), read("certs/b/server.key")));
    world.write("certs/a/server.crt", &foreign);
    world.write("certs/b/server.crt", &combined);
    // Links are followed, for example those of certbot.
    std::fs::rename(world.path("certs/c/server.crt"), world.path("c-1.crt")).unwrap();
    std::os::unix::fs::symlink(world.path("c-1.crt"), world.path("certs/c/server.crt")).unwrap();
    let before = read("c-1.crt");
    let said = world.run(&["cert", "renew", "--all", "--ca", "certs", "--json"]).failed_check().json();
    assert_eq!((list(&said["made"]), list(&said["left"])), (2, 2), "{said}");
    assert_eq!([read("certs/a/server.crt"), read("certs/b/server.crt")], [foreign, combined]);
    assert!(world.path("certs/c/server.crt").is_symlink() && read("c-1.crt") != before);
    world.run(&["cert", "verify", "--ca", "certs/ca.crt", "c-1.crt"]).ok();
}

#[test]
fn only_the_leaf_in_a_file_needs_renewal() {
    let world = World::new();
    let init = ["ca", "init", "-o", "old", "--cn", "Old", "--preset", "mesh", "--ca-lifetime", "3s"];
    world.run(&init).ok();
    let is_due = || world.run(&["cert", "needs-renewal", "old/ca.crt"]).code == 3;
    until("the CA is past two thirds of its life", is_due, String::new);
    world.run(&["cert", "ca", "--cn", "X", "-o", "certs"]).ok();
    world.run(&["cert", "agent", "--cn", "a", "-o", "certs"]).ok();
    let read = |file: &str| std::fs::read_to_string(world.path(file)).unwrap();
    world.write("chain.pem", &format!("{}{}", read("certs/a.crt"), read("old/ca.crt")));
    world.run(&["cert", "needs-renewal", "chain.pem"]).ok();
    world.run(&["cert", "check", "chain.pem"]).failed_check();
}

#[test]
fn overdue_revocation_lists_are_reported() {
    let world = World::new();
    world.run(&["ca", "init", "-o", "pki", "--cn", "X"]).ok();
    world.run(&["cert", "issue", "--role", "server", "web", "--ca", "pki"]).ok();
    world.run(&["cert", "revoke", "web", "--ca", "pki"]).ok();
    let status = || world.run(&["ca", "status", "--ca", "pki"]).ok().stdout;
    assert!(status().contains("1 certificate revoked and not on a CRL yet"), "{}", status());
    let said = world.run(&["ca", "crl", "--ca", "pki"]).ok().stdout;
    assert!(said.contains("17 3 * * *  certus ca crl --ca /"), "{said}");
    world.run(&["cert", "check", "--ca", "pki"]).ok();
    world.run(&["ca", "crl", "--ca", "pki", "--lifetime", "1s"]).ok();
    let check = ["cert", "check", "--ca", "pki", "--json"];
    until("the lists are overdue", || world.run(&check).code == 3, status);
    assert_eq!(list(&world.run(&check).json()["overdue_crls"]), 2);
    assert!(status().contains("certus ca crl --ca pki"), "{}", status());
    world.run(&["ca", "crl", "--ca", "pki"]).ok();
    world.run(&check).ok();
}
