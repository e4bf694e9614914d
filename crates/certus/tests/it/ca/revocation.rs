//! A revocation in a CA directory covers all that the holder has, and reaches `all.crl`.

use std::fs;
use std::process::Stdio;

use certus_pki::{Certificate, Crl, Serial};

use crate::support::harness::{World, until};

fn serial(world: &World, file: &str) -> Serial {
    Certificate::many_from_pem(&fs::read_to_string(world.path(file)).unwrap()).unwrap()[0].serial
}

fn lists(world: &World) -> Vec<Crl> {
    certus_pki::reader::read(&fs::read(world.path("pki/all.crl")).unwrap(), None).unwrap().lists().unwrap()
}

fn is_listed(world: &World, serial: &Serial) -> bool {
    lists(world).iter().any(|list| list.entry(serial).is_some())
}

/// Makes a root, an issuer, lists for 30 days, and the clients ann and bob.
fn with_lists() -> World {
    let world = World::new();
    world.line("ca init -o pki").ok();
    world.line("cert issue --role client ann --ca pki -o .").ok();
    world.line("cert issue --role client bob --ca pki -o .").ok();
    world.line("ca crl --ca pki --lifetime 30d").ok();
    world
}

#[test]
fn a_revocation_lists_the_former_certificates_for_as_long_as_before() {
    for command in ["cert revoke ann", "cert revoke ann.crt", "cert revoke SERIAL", "cert renew ann --revoke"]
    {
        let world = with_lists();
        let ends = lists(&world).iter().filter_map(|list| list.next_update).min();
        let former = serial(&world, "ann.crt");
        world.line("cert renew ann --ca pki").ok();
        let current = serial(&world, "ann.crt");
        let said = world.line(&format!("{} --ca pki", command.replace("SERIAL", &current.to_string()))).ok();
        assert!(
            said.stdout.contains("copy pki/all.crl") && !said.stdout.contains("ca crl"),
            "{}",
            said.stdout
        );
        let listed = [former, current, serial(&world, "bob.crt")].map(|serial| is_listed(&world, &serial));
        assert_eq!(listed, [true, true, false], "{command}");
        assert!(lists(&world).iter().all(|list| list.next_update >= ends), "{command}");
    }
}

#[test]
fn a_repeated_command_writes_the_lists_that_the_first_attempt_has_not() {
    for (first, second) in
        [("cert revoke ann", "cert revoke ann"), ("cert renew ann --revoke", "cert renew --due --revoke")]
    {
        let world = with_lists();
        let ann = serial(&world, "ann.crt");
        let before = fs::read(world.path("pki/all.crl")).unwrap();
        world.line(&format!("{first} --ca pki")).ok();
        fs::write(world.path("pki/all.crl"), before).unwrap();
        world.line(&format!("{second} --ca pki")).ok();
        assert!(is_listed(&world, &ann), "{second}");
    }
}

#[test]
fn a_locked_key_does_not_prevent_a_revocation() {
    let world = with_lists();
    world.write_secret("pass", "a passphrase for this test");
    world.line("key change-passphrase pki/intermediate.key --new-passphrase-file pass").ok();
    assert!(world.line("cert revoke ann --ca pki").ok().stdout.contains("ca crl --ca pki --passphrase-file"));
    world.line("cert revoke ann --ca pki --passphrase-file pass").ok();
    assert!(is_listed(&world, &serial(&world, "ann.crt")));
}

#[test]
fn a_new_issuer_gets_its_list_at_once() {
    let world = with_lists();
    for command in ["ca add-issuer", "ca rotate --compromised --yes"] {
        world.line(&format!("{command} --ca pki")).ok();
        world.line("cert renew ann --ca pki").ok();
        world.line("cert verify ann.crt --ca pki --crl pki/all.crl").ok();
    }
}

#[test]
fn a_killed_renewal_has_revoked_all_that_it_has_replaced() {
    let world = World::new();
    // Two transactions.
    let hosts: Vec<String> = (0..300).map(|number| format!("h{number}")).collect();
    world.line(&format!("tls init -o pki --hosts {}", hosts.join(","))).ok();
    let length = || fs::metadata(world.path("pki/ca.ledger")).unwrap().len();
    let before = length();
    let mut renewing = world
        .command(&["cert", "renew", "--all", "--revoke", "--ca", "pki"])
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    until("the first transaction", || length() > before, String::new);
    let _ = renewing.kill();
    renewing.wait().unwrap();
    let listed = world.line("cert list --ca pki --all --limit 1000 --json").ok().json();
    let count = |state: &str| {
        listed["certificates"].as_array().unwrap().iter().filter(|cert| cert["state"] == state).count()
    };
    assert!(count("revoked") > 0);
    assert_eq!((count("ok"), count("replaced")), (301, 0));
}

#[test]
fn a_compromised_key_loses_all_certificates_and_gets_no_other() {
    let world = with_lists();
    world.line("csr create --key ann.key --cn mail --output mail.csr").ok();
    let sign = "cert sign mail.csr --role server --dns mail --ca pki";
    world.write("mail.crt", &world.line(sign).ok().stdout);
    fs::copy(world.path("ann.crt"), world.path("leaked.crt")).unwrap();
    world.line("cert renew ann --revoke --ca pki").ok();
    assert!(
        world.line("cert revoke leaked.crt --reason key-compromise --ca pki").ok().stdout.contains("mail")
    );
    // The renewal has a new key.
    assert_eq!(["mail.crt", "ann.crt"].map(|file| is_listed(&world, &serial(&world, file))), [true, false]);
    for command in [sign, "ca sign-intermediate mail.csr --ca pki"] {
        assert!(world.line(command).failed(1, "CT-2211").stderr.contains("compromised"), "{command}");
    }
}
