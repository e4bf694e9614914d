//! What ends an open session, and what does not.

use rustix::process::Signal;

use super::host::{Host, world};
use crate::cluster::restore::{backup, join, lose};
use crate::support::harness::{rotate, until};

#[test]
fn i10_each_withdrawal_ends_the_sessions_of_that_person_only() {
    let Some(world) = world() else { return };
    let _manager = world.manager();
    let host = Host::set_up(&world, "{root: ['group:sre', 'group:ops'], daemon: 'group:sre'}");
    host.person("stays", "--group ops");
    let other = host.open("stays", "root");
    for (name, withdrawal) in [
        ("ann", "cert revoke client/ann"),
        ("bob", "block add client/bob"),
        ("cat", "node reload --data-dir db-1"),
    ] {
        host.person(name, "--group sre");
        let sessions = ["root", "daemon"].map(|account| host.open(name, account));
        if name == "cat" {
            host.configure("{root: 'group:ops'}");
            let shadow = world.line("node shadow --config db-1.yaml --data-dir db-1").stdout;
            assert!(shadow.contains("ssh:daemon") && !shadow.contains("client/stays"), "{shadow}");
            assert!(world.line("config check db-1.yaml").stdout.contains("ssh       root   for group:ops"));
        }
        world.line(withdrawal).ok();
        sessions.into_iter().for_each(|session| session.ends());
        host.refuses(name, "root");
        other.is_open();
    }
    assert!(host.ssh("bob", "root").stderr.contains("it was revoked"), "he is told why");
}

#[test]
fn i10_rules_and_grants_open_one_account_until_they_end() {
    let Some(world) = world() else { return };
    let manager = world.manager();
    let host = Host::set_up(&world, "cluster");
    host.person("ann", "--group sre");
    let apply = |rules: &str| {
        world.write("cluster.yaml", &format!("access: [{rules}]"));
        world.line("apply cluster.yaml --yes").ok().stdout
    };
    apply("{to: db, from: 'group:sre'}, {to: web, as: root, from: 'group:sre'}");
    host.refuses("ann", "root");
    let explain = || world.line("--home ann ssh explain root@localhost --ssh-config ann.conf");
    until(
        "she learns of grants",
        || explain().stderr.contains("--to db --as root --for"),
        || explain().stderr,
    );

    assert!(apply("{to: db, as: root, from: 'group:sre'}").contains("service:db as root"));
    assert!(world.line("apply --export").ok().stdout.contains("as: root"));
    let session = host.open("ann", "root");
    host.refuses("ann", "daemon");
    explain().ok();
    let list = || world.line("access list --to db").ok().stdout;
    until(
        "the rule is listed",
        || list().contains("service:db as root") && list().contains("enforced"),
        list,
    );
    apply("");
    session.ends();
    host.refuses("ann", "root");

    let said = world.line("access grant ann --to db --as daemon --for 1h --reason INC-1").ok().stdout;
    assert!(!said.contains("note"), "{said}");
    let session = host.open("ann", "daemon");
    host.refuses("ann", "root");
    world.line("access revoke ann --to db").ok();
    session.ends();

    world.line("access grant ann --to db --as root --for 15s --reason INC-2").ok();
    let session = host.open("ann", "root");
    manager.end_by(Signal::KILL);
    session.ends();
    host.refuses("ann", "root");
}

#[test]
fn renewals_a_new_root_and_restarts_end_no_session() {
    let Some(world) = world() else { return };
    let manager = world.manager();
    let mut host = Host::set_up(&world, "{daemon: 'group:sre'}");
    ["ann", "bob"].into_iter().for_each(|name| host.person(name, "--group sre"));
    let [ann, bob] = ["ann", "bob"].map(|name| host.open(name, "daemon"));

    let former = host.certificate();
    rotate(&world, host.worker(), "db-1");
    host.wait_for_new_certificate(&former);
    assert!(!host.logs().contains("corrected the mode"), "{}", host.logs());
    host.admits("ann", "daemon");
    world.line("cluster root rotate").ok();
    host.admits("ann", "daemon");
    world.line("cluster root rotate --finish --force --yes").ok();
    let is_admitted = || host.ssh("ann", "daemon").stdout.starts_with("SSH-2.0");
    until("sshd is back from its reload", is_admitted, || host.ssh("ann", "daemon").stderr + &host.logs());
    ann.is_open();

    // The guards outlive a signal for the worker, and register with the next one.
    world.shell(&format!("pkill -f '^{} ssh guard'", host.program().display())).ok();
    assert_eq!(host.worker.take().unwrap().end(), 0);
    host.refuses("ann", "daemon");
    world.line("block add client/bob").ok();
    bob.is_open();
    host.start_worker();
    bob.ends();
    let listed = || world.line("node connections --data-dir db-1").stdout;
    until("her session is registered again", || listed().contains("ssh:daemon"), listed);

    assert_eq!(manager.end(), 0);
    host.admits("ann", "daemon");
    ann.is_open();
}

#[test]
fn i10_a_stolen_manager_and_a_restore_let_nobody_stay_or_return() {
    let Some(world) = world() else { return };
    let first = world.manager();
    let host = Host::set_up(&world, "{root: 'group:sre'}");
    backup(&world);
    let (_second, at_second) = join(&world, "m2");
    world.token("thief.token", &["--id", "thief", "--group", "sre"]);
    let login = format!("--home thief login certus://{at_second} --token-file thief.token --id thief");
    until("m2 signs", || world.line(&login).code == 0, || world.line(&login).stderr);
    world.write(
        "thief.conf",
        &(host.client_options() + &world.line("--home thief ssh config localhost").ok().stdout),
    );
    let (thief, former) = (host.open("thief", "root"), host.certificate());
    // From here on the thief asks no manager, and keeps his certificate.
    world.shell("sed -i 's/ exec .*//; /KnownHostsCommand/d' thief.conf").ok();
    host.add_to_known_hosts();

    world.line("manager remove m2 --compromised --yes").ok();
    thief.ends();
    // All intermediate CAs are replaced, because the root key was online. The worker renews.
    host.wait_for_new_certificate(&former);
    host.refuses("thief", "root");
    ["ann", "bob"].into_iter().for_each(|name| host.person(name, "--group sre"));
    let [ann, bob] = ["ann", "bob"].map(|name| host.open(name, "root"));
    world.line("block add client/bob --wait").ok();
    bob.ends();

    let _manager = lose(&world, first, &[]);
    host.refuses("bob", "root");
    host.refuses("thief", "root");
    ann.is_open();
}

#[test]
fn a_session_ends_when_the_login_expires() {
    let Some(mut world) = world() else { return };
    if !world.shift_clock(0) {
        return;
    }
    let _manager = world.manager();
    let host = Host::set_up(&world, "{root: any}");
    host.person("ann", "--leaf-lifetime 1h");
    let session = host.open("ann", "root");
    world.advance_clock("2h");
    session.ends();
    assert!(host.ssh("ann", "root").stderr.contains("your Certus login expired"));
}
