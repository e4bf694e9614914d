//! `certus ca crl` writes all lists that a verifier needs, and `certus cert revoke` takes whatever the CA has signed.

use std::fs;

use test_requirements::has_program;

use crate::support::harness::World;
use crate::support::openssl::openssl;

const CRL: [&str; 6] = ["ca", "crl", "--ca", "pki", "--out", "all.crl"];
const DAY: i64 = 86_400;

/// Makes a root, an intermediate, and the clients ann and bob.
fn with_clients() -> World {
    let world = World::new();
    world.run(&["ca", "init", "-o", "pki"]).ok();
    for name in ["ann", "bob"] {
        world.run(&["cert", "issue", "--role", "client", name, "--ca", "pki"]).ok();
    }
    world
}

fn take_offline(world: &World, key: &str) {
    fs::rename(world.path(&format!("pki/{key}")), world.path(key)).unwrap();
}

/// Returns whether OpenSSL accepts a client if it checks the lists of the whole chain, as nginx does.
fn is_accepted(world: &World, roots: &str, name: &str) -> bool {
    let file = format!("pki/client/{name}.crt");
    let (accepted, said) = openssl(
        world,
        &format!("verify -crl_check_all -CAfile {roots} -untrusted {file} -CRLfile all.crl {file}"),
    );
    assert!(accepted || said.contains("certificate revoked"), "{said}");
    accepted
}

#[test]
fn the_lists_are_whole_while_the_key_of_the_root_is_offline() {
    if !has_program("openssl") {
        return;
    }
    for is_listed_before in [false, true] {
        let mut world = with_clients();
        if is_listed_before {
            world.run(&["ca", "crl", "--ca", "pki"]).ok();
        }
        take_offline(&world, "ca.key");
        let steps = world.run(&["cert", "revoke", "bob", "--ca", "pki"]).ok().stdout;
        assert!(steps.contains("copy pki/all.crl") && steps.contains("crl: all.crl"), "{steps}");
        let said = world.run(&CRL).ok().stdout;
        assert!(
            said.contains("kept  pki/ca.crl") && said.lines().last().unwrap().ends_with("all.crl"),
            "{said}"
        );
        assert!(is_accepted(&world, "pki/ca.crt", "ann") && !is_accepted(&world, "pki/ca.crt", "bob"));
        if world.shift_clock(1000 * DAY) {
            world.run(&CRL).ok();
        }
    }
}

#[test]
fn a_file_without_the_list_of_the_root_is_not_written() {
    let world = with_clients();
    take_offline(&world, "ca.key");
    fs::remove_file(world.path("pki/ca.crl")).unwrap();
    assert!(world.run(&CRL).failed(1, "CT-4110").stderr.contains("--ca-key"));
    assert!(!world.path("all.crl").exists());
    let said = world.run(&[&CRL[..], &["--ca-key", "ca.key"]].concat()).ok().stdout;
    assert!(!said.contains("--ca-key"), "the line for cron needs no key: {said}");
    world.run(&CRL).ok();
}

#[test]
fn a_revoked_intermediate_needs_a_new_list_of_the_root() {
    if !has_program("openssl") {
        return;
    }
    let world = with_clients();
    take_offline(&world, "ca.key");
    world.run(&["cert", "revoke", "pki/ca.crt", "--ca", "pki"]).failed(1, "CT-2211");
    world.run(&["cert", "revoke", "pki/intermediate.crt", "--ca", "pki"]).ok();
    world.run(&["cert", "issue", "--role", "client", "eve", "--ca", "pki"]).failed(1, "CT-1105");
    let said = world.run(&CRL);
    assert!(said.code == 3 && said.stderr.contains("not on its CRL"), "{}", said.stderr);
    world.run(&["ca", "add-issuer", "--ca", "pki", "--ca-key", "ca.key"]).ok();
    world.run(&["cert", "renew", "ann", "--ca", "pki"]).ok();
    world.run(&CRL).ok();
    assert!(is_accepted(&world, "pki/ca.crt", "ann") && !is_accepted(&world, "pki/ca.crt", "bob"));
}

#[test]
fn both_roots_have_a_list_during_a_rotation() {
    if !has_program("openssl") {
        return;
    }
    let world = with_clients();
    take_offline(&world, "ca.key");
    world.run(&["ca", "rotate", "--ca", "pki", "--ca-key", "ca.key"]).ok();
    world.run(&["ca", "rotate", "--ca", "pki", "--activate"]).ok();
    take_offline(&world, "ca.key");
    world.run(&["cert", "renew", "ann", "--ca", "pki"]).ok();
    world.run(&CRL).ok();
    assert!(
        is_accepted(&world, "pki/ca-bundle.crt", "ann") && is_accepted(&world, "pki/ca-bundle.crt", "bob")
    );
}

#[test]
fn a_lost_ledger_loses_no_revocation() {
    let world = with_clients();
    world.run(&["cert", "revoke", "bob", "--ca", "pki"]).ok();
    world.run(&CRL).ok();
    fs::remove_file(world.path("pki/ca.ledger")).unwrap();
    world.run(&CRL).failed(1, "CT-4108");
    let report = world.run(&["ca", "import", "pki", "-o", "new", "--json"]).ok().json();
    assert_eq!([&report["certificates"], &report["revoked"]], [2, 1]);
}

#[test]
fn a_certificate_is_revoked_by_its_signature() {
    if !has_program("openssl") {
        return;
    }
    let world = with_clients();
    world.run(&["cert", "ca", "-o", "other"]).ok();
    world.run(&["cert", "agent", "eve", "--ca", "other"]).ok();
    world.run(&["cert", "revoke", "other/eve.crt", "--ca", "pki"]).failed(1, "CT-2203");
    fs::remove_file(world.path("pki/ca.ledger")).unwrap();
    let revoke = ["cert", "revoke", "pki/client/bob.crt", "--ca", "pki"];
    world.run(&revoke).ok();
    assert!(world.run(&revoke).stderr.contains("already revoked"));
    world.run(&CRL).ok();
    assert!(is_accepted(&world, "pki/ca.crt", "ann") && !is_accepted(&world, "pki/ca.crt", "bob"));
}

#[test]
fn the_printed_steps_keep_one_file_whole_through_a_rotation() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    let steps = world.run(&["tls", "init", "-o", "pki", "--hosts", "web"]).ok().stdout;
    assert!(steps.contains("certus ca crl --ca pki ") && steps.contains("copy pki/all.crl"), "{steps}");
    let nightly = || {
        world.run(&["ca", "crl", "--ca", "pki"]).ok();
        fs::copy(world.path("pki/all.crl"), world.path("all.crl")).unwrap();
    };
    nightly();
    world.run(&["ca", "rotate", "--ca", "pki"]).ok();
    let steps = world.run(&["ca", "rotate", "--ca", "pki", "--activate"]).ok().stdout;
    assert!(steps.contains("1  copy pki/all.crl"), "{steps}");
    fs::copy(world.path("pki/all.crl"), world.path("all.crl")).unwrap();
    world.run(&["cert", "issue", "--role", "client", "ann", "--ca", "pki"]).ok();
    assert!(
        is_accepted(&world, "pki/ca-bundle.crt", "ann") && is_accepted(&world, "pki/ca-bundle.crt", "client")
    );

    world.run(&["cert", "revoke", "web", "--ca", "pki"]).ok();
    let kept = world.run(&["tls", "init", "-o", "pki", "--hosts", "web", "--add-hosts"]).ok().stderr;
    assert!(kept.contains("web is revoked"), "{kept}");
}

#[test]
fn no_other_file_is_replaced_by_the_lists() {
    let world = with_clients();
    world.write("notes.txt", "notes");
    fs::copy(world.path("pki/client/ann.crt"), world.path("chain.pem")).unwrap();
    for file in ["notes.txt", "chain.pem", "pki/ca.ledger"] {
        world.run(&["ca", "crl", "--ca", "pki", "--out", file]).failed(1, "CT-4101");
    }
    world.run(&["key", "new", "--out", "pki/ca.key", "--force"]).failed(1, "CT-4101");
    world.write("all.crl", "-----BEGIN X509 CRL-----\ncut off");
    world.run(&CRL).ok();
}

#[test]
fn a_root_and_its_issuer_may_have_different_passphrases() {
    let world = with_clients();
    for name in ["ca", "intermediate"] {
        world.write(name, name);
        world
            .run(&["key", "change-passphrase", &format!("pki/{name}.key"), "--new-passphrase-file", name])
            .ok();
    }
    fs::remove_file(world.path("pki/ca.crl")).unwrap();
    let with = |name: &str| world.run(&[&CRL[..], &["--passphrase-file", name]].concat());
    with("intermediate").failed(1, "CT-4110");
    with("ca").ok();
    with("intermediate").ok();
    world.write("wrong", "wrong");
    with("wrong").failed(1, "CT-1207");
}
