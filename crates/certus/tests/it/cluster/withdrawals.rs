//! One command takes back all that a party has on its disk, however the operator names that party.

use test_requirements::{has_program, invariant};

use crate::support::approvals::login_url;
use crate::support::harness::{Daemon, World, rotate, until};
use crate::support::openssl::openssl;

const WEB_1: &str = "web-1/certs/worker-web-1/node.crt";

fn start(world: &World, id: &str) -> String {
    format!("worker start --manager {} --token-file fleet --id {id}", world.manager_address())
}

fn worker(world: &World, id: &str) -> Daemon {
    let worker = world.start(id, &start(world, id));
    worker.wait_for_log("watching the managers");
    worker
}

/// Returns true if OpenSSL finds the certificate in `file` on the cluster's CRLs.
fn is_revoked(world: &World, file: &str) -> bool {
    world.line("cluster bundle --output ca.crt --force").ok();
    world.line("cluster crl --output all.crl --force").ok();
    let verify = format!("verify -CAfile ca.crt -crl_check -CRLfile all.crl -untrusted {file} {file}");
    openssl(world, &verify).1.contains("certificate revoked")
}

fn becomes_revoked(world: &World, file: &str) {
    until("the certificate is on a CRL", || is_revoked(world, file), || file.to_owned());
}

#[test]
fn a_stolen_worker_stays_out_however_it_is_named() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    let _manager = world.manager();
    for (number, name) in ["web-0", "former.crt", "app-2.internal"].into_iter().enumerate() {
        let id = format!("web-{number}");
        let own = format!("{id}/certs/worker-{id}/node.crt");
        world.token("fleet", &["--uses", "5", "--san", &format!("app-{number}.internal")]);
        let stolen = worker(&world, &id);
        world.shell(&format!("cat {own} > former.crt")).ok();
        rotate(&world, &stolen, &id);
        world.shell(&format!("cat {own} > newest.crt")).ok();
        world.line(&format!("cert revoke {name} --reason key-compromise")).ok();
        becomes_revoked(&world, "former.crt");
        becomes_revoked(&world, "newest.crt");
        let again = world.line(&format!("{} --data-dir again-{number}", start(&world, "web-9")));
        invariant!(again.code == 1 && again.stderr.contains("revoked"), "{name}: {}", again.stderr);
    }
}

#[test]
fn a_removed_name_leaves_the_worker_and_its_former_certificate() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    let _manager = world.manager();
    world.token("fleet", &["--uses", "2", "--san", "billing.internal", "--san", "web.internal"]);
    assert_eq!(worker(&world, "off").end(), 0);
    let is_off = || world.line("node info off --json").ok().json()["state"] != "ok";
    until("the manager misses the worker", is_off, || world.line("node info off --json").stdout);
    let web = worker(&world, "web-1");
    world.shell(&format!("cat {WEB_1} > former.crt")).ok();
    let tokens = world.line("token list --json").ok().json();
    let token = tokens["tokens"][0]["id"].as_str().unwrap();
    let said = world.line(&format!("token set {token} --remove-san billing.internal")).ok().stderr;
    assert!(said.contains("until they renew: off."), "{said}");
    becomes_revoked(&world, "former.crt");
    let names = openssl(&world, &format!("x509 -in {WEB_1} -noout -ext subjectAltName")).1;
    assert!(names.contains("web.internal") && !names.contains("billing"), "{names}");
    assert!(!is_revoked(&world, WEB_1));
    rotate(&world, &web, "web-1");
}

#[test]
fn an_operator_with_any_grant_ends_her_former_key_by_a_rotation() {
    let world = World::new();
    let _manager = world.manager();
    world.write_secret(
        "ann.token",
        &world.line("token create --role client --id ann --grant read").ok().stdout,
    );
    world.line(&format!("login {} --token-file ann.token --home ann", login_url(&world))).ok();
    world.shell("cp -a ann leaked").ok();
    world.line("--home ann cert rotate").ok();
    world.line("--home ann node list").ok();
    for command in ["node list", "cert rotate"] {
        invariant!(world.line(&format!("--home leaked {command}")).code != 0, "{command}");
    }
}

#[test]
fn the_theft_of_an_operators_key_ends_the_operators_that_it_has_admitted() {
    let world = World::new();
    let _manager = world.manager();
    let url = login_url(&world);
    let commands = ["cert revoke ID", "cert revoke ID/certs/cli/client.crt", "block add client/ID"];
    for (number, command) in commands.into_iter().enumerate() {
        let (ann, eve) = (format!("ann-{number}"), format!("eve-{number}"));
        for (by, id) in [(String::new(), &ann), (format!("--home {ann}"), &eve)] {
            let token = world.line(&format!("{by} token create --role client --id {id} --grant admin")).ok();
            world.write_secret("token", &token.stdout);
            world.line(&format!("login {url} --token-file token --home {id}")).ok();
        }
        world.line(&format!("{} --reason key-compromise", command.replace("ID", &ann))).ok();
        invariant!(world.line(&format!("--home {eve} node list")).code != 0, "{command}");
    }
}

#[test]
fn an_address_covers_its_certificates_by_hand() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    let _manager = world.manager();
    let issue = |name: &str| {
        world.line(&format!("cert issue --cluster --role client {name} --email {name}@example.org --force"))
    };
    for (name, command) in [("ann", "cert revoke"), ("bob", "block add")] {
        issue(name).ok();
        world.line(&format!("{command} {}@example.org", name.to_uppercase())).ok();
        becomes_revoked(&world, &format!("{name}.crt"));
    }
    issue("ann").ok();
    let refused = issue("bob");
    invariant!(refused.code == 1 && refused.stderr.contains("blocked"), "{}", refused.stderr);
}

#[test]
fn a_typed_ca_directory_wins_over_the_variable_for_managers() {
    let mut world = World::new();
    let _manager = world.manager();
    world.token("fleet", &[]);
    let _web = worker(&world, "web-1");
    let manager = world.manager_address();
    world.set_variable("CERTUS_MANAGER", &manager);
    world.line("ca init -o pki").ok();
    world.line("cert issue --role server web-1 --dns web.internal --ca pki").ok();
    world.line(&format!("cert revoke web-1 --ca pki --manager {manager}")).failed(2, "CT-5101");
    world.line("cert revoke web.internal --ca pki").ok();
    world.line("cert revoke web-1 --ca pki").failed(1, "CT-2214");
    assert_eq!(world.line("block list --json").ok().json()["blocks"], serde_json::json!([]));
}

#[test]
fn a_directory_knows_that_it_is_adopted_although_its_root_is_offline() {
    let world = World::new();
    world.line("ca init -o pki").ok();
    world.line("cert issue --role client ann --ca pki").ok();
    world.shell("mv pki/ca.key offline.key").ok();
    world
        .line("cluster init --name prod --data-dir m1 --listen 127.0.0.1:7443 --no-start --from-ca pki")
        .ok();
    for command in ["renew", "revoke"] {
        let said = world.line(&format!("cert {command} ann --ca pki")).ok().stderr;
        assert!(said.contains("a cluster has imported this CA"), "{said}");
    }
}
