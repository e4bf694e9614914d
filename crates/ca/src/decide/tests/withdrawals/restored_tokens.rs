//! The holders of a join token are revoked after a restore, which has lost some of them.

use certus_pki::TokenId;

use super::super::journal::{approve, give_back, lose};
use super::super::restored::record;
use super::*;
use crate::store::MemStore;
use crate::{
    BeginGeneration, BlockTarget, CreateToken, HolderKind, Issued, JoinRequest, JournalEntry, Receipt, Reply,
    Selection,
};

/// A worker that has joined after the backup.
struct Lost {
    token: TokenId,
    issued: Issued,
    receipt: Receipt,
}

impl Lost {
    fn give_receipt(&self, world: &mut World) {
        let receipts = vec![self.receipt.clone()];
        run(world, LifeCycleCommand::RecordWitness { witness: None, receipts, by: manager("m1") }).unwrap();
    }

    fn is_recorded(&self, world: &mut World) -> bool {
        record(world, std::slice::from_ref(&self.issued.der)).is_ok()
    }

    fn is_revoked(&self, world: &World) -> bool {
        read::revocation(&world.store, &self.issued.cert).unwrap().is_some()
    }
}

/// Returns a restored cluster, its backup, and two lost workers with their own tokens.
fn restored() -> (World, MemStore, [Lost; 2]) {
    let mut world = world();
    let tokens =
        [(1, "thief"), (2, "honest")].map(|(n, name)| (n, name, world.create(world.token(n)).unwrap()));
    let backup = world.store.clone();
    let lost = tokens.map(|(number, name, token)| {
        let issued = world.join(number, name, &key()).unwrap();
        let receipt = read::journal::receipt_for(&world.store, &issued.node, &issued.cert).unwrap().unwrap();
        Lost { token, issued, receipt }
    });
    lose(&mut world, &backup);
    (world, backup, lost)
}

fn revoke_all(world: &mut World, selection: Selection) -> Effects {
    run(world, LifeCycleCommand::RevokeAll { selection, reason: Reason::KeyCompromise, by: operator() })
        .unwrap()
}

#[test]
fn i10_a_worker_that_was_away_is_revoked_with_its_token() {
    for is_away in [false, true] {
        let (mut world, _, [thief, honest]) = restored();
        if !is_away {
            thief.give_receipt(&mut world);
        }
        revoke_all(&mut world, Selection::Token(thief.token));
        for (worker, is_out) in [(thief, true), (honest, false)] {
            worker.give_receipt(&mut world);
            assert_eq!((worker.is_revoked(&world), worker.is_recorded(&mut world)), (is_out, !is_out));
        }
    }
}

#[test]
fn i10_a_second_restore_keeps_the_revocation_of_unknown_holders() {
    // The journal returns before the receipts, before the approval, or last.
    for returns_at in 0..3 {
        let (mut world, backup, workers) = restored();
        revoke_all(&mut world, Selection::Token(workers[0].token));
        let kept = lose_again(&mut world, backup);
        for step in 0..3 {
            if step == returns_at {
                give_back(&mut world, &kept);
            }
            for worker in &workers {
                match step {
                    0 => worker.give_receipt(&mut world),
                    1 => drop(worker.is_recorded(&mut world)),
                    _ => {}
                }
            }
        }
        approve(&mut world);
        for (worker, is_out) in workers.iter().zip([true, false]) {
            assert_eq!(worker.is_revoked(&world), is_out, "{returns_at}");
            assert_eq!(world.renew(&worker.issued.node, worker.issued.cert, &key()).is_err(), is_out);
        }
    }
}

/// Creates a token for one operator, or for any.
fn operator_token(world: &mut World, number: u8, name: Option<&str>) -> TokenId {
    let (id, uses) = (name.map(crate::tests::id), if name.is_some() { 1 } else { 5 });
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
        let block = read::block(&world.store, &BlockTarget::Id(eve.node)).unwrap();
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
    assert!(read::revocation(&world.store, &eve.cert).unwrap().is_some());
    assert!(!is_in(&mut world, &eve));
}

/// Restores `backup` after another restore, and returns the journal that nodes have.
fn lose_again(world: &mut World, backup: MemStore) -> Vec<JournalEntry> {
    let kept =
        Vec::from_iter(read::journal::after(&world.store, 0).unwrap().into_iter().map(|row| row.entry));
    world.store = backup;
    run(
        world,
        BeginGeneration {
            backup_made_at: Some(crate::tests::START),
            generation: Some(20),
            by: manager("m1"),
        },
    )
    .unwrap();
    kept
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
        id: Some(crate::tests::id("eve")),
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
fn i10_the_end_of_a_block_gives_no_lost_certificate_back() {
    for is_restored_again in [false, true] {
        let (mut world, backup, [thief, honest]) = restored();
        let id = BlockTarget::Id(thief.issued.node.clone());
        run(&mut world, block(id.clone(), operator())).unwrap();
        run(&mut world, unblock(id, operator())).unwrap();
        if is_restored_again {
            let kept = lose_again(&mut world, backup);
            give_back(&mut world, &kept);
        }
        assert!(!thief.is_recorded(&mut world));
        for (worker, is_out) in [(thief, true), (honest, false)] {
            worker.give_receipt(&mut world);
            assert_eq!((worker.is_revoked(&world), worker.is_recorded(&mut world)), (is_out, !is_out));
        }
    }
}

#[test]
fn i10_a_replacement_revokes_the_lost_certificate_of_its_id() {
    for is_away in [false, true] {
        let (mut world, _, [thief, _]) = restored();
        if !is_away {
            thief.give_receipt(&mut world);
        }
        world.replacement(3, "thief");
        thief.give_receipt(&mut world);
        assert!(thief.is_revoked(&world), "{is_away}");
    }
}

#[test]
fn a_revocation_by_origin_says_that_the_record_lacks_holders() {
    let (mut world, _, [thief, _]) = restored();
    world.wait(Lifetime::from_secs(10));
    let new = world.create(world.token(3)).unwrap();
    for (selection, kind) in [
        (Selection::Token(thief.token), Some(HolderKind::Worker)),
        (Selection::Services, Some(HolderKind::Service)),
        (Selection::Token(new), None),
    ] {
        let effects = revoke_all(&mut world, selection).effects;
        let lost = effects.iter().find(|effect| effect.outcome == Outcome::Unrecorded);
        assert_eq!(lost.map(|effect| effect.subject), kind.map(Subject::Holder), "{selection:?}");
    }
}
