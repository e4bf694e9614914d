//! A cluster's life cycle: initialisation, tokens, joins, renewals, revocations.

mod adopt;
mod amendments;
mod audit;
mod clock;
mod expired_revocations;
mod features;
mod hand_over;
mod history;
mod hold;
mod inheritance;
mod invariants;
mod join;
mod journal;
mod lost_issuers;
mod managers;
mod misuse;
mod policy;
mod reads;
mod renew;
mod reports;
mod restore;
mod restored;
mod revoke;
mod root;
mod root_rotation;
mod root_steps;
mod rules;
mod service;
mod shared;
mod subjects;
mod successor;
mod whole_withdrawals;
mod withdrawals;

use certus_pki::{
    CaPlan, Change, Directive, Epoch, Explain, Grant, Lifetime, Purpose, Role, Serial, Signer, UnixTime,
    Validity, defaults, error_code, verify_peer,
};
use certus_subjects::cluster::{self, Deltas, deltas_since};
use certus_subjects::decision::{Refusal, Reply};
use certus_subjects::issuers;
use certus_subjects::nodes::{self, NodeState, Target, node};
use certus_subjects::roots::bundle;
use certus_subjects::settings::{Settings, check_settings};
use certus_subjects::store::MemStore;
use certus_subjects::tokens::{CreateToken, token};

use crate::command::Command;
use crate::format::encode_audit;
use crate::tests::{self, START, World, identity, key, operator, worker};

#[test]
fn commands_need_an_initialised_cluster_and_it_is_initialised_once() {
    let mut world = World::empty();
    let token = world.token(1);
    assert_eq!(world.apply(&Command::CreateToken(token)), Err(Refusal::NotInitialised));
    assert_eq!(world.store, MemStore::default());

    let genesis = world.genesis(tests::settings());
    let epoch = Epoch { generation: 0, revision: 1 };
    assert_eq!(world.apply(&genesis), Ok(Reply::Initialised { epoch }));
    let second = world.apply(&genesis).unwrap_err();
    assert_eq!(second, Refusal::AlreadyInitialised { cluster: tests::cluster(), at: START });
    assert_eq!(second.explain().code, error_code::ALREADY_FOUNDED);
}

#[test]
fn a_new_cluster_trusts_its_manager_and_its_operator() {
    let mut world = World::empty();
    let genesis = world.genesis(tests::settings());
    world.apply(&genesis).unwrap();
    let Command::Genesis(genesis) = genesis else { panic!() };
    let bundle = bundle(&world.store).unwrap().unwrap();
    for (der, role, purpose) in [
        (&genesis.manager_der, Role::Manager, Purpose::Server),
        (&genesis.operator_der, Role::Client, Purpose::Client),
    ] {
        let peer = verify_peer(&[der, &genesis.issuer_der], &bundle, START, purpose).unwrap();
        let record = node(&world.store, peer.identity.as_ref().unwrap()).unwrap().unwrap();
        assert_eq!((record.identity.role, record.newest), (role, peer.cert));
    }
    assert_eq!(node(&world.store, &operator()).unwrap().unwrap().grant, Grant::Admin);
    assert_eq!(node(&world.store, &identity(Role::Manager, "m1")).unwrap().unwrap().grant, Grant::None);
}

#[test]
fn genesis_with_foreign_certificates_is_refused() {
    let mut world = World::empty();
    let Command::Genesis(genesis) = world.genesis(tests::settings()) else { panic!() };
    let mut swapped = genesis.clone();
    std::mem::swap(&mut swapped.manager_der, &mut swapped.operator_der);
    let mut foreign = genesis.clone();
    foreign.root_der = World::empty().root.certificate().der.clone();
    let mut renamed = genesis.clone();
    renamed.cluster = "other".parse().unwrap();
    let mut short = genesis.clone();
    short.settings.leaf_lifetime = Lifetime::from_days(30);
    for wrong in [swapped, foreign, renamed, short] {
        let refusal = world.apply(&Command::Genesis(wrong)).unwrap_err();
        assert_eq!(refusal.code(), error_code::PLAN_MISMATCH, "{refusal:?}");
    }
    world.wait(Lifetime::from_hours(1));
    let late = world.apply(&Command::Genesis(genesis)).unwrap_err();
    assert!(matches!(late, Refusal::StalePlan { .. }), "{late:?}");
    assert_eq!(world.store, MemStore::default());
}

#[test]
fn an_issuer_must_live_three_times_as_long_as_its_leaves() {
    let days = |leaf, issuer| Settings {
        leaf_lifetime: Lifetime::from_days(leaf),
        issuer_lifetime: Lifetime::from_days(issuer),
    };
    assert_eq!(check_settings(&days(90, 270)), Ok(()));
    let short = check_settings(&days(90, 269)).unwrap_err();
    assert!(matches!(short, Refusal::IssuerTooShort { .. }));
    assert_eq!(
        short.explain().to_string(),
        "CT-2205: an intermediate CA must live 3 times as long as the certificates that it signs \
         (expected an intermediate CA lifetime of at least 270d; got 269d; leaf lifetime 90d)"
    );
    let tiny = Settings { leaf_lifetime: Lifetime::from_secs(9), issuer_lifetime: Lifetime::from_days(1) };
    assert!(matches!(check_settings(&tiny), Err(Refusal::OutOfBounds { .. })));
    assert!(matches!(check_settings(&days(90, 4000)), Err(Refusal::OutOfBounds { .. })));
}

#[test]
fn clients_get_longer_lifetimes_than_daemons() {
    let fast =
        Settings { leaf_lifetime: Lifetime::from_minutes(2), issuer_lifetime: defaults::ISSUER_LIFETIME };
    assert_eq!(fast.lifetime_of(Role::Worker), Lifetime::from_minutes(2));
    assert_eq!(fast.lifetime_of(Role::Client), defaults::LEAF_LIFETIME);
    let tight =
        Settings { leaf_lifetime: Lifetime::from_minutes(2), issuer_lifetime: Lifetime::from_minutes(6) };
    assert_eq!(tight.lifetime_of(Role::Client), Lifetime::from_minutes(2));
}

#[test]
fn tokens_beyond_the_limits_are_refused() {
    let mut world = World::initialised();
    let make = |change: &dyn Fn(&mut CreateToken)| {
        let mut token = world.token(1);
        change(&mut token);
        token
    };
    let wrong = [
        make(&|token| token.ttl = Lifetime::from_days(31)),
        make(&|token| token.uses = 0),
        make(&|token| token.uses = 100_001),
        make(&|token| (token.id, token.uses) = (Some("web-1".parse().unwrap()), 2)),
        make(&|token| token.sans = vec!["web.internal".parse().unwrap(); 101]),
        make(&|token| token.replace = true),
        make(&|token| token.grant = Grant::Read),
    ];
    for token in wrong {
        let refusal = world.create(token).unwrap_err();
        assert!(matches!(refusal, Refusal::OutOfBounds { .. }), "{refusal:?}");
    }
    let mut foreign = world.token(1);
    foreign.root = certus_pki::Sha256::of(b"another root");
    assert!(matches!(world.create(foreign), Err(Refusal::RootNotActive { .. })));
    let good = world.token(1);
    let id = world.create(good.clone()).unwrap();
    assert!(token(&world.store, &id).unwrap().unwrap().is_live(world.now));
    assert!(matches!(world.create(good), Err(Refusal::AlreadyExists { .. })));
}

#[test]
fn a_token_cannot_grant_more_than_its_creator_has() {
    let mut world = World::initialised();
    let client = |world: &World, number: u8, grant: Grant| {
        let mut token = world.token(number);
        (token.role, token.grant) = (Role::Client, grant);
        token
    };
    let operate = client(&world, 1, Grant::Operate);
    world.create(operate).unwrap();
    let mut request = world.request(1, "ann", &tests::key());
    request.role = Role::Client;
    let command = world.admit(&request).unwrap();
    world.apply(&command).unwrap();
    let ann = identity(Role::Client, "ann");
    assert_eq!(node(&world.store, &ann).unwrap().unwrap().grant, Grant::Operate);

    let mut admin = client(&world, 2, Grant::Admin);
    admin.by = ann.clone();
    let mut manager = world.token(3);
    (manager.role, manager.by) = (Role::Manager, ann.clone());
    for token in [admin, manager] {
        assert!(matches!(world.create(token), Err(Refusal::NotPermitted { .. })));
    }
    let mut plain = world.token(4);
    plain.by = ann;
    world.create(plain).unwrap();
    let mut unknown = world.token(5);
    unknown.by = worker("nobody");
    assert!(matches!(world.create(unknown), Err(Refusal::NotPermitted { .. })));
}

#[test]
fn a_new_issuer_is_sent_to_watchers_and_its_leaves_are_recorded() {
    let mut world = World::initialised();
    let before = cluster::epoch(&world.store).unwrap();
    let (issuer, key) = world.add_issuer(defaults::ISSUER_LIFETIME).unwrap();
    let Deltas::Changed(deltas) = deltas_since(&world.store, before, 10).unwrap() else { panic!() };
    assert!(
        matches!(&deltas[0].changes[..], [Change::IssuerAdded(added)] if added.key_hash == issuer.key_hash())
    );
    assert!(bundle(&world.store).unwrap().unwrap().has_issuer(&issuer.key_hash()));
    (world.issuer, world.issuer_key) = (issuer, key);
    let node = world.worker(1, "web-1");
    assert_eq!(node.cert.issuer, world.issuer.key_hash());
}

#[test]
fn invalid_issuers_are_refused() {
    let mut world = World::initialised();
    assert!(matches!(world.add_issuer(Lifetime::from_days(200)), Err(Refusal::IssuerTooShort { .. })));
    let foreign = World::empty().issuer.certificate().der.clone();
    let root = world.root.certificate().der.clone();
    let known = world.issuer.certificate().der.clone();
    let add = |der: &[u8]| Command::AddIssuer { der: der.to_vec(), by: operator() };
    assert!(matches!(world.apply(&add(&foreign)), Err(Refusal::PlanMismatch { .. })));
    assert!(matches!(world.apply(&add(&root)), Err(Refusal::PlanMismatch { .. })));
    assert!(matches!(world.apply(&add(b"nonsense")), Err(Refusal::PlanMismatch { .. })));
    assert!(matches!(world.apply(&add(&known)), Err(Refusal::AlreadyExists { .. })));
}

/// The root's name and key identifier are public; only its signature counts.
#[test]
fn an_issuer_without_the_roots_signature_is_refused() {
    let mut world = World::initialised();
    let plan = CaPlan::issuer(&tests::cluster(), "m2", Validity::starting(START, defaults::ISSUER_LIFETIME));
    let good =
        world.root.sign_ca(&plan, key().public_key(), Serial::from_random([9; 16]), &world.root_key).unwrap();
    let mut forged = good.certificate().der.clone();
    *forged.last_mut().unwrap() ^= 1;
    let refusal = world.apply(&Command::AddIssuer { der: forged, by: operator() }).unwrap_err();
    assert!(
        matches!(&refusal, Refusal::PlanMismatch { what, .. } if what == "issuer: signature"),
        "{refusal}"
    );
    assert_eq!(issuers::node_issuers(&world.store).unwrap().len(), 1);
    world.apply(&Command::AddIssuer { der: good.certificate().der.clone(), by: operator() }).unwrap();
}

#[test]
fn expired_issuers_leave_the_bundle_when_another_is_added() {
    let mut world = World::initialised();
    let first = world.issuer.key_hash();
    world.wait(Lifetime::from_days(300));
    world.add_issuer(defaults::ISSUER_LIFETIME).unwrap();
    let trusted = |world: &World| bundle(&world.store).unwrap().unwrap();
    assert!(trusted(&world).has_issuer(&first), "it has not expired yet");
    world.wait(Lifetime::from_days(100));
    let mut follower = trusted(&world);
    let before = follower.epoch();
    world.add_issuer(defaults::ISSUER_LIFETIME).unwrap();
    assert!(!trusted(&world).has_issuer(&first) && trusted(&world).issuers().len() == 2);
    let Deltas::Changed(deltas) = deltas_since(&world.store, before, 10).unwrap() else { panic!() };
    deltas.iter().for_each(|delta| follower.apply(delta));
    // An expired issuer is refused anyway, whether or not it is also listed as distrusted.
    let follower = follower.with_distrusted([]);
    assert_eq!(follower, trusted(&world), "a watcher and a new node have the same bundle");
}

#[test]
fn directives_go_to_active_nodes_only() {
    let mut world = World::initialised();
    let node = world.worker(1, "web-1");
    let before = cluster::epoch(&world.store).unwrap();
    let revision = before.revision + 1;
    assert_eq!(world.direct(&node.identity), Ok(Reply::Directed { revision }));
    let removed =
        Command::Direct { node: node.identity.clone(), directive: Directive::Removed, by: operator() };
    assert!(matches!(world.apply(&removed), Err(Refusal::OutOfBounds { .. })));
    assert!(matches!(world.direct(&worker("web-9")), Err(Refusal::UnknownNode { .. })));
    world.revoke(Target::Node(node.identity.clone())).unwrap();
    assert!(matches!(world.direct(&node.identity), Err(Refusal::AlreadyRevoked { .. })));
}

#[test]
fn time_does_not_go_back() {
    let mut world = World::initialised();
    let create = world.token(1);
    world.create(create).unwrap();
    world.now = START.plus(Lifetime::from_hours(25));
    let create = world.token(2);
    world.create(create).unwrap();
    world.now = START;
    let refusal = world.join(1, "web-1", &tests::key()).unwrap_err();
    assert!(matches!(refusal, Refusal::TokenExpired { now, .. } if now > START), "{refusal:?}");
    let latest = START.plus(Lifetime::from_hours(25));
    let create = world.token(3);
    let id = world.create(create).unwrap();
    assert_eq!(token(&world.store, &id).unwrap().unwrap().created_at, latest);
    assert_eq!(cluster::cluster_state(&world.store).unwrap().unwrap().last_at, latest);
}

#[test]
fn every_change_has_an_audit_record() {
    let mut world = World::initialised();
    let before = certus_subjects::audit::list_audit(&world.store, None, 100).unwrap().items.len();
    let node = world.worker(1, "web-1");
    world.revoke(Target::Node(node.identity.clone())).unwrap();
    world.revoke(Target::Node(node.identity.clone())).unwrap_err();
    let page = certus_subjects::audit::list_audit(&world.store, None, 100).unwrap();
    let refused: Vec<_> = page.items.iter().map(|record| record.refused).collect();
    assert_eq!(refused[before..], [None, None, None, Some(error_code::ALREADY_REVOKED)]);
    for pair in page.items.windows(2) {
        assert_eq!(pair[1].previous, certus_pki::Sha256::of(&encode_audit(&pair[0])));
        assert_eq!(pair[1].number, pair[0].number + 1);
    }
    let state = nodes::node(&world.store, &node.identity).unwrap().unwrap().state;
    assert!(matches!(state, NodeState::Revoked { at, .. } if at == UnixTime::from_secs(START.secs())));
}
