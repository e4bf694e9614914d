//! A person's PKCS#12 file takes one command.

use test_requirements::has_program;

use crate::support::harness::World;
use crate::support::openssl::{agrees, mode};

const ISSUE: &str = "cert issue --role client ann --email ann@example.com -o ann.p12";

/// Issues the file, and lets OpenSSL check that it has the key, the chain, the root and the address.
fn issue(world: &World, signer: &str) {
    assert!(
        world
            .line(&format!("{ISSUE} {signer}"))
            .failed(1, "CT-1208")
            .stderr
            .contains("--p12-passphrase-file")
    );
    assert!(!world.path("ann.p12").exists());
    world.write_secret("passphrase", "for ann");
    let line = format!("{ISSUE} {signer} --p12-passphrase-file passphrase");
    world.line(&line).ok();
    assert_eq!(mode(&world.path("ann.p12")), 0o600);
    assert!(world.line(&line).stderr.contains("--force"));
    agrees(world, "pkcs12 -in ann.p12 -passin file:passphrase -nodes -out ann.pem");
    agrees(world, "verify -purpose sslclient -verify_email ann@example.com -CAfile ann.pem ann.pem");
    assert_eq!(agrees(world, "pkey -in ann.pem -pubout"), agrees(world, "x509 -in ann.pem -noout -pubkey"));
}

#[test]
fn a_ca_in_files_signs_it_and_keeps_no_key() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    world.line("ca init --cn Staff -o pki").ok();
    issue(&world, "--ca pki");
    assert!(!world.path("pki/client").exists());
    world.line(&format!("{ISSUE} --ca pki --p12-passphrase-file passphrase --force")).ok();
    assert!(world.line("cert list --ca pki --all").ok().stdout.contains("replaced"));
    assert!(world.line("cert renew ann --ca pki").stdout.contains("--force"));
    assert_eq!(
        world.line("cert revoke ann@example.com --ca pki --json").ok().json()["serials"]
            .as_array()
            .unwrap()
            .len(),
        2
    );
}

#[test]
fn a_cluster_signs_it_and_revokes_it_by_its_address() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    let manager = world.manager();
    issue(&world, "--cluster");
    assert_eq!(
        world.line("cert revoke ann@example.com --json").ok().json()["serials"].as_array().unwrap().len(),
        1
    );
    assert_eq!(manager.end(), 0);
}
