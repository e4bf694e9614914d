//! A restore makes an earlier certificate the newest again. Its revocation must return, also after its expiry.

use certus_pki::{CertId, Lifetime};
use certus_subjects::journal::{JournalEntry, Withdrawal};
use certus_subjects::limits::JOURNAL_REVOCATION_SLOTS;
use certus_subjects::nodes::{self, Target};

use super::journal::{approve, give_back, lose};
use super::rules::world;
use crate::tests::{World, key, worker};

fn renew(world: &mut World, from: CertId) -> Option<CertId> {
    world.wait(Lifetime::from_minutes(10));
    world.renew(&worker("web-1"), from, &key()).ok().map(|renewed| renewed.cert)
}

fn outlive(world: &mut World, cert: CertId) {
    world.now = nodes::cert(&world.store, &cert).unwrap().unwrap().not_after.plus(Lifetime::from_secs(1));
}

/// Returns a restored cluster, a worker's stolen certificate, and the journal with its revocation.
fn restored_after_theft() -> (World, CertId, Vec<JournalEntry>) {
    let mut world = world();
    let stolen = world.worker(1, "web-1").cert;
    let backup = world.store.clone();
    renew(&mut world, stolen).unwrap();
    world.revoke(Target::Cert(stolen)).unwrap();
    let kept = lose(&mut world, &backup);
    approve(&mut world);
    (world, stolen, kept)
}

#[test]
fn i10_a_revoked_certificate_does_not_renew_after_its_expiry_and_a_restore() {
    for has_ring_buffer in [true, false] {
        let (mut world, stolen, mut kept) = restored_after_theft();
        kept.retain(|entry| match entry.withdrawal {
            Withdrawal::Revocations { slot, .. } => has_ring_buffer || slot >= JOURNAL_REVOCATION_SLOTS,
            _ => true,
        });
        outlive(&mut world, stolen);
        give_back(&mut world, &kept);
        assert_eq!(renew(&mut world, stolen), None);
    }
}

#[test]
fn i10_a_late_revocation_ends_the_renewals_of_an_expired_certificate() {
    for (renewals, has_last_expired) in [(1, false), (1, true), (3, false), (3, true)] {
        let (mut world, stolen, kept) = restored_after_theft();
        let mut line = vec![stolen];
        for place in 0..renewals {
            outlive(&mut world, line[place]);
            line.push(renew(&mut world, line[place]).unwrap());
        }
        if has_last_expired {
            outlive(&mut world, line[renewals]);
        }
        give_back(&mut world, &kept);
        assert!(nodes::live_certs(&world.store, &worker("web-1"), world.now).unwrap().is_empty());
        assert!(line.into_iter().all(|cert| renew(&mut world, cert).is_none()));
    }
}

#[test]
fn a_late_revocation_spares_the_worker_whose_next_certificate_is_in_the_backup() {
    let mut world = world();
    let stolen = world.worker(1, "web-1").cert;
    world.wait(Lifetime::from_hours(1));
    let mut own = renew(&mut world, stolen).unwrap();
    let backup = world.store.clone();
    world.wait(Lifetime::from_secs(10));
    world.revoke(Target::Cert(stolen)).unwrap();
    let kept = lose(&mut world, &backup);
    approve(&mut world);
    outlive(&mut world, stolen);
    for _ in 0..2 {
        own = renew(&mut world, own).unwrap();
        outlive(&mut world, own);
    }
    give_back(&mut world, &kept);
    assert!(nodes::revocation(&world.store, &stolen).unwrap().is_some());
    assert!(renew(&mut world, own).is_some());
}
