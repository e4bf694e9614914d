//! New generations: the effects of a restore and of a recovery.

use certus_pki::{CertId, Epoch, Lifetime, Reason, Role, Serial, UnixTime, error_code};
use certus_subjects::audit::{self, Event};
use certus_subjects::cluster::{self, Deltas, RestoredCopy, deltas_since, epoch, restored_copy};
use certus_subjects::decision::{Refusal, RenewalDenied, Reply};
use certus_subjects::nodes::{self, CertFilter, IssueReason, Target, cert};
use certus_subjects::roots::bundle;
use certus_subjects::tokens::{self, token};

use crate::command::life_cycle::BeginGeneration;
use crate::command::{Command, UnrecordedCert};
use crate::tests::{START, World, identity, key, operator, worker};

fn manager() -> certus_pki::SpiffeId {
    identity(Role::Manager, "m1")
}

fn restore(world: &mut World) -> Epoch {
    match world.apply(&Command::Restore { made_at: START, by: manager() }) {
        Ok(Reply::Restored { epoch, .. }) => epoch,
        other => panic!("{other:?}"),
    }
}

#[test]
fn i5_a_restore_begins_a_generation_with_unused_epochs_and_revisions() {
    let mut world = World::initialised();
    let held = world.worker(1, "web-1");
    world.direct(&held.identity).unwrap();
    let before = epoch(&world.store).unwrap();
    let backup = world.store.clone();
    // Changes after the backup are lost with the cluster.
    for _ in 0..5 {
        world.direct(&held.identity).unwrap();
    }
    let lost = epoch(&world.store).unwrap();
    world.store = backup.clone();
    let first = restore(&mut world);
    assert_eq!(first.generation, before.generation + 1);
    assert!(first.revision > lost.revision, "{first} after {lost}");
    let mut after = first;
    for _ in 0..3 {
        world.direct(&held.identity).unwrap();
        let next = epoch(&world.store).unwrap();
        assert!(next > after);
        after = next;
    }
    // The same backup again, an hour later: no epoch of the first attempt is reused.
    world.store = backup;
    world.wait(Lifetime::from_hours(1));
    let second = restore(&mut world);
    assert!(second > after, "{second} after {after}");
}

#[test]
fn watchers_of_another_generation_get_the_bundle_and_then_changes() {
    let mut world = World::initialised();
    let held = world.worker(1, "web-1");
    world.direct(&held.identity).unwrap();
    let before = epoch(&world.store).unwrap();
    let restored = restore(&mut world);
    let now = epoch(&world.store).unwrap();
    assert_eq!(now.generation, restored.generation);
    for since in [Epoch::default(), before, Epoch { revision: u64::MAX, ..before }] {
        assert_eq!(deltas_since(&world.store, since, 10).unwrap(), Deltas::TooOld);
    }
    assert_eq!(bundle(&world.store).unwrap().unwrap().epoch(), now);
    assert_eq!(deltas_since(&world.store, now, 10).unwrap(), Deltas::UpToDate);
    world.direct(&held.identity).unwrap();
    let Deltas::Changed(changed) = deltas_since(&world.store, now, 10).unwrap() else { panic!() };
    assert_eq!(changed[0].epoch, Epoch { revision: now.revision + 1, ..now });
}

#[test]
fn a_restore_revokes_every_token_and_a_recovery_none() {
    let mut world = World::initialised();
    let held = world.worker(1, "web-1");
    let live = world.create(world.token(2)).unwrap();
    let recovered = world.apply(&Command::Recover { by: manager() }).unwrap();
    assert!(matches!(recovered, Reply::Recovered { epoch } if epoch.generation == 1));
    world.wait(Lifetime::from_secs(1));
    assert!(token(&world.store, &live).unwrap().unwrap().is_live(world.now));

    let reply = world.apply(&Command::Restore { made_at: START, by: manager() }).unwrap();
    assert!(matches!(reply, Reply::Restored { epoch, tokens: 2 } if epoch.generation == 2), "{reply:?}");
    for record in tokens::list_tokens(&world.store, None, 10).unwrap().items {
        assert!(!record.is_live(world.now) && record.revoked_at.is_some(), "{record:?}");
    }
    let joined = world.join(2, "web-2", &key());
    assert!(matches!(joined, Err(Refusal::TokenRevoked { .. })), "{joined:?}");
    // Known nodes can continue.
    world.renew(&held.identity, held.cert, &key()).unwrap();
    let last = audit::list_audit(&world.store, None, 100).unwrap().items;
    let restored = last.iter().filter(|record| matches!(record.event, Event::Restored { tokens: 2, .. }));
    assert_eq!(restored.count(), 1);
}

#[test]
fn only_a_manager_of_the_cluster_can_begin_a_generation() {
    let mut world = World::initialised();
    let held = world.worker(1, "web-1");
    for by in [operator(), held.identity, identity(Role::Manager, "m9")] {
        for command in [
            Command::Restore { made_at: START, by: by.clone() },
            Command::Recover { by: by.clone() },
            Command::Resume { by: by.clone() },
        ] {
            let before = epoch(&world.store).unwrap();
            let refusal = world.apply(&command).unwrap_err();
            assert_eq!(refusal.code(), error_code::PERMISSION_DENIED, "{refusal:?}");
            assert_eq!(epoch(&world.store).unwrap(), before);
        }
    }
}

fn resume(world: &mut World) -> Epoch {
    match world.apply(&Command::Resume { by: manager() }) {
        Ok(Reply::Resumed { epoch }) => epoch,
        other => panic!("{other:?}"),
    }
}

#[test]
fn i5_a_single_manager_with_older_data_repeats_no_revision_and_detects_it() {
    let mut world = World::initialised();
    let held = world.worker(1, "web-1");
    world.direct(&held.identity).unwrap();
    let known = epoch(&world.store).unwrap();
    let (copy, until) = (world.store.clone(), world.now);
    for _ in 0..3 {
        world.wait(Lifetime::from_secs(1));
        world.direct(&held.identity).unwrap();
    }
    let lost = epoch(&world.store).unwrap();

    world.store = copy;
    let resumed = resume(&mut world);
    assert_eq!(resumed.generation, lost.generation);
    assert!(resumed.revision > lost.revision, "{resumed} after {lost}");
    world.direct(&held.identity).unwrap();
    // A node that knows the lost changes and one that is level with the copy both receive the later changes.
    for since in [known, lost] {
        let Deltas::Changed(changed) = deltas_since(&world.store, since, 10).unwrap() else { panic!() };
        assert_eq!(
            changed.iter().map(|delta| delta.epoch.revision - resumed.revision).collect::<Vec<_>>(),
            [0, 1]
        );
    }
    let before = Epoch { revision: known.revision - 1, ..known };
    assert_eq!(deltas_since(&world.store, before, 10).unwrap(), Deltas::TooOld);

    let found = Some(RestoredCopy { known, until });
    resume(&mut world);
    for (reported, expected) in [(lost, found), (known, None), (before, None), (resumed, None)] {
        assert_eq!(restored_copy(&world.store, reported).unwrap(), expected, "{reported}");
    }
    let ahead = Epoch { revision: u64::MAX, ..lost };
    assert!(restored_copy(&world.store, ahead).unwrap().is_some());
    restore(&mut world);
    assert_eq!(restored_copy(&world.store, lost).unwrap(), None, "a restore is known anyway");
}

fn unrecorded(world: &World) -> UnrecordedCert {
    UnrecordedCert {
        cert: CertId { issuer: world.issuer.key_hash(), serial: Serial::from_random([0x77; 16]) },
        node: worker("web-1"),
        key_hash: certus_pki::Sha256::of(b"a key"),
        not_after: UnixTime::from_secs(START.secs() + 1000),
    }
}

#[test]
fn an_unknown_certificate_cannot_renew_and_can_be_revoked_once() {
    let mut world = World::initialised();
    let held = world.worker(1, "web-1");
    let seen = unrecorded(&world);
    let refused = world.renew(&held.identity, seen.cert, &key());
    assert!(
        matches!(refused, Err(Refusal::RenewalRefused { why: RenewalDenied::NotOnRecord, .. })),
        "{:?}",
        refused.err()
    );
    let (reason, by) = (Reason::KeyCompromise, operator());
    let revoke = Command::RevokeUnrecorded { cert: seen.clone(), reason, by };
    let reply = world.apply(&revoke).unwrap();
    assert!(matches!(reply, Reply::Revoked { certs, .. } if certs == [seen.cert]));
    assert!(bundle(&world.store).unwrap().unwrap().revocation(&seen.cert).is_some());
    let record = cert(&world.store, &seen.cert).unwrap().unwrap();
    assert_eq!((record.how, record.revoked), (IssueReason::Unrecorded, Some((world.now, reason))));
    let filter = CertFilter { node: Some(worker("web-1")), ..CertFilter::default() };
    assert_eq!(nodes::list_certs(&world.store, &filter, None, 10).unwrap().items.len(), 2);
    assert!(matches!(world.apply(&revoke), Err(Refusal::AlreadyExists { .. })));
    assert!(matches!(world.revoke(Target::Cert(seen.cert)), Err(Refusal::AlreadyRevoked { .. })));
    // The node itself can continue with its recorded certificate.
    world.renew(&held.identity, held.cert, &key()).unwrap();
    world.revoke(Target::Node(held.identity)).unwrap();
}

#[test]
fn certificates_of_foreign_issuers_and_clusters_are_not_recorded() {
    let mut world = World::initialised();
    let seen = unrecorded(&world);
    let foreign = CertId { issuer: certus_pki::Sha256::of(b"nobody"), ..seen.cert };
    let elsewhere = "spiffe://other/worker/web-1".parse().unwrap();
    for (cert, expected) in [
        (UnrecordedCert { cert: foreign, ..seen.clone() }, error_code::ISSUER_NOT_ACTIVE),
        (UnrecordedCert { node: elsewhere, ..seen }, error_code::UNKNOWN_NODE),
    ] {
        let revoke = Command::RevokeUnrecorded { cert, reason: Reason::Unspecified, by: operator() };
        assert_eq!(world.apply(&revoke).unwrap_err().code(), expected);
    }
}

#[test]
fn i5_a_restore_of_an_older_backup_begins_a_later_generation() {
    let restore = |world: &mut World, generation| {
        let begin = BeginGeneration { backup_made_at: Some(START), generation, by: manager() };
        world.apply(&begin.into()).map(|_| cluster::epoch(&world.store).unwrap().generation)
    };
    let mut world = World::initialised();
    let backup = world.store.clone();
    let first = restore(&mut world, None).unwrap();
    let second = restore(&mut world, None).unwrap();
    assert!(second > first, "also within one second");

    world.store = backup;
    world.wait(certus_pki::Lifetime::from_minutes(1));
    let third = restore(&mut world, None).unwrap();
    assert!(third > second);
    assert!(matches!(restore(&mut world, Some(third)), Err(Refusal::OutOfBounds { .. })));
    assert_eq!(restore(&mut world, Some(third + 7)), Ok(third + 7));
}
