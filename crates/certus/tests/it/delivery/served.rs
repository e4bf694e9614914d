//! The worker keeps watching what programs serve, and reports that instead of what it has staged.

use std::fs;

use certus_pki::{Certificate, pem};
use test_requirements::{has_program, is_root};

use super::{
    cluster, configure, staging_worker, text, wait_for_status, wait_until_current, with_path_unit, worker,
};
use crate::support::agents::server;
use crate::support::alerts::wait_for_sample;
use crate::support::harness::{World, port, until};

/// Waits until the entry's metric has the expiry of the first certificate in `chain`.
fn wait_for_expiry(world: &World, name: &str, chain: &str) {
    let expiry = Certificate::from_der(&pem::decode(chain).unwrap()[0].der).unwrap().not_after.secs();
    wait_for_sample(
        &world.path("w"),
        &format!("certus_program_expiry_timestamp_seconds{{name=\"{name}\"}} {expiry}"),
    );
}

#[test]
fn checks_repeat_and_damaged_files_come_back_without_any_change_in_the_cluster() {
    if !is_root("`certus deliver`") || !has_program("openssl") {
        return;
    }
    let (world, _manager) = cluster();
    let at = port();
    let a = format!("{{names: app, dir: a, check: {{address: '127.0.0.1:{at}'}}}}");
    configure(&world, &format!("certificates: [{a}, {{names: app, dir: b, lifetime: 2h}}]"));
    let serve = |dir: &str| {
        server(
            &world,
            &format!("openssl s_server -www -accept 127.0.0.1:{at} -cert {dir}/tls.crt -key {dir}/tls.key"),
            at,
        )
    };
    with_path_unit(&world, || {
        let node = staging_worker(&world);
        let program = serve("a");
        wait_until_current(&node, "", 2);
        drop(program);
        let _program = serve("b");
        let files = || ["b/tls.crt", "b/ca.crt", "b/crl.pem"].map(|file| text(&world, file));
        let before = files();
        world.write("b/ca.crt", "junk");
        fs::remove_file(world.path("b/crl.pem")).unwrap();
        until("the files are back", || files() == before, || node.log());
        wait_for_expiry(&world, "a", &before[0]);
        wait_for_status(&world, &["still serves another certificate, valid until"]);
    });
}

#[test]
fn the_former_certificate_of_a_changed_entry_counts_until_the_program_reloads() {
    let (world, _manager) = cluster();
    let start = |lifetime: &str| {
        configure(
            &world,
            &format!("certificates: [{{names: app, dir: a, lifetime: {lifetime}, then: 'test ! -e down'}}]"),
        );
        worker(&world)
    };
    let node = start("2h");
    wait_until_current(&node, "", 1);
    assert_eq!(node.end(), 0);
    let former = text(&world, "a/tls.crt");
    world.write("down", "");
    let node = start("20d");
    node.wait_for_log("the command in `then` failed");
    assert_ne!(text(&world, "a/tls.crt"), former);
    wait_for_expiry(&world, "a", &former);
    fs::remove_file(world.path("down")).unwrap();
    wait_for_expiry(&world, "a", &text(&world, "a/tls.crt"));
}
