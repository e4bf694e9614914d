//! The root and the issuers of a cluster in tokens: a move, an offline root, a restore.

use serde_json::Value;
use test_requirements::invariant;

use super::{PIN, bring_back, private_keys, take_away, uri, with_tokens};
use crate::support::cluster::issuers::intermediate_of;
use crate::support::harness::{Daemon, World, ask, port, until};

pub(crate) fn init(world: &World, options: &str) -> Daemon {
    world.start(
        "m1",
        &format!(
            "cluster init --name prod --id m1 --listen 127.0.0.1:{} --public-listen 127.0.0.1:{} {options}",
            port(),
            port()
        ),
    )
}

/// Returns the new manager and its address.
pub(super) fn join(world: &World, id: &str, options: &str) -> (Daemon, String) {
    let token = world.line(&format!("token create --role manager --id {id}")).ok().stdout;
    world.write_secret("manager.token", &token);
    let (first, address) = (world.manager_address(), format!("127.0.0.1:{}", port()));
    let line = format!(
        "manager join --manager {first} --id {id} --token-file manager.token --listen {address} --public-listen 127.0.0.1:{} {options}",
        port()
    );
    (world.start(id, &line), address)
}

pub(super) fn status(world: &World) -> Value {
    world.line("cluster status --json").json()
}

/// Admits a worker and issues for a service. OpenSSL verifies both with the revocation lists.
pub(super) fn issues_to_all(world: &World, id: &str) -> Daemon {
    world.token("token", &[]);
    let worker = world.start(
        id,
        &format!("worker start --manager {} --id {id} --token-file token", world.manager_address()),
    );
    world.line(&format!("cert issue --cluster --role server {id}.example.org -o .")).ok();
    world.write("roots.pem", &world.line("cluster bundle").ok().stdout);
    world.write("lists.pem", &world.line("cluster crl").ok().stdout);
    for file in [format!("{id}.example.org.crt"), format!("{id}/certs/worker-{id}/node.crt")] {
        world
            .shell(&format!(
                "openssl verify -trusted roots.pem -CRLfile lists.pem -crl_check_all -untrusted {file} {file}"
            ))
            .ok();
    }
    worker
}

/// Waits until a manager has `count` issuers, all in `token`: the current and the next one for nodes, and perhaps one
/// for services.
pub(super) fn has_issuers_in(world: &World, token: &str, count: usize, manager: &Daemon) {
    let has_all = |manager: &Value| {
        let mut issuers = manager["issuers"].as_array().cloned().unwrap_or_default();
        issuers.retain(|key| key["retiring"] == false);
        issuers.len() == count && issuers.iter().all(|key| key["uri"].to_string().contains(token))
    };
    let are_in_place =
        || status(world)["keys"].as_array().is_some_and(|managers| managers.iter().any(has_all));
    until("the issuers are in their place", are_in_place, || manager.log());
}

#[test]
fn a_cluster_moves_to_tokens_and_a_manager_without_one_signs_with_the_root() {
    let Some(world) = with_tokens(&["safe", "one", "three"]) else { return };
    let first = init(&world, "");
    let worker = issues_to_all(&world, "before");
    let issuer =
        || world.shell("openssl x509 -noout -issuer -in before/certs/worker-before/node.crt").ok().stdout;
    let former = issuer();
    first.end();
    let first = world.start("m1", &format!("manager start --issuer-key {}", uri("one", "issuer")));
    has_issuers_in(&world, "token=one", 3, &first);
    until("the worker has renewed", || issuer() != former, || first.log() + &worker.log());
    // The former key still lists what it has signed.
    world.line("cert revoke before.example.org.crt").ok();
    world.write("lists.pem", &world.line("cluster crl").ok().stdout);
    let verified = world.shell("openssl verify -trusted roots.pem -CRLfile lists.pem -crl_check -untrusted before.example.org.crt before.example.org.crt");
    assert!(verified.stderr.contains("revoked"), "{}", verified.stderr);

    let (_second, second) = join(&world, "m2", "");
    for options in
        [format!("--new-root-key {} --data-dir m1", uri("safe", "root")), "--data-dir m1".to_owned()]
    {
        world.line(&format!("cluster root rotate --manager {second} {options}")).ok();
        world.line("cluster root rotate --finish --force").ok();
    }
    assert_eq!(private_keys(&world, "safe"), 2);
    assert!(status(&world)["root_key_uri"].as_str().unwrap().starts_with("pkcs11:token=safe;object=root-"));
    // This manager has no token, but its backup lacks a key.
    let backup = world.line("cluster backup m2.backup --passphrase-file pass --data-dir m2 --json").json();
    assert_eq!(backup["absent_keys"][0]["uri"], status(&world)["root_key_uri"]);
    let (third, _) = join(&world, "m3", &format!("--issuer-key {}", uri("three", "issuer")));
    // SoftHSM damages a key that is generated while another process lists the token, so wait for the manager first.
    has_issuers_in(&world, "token=three", 3, &third);
    assert_eq!(private_keys(&world, "three"), 3);
    issues_to_all(&world, "after");
    world.line("manager leave --data-dir m3").ok();
    until("its keys are destroyed", || private_keys(&world, "three") == 0, || third.log());
    invariant!(!world.everything_said().contains(PIN));
}

#[test]
fn the_lists_of_a_former_token_stop_and_go_on_with_it() {
    let Some(world) = with_tokens(&["old", "new"]) else { return };
    let manager = init(&world, &format!("--issuer-key {}", uri("old", "issuer")));
    for name in ["a", "b"] {
        world.line(&format!("cert issue --cluster --role server {name}.example.org -o .")).ok();
    }
    manager.end();
    take_away(&world, "old");
    let manager = world.start("m1", &format!("manager start --issuer-key {}", uri("new", "issuer")));
    has_issuers_in(&world, "token=new", 3, &manager);
    world.write("roots.pem", &world.line("cluster bundle").ok().stdout);
    for name in ["a", "b"] {
        let is_frozen = || {
            let issuers = status(&world)["keys"][0]["issuers"].as_array().cloned().unwrap();
            issuers.iter().any(|key| key["purpose"] == "services" && key["lists_frozen"] == true)
        };
        until("the status says that the token is away", is_frozen, || manager.log());
        let said = world.line(&format!("cert revoke {name}.example.org.crt"));
        assert!(
            said.code == 3 && said.stdout.contains("the key of their intermediate CA"),
            "{}",
            said.stdout
        );
        let is_alerted = || status(&world)["keys"][0]["fault"].to_string().contains("lacks a revocation");
        until("the status has an alert", is_alerted, || manager.log());
        until("the manager serves", || ask(&world.path("m1"), "/ready").contains("200"), || manager.log());
        bring_back(&world);
        let is_listed = || {
            world.write("lists.pem", &world.line("cluster crl").stdout);
            let file = format!("{name}.example.org.crt");
            let verify = format!(
                "openssl verify -trusted roots.pem -CRLfile lists.pem -crl_check -untrusted {file} {file}"
            );
            world.shell(&verify).stderr.contains("revoked")
        };
        until("the revocation is listed", is_listed, || manager.log());
        take_away(&world, "old");
    }
}

#[test]
fn i10_the_roots_list_ends_an_issuer_whose_token_is_lost() {
    let Some(world) = with_tokens(&["old"]) else { return };
    let manager = init(&world, &format!("--issuer-key {}", uri("old", "issuer")));
    world.line("cert issue --cluster --role server a.example.org -o .").ok();
    manager.end();
    take_away(&world, "old");
    let manager = world.start("m1", "manager start --issuer-key file");
    let is_frozen = || {
        let issuers = status(&world)["keys"][0]["issuers"].as_array().cloned().unwrap();
        issuers.iter().any(|key| key["purpose"] == "services" && key["lists_frozen"] == true)
    };
    until("the status says that the token is away", is_frozen, || manager.log());
    assert!(
        world.line("cluster status").stdout.contains("a.example.org: is below a retiring intermediate CA")
    );
    let remedy = &format!("cert revoke --intermediate {}", intermediate_of(&world, "a.example.org.crt"));
    let said = world.line("cert revoke a.example.org.crt");
    assert!((said.stdout + &said.stderr).contains(remedy));
    let names_remedy = || world.line("cluster status").stdout.contains(remedy);
    until("the alert has the remedy", names_remedy, || manager.log());
    world.line(remedy).ok();
    world.write("roots.pem", &world.line("cluster bundle").ok().stdout);
    let is_refused = || {
        world.write("lists.pem", &world.line("cluster crl").stdout);
        let issuer = "sed '1,/END/d' a.example.org.crt";
        let verify = format!("{issuer} | openssl verify -trusted roots.pem -CRLfile lists.pem -crl_check");
        world.shell(&verify).stderr.contains("certificate revoked")
    };
    until("the root's list has the issuer", is_refused, || manager.log());
    issues_to_all(&world, "after");
}

#[test]
fn an_offline_root_is_in_a_token() {
    for kind in ["p256", "rsa2048"] {
        let Some(world) = with_tokens(&["safe"]) else { return };
        let (_manager, root) = (init(&world, &format!("--root-key-type {kind}")), uri("safe", "root"));
        world
            .line(&format!("cluster root take-offline {} --data-dir m1", uri("none", "root")))
            .failed(1, "CT-1216");
        world.line(&format!("cluster root take-offline {root} --data-dir m1")).ok();
        let offline = status(&world);
        assert!(
            offline["root_offline"] == true && offline["root_key_uri"] == "pkcs11:token=safe;object=root"
        );
        world.line(&format!("cluster root request -o prod.csr --root-key {root}")).ok();
        world.shell("openssl req -verify -in prod.csr").ok();

        world.line(&format!("cluster root bring-online {root} --data-dir m1")).ok();
        issues_to_all(&world, "online");
        world.line("cluster root take-offline root.key --data-dir m1").failed(1, "CT-1215");
        world.line("cluster root take-offline --data-dir m1").ok();
        world.line("cluster root rotate").failed(1, "CT-4122");
        for options in [&format!("--root-key {root}"), "--compromised --yes"] {
            assert!(
                world
                    .line(&format!("cluster root rotate {options}"))
                    .failed(2, "CT-5101")
                    .stderr
                    .contains("--new-root-key")
            );
        }
        world
            .line(&format!(
                "cluster root rotate --root-key {root} --new-root-key {} --data-dir m1",
                uri("safe", "next")
            ))
            .ok();
        issues_to_all(&world, "rotated");
        world.line("cluster root take-offline --data-dir m1").ok();
        world.line("cluster root rotate --undo").ok();
        assert_eq!(status(&world)["root_key_uri"], "pkcs11:token=safe;object=root");
    }
}
