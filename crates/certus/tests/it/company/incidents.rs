//! A stolen root and restores below a company.

use test_requirements::has_program;

use super::events::caller;
use super::{CA, COMPLETE, company_accepts, have_signed, state, step};
use crate::hardware;
use crate::support::harness::{Daemon, World, is_reached, port, until};
use crate::support::verifiers::{OPENSSL, worker};

fn back_up(world: &World) {
    world.write_secret("pass", "a long passphrase");
    world.line("cluster backup prod.backup --passphrase-file pass --data-dir m1").ok();
}

fn restore(world: &World, lost: Daemon) -> Daemon {
    lost.end();
    world.line("cluster restore prod.backup --passphrase-file pass --data-dir m2").ok();
    world.start("m2", "manager start")
}

#[test]
fn the_signatures_of_a_stolen_root_are_a_step_until_the_company_has_revoked_them() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    let _manager = world.manager();
    let revoked = have_signed(&world, CA, "");
    world.line("cluster root remove-signature --yes").ok();
    world.line("cluster done revoke-signatures").ok();
    world.line(COMPLETE).failed(1, "CT-4127");

    let skipped = have_signed(&world, CA, "");
    world.line("cluster root remove-signature --yes").ok();
    world.line("cluster done revoke-signatures --skip").ok();
    let stolen = have_signed(&world, CA, "");
    assert!(world.line("cluster root rotate --compromised --dry-run").ok().stdout.contains(&stolen));
    assert!(
        world.line("cluster root rotate --compromised --yes").ok().stdout.contains("1. revoke-signatures")
    );
    let current = have_signed(&world, CA, "");
    let text = step(&world, "revoke-signatures").unwrap();
    assert_eq!(
        [revoked, skipped, stolen, current].map(|serial| text.contains(&serial)),
        [false, true, true, false]
    );
    world.line("cluster done revoke-signatures").ok();
    assert!(step(&world, "revoke-signatures").is_none() && state(&world) == "signed");
}

#[test]
fn only_the_signature_of_a_stolen_root_is_revoked_at_once_after_a_restore() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    let manager = world.manager();
    let stolen = have_signed(&world, CA, "");
    world.line("cluster root rotate --compromised --yes").ok();
    let web = worker(&world, port());
    let replaced = have_signed(&world, CA, "");
    back_up(&world);
    world.line("cluster root remove-signature --yes").ok();
    let _manager = restore(&world, manager);
    until("it is removed", || state(&world).is_null(), || web.log());
    let text = step(&world, "revoke-signatures").unwrap();
    let (at_once, later) = text.split_once("Then, once").unwrap();
    assert!(at_once.contains(&stolen) && later.contains(&replaced), "{text}");
}

#[test]
fn i10_a_removed_signature_stays_out_after_a_restore() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    let (manager, at) = (world.manager(), port());
    let web = worker(&world, at);
    let serial = have_signed(&world, CA, "");
    back_up(&world);
    world.line("cluster root remove-signature --yes").ok();
    let _manager = restore(&world, manager);
    until(
        "it is removed",
        || state(&world).is_null() && !OPENSSL.accepts(&world, at, "company.pem"),
        || web.log(),
    );
    assert!(step(&world, "revoke-signatures").unwrap().contains(&serial));
}

#[test]
fn i10_a_repeated_removal_keeps_out_the_signature_that_an_absent_worker_returns() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    let (manager, at) = (world.manager(), port());
    let web = worker(&world, at);
    back_up(&world);
    let serial = have_signed(&world, CA, "");
    web.end();
    world.line("cluster root remove-signature --yes").ok();
    let _manager = restore(&world, manager);
    world.line("cluster root remove-signature --yes").ok();
    let web = world.start("web-1", "worker start --id web-1 --config web-1.yaml");
    let is_returned = || step(&world, "revoke-signatures").is_some_and(|text| text.contains(&serial));
    until("the worker has returned it", is_returned, || web.log());
    assert!(state(&world).is_null());
    until("no chain has it", || !OPENSSL.accepts(&world, at, "company.pem"), || web.log());
}

#[test]
fn i10_a_worker_delivers_nothing_below_a_stolen_root_that_a_restore_brings_back() {
    // An issuer in a token outlasts the compromise, and the worker keeps its certificate.
    let Some(world) = hardware::with_tokens(&["safe"]) else { return };
    let manager = hardware::managers::init(&world, &format!("--issuer-key {}", hardware::uri("safe", "m1")));
    world.token("token", &["--san", "a.example.org"]);
    world.write("a.yaml", "certificates: [{names: a.example.org, dir: tls}]");
    let line = "worker start --id a --config a.yaml";
    let worker =
        world.start("a", &format!("{line} --manager {} --token-file token", world.manager_address()));
    have_signed(&world, CA, "");
    // With a former root's cross-certificate, the restored manager still accepts the worker.
    world.line("cluster root rotate").ok();
    have_signed(&world, CA, "");
    until("the company accepts the files", || company_accepts(&world, "tls/tls.crt"), || worker.log());
    back_up(&world);
    world.line("cluster root rotate --compromised --yes").ok();
    let current = have_signed(&world, CA, "");
    let has_current = || {
        let chain = "openssl crl2pkcs7 -nocrl -certfile tls/tls.crt | openssl pkcs7 -print_certs -text -noout | tr -d :";
        world.shell(chain).stdout.contains(&current)
    };
    until("the files have the new signature", has_current, || worker.log());
    worker.end();
    let _manager = restore(&world, manager);
    world.write("a.yaml", "certificates: [{names: a.example.org, dir: tls, profile: client}]");
    let worker = world.start("a", line);
    until(
        "it refuses the certificate",
        || worker.log().contains("below a root that is not trusted"),
        || worker.log(),
    );
    assert!(has_current());
}

#[test]
fn nodes_return_to_a_backup_from_before_the_signature_and_a_signed_rotation() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    let (manager, at) = (world.manager(), port());
    let (web, (app, here)) = (worker(&world, at), caller(&world, at));
    back_up(&world);
    let first = have_signed(&world, CA, "");
    world.line("cluster root rotate").ok();
    let lost = have_signed(&world, CA, "");
    world.line("cluster root rotate --finish").ok();
    // This certificate comes with a chain below the root that is lost.
    world.line("cert rotate --node app").ok();
    let _manager = restore(&world, manager);
    let is_back = || {
        world.line("cluster status --json").json()["company"]["serial"] == *first
            && step(&world, "revoke-signatures").is_some()
    };
    until("a worker has returned the signatures", is_back, || web.log());
    assert!(step(&world, "revoke-signatures").unwrap().contains(&lost));
    until("the company accepts the worker", || OPENSSL.accepts(&world, at, "company.pem"), || web.log());
    app.end();
    let app = world.start("app", "worker start --id app --config app.yaml");
    until("the workers talk", || is_reached(here), || app.log());
    world.line("cluster operators create --data-dir m2 --force").ok();
    let has_renewed = || {
        world.line("approve --restored --yes");
        company_accepts(&world, "app/certs/worker-app/node.crt")
    };
    until("the company accepts the other worker", has_renewed, || app.log());
}

#[test]
fn the_tick_of_a_compromised_admin_does_not_count() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    let _manager = world.manager();
    let serial = have_signed(&world, CA, "");
    world.line("cluster root remove-signature --yes").ok();
    world.line("cluster operators create --data-dir m1 --id ann --home ann").ok();
    world.line("--home ann cluster done revoke-signatures").ok();
    world.line("cluster operators remove ann --compromised --yes").ok();
    assert!(step(&world, "revoke-signatures").unwrap().contains(&serial));
}

#[test]
fn the_list_of_an_adopted_company_takes_the_certificates_of_a_former_root() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    world.shell("openssl req -x509 -newkey rsa:2048 -nodes -keyout company.key -out company.pem -subj /CN=Company -days 3650 -addext keyUsage=keyCertSign,cRLSign").ok();
    let adopt = "--from-ca company.pem --ca-key company.key";
    let _manager =
        world.start("m1", &format!("cluster init --name prod --listen 127.0.0.1:{} {adopt}", port()));
    world.line("cert issue --cluster --role client ann").ok();
    let cross = world.shell("awk '/BEGIN/ {n++} n == 3' ann.crt | openssl x509 -noout -serial").ok().stdout;
    let former = [cross.trim().trim_start_matches("serial=").to_lowercase(), have_signed(&world, CA, "")];
    world.line("cluster root rotate").ok();
    let current = have_signed(&world, CA, "");
    world.line("cluster root rotate --finish --force").ok();
    let lists = || {
        world.write("all.crl", &world.line("cluster crl").ok().stdout);
        world.shell("openssl storeutl -noout -text -crls all.crl").ok().stdout.to_lowercase()
    };
    let text = step(&world, "revoke-signatures").unwrap();
    assert!(former.iter().all(|serial| text.contains(serial) && !lists().contains(serial)), "{text}");
    world.line("cluster done revoke-signatures").ok();
    until("both are listed", || former.iter().all(|serial| lists().contains(serial)), lists);
    assert!(!lists().contains(&current));
}

#[test]
fn i10_a_worker_that_missed_a_restore_follows_the_next_rotation() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    let (manager, at) = (world.manager(), port());
    let (web, (app, _)) = (worker(&world, at), caller(&world, at));
    have_signed(&world, CA, "");
    back_up(&world);
    world.line("cluster root rotate").ok();
    have_signed(&world, CA, "");
    world.line("cluster root rotate --finish").ok();
    // That command also succeeds if the rotation still waits.
    let is_finished = || world.shell("grep -c BEGIN app/certs/worker-app/ca.crt").stdout == "1\n";
    until("the rotation is finished", is_finished, || app.log());
    web.end();
    let _manager = restore(&world, manager);
    world.line("cluster operators create --data-dir m2 --force").ok();
    // If the end of the former root came back later, it would finish the rotation at once.
    until(
        "the status asks for a rotation",
        || step(&world, "replace-root").is_some(),
        || app.log() + &world.line("cluster status").stdout,
    );
    world.line("cluster root rotate").ok();
    let web = world.start("web-1", "worker start --id web-1 --config web-1.yaml");
    let has_both = || world.shell("grep -c BEGIN web-1/certs/worker-web-1/ca.crt").stdout == "2\n";
    until(
        "it has the roots of the rotation",
        || has_both() && OPENSSL.accepts(&world, at, "company.pem"),
        || web.log(),
    );
}
