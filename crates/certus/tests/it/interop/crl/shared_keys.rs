//! CRLs need a quorum, and not the manager that signed a certificate. OpenSSL is the judge.

use test_requirements::has_program;

use crate::support::cluster::Group;
use crate::support::cluster::issuers::{intermediate_of, take_root_offline};
use crate::support::harness::{World, until};

/// Returns OpenSSL's verdict on a certificate, with the roots and CRLs that a manager serves.
fn verdict(world: &World, address: &str, name: &str) -> String {
    let fetch =
        |what: &str| world.line(&format!("--manager {address} cluster {what} --output {what}.pem --force"));
    let said = [fetch("bundle"), fetch("crl")].map(|said| said.stderr).concat();
    verify(world, name) + &said
}

/// Returns OpenSSL's verdict with the files that were fetched last.
fn verify(world: &World, name: &str) -> String {
    let options = format!("-crl_check_all -CAfile bundle.pem -CRLfile crl.pem -untrusted {name}.crt");
    world.shell(&format!("openssl verify {options} {name}.crt 2>&1")).stdout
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

/// Copies the chain of a worker to `ID.crt`.
fn copy_chain(group: &Group, id: &str) {
    group.world.shell(&format!("cp {id}/certs/worker-{id}/node.crt {id}.crt")).ok();
}

/// Lets a worker join at one manager. It then stops, and keeps that manager's certificate.
fn join(group: &Group, manager: &str, id: &str) {
    group.world.token(&format!("{id}.token"), &["--id", id]);
    let address = &group.place(manager).address;
    group
        .world
        .start(id, &format!("--manager {address} worker start --id {id} --token-file {id}.token"))
        .end();
    copy_chain(group, id);
    expect(group, &[manager], id, ".crt: OK");
}

/// Makes an application certificate and a worker at one manager, for each of `numbers`.
fn both_kinds(group: &Group, manager: &str, numbers: &[u8]) {
    for number in numbers {
        issue(group, manager, &format!("app-{number}"));
        join(group, manager, &format!("web-{number}"));
    }
}

#[track_caller]
fn revoke_both(group: &Group, number: u8) {
    for name in [format!("app-{number}"), format!("web-{number}")] {
        let said = group.world.line(&format!("cert revoke {name} --json")).ok().json();
        assert!(
            said["lists_behind"] == serde_json::json!([]) && said["lists_final"] == serde_json::json!([])
        );
    }
}

#[track_caller]
fn expect_both(group: &Group, managers: &[&str], number: u8, text: &str) {
    ["app", "web"].iter().for_each(|kind| expect(group, managers, &format!("{kind}-{number}"), text));
}

#[test]
fn i10_a_revocation_is_listed_while_its_signer_is_down_and_after_it_was_removed() {
    if !has_program("openssl") {
        return;
    }
    let mut group = Group::of_three();
    both_kinds(&group, "m3", &[1, 2, 3]);
    group.kill("m3");
    group.leader();
    revoke_both(&group, 1);
    expect_both(&group, &["m1", "m2"], 1, "certificate revoked");

    group.world.shell("cp m3/certs/manager-m3/node.crt m3.crt").ok();
    expect(&group, &["m1"], "m3", ".crt: OK");
    group.world.line("manager remove m3 --yes").ok();
    expect(&group, &["m1", "m2"], "m3", "certificate revoked");
    revoke_both(&group, 2);
    expect_both(&group, &["m1", "m2"], 2, "certificate revoked");
    expect_both(&group, &["m1", "m2"], 3, ".crt: OK");
    let status = group.world.line("cluster status").stdout;
    assert!(!status.contains("app-3"), "nobody has to replace it: {status}");
}

#[test]
fn i10_the_roots_list_ends_an_issuer_that_is_newer_than_the_backup() {
    if !has_program("openssl") {
        return;
    }
    let mut group = Group::of_one(&[]);
    let _witness = group.worker("db");
    group.world.write_secret("pass", "a passphrase for this test");
    group.world.line("cluster backup night.backup --data-dir m1 --passphrase-file pass").ok();
    issue(&group, "m1", "ann");
    group.world.line("block add worker/nobody --wait").ok();
    group.kill("m1");
    group.world.shell("rm -r m1").ok();
    group.world.line("cluster restore night.backup --data-dir m1 --passphrase-file pass").ok();
    group.start("m1");
    until("the worker has reported", || group.world.line("cluster crl").code == 0, || group.logs());

    let said = group.world.line("cert revoke ann.crt");
    let remedy = format!("cert revoke --intermediate {}", intermediate_of(&group.world, "ann.crt"));
    assert!(said.code == 3 && said.stdout.contains(&remedy), "{}{}", said.stdout, said.stderr);
    group.world.line(&remedy).ok();
    // An application may have kept the last CRL of the lost issuer.
    group.world.shell("sed '1,/END/d' ann.crt > issuer.crt").ok();
    expect(&group, &["m1"], "issuer", "certificate revoked");
}

#[test]
fn i10_a_restore_publishes_no_list_without_the_revocations_that_a_worker_knows() {
    if !has_program("openssl") {
        return;
    }
    let mut group = Group::of(2, None, &[]);
    both_kinds(&group, "m2", &[1, 2, 3]);
    let witness = group.worker("db");
    revoke_both(&group, 1);
    group.world.write_secret("pass", "a passphrase for this test");
    group.world.line("cluster backup night.backup --data-dir m1 --passphrase-file pass").ok();
    ["app-2", "web-2"]
        .iter()
        .for_each(|name| drop(group.world.line(&format!("cert revoke {name} --wait")).ok()));
    witness.end();
    ["m1", "m2"].iter().for_each(|id| group.kill(id));
    group.world.shell("rm -r m1 m2").ok();
    group.world.line("cluster restore night.backup --data-dir m1 --passphrase-file pass").ok();
    group.start("m1");
    group.ready("m1");
    group.world.line("cluster crl").failed(1, "CT-4143");

    let _witness = group.start_worker("db", &[]);
    let publishes = || group.world.line("cluster crl --output crl.pem --force").code == 0;
    until("the CRLs are published", publishes, || group.logs());
    assert!(verify(&group.world, "app-2").contains("certificate revoked"));
    revoke_both(&group, 3);
    (1..=3).for_each(|number| expect_both(&group, &["m1"], number, "certificate revoked"));
}

/// The attacker has read every shared key, so a certificate from another manager may be forged.
#[test]
fn i10_a_compromised_manager_ends_the_certificates_of_the_others_and_nodes_renew() {
    if !has_program("openssl") {
        return;
    }
    let group = Group::of_three();
    both_kinds(&group, "m1", &[1, 2]);
    let is_valid = |id: &str| {
        copy_chain(&group, id);
        verdict(&group.world, &group.place("m1").address, id).contains(".crt: OK")
    };
    let running = group.start_worker("web-1", &[]);
    group.world.line("manager remove m3 --compromised --yes").ok();
    expect_both(&group, &["m1", "m2"], 2, "verification failed");
    until("the running worker has renewed", || is_valid("web-1"), || running.log());
    issue(&group, "m1", "bob");

    group.world.line("cluster root rotate --compromised --yes").ok();
    let returned = group.start_worker("web-2", &[]);
    until("the worker that was off has renewed", || is_valid("web-2"), || returned.log());
}

#[test]
fn i12_with_an_offline_root_a_revocation_that_no_list_has_names_the_way_out() {
    if !has_program("openssl") {
        return;
    }
    let mut group = Group::of_three();
    take_root_offline(&group.world);
    both_kinds(&group, "m3", &[1]);
    group.kill("m3");
    group.leader();
    let said = group.world.line("manager remove m3 --yes").ok().stdout;
    assert!(
        said.contains("own certificate until the offline root") && !said.contains("will refuse"),
        "{said}"
    );
    assert!(!group.world.line("cluster status").stdout.contains("may accept"));
    group.world.line("cert revoke app-1").ok();
    expect(&group, &["m1"], "app-1", "certificate revoked");

    let said = group.world.line("cert revoke web-1");
    assert_eq!(said.code, 3, "{}", said.stdout);
    expect(&group, &["m1"], "web-1", ".crt: OK");
    let (_, way_out) =
        said.stdout.lines().find_map(|line| line.split_once(": certus cert revoke --inter")).unwrap();
    assert!(group.world.line("cluster status").stdout.contains(way_out));
    let said = group.world.line("cert revoke --intermediate m3").failed(1, "CT-2202").stderr;
    assert!(said.contains("certus cluster status"), "{said}");
    assert_eq!(
        group.world.line(&format!("cert revoke --inter{way_out}")).code,
        3,
        "the root cannot sign yet"
    );
    group.world.line(&format!("cert revoke --inter{way_out}")).failed(1, "CT-2214");
    let status = group.world.line("cluster status").stdout;
    assert!(
        status.contains("after the revocation of an intermediate CA") && !status.contains(way_out),
        "{status}"
    );
    group.world.line("cluster root bring-online root.key --data-dir m1 --passphrase-file root.pass").ok();
    expect(&group, &["m1", "m2"], "web-1", "verification failed");
}

#[test]
fn after_a_compromise_an_application_certificate_names_the_offline_root() {
    let group = Group::of_three();
    take_root_offline(&group.world);
    group.world.line("cert issue --cluster --role client bob").ok();
    group.world.line("manager remove m3 --compromised --yes").ok();
    assert_eq!(group.world.line("cert revoke bob.crt").code, 3, "only the root's CRL can end it");
    let said = group.world.line("cert issue --cluster --role client ann").failed(1, "CT-2212").stderr;
    assert!(said.contains("bring-online"), "{said}");
}

#[test]
fn the_cross_certificate_of_an_undone_root_is_revoked() {
    if !has_program("openssl") {
        return;
    }
    let group = Group::of_one(&[]);
    let worker = group.worker("web");
    let length = || group.world.shell("grep -c BEGIN web/certs/worker-web/node.crt").stdout;
    group.world.line("cluster root rotate").ok();
    until("the chain has the cross-certificate", || length().trim() == "3", || worker.log());
    group.world.shell("cp web/certs/worker-web/node.crt undone.crt").ok();
    group.world.line("cluster root rotate --undo").ok();
    expect(&group, &["m1"], "undone", "certificate revoked");
    until("the chain is the former one", || length().trim() == "2", || worker.log());
    copy_chain(&group, "web");
    expect(&group, &["m1"], "web", ".crt: OK");
}
