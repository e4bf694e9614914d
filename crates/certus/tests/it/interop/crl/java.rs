//! Java checks chains by the cluster's revocation lists, or asks the OCSP server.

use test_requirements::has_program;

use super::{chain, join, manager_for_others};
use crate::support::agents::run;
use crate::support::harness::{World, port, until};

/// Returns whether Java can run a program from its source.
fn has_java() -> bool {
    has_program("java") && has_program("javac")
}

/// What Java says about the chain of each worker, a line for each. `source` is a file with revocation lists, or a URL.
fn ask(world: &World, source: &str, workers: &[&str]) -> String {
    world.write("Revocation.java", include_str!("../verifiers/Revocation.java"));
    let chains = workers.iter().map(|id| chain(id)).collect::<Vec<_>>().join(" ");
    run(world, &format!("java Revocation.java roots.pem {source} {chains}")).1
}

#[test]
fn java_asks_whether_a_worker_is_revoked() {
    if !has_java() {
        return;
    }
    let world = World::new();
    let (_manager, public) = manager_for_others(&world);
    join(&world, "web-1");
    join(&world, "web-2");
    world.run(&["cert", "revoke", "web-2"]).ok();
    let ask = || ask(&world, &format!("http://{public}/ocsp"), &["web-1", "web-2"]);
    until("Java knows both", || ask().starts_with("accepted\nREVOKED"), ask);
}

/// Java looks for a list by the name of the issuer, and each manager has several issuers.
#[test]
fn java_accepts_workers_by_lists_after_the_issuer_was_replaced() {
    let (mut world, listen) = (World::new(), format!("127.0.0.1:{}", port()));
    // The test begins in the past, because Java's clock does not move.
    if !has_java() || !world.shift_clock(-31 * 3600) {
        return;
    }
    let init = ["cluster", "init", "--name", "prod", "--data-dir", "m1", "--listen", &listen, "--no-start"];
    let init = [&init[..], &["--id", "m1"]].concat();
    // The issuer is replaced when two lifetimes of its certificates are left.
    let lifetimes = ["--leaf-lifetime", "30h", "--issuer-lifetime", "90h"];
    world.run(&[&init[..], &lifetimes].concat()).ok();
    world.advance_clock("21h");
    let manager = world.start("m1", "manager start");
    join(&world, "web-1");
    assert_eq!(manager.end(), 0);
    world.advance_clock("10h");
    let manager = world.start("m1", "manager start");
    manager.wait_for_log("a new intermediate CA signs");
    join(&world, "web-2");
    join(&world, "web-3");
    world.run(&["cert", "revoke", "web-3"]).ok();
    world.run(&["cluster", "bundle", "--output", "roots.pem"]).ok();
    world.run(&["cluster", "crl", "--output", "certus.crl"]).ok();
    let issuer = |id: &str| {
        let shown = world.run(&["cert", "info", &chain(id)]).stdout;
        shown.lines().find(|line| line.contains("issued by")).unwrap().to_owned()
    };
    assert!(issuer("web-1").contains("CN=prod issuer m1,serialNumber="), "{}", issuer("web-1"));
    assert_ne!(issuer("web-1"), issuer("web-2"));
    let said = ask(&world, "certus.crl", &["web-1", "web-2", "web-3"]);
    assert!(said.starts_with("accepted\naccepted\nREVOKED"), "{said}");
}
