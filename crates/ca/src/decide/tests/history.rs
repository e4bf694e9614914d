//! Tests of the rows that decisions read in place of the audit log.

use std::ops::Bound::Unbounded;

use certus_pki::{Feature, Grant, Lifetime, Reason, Role};
use certus_subjects::blocks::{self, BlockTarget};
use certus_subjects::store::{Row, Store, Table, View};

use super::rules::{join, rule};
use crate::command::life_cycle::LifeCycleCommand;
use crate::tests::{self, World, id, identity, operator};

fn history_rows(world: &World) -> Vec<Row> {
    let mut rows = world.store.scan(Table::Meta, Unbounded, Unbounded, usize::MAX).unwrap();
    let prefixes = ["tenure/", "enrolled/", "past change/"];
    rows.retain(|(key, _)| prefixes.iter().any(|prefix| key.starts_with(prefix.as_bytes())));
    rows
}

fn set_rule(world: &mut World) {
    let rule = rule("staff", Role::Client, Grant::Read);
    world.apply(&LifeCycleCommand::SetRule { rule, replace: true, by: operator() }.into()).unwrap();
}

fn log_in(world: &mut World, times: usize) {
    for _ in 0..times {
        join(world, "staff", "ann").unwrap();
        world.wait(Lifetime::from_hours(1));
    }
}

/// Ann logs in, and is deleted with her rule. Returns a cluster in which only the history knows her.
fn with_deleted_login(features: &[Feature]) -> World {
    let mut world = World::without_features();
    world.use_features(features);
    world.worker(1, "web-1");
    set_rule(&mut world);
    log_in(&mut world, 2);
    world.wait(Lifetime::from_hours(72));
    let (node, by) = (identity(Role::Client, "ann"), tests::manager("m1"));
    world.apply(&LifeCycleCommand::Forget { node, by }.into()).unwrap();
    world
        .apply(&LifeCycleCommand::RemoveRule { name: id("staff"), revoke: false, by: operator() }.into())
        .unwrap();
    world
}

#[test]
fn an_upgraded_cluster_blocks_a_deleted_login_without_its_audit_log() {
    let (safe_defaults, baseline) = Feature::KNOWN.split_last().unwrap();
    let mut upgraded = with_deleted_login(baseline);
    assert_eq!(history_rows(&upgraded), []);
    upgraded.use_features(&[*safe_defaults]);
    let new = with_deleted_login(Feature::KNOWN);
    assert_eq!(history_rows(&upgraded).len(), history_rows(&new).len());
    for mut world in [upgraded, new] {
        for (key, _) in world.store.scan(Table::Audit, Unbounded, Unbounded, usize::MAX).unwrap() {
            world.store.delete(Table::Audit, &key).unwrap();
        }
        let target = BlockTarget::Id(identity(Role::Client, "ann"));
        let (reason, message) = (Reason::PrivilegeWithdrawn, String::new());
        world
            .apply(
                &LifeCycleCommand::Block { target: target.clone(), reason, message, by: operator() }.into(),
            )
            .unwrap();
        let subjects = blocks::block(&world.store, &target).unwrap().unwrap().subjects;
        assert_eq!(Vec::from_iter(subjects.iter().map(|subject| subject.sub.as_str())), ["ann"]);
    }
}

#[test]
fn further_logins_add_no_history() {
    let mut world = World::initialised();
    set_rule(&mut world);
    log_in(&mut world, 1);
    let rows = history_rows(&world).len();
    log_in(&mut world, 20);
    assert_eq!(history_rows(&world).len(), rows);
}
