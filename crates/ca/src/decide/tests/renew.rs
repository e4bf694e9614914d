//! Renewals: with a new key and with the newest or the previous certificate, never with an older one.

use certus_pki::{Lifetime, Role, San, defaults};
use certus_subjects::decision::{Issued, Refusal, RenewalDenied, Reply};
use certus_subjects::nodes::{self, RenewRequest, Target, cert, due, node};

use crate::tests::{World, identity, key, worker};

fn why(result: Result<Issued, Refusal>) -> RenewalDenied {
    match result {
        Err(Refusal::RenewalRefused { why, .. }) => why,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_renewal_keeps_the_names_and_moves_the_deadline() {
    let mut world = World::initialised();
    let mut create = world.token(1);
    create.sans = vec!["web.internal".parse().unwrap()];
    let sans: Vec<San> = create.sans.clone();
    world.create(create).unwrap();
    let first = world.join(1, "web-1", &key()).unwrap();
    world.wait(Lifetime::from_days(61));
    let overdue = |world: &World| {
        let overdue = due(&world.store, world.now, 10, |due| Ok(Some(due.node))).unwrap();
        overdue.contains(&worker("web-1"))
    };
    assert!(overdue(&world));
    let second = world.renew(&first.node, first.cert, &key()).unwrap();
    assert!(!overdue(&world));
    let record = node(&world.store, &first.node).unwrap().unwrap();
    assert_eq!((record.newest, record.previous), (second.cert, Some(first.cert)));
    assert_eq!(record.sans, sans);
    let newest = cert(&world.store, &second.cert).unwrap().unwrap();
    assert_eq!(newest.not_after, world.now.plus(defaults::LEAF_LIFETIME));
    assert_eq!(cert(&world.store, &first.cert).unwrap().unwrap().revoked, None);
}

#[test]
fn a_lost_response_does_not_lock_a_node_out() {
    let mut world = World::initialised();
    let held = world.worker(1, "web-1");
    let lost = key();
    let second = world.renew(&held.identity, held.cert, &lost).unwrap();
    // A retry with the same key gets the same certificate, one with a new key a new one.
    let retried = world.renew(&held.identity, held.cert, &lost).unwrap();
    assert!(retried.existing && retried.cert == second.cert);
    let third = world.renew(&held.identity, held.cert, &key()).unwrap();
    assert_ne!(third.cert, second.cert);
    let fourth = world.renew(&held.identity, held.cert, &key()).unwrap();
    // Certificates from lost responses cannot renew; the one received can.
    let denied = why(world.renew(&held.identity, second.cert, &key()));
    assert!(matches!(denied, RenewalDenied::OutdatedCert { .. }));
    world.renew(&held.identity, fourth.cert, &key()).unwrap();
}

#[test]
fn an_older_certificate_is_refused() {
    let mut world = World::initialised();
    let held = world.worker(1, "web-1");
    let second = world.renew(&held.identity, held.cert, &key()).unwrap();
    world.renew(&held.identity, second.cert, &key()).unwrap();
    let denied = why(world.renew(&held.identity, held.cert, &key()));
    assert_eq!(denied, RenewalDenied::OutdatedCert { newest_at: world.now });
}

#[test]
fn a_renewal_needs_the_nodes_own_valid_certificate_and_a_new_key() {
    let mut world = World::initialised();
    let one = world.worker(1, "web-1");
    let other = world.worker(2, "web-2");
    assert_eq!(why(world.renew(&one.identity, other.cert, &key())), RenewalDenied::CertOfOtherNode);
    let unknown = world.renew(&worker("web-9"), one.cert, &key());
    assert!(matches!(unknown, Err(Refusal::UnknownNode { .. })));

    let first = key();
    let create = world.token(3);
    world.create(create).unwrap();
    let held = world.join(3, "web-3", &first).unwrap();
    let second = world.renew(&held.node, held.cert, &key()).unwrap();
    assert_eq!(why(world.renew(&held.node, held.cert, &first)), RenewalDenied::KeyReused);
    world.revoke(Target::Cert(second.cert)).unwrap();
    assert!(matches!(why(world.renew(&held.node, second.cert, &key())), RenewalDenied::CertRevoked { .. }));

    world.wait(defaults::LEAF_LIFETIME);
    world.wait(Lifetime::from_days(30));
    world.renew(&one.identity, one.cert, &key()).unwrap();
    world.wait(Lifetime::from_secs(1));
    assert!(matches!(
        why(world.renew(&other.identity, other.cert, &key())),
        RenewalDenied::CertExpired { .. }
    ));
}

#[test]
fn two_concurrent_renewals_are_both_recorded() {
    let mut world = World::initialised();
    let held = world.worker(1, "web-1");
    let request = |world: &mut World| {
        let public_key = certus_pki::Signer::public_key(&key()).clone();
        let request = RenewRequest { node: held.identity.clone(), from: held.cert, public_key };
        world.renewal(&request).unwrap()
    };
    let (one, other) = (request(&mut world), request(&mut world));
    let Ok(Reply::Renewed(one)) = world.apply(&one) else { panic!() };
    let Ok(Reply::Renewed(other)) = world.apply(&other) else { panic!() };
    let record = node(&world.store, &held.identity).unwrap().unwrap();
    assert_eq!((record.newest, record.previous), (other.cert, Some(held.cert)));
    assert!(cert(&world.store, &one.cert).unwrap().is_some());
}

/// A manager that was off for longer than its certificate's lifetime must be able to return by itself.
#[test]
fn a_manager_can_renew_long_after_its_certificate_expired_and_a_worker_cannot() {
    let mut world = World::initialised();
    let node = world.worker(1, "web-1");
    let manager = identity(Role::Manager, "m1");
    let from = nodes::latest_cert(&world.store, &manager).unwrap().unwrap().cert;
    world.wait(Lifetime::from_days(121));
    let late = world.renew(&node.identity, node.cert, &key());
    assert!(matches!(late, Err(Refusal::RenewalRefused { why: RenewalDenied::CertExpired { .. }, .. })));
    let second_reply = world.renew(&manager, from, &key()).unwrap();
    // Not with a certificate older than the previous one, and never with a revoked one.
    let newest = world.renew(&manager, second_reply.cert, &key()).unwrap();
    let old = world.renew(&manager, from, &key());
    assert!(matches!(old, Err(Refusal::RenewalRefused { why: RenewalDenied::OutdatedCert { .. }, .. })));
    world.revoke(Target::Cert(second_reply.cert)).unwrap();
    let revoked = world.renew(&manager, second_reply.cert, &key());
    assert!(matches!(revoked, Err(Refusal::RenewalRefused { why: RenewalDenied::CertRevoked { .. }, .. })));
    world.renew(&manager, newest.cert, &key()).unwrap();
}
