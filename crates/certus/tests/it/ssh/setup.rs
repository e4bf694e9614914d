//! `certus ssh setup` and `certus doctor` on a host that people already use.

use std::fs;

use super::host::{Host, world};
use crate::support::harness::until;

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

    world.write("etc/sshd_config.d/late.conf", "AuthorizedKeysCommand /bin/true");
    assert!(doctor().to_string().contains("late.conf has another AuthorizedKeysCommand"), "{}", doctor());
    fs::remove_file(world.path("etc/sshd_config.d/late.conf")).unwrap();

    let mut host = host;
    host.worker = None;
    host.admits("old", "root");
    assert_eq!(doctor()["state"], "failure");
    host.setup("--undo").ok();
    assert!(!drop_in.exists());
    host.admits("old", "root");
    session.is_open();
}

#[test]
fn the_clients_of_another_ssh_ca_go_on_working() {
    let Some(world) = world() else { return };
    let _manager = world.manager();
    let host = Host::new(&world, "{root: any}");
    host.person("ann", "");
    world
        .shell(
            r#"set -e; mkdir etc/sshd_config.d
            for key in ca old etc/ssh_host_ecdsa_key; do ssh-keygen -qN '' -t ecdsa -f $key; done
            ssh-keygen -qN '' -t rsa -f etc/ssh_host_rsa_key
            ssh-keygen -qs ca -I old -n root old.pub
            ssh-keygen -qs ca -I host -hn localhost etc/ssh_host_ecdsa_key.pub
            echo "@cert-authority * $(cat ca.pub)" > known_hosts
            printf "%s $PWD/%s\n" TrustedUserCAKeys ca.pub HostKey etc/ssh_host_ecdsa_key HostKey etc/ssh_host_rsa_key \
                HostCertificate etc/ssh_host_ecdsa_key-cert.pub > etc/sshd_config.d/other.conf"#,
        )
        .ok();
    world.write("old.conf", &(host.client_options() + "IdentityFile old\n"));
    let said = host.setup("").failed(1, "CT-3342");
    let quoted = Vec::from_iter(said.stderr.split('`'));
    let (setting, line) = (quoted[1].strip_prefix("ssh.").unwrap(), quoted[3]);
    world.shell(&format!("echo '{line}' >> ann.conf")).ok();

    host.configure(&format!("{{root: any}}, {setting}"));
    world.line("node reload --data-dir db-1").ok();
    until("the RSA key is certified", || host.certificate().starts_with("ssh-rsa"), || host.logs());
    host.setup("").ok();
    host.admits("old", "root");
    host.admits("ann", "root");

    world.write("etc/sshd_config.d/hard.conf", "HostKeyAlgorithms ecdsa-sha2-nistp256-cert-v01@openssh.com");
    assert!(host.setup("--dry-run").ok().stderr.contains("add rsa-sha2-512-cert-v01@openssh.com"));
    world.shell("sed -i /HostCertificate/d etc/sshd_config.d/other.conf").ok();
    assert!(host.setup("--dry-run").failed(1, "CT-3342").stderr.contains("know the Ed25519 host key"));
}
