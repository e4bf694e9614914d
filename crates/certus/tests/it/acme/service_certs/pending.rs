//! The status, the lists and `doctor` name what waits for an operator or a holder.

use serde_json::{Value, json};

use crate::acme::service_certs::{NAME, agents, listed, manager};
use crate::support::harness::{World, port, until};

fn outstanding(world: &World, kind: &str) -> Value {
    world.run(&["cluster", "status", "--json"]).ok().json()["outstanding"][kind]["names"].clone()
}

#[test]
fn a_service_that_does_not_renew_is_named_until_its_account_ends() {
    let Some(world) = World::with_clock() else { return };
    let manager = manager(&world, port());
    let token = agents(&world, &manager, &["a"], &["--leaf-lifetime", "1h", "--profile", "mutual"]);
    world.advance_clock("50m");
    until("it is overdue", || outstanding(&world, "overdue_services") == json!([NAME]), || manager.log());
    let doctor = world.run(&["doctor"]).stdout;
    assert!(doctor.contains("CT-3327: the certificate of web.apps.internal"), "{doctor}");
    world.run(&["token", "revoke", &token]).ok();
    assert_eq!(outstanding(&world, "overdue_services"), json!([]));
}

#[test]
fn a_rotation_names_what_it_waits_for_and_lists_show_lost_trust() {
    let world = World::new();
    let manager = manager(&world, port());
    agents(&world, &manager, &["a"], &[]);
    world.run(&["cluster", "root", "rotate", "--yes"]).ok();
    assert_eq!(outstanding(&world, "finish_waits_for"), json!([NAME]));
    assert!(world.run(&["cert", "list", "--services"]).ok().stdout.contains("should renew now"));
    world.run(&["cluster", "root", "rotate", "--finish", "--force", "--yes"]).ok();
    assert_eq!(outstanding(&world, "finish_waits_for"), json!([]));
    assert_eq!(listed(&world, "--services")[0]["state"], "untrusted");
}

#[test]
fn issuers_retire_and_accounts_wait_for_a_confirmation() {
    let world = World::new();
    let manager = manager(&world, port());
    agents(&world, &manager, &["a"], &[]);
    world.write_secret(
        "token",
        &world.run(&["token", "create", "--role", "manager", "--id", "m2"]).ok().stdout,
    );
    let (address, listen) = (world.manager_address(), format!("127.0.0.1:{}", port()));
    let join = ["manager", "join", "--manager", &address, "--token-file", "token", "--data-dir", "m2"];
    world.run(&[&join[..], &["--listen", &listen, "--learner", "--no-start"]].concat()).ok();
    let status = || world.run(&["cluster", "status"]).ok().stdout;
    let issuers =
        |status: &str| status.lines().filter(|line| line.contains("m2: intermediate for nodes")).count();
    assert_eq!(issuers(&status()), 1, "{}", status());
    world.run(&["manager", "remove", "m2", "--yes"]).ok();
    let planned = status();
    assert!(
        planned.contains("retiring   intermediate CAs of m2, until") && issuers(&planned) == 0,
        "{planned}"
    );

    world.run(&["manager", "remove", "m2", "--compromised", "--yes"]).ok();
    let account = || world.run(&["acme", "accounts", "--json"]).ok().json()["accounts"][0].clone();
    assert!(account()["suspended_at"].is_string() && !status().contains("retiring"), "{}", status());
    assert_eq!(outstanding(&world, "suspended_accounts"), json!([account()["id"]]));
    let confirm =
        |options: &[&str]| world.run(&[&["acme", "confirm", "--json"], options].concat()).ok().json();
    assert_eq!(confirm(&["--unchanged-since", "2020-01-01"])["confirmed"], 0, "it was created later");
    let id = account()["id"].as_str().unwrap().to_owned();
    confirm(&[&id, "--dry-run"]);
    assert_eq!(confirm(&[&id])["confirmed"], 1);
    assert_eq!(
        (account()["suspended_at"].clone(), outstanding(&world, "suspended_accounts")),
        (Value::Null, json!([]))
    );
}
