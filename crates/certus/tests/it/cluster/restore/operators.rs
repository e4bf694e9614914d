//! Operators who were removed or lowered after the backup do not outlast a restore.

use std::time::{SystemTime, UNIX_EPOCH};

use rustix::process::Signal;

use super::{backup, join, lose, restore, state, token_for, worker};
use crate::support::approvals::login_url;
use crate::support::cluster::issuers::intermediate_of;
use crate::support::harness::{World, port, until};

fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

/// Lets an admin log in with the home `id`. `options` are for the creation of her token.
fn admin(world: &World, id: &str, options: &[&str]) {
    token_for(world, "op.token", &[&["--role", "client", "--grant", "admin", "--id", id], options].concat());
    world.line(&format!("login {} --token-file op.token --home {id}", login_url(world))).ok();
}

#[test]
fn i10_operators_of_the_backup_wait_for_the_approval_and_lose_what_they_have_delegated() {
    let world = World::new();
    let manager = world.manager();
    let web = worker(&world, "web", &world.manager_address(), "");
    let stale = worker(&world, "stale", &world.manager_address(), "");
    world.line("block add worker/thief").ok();
    for id in ["ann", "bob"] {
        admin(&world, id, &[]);
    }
    backup(&world);
    stale.end_by(Signal::TERM);
    admin(&world, "new", &[]);
    world.line("cluster operators grant ann read").ok();
    world.line("cluster operators remove bob").ok();
    world.line("block add worker/nobody --wait").ok();
    web.end_by(Signal::TERM);
    let manager = lose(&world, manager, &[]);
    let _stale = world.daemon(&["worker", "start", "--data-dir", "stale", "--config", "stale.yaml"]);
    until("the stale worker is back", || state(&world, "stale") == "ok", || manager.log());
    world.line("node list --home bob").ok();
    for command in ["token create", "node remove web --yes"] {
        world.line(&format!("{command} --home bob")).failed(1, "CT-4143");
    }

    world.line("approve --restored --yes").ok();
    world.line("cluster operators grant ann admin").ok();
    admin(&world, "ann2", &["--home", "ann"]);
    world.line("block remove worker/thief --home ann").ok();
    world.line("cert issue --cluster --role client postgres --home ann").ok();
    let said = world.line("node list --home new").stderr;
    let key = &said.split("--key ").nth(1).unwrap()[..8];
    world.line(&format!("approve --restored new --grant admin --key {key} --yes --home ann")).ok();
    let _web = world.daemon(&["worker", "start", "--data-dir", "web", "--config", "web.yaml"]);
    let misused =
        || world.line("approve --restored --dry-run --json").ok().json()["restore"]["misused_by"].to_string();
    until("the approval names her", || misused().contains("client/ann"), || manager.log());
    until("bob is out", || world.line("node list --home bob").code != 0, || manager.log());
    assert!(!misused().contains("bob"));
    assert!(world.line("block list").ok().stdout.contains("worker/thief"));
    world.line("cert revoke postgres.crt").failed(1, "CT-2214");
    for id in ["ann", "ann2", "new"] {
        assert_ne!(world.line(&format!("token create --home {id}")).code, 0, "{id}");
    }
}

#[test]
fn i10_without_an_identity_at_the_restore_only_a_new_admin_approves() {
    let world = World::new();
    let manager = world.manager();
    let _web = worker(&world, "web", &world.manager_address(), "");
    admin(&world, "ann", &[]);
    backup(&world);
    let manager = lose(&world, manager, &["--home", "new"]);
    until("every worker of the backup is back", || state(&world, "web") == "ok", || manager.log());
    world.line("approve --restored --yes --home ann").failed(1, "CT-4143");
    world.line("cluster operators create --data-dir m1 --id new --home new").ok();
    let said = world.line("approve --restored --yes --home new").ok().stdout;
    assert!(
        said.contains("confirm them: ann, ") && !said.contains("new,") && !said.contains("new\n"),
        "{said}"
    );
    world.line("token create --home ann").ok();
    // Only a worker that has joined after the backup may know of her removal, and the cluster does not know that worker.
    for command in [
        "token create --role manager --id m2",
        "cluster operators grant ann admin",
        "node remove client/new --yes",
        "cluster root rotate --dry-run",
        "cert issue --cluster --role client postgres",
    ] {
        world.line(&format!("{command} --home ann")).failed(1, "CT-4143");
    }
    let listed = world.line("cluster operators --json --home ann").ok().json();
    assert!(
        listed["operators"][0]["id"] == "ann" && listed["operators"][0]["unconfirmed"] == true,
        "{listed}"
    );
    let planned = world.line("cluster operators grant ann admin --dry-run --json --home new").ok().json();
    assert_eq!(planned["effects"][0]["outcome"], "grant_changed", "{planned}");
    world.line("cluster operators grant ann admin --home new").ok();
    world.line("token create --role manager --id m2 --home ann").ok();
}

#[test]
fn i10_a_removed_admin_cannot_silence_the_only_worker_that_knows() {
    for silence in
        ["node remove web --yes", "cert revoke web --reason key-compromise", "cert revoke --intermediate"]
    {
        let world = World::new();
        let manager = world.manager();
        let (second, at_second) = join(&world, "m2");
        admin(&world, "ann", &[]);
        let stale = worker(&world, "stale", &world.manager_address(), "");
        let is_by_issuer = silence.contains("--intermediate");
        let early = (!is_by_issuer).then(|| worker(&world, "web", &at_second, ""));
        worker(&world, "bob", &at_second, "").end_by(Signal::TERM);
        world.line("cluster crl --output all.crl").ok();
        backup(&world);
        stale.end_by(Signal::TERM);
        let web = early.unwrap_or_else(|| worker(&world, "web", &at_second, ""));
        world.line("cluster operators remove ann").ok();
        world.line("block add worker/nobody --wait").ok();
        web.end_by(Signal::TERM);
        second.end_by(Signal::KILL);
        let manager = lose(&world, manager, &[]);
        let _stale = world.daemon(&["worker", "start", "--data-dir", "stale", "--config", "stale.yaml"]);
        world.line("cert revoke bob").ok();
        world.line("approve --restored --yes").ok();
        world.line("cluster operators grant ann admin").ok();
        let id = if is_by_issuer {
            intermediate_of(&world, "web/certs/worker-web/node.crt")
        } else {
            String::new()
        };
        world.line(&format!("--home ann {silence} {id}")).ok();

        // With a token, the start asks the managers before the node runs.
        let token = if silence.contains("compromise") { &["--token-file", "web.token"][..] } else { &[] };
        let web = world
            .daemon(&[&["worker", "start", "--data-dir", "web", "--config", "web.yaml"], token].concat());
        let misused = || {
            world.line("approve --restored --dry-run --json").ok().json()["restore"]["misused_by"].to_string()
        };
        until(silence, || misused().contains("client/ann"), || web.log() + &manager.log());
        assert_ne!(world.line("token create --home ann").code, 0, "{silence}");
    }
}

#[test]
fn i10_a_manager_that_a_removed_admin_has_let_join_is_named_until_its_removal() {
    let world = World::new();
    let manager = world.manager();
    let [web, stale] = ["web", "stale"].map(|id| worker(&world, id, &world.manager_address(), ""));
    admin(&world, "ann", &[]);
    backup(&world);
    stale.end_by(Signal::TERM);
    world.line("cluster operators remove ann").ok();
    world.line("block add worker/nobody --wait").ok();
    web.end_by(Signal::TERM);
    let manager = lose(&world, manager, &[]);
    let _stale = world.daemon(&["worker", "start", "--data-dir", "stale", "--config", "stale.yaml"]);
    world.line("approve --restored --yes").ok();
    world.line("cluster operators grant ann admin").ok();
    token_for(&world, "m2.token", &["--role", "manager", "--id", "m2", "--home", "ann"]);
    let (at, own) = (world.manager_address(), port());
    let _second = world.start(
        "m2",
        &format!("manager join --manager {at} --token-file m2.token --id m2 --listen 127.0.0.1:{own}"),
    );
    until("m2 is a member", || world.line("manager list").stdout.contains("m2"), || manager.log());

    let _web = world.daemon(&["worker", "start", "--data-dir", "web", "--config", "web.yaml"]);
    let remedy = "manager remove m2 --compromised";
    let is_named = || world.line("cluster status").stdout.contains(remedy);
    until("the status names m2", is_named, || manager.log());
    assert!(world.line("approve --restored --yes").ok().stdout.contains(remedy) && is_named());
    world.line(&format!("{remedy} --yes")).ok();
    assert!(!is_named());
}

#[test]
fn a_restore_by_an_operator_who_was_no_admin_in_the_backup_prints_the_step_for_one() {
    let world = World::new();
    let _manager = world.manager();
    admin(&world, "ann", &[]);
    world.line("cluster operators grant ann read").ok();
    backup(&world);
    let has_step = |options: &[&str]| {
        restore(&world, options).ok().stderr.contains("\nthen      certus cluster operators create")
    };
    assert!(has_step(&["--data-dir", "a", "--home", "ann"]) && !has_step(&["--data-dir", "b1"]));
}

#[test]
fn i10_a_worker_from_between_two_restores_of_one_backup_is_recorded_only_by_name() {
    let world = World::new();
    let manager = world.manager();
    backup(&world);
    let _early = worker(&world, "early", &world.manager_address(), "");
    let manager = lose(&world, manager, &[]);
    world.line("approve --restored --yes").ok();
    let _late = worker(&world, "late", &world.manager_address(), "");
    // Within one second, both restores would have the same generation.
    let _manager = lose(&world, manager, &["--generation", "9000000000"]);
    let ask = || world.line("approve --restored --dry-run").ok().stdout;
    let is_decided = |said: String| {
        said.contains("would record early")
            && said.contains("skipped   late   it joined after another restore")
    };
    until("both have returned their receipts", || is_decided(ask()), ask);
    world.line("approve --restored late --yes").ok();
}

#[test]
fn i10_admins_wait_for_a_confirmation_and_a_removed_worker_returns_its_revocations() {
    let world = World::new();
    let manager = world.manager();
    let [web, stale] = ["web", "stale"].map(|id| worker(&world, id, &world.manager_address(), ""));
    for id in ["ann", "bob", "cat"] {
        admin(&world, id, &[]);
    }
    world.line("cluster operators grant cat operate").ok();
    world.line("cert issue --cluster --role client early").ok();
    backup(&world);
    stale.end_by(Signal::TERM);
    world.line("cert issue --cluster --role client late").ok();
    for command in [
        "cert revoke early.crt",
        "cert revoke late.crt",
        "cluster operators remove ann",
        "block add worker/nobody --wait",
    ] {
        world.line(command).ok();
    }
    web.end_by(Signal::TERM);
    let manager = lose(&world, manager, &[]);
    let _stale = world.daemon(&["worker", "start", "--data-dir", "stale", "--config", "stale.yaml"]);
    let said = world.line("approve --restored --yes").ok().stdout;
    assert!(
        said.contains("operators: cat (operate)\n") && said.contains("confirm them: ann, bob\n"),
        "{said}"
    );
    world.line("node remove web --yes --home cat").ok();
    world.line("approve --restored --yes").ok();
    let takeover = |id: &str| world.line(&format!("token create --role manager --id m2 --home {id}"));
    takeover("ann").failed(1, "CT-4143");
    assert!(takeover("bob").stderr.contains("cluster operators grant bob admin"));
    world.line("cluster operators grant bob admin").ok();
    takeover("bob").ok();

    let web = world.daemon(&["worker", "start", "--data-dir", "web", "--config", "web.yaml"]);
    let ask = || world.line("approve --restored --dry-run").ok().stdout;
    let is_back = |said: String| {
        ["revoked   early", "revoked   (a certificate from after the backup)", "ann was blocked"]
            .iter()
            .all(|one| said.contains(one))
    };
    until("web has returned its entries", || is_back(ask()), || ask() + &web.log() + &manager.log());
    for file in ["early.crt", "late.crt"] {
        world.line(&format!("cert revoke {file}")).failed(1, "CT-2214");
    }
}

#[test]
fn i10_returned_revocations_outlast_their_worker_and_a_restart_of_the_manager() {
    let world = World::new();
    let manager = world.manager();
    let web = worker(&world, "web", &world.manager_address(), "");
    world.line("cert issue --cluster --role client bob").ok();
    backup(&world);
    world.line("cert revoke bob --wait").ok();
    let manager = lose(&world, manager, &[]);
    super::waiting(&world, &[("revocations", 1)]);
    web.end_by(Signal::KILL);
    manager.end_by(Signal::TERM);
    let manager = world.daemon(&["manager", "start", "--data-dir", "m1"]);
    manager.ready(&world.path("m1"));
    world.line("node remove web --yes").ok();
    assert!(world.line("approve --restored --yes").ok().stdout.contains("revoked   bob"));
    world.line("cert revoke bob.crt").failed(1, "CT-2214");
}

#[test]
fn i10_a_recorded_key_gives_no_grant_to_the_key_that_it_has_replaced() {
    let world = World::new();
    let manager = world.manager();
    admin(&world, "ann", &[]);
    backup(&world);
    let admitted = now();
    until("a second has passed", || now() > admitted, String::new);
    token_for(&world, "op.token", &["--role", "client", "--grant", "admin", "--id", "ann", "--replace"]);
    world.line(&format!("login {} --token-file op.token --home later", login_url(&world))).ok();
    let _manager = lose(&world, manager, &[]);
    world.line("approve --restored --yes").ok();
    assert!(
        ["cluster operators", "cluster status"]
            .iter()
            .all(|line| world.line(line).stdout.contains("only the permission level operate"))
    );
    let said = world.line("node list --home later").stderr;
    let key = &said.split("--key ").nth(1).unwrap()[..8];
    // The replaced key has the newest certificate on record.
    let called = now();
    until("a second has passed", || now() > called, String::new);
    world.line("cert rotate --home ann").ok();
    let refused = world.line("cluster operators grant ann admin").failed(1, "CT-4143");
    let serial = refused.stderr.split("cert revoke ").nth(1).unwrap().trim();
    world.line(&format!("cert revoke {serial} --home ann")).failed(1, "CT-4143");
    world.line(&format!("approve --restored ann --grant admin --key {key} --yes")).ok();
    world.line("token create --home later").ok();
    world.line("token create --home ann").failed(1, "CT-4143");
}

#[test]
fn i10_a_removed_worker_returns_the_theft_of_a_manager_and_what_came_after_it() {
    let world = World::new();
    let manager = world.manager();
    let web = worker(&world, "web", &world.manager_address(), "");
    backup(&world);
    let (_second, _) = join(&world, "m2");
    world.line("manager remove m2 --compromised --yes").ok();
    // More than one request holds.
    for number in 0..60 {
        world.line(&format!("block add worker/vm-{number}")).ok();
    }
    world.line("block add worker/last --wait").ok();
    web.end_by(Signal::TERM);
    let manager = lose(&world, manager, &[]);
    world.line("cluster operators create --data-dir m1 --force").ok();
    world.line("node remove web --yes").ok();
    let web = world.daemon(&["worker", "start", "--data-dir", "web", "--config", "web.yaml"]);
    let is_back = || world.line("block list").ok().stdout.contains("worker/last");
    until("the last entry is on record", is_back, || web.log() + &manager.log());
    assert_ne!(super::waiting(&world, &[])["distrusted"], serde_json::json!([]));
}
