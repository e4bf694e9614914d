//! Withdrawals of tokens and ids reach the workers that a restore has lost.

use certus_pki::{Lifetime, Reason, TokenId};
use certus_subjects::blocks::BlockTarget;
use certus_subjects::decision::Issued;
use certus_subjects::journal::{self, JournalEntry, Receipt};
use certus_subjects::nodes::{self, HolderKind};
use certus_subjects::store::MemStore;
use certus_subjects::tokens::{CreateToken, Selection};

use super::{block, run, unblock};
use crate::command::life_cycle::{BeginGeneration, LifeCycleCommand};
use crate::decide::tests::journal::{approve, give_back, lose};
use crate::decide::tests::restored::record;
use crate::decide::tests::rules::world;
use crate::tests::{START, World, id, key, manager, operator, worker};
use crate::views::report::{Effects, Outcome, Subject};

/// A worker that has joined after the backup.
struct Lost {
    token: TokenId,
    issued: Issued,
    receipt: Receipt,
}

impl Lost {
    /// Joins with a token that replaces the id.
    fn replace(world: &mut World, number: u8, name: &str) -> Lost {
        let token =
            world.create(CreateToken { id: Some(id(name)), replace: true, ..world.token(number) }).unwrap();
        let issued = world.join(number, name, &key()).unwrap();
        let receipt = journal::receipt_for(&world.store, &issued.node, &issued.cert).unwrap().unwrap();
        Lost { token, issued, receipt }
    }

    fn give_receipt(&self, world: &mut World) {
        let receipts = vec![self.receipt.clone()];
        run(world, LifeCycleCommand::RecordWitness { witness: None, receipts, by: manager("m1") }).unwrap();
    }

    fn is_recorded(&self, world: &mut World) -> bool {
        record(world, std::slice::from_ref(&self.issued.der)).is_ok()
    }

    fn is_revoked(&self, world: &World) -> bool {
        nodes::revocation(&world.store, &self.issued.cert).unwrap().is_some()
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
        let receipt = journal::receipt_for(&world.store, &issued.node, &issued.cert).unwrap().unwrap();
        Lost { token, issued, receipt }
    });
    lose(&mut world, &backup);
    (world, backup, lost)
}

pub(super) fn revoke_all(world: &mut World, selection: Selection) -> Effects {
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

/// Restores `backup` after another restore, and returns the journal that nodes have.
pub(super) fn lose_again(world: &mut World, backup: MemStore) -> Vec<JournalEntry> {
    let kept = Vec::from_iter(journal::after(&world.store, 0).unwrap().into_iter().map(|row| row.entry));
    world.store = backup;
    run(world, BeginGeneration { backup_made_at: Some(START), generation: Some(20), by: manager("m1") })
        .unwrap();
    kept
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
fn a_successor_by_another_token_stays_before_the_approval() {
    let mut world = world();
    let token = world.create(world.token(1)).unwrap();
    let former = world.join(1, "web", &key()).unwrap();
    let backup = world.store.clone();
    world.wait(Lifetime::from_secs(10));
    let successor = Lost::replace(&mut world, 2, "web");
    let kept = lose(&mut world, &backup);
    give_back(&mut world, &kept);
    successor.give_receipt(&mut world);
    revoke_all(&mut world, Selection::Token(token));
    assert!(successor.is_recorded(&mut world));
    assert!(nodes::revocation(&world.store, &former.cert).unwrap().is_some());

    // Its approval is no withdrawal.
    let kept = [kept, lose_again(&mut world, backup)].concat();
    give_back(&mut world, &kept);
    successor.give_receipt(&mut world);
    assert!(!successor.is_revoked(&world));
}

#[test]
fn i10_the_withdrawal_of_an_unrecorded_id_outlasts_a_restore_of_any_backup() {
    for (is_replaced, is_in_backup, is_receipt_first) in (0..8).map(|n| (n & 1 > 0, n & 2 > 0, n & 4 > 0)) {
        let mut world = world();
        let older = world.store.clone();
        let thief = Lost::replace(&mut world, 1, "web");
        let newer = world.store.clone();
        lose(&mut world, &older);
        approve(&mut world);
        if is_replaced {
            world.replacement(2, "web");
        } else {
            let id = BlockTarget::Id(worker("web"));
            run(&mut world, block(id.clone(), operator())).unwrap();
            run(&mut world, unblock(id, operator())).unwrap();
        }
        let kept = lose_again(&mut world, if is_in_backup { newer } else { older });
        if is_receipt_first {
            thief.give_receipt(&mut world);
        }
        give_back(&mut world, &kept);
        thief.give_receipt(&mut world);
        assert!(thief.is_revoked(&world), "{is_replaced} {is_in_backup} {is_receipt_first}");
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
