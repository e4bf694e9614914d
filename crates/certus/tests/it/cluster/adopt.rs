//! `certus cluster init --from-ca`: a CA in files goes on in a cluster.

mod lists;

use std::process::{Command, Stdio};

use test_requirements::Bounded;
use test_requirements::has_program;

use crate::support::harness::{Daemon, World, port, service, until};

/// Initialises the cluster `prod` from the CA in `certs`.
fn init(world: &World, data_dir: &str, more: &[&str]) -> serde_json::Value {
    let listen = format!("127.0.0.1:{}", port());
    let words = ["cluster", "init", "--name", "prod", "--data-dir", data_dir, "--listen", &listen];
    let words = [&words[..], &["--no-start", "--force", "--json", "--from-ca"], more].concat();
    world.run(&words).ok().json()["adopted"].clone()
}

/// Calls the worker with a certificate of the CA in `certs`, and verifies it by that CA alone.
fn is_answered(world: &World, at: u16, name: &str) -> bool {
    let (cert, key) = (format!("certs/{name}.crt"), format!("certs/{name}.key"));
    is_answered_with(world, at, ["certs/ca.crt", &cert, &key])
}

/// The same with these files.
fn is_answered_with(world: &World, at: u16, [root, cert, key]: [&str; 3]) -> bool {
    let url = format!("https://localhost:{at}/");
    let words = ["-sS", "--max-time", "60", "--cacert", root, "--cert", cert, "--key", key, &url];
    let mut command = Command::new("curl");
    let output =
        command.args(words).current_dir(world.path("")).stdin(Stdio::null()).bounded_output().unwrap();
    output.stdout == b"hello"
}

fn worker(world: &World, at: u16) -> Daemon {
    let forward = format!("transport: tcp, forward: '127.0.0.1:{}'", service());
    let listener = format!("{{name: web, {forward}, address: '127.0.0.1:{at}', allow: 'dns:*.test'}}");
    world.write("web-1.yaml", &format!("listeners: [{listener}]\n"));
    world.token("token", &["--id", "web-1", "--san", "localhost"]);
    let address = world.manager_address();
    let words = ["worker", "start", "--manager", &address, "--id", "web-1", "--data-dir", "web-1"];
    let node = world.daemon(&[&words[..], &["--token-file", "token", "--config", "web-1.yaml"]].concat());
    node.ready(&world.path("web-1"));
    node
}

#[tokio::test]
async fn the_ca_that_the_library_makes_is_used_by_commands_and_adopted() {
    let world = World::new();
    let node = certus_node::Node::builder().id("dev-node").address("127.0.0.1:0");
    drop(node.cert_dir(world.path("certs")).development().build().await.unwrap());
    world.run(&["ca", "status", "--ca", "certs"]).ok();
    world.run(&["cert", "issue", "--role", "agent", "ann.test", "--ca", "certs"]).ok();
    let adopted = init(&world, "m1", &["certs"]);
    // This CA may sign no other CA.
    assert_eq!((&adopted["certificates"], &adopted["leads_to_cluster"]), (&2.into(), &false.into()));
}

#[test]
fn certificates_and_clients_of_a_ca_in_files_go_on_in_a_cluster() {
    if !has_program("curl") {
        return;
    }
    let world = World::new();
    world.run(&["cert", "ca", "--cn", "Old Mesh", "-o", "certs"]).ok();
    for name in ["ann.test", "bob.test", "eve.test"] {
        world.run(&["cert", "issue", "--role", "agent", name, "--ca", "certs"]).ok();
    }
    world.run(&["cert", "revoke", "eve.test", "--ca", "certs"]).ok();
    let adopted = init(&world, "m1", &["certs"]);
    assert_eq!((&adopted["certificates"], &adopted["leads_to_cluster"]), (&3.into(), &true.into()));
    let manager = world.daemon(&["manager", "start", "--data-dir", "m1"]);
    manager.ready(&world.path("m1"));
    let at = port();
    let node = worker(&world, at);

    assert!(is_answered(&world, at, "ann.test") && is_answered(&world, at, "bob.test"), "{}", node.log());
    assert!(!is_answered(&world, at, "eve.test"), "what was revoked in files is revoked in the cluster");
    world.shell("cp -a certs later").ok();
    let said = world.line("cert revoke ann.test --ca later").ok();
    assert!(said.stderr.contains("Repeat each revocation in the cluster"), "{}", said.stderr);
    // No node is called like this, and the cluster's own commands need an identity.
    let listed = world.run(&["cert", "list", "--adopted"]).ok().stdout;
    assert!(listed.contains("dns:ann.test") && listed.contains("3 certificates"), "{listed}");
    world.run(&["cert", "info", "ann.test"]).failed(1, "CT-2203");
    let said = world.run(&["cert", "revoke", "ann.test", "--wait"]).ok().stdout;
    assert!(said.contains("enforced  by 1 of 1"), "{said}");
    assert!(!is_answered(&world, at, "ann.test") && is_answered(&world, at, "bob.test"), "{}", node.log());

    // The next root of the cluster changes nothing for them.
    world.run(&["cluster", "root", "rotate"]).ok();
    world.run(&["cluster", "root", "rotate", "--finish"]).ok();
    assert!(is_answered(&world, at, "bob.test"), "{}", node.log());
    let status = world.run(&["cluster", "status"]).ok().stdout;
    assert!(status.contains("\nimported ") && status.contains("CN=Old Mesh"), "{status}");

    world.run(&["cluster", "root", "distrust-adopted"]).failed(2, "CT-5101");
    let said = world.run(&["cluster", "root", "distrust-adopted", "--yes"]).ok().stdout;
    assert!(said.contains("enforced  by 1 of 1") && said.contains("still signs"), "{said}");
    assert!(!is_answered(&world, at, "bob.test"), "{}", node.log());
    world.run(&["cluster", "root", "distrust-adopted", "--yes"]).failed(1, "CT-4126");
    let audit = world.run(&["cluster", "audit"]).ok().stdout;
    assert!(audit.contains("ca adopted") && audit.contains("adopted ca distrusted"), "{audit}");
    assert_eq!((node.end(), manager.end()), (0, 0));
}

#[test]
fn a_ca_of_every_preset_is_adopted() {
    for (preset, more) in
        [("fleet", &[][..]), ("mesh", &[]), ("dev", &[]), ("private", &["--passphrase-file", "passphrase"])]
    {
        let world = World::new();
        world.write("passphrase", "correct horse");
        let create = ["ca", "init", "--preset", preset, "--cn", preset, "-o", preset];
        world.run(&[&create[..], more].concat()).ok();
        for (role, name) in [("server", "db.test"), ("agent", "ann.test")] {
            let issue = ["cert", "issue", "--role", role, name, "--ca", preset, "-o", "issued"];
            world.run(&[&issue[..], more].concat()).ok();
        }
        let options =
            [&[preset][..], if more.is_empty() { &[] } else { &["--ca-passphrase-file", "passphrase"] }];
        let adopted = init(&world, "m1", &options.concat());
        assert!(adopted["certificates"].as_u64() >= Some(2), "{preset}: {adopted}");
        assert_eq!(
            (&adopted["subject"], &adopted["leads_to_cluster"]),
            (&format!("CN={preset}").into(), &true.into())
        );
        // The CA's own record names what it signed.
        let ledger = std::fs::read_to_string(world.path(preset).join("ca.ledger")).unwrap();
        assert!(ledger.contains("bridge") && ledger.contains("prod root"), "{ledger}");
        let again = world.run(&["ca", "status", "--ca", preset]).ok();
        assert!(!again.stdout.is_empty());

        let manager = world.daemon(&["manager", "start", "--data-dir", "m1"]);
        manager.ready(&world.path("m1"));
        let at = port();
        let node = worker(&world, at);
        if has_program("curl") {
            let [cert, key] = if preset == "dev" { ["-cert.pem", "-key.pem"] } else { [".crt", ".key"] };
            let own = [cert, key].map(|ending| format!("issued/ann.test{ending}"));
            let files = [&format!("{preset}/ca{cert}")[..], &own[0], &own[1]];
            assert!(is_answered_with(&world, at, files), "{preset}: {}", node.log());
        }
        assert_eq!((node.end(), manager.end()), (0, 0));
    }
}

/// The first manager runs in the process that adopted the CA, perhaps for years.
#[test]
fn a_ca_in_files_can_be_used_while_the_first_manager_runs() {
    let world = World::new();
    world.run(&["ca", "init", "--preset", "mesh", "-o", "mesh"]).ok();
    let listen = format!("127.0.0.1:{}", port());
    let words = ["cluster", "init", "--name", "prod", "--data-dir", "m1", "--listen", &listen];
    let manager = world.daemon(&[&words[..], &["--from-ca", "mesh"]].concat());
    manager.ready(&world.path("m1"));
    world.run(&["cert", "issue", "--role", "agent", "ann.test", "--ca", "mesh", "-o", "issued"]).ok();
    assert_eq!(manager.end(), 0);
}

/// Its certificates are accepted all the same.
#[test]
fn an_encrypted_issuer_key_stays_out_only_on_request() {
    let world = World::new();
    world.write_secret("pass", "correct horse\n");
    world.write_secret("wrong", "battery staple\n");
    world.line("ca init -o pki --cn Example --passphrase-file pass").ok();
    world.line("cert issue --role client ann --ca pki --passphrase-file pass").ok();
    std::fs::rename(world.path("pki/ca.key"), world.path("safe.key")).unwrap();
    for (option, code) in [("--json", "CT-1208"), ("--ca-passphrase-file wrong", "CT-1207")] {
        let said = world.line(&format!("cluster init --data-dir m --no-start --from-ca pki {option}"));
        assert!(said.code == 1 && said.stderr.contains(code), "{}", said.stderr);
        assert!(said.stderr.contains("--without-ca-keys") && !world.path("m").exists(), "{}", said.stderr);
    }
    assert_eq!(init(&world, "m1", &["pki", "--without-ca-keys"])["lists"][1]["list"], "none");
    assert_eq!(init(&world, "m2", &["pki", "--ca-passphrase-file", "pass"])["lists"][1]["list"], "signed");
}

#[test]
fn a_ca_whose_key_is_kept_elsewhere_is_adopted() {
    let world = World::new();
    world.run(&["ca", "init", "--preset", "mesh", "-o", "mesh"]).ok();
    std::fs::rename(world.path("mesh/ca.key"), world.path("safe.key")).unwrap();
    let said = world.line("cluster init --data-dir m --no-start --from-ca mesh").failed(2, "CT-5101").stderr;
    assert!(said.contains("--ca-key") && said.contains("--without-ca-keys"), "{said}");
    let without = init(&world, "m-without", &["mesh", "--without-ca-keys"]);
    assert_eq!(without["leads_to_cluster"], false);
    let with = init(&world, "m-with", &["mesh", "--ca-key", "safe.key"]);
    assert_eq!(with["leads_to_cluster"], true);
    until(
        "no directory is left unfinished",
        || !world.path("m-with/manager.unfinished").exists(),
        String::new,
    );
}

#[test]
fn a_name_of_both_a_worker_and_an_adopted_certificate_is_refused() {
    let world = World::new();
    world.run(&["ca", "init", "--cn", "Old", "--output-dir", "certs"]).ok();
    world.run(&["cert", "issue", "--role", "agent", "web-1", "--ca", "certs"]).ok();
    init(&world, "m1", &["certs"]);
    let manager = world.daemon(&["manager", "start", "--data-dir", "m1"]);
    manager.ready(&world.path("m1"));
    let _worker = worker(&world, port());
    let said = world.run(&["cert", "revoke", "web-1"]).failed(1, "CT-2203").stderr;
    assert!(said.contains("worker/web-1") && said.contains("imported CA"), "{said}");
    world.run(&["node", "remove", "web-1", "--yes"]).ok();
    world.run(&["cert", "revoke", "web-1"]).ok();
    let listed = world.run(&["cert", "list", "--adopted", "--json"]).ok().json();
    let adopted = listed["certificates"].as_array().unwrap().iter().find(|cert| cert["name"] == "web-1");
    assert_eq!(adopted.unwrap()["state"], "revoked");
}

#[test]
fn an_imported_ca_keeps_revocations_that_only_a_list_names() {
    if !has_program("curl") {
        return;
    }
    let world = World::new();
    world.run(&["cert", "ca", "-o", "certs"]).ok();
    for name in ["ann.test", "bob.test", "eve.test"] {
        world.run(&["cert", "issue", "--role", "agent", name, "--ca", "certs"]).ok();
    }
    std::fs::create_dir(world.path("old")).unwrap();
    let copy = |from: &str, to: &str| {
        std::fs::copy(world.path(&format!("certs/{from}")), world.path(&format!("old/{to}"))).unwrap()
    };
    copy("ann.test.crt", "first.crt");
    world.run(&["cert", "renew", "ann.test", "--ca", "certs"]).ok();
    world.run(&["cert", "revoke", "bob.test", "--ca", "certs"]).ok();
    world.run(&["ca", "crl", "--ca", "certs"]).ok();
    for file in ["ca.crt", "ca.key", "ca.crl", "ann.test.crt", "eve.test.crt"] {
        copy(file, file);
    }
    world.run(&["ca", "import", "old", "--output-dir", "pki"]).ok();
    init(&world, "m1", &["pki"]);
    let manager = world.daemon(&["manager", "start", "--data-dir", "m1"]);
    manager.ready(&world.path("m1"));
    let at = port();
    let node = worker(&world, at);
    assert!(is_answered(&world, at, "ann.test") && !is_answered(&world, at, "bob.test"), "{}", node.log());
    let revoked = world.run(&["cert", "revoke", "ann.test", "--wait", "--json"]).ok().json();
    assert_eq!(revoked["serials"].as_array().unwrap().len(), 2);
    assert!(!is_answered(&world, at, "ann.test") && is_answered(&world, at, "eve.test"), "{}", node.log());
    world.run(&["cert", "revoke", "certs/eve.test.crt", "--wait"]).ok();
    assert!(!is_answered(&world, at, "eve.test"), "{}", node.log());
    let said = world.run(&["cert", "issue", "--role", "agent", "late.test", "--ca", "pki"]).ok().stderr;
    assert!(said.contains("a cluster has imported this CA"), "{said}");
    world.run(&["cert", "revoke", "pki/agent/late.test.crt"]).failed(1, "CT-2203");
    assert_eq!((node.end(), manager.end()), (0, 0));
}
