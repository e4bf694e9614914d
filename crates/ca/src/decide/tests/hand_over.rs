//! Which subject may use an open join token by a rule, without its secret.

use certus_pki::{Feature, Grant, Reason, Role, SpiffeId};

use super::rules::{admit, is_live, is_on_record, join, pass, request, sign, world, world_with};
use crate::tests::{World, manager, operator, worker};
use crate::{BlockTarget, Command, CreateToken, LifeCycleCommand, RuleRequest, Target, read};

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
    let (create, subject) = (replacing(world, 3, node), request(world, rule, sub).subject);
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
            assert!(read::open_tokens(&world.store, world.now).unwrap().is_empty());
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
