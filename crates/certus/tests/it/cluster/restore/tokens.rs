//! A token is revoked with its holders after a restore, which has lost some of them.

use rustix::process::Signal;

use super::{backup, lose, state, token_for};
use crate::support::approvals::login_url;
use crate::support::harness::{World, until};

#[test]
fn i10_a_worker_that_is_away_is_revoked_with_its_token_when_it_returns() {
    let world = World::new();
    let manager = world.manager();
    world.token("leaked", &["--uses", "5"]);
    let tokens = world.line("token list --json").ok().json();
    let token = tokens["tokens"][0]["id"].as_str().unwrap();
    backup(&world);
    let address = world.manager_address();
    let start = ["worker", "start", "--id", "thief", "--data-dir", "thief", "--manager", &address];
    let thief = world.daemon(&[&start[..], &["--token-file", "leaked"]].concat());
    let receipts = world.path("thief/certs/worker-thief/receipts");
    until("the worker has its receipt", || receipts.exists(), || thief.log());
    thief.end_by(Signal::TERM);

    let _manager = lose(&world, manager, &[]);
    world.line("approve --restored --yes").ok();
    let unknown = world.line("cert revoke --token 0123456789ab").failed(1, "CT-2102").stderr;
    assert!(unknown.contains("If a restore has lost it"), "{unknown}");
    let report = world.run(&["cert", "revoke", "--token", token]).ok().stdout;
    assert!(report.contains(&format!("by the token {token}")), "{report}");

    assert_eq!(world.daemon(&start).ended(), 1);
    world.line("approve --restored --yes").ok();
    assert_eq!(state(&world, "thief"), "");
}

#[test]
fn i10_operators_from_after_the_backup_go_with_their_token() {
    let world = World::new();
    let manager = world.manager();
    token_for(&world, "leaked", &["--role", "client", "--grant", "read", "--uses", "5"]);
    let tokens = world.line("token list --json").ok().json();
    let token = tokens["tokens"][0]["id"].as_str().unwrap();
    backup(&world);
    for id in ["eve", "mal"] {
        world.line(&format!("login {} --token-file leaked --id {id} --home {id}", login_url(&world))).ok();
    }
    let _manager = lose(&world, manager, &[]);
    world.line("approve --restored --yes").ok();
    let record = |id: &str| {
        let said = world.line(&format!("node list --home {id}")).stderr;
        let key = &said.split("--key ").nth(1).unwrap()[..8];
        world.line(&format!("approve --restored {id} --grant read --key {key} --yes"))
    };
    record("eve").ok();
    world.line("node list --home eve").ok();

    let report = world.run(&["cert", "revoke", "--token", token]).ok().stdout;
    assert!(report.contains("eve") && report.contains("nodes may accept them"), "{report}");
    assert_ne!(world.line("node list --home eve").code, 0);
    let refused = record("mal").failed(1, "CT-2201").stderr;
    assert!(refused.contains(token) && refused.contains("--replace"), "{refused}");
}
