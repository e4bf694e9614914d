//! The CRLs of application certificates need a quorum, and not the manager that signed them. OpenSSL is the judge.

use test_requirements::has_program;

use crate::support::cluster::Group;
use crate::support::harness::{World, until};

/// Returns OpenSSL's verdict on a certificate, with the roots and CRLs that a manager serves.
fn verdict(world: &World, address: &str, name: &str) -> String {
    let fetch =
        |what: &str| world.line(&format!("--manager {address} cluster {what} --output {what}.pem --force"));
    let said = [fetch("bundle"), fetch("crl")].map(|said| said.stderr).concat();
    let verify = format!(
        "openssl verify -crl_check_all -CAfile bundle.pem -CRLfile crl.pem -untrusted {name}.crt {name}.crt 2>&1"
    );
    world.shell(&verify).stdout + &said
}

#[track_caller]
fn expect(group: &Group, managers: &[&str], name: &str, text: &str) {
    for id in managers {
        let verdict = || verdict(&group.world, &group.place(id).address, name);
        until(&format!("{name} at {id}: {text}"), || verdict().contains(text), verdict);
    }
}

fn issue(group: &Group, id: &str, name: &str) {
    let line = format!(
        "--manager {} cert issue --cluster --role client {name} --lifetime 365d",
        group.place(id).address
    );
    until("a certificate is issued", || group.world.line(&line).code == 0, || group.logs());
    expect(group, &[id], name, ".crt: OK");
}

#[test]
fn i10_a_revocation_is_listed_while_its_signer_is_down_and_after_it_was_removed() {
    if !has_program("openssl") {
        return;
    }
    let mut group = Group::of_three();
    ["ann", "bob", "carl"].iter().for_each(|name| issue(&group, "m3", name));
    group.kill("m3");
    group.leader();
    let said = group.world.line("cert revoke ann --json").ok().json();
    assert_eq!(said["lists_behind"], serde_json::json!([]));
    expect(&group, &["m1", "m2"], "ann", "certificate revoked");

    group.world.line("manager remove m3 --yes").ok();
    let said = group.world.line("cert revoke bob --json").ok().json();
    assert_eq!(said["lists_final"], serde_json::json!([]));
    expect(&group, &["m1", "m2"], "bob", "certificate revoked");
    expect(&group, &["m1", "m2"], "carl", ".crt: OK");
}

#[test]
fn i10_a_restore_keeps_and_extends_the_list_of_a_lost_manager() {
    if !has_program("openssl") {
        return;
    }
    let mut group = Group::of(2, None, &[]);
    ["ann", "bob"].iter().for_each(|name| issue(&group, "m2", name));
    group.world.line("cert revoke ann").ok();
    group.world.write_secret("pass", "a passphrase for this test");
    group.world.line("cluster backup night.backup --data-dir m1 --passphrase-file pass").ok();
    ["m1", "m2"].iter().for_each(|id| group.kill(id));
    group.world.shell("rm -r m1 m2").ok();
    group.world.line("cluster restore night.backup --data-dir m1 --passphrase-file pass").ok();
    group.start("m1");
    group.ready("m1");
    group.world.line("cert revoke bob").ok();
    ["ann", "bob"].iter().for_each(|name| expect(&group, &["m1"], name, "certificate revoked"));
}

/// The attacker has read every shared key, so a certificate from another manager may be forged.
#[test]
fn i10_a_compromised_manager_ends_the_application_certificates_of_the_others() {
    if !has_program("openssl") {
        return;
    }
    let group = Group::of_three();
    issue(&group, "m1", "ann");
    group.world.line("manager remove m3 --compromised --yes").ok();
    expect(&group, &["m1", "m2"], "ann", "verification failed");
    issue(&group, "m1", "bob");
}
