//! A secret that is redirected to a file is private, whatever the umask.

use std::os::unix::fs::MetadataExt;

use crate::support::harness::World;

#[test]
fn only_the_owner_can_read_a_redirected_secret() {
    let world = World::new();
    let manager = world.manager();
    world.line("ca init -o pki").ok();
    world.line("cert issue --role server web --ca pki -o .").ok();
    world.write_secret("pass", "a passphrase for this test");
    let certus = env!("CARGO_BIN_EXE_certus");
    for (number, (command, mode)) in [
        ("token create", 0o600),
        ("token create --json", 0o600),
        ("token create --service --san web.internal", 0o600),
        ("cluster init --name other --data-dir other --home other-home --no-start --autolock", 0o600),
        ("key create --output -", 0o600),
        ("key change-passphrase - --new-passphrase-file pass < web.key", 0o600),
        ("cert export web.crt --key web.key --format pem --output -", 0o600),
        ("cert export web.crt --key web.key --format pkcs12 --passphrase-file pass --output -", 0o600),
        ("jwt create --key web.key --issuer me --subject web --audience db", 0o600),
        // Other programs must still read these.
        ("cert export web.crt --format pem --output -", 0o644),
        ("cluster bundle", 0o644),
        ("token list", 0o644),
    ]
    .into_iter()
    .enumerate()
    {
        world.shell(&format!("umask 022; '{certus}' {command} > out-{number}")).ok();
        let meta = world.path(&format!("out-{number}")).metadata().unwrap();
        assert!(meta.len() > 0 && meta.mode() & 0o777 == mode, "{command}: {:o}", meta.mode());
    }
    assert_eq!(manager.end(), 0);
}
