//! Replacing the root: beginning, finishing and undoing, and what nodes are told.

use certus_pki::{
    Bundle, CaPlan, Certificate, Change, Issuer, Issuers, Lifetime, PeerQuery, PrivateKey, Purpose, Signer,
    Validity, defaults, error_code, verify_peer,
};
use certus_subjects::cluster::{Deltas, deltas_since, epoch};
use certus_subjects::decision::{Refusal, Reply};
use certus_subjects::issuers::{self, IssuerRecord};
use certus_subjects::nodes::cert;
use certus_subjects::roots::{self, RotateRoot, bundle, root, root_rotation, signing_root};
use certus_subjects::tokens::token;

use crate::command::Command;
use crate::tests::{self, World, key, operator};

/// A new root for `world`, and the command that puts it in place. Without `cross`, the current one is
/// compromised.
pub(super) fn rotation(world: &mut World, cross: bool) -> (Issuer, PrivateKey, RotateRoot) {
    let key = key();
    let number = roots::all_roots(&world.store).unwrap().len() + 1;
    let plan = CaPlan {
        common_name: format!("prod root {number}"),
        ..CaPlan::root(&tests::cluster(), Validity::starting(world.now, defaults::ROOT_LIFETIME))
    };
    let serial = world.serial();
    let new = Issuer::self_signed(&plan, serial, &key).unwrap();
    let ends = world.root.certificate().not_after;
    let plan = CaPlan::same_as(new.certificate(), &tests::cluster(), ends);
    let serial = world.serial();
    let signed = world.root.sign_ca(&plan, key.public_key(), serial, &world.root_key).unwrap();
    let (mut anew, now) = (Vec::new(), world.now);
    let is_live = |issuer: &IssuerRecord| issuer.active && issuer.not_after >= now;
    let stays = |issuer: &IssuerRecord| {
        cross || issuers::shared_key(&world.store, &issuer.key_hash).unwrap().is_none()
    };
    for issuer in
        Vec::from_iter(issuers::node_issuers(&world.store).unwrap().into_iter().filter(is_live).filter(stays))
    {
        let issuer = Certificate::from_der(&issuer.der).unwrap();
        let plan = CaPlan::same_as(&issuer, &tests::cluster(), new.certificate().not_after);
        let serial = world.serial();
        anew.push(new.sign_ca(&plan, &issuer.public_key, serial, &key).unwrap().certificate().der.clone());
    }
    let rotate = RotateRoot {
        replaces: world.root.key_hash(),
        root_der: new.certificate().der.clone(),
        key_sealed: b"sealed".to_vec(),
        has_new_data_key: !cross,
        cross: cross.then(|| signed.certificate().der.clone()),
        issuers: anew,
        finish_at: world.now.plus(Lifetime::from_days(30)),
        by: operator(),
    };
    (new, key, rotate)
}

/// Replaces the root of `world`. Returns the former one.
pub(super) fn rotate(world: &mut World, cross: bool) -> (Issuer, PrivateKey) {
    let (new, key, rotate) = rotation(world, cross);
    let reply = world.apply(&Command::RotateRoot(rotate)).unwrap();
    assert!(matches!(reply, Reply::RootsReplaced { signing, .. } if signing == new.key_hash()), "{reply:?}");
    (std::mem::replace(&mut world.root, new), std::mem::replace(&mut world.root_key, key))
}

fn finish(world: &World) -> Command {
    Command::FinishRootRotation { signing: world.root.key_hash(), by: operator() }
}

fn undo(world: &World) -> Command {
    Command::UndoRootRotation { signing: world.root.key_hash(), by: operator() }
}

fn trusts(bundle: &Bundle, chain: &[Vec<u8>], world: &World) -> bool {
    verify_peer(chain, bundle, world.now, Purpose::Client).is_ok()
}

/// Nodes at any two of the epochs accept each other, though no leaf is issued again.
#[test]
fn a_rotation_keeps_every_pair_of_nodes_together() {
    let mut world = World::initialised();
    let node = world.worker(1, "web-1");
    let leaf = cert(&world.store, &node.cert).unwrap().unwrap().der;
    let first = vec![leaf, world.issuer.certificate().der.clone()];
    let mut bundles = vec![bundle(&world.store).unwrap().unwrap()];
    rotate(&mut world, true);
    let second = bundle(&world.store).unwrap().unwrap();
    let told: Vec<_> = second.roots().iter().map(certus_pki::Root::key_hash).collect();
    assert_eq!(told[0], world.root.key_hash(), "the new root stands first");
    assert_eq!(told.len(), 2);
    bundles.push(second);
    world.apply(&finish(&world)).unwrap();
    bundles.push(bundle(&world.store).unwrap().unwrap());
    let former = rotate(&mut world, true);
    world.apply(&undo(&world)).unwrap();
    (world.root, world.root_key) = former;
    bundles.push(bundle(&world.store).unwrap().unwrap());
    rotate(&mut world, true);
    bundles.push(bundle(&world.store).unwrap().unwrap());
    let chains: Vec<_> = bundles.iter().map(|told| told.trusted_roots().chain_for(&first)).collect();
    for (one, verifier) in bundles.iter().enumerate() {
        for (other, chain) in chains.iter().enumerate() {
            assert!(trusts(verifier, chain, &world), "{one} rejects {other}");
        }
        let newest = bundles.last().unwrap().trusted_roots();
        assert!(newest.follow_from(verifier.roots(), world.now), "{one} cannot follow");
    }
}

#[test]
fn watchers_that_were_told_have_the_same_bundle_as_those_that_read_it_whole() {
    let mut world = World::initialised();
    let mut told = bundle(&world.store).unwrap().unwrap();
    rotate(&mut world, true);
    world.add_issuer(defaults::ISSUER_LIFETIME).unwrap();
    world.apply(&undo(&world)).unwrap();
    let Deltas::Changed(deltas) = deltas_since(&world.store, told.epoch(), 10).unwrap() else { panic!() };
    assert!(matches!(deltas[0].changes[..], [Change::RootsReplaced(_)]));
    deltas.iter().for_each(|delta| told.apply(delta));
    assert_eq!(told, bundle(&world.store).unwrap().unwrap());
}

#[test]
fn an_issuer_of_the_undone_root_stays_trusted() {
    let mut world = World::initialised();
    let first = world.root.key_hash();
    rotate(&mut world, true);
    let (issuer, key) = world.add_issuer(defaults::ISSUER_LIFETIME).unwrap();
    (world.issuer, world.issuer_key) = (issuer, key);
    let node = world.worker(1, "web-1");
    let leaf = cert(&world.store, &node.cert).unwrap().unwrap().der;
    world.apply(&undo(&world)).unwrap();
    let now = bundle(&world.store).unwrap().unwrap();
    assert_eq!(now.roots().len(), 1);
    assert_eq!(now.roots()[0].key_hash(), first);
    let chain = now.trusted_roots().chain_for(&[leaf, world.issuer.certificate().der.clone()]);
    assert!(trusts(&now, &chain, &world));
    assert_eq!(signing_root(&world.store).unwrap().unwrap().key_hash, first);
}

/// Only a cross-certificate leads from that issuer to the root that signs again, also after the next rotation.
#[test]
fn an_issuer_of_an_undone_root_stays_trusted_after_another_one_is_undone() {
    let mut world = World::initialised();
    let former = rotate(&mut world, true);
    (world.issuer, world.issuer_key) = world.add_issuer(defaults::ISSUER_LIFETIME).unwrap();
    let node = world.worker(1, "web-1");
    let leaf = cert(&world.store, &node.cert).unwrap().unwrap().der;
    let first = [leaf, world.issuer.certificate().der.clone()];
    world.apply(&undo(&world)).unwrap();
    (world.root, world.root_key) = former;
    for _ in 0..2 {
        let now = bundle(&world.store).unwrap().unwrap();
        assert!(trusts(&now, &now.trusted_roots().chain_for(&first), &world), "{now:?}");
        let former = rotate(&mut world, true);
        world.apply(&undo(&world)).unwrap();
        (world.root, world.root_key) = former;
    }
}

/// It trusts only the stolen root, and recognises the managers by the issuers below that one.
#[test]
fn a_node_that_was_away_since_a_theft_finds_the_managers_after_an_undone_rotation() {
    let mut world = World::initialised();
    let node = world.worker(1, "web-1");
    let leaf = cert(&world.store, &node.cert).unwrap().unwrap().der;
    let first = [leaf.clone(), world.issuer.certificate().der.clone()];
    let away = bundle(&world.store).unwrap().unwrap();
    rotate(&mut world, false);
    let finds = |world: &World| {
        let now = bundle(&world.store).unwrap().unwrap();
        let mut presented = now.trusted_roots().chain_for(&first);
        let leaf = Certificate::from_der(&leaf).unwrap();
        for der in now.trusted_roots().for_joiners(&leaf, world.now) {
            if presented.iter().all(|one| one != der) {
                presented.push(der.to_vec());
            }
        }
        let issuers = Issuers::AnyBelowRoot;
        PeerQuery { issuers, ..PeerQuery::new(&away, world.now, Purpose::Client) }.verify(&presented).is_ok()
    };
    assert!(finds(&world));
    rotate(&mut world, true);
    assert!(finds(&world), "while the next root is put in place");
    world.apply(&undo(&world)).unwrap();
    assert!(finds(&world), "after that was undone");
}

#[test]
fn tokens_follow_a_planned_rotation_and_end_with_a_compromised_root() {
    let mut world = World::initialised();
    let create = world.token(1);
    let old = world.create(create).unwrap();
    rotate(&mut world, true);
    let create = world.token(2);
    let new = world.create(create).unwrap();
    world.apply(&finish(&world)).unwrap();
    let live = |world: &World, id| token(&world.store, &id).unwrap().unwrap().is_live(world.now);
    assert!(live(&world, old) && live(&world, new));
    let former = world.root.key_hash();
    let (_, _, compromised) = rotation(&mut world, false);
    let reply = world.apply(&Command::RotateRoot(compromised)).unwrap();
    assert!(matches!(reply, Reply::RootsReplaced { tokens: 2, .. }), "{reply:?}");
    assert!(!live(&world, old) && !live(&world, new));
    let record = root(&world.store, &former).unwrap().unwrap();
    assert!(!record.active && record.key_sealed.is_empty());
    let now = bundle(&world.store).unwrap().unwrap();
    assert_eq!(now.roots().len(), 1);
    assert!(!now.trusted_roots().follow_from(&[certus_pki::Root::from_der(&record.der).unwrap()], world.now));
}

#[test]
fn a_rotation_is_checked_before_anybody_trusts_it() {
    let mut world = World::initialised();
    let stranger = World::initialised();
    let before = (bundle(&world.store).unwrap(), epoch(&world.store).unwrap());
    let refused = |world: &mut World, change: &dyn Fn(&mut RotateRoot)| {
        let (_, _, mut rotate) = rotation(world, true);
        change(&mut rotate);
        world.apply(&Command::RotateRoot(rotate)).unwrap_err().code()
    };
    let (own_root, own_issuer) =
        (stranger.root.certificate().der.clone(), world.issuer.certificate().der.clone());
    let mismatch = error_code::PLAN_MISMATCH;
    assert_eq!(
        refused(&mut world, &|rotate| rotate.replaces = stranger.root.key_hash()),
        error_code::ROOT_ROTATION
    );
    assert_eq!(refused(&mut world, &|rotate| rotate.issuers.clear()), mismatch, "an issuer is missing");
    assert_eq!(refused(&mut world, &|rotate| rotate.issuers = vec![own_issuer.clone()]), mismatch);
    assert_eq!(refused(&mut world, &|rotate| rotate.cross = Some(own_root.clone())), mismatch);
    assert_eq!(refused(&mut world, &|rotate| rotate.root_der = own_root.clone()), mismatch);
    assert_eq!(refused(&mut world, &|rotate| rotate.key_sealed.clear()), error_code::OUT_OF_BOUNDS);
    assert_eq!(world.apply(&finish(&world)).unwrap_err().code(), error_code::ROOT_ROTATION);
    assert_eq!(world.apply(&undo(&world)).unwrap_err().code(), error_code::ROOT_ROTATION);
    assert_eq!((bundle(&world.store).unwrap(), epoch(&world.store).unwrap()), before);
    assert!(root_rotation(&world.store).unwrap().is_none());

    rotate(&mut world, true);
    let (_, _, second) = rotation(&mut world, true);
    let unfinished = world.apply(&Command::RotateRoot(second)).unwrap_err();
    assert!(matches!(unfinished, Refusal::RotationState { .. }), "{unfinished:?}");
}

#[test]
fn a_root_from_a_clock_that_is_ahead_is_refused() {
    let mut world = World::initialised();
    let now = world.now;
    world.now = now.plus(Lifetime::from_minutes(15));
    let (_, _, early) = rotation(&mut world, false);
    world.now = now;
    assert!(matches!(world.apply(&Command::RotateRoot(early)), Err(Refusal::StalePlan { .. })));
}

/// An issuer that the former root signed a moment before would end with it.
#[test]
fn only_the_root_that_signs_now_makes_issuers() {
    let mut world = World::initialised();
    let (late, _) = world.fresh_issuer("m2");
    rotate(&mut world, true);
    let add = Command::AddIssuer { der: late.certificate().der.clone(), by: operator() };
    assert!(matches!(world.apply(&add), Err(Refusal::PlanMismatch { .. })));
    world.add_issuer(defaults::ISSUER_LIFETIME).unwrap();
}

#[test]
fn what_has_expired_is_neither_distributed_nor_carried_on() {
    let mut world = World::initialised();
    world.wait(Lifetime::from_days(5 * 365));
    let (first, _) = rotate(&mut world, true);
    world.apply(&finish(&world)).unwrap();
    let leads_to_first = |trusted: &certus_pki::TrustedRoots| {
        trusted.intermediates.iter().any(|ca| ca.issuer_der == first.certificate().subject_der)
    };
    assert!(leads_to_first(bundle(&world.store).unwrap().unwrap().trusted_roots()));
    // The first root expires after ten years.
    world.wait(Lifetime::from_days(6 * 365));
    let create = world.token(1);
    world.create(create).unwrap();
    assert!(!leads_to_first(bundle(&world.store).unwrap().unwrap().trusted_roots()));
    rotate(&mut world, true);
    let rotation = root_rotation(&world.store).unwrap().unwrap();
    assert!(!leads_to_first(&rotation.trusted) && rotation.trusted.intermediates.len() == 2);
}

/// Nodes of the first released version trust one root for good: the one that the cluster had when they joined.
#[test]
fn older_nodes_keep_the_first_root_until_one_is_compromised() {
    let mut world = World::initialised();
    let first = world.root.key_hash();
    let kept = |world: &World| root_rotation(&world.store).unwrap().unwrap().first;
    rotate(&mut world, true);
    world.apply(&finish(&world)).unwrap();
    assert_eq!(kept(&world), Some(first));
    rotate(&mut world, false);
    let replaced = world.root.key_hash();
    rotate(&mut world, true);
    assert_eq!(kept(&world), Some(replaced));
}
