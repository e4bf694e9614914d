//! A stolen manager that joined after the backup: its issuers, and the steps that follow.

use certus_pki::{Feature, Issuer, IssuerRef, Reason, Serial, Signer, Subject, Validity, defaults};

use super::journal::{give_back, lose, run};
use super::rules::world;
use crate::record::Task;
use crate::store::MemStore;
use crate::tests::{World, key, manager, operator};
use crate::{Command, LifeCycleCommand, ServiceCommand, read};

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
    let root = read::listing_cas(&world.store, world.now).unwrap().remove(0);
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

fn is_open(world: &World, task: &Task) -> bool {
    read::open_tasks(&world.store).unwrap().iter().any(|open| open.task == *task)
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
        assert!(is_open(&world, &Task::ReplaceRoot));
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
        let named =
            IssuerRef { key_hash: issuers[0].key_hash(), not_after: issuers[0].certificate().not_after };
        let (revocations, distrusted) = (Vec::new(), vec![named]);
        run(&mut world, LifeCycleCommand::ConfirmKept { revocations, distrusted, by: operator() });
        give_back(&mut world, &kept);
        assert_eq!(listed(&world), serials(&issuers));
        assert!(is_open(&world, &Task::JudgeRoot));
    }
}
