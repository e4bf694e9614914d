//! Who gets in, with which programs, and what a refused person learns.

use test_requirements::{has_program, has_python_module};

use super::host::{Host, world};
use crate::support::harness::until;

#[test]
fn the_programs_on_top_of_ssh_work_and_operators_see_the_session() {
    let Some(world) = world().filter(|_| has_program("rsync") && has_program("git")) else { return };
    let _manager = world.manager();
    let host = Host::set_up(&world, "{root: 'group:sre', daemon: [spiffe://prod/client/bob]}");
    host.person("ann", "--group sre");
    // The first connections make her SSH key at the same time.
    world.shell("for n in 1 2 3 4; do ssh -F ann.conf root@localhost true & all+=($!); done; for one in ${all[@]}; do wait $one; done").ok();
    let said = world.shell(
        r#"echo text >a; export GIT_SSH_COMMAND="ssh -F $PWD/ann.conf"
        scp -F ann.conf a root@localhost:$PWD/b
        echo "put b $PWD/c" | sftp -qF ann.conf -b - root@localhost >/dev/null
        rsync -e "$GIT_SSH_COMMAND" c root@localhost:$PWD/d
        git init -q --bare repository; git ls-remote root@localhost:$PWD/repository
        ssh -F ann.conf -J root@localhost root@localhost cat $PWD/d"#,
    );
    assert_eq!(said.ok().stdout, "text\n");
    assert!(!world.path("known_hosts").exists());
    assert!(host.sshd.log().contains("ID spiffe://prod/client/ann"), "{}", host.sshd.log());
    until("no guard is left", || host.guards() == 0, || host.logs());

    let _session = host.open("ann", "root");
    until("the connection has one guard", || host.guards() == 1, || host.logs());
    for (command, expected) in [
        ("node connections --data-dir db-1", "ssh:root"),
        ("cluster connections", "ann"),
        ("access log --to worker/db-1", "db-1 (ssh:root)"),
        ("access list", "listener ssh:daemon of db-1"),
        ("explain ann db-1", "can log in to db-1 with SSH as root\n"),
        (
            "--home ann ssh explain root@localhost --ssh-config ann.conf",
            "you may log in to localhost as root, by group:sre",
        ),
    ] {
        let output = || world.line(command);
        until(command, || output().stdout.contains(expected), || output().stdout + &output().stderr);
    }
    let explain = |words: &str| world.line(&format!("--home ann ssh explain {words}"));
    let said = explain("daemon@localhost --ssh-config ann.conf").failed(1, "CT-1108");
    assert!(
        said.stderr.contains("add spiffe://prod/client/ann to `ssh.users.daemon` of the worker db-1"),
        "{}",
        said.stderr
    );
    assert!(
        explain("root@localhost --ssh-config none")
            .failed(1, "CT-3342")
            .stderr
            .contains("ssh config localhost")
    );
    assert!(explain("root@other --ssh-config none").stderr.contains("no worker has the name other"));
    host.person("bob", "--group dev");
    let said = world.line("--home bob ssh explain root@localhost --ssh-config bob.conf").failed(1, "CT-1108");
    assert!(said.stderr.contains("group:sre"), "{}", said.stderr);
}

/// Writes `forged-cert.pub` with another implementation. Arguments: the X.509 certificate, the signing key, the key id.
const FORGE: &str = r#"
import base64, sys
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization as s
from cryptography.hazmat.primitives.asymmetric import ec, utils
def strings(*items): return b"".join(len(item).to_bytes(4, "big") + item for item in items)
def blob(line): return base64.b64decode(line.split()[1])
chain = x509.load_pem_x509_certificates(open(sys.argv[1], "rb").read())
chain = strings(*(one.public_bytes(s.Encoding.DER) for one in chain))
key, kind = s.load_pem_private_key(open(sys.argv[2], "rb").read(), None), b"ssh-ed25519-cert-v01@openssh.com"
made = strings(kind, bytes(32), blob(open("forged.pub").read())[-32:]) + bytes(11) + b"\1"
made += strings(sys.argv[3].encode(), strings(b"certus")) + bytes(8) + b"\xff" * 8
made += strings(b"", strings(b"permit-port-forwarding", b"", b"x509-chain@certus.invalid", chain), b"")
made += strings(blob(key.public_key().public_bytes(s.Encoding.OpenSSH, s.PublicFormat.OpenSSH)))
numbers = utils.decode_dss_signature(key.sign(made, ec.ECDSA(hashes.SHA256())))
numbers = strings(*(one.to_bytes(one.bit_length() // 8 + 1, "big") for one in numbers))
made += strings(strings(b"ecdsa-sha2-nistp256", numbers))
open("forged-cert.pub", "wb").write(kind + b" " + base64.b64encode(made))
"#;

#[test]
fn only_a_person_of_this_cluster_with_her_own_key_gets_into_a_listed_account() {
    let Some(world) = world().filter(|_| has_python_module("cryptography")) else { return };
    let _manager = world.manager();
    let host = Host::set_up(&world, "{root: any, daemon: 'group:sre'}");
    ["ann", "bob"].into_iter().for_each(|name| host.person(name, "--group dev"));
    host.admits("ann", "root");
    host.refuses("ann", "daemon");
    host.refuses("ann", "bin");
    until(
        "the refusal is recorded",
        || world.line("node audit --data-dir db-1").stdout.contains("ssh:bin"),
        || host.logs(),
    );

    host.add_to_known_hosts();
    world.write("forge.py", FORGE);
    world.write("forged.conf", &(host.client_options() + "IdentityFile forged\n"));
    world.shell("ssh-keygen -qN '' -t ed25519 -f forged").ok();
    world.line("cert issue --cluster --role client program").ok();
    let other =
        "--home other cluster init --name prod --data-dir other-manager --listen 127.0.0.1:1 --no-start";
    world.line(other).ok();
    let stranger = world
        .shell("openssl x509 -in other/certs/cli/client.crt -noout -ext subjectAltName | grep -o 'spiffe:.*'")
        .ok()
        .stdout;
    let [ann, bob] = ["ann/certs/cli/client", "bob/certs/cli/client"];
    for (certificate, key, id, is_admitted) in [
        (ann, ann, "spiffe://prod/client/ann", true),
        (ann, bob, "spiffe://prod/client/ann", false),
        (bob, bob, "spiffe://prod/client/ann", false),
        ("program", "program", "program", false),
        ("db-1/certs/worker-db-1/node", "db-1/certs/worker-db-1/node", "spiffe://prod/worker/db-1", false),
        ("other/certs/cli/client", "other/certs/cli/client", stranger.trim(), false),
    ] {
        world.shell(&format!("python3 forge.py {certificate}.crt {key}.key {id}")).ok();
        if is_admitted { host.admits("forged", "root") } else { host.refuses("forged", "root") }
    }

    // Only root's list opens an account, whatever the worker says. The worker would repair a changed one.
    world.shell("echo daemon >only-daemon; sed -i \"s|/[^ ]*/accounts|$PWD/only-daemon|\" etc/sshd_config.d/certus.conf").ok();
    certus_ssh::Sshd::reload(&certus_ssh::Sshd(world.path("etc/sshd_config")).settings().unwrap()).unwrap();
    host.refuses("ann", "root");
}

#[test]
fn i10_a_host_that_is_revoked_or_unknown_is_refused_despite_known_hosts() {
    let Some(world) = world() else { return };
    let _manager = world.manager();
    let host = Host::set_up(&world, "{root: any}");
    host.person("ann", "");
    host.add_to_known_hosts();
    let session = host.open("ann", "root");
    let is_refused = |options: &str, code: &str| {
        let said = world.shell(&format!("ssh -F ann.conf {options} true"));
        assert!(
            said.code == 255 && said.stderr.contains(code) && said.stderr.contains("is refused"),
            "{}",
            said.stderr
        );
    };
    is_refused("root@127.0.0.1", "its certificate is for other names");
    is_refused("-o HostKeyAlgorithms=ssh-ed25519 root@localhost", "CT-1124");
    world.line("cert revoke db-1").ok();
    session.ends();
    is_refused("root@localhost", "CT-1105");
    // Without the verification, the host still admits nobody.
    let said = world.shell("ssh -F ann.conf -o KnownHostsCommand=none root@localhost true");
    assert!(said.stderr.contains("Permission denied"), "{}", said.stderr);
}

#[test]
#[ignore = "needs Ansible: .ci/nightly ssh"]
fn ansible_runs_a_module_on_many_hosts_at_once() {
    let Some(world) = world().filter(|_| has_program("ansible")) else { return };
    let _manager = world.manager();
    let host = Host::set_up(&world, "{root: any}");
    host.person("ann", "");
    world.write("hosts", "h[1:5] ansible_host=localhost ansible_user=root ansible_connection=ssh\n");
    let ansible = "LC_ALL=C.UTF-8 ANSIBLE_SSH_ARGS=\"-F $PWD/ann.conf\" ANSIBLE_REMOTE_TMP=$PWD/tmp ansible all -i hosts -m ping -e ansible_python_interpreter=$(python3 -c 'import sys; print(sys.executable)')";
    assert_eq!(world.shell(ansible).ok().stdout.matches("pong").count(), 5);
}
