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
