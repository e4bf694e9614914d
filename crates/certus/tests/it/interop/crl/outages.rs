//! nginx refuses what was revoked while a manager or the root's key is away, and accepts everybody else.

use test_requirements::has_program;

use super::{cluster, status, verifying};
use crate::interop::nginx::{nginx, nginx_by};
use crate::support::harness::{Daemon, World, port, preloaded, until};

/// Has another manager join. Returns it with its addresses: for nodes, and for other programs.
fn join_manager(world: &World, id: &str) -> (Daemon, [String; 2]) {
    let token = world.run(&["token", "create", "--role", "manager", "--id", id]).ok().stdout;
    world.write("manager.token", &token);
    let [listen, public] = [port(), port()].map(|port| format!("127.0.0.1:{port}"));
    let first = world.manager_address();
    let join = ["--manager", &first, "manager", "join", "--token-file", "manager.token", "--id", id];
    let place = ["--data-dir", id, "--listen", &listen, "--public-listen", &public];
    let manager = world.daemon(&[&join[..], &place].concat());
    manager.ready(&world.path(id));
    (manager, [listen, public])
}

/// The ids of the managers that vote, and whether each leads.
fn voters(world: &World, at: &str) -> Vec<(String, bool)> {
    let said = world.run(&["--manager", at, "manager", "list", "--json"]);
    let listed = if said.code == 0 { said.json()["managers"].as_array().cloned() } else { None };
    let voting = listed.unwrap_or_default().into_iter().filter(|one| one["voter"] == true);
    voting.map(|one| (one["identity"].as_str().unwrap().to_owned(), one["leader"] == true)).collect()
}

#[test]
fn nginx_asks_another_manager_while_that_of_the_issuer_is_away() {
    if !has_program("nginx") || !has_program("curl") {
        return;
    }
    let (world, first) = cluster();
    let (second, [at, public]) = join_manager(&world, "m2");
    let (third, _) = join_manager(&world, "m3");
    until("all vote", || voters(&world, &at).len() == 3, || second.log() + &third.log());
    let listen = port();
    let rules = format!("ssl_ocsp leaf;\n    ssl_ocsp_responder http://{public}/ocsp;");
    let _nginx = nginx(&world, listen, &verifying(listen, &rules));
    let [accepted, refused] = ["200", "400"].map(|status| (0, status.to_owned()));
    for home in ["home", "bob"] {
        until("nginx accepts both", || status(&world, home, listen) == accepted, || second.log());
    }

    // Its issuer signed both certificates.
    assert_eq!(first.end(), 0);
    let leads = |(id, leads): &(String, bool)| *leads && (id.ends_with("/m2") || id.ends_with("/m3"));
    until("another leads", || voters(&world, &at).iter().any(leads), || second.log() + &third.log());
    world.run(&["--manager", &at, "cert", "revoke", "bob"]).ok();
    until("nginx refuses bob", || status(&world, "bob", listen) == refused, || second.log());
    assert_eq!(status(&world, "home", listen), accepted);

    // Its issuer retires.
    let is_first = |(id, _): &(String, bool)| !id.ends_with("/m2") && !id.ends_with("/m3");
    let (identity, _) = voters(&world, &at).into_iter().find(is_first).unwrap();
    let id = identity.rsplit('/').next().unwrap();
    world.run(&["--manager", &at, "manager", "remove", id, "--yes"]).ok();
    let said = world.run(&["--manager", &at, "cluster", "crl"]).ok().stderr;
    assert_eq!(said, "");
    assert_eq!(status(&world, "bob", listen), refused);
    assert_eq!(status(&world, "home", listen), accepted);
    assert_eq!((second.end(), third.end()), (0, 0));
}

#[test]
fn nginx_accepts_clients_a_month_after_the_root_went_offline() {
    if !has_program("nginx") || !has_program("curl") {
        return;
    }
    let (world, manager) = cluster();
    let Some(clock) = preloaded(&world, "month", include_str!("../verifiers/month_later.c")) else { return };
    world.write_secret("pass", "correct horse\n");
    let offline = ["cluster", "root", "take-offline", "root.key", "--data-dir", "m1"];
    world.run(&[&offline[..], &["--passphrase-file", "pass"]].concat()).ok();
    world.run(&["cert", "revoke", "bob"]).ok();
    world.run(&["cluster", "crl", "--output", "certus.crl"]).ok();
    assert_eq!(manager.end(), 0);
    let (listen, before) = (port(), format!("env LD_PRELOAD={} ", clock.display()));
    let _nginx = nginx_by(&world, &before, listen, &verifying(listen, "ssl_crl certus.crl;"));
    assert_eq!(status(&world, "home", listen), (0, "200".to_owned()));
    let time: f64 = std::fs::read_to_string(world.path("answer")).unwrap().parse().unwrap();
    let ahead = time - certus_node::system_clock()().secs() as f64;
    assert!(ahead > 29.0 * 86_400.0, "nginx has the time {time}");
    assert_eq!(status(&world, "bob", listen), (0, "400".to_owned()));
}
