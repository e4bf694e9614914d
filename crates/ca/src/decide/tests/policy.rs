//! The cluster's policy: the way back for workers that slept, its public address, and the grants of operators.

use certus_pki::{Explain, Feature, Grant, Lifetime, PublicUrl, Reason, Role, SpiffeId, error_code};
use certus_subjects::audit::{self, Event};
use certus_subjects::decision::Refusal;
use certus_subjects::nodes::{self, JoinRequest, NodeFilter, Target, node};
use certus_subjects::settings::{Policy, policy};
use certus_subjects::tokens::{CreateToken, plan_token};

use crate::command::Command;
use crate::tests::{World, id, identity, key, manager, operator, worker};

fn set(recover_within: Lifetime, forget_after: Option<Lifetime>) -> Command {
    Command::SetPolicy {
        policy: Policy { recover_within, forget_after, archive_after: None },
        by: operator(),
    }
}

fn use_policies(world: &mut World) {
    let feature = Feature::ClusterPolicy.name().to_owned();
    world.apply(&Command::UseFeature { feature, members: Vec::new(), by: manager("m1") }).unwrap();
}

/// A worker whose certificate expired `late` ago asks for another.
fn renewed_after(world: &mut World, token: u8, name: &str, late: Lifetime) -> Result<(), Refusal> {
    let joined = world.worker(token, name);
    world.wait(certus_pki::defaults::LEAF_LIFETIME);
    world.wait(late);
    world.renew(&worker(name), joined.cert, &key()).map(drop)
}

#[test]
fn a_worker_renews_for_some_time_after_its_certificate_expired() {
    let mut world = World::without_features();
    let day = Lifetime::from_days(1);
    let refused = renewed_after(&mut world, 1, "web-1", day).unwrap_err();
    assert_eq!(refused.explain().code, error_code::RENEWAL_BARRED, "older managers would refuse it");

    let mut world = World::initialised();
    renewed_after(&mut world, 1, "web-1", day).unwrap();
    let last = audit::list_audit(&world.store, None, 100).unwrap().items.pop().unwrap();
    assert!(matches!(last.event, Event::RenewedAfterExpiry { .. }), "{:?}", last.event);
    assert!(renewed_after(&mut world, 2, "web-2", Lifetime::from_days(31)).is_err());

    let mut world = World::initialised();
    world.apply(&set(Lifetime::from_secs(0), None)).unwrap();
    assert!(renewed_after(&mut world, 1, "web-1", day).is_err(), "an operator has to approve it");
}

#[test]
fn a_policy_has_limits() {
    let mut world = World::initialised();
    let days = Lifetime::from_days;
    assert!(world.apply(&set(days(366), None)).is_err());
    assert!(world.apply(&set(days(7), Some(days(6)))).is_err(), "it may still renew");
    assert_eq!(policy(&world.store).unwrap(), Policy::default());
    world.apply(&set(days(7), Some(days(7)))).unwrap();
    assert_eq!(policy(&world.store).unwrap().forget_after, Some(days(7)));
}

#[test]
fn certificates_have_the_public_address_or_the_one_before() {
    let mut world = World::initialised();
    let set = |world: &mut World, url: &str| {
        let url: PublicUrl = url.parse().unwrap();
        world.apply(&Command::SetPublicUrl { url: Some(url.clone()), by: operator() }).unwrap();
        Some(url)
    };
    let first = set(&mut world, "http://ca.internal");
    // This manager signed before it applied the change.
    world.worker(1, "web-1");
    world.issuer = world.issuer.clone().published_at(first);
    world.worker(2, "web-2");
    let second = set(&mut world, "http://pki.internal");
    world.worker(3, "web-3");
    // The same address again changes nothing.
    set(&mut world, "http://pki.internal");
    world.worker(4, "web-4");

    set(&mut world, "http://third.internal");
    let create = world.token(5);
    world.create(create).unwrap();
    let refused = world.join(5, "web-5", &key()).unwrap_err();
    assert!(matches!(refused, Refusal::PlanMismatch { .. }), "{refused}");
    world.issuer = world.issuer.clone().published_at(second);
    world.join(5, "web-5", &key()).unwrap();

    world.apply(&Command::SetPublicUrl { url: None, by: operator() }).unwrap();
    world.issuer = world.issuer.clone().published_at(None);
    world.worker(6, "web-6");
}

#[test]
fn the_last_admin_keeps_its_grant() {
    let mut world = World::initialised();
    let grant = |node, grant| Command::SetGrant { node, grant, by: operator() };
    let refused = world.apply(&grant(operator(), Grant::Read)).unwrap_err();
    assert!(matches!(refused, Refusal::LastNode { .. }), "{refused}");
    assert!(world.apply(&grant(manager("m1"), Grant::Read)).is_err(), "only operators have grants");
    world.apply(&grant(operator(), Grant::Admin)).unwrap();
    assert_eq!(node(&world.store, &identity(Role::Client, "operator")).unwrap().unwrap().grant, Grant::Admin);
}

/// A token that puts another key in the place of a client.
fn replacement(world: &World, number: u8, name: &str, grant: Grant, by: &SpiffeId) -> CreateToken {
    let (role, id, by) = (Role::Client, Some(id(name)), by.clone());
    CreateToken { role, id, replace: true, grant, by, ..world.token(number) }
}

/// Joins a client with the token of this number.
fn client(world: &mut World, number: u8, name: &str) -> Result<(), Refusal> {
    let request = JoinRequest { role: Role::Client, ..world.request(number, name, &key()) };
    let command = world.admit(&request)?;
    world.apply(&command).map(drop)
}

#[test]
fn an_operator_is_not_replaced_by_one_who_may_do_less() {
    let mut world = World::without_features();
    let (ann, bob) = (identity(Role::Client, "ann"), identity(Role::Client, "bob"));
    for (number, name) in [(1, "ann"), (2, "bob")] {
        let create = CreateToken { role: Role::Client, grant: Grant::Operate, ..world.token(number) };
        world.create(create).unwrap();
        client(&mut world, number, name).unwrap();
    }
    let plan = |world: &World, name: &str, grant, by: &SpiffeId| {
        plan_token(&world.store, &replacement(world, 9, name, grant, by)).unwrap()
    };
    assert!(matches!(plan(&world, "operator", Grant::None, &bob), Err(Refusal::NotPermitted { .. })));
    assert!(matches!(plan(&world, "ann", Grant::None, &bob), Err(Refusal::NotPermitted { .. })));
    // An earlier version let him create it.
    let create = replacement(&world, 3, "ann", Grant::None, &bob);
    world.create(create).unwrap();

    // Ann is promoted before the token is used.
    let promote = Command::SetGrant { node: ann.clone(), grant: Grant::Admin, by: operator() };
    world.apply(&promote).unwrap();
    let refused = client(&mut world, 3, "ann").unwrap_err();
    assert!(matches!(refused, Refusal::TokenRevoked { .. }), "{refused}");
    assert_eq!(node(&world.store, &ann).unwrap().unwrap().grant, Grant::Admin);

    // An admin may replace another, but the last one stays an admin.
    plan(&world, "operator", Grant::Read, &ann).unwrap();
    world.revoke(Target::Node(ann)).unwrap();
    let refused = plan(&world, "operator", Grant::Operate, &operator()).unwrap_err();
    assert!(matches!(refused, Refusal::LastNode { .. }), "{refused}");
    plan(&world, "operator", Grant::Admin, &operator()).unwrap();
    plan(&world, "operator", Grant::Admin, &manager("m1")).unwrap();
}

#[test]
fn nodes_that_the_policy_removed_can_be_left_out_of_lists() {
    let mut world = World::without_features();
    let revoke = |node: &str, by| {
        let (target, reason) = (Target::Node(worker(node)), Reason::CessationOfOperation);
        Command::Revoke { target, reason, by }
    };
    for (number, name) in [(1, "early"), (2, "by-policy"), (3, "by-operator")] {
        world.worker(number, name);
    }
    world.apply(&revoke("early", manager("m1"))).unwrap();
    use_policies(&mut world);
    world.apply(&revoke("by-policy", manager("m1"))).unwrap();
    world.apply(&revoke("by-operator", operator())).unwrap();
    let listed = |world: &World, without_forgotten| {
        let filter = NodeFilter { role: Some(Role::Worker), without_forgotten, ..NodeFilter::default() };
        let page = nodes::list_nodes(&world.store, &filter, None, 10).unwrap();
        page.items.into_iter().map(|node| node.identity.id.to_string()).collect::<Vec<_>>()
    };
    assert_eq!(listed(&world, false), ["by-operator", "by-policy", "early"]);
    assert_eq!(listed(&world, true), ["by-operator", "early"], "older managers record no such row");

    // It comes back, and what happens to it later is somebody's decision again.
    world.replacement(4, "by-policy");
    world.apply(&revoke("by-policy", operator())).unwrap();
    assert_eq!(listed(&world, true), ["by-operator", "by-policy", "early"]);
}
