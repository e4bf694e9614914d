//! Tests of finding the newest certificate of a node by an older one.

use certus_pki::{CertId, Lifetime, Reason};
use certus_subjects::nodes::{Successor, Target, successor};

use crate::tests::{World, key};

fn newest(world: &World, id: &CertId) -> Option<CertId> {
    match successor(&world.store, id).unwrap() {
        Successor::Has(newest) => Some(newest.cert),
        Successor::Revoked { .. } | Successor::Unknown => None,
    }
}

#[test]
fn a_holder_is_found_by_each_of_its_certificates() {
    let mut world = World::initialised();
    let held = world.worker(1, "web-1");
    assert_eq!(newest(&world, &held.cert), Some(held.cert));
    let mut last = held.cert;
    for _ in 0..3 {
        world.wait(Lifetime::from_days(60));
        last = world.renew(&held.identity, last, &key()).unwrap().cert;
        assert_eq!(newest(&world, &held.cert), Some(last));
    }
    let unknown = CertId { issuer: certus_pki::Sha256::of(b"nobody"), ..held.cert };
    assert_eq!(successor(&world.store, &unknown).unwrap(), Successor::Unknown);
    world.revoke(Target::Node(held.identity)).unwrap();
    for cert in [held.cert, last] {
        assert!(matches!(successor(&world.store, &cert).unwrap(), Successor::Revoked { .. }));
    }
}

/// The certificates of the former key had expired, so none of them was revoked.
#[test]
fn a_replaced_key_is_not_treated_as_the_new_holder() {
    let mut world = World::initialised();
    let held = world.worker(1, "web-1");
    world.wait(Lifetime::from_days(91));
    assert_eq!(newest(&world, &held.cert), Some(held.cert));
    let next = world.replacement(2, "web-1");
    assert_eq!(newest(&world, &next.cert), Some(next.cert));
    assert!(matches!(
        successor(&world.store, &held.cert).unwrap(),
        Successor::Revoked { reason: Reason::Superseded, .. }
    ));
}

#[test]
fn a_node_that_cannot_renew_is_not_a_holder() {
    let mut world = World::initialised();
    let held = world.worker(1, "web-1");
    world.wait(Lifetime::from_days(60));
    let renewed = world.renew(&held.identity, held.cert, &key()).unwrap();
    world.revoke(Target::Cert(renewed.cert)).unwrap();
    assert!(matches!(successor(&world.store, &held.cert).unwrap(), Successor::Revoked { .. }));
}
