//! Revocations: a whole node in one revision, a single certificate, and no way back.

use certus_pki::{Change, Directive, Epoch, Lifetime, Reason, Role, error_code};
use certus_subjects::cluster::{Deltas, deltas_since, epoch, revision};
use certus_subjects::decision::{Refusal, RenewalDenied, Reply};
use certus_subjects::nodes::{RenewRequest, Target, due, latest_cert};
use certus_subjects::roots::bundle;
use certus_subjects::tokens::CreateToken;

use crate::command::{Command, Genesis};
use crate::tests::{self, World, id, identity, key, operator, worker};

#[test]
fn a_node_is_revoked_with_all_its_certificates_in_one_revision() {
    let mut world = World::initialised();
    let held = world.worker(1, "web-1");
    let second = world.renew(&held.identity, held.cert, &key()).unwrap();
    let before = epoch(&world.store).unwrap();
    let reply = world.revoke(Target::Node(held.identity.clone())).unwrap();
    let Reply::Revoked { node, certs, revision } = reply else { panic!() };
    assert_eq!((node, revision), (held.identity.clone(), before.revision + 1));
    assert_eq!(certs.len(), 2);
    let Deltas::Changed(deltas) = deltas_since(&world.store, before, 10).unwrap() else { panic!() };
    let [delta] = &deltas[..] else { panic!("{deltas:?}") };
    let mut revoked = Vec::new();
    let mut removed = Vec::new();
    for change in &delta.changes {
        match change {
            Change::Revoked(revocation) => revoked.push(revocation.cert),
            Change::Direct { node, directive: Directive::Removed } => removed.push(node.clone()),
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(removed, std::slice::from_ref(&held.identity));
    assert!(revoked.contains(&held.cert) && revoked.contains(&second.cert) && revoked.len() == 2);
    let overdue = due(&world.store, world.now.plus(Lifetime::from_days(999)), 10, |due| Ok(Some(due.node)));
    assert!(!overdue.unwrap().contains(&held.identity));
    let refusal = world.revoke(Target::Node(held.identity.clone())).unwrap_err();
    assert!(matches!(refusal, Refusal::AlreadyRevoked { since, .. } if since == world.now));
}

#[test]
fn a_single_certificate_can_be_revoked() {
    let mut world = World::initialised();
    let held = world.worker(1, "web-1");
    let second = world.renew(&held.identity, held.cert, &key()).unwrap();
    world.revoke(Target::Cert(second.cert)).unwrap();
    let trusted = bundle(&world.store).unwrap().unwrap();
    assert!(trusted.revocation(&second.cert).is_some() && trusted.revocation(&held.cert).is_none());
    let second_reply = world.revoke(Target::Cert(second.cert)).unwrap_err();
    assert_eq!(second_reply.code(), error_code::ALREADY_REVOKED);
    world.renew(&held.identity, held.cert, &key()).unwrap();
    let mut unknown = held.cert;
    unknown.serial = certus_pki::Serial::from_random([0xee; 16]);
    assert!(matches!(world.revoke(Target::Cert(unknown)), Err(Refusal::UnknownCertificate { .. })));
    assert!(matches!(world.revoke(Target::Node(worker("web-9"))), Err(Refusal::UnknownNode { .. })));
}

#[test]
fn the_last_admin_and_the_last_manager_cannot_be_revoked() {
    let mut world = World::initialised();
    let manager = identity(Role::Manager, "m1");
    for (last, what) in [(operator(), "admin"), (manager, "manager")] {
        let newest = latest_cert(&world.store, &last).unwrap().unwrap().cert;
        for target in [Target::Node(last.clone()), Target::Cert(newest)] {
            let refusal = world.revoke(target).unwrap_err();
            assert!(matches!(&refusal, Refusal::LastNode { what: of, .. } if of == what), "{refusal:?}");
        }
    }
}

#[test]
fn i10_revoked_nodes_cannot_renew_or_join() {
    let mut world = World::initialised();
    let mine = key();
    let mut create = world.token(1);
    create.uses = 5;
    world.create(create).unwrap();
    let held = world.join(1, "web-1", &mine).unwrap();
    // A renewal that was signed before the revocation and is applied after it.
    let request = RenewRequest {
        node: held.node.clone(),
        from: held.cert,
        public_key: certus_pki::Signer::public_key(&key()).clone(),
    };
    let underway = world.renewal(&request).unwrap();
    world.revoke(Target::Node(held.node.clone())).unwrap();
    let denied =
        |refusal: &Refusal| matches!(refusal, Refusal::RenewalRefused { .. } | Refusal::IdInUse { .. });
    let late = world.apply(&underway).unwrap_err();
    assert!(matches!(late, Refusal::RenewalRefused { why: RenewalDenied::NodeRevoked { .. }, .. }));
    assert!(denied(&world.renew(&held.node, held.cert, &key()).unwrap_err()));
    // The same token with the same key, the same token with a new key, and the same key under another id.
    for (name, key) in [("web-1", &mine), ("web-1", &key()), ("web-2", &mine)] {
        let refusal = world.join(1, name, key).unwrap_err();
        assert!(matches!(refusal, Refusal::TokenRevoked { .. }), "{refusal:?}");
    }
    // With a token for the id, the node can join with another key.
    let mut create = world.token(2);
    (create.id, create.replace) = (Some(id("web-1")), true);
    world.create(create).unwrap();
    assert!(denied(&world.join(2, "web-1", &mine).unwrap_err()));
    let issued = world.join(2, "web-1", &key()).unwrap();
    assert!(latest_cert(&world.store, &held.node).unwrap().unwrap().is_live(world.now));
    world.renew(&held.node, issued.cert, &key()).unwrap();
}

#[test]
fn i10_a_token_created_before_the_revocation_does_not_admit_the_node_again() {
    let mut world = World::initialised();
    let held = world.worker(1, "web-1");
    let named = |world: &World, number, name: &str| {
        let create = world.token(number);
        CreateToken { id: Some(id(name)), replace: true, ..create }
    };
    for (number, name) in [(2, "web-1"), (3, "web-2")] {
        let create = named(&world, number, name);
        world.create(create).unwrap();
    }
    world.wait(Lifetime::from_secs(1));
    world.revoke(Target::Node(held.identity.clone())).unwrap();
    let refused = world.join(2, "web-1", &key()).unwrap_err();
    assert!(matches!(refused, Refusal::TokenRevoked { at, .. } if at == world.now), "{refused:?}");

    // A token created afterwards, even in the same second, admits the node; then the old one is useless.
    let create = named(&world, 4, "web-1");
    world.create(create).unwrap();
    world.join(4, "web-1", &key()).unwrap();
    assert!(matches!(world.join(2, "web-1", &key()), Err(Refusal::TokenRevoked { .. })));
    world.join(3, "web-2", &key()).unwrap();
}

/// Older versions did not check this and admitted such nodes; their logs must lead to the same state.
#[test]
fn i2_log_entries_are_applied_even_if_they_would_not_be_planned_today() {
    let mut world = World::without_features();
    let held = world.worker(1, "web-1");
    let create = world.token(2);
    world.create(CreateToken { id: Some(id("web-1")), replace: true, ..create }).unwrap();
    world.wait(Lifetime::from_secs(1));
    let request = world.request(2, "web-1", &key());
    let admit = world.admit(&request).unwrap();
    world.revoke(Target::Node(held.identity.clone())).unwrap();
    assert!(matches!(world.apply(&admit), Ok(Reply::Admitted(_))));
}

#[test]
fn i10_commands_of_a_revoked_operator_are_refused() {
    let mut world = World::initialised();
    let node = world.worker(1, "web-1");
    world.admin(3, "second");
    world.revoke(Target::Node(operator())).unwrap();
    let create = world.token(2);
    assert!(matches!(world.create(create), Err(Refusal::NotPermitted { .. })));
    assert!(matches!(world.revoke(Target::Node(node.identity)), Err(Refusal::NotPermitted { .. })));
    let by = identity(Role::Manager, "m1");
    let target = Target::Node(worker("web-1"));
    world.apply(&Command::Revoke { target, reason: Reason::Unspecified, by }).unwrap();
}

#[test]
fn joins_and_renewals_are_not_sent_to_watchers() {
    let mut world = World::initialised();
    let before = revision(&world.store).unwrap();
    let held = world.worker(1, "web-1");
    world.renew(&held.identity, held.cert, &key()).unwrap();
    assert_eq!(revision(&world.store).unwrap(), before);
    let now = epoch(&world.store).unwrap();
    assert_eq!(deltas_since(&world.store, now, 10).unwrap(), Deltas::UpToDate);
}

#[test]
fn a_watcher_that_reconnects_ends_with_the_same_bundle() {
    let mut world = World::initialised();
    let mut watcher = bundle(&world.store).unwrap().unwrap();
    for number in 0..6 {
        let held = world.worker(number, &format!("web-{number}"));
        world.revoke(Target::Node(held.identity)).unwrap();
    }
    while let Deltas::Changed(deltas) = deltas_since(&world.store, watcher.epoch(), 4).unwrap() {
        deltas.iter().for_each(|delta| watcher.apply(delta));
    }
    assert_eq!(watcher, bundle(&world.store).unwrap().unwrap());
    let nothing = Epoch { generation: 0, revision: 0 };
    assert_eq!(deltas_since(&world.store, nothing, 4).unwrap(), Deltas::TooOld);
    let ahead = Epoch { generation: 1, revision: 0 };
    assert_eq!(deltas_since(&world.store, ahead, 4).unwrap(), Deltas::UpToDate);
    // After a restore, a watcher cannot continue from its former epoch.
    let mut restored = World::empty();
    let Command::Genesis(genesis) = restored.genesis(tests::settings()) else { panic!() };
    restored.apply(&Command::Genesis(Genesis { generation: 1, ..genesis })).unwrap();
    restored.worker(1, "web-1");
    restored.direct(&worker("web-1")).unwrap();
    let before = Epoch { generation: 0, revision: 1 };
    assert_eq!(deltas_since(&restored.store, before, 4).unwrap(), Deltas::TooOld);
}

#[test]
fn expired_certificates_leave_the_bundle() {
    let mut world = World::initialised();
    let held = world.worker(1, "web-1");
    world.revoke(Target::Node(held.identity)).unwrap();
    assert_eq!(bundle(&world.store).unwrap().unwrap().revocations().len(), 1);
    world.wait(Lifetime::from_days(91));
    let create = world.token(2);
    world.create(create).unwrap();
    assert_eq!(bundle(&world.store).unwrap().unwrap().revocations().len(), 0);
}
