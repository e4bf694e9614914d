//! `certus cluster set` and `certus token set`: lifetimes, key types and terms change while the cluster runs.

use certus_pki::{Lifetime, UnixTime};
use serde_json::{Value, json};

use crate::acme::service_certs::{agents, listed};
use crate::support::approvals::{login_url, waiting};
use crate::support::cluster::Group;
use crate::support::harness::{Daemon, World, port, until};

/// Runs a cluster whose issuers live for three hours.
fn short_issuers(world: &World) -> Daemon {
    let (listen, public) = (format!("127.0.0.1:{}", port()), format!("127.0.0.1:{}", port()));
    let init = ["cluster", "init", "--name", "prod", "--data-dir", "m1", "--listen", &listen, "--no-start"];
    world.run(&[&init[..], &["--leaf-lifetime", "1h", "--issuer-lifetime", "3h"]].concat()).ok();
    let manager = world.daemon(&["manager", "start", "--data-dir", "m1", "--public-listen", &public]);
    manager.ready(&world.path("m1"));
    manager
}

/// Lets web-1 join with a token that has these options. Returns the worker and the token's id.
fn worker(world: &World, options: &[&str]) -> (Daemon, String) {
    let created = world.run(&[&["token", "create", "--id", "web-1", "--json"], options].concat()).ok().json();
    world.write_secret("token", created["token"].as_str().unwrap());
    let start =
        ["worker", "start", "--manager", &world.manager_address(), "--id", "web-1", "--data-dir", "w1"];
    let node = world.daemon(&[&start[..], &["--token-file", "token"]].concat());
    node.wait_for_log("watching the managers");
    (node, created["id"].as_str().unwrap().to_owned())
}

fn node(world: &World, id: &str) -> Value {
    let listed = world.run(&["node", "list", "--json"]).ok().json();
    let is_it = |node: &&Value| node["identity"].as_str().unwrap().ends_with(&format!("/{id}"));
    listed["nodes"].as_array().unwrap().iter().find(is_it).unwrap().clone()
}

/// Asserts the lifetime of a certificate on record, which was planned a moment before it was issued.
#[track_caller]
fn assert_lifetime(cert: &Value, expected: &str) {
    let time = |name: &str| cert[name].as_str().unwrap().parse::<UnixTime>().unwrap();
    let short_by = i64::from(expected.parse::<Lifetime>().unwrap().secs())
        - time("expires_at").secs_since(time("issued_at"));
    assert!((0..10).contains(&short_by), "not {expected}: {cert:#}");
}

/// Renews web-1, and returns its record.
fn renewed(world: &World, worker: &Daemon) -> Value {
    let before = node(world, "web-1")["newest"]["serial"].clone();
    world.run(&["cert", "rotate", "web-1"]).ok();
    until("it has renewed", || node(world, "web-1")["newest"]["serial"] != before, || worker.log());
    node(world, "web-1")
}

#[test]
fn lifetimes_grow_and_shrink() {
    let world = World::new();
    let manager = short_issuers(&world);
    // The issuer for services exists before the change too.
    world.run(&["token", "create", "--service", "--san", "other.internal"]).ok();
    let set = |options: &[&str]| world.run(&[&["cluster", "set"], options].concat());
    set(&["--leaf-lifetime", "30d"]).failed(1, "CT-2205");
    set(&["--leaf-lifetime", "30d", "--issuer-lifetime", "90d"]).ok();
    agents(&world, &manager, &["a"], &[]);
    assert_lifetime(&listed(&world, "--services")[0], "30d");
    let (web, token) = worker(&world, &["--leaf-lifetime", "20d"]);
    assert_lifetime(&node(&world, "web-1")["newest"], "20d");
    assert!(!manager.log().contains("join refused"), "{}", manager.log());

    let shorter = ["--leaf-lifetime", "1h", "--issuer-lifetime", "3h"];
    let refused = set(&shorter);
    assert!(refused.code == 1 && refused.stderr.contains(&token), "{}", refused.stderr);
    world.run(&["token", "set", &token, "--leaf-lifetime", "default"]).ok();
    let expected = json!({"leaf_lifetime_secs": 3600, "operator_lifetime_secs": 3600, "issuer_lifetime_secs": 10_800, "key_type": "p256", "node_subject": "role/id"});
    set(&shorter).ok();
    assert_eq!(set(&["--json"]).ok().json()["settings"], expected);
    assert_eq!(world.run(&["cluster", "status", "--json"]).ok().json()["settings"], expected);
    assert_lifetime(&renewed(&world, &web)["newest"], "1h");
    let revoked = world.run(&["cert", "revoke", "web-1", "--json"]).ok().json();
    assert_eq!(revoked["serials"].as_array().unwrap().len(), 2, "also the longer certificate");

    // Only the root can sign the issuers that a longer lifetime needs.
    world.write_secret("pass", "a passphrase for this test");
    world
        .run(&[
            "cluster",
            "root",
            "take-offline",
            "root.key",
            "--data-dir",
            "m1",
            "--passphrase-file",
            "pass",
        ])
        .ok();
    set(&["--leaf-lifetime", "30d", "--issuer-lifetime", "90d"]).failed(1, "CT-4122");
}

#[test]
fn the_key_type_applies_to_issuers_of_both_purposes() {
    let world = World::new();
    let manager = short_issuers(&world);
    world.run(&["token", "create", "--service", "--san", "other.internal"]).ok();
    let said = world.run(&["cluster", "set", "--key-type", "ed25519"]).ok().stdout;
    assert!(said.contains("key type  ed25519"), "{said}");
    world.run(&["cluster", "set", "--key-type", "p384"]).ok();
    let _worker = worker(&world, &[]);
    agents(&world, &manager, &["a"], &[]);
    for name in ["web-1", crate::acme::service_certs::NAME] {
        let info = world.run(&["cert", "info", name]).ok().stdout;
        assert!(info.contains("SHA384") || info.contains("SHA-384"), "{info}");
    }
}

#[test]
fn the_terms_of_a_token_apply_at_the_next_renewal() {
    let world = World::new();
    let _manager = world.manager();
    let (web, token) =
        worker(&world, &["--san", "old.internal", "--leaf-lifetime", "1d", "--forget-after", "2d"]);
    assert_lifetime(&node(&world, "web-1")["newest"], "1d");
    let list = world.run(&["token", "list"]).ok().stdout;
    assert!(list.contains("lifetime 1d, forget after 2d"), "{list}");
    let change =
        ["--san", "new.internal", "--remove-san", "old.internal", "--leaf-lifetime", "default", "--json"];
    let changed = world.run(&[&["token", "set", &token], &change[..]].concat()).ok().json();
    assert_eq!(changed["forget_after_secs"], 2 * 86_400, "what is not named stays");
    let record = renewed(&world, &web);
    assert_lifetime(&record["newest"], "90d");
    assert_eq!(record["names"], json!(["new.internal"]));

    // A token whose terms are refused is not printed, and admits nobody.
    for terms in [["--profile", "short"], ["--leaf-lifetime", "1y"]] {
        let refused = world.run(&[&["token", "create"], &terms[..]].concat());
        assert_eq!((refused.code, refused.stdout.as_str()), (1, ""), "{}", refused.stderr);
    }
    assert!(!world.run(&["token", "list"]).ok().stdout.contains(" ok "));
}

#[test]
fn an_operator_renews_early_and_keeps_her_grant_after_the_expiry() {
    let Some(world) = World::with_clock() else { return };
    let manager = world.manager();
    world.run(&["cluster", "set", "--operator-lifetime", "15h"]).ok();
    let token = world.run(&["token", "create", "--role", "client", "--id", "ann", "--grant", "admin"]).ok();
    world.write_secret("token", &token.stdout);
    world.run(&["--home", "ann", "login", &login_url(&world), "--token-file", "token"]).ok();
    let first = node(&world, "ann")["newest"].clone();
    assert_lifetime(&first, "15h");
    // A third of the lifetime is over.
    world.advance_clock("6h");
    world.run(&["--home", "ann", "cluster", "status"]).ok();
    assert_ne!(node(&world, "ann")["newest"]["serial"], first["serial"]);

    world.run(&["cluster", "set", "--operator-lifetime", "default"]).ok();
    world.advance_clock("16h");
    until("it has expired", || node(&world, "ann")["state"] == "expired", || manager.log());
    let asker = world.daemon(&["--home", "ann", "login"]);
    until("she asks", || !waiting(&world).is_empty(), || asker.log());
    let status = world.run(&["cluster", "status"]).ok().stdout;
    assert!(status.contains("the request of client/ann waits for approval"), "{status}");
    world.run(&["approve", "ann", "--yes"]).failed(2, "CT-5101");
    let key = waiting(&world)[0]["key_hash"].as_str().unwrap()[..8].to_owned();
    world.run(&["approve", "ann", "--key", &key, "--yes"]).ok();
    assert_eq!(asker.ended(), 0);
    assert_eq!(node(&world, "ann")["grant"], "admin");
    assert_lifetime(&node(&world, "ann")["newest"], "90d");
}

#[test]
fn changes_at_the_same_time_through_different_managers_all_hold() {
    let group = Group::of_three();
    let world = &group.world;
    let token = world.line("token create --san old.internal --json").ok().json();
    let token = token["id"].as_str().unwrap();
    world.write("keys.json", KEYS);
    let rule = "admit add vms --issuer https://login.example.org --replace";
    world.line(&format!("{rule} --claim team=a --keys keys.json")).ok();
    let lines = [
        "cluster set --recover-within 1h".to_owned(),
        "cluster set --forget-after 100d".to_owned(),
        "cluster set --leaf-lifetime 10d".to_owned(),
        "cluster set --operator-lifetime 20d".to_owned(),
        format!("token set {token} --san new.internal"),
        format!("token set {token} --remove-san old.internal"),
        format!("token set {token} --leaf-lifetime 1d"),
        format!("{rule} --san vm.internal"),
        format!("{rule} --lifetime 2h"),
        format!("{rule} --max-token-lifetime 1h"),
    ];
    let managers = group.every_address();
    std::thread::scope(|scope| {
        for (line, manager) in lines.iter().zip(managers.iter().cycle()) {
            scope.spawn(move || world.line(&format!("--manager {manager} {line}")).ok());
        }
    });
    let policy = world.line("cluster set --json").ok().json();
    let token = &world.line(&format!("token list --prefix {token} --json")).ok().json()["tokens"][0];
    let rule = &world.line("admit list --json").ok().json()["rules"][0];
    const DAY: u32 = 86_400;
    for (actual, expected) in [
        (&policy["recover_within_secs"], json!(3600)),
        (&policy["forget_after_secs"], json!(100 * DAY)),
        (&policy["settings"]["leaf_lifetime_secs"], json!(10 * DAY)),
        (&policy["settings"]["operator_lifetime_secs"], json!(20 * DAY)),
        (&token["names"], json!(["new.internal"])),
        (&token["leaf_lifetime_secs"], json!(DAY)),
        (&rule["names"], json!(["vm.internal"])),
        (&rule["lifetime_secs"], json!(7200)),
        (&rule["max_token_lifetime_secs"], json!(3600)),
    ] {
        assert_eq!(*actual, expected, "{policy:#} {token:#} {rule:#}");
    }
}

/// A JWK set with the public key of RFC 7515 A.3.
const KEYS: &str = r#"{"keys": [{"kty": "EC", "crv": "P-256", "kid": "1",
    "x": "f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU", "y": "x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0"}]}"#;

#[test]
fn a_replacement_keeps_names_terms_and_grant_unless_others_are_given() {
    let world = World::new();
    let _manager = world.manager();
    drop(worker(&world, &["--san", "web.internal", "--leaf-lifetime", "1d"]));
    for (options, names, lifetime) in [
        (&[][..], "web.internal", "1d"),
        (&["--san", "db.internal", "--leaf-lifetime", "2h"], "db.internal", "2h"),
    ] {
        std::fs::remove_dir_all(world.path("w1")).unwrap();
        let _replacement = worker(&world, &[&["--replace"], options].concat());
        let record = node(&world, "web-1");
        assert_eq!(record["names"], json!([names]));
        assert_lifetime(&record["newest"], lifetime);
    }

    let url = login_url(&world);
    let logins =
        [("--grant operate", "operate"), ("--replace", "operate"), ("--replace --grant read", "read")];
    for (home, (options, grant)) in logins.into_iter().enumerate() {
        let token = world.line(&format!("token create --role client --id ann {options}")).ok().stdout;
        world.write_secret("ann.token", &token);
        world.line(&format!("--home ann{home} login {url} --token-file ann.token")).ok();
        assert_eq!(world.line("node info client/ann --json").ok().json()["grant"], grant);
    }
}

#[test]
fn an_acme_token_permits_client_certificates_only_if_it_is_told_to() {
    let world = World::new();
    let _manager = world.manager();
    for (options, expected) in [
        ("", json!(["server", "short"])),
        ("--profile mutual", json!(["mutual"])),
        ("--profile all", json!([])),
    ] {
        let created =
            world.line(&format!("token create --service --san web.internal --json {options}")).ok().json();
        let listed = world.line(&format!("token list --prefix {} --json", created["id"].as_str().unwrap()));
        assert_eq!(listed.ok().json()["tokens"][0]["profiles"], expected);
    }
}
