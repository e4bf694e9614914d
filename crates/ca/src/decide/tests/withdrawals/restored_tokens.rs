//! The holders of a join token are revoked after a restore, which has lost some of them.

use certus_pki::TokenId;

use super::super::journal::{approve, give_back, lose};
use super::super::restored::record;
use super::*;
use crate::store::MemStore;
use crate::{BeginGeneration, HolderKind, Issued, Receipt, Selection};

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
        let kept =
            Vec::from_iter(read::journal::after(&world.store, 0).unwrap().into_iter().map(|row| row.entry));
        let (backup_made_at, generation) = (Some(crate::tests::START), Some(20));
        world.store = backup;
        run(&mut world, BeginGeneration { backup_made_at, generation, by: manager("m1") }).unwrap();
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
