//! Withdrawals of tokens reach the operators that a restore has lost.

use certus_pki::{Grant, Lifetime, Reason, Role, TokenId};
use certus_subjects::blocks::{self, BlockTarget};
use certus_subjects::decision::{Issued, Reply};
use certus_subjects::nodes::{self, HolderKind, JoinRequest, Target};
use certus_subjects::roots;
use certus_subjects::tokens::{CreateToken, Selection};

use super::restored_tokens::{lose_again, revoke_all};
use super::{client, run, unblock};
use crate::command::life_cycle::LifeCycleCommand;
use crate::decide::tests::journal::{approve, give_back, lose};
use crate::decide::tests::restored::record;
use crate::decide::tests::rules::world;
use crate::tests::{World, id, key, operator};
use crate::views::report::{Outcome, Subject};

/// Creates a token for one operator, or for any.
fn operator_token(world: &mut World, number: u8, name: Option<&str>) -> TokenId {
    let (id, uses) = (name.map(id), if name.is_some() { 1 } else { 5 });
    world
        .create(CreateToken { role: Role::Client, grant: Grant::Read, id, uses, ..world.token(number) })
        .unwrap()
}

fn log_in(world: &mut World, number: u8, name: &str) -> Issued {
    let request = JoinRequest { role: Role::Client, ..world.request(number, name, &key()) };
    let command = world.admit(&request).unwrap();
    match world.apply(&command).unwrap() {
        Reply::Admitted(issued) => issued,
        other => panic!("{other:?}"),
    }
}

fn is_in(world: &mut World, operator: &Issued) -> bool {
    world.renew(&operator.node, operator.cert, &key()).is_ok()
}

#[test]
fn i10_an_operator_who_may_have_joined_with_a_revoked_token_stays_out() {
    for (is_named, is_recorded_first) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut world = world();
        let leaked = operator_token(&mut world, 1, is_named.then_some("eve"));
        operator_token(&mut world, 2, Some("ann"));
        let old = {
            operator_token(&mut world, 3, Some("old"));
            log_in(&mut world, 3, "old")
        };
        let backup = world.store.clone();
        let [eve, ann] = [(1, "eve"), (2, "ann")].map(|(number, name)| log_in(&mut world, number, name));
        lose(&mut world, &backup);
        approve(&mut world);
        operator_token(&mut world, 4, Some("new"));
        let new = log_in(&mut world, 4, "new");
        for is_first in [true, false] {
            if is_first == is_recorded_first {
                for lost in [&eve, &ann] {
                    let _ = record(&mut world, std::slice::from_ref(&lost.der));
                }
            }
            if is_first {
                revoke_all(&mut world, Selection::Token(leaked));
            }
        }
        // Nothing shows which token `ann` has used, unless the leaked one is for another id.
        let are_in = [&eve, &ann, &old, &new].map(|operator| is_in(&mut world, operator));
        assert_eq!(are_in, [false, is_named, true, true], "{is_named} {is_recorded_first}");
        let block = blocks::block(&world.store, &BlockTarget::Id(eve.node)).unwrap();
        assert_eq!(block.is_some(), is_named || is_recorded_first);
    }
}

#[test]
fn a_token_that_was_used_up_in_the_backup_has_no_lost_holders() {
    let mut world = world();
    let used =
        world.create(CreateToken { role: Role::Client, grant: Grant::Read, ..world.token(1) }).unwrap();
    log_in(&mut world, 1, "eve");
    let backup = world.store.clone();
    operator_token(&mut world, 2, None);
    let lost = ["ann", "bob"].map(|name| log_in(&mut world, 2, name));
    lose(&mut world, &backup);
    approve(&mut world);
    record(&mut world, std::slice::from_ref(&lost[0].der)).unwrap();
    revoke_all(&mut world, Selection::Token(used));
    record(&mut world, std::slice::from_ref(&lost[1].der)).unwrap();
    assert!(lost.iter().all(|operator| is_in(&mut world, operator)));
}

#[test]
fn i10_a_late_revocation_of_holders_reaches_a_recorded_operator() {
    let mut world = world();
    let leaked = operator_token(&mut world, 1, None);
    let backup = world.store.clone();
    let eve = log_in(&mut world, 1, "eve");
    lose(&mut world, &backup);
    revoke_all(&mut world, Selection::Token(leaked));
    let kept = lose_again(&mut world, backup);
    approve(&mut world);
    record(&mut world, std::slice::from_ref(&eve.der)).unwrap();
    give_back(&mut world, &kept);
    assert!(nodes::revocation(&world.store, &eve.cert).unwrap().is_some());
    assert!(!is_in(&mut world, &eve));
}

#[test]
fn i10_a_revocation_of_holders_outlasts_a_backup_from_before_the_token_or_after_its_use() {
    for (first, second) in [(1, 0), (1, 2)] {
        let mut world = world();
        let mut backups = vec![world.store.clone()];
        world.wait(Lifetime::from_secs(10));
        let leaked = operator_token(&mut world, 1, None);
        backups.push(world.store.clone());
        let eve = log_in(&mut world, 1, "eve");
        backups.push(world.store.clone());
        lose(&mut world, &backups[first]);
        revoke_all(&mut world, Selection::Token(leaked));
        let kept = lose_again(&mut world, backups[second].clone());
        give_back(&mut world, &kept);
        approve(&mut world);
        assert!(record(&mut world, std::slice::from_ref(&eve.der)).is_err(), "{second}");
        assert!(!is_in(&mut world, &eve), "{second}");
    }
}

#[test]
fn i10_a_holder_who_took_a_freed_id_goes_with_the_token() {
    for is_recorded_first in [false, true] {
        let mut world = world();
        operator_token(&mut world, 2, Some("dave"));
        let dave = log_in(&mut world, 2, "dave").node;
        let leaked = operator_token(&mut world, 1, None);
        let backup = world.store.clone();
        world.revoke(Target::Node(dave.clone())).unwrap();
        run(&mut world, unblock(BlockTarget::Id(dave), operator())).unwrap();
        let thief = log_in(&mut world, 1, "dave");
        let kept = lose(&mut world, &backup);
        give_back(&mut world, &kept);
        approve(&mut world);
        if is_recorded_first {
            record(&mut world, std::slice::from_ref(&thief.der)).unwrap();
        }
        revoke_all(&mut world, Selection::Token(leaked));
        assert!(record(&mut world, std::slice::from_ref(&thief.der)).is_err());
        assert!(!is_in(&mut world, &thief), "{is_recorded_first}");
    }
}

#[test]
fn the_report_names_a_holder_who_has_joined_again() {
    let mut world = world();
    let leaked = operator_token(&mut world, 1, None);
    log_in(&mut world, 1, "eve");
    let own = CreateToken {
        role: Role::Client,
        grant: Grant::Read,
        id: Some(id("eve")),
        replace: true,
        ..world.token(2)
    };
    world.create(own).unwrap();
    log_in(&mut world, 2, "eve");
    let effects = revoke_all(&mut world, Selection::Token(leaked)).effects;
    let stays = effects.iter().find(|effect| effect.outcome == Outcome::StillOpen);
    assert_eq!(stays.map(|effect| effect.subject), Some(Subject::Holder(HolderKind::Operator)));
}

#[test]
fn i10_a_compromise_reaches_the_lost_holders_of_her_tokens() {
    let mut world = world();
    world.admin(2, "ann");
    let hers =
        CreateToken { role: Role::Client, grant: Grant::Read, uses: 5, by: client("ann"), ..world.token(1) };
    world.create(hers).unwrap();
    let backup = world.store.clone();
    let pals = ["early", "late"].map(|name| log_in(&mut world, 1, name));
    lose(&mut world, &backup);
    approve(&mut world);
    record(&mut world, std::slice::from_ref(&pals[0].der)).unwrap();
    run(&mut world, LifeCycleCommand::ReportOperator { node: client("ann"), by: operator() }).unwrap();
    assert!(record(&mut world, std::slice::from_ref(&pals[1].der)).is_err());
    assert!(!pals.iter().any(|pal| is_in(&mut world, pal)));
}

#[test]
fn a_compromise_names_the_operators_that_a_lost_token_may_have_admitted() {
    let mut world = world();
    world.admin(2, "ann");
    let backup = world.store.clone();
    let hers = CreateToken { role: Role::Client, grant: Grant::Read, by: client("ann"), ..world.token(1) };
    world.create(hers).unwrap();
    let pal = log_in(&mut world, 1, "pal");
    lose(&mut world, &backup);
    approve(&mut world);
    record(&mut world, std::slice::from_ref(&pal.der)).unwrap();
    world.wait(Lifetime::from_secs(10));
    world.admin(3, "new");
    for (name, is_named) in [("new", false), ("ann", true)] {
        let report = LifeCycleCommand::ReportOperator { node: client(name), by: operator() };
        let mut effects = run(&mut world, report).unwrap().effects;
        effects.retain(|effect| effect.subject == Subject::Holder(HolderKind::Operator));
        for outcome in [Outcome::StillOpen, Outcome::Unrecorded] {
            assert_eq!(effects.iter().any(|effect| effect.outcome == outcome), is_named, "{name}");
        }
    }
}

#[test]
fn a_revocation_of_holders_spares_those_who_join_after_it() {
    for is_recorded_first in [false, true] {
        let mut world = world();
        let leaked = operator_token(&mut world, 1, None);
        let backup = world.store.clone();
        let eve = log_in(&mut world, 1, "eve");
        lose(&mut world, &backup);
        approve(&mut world);
        revoke_all(&mut world, Selection::Token(leaked));
        world.wait(Lifetime::from_secs(10));
        operator_token(&mut world, 2, Some("ann"));
        let ann = log_in(&mut world, 2, "ann");
        let kept = lose_again(&mut world, backup);
        approve(&mut world);
        for is_first in [true, false] {
            if is_first == is_recorded_first {
                for lost in [&eve, &ann] {
                    let _ = record(&mut world, std::slice::from_ref(&lost.der));
                }
            } else {
                give_back(&mut world, &kept);
            }
        }
        assert_eq!([&eve, &ann].map(|one| is_in(&mut world, one)), [false, true], "{is_recorded_first}");
    }
}

#[test]
fn a_confirmed_report_of_an_earlier_compromise_spares_other_lost_operators() {
    let mut world = world();
    world.admin(2, "ann");
    let hers = CreateToken { role: Role::Client, grant: Grant::Read, by: client("ann"), ..world.token(1) };
    world.create(hers).unwrap();
    let backup = world.store.clone();
    run(&mut world, LifeCycleCommand::ReportOperator { node: client("ann"), by: operator() }).unwrap();
    let revocations = roots::bundle(&world.store).unwrap().unwrap().revocations().copied().collect();
    operator_token(&mut world, 3, None);
    let bob = log_in(&mut world, 3, "bob");
    lose(&mut world, &backup);
    approve(&mut world);
    run(&mut world, LifeCycleCommand::ConfirmKept { revocations, distrusted: Vec::new(), by: operator() })
        .unwrap();
    assert_eq!(nodes::grant_of(&world.store, &client("ann")).unwrap(), Grant::None);
    record(&mut world, std::slice::from_ref(&bob.der)).unwrap();
}

#[test]
fn a_second_restore_spares_the_author_of_the_revocation() {
    let mut world = world();
    let token = world
        .create(CreateToken { role: Role::Client, grant: Grant::Admin, uses: 5, ..world.token(1) })
        .unwrap();
    let [author, other] = ["me", "eve"].map(|name| log_in(&mut world, 1, name));
    let backup = world.store.clone();
    lose(&mut world, &backup);
    approve(&mut world);
    let (selection, by) = (Selection::Token(token), author.node.clone());
    run(&mut world, LifeCycleCommand::RevokeAll { selection, reason: Reason::KeyCompromise, by }).unwrap();
    let kept = lose_again(&mut world, backup);
    give_back(&mut world, &kept);
    approve(&mut world);
    assert_eq!([author, other].map(|operator| is_in(&mut world, &operator)), [true, false]);
}
