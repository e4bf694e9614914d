//! What workers report beside their journals: how long it is kept and listed, and its bound.

use certus_pki::{CertId, Lifetime, Reason, Revocation, Serial};
use certus_subjects::blocks::BlockTarget;
use certus_subjects::issuers::{self, listing_cas};
use certus_subjects::limits::{REPORTED_AT_ONCE, REPORTED_MAX, REPORTS_PER_WORKER};
use certus_subjects::{journal, nodes};

use super::journal::{approve, give_back, lose, remove, run};
use super::restored;
use super::rules::world;
use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;
use crate::tests::{self, World, manager, operator, worker};

/// Returns a revocation from the cluster's issuer for each number.
fn revocations(world: &World, numbers: impl IntoIterator<Item = usize>) -> Vec<Revocation> {
    let issuer = issuers::all_issuers(&world.store, world.now).unwrap()[0].key_hash;
    let revocation = |number: usize| Revocation {
        cert: CertId { issuer, serial: Serial::from_random((number as u128).to_be_bytes()) },
        at: world.now,
        reason: Reason::KeyCompromise,
        not_after: world.now.plus(Lifetime::from_hours(3)),
    };
    numbers.into_iter().map(revocation).collect()
}

/// Returns true if the report was recorded.
fn report(world: &mut World, id: &str, numbers: impl IntoIterator<Item = usize>) -> bool {
    let (node, revocations) = (worker(id), revocations(world, numbers));
    let command =
        LifeCycleCommand::RecordReport { node, revocations, distrusted: Vec::new(), by: manager("m1") };
    world.apply(&Command::from(command)).is_ok()
}

/// Returns which of the first numbers the CRLs have.
fn listed(world: &World) -> Vec<usize> {
    let cas = listing_cas(&world.store, world.now).unwrap();
    let times = |number: usize| {
        let serial = revocations(world, [number])[0].cert.serial;
        cas.iter().flat_map(|ca| &ca.revoked).filter(|revoked| revoked.serial == serial).count()
    };
    (1..10).flat_map(|number| vec![number; times(number)]).collect()
}

#[test]
fn i10_a_report_stays_in_the_lists_until_it_is_confirmed_also_across_another_restore() {
    let mut world = world();
    world.worker(1, "a");
    assert!(!report(&mut world, "a", [1]), "nothing was lost");
    let backup = world.store.clone();
    restored::restore(&mut world);
    assert!(report(&mut world, "a", [1, 2]) && !report(&mut world, "b", [2]));
    assert_eq!(listed(&world), [1, 2]);

    world.wait(Lifetime::from_secs(10));
    let kept = lose(&mut world, &backup);
    give_back(&mut world, &kept);
    approve(&mut world);
    assert_eq!(listed(&world), [1, 2]);
    let revocations = revocations(&world, [1, 2]);
    assert_eq!(nodes::revocation(&world.store, &revocations[0].cert), Ok(None));
    run(&mut world, LifeCycleCommand::ConfirmKept { revocations, distrusted: Vec::new(), by: operator() });
    remove(&mut world, &worker("a"));
    assert_eq!(listed(&world), [1, 2]);
}

#[test]
fn a_removed_workers_report_leaves_the_lists_at_the_approval_and_a_much_later_report_is_in_none() {
    let mut world = world();
    world.worker(1, "liar");
    restored::restore(&mut world);
    assert!(report(&mut world, "liar", [1, 2]));
    remove(&mut world, &worker("liar"));
    assert!(report(&mut world, "honest", [2]) && !report(&mut world, "liar", [3]));
    assert_eq!(listed(&world), [1, 2]);
    approve(&mut world);
    run(&mut world, LifeCycleCommand::Unblock { target: BlockTarget::Id(worker("liar")), by: operator() });
    assert!(report(&mut world, "late", [4]));
    assert_eq!(listed(&world), [2, 4]);
    world.wait(tests::settings().leaf_lifetime);
    assert!(report(&mut world, "late", [5]));
    assert!(!listed(&world).contains(&5));
    let counts: Vec<bool> = journal::reports(&world.store).unwrap().iter().map(|one| one.counts).collect();
    assert_eq!(counts, [false, true, true, true]);
}

#[test]
fn i6_reports_are_bounded_and_one_worker_leaves_room_for_others() {
    let mut world = world();
    restored::restore(&mut world);
    let mut recorded = |id: &str, from: usize| {
        (from..from + 10).filter(|part| report(&mut world, id, part * 1000..part * 1000 + 500)).count()
    };
    assert_eq!(recorded("liar", 1), REPORTS_PER_WORKER);
    assert_eq!(recorded("other", 20), REPORTED_MAX / REPORTED_AT_ONCE - REPORTS_PER_WORKER);
    assert_eq!(journal::reports(&world.store).unwrap().len(), REPORTED_MAX / REPORTED_AT_ONCE);
}
