//! The cluster's time goes back on an admin's word: nothing that has expired or was withdrawn returns.

use certus_pki::{Lifetime, SpiffeId, UnixTime};
use certus_subjects::cluster::{self, earliest_record_of, had_expired};
use certus_subjects::decision::{Refusal, Reply};
use certus_subjects::issuers;
use certus_subjects::nodes::Target;
use certus_subjects::roots::bundle;
use certus_subjects::tokens::CreateToken;

use super::rules;
use crate::command::life_cycle::LifeCycleCommand;
use crate::tests::{START, World, key, manager, operator};

const DAY: Lifetime = Lifetime::from_days(1);

/// Makes a change with a clock that is ahead.
fn write_ahead(world: &mut World, days: u32) {
    world.now = START.plus(Lifetime::from_days(days));
    world.create(world.token(200)).unwrap();
}

fn set_back(world: &mut World, to: UnixTime, by: SpiffeId) -> Result<Reply, Refusal> {
    let from = std::mem::replace(&mut world.now, to);
    world.apply(&LifeCycleCommand::SetTimeBack { from, by }.into())
}

#[test]
fn i5_tokens_that_had_expired_stay_closed_and_the_others_work() {
    let mut world = World::initialised();
    world.create(world.token(1)).unwrap();
    world.create(CreateToken { ttl: Lifetime::from_days(20), ..world.token(2) }).unwrap();
    write_ahead(&mut world, 10);
    set_back(&mut world, START.plus(Lifetime::from_minutes(1)), operator()).unwrap();
    assert_eq!(cluster::cluster_state(&world.store).unwrap().unwrap().last_at, world.now);
    for closed in [1, 200] {
        let refusal = world.join(closed, "web-1", &key()).unwrap_err();
        assert!(matches!(refusal, Refusal::TokenRevoked { .. }), "{closed}: {refusal:?}");
    }
    world.join(2, "web-1", &key()).unwrap();
}

#[test]
fn i10_a_node_that_was_revoked_when_it_seemed_to_have_expired_stays_out() {
    let mut world = World::initialised();
    let (stolen, other) = (world.worker(1, "web-1"), world.worker(2, "web-2"));
    write_ahead(&mut world, 100);
    world.revoke(Target::Node(stolen.identity.clone())).unwrap();
    assert!(bundle(&world.store).unwrap().unwrap().revocation(&stolen.cert).is_none());
    set_back(&mut world, START.plus(DAY), operator()).unwrap();
    let trusted = bundle(&world.store).unwrap().unwrap();
    assert_eq!(trusted.revocation(&stolen.cert).map(|revocation| revocation.at), Some(world.now));
    assert!(trusted.revocation(&other.cert).is_none());
    world.renew(&stolen.identity, stolen.cert, &key()).unwrap_err();
    world.renew(&other.identity, other.cert, &key()).unwrap();
}

#[test]
fn only_admins_and_managers_set_the_time_back_and_not_to_before_the_cluster() {
    let mut world = World::initialised();
    let node = world.worker(1, "web-1");
    write_ahead(&mut world, 10);
    let ahead = world.now;
    assert!(matches!(set_back(&mut world, START, node.identity), Err(Refusal::NotPermitted { .. })));
    let too_early = UnixTime::from_secs(START.secs() - 1);
    assert!(matches!(set_back(&mut world, too_early, operator()), Err(Refusal::OutOfBounds { .. })));
    assert_eq!(cluster::cluster_state(&world.store).unwrap().unwrap().last_at, ahead);
    set_back(&mut world, START, manager("m1")).unwrap();
}

#[test]
fn setting_the_time_back_hides_no_change_and_renews_no_foreign_token() {
    let mut world = World::initialised();
    write_ahead(&mut world, 10);
    let day = |number| START.plus(Lifetime::from_days(number));
    set_back(&mut world, day(2), manager("m1")).unwrap();
    for (since, earliest) in [(1, 1), (5, 2), (10, 2), (11, 11)] {
        assert_eq!(earliest_record_of(&world.store, day(since)).unwrap(), day(earliest));
    }
    for (issued, expires, is_over) in [(1, 3, true), (1, 20, false), (2, 3, false)] {
        assert_eq!(had_expired(&world.store, day(issued), day(expires)).unwrap(), is_over);
    }
}

#[test]
fn no_list_has_a_revocation_date_from_the_future() {
    let mut world = World::initialised();
    let stolen = world.worker(1, "web-1");
    write_ahead(&mut world, 10);
    world.revoke(Target::Node(stolen.identity)).unwrap();
    // The clocks are right again, and the time is not set back yet.
    let cluster = cluster::cluster_state(&world.store).unwrap().unwrap();
    let cas = issuers::listing_cas(&world.store, START).unwrap();
    let entries = cas.iter().flat_map(|ca| issuers::plan_lists(ca, &cluster, None, START).long.revoked);
    assert_eq!(Vec::from_iter(entries.map(|entry| entry.at)), [START]);
}

#[test]
fn i10_a_node_that_was_deleted_while_the_time_was_ahead_keeps_no_certificate() {
    let mut world = rules::world();
    let joined = rules::join(&mut world, "vms", "vm-1").unwrap();
    rules::pass(&mut world, 72);
    assert!(!rules::is_on_record(&world, &joined.node));
    set_back(&mut world, START, operator()).unwrap();
    assert!(bundle(&world.store).unwrap().unwrap().revocation(&joined.cert).is_some());
    rules::join(&mut world, "vms", "vm-1").unwrap();
}
