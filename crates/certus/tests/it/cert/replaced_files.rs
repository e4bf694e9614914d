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
