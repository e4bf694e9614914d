//! The form of the nodes' subjects, in a cluster of an earlier version.

use certus_pki::{Certificate, Feature, Lifetime, NodeSubject, defaults};
use certus_subjects::decision::{IssueDecision, Refusal};
use certus_subjects::limits::PLAN_TOLERANCE;
use certus_subjects::nodes::{self, Target, plan_join};
use certus_subjects::settings::{bare_id_certs, node_subject, subject_of};

use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;
use crate::tests::{World, key, manager, operator, secret, worker};

fn upgraded() -> World {
    let mut world = World::without_features();
    use_all_features(&mut world, &[]);
    world
}

fn use_all_features(world: &mut World, members: &[u64]) {
    for feature in Feature::KNOWN.iter().map(ToString::to_string) {
        world.apply(&Command::UseFeature { feature, members: members.to_vec(), by: manager("m1") }).unwrap();
    }
}

fn add_role(world: &mut World) {
    world.apply(&LifeCycleCommand::SetNodeSubject { has_role: true, by: operator() }.into()).unwrap();
}

#[test]
fn only_a_node_that_has_a_bare_id_keeps_it() {
    let mut world = World::without_features();
    world.worker(1, "web-1");
    let forms =
        |world: &World| ["web-1", "db.internal"].map(|id| subject_of(&world.store, &worker(id)).unwrap());
    let (bare, with_role) = (NodeSubject::Id, NodeSubject::RoleAndId);
    assert_eq!(forms(&world), [bare, bare], "an older manager would refuse the other form");
    use_all_features(&mut world, &[]);
    assert_eq!(forms(&world), [bare, with_role]);

    world.create(world.token(2)).unwrap();
    let (request, serial) = (world.request(2, "db.internal", &key()), world.serial());
    let Ok(IssueDecision::New(plan)) = plan_join(&world.store, world.now, &request).unwrap() else {
        panic!()
    };
    let der = world.issuer.sign_leaf(with_role, &plan, serial, &world.issuer_key).unwrap();
    world.apply(&Command::Admit { request, planned_at: world.now, der }).unwrap();
    world.replacement(3, "web-1");
    assert_eq!(forms(&world), [bare, with_role], "a join and a replacement change nothing");

    for (has_role, form) in [(false, bare), (true, with_role), (false, bare)] {
        world.apply(&LifeCycleCommand::SetNodeSubject { has_role, by: operator() }.into()).unwrap();
        assert_eq!(forms(&world), [form, form]);
    }
}

#[test]
fn bare_ids_are_listed_until_their_certificates_are_revoked_or_expire() {
    let mut world = upgraded();
    let node = world.worker(1, "postgres");
    let by_worker = LifeCycleCommand::SetNodeSubject { has_role: true, by: node.identity.clone() };
    assert!(world.apply(&by_worker.into()).is_err());
    assert_eq!(node_subject(&world.store).unwrap(), NodeSubject::Id);

    add_role(&mut world);
    let renewed = world.renew(&node.identity, node.cert, &key()).unwrap();
    assert_eq!(Certificate::from_der(&renewed.der).unwrap().subject, "CN=worker/postgres");
    let bare = |world: &World| -> Vec<String> {
        bare_id_certs(&world.store, world.now).unwrap().iter().map(|(node, _)| node.id.to_string()).collect()
    };
    assert_eq!(bare(&world), ["m1", "operator", "postgres"]);
    world.revoke(Target::Cert(node.cert)).unwrap();
    world.wait(defaults::LEAF_LIFETIME);
    assert_eq!(bare(&world), ["m1", "operator"]);
    world.wait(Lifetime::from_secs(1));
    assert!(bare(&world).is_empty());
}

#[test]
fn a_bare_id_is_recorded_only_if_it_can_have_been_signed_before_the_change() {
    let mut world = upgraded();
    let join = |world: &mut World, token, id| {
        world.create(world.token(token)).unwrap();
        let (request, serial) = (world.request(token, id, &key()), world.serial());
        let planned = plan_join(&world.store, world.now, &request).unwrap();
        let Ok(IssueDecision::New(plan)) = planned else { panic!("{planned:?}") };
        let der =
            world.issuer.sign_leaf(certus_pki::NodeSubject::Id, &plan, serial, &world.issuer_key).unwrap();
        world.apply(&Command::Admit { request, planned_at: world.now, der })
    };
    add_role(&mut world);
    world.wait(PLAN_TOLERANCE);
    join(&mut world, 1, "web-1").unwrap();
    // A repeated command does not extend that time.
    add_role(&mut world);
    world.wait(Lifetime::from_secs(1));
    assert!(matches!(join(&mut world, 2, "web-2"), Err(Refusal::PlanMismatch { .. })));
}

#[test]
fn a_bare_id_stays_listed_if_the_crl_of_its_removed_manager_cannot_take_the_revocation() {
    let mut world = World::without_features();
    world.second_manager(3);
    use_all_features(&mut world, &[1, 2]);
    let [early, late] = [(1, "early"), (2, "postgres")].map(|(token, id)| world.worker(token, id));
    add_role(&mut world);
    world.revoke(Target::Cert(early.cert)).unwrap();
    world.wait(Lifetime::from_secs(1));
    world.apply(&Command::RemoveManager { node: manager("m1"), compromised: false, by: operator() }).unwrap();
    world.revoke(Target::Cert(late.cert)).unwrap();
    let bare = bare_id_certs(&world.store, world.now).unwrap();
    let has = |id: &str| bare.iter().any(|(node, _)| node.id.as_str() == id);
    assert_eq!(["early", "postgres", "m1"].map(has), [false, true, true]);
    let cert = nodes::node(&world.store, &operator()).unwrap().unwrap().newest;
    let report =
        LifeCycleCommand::ReportCompromise { node: manager("m1"), salt: secret(9), cert, by: operator() };
    world.apply(&report.into()).unwrap();
    assert!(bare_id_certs(&world.store, world.now).unwrap().is_empty());
}
