//! A token is revoked with its holders after a restore, which has lost some of them.

use rustix::process::Signal;

use super::{backup, lose, state};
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
