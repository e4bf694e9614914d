//! Keys in tokens through a restore, a revocation, the end of a rotation, and a manager's removal.

use super::managers::{has_issuers_in, init, issues_to_all, join, status};
use super::{bring_back, private_keys, take_away, tool, uri, with_tokens};
use crate::support::cluster::issuers::intermediate_of;
use crate::support::harness::{World, ask, port, until};

/// Returns true if OpenSSL accepts a certificate with the cluster's current roots and lists.
fn verifies(world: &World, file: &str) -> bool {
    world.write("roots.pem", &world.line("cluster bundle").ok().stdout);
    world.write("lists.pem", &world.line("cluster crl").ok().stdout);
    let options = "-trusted roots.pem -CRLfile lists.pem -crl_check_all";
    world.shell(&format!("openssl verify {options} -untrusted {file} {file}")).code == 0
}

#[test]
fn a_backup_is_restored_without_the_token_of_the_issuers() {
    let Some(world) = with_tokens(&["safe", "lost", "new"]) else { return };
    let manager =
        init(&world, &format!("--root-key {} --issuer-key {}", uri("safe", "root"), uri("lost", "issuer")));
    let _worker = issues_to_all(&world, "before");
    let made = world.line("cluster backup prod.backup --passphrase-file pass --data-dir m1").ok().stdout;
    manager.end();
    world.shell("softhsm2-util --delete-token --token lost").ok();
    world.line("cluster restore prod.backup --passphrase-file pass --verify").failed(1, "CT-1216");
    let verify = format!(
        "cluster restore prod.backup --passphrase-file pass --verify --issuer-key {}",
        uri("new", "issuer")
    );
    let verified = world.line(&verify).ok().stdout;
    assert_eq!(private_keys(&world, "new"), 0);
    for said in [made, verified] {
        let lacks =
            |token| said.lines().filter(|line| line.starts_with("lacks") && line.contains(token)).count();
        assert_eq!((lacks("token=safe;object=root"), lacks("token=lost")), (1, 3), "{said}");
        assert!(said.contains("the HSM of the intermediate CAs, or else the root's key"), "{said}");
    }
    assert!(
        world
            .line("cluster restore prod.backup --passphrase-file pass --data-dir m2")
            .failed(1, "CT-1216")
            .stderr
            .contains("--issuer-key")
    );
    world
        .line(&format!(
            "cluster restore prod.backup --passphrase-file pass --data-dir m2 --issuer-key {}",
            uri("new", "issuer")
        ))
        .ok();
    let manager = world.start("m2", "manager start");
    has_issuers_in(&world, "token=new", 3, &manager);
    until(
        "the worker is back",
        || status(&world)["connected"].to_string().contains("worker/before"),
        || manager.log(),
    );
    issues_to_all(&world, "after");

    // Nobody can list this revocation. Ending its issuer must leave the manager's new ones.
    world.line("approve --restored --yes").ok();
    let said = world.line("cert revoke before.example.org.crt");
    assert_eq!(said.code, 3, "no CRL can list it: {}", said.stderr);
    let remedy = format!("cert revoke --intermediate {}", intermediate_of(&world, "before.example.org.crt"));
    assert!(said.stdout.contains(&remedy), "{}", said.stdout);
    world.line(&remedy).ok();
    issues_to_all(&world, "last");
    assert!(!verifies(&world, "before.example.org.crt"));
}

#[test]
fn a_drill_changes_no_token_and_makes_no_key_in_a_file() {
    let Some(world) = with_tokens(&["safe"]) else { return };
    let manager =
        init(&world, &format!("--root-key {} --issuer-key {}", uri("safe", "root"), uri("safe", "m1")));
    has_issuers_in(&world, "token=safe", 2, &manager);
    world.line("cluster backup prod.backup --passphrase-file pass --data-dir m1").ok();
    let restore = "cluster restore prod.backup --passphrase-file pass";
    world.line(&format!("{restore} --drill --data-dir drill --listen 127.0.0.1:{}", port())).ok();
    let _drill = world.start("drill", "manager start --home drill/home");
    world.line("cluster operators create --home drill/home --data-dir drill").ok();
    for line in ["cluster root rotate", "cert issue --cluster --role server web.example.org -o ."] {
        let said = world.line(&format!("{line} --home drill/home"));
        assert!(said.code != 0 && said.stderr.contains("drill changes no"), "{line}: {}", said.stderr);
    }
    assert!(!world.line("cluster status --home drill/home").stdout.contains("in its files"));
    assert_eq!(private_keys(&world, "safe"), 3);

    take_away(&world, "safe");
    let said = world.line(&format!("{restore} --verify --issuer-key file")).failed(1, "CT-1216");
    assert!(
        said.stderr.contains("--root-key") && said.stderr.contains("create a new one"),
        "{}",
        said.stderr
    );
}

#[test]
fn a_revocation_says_that_the_token_does_not_sign_its_list() {
    let Some(world) = with_tokens(&["one"]) else { return };
    let (first, own) = (init(&world, &format!("--issuer-key {}", uri("one", "m1"))), world.manager_address());
    for name in ["a", "b", "c"] {
        world.line(&format!("cert issue --cluster --role server {name}.example.org -o .")).ok();
    }
    let (_second, other) = join(&world, "m2", "");
    let says_so = |name: &str, manager: &str| {
        let said =
            world.line(&format!("cert revoke {name}.example.org.crt --manager {manager} --json")).json();
        said["lists_behind"].to_string().contains("m1")
    };
    has_issuers_in(&world, "token=one", 3, &first);
    take_away(&world, "one");
    assert!(says_so("a", &own) && says_so("b", &other));
    bring_back(&world);
    until("the revocation is listed", || !verifies(&world, "b.example.org.crt"), || first.log());
    assert!(verifies(&world, "c.example.org.crt"));
}

#[test]
fn a_rotation_does_not_end_at_a_root_whose_key_is_lost() {
    for (lost, refused, way_out) in [("former", "--undo", "--finish"), ("new", "--finish", "--undo")] {
        let Some(world) = with_tokens(&["safe"]) else { return };
        let _manager = init(&world, &format!("--root-key {}", uri("safe", "former")));
        world.line(&format!("cluster root rotate --new-root-key {} --data-dir m1", uri("safe", "new"))).ok();
        for line in ["cluster status", "cluster backup prod.backup --passphrase-file pass --data-dir m1"] {
            assert!(world.line(line).ok().stdout.contains("token=safe;object=former"), "{line}");
        }
        tool(&world, "safe", &format!("--delete-object --type privkey --label {lost}"));
        let said = world.line(&format!("cluster root rotate {refused}")).failed(1, "CT-1215");
        assert!(said.stderr.contains(way_out), "{}", said.stderr);
        world.line(&format!("cluster root rotate {way_out}")).ok();
        assert!(!status(&world)["root_key_uri"].to_string().contains(lost));
    }
}

#[test]
fn a_removal_names_the_token_of_the_root_and_the_keys_that_stay() {
    let Some(world) = with_tokens(&["safe", "one"]) else { return };
    let _first =
        init(&world, &format!("--root-key {} --issuer-key {}", uri("safe", "root"), uri("one", "m1")));
    let _others = [join(&world, "m2", ""), join(&world, "m3", "")];
    for (line, warns) in
        [("manager remove m1", true), ("manager leave --data-dir m1", true), ("manager remove m2", false)]
    {
        let said = world.line(&format!("{line} --dry-run")).ok().stdout;
        assert_eq!(said.contains("bring-online URI"), warns, "{line}: {said}");
    }
    let said = world.line("manager remove m3 --compromised --dry-run").ok().stdout;
    assert!(said.contains("--new-root-key URI") && !said.contains("decrypt its key"), "{said}");
    take_away(&world, "one");
    assert!(world.line("manager leave --data-dir m1").ok().stdout.contains("pkcs11:token=one;object=m1-"));
}

#[test]
fn a_restored_manager_serves_without_its_tokens_and_lists_when_they_are_back() {
    let Some(world) = with_tokens(&["safe", "one"]) else { return };
    let manager =
        init(&world, &format!("--root-key {} --issuer-key {}", uri("safe", "root"), uri("one", "m1")));
    world.line("cert issue --cluster --role server web.example.org -o .").ok();
    world.line("cluster backup prod.backup --passphrase-file pass --data-dir m1").ok();
    manager.end();
    take_away(&world, "one");
    let said =
        world.line("cluster restore prod.backup --passphrase-file pass --data-dir m2 --issuer-key file").ok();
    assert!(said.stderr.contains("intermediate CAs of the backup are retired"), "{}", said.stderr);
    let manager = world.start("m2", "manager start");
    world.line("approve --restored --yes").ok();
    assert!(verifies(&world, "web.example.org.crt"));
    assert_eq!(world.line("cert revoke web.example.org.crt").code, 3, "no CRL can list it yet");
    bring_back(&world);
    until("the revocation is listed", || !verifies(&world, "web.example.org.crt"), || manager.log());

    manager.end();
    take_away(&world, "safe");
    let manager = world.start("m2", "manager start");
    until(
        "the status has an alert",
        || world.line("cluster status").stdout.contains("not there"),
        || manager.log(),
    );
    assert!(ask(&world.path("m2"), "/ready").contains("200"));
}
