//! A rule that an admin edits between a restore and the return of its withdrawal.

use certus_pki::jwt::{JwtKey, JwtKeys};
use certus_pki::{Grant, Lifetime, Role, Signer};
use certus_subjects::rules::{AdmissionRule, Condition};
use certus_subjects::{issuers, journal, nodes};

use super::{open_rules, run, steal_manager};
use crate::command::life_cycle::{BeginGeneration, LifeCycleCommand};
use crate::decide::tests::journal::{approve, give_back, lose};
use crate::decide::tests::restored::record;
use crate::decide::tests::rules::{is_live, join, rule, world};
use crate::tests::{START, World, id, key, manager, operator};

fn with_key(key: &str) -> AdmissionRule {
    AdmissionRule { keys: Some(key.into()), ..rule("staff", Role::Client, Grant::Operate) }
}

fn replace(rule: AdmissionRule) -> LifeCycleCommand {
    LifeCycleCommand::SetRule { rule, replace: true, by: operator() }
}

fn removal() -> LifeCycleCommand {
    LifeCycleCommand::RemoveRule { name: id("staff"), revoke: false, by: operator() }
}

/// Loses what `lost` does, and runs `edits`. A node joins before the first edit and after each. Returns whether the rule admits
/// once the journal is back, and which of those nodes are left.
fn after_return(lost: impl Fn(&mut World), edits: &[LifeCycleCommand]) -> (bool, Vec<bool>) {
    let mut world = world();
    run(&mut world, replace(with_key("stolen"))).unwrap();
    let backup = world.store.clone();
    lost(&mut world);
    let kept = lose(&mut world, &backup);
    approve(&mut world);
    let mut certs = vec![join(&mut world, "staff", "first").unwrap().cert];
    for (number, edit) in edits.iter().enumerate() {
        run(&mut world, edit.clone()).unwrap();
        if *edit != removal() {
            certs.push(join(&mut world, "staff", &format!("n{number}")).unwrap().cert);
        }
    }
    give_back(&mut world, &kept);
    (
        open_rules(&world).contains(&"staff".to_owned()),
        certs.into_iter().map(|cert| is_live(&world, cert)).collect(),
    )
}

#[test]
fn i10_no_edit_of_a_rule_keeps_what_was_withdrawn() {
    let withdrawals: [fn(&mut World); 3] = [
        |world| drop(run(world, replace(with_key("new"))).unwrap()),
        |world| drop(run(world, removal()).unwrap()),
        steal_manager,
    ];
    let old = || with_key("stolen");
    for (number, lost) in withdrawals.into_iter().enumerate() {
        for edited in [
            old(),
            AdmissionRule { lifetime: Some(Lifetime::from_minutes(50)), ..old() },
            AdmissionRule { claims: vec![Condition::new("team", "web")], ..old() },
            AdmissionRule { grant: Grant::Read, ..old() },
            AdmissionRule { audience: "another".into(), ..old() },
            with_key("stolen and new"),
        ] {
            let edits = [removal(), replace(edited)];
            for edits in [&edits[..], &edits[1..]] {
                assert_eq!(after_return(lost, edits), (false, vec![false; 2]), "{number}: {edits:?}");
            }
        }
    }
}

#[test]
fn i10_a_repeated_change_keeps_the_rule_and_only_the_nodes_that_came_after_it() {
    let lost = |world: &mut World| drop(run(world, replace(with_key("new"))).unwrap());
    let edits = [with_key("stolen and new"), with_key("new"), with_key("newer")].map(replace);
    assert_eq!(after_return(lost, &edits[1..2]), (true, vec![false, true]));
    assert_eq!(after_return(lost, &edits), (true, vec![false, false, true, true]));
    let relapse = [with_key("new"), with_key("stolen"), with_key("new")].map(replace);
    assert_eq!(after_return(lost, &relapse[..2]), (false, vec![false; 3]));
    assert_eq!(after_return(lost, &relapse), (true, vec![false, false, false, true]));
}

#[test]
fn i10_a_second_restore_hides_no_worker_of_a_revived_rule() {
    for (has_new_backup, is_receipt_first) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut world = world();
        let receipt = |world: &mut World, name| {
            let issued = join(world, "vms", name).unwrap();
            journal::receipt_for(&world.store, &issued.node, &issued.cert).unwrap().unwrap()
        };
        let restore = |world: &mut World, backup, generation| {
            world.store = backup;
            run(
                world,
                BeginGeneration {
                    backup_made_at: Some(START),
                    generation: Some(generation),
                    by: manager("m1"),
                },
            )
            .unwrap();
        };
        let first = world.store.clone();
        run(
            &mut world,
            replace(AdmissionRule { audience: "another".into(), ..rule("vms", Role::Worker, Grant::None) }),
        )
        .unwrap();
        let rightful = receipt(&mut world, "good");
        let kept = Vec::from_iter(journal::after(&world.store, 0).unwrap().into_iter().map(|row| row.entry));
        restore(&mut world, first.clone(), 10);
        approve(&mut world);
        let second = if has_new_backup { world.store.clone() } else { first };
        let wrongful = receipt(&mut world, "bad");
        restore(&mut world, second, 20);
        if !is_receipt_first {
            give_back(&mut world, &kept);
        }
        let receipts = vec![rightful.clone(), wrongful.clone()];
        run(&mut world, LifeCycleCommand::RecordWitness { witness: None, receipts, by: manager("m1") })
            .unwrap();
        let must_be_named =
            journal::is_from_lost_restore(&world.store, &wrongful.node, &wrongful.cert).unwrap();
        assert_eq!(must_be_named, is_receipt_first && !has_new_backup);
        give_back(&mut world, &kept);
        let revoked =
            [rightful, wrongful].map(|one| nodes::revocation(&world.store, &one.cert).unwrap().is_some());
        assert_eq!(revoked, [false, true], "{has_new_backup}, {is_receipt_first}");
    }
}

#[test]
fn a_worker_that_has_joined_anew_by_the_right_text_stays() {
    let mut world = world();
    let backup = world.store.clone();
    let change =
        replace(AdmissionRule { audience: "another".into(), ..rule("vms", Role::Worker, Grant::None) });
    run(&mut world, change.clone()).unwrap();
    let kept = lose(&mut world, &backup);
    approve(&mut world);
    let before = join(&mut world, "vms", "a").unwrap().cert;
    run(&mut world, change).unwrap();
    let after = join(&mut world, "vms", "a").unwrap().cert;
    give_back(&mut world, &kept);
    assert!(!is_live(&world, before) && is_live(&world, after));
}

#[test]
fn a_lost_change_is_shown_although_its_rule_is_gone() {
    let mut world = world();
    let backup = world.store.clone();
    run(&mut world, replace(with_key("new"))).unwrap();
    let kept = lose(&mut world, &backup);
    run(&mut world, removal()).unwrap();
    give_back(&mut world, &kept);
    assert!(journal::after(&world.store, 0).unwrap().iter().any(|row| row.returned_by.is_some()));
}

#[test]
fn a_further_key_is_no_withdrawal() {
    let keys = [key(), key()].map(|key| JwtKey::new(key.public_key().clone()));
    let with = |keys: &[JwtKey]| replace(with_key(&JwtKeys::new(keys.to_vec()).to_jwks()));
    for (later, stays) in [(&keys[..], true), (&keys[1..], false)] {
        let mut world = world();
        run(&mut world, with(&keys[..1])).unwrap();
        let backup = world.store.clone();
        run(&mut world, with(later)).unwrap();
        let kept = lose(&mut world, &backup);
        give_back(&mut world, &kept);
        assert_eq!(open_rules(&world).contains(&"staff".to_owned()), stays);
    }
}

#[test]
fn i10_a_repeated_change_spares_no_worker_that_was_recorded_after_a_second_restore() {
    let mut world = world();
    let first = world.store.clone();
    let change =
        replace(AdmissionRule { audience: "another".into(), ..rule("vms", Role::Worker, Grant::None) });
    run(&mut world, change.clone()).unwrap();
    let kept = lose(&mut world, &first);
    approve(&mut world);
    let second = world.store.clone();
    let bad = join(&mut world, "vms", "bad").unwrap();
    let receipts = Vec::from_iter(journal::receipt_for(&world.store, &bad.node, &bad.cert).unwrap());
    world.store = second;
    run(&mut world, BeginGeneration { backup_made_at: Some(START), generation: None, by: manager("m1") })
        .unwrap();
    run(&mut world, change).unwrap();
    run(&mut world, LifeCycleCommand::RecordWitness { witness: None, receipts, by: manager("m1") }).unwrap();
    let issuer = issuers::issuer(&world.store, &bad.cert.issuer).unwrap().unwrap();
    record(&mut world, &[bad.der, issuer.der]).unwrap();
    assert!(is_live(&world, bad.cert));
    give_back(&mut world, &kept);
    assert!(!is_live(&world, bad.cert));
}
