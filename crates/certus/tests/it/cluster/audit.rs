//! `certus cluster audit`: its filters, and a log that was changed on the disk.

use redb::{Database, ReadableTable, Table, TableDefinition};
use serde_json::Value;

use crate::support::harness::{World, until};

fn audit(world: &World, options: &[&str]) -> Vec<Value> {
    let words = [&["cluster", "audit", "--json"][..], options].concat();
    world.run(&words).ok().json()["entries"].as_array().unwrap().clone()
}

#[test]
fn filters_select_entries() {
    let world = World::new();
    let manager = world.manager();
    for id in ["web-1", "web-2"] {
        world.token(&format!("{id}.token"), &["--id", id]);
    }
    let token = world.run(&["token", "list", "--json"]).ok().json()["tokens"][0]["id"].clone();
    let revoke = ["token", "revoke", token.as_str().unwrap()];
    world.run(&revoke).ok();
    assert_eq!(world.run(&revoke).code, 1, "it is revoked already");

    let refused = audit(&world, &["--refused"]);
    assert_eq!(refused.len(), 1, "{refused:#?}");
    assert_eq!((&refused[0]["event"], &refused[0]["from"]), (&"token_revoked".into(), &"127.0.0.1".into()));
    assert!(refused[0]["refused"].as_str().unwrap().starts_with("CT-"));
    let of_node = audit(&world, &["--node", "web-2"]);
    assert_eq!(of_node.len(), 1, "{of_node:#?}");
    assert_eq!(of_node[0]["facts"]["id"], "web-2");
    assert_eq!(audit(&world, &["--event", "token revoked"]).len(), 2);
    assert_eq!(audit(&world, &["--event", "token_revoked", "--last", "1"]), refused);

    assert_eq!(audit(&world, &["--since", "1h"]), audit(&world, &["--all"]));
    until("all are older than a second", || audit(&world, &["--since", "1s"]).is_empty(), || manager.log());
    assert_eq!(manager.end(), 0);
}

/// Changes the audit records of a manager that is stopped.
fn edit(world: &World, change: impl FnOnce(&mut Table<'_, &'static [u8], &'static [u8]>)) {
    let database = Database::open(world.path("m1/manager/store/state.redb")).unwrap();
    let txn = database.begin_write().unwrap();
    change(&mut txn.open_table(TableDefinition::new("audit")).unwrap());
    txn.commit().unwrap();
}

/// The last line of the listing, after a restart.
fn finding(world: &World) -> String {
    let manager = world.daemon(&["manager", "start", "--data-dir", "m1"]);
    manager.ready(&world.path("m1"));
    let said = world.run(&["cluster", "audit", "--all"]);
    assert_eq!(said.code, 3, "{}{}", said.stdout, said.stderr);
    assert_eq!(manager.end(), 0);
    said.stdout.lines().last().unwrap().to_owned()
}

#[test]
fn entries_that_were_changed_or_deleted_on_the_disk_are_named() {
    let world = World::new();
    let manager = world.manager();
    for name in ["1", "2", "3"] {
        world.token(name, &[]);
    }
    let last = audit(&world, &["--all"]).last().unwrap()["number"].as_u64().unwrap();
    assert_eq!(manager.end(), 0);

    edit(&world, |records| {
        let key = (last - 1).to_be_bytes();
        let mut record = records.get(&key[..]).unwrap().unwrap().value().to_vec();
        // The last byte of the time, after kind, version and number.
        record[17] ^= 1;
        records.insert(&key[..], &record[..]).unwrap();
    });
    let changed = format!("entry {last} does not link to the entry before it: the log was changed");
    assert_eq!(finding(&world), changed);

    edit(&world, |records| {
        let deleted = records.remove(&(last - 2).to_be_bytes()[..]).unwrap();
        assert!(deleted.is_some());
    });
    assert_eq!(finding(&world), format!("entry {} is missing: the log was changed", last - 2));
}
