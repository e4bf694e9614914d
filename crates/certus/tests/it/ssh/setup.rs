//! `certus ssh setup` and `certus doctor` on a host that people already use.

use std::fs;

use super::host::{Host, world};

#[test]
fn setup_locks_nobody_out_and_can_be_undone() {
    let Some(world) = world() else { return };
    let _manager = world.manager();
    let host = Host::new(&world, "{root: any, nobody-has-this: any}");
    host.person("ann", "");
    host.add_to_known_hosts();
    world
        .shell("ssh-keygen -qN '' -t ed25519 -f old; cp old.pub etc/authorized_keys; mkdir etc/sshd_config.d")
        .ok();
    world.write("old.conf", &(host.client_options() + "IdentityFile old\n"));
    let session = host.open("old", "root");
    let drop_in = world.path("etc/sshd_config.d/certus.conf");
    let doctor = || {
        let report = world.line("doctor --data-dir db-1 --config db-1.yaml --json").json();
        report["checks"].as_array().unwrap().iter().find(|check| check["name"] == "ssh").unwrap().clone()
    };
    assert_eq!(doctor()["findings"][0]["hint"], "certus ssh setup");

    let said = host.setup("--dry-run").ok();
    assert!(
        said.stdout.contains("AuthorizedKeysCommand") && said.stderr.contains("no account nobody-has-this"),
        "{}",
        said.stderr
    );
    for (line, expected) in [
        (
            "AuthorizedKeysCommand /bin/true\nAuthorizedKeysCommandUser nobody",
            "another AuthorizedKeysCommand",
        ),
        ("AuthorizedKeysCommand none", "would not follow"),
        ("NoSuchOption yes", "sshd refuses its configuration"),
    ] {
        world.write("etc/sshd_config.d/10-other.conf", line);
        let said = host.setup("").failed(1, "CT-3342");
        assert!(said.stderr.contains(expected) && !drop_in.exists(), "{}", said.stderr);
    }
    fs::remove_file(world.path("etc/sshd_config.d/10-other.conf")).unwrap();
    world.copy_binary(&world.path("certus"));
    let said = world.shell("chmod o+w certus; ./certus ssh setup --config db-1.yaml --data-dir db-1");
    assert!(said.failed(1, "CT-3342").stderr.contains("sshd refuses to run"));
    assert!(!host.sshd.log().contains("SIGHUP"), "{}", host.sshd.log());

    for is_changed in [true, false] {
        let report = host.setup("--json").ok().json();
        assert_eq!((&report["changed"], &report["reloaded"]), (&is_changed.into(), &true.into()));
    }
    host.admits("ann", "root");
    host.admits("old", "root");
    assert_eq!(doctor()["findings"].as_array().unwrap().len(), 1, "{}", doctor());

    let mut host = host;
    host.worker = None;
    host.admits("old", "root");
    assert_eq!(doctor()["state"], "failure");
    host.setup("--undo").ok();
    assert!(!drop_in.exists());
    host.admits("old", "root");
    session.is_open();
}
