//! The dashboard in Chromium. `walk.mjs` has the steps; `CERTUS_BROWSER=full` adds every page in every view.
//!
//! `CERTUS_SCREENSHOTS` names a directory for a picture of each view, and `CERTUS_FIREFOX` a Firefox to use instead.

use std::path::Path;
use std::process::Command;

use test_requirements::{has_program, missing};

use super::fixture::{Dashboard, Shop, worker};
use crate::support::approvals::{login_url, waiting};
use crate::support::cluster::Group;
use crate::support::harness::until;

#[test]
fn every_page_is_accessible_and_a_revocation_needs_only_the_keyboard() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let tools = root.join("../../target/tools/browser");
    if !has_program("chromium") || !has_program("node") {
        return;
    }
    if !tools.join("node_modules/playwright-core").exists() {
        return missing("playwright-core is not installed (.ci/run --install-only)");
    }
    let is_full = std::env::var_os("CERTUS_BROWSER").is_some_and(|value| value == "full");
    let mut shop = Shop::in_group(if is_full { Group::of_three() } else { Group::of_one(&[]) });
    let sleeper = worker(&shop.group, "sleeper", "listeners: []", &["--leaf-lifetime", "20s"]);
    let world = &shop.group.world;
    world.run(&["token", "create", "--service", "--san", "*.apps.internal"]).ok();
    world.line("workload allow shop --on web-*").ok();
    world.line("key new --out issuer.key").ok();
    world.write("issuer.json", &world.line("jwt keys issuer.key").ok().stdout);
    world.line("admit add ci --issuer ci --keys issuer.json --claim sub=job").ok();
    let login = world.daemon(&["--home", "bob", "login", &login_url(world), "--id", "bob"]);
    until("bob waits", || !waiting(world).is_empty(), || login.log());
    shop.reported();
    if is_full {
        let follower = shop.group.follower();
        shop.group.kill(&follower);
        shop.reported();
    }
    let world = &shop.group.world;
    let dashboard = Dashboard::start(world, &["--write"]);
    let mut walk = Command::new("node");
    walk.arg(root.join("tests/it/observing/walk.mjs"))
        .arg(tools)
        .arg(&dashboard.url)
        .arg(sleeper.pid().as_raw_nonzero().to_string())
        .arg(&waiting(world)[0]["key_hash"].as_str().unwrap()[..4]);
    walk.env("HOME", world.path("user"));
    world.run_with(walk, "").ok();
    assert_eq!(world.run(&["explain", "web-2", "--json"]).json()["state"], "revoked");
}
