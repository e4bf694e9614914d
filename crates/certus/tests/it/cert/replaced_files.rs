//! A file that a command replaces keeps its ACL.

use test_requirements::{has_linux_calls, has_program};

use crate::support::harness::World;

#[test]
fn a_replaced_key_keeps_its_acl() {
    if !has_linux_calls("POSIX ACLs") || !has_program("setfacl") {
        return;
    }
    let world = World::new();
    world.line("ca init -o pki").ok();
    world.line("cert issue --role server web --ca pki -o .").ok();
    world.write_secret("pass", "a passphrase for this test");
    let before = world.shell("setfacl -m u:4141:r web.key web.crt; getfacl -n web.key web.crt").ok().stdout;
    for command in [
        "cert renew web --ca pki",
        "cert issue --role server web --ca pki -o . --force",
        "key change-passphrase web.key --new-passphrase-file pass",
        "key create --output web.key --force",
    ] {
        world.line(command).ok();
        assert_eq!(world.shell("getfacl -n web.key web.crt").ok().stdout, before, "{command}");
    }
}

#[test]
fn a_replacement_keeps_the_limits_that_it_does_not_name() {
    let world = World::new();
    world.line("ca init -o pki").ok();
    let text = |file: &str| world.line(&format!("cert info {file}")).ok().stdout;
    let issue = "cert issue --role client ann --ca pki";
    world.line(&format!("{issue} --lifetime 12h --key-type p384 --crl-url http://ca.test/a.crl")).ok();
    world.line(&format!("{issue} --force")).ok();
    let file = std::fs::read_to_string(world.path("pki/client/ann.crt")).unwrap();
    let leaf = certus_pki::Certificate::many_from_pem(&file).unwrap().remove(0);
    assert!(leaf.not_after.secs_since(leaf.not_before) < 86_400);
    assert_eq!(leaf.public_key.key_type(), certus_pki::KeyType::P384);
    assert!(text("pki/client/ann.crt").contains("http://ca.test/a.crl"));

    world.line("ca request --output-dir team --cn Team").ok();
    let sign = "ca sign-intermediate team/intermediate.csr --ca pki --output team.crt";
    world.line(&format!("{sign} --permit team.example.org")).ok();
    world.line(&format!("{sign} --force")).ok();
    assert!(text("team.crt").contains("team.example.org"));
}

#[test]
fn a_replacement_keeps_names_and_limits_with_each_ca_and_in_each_file() {
    let world = World::new();
    let _manager = world.manager();
    world.line("ca init -o pki").ok();
    world.write_secret("pass", "a passphrase for this test");
    let leaf = |file: &str| {
        let passphrase = certus_pki::Passphrase::new("a passphrase for this test".to_owned());
        let contents = certus_pki::reader::read(&std::fs::read(world.path(file)).unwrap(), Some(&passphrase));
        contents.unwrap().certificates().unwrap().into_iter().find(|one| !one.is_ca).unwrap()
    };
    let terms = "--subject CN=ann,O=dev --email ann@example.org --lifetime 12h --key-type p384";
    for (ca, output, file) in [
        ("--ca pki", "a", "a/ann.crt"),
        ("--ca pki", "b.p12 --p12-passphrase-file pass", "b.p12"),
        ("--cluster", "c", "c/ann.crt"),
        ("--cluster", "d.p12 --p12-passphrase-file pass", "d.p12"),
    ] {
        let issue =
            |rest: &str| world.line(&format!("cert issue --role client {ca} -o {output} {rest}")).ok();
        issue(&format!("ann {terms}"));
        let old = leaf(file);
        issue("ann --force");
        let new = leaf(file);
        assert_ne!(new.serial, old.serial);
        assert!(new.subject.contains("O=dev"), "{file}");
        assert_eq!(new.details().unwrap().names, ["email:ann@example.org"], "{file}");
        assert!(new.not_after.secs_since(new.not_before) < 86_400, "{file}");
        assert_eq!(new.public_key.key_type(), certus_pki::KeyType::P384, "{file}");
        if file.ends_with(".p12") {
            issue("bob --force");
            assert!(leaf(file).details().unwrap().names.is_empty(), "another person gets none of her names");
        }
    }
    // A file from another CA grants no name.
    world.line("cert issue --role client ann --cluster -o a --force").ok();
    assert!(leaf("a/ann.crt").details().unwrap().names.is_empty());
}
