//! Which subject may use an open join token by a rule, without its secret.

use certus_pki::{Feature, Grant, Reason, Role, SpiffeId};
use certus_subjects::blocks::{self, BlockTarget};
use certus_subjects::decision::{Issued, Refusal};
use certus_subjects::journal::{self, CertOrigin, Receipt};
use certus_subjects::nodes::{self, CertRecord, NodeState, Target};
use certus_subjects::rules::{self, AdmissionRule, Login, RuleRequest};
use certus_subjects::tokens::{self, CreateToken};

use super::journal::{approve, give_back, lose, remove, run};
use super::rules::{
    admit, is_live, is_on_record, join, pass, request, rule, set, sign, use_feature, world, world_with,
};
use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;
use crate::tests::{World, key, manager, operator, worker};

/// Its certificates outlast a restore, which takes an hour.
fn world_for_restore() -> World {
    let mut world = world();
    for rule in [rule("vms", Role::Worker, Grant::None), rule("staff", Role::Client, Grant::Admin)] {
        set(&mut world, AdmissionRule { lifetime: Some(certus_pki::Lifetime::from_hours(2)), ..rule });
    }
    world
}

fn replacing(world: &World, number: u8, node: &SpiffeId) -> CreateToken {
    let grant = if node.role == Role::Client { Grant::Admin } else { Grant::None };
    CreateToken { role: node.role, id: Some(node.id.clone()), replace: true, grant, ..world.token(number) }
}

fn asks(world: &World, rule: &str, sub: &str, node: &SpiffeId) -> RuleRequest {
    RuleRequest { node: node.clone(), ..request(world, rule, sub) }
}

fn gets(world: &mut World, rule: &str, sub: &str, node: &SpiffeId) -> bool {
    admit(world, &asks(world, rule, sub, node)).is_ok()
}

fn hand_over(world: &mut World, rule: &str, sub: &str, node: &SpiffeId) {
    let (create, subject) = (replacing(world, sub.as_bytes()[0], node), request(world, rule, sub).subject);
    world.apply(&LifeCycleCommand::HandOver { create, subject }.into()).unwrap();
}

fn block(world: &mut World, target: BlockTarget) {
    let reason = Reason::KeyCompromise;
    world
        .apply(&LifeCycleCommand::Block { target, reason, message: String::new(), by: operator() }.into())
        .unwrap();
}

#[test]
fn an_id_goes_to_another_subject_only_if_a_token_names_it() {
    for rule in ["vms", "pods", "staff"] {
        for state in ["active", "removed", "subject blocked", "deleted and blocked"] {
            let mut world = world();
            let first = join(&mut world, rule, "a").unwrap();
            let node = &first.node;
            match state {
                "active" => {}
                "removed" => drop(world.revoke(Target::Node(node.clone())).unwrap()),
                "subject blocked" => {
                    let subject = request(&world, rule, "a").subject;
                    block(&mut world, BlockTarget::Subject(subject));
                }
                _ => {
                    pass(&mut world, 2);
                    assert!(!is_on_record(&world, node));
                    block(&mut world, BlockTarget::Id(node.clone()));
                }
            }
            let token = world.create(replacing(&world, 2, node)).unwrap();
            assert!(!gets(&mut world, rule, "b", node), "{rule}, {state}");
            world.apply(&Command::RevokeToken { token, by: operator() }).unwrap();

            hand_over(&mut world, rule, "b", node);
            assert!(!gets(&mut world, rule, "c", node), "{rule}, {state}");
            assert_eq!(gets(&mut world, rule, "a", node), state == "active", "{rule}, {state}");
            assert!(gets(&mut world, rule, "b", node), "{rule}, {state}");
            assert!(!gets(&mut world, rule, "a", node) && !is_live(&world, first.cert));
            assert!(tokens::open_tokens(&world.store, world.now).unwrap().is_empty());
        }
    }
}

#[test]
fn no_subject_uses_the_token_or_the_approval_of_an_id_that_no_rule_has_given() {
    let mut world = world();
    let node = world.worker(1, "web-1").identity;
    world.create(replacing(&world, 2, &node)).unwrap();
    world.apply(&LifeCycleCommand::Readmit(replacing(&world, 4, &node)).into()).unwrap();
    assert!(!gets(&mut world, "vms", "b", &node) && !gets(&mut world, "pods", "b", &node));
    hand_over(&mut world, "vms", "b", &node);
    assert!(!gets(&mut world, "pods", "b", &node), "the same `sub` of another issuer");
    assert!(gets(&mut world, "vms", "b", &node));

    let unused = worker("web-2");
    block(&mut world, BlockTarget::Id(unused.clone()));
    world.create(replacing(&world, 5, &unused)).unwrap();
    assert!(!gets(&mut world, "vms", "b", &unused));
}

#[test]
fn i2_the_log_checks_the_subject_only_with_the_feature_and_a_plan_always() {
    for has_feature in [false, true] {
        let mut world = world_with(|feature| has_feature || *feature != Feature::HandOver);
        let node = worker("a");
        let request = asks(&world, "vms", "b", &node);
        let der = sign(&world, &request).unwrap();
        join(&mut world, "vms", "a").unwrap();
        world.create(replacing(&world, 2, &node)).unwrap();
        assert!(sign(&world, &request).is_err());
        let command =
            LifeCycleCommand::AdmitByRule { request, planned_at: world.now, der, by: manager("m1") };
        assert_eq!(world.apply(&command.into()).is_err(), has_feature);
    }
}

#[test]
fn i10_a_subject_gets_a_lost_id_back_neither_by_a_restore_nor_by_an_expiry() {
    for (rule, by_secret, is_late) in [
        ("vms", false, false),
        ("vms", true, false),
        ("vms", false, true),
        ("staff", false, false),
        ("staff", false, true),
    ] {
        let mut world = world_for_restore();
        let mut former = join(&mut world, rule, "a").unwrap();
        let (node, backup) = (former.node.clone(), world.store.clone());
        if by_secret {
            world.create(replacing(&world, 2, &node)).unwrap();
            world.join(2, "a", &key()).unwrap();
        } else {
            hand_over(&mut world, rule, "b", &node);
            assert!(gets(&mut world, rule, "b", &node));
        }
        let kept = lose(&mut world, &backup);
        approve(&mut world);
        if is_late {
            former = join(&mut world, rule, "a").unwrap();
        }
        assert!(is_live(&world, former.cert));
        give_back(&mut world, &kept);
        assert!(!is_live(&world, former.cert));
        world.create(replacing(&world, 4, &node)).unwrap();
        assert!(!gets(&mut world, rule, "a", &node));
        pass(&mut world, 3);
        assert!(!gets(&mut world, rule, "a", &node));
        hand_over(&mut world, rule, "a", &node);
        assert!(gets(&mut world, rule, "a", &node) && gets(&mut world, rule, "a", &node));
    }
}

#[test]
fn a_hand_over_has_no_secret_and_closes_the_tokens_for_that_id_and_by_it() {
    let mut world = world();
    let ann = join(&mut world, "staff", "ann").unwrap().node;
    world.create(CreateToken { by: ann.clone(), ..world.token(1) }).unwrap();
    hand_over(&mut world, "staff", "b", &ann);
    hand_over(&mut world, "staff", "c", &ann);
    assert!(gets(&mut world, "staff", "b", &ann));
    assert!(tokens::open_tokens(&world.store, world.now).unwrap().is_empty());
    hand_over(&mut world, "vms", "d", &worker("vm"));
    assert!(world.join(b'd', "vm", &key()).is_err());
}

#[test]
fn i10_a_removed_person_stays_out_when_a_namesake_gets_her_id() {
    let mut world = world();
    set(
        &mut world,
        AdmissionRule { login: Some(Login::default()), ..rule("staff", Role::Client, Grant::Read) },
    );
    let ann = join(&mut world, "staff", "ann").unwrap().node;
    remove(&mut world, &ann);
    hand_over(&mut world, "staff", "namesake", &ann);
    assert!(gets(&mut world, "staff", "namesake", &ann));
    assert!(!gets(&mut world, "staff", "ann", &SpiffeId { id: "anne".parse().unwrap(), ..ann }));
}

#[test]
fn i10_a_client_loses_the_id_that_a_compromised_admin_has_handed_over() {
    let mut world = world();
    let [ann, thief] = ["ann", "thief"].map(|name| join(&mut world, "staff", name).unwrap().node);
    let request = asks(&world, "staff", "b", &ann);
    let create = CreateToken { by: thief.clone(), ..replacing(&world, 2, &ann) };
    run(&mut world, LifeCycleCommand::HandOver { create, subject: request.subject.clone() });
    let taken = admit(&mut world, &request).unwrap();
    run(&mut world, LifeCycleCommand::ReportOperator { node: thief, by: operator() });
    assert!(!is_live(&world, taken.cert) && !gets(&mut world, "staff", "b", &ann));
}

#[test]
fn i10_a_lost_certificate_is_revoked_when_it_returns_after_its_subject_or_rule_was_withdrawn() {
    for (event, is_revoked) in [("block", true), ("revoke", true), ("remove", false)] {
        let mut world = world_for_restore();
        let backup = world.store.clone();
        let Issued { node, cert, .. } = join(&mut world, "vms", "a").unwrap();
        let admission = rules::admission(&world.store, &node).unwrap().unwrap();
        let CertRecord { issued_at, not_after, .. } = nodes::cert(&world.store, &cert).unwrap().unwrap();
        lose(&mut world, &backup);
        approve(&mut world);
        if event == "block" {
            block(&mut world, BlockTarget::Subject(admission.subject.clone()));
        } else {
            run(
                &mut world,
                LifeCycleCommand::RemoveRule {
                    name: "vms".parse().unwrap(),
                    revoke: event == "revoke",
                    by: operator(),
                },
            );
        }
        let origin = CertOrigin::Rule(admission);
        let receipts = vec![Receipt { node, cert, issued_at, not_after, origin, generation: 0 }];
        run(&mut world, LifeCycleCommand::RecordWitness { witness: None, receipts, by: manager("m1") });
        assert_eq!(nodes::revocation(&world.store, &cert).unwrap().is_some(), is_revoked, "{event}");
    }
}

#[test]
fn after_a_restore_the_withdrawal_of_a_former_subject_spares_the_id_of_its_successor() {
    let mut world = world_for_restore();
    let node = join(&mut world, "vms", "a").unwrap().node;
    let (backup, subject) = (world.store.clone(), request(&world, "vms", "a").subject);
    world.create(replacing(&world, 2, &node)).unwrap();
    world.join(2, "a", &key()).unwrap();
    let kept = lose(&mut world, &backup);
    give_back(&mut world, &kept);
    approve(&mut world);
    block(&mut world, BlockTarget::Subject(subject));
    run(
        &mut world,
        LifeCycleCommand::RemoveRule { name: "vms".parse().unwrap(), revoke: true, by: operator() },
    );
    assert_eq!(nodes::node(&world.store, &node).unwrap().unwrap().state, NodeState::Active);
}

#[test]
fn i10_a_stolen_node_does_not_use_the_token_of_its_replacement() {
    for rule in ["vms", "pods", "staff"] {
        for story in ["stolen", "removed before", "explained later", "restored", "deleted"] {
            let mut world = world_for_restore();
            let node = &join(&mut world, rule, "a").unwrap().node;
            let revoke = |world: &mut World, reason| {
                world
                    .apply(&Command::Revoke { target: Target::Node(node.clone()), reason, by: operator() })
                    .unwrap();
            };
            match story {
                "removed before" | "restored" => revoke(&mut world, Reason::CessationOfOperation),
                "deleted" => pass(&mut world, 3),
                _ => {}
            }
            let backup = world.store.clone();
            revoke(&mut world, Reason::KeyCompromise);
            if story == "restored" {
                let kept = lose(&mut world, &backup);
                give_back(&mut world, &kept);
                approve(&mut world);
            } else if story == "explained later" {
                let (target, reason) = (BlockTarget::Id(node.clone()), Reason::PrivilegeWithdrawn);
                run(
                    &mut world,
                    LifeCycleCommand::Block { target, reason, message: "ticket".into(), by: operator() },
                );
            }
            world.create(replacing(&world, 2, node)).unwrap();
            assert!(!gets(&mut world, rule, "a", node), "{rule}, {story}");
            hand_over(&mut world, rule, "a", node);
            assert!(gets(&mut world, rule, "a", node), "{rule}, {story}");
        }
    }
}

#[test]
fn i10_a_subject_that_was_stolen_and_replaced_before_an_upgrade_loses_its_id() {
    let later = [Feature::Withdrawals, Feature::HandOver, Feature::StrictBlocks];
    let mut world = world_with(|feature| !later.contains(feature));
    let successor = asks(&world, "vms", "c", &worker("a"));
    let der = sign(&world, &successor).unwrap();
    let [a, b] = ["a", "b"].map(|name| join(&mut world, "vms", name).unwrap().node);
    for node in [&a, &b] {
        world.revoke(Target::Node(node.clone())).unwrap();
    }
    world.create(replacing(&world, 2, &a)).unwrap();
    // As an earlier version, whose plans let any subject use that token.
    let command =
        LifeCycleCommand::AdmitByRule { request: successor, planned_at: world.now, der, by: manager("m1") };
    world.apply(&command.into()).unwrap();
    pass(&mut world, 2);
    assert!(!is_on_record(&world, &a) && !gets(&mut world, "vms", "a", &a));
    later.into_iter().for_each(|feature| use_feature(&mut world, feature));
    let has_lost = |node: &SpiffeId| {
        blocks::has_lost_id(&world.store, node, &request(&world, "vms", node.id.as_str()).subject).unwrap()
    };
    assert!(has_lost(&a) && !has_lost(&b));
}

#[test]
fn i10_no_token_replaces_a_stolen_machine_of_a_scale_set() {
    let mut world = world();
    set(&mut world, AdmissionRule { id: Some("web_*".into()), ..rule("set", Role::Worker, Grant::None) });
    let node = worker("web_host-0123abcd");
    assert!(gets(&mut world, "set", "a", &node));
    world.create(replacing(&world, 2, &node)).unwrap();
    world.revoke(Target::Node(node.clone())).unwrap();
    assert!(world.join(2, node.id.as_str(), &key()).is_err());
    assert!(matches!(world.create(replacing(&world, 4, &node)), Err(Refusal::OutOfBounds { .. })));
}

#[test]
fn a_returned_block_of_a_stolen_subject_spares_the_id_of_its_successor() {
    let mut world = world_for_restore();
    let Issued { node, cert, .. } = join(&mut world, "vms", "a").unwrap();
    let (backup, subject) = (world.store.clone(), request(&world, "vms", "a").subject);
    block(&mut world, BlockTarget::Subject(subject));
    hand_over(&mut world, "vms", "b", &node);
    assert!(gets(&mut world, "vms", "b", &node));
    let mut kept = lose(&mut world, &backup);
    journal::sort_for_recovery(&mut kept);
    give_back(&mut world, &kept);
    approve(&mut world);
    assert_eq!(nodes::node(&world.store, &node).unwrap().unwrap().state, NodeState::Active);
    assert!(!is_live(&world, cert) && !gets(&mut world, "vms", "a", &node));
}
