//! A stolen manager that joined after the backup: its issuers, and the steps that follow.

use certus_pki::{
    Feature, Issuer, IssuerRef, Lifetime, Reason, Serial, Sha256, Signer, Subject, Validity, defaults,
};
use certus_subjects::apps::AccountId;
use certus_subjects::checklist::{self, Task};
use certus_subjects::decision::{Refusal, Reply, ServiceReply};
use certus_subjects::store::MemStore;
use certus_subjects::suspensions::{self, Credential, Permit};
use certus_subjects::tokens::{self, CreateServiceToken};
use certus_subjects::{cluster, issuers, nodes, roots};

use super::journal::{approve, give_back, lose, run};
use super::rules::world;
use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;
use crate::command::service::ServiceCommand;
use crate::tests::{World, key, manager, operator, secret};

/// Returns a backup with an offline root, and the issuers for nodes and for services of m2, which joins after it.
fn joined_after_backup(world: &mut World) -> (MemStore, [Issuer; 2]) {
    let root = world.root.key_hash();
    run(world, Command::SetManagerAddress { node: manager("m1"), address: "m1:7443".to_owned() });
    run(world, Command::TakeRootOffline { root, by: operator() });
    let backup = world.store.clone();
    run(world, Command::BringRootOnline { root, key_sealed: b"sealed".to_vec(), by: operator() });
    world.join_manager(1);
    let (for_nodes, _) = world.fresh_issuer("m2");
    let features = Feature::KNOWN.iter().map(|feature| feature.name().to_owned()).collect();
    let registration = world.registration("m2", &for_nodes);
    run(world, Command::RegisterManagerWithFeatures { registration, features });
    let (subject, serial) = (Subject::common_name("services m2").unwrap(), world.serial());
    let validity = Validity::starting(world.now, defaults::ISSUER_LIFETIME);
    let for_services = world
        .root
        .sign_service_issuer(&subject, key().public_key(), validity, serial, &world.root_key)
        .unwrap();
    let der = for_services.certificate().der.clone();
    run(world, Command::Service(ServiceCommand::AddIssuer { der, by: manager("m2") }));
    (backup, [for_nodes, for_services])
}

fn listed(world: &World) -> Vec<Serial> {
    let root = issuers::listing_cas(&world.store, world.now).unwrap().remove(0);
    assert!(root.revoked.iter().all(|one| one.reason == Reason::KeyCompromise));
    sorted(root.revoked.iter().map(|one| one.serial))
}

fn serials(issuers: &[Issuer]) -> Vec<Serial> {
    sorted(issuers.iter().map(|issuer| issuer.certificate().serial))
}

fn sorted(serials: impl Iterator<Item = Serial>) -> Vec<Serial> {
    let mut all = Vec::from_iter(serials);
    all.sort();
    all
}

fn distrust(world: &mut World, issuer: &Issuer) {
    let named = IssuerRef { key_hash: issuer.key_hash(), not_after: issuer.certificate().not_after };
    let (revocations, distrusted, salt) = (Vec::new(), vec![named], Sha256::of(b"new"));
    run(world, LifeCycleCommand::ConfirmKeptWithSalt { revocations, distrusted, salt, by: operator() });
}

/// Creates a token for two ACME accounts, and one of them.
fn account(world: &mut World, number: u8) -> AccountId {
    let (token, names, ttl) =
        (secret(number).into(), vec!["a.test".parse().unwrap()], Lifetime::from_days(1));
    let create = CreateServiceToken { token, names, proven: true, ttl, uses: 2, by: operator() };
    run(world, Command::Service(ServiceCommand::CreateToken(create)));
    let public_key = key().public_key().clone();
    let create = ServiceCommand::CreateAccount { token, public_key, contacts: Vec::new(), by: manager("m1") };
    match run(world, Command::Service(create)) {
        Reply::Service(ServiceReply::Account { account, .. }) => account,
        other => panic!("{other:?}"),
    }
}

pub(super) fn is_open(world: &World, task: &Task) -> bool {
    checklist::open_tasks(&world.store).unwrap().iter().any(|open| open.task == *task)
}

#[test]
fn i10_a_theft_that_was_reported_before_a_restore_stays_on_the_roots_list() {
    let mut world = world();
    let (backup, issuers) = joined_after_backup(&mut world);
    run(&mut world, Command::RemoveManager { node: manager("m2"), compromised: true, by: operator() });
    for _ in 0..2 {
        let kept = lose(&mut world, &backup);
        give_back(&mut world, &kept);
        assert_eq!(listed(&world), serials(&issuers));
        assert!(is_open(&world, &Task::ReplaceRoot) && is_open(&world, &Task::LostWorkers));
    }
}

#[test]
fn i10_a_theft_that_is_reported_after_a_restore_ends_the_issuer_for_services_too() {
    for is_worker_late in [false, true] {
        let mut world = world();
        let (backup, issuers) = joined_after_backup(&mut world);
        let kept = lose(&mut world, &backup);
        give_back(&mut world, if is_worker_late { &[] } else { &kept });
        assert_eq!(listed(&world), []);
        distrust(&mut world, &issuers[0]);
        give_back(&mut world, &kept);
        assert_eq!(listed(&world), serials(&issuers));
        assert!(is_open(&world, &Task::JudgeRoot));
    }
}

#[test]
fn i10_the_thief_of_a_lost_manager_derives_no_secret_and_keeps_no_account() {
    for was_reported in [false, true] {
        let mut world = world();
        let earlier = account(&mut world, 8);
        let (backup, issuers) = joined_after_backup(&mut world);
        if was_reported {
            run(
                &mut world,
                Command::RemoveManager { node: manager("m2"), compromised: true, by: operator() },
            );
        }
        world.now = world.now.plus(Lifetime::from_minutes(1));
        let kept = lose(&mut world, &backup);
        approve(&mut world);
        let later = account(&mut world, 9);
        let salts = |world: &World| cluster::cluster_state(&world.store).unwrap().unwrap().salts().len();
        let works = |world: &World, id| {
            suspensions::permits(&world.store, Credential::Account(id), world.now).unwrap() == Permit::Open
        };
        assert!(salts(&world) == 0 && works(&world, later));

        give_back(&mut world, &kept);
        if !was_reported {
            distrust(&mut world, &issuers[0]);
            // A repeated report is no new theft.
            distrust(&mut world, &issuers[0]);
            assert_eq!(salts(&world), 1);
            assert!(roots::bundle(&world.store).unwrap().unwrap().has_distrusted(&issuers[1].key_hash()));
        }
        assert!(salts(&world) > 0 && !works(&world, later));
        assert_eq!(works(&world, earlier), !was_reported);
        assert!(
            tokens::open_tokens(&world.store, world.now).unwrap().is_empty()
                && is_open(&world, &Task::Tokens)
        );
        run(
            &mut world,
            LifeCycleCommand::Confirm { account: Some(later), unchanged_since: None, by: operator() },
        );
        assert!(works(&world, later));
    }
}

#[test]
fn i10_the_report_of_a_manager_on_no_record_ends_its_issuers_and_outlasts_another_restore() {
    let report = |world: &mut World, id| {
        let cert = nodes::node(&world.store, &operator()).unwrap().unwrap().newest;
        let (node, salt) = (manager(id), Sha256::of(b"new"));
        world.apply(&LifeCycleCommand::ReportCompromise { node, salt, cert, by: operator() }.into())
    };
    for is_worker_late in [false, true] {
        let mut world = world();
        let (backup, issuers) = joined_after_backup(&mut world);
        let is_contained = |world: &World| {
            let bundle = roots::bundle(&world.store).unwrap().unwrap();
            bundle.has_distrusted(&issuers[0].key_hash())
                && listed(world) == serials(&issuers)
                && !cluster::cluster_state(&world.store).unwrap().unwrap().salts().is_empty()
                && is_open(world, &Task::ReplaceRoot)
        };
        assert!(matches!(report(&mut world, "m9"), Err(Refusal::UnknownNode { .. })));
        let first = lose(&mut world, &backup);
        give_back(&mut world, if is_worker_late { &[] } else { &first });
        approve(&mut world);
        report(&mut world, "m2").unwrap();
        assert!(is_open(&world, &Task::ReplaceRoot));
        give_back(&mut world, &first);
        assert!(is_contained(&world));
        let second = lose(&mut world, &backup);
        assert!(!is_contained(&world));
        give_back(&mut world, &second);
        assert!(is_contained(&world));
    }
}
