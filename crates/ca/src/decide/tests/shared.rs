//! Rules whose nodes share a subject and a token.

use certus_pki::{Grant, Reason, Role, Sha256};
use certus_subjects::blocks::BlockTarget;
use certus_subjects::rules::{AdmissionRule, RuleRequest};

use super::rules::{admit, is_blocked, is_live, pass, request, rule, set, world};
use crate::command::life_cycle::LifeCycleCommand;
use crate::tests::{World, identity, operator};

#[test]
fn i10_a_blocked_machine_does_not_return_under_another_id_and_its_siblings_renew() {
    for role in [Role::Worker, Role::Client] {
        let mut world = world();
        set(&mut world, AdmissionRule { id: Some("{set}_*".into()), ..rule("sets", role, Grant::None) });
        let ask = |world: &mut World, name: &str, from| {
            let node = identity(role, &format!("{name}-0123abcd"));
            admit(
                world,
                &RuleRequest { node, from, token: Sha256::of(b"cached"), ..request(world, "sets", "one") },
            )
        };
        let block = |world: &mut World, target| {
            let command = LifeCycleCommand::Block {
                target,
                reason: Reason::KeyCompromise,
                message: String::new(),
                by: operator(),
            };
            world.apply(&command.into()).unwrap();
        };
        let [a, b] = ["web_a", "web_b"].map(|name| ask(&mut world, name, None).unwrap());
        block(&mut world, BlockTarget::Id(a.node.clone()));
        assert!(!is_live(&world, a.cert));
        ask(&mut world, "web_b", Some(b.cert)).unwrap();
        ask(&mut world, "web-2_a", None).unwrap();
        for hours in [0, 100] {
            pass(&mut world, hours);
            assert!(["web_a", "web_b", "web_c"].iter().all(|name| is_blocked(ask(&mut world, name, None))));
        }

        world
            .apply(&LifeCycleCommand::Unblock { target: BlockTarget::Id(a.node), by: operator() }.into())
            .unwrap();
        let all = ["web_c", "web_d"].map(|name| ask(&mut world, name, None).unwrap());
        let subject = request(&world, "sets", "one").subject;
        block(&mut world, BlockTarget::Subject(subject));
        assert!(all.iter().all(|one| !is_live(&world, one.cert)) && ask(&mut world, "web_e", None).is_err());
    }
}
