//! A withdrawal covers what its party could return with. The generated histories of the life-cycle test have the sequences.

use certus_pki::{Feature, Grant, Lifetime, Reason, Role, San};
use certus_subjects::decision::{Refusal, RenewalDenied};
use certus_subjects::nodes::Target;
use certus_subjects::rules::{AdmissionRule, Condition};
use certus_subjects::tokens::{self, CreateToken, Terms};

use super::rules::{is_live, join, request, rule, set, sign, world, world_with};
use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;
use crate::decide::withdrawal::plan_withdrawal;
use crate::tests::{self, World, id, key, manager, operator, worker};
use crate::views::steps::{Presence, next_steps, steps_after_renewal};

type Start = fn() -> World;

/// The rules of the last release, by which its log entries replay.
fn released() -> World {
    world_with(|feature| *feature != Feature::SafeDefaults)
}

fn revoke(world: &mut World, target: Target, reason: Reason) {
    for command in plan_withdrawal(&world.store, Command::Revoke { target, reason, by: operator() }).unwrap()
    {
        world.apply(&command).unwrap();
    }
}

#[test]
fn only_a_planned_end_leaves_the_token_of_a_fleet_open() {
    use Reason::{CessationOfOperation, KeyCompromise, Superseded, Unspecified};
    let cases: [(Start, &[Reason], bool); 6] = [
        (world, &[KeyCompromise], false),
        (world, &[Unspecified], false),
        (world, &[Superseded], true),
        (world, &[CessationOfOperation], true),
        (world, &[CessationOfOperation, KeyCompromise], false),
        (released, &[KeyCompromise], true),
    ];
    for (start, reasons, stays_open) in cases {
        let mut world = start();
        world.create(CreateToken { uses: 5, ..world.token(1) }).unwrap();
        let [_, other] = ["web-1", "web-2"].map(|name| world.join(1, name, &key()).unwrap());
        reasons.iter().for_each(|reason| revoke(&mut world, Target::Node(worker("web-1")), *reason));
        assert_eq!(world.join(1, "web-9", &key()).is_ok(), stays_open, "{reasons:?}");
        assert!(is_live(&world, other.cert));
    }
}

#[test]
fn a_certificate_stands_for_its_node_if_it_is_the_newest_or_stolen() {
    for (place, reason, ends_node) in [
        (0, Reason::KeyCompromise, false),
        (1, Reason::Superseded, false),
        (1, Reason::KeyCompromise, true),
        (2, Reason::Unspecified, true),
    ] {
        let mut world = world();
        let replaced = world.worker(1, "web-1").cert;
        world.wait(Lifetime::from_minutes(1));
        let previous = world.replacement(2, "web-1").cert;
        let newest = world.renew(&worker("web-1"), previous, &key()).unwrap().cert;
        let typed = Command::Revoke {
            target: Target::Cert([replaced, previous, newest][place]),
            reason,
            by: operator(),
        };
        let whole = Command::Revoke { target: Target::Node(worker("web-1")), reason, by: operator() };
        let expected = if ends_node { whole } else { typed.clone() };
        assert_eq!(plan_withdrawal(&world.store, typed).unwrap(), [expected], "{place} {reason}");
    }
}

#[test]
fn the_previous_certificate_renews_until_the_worker_has_stored_the_newest() {
    let mut world = world();
    let web = world.worker(1, "web-1");
    let lost = world.renew(&web.identity, web.cert, &key()).unwrap().cert;
    let newest = world.renew(&web.identity, web.cert, &key()).unwrap().cert;
    let steps = |world: &World, cert| {
        steps_after_renewal(&world.store, &web.identity, &cert, &manager("m1"), world.now).unwrap()
    };
    assert_eq!(steps(&world, lost), []);
    for step in steps(&world, newest) {
        world.apply(&step).unwrap();
    }
    let refused = world.renew(&web.identity, web.cert, &key()).unwrap_err();
    assert!(matches!(refused, Refusal::RenewalRefused { why: RenewalDenied::OutdatedCert { .. }, .. }));
    assert!(is_live(&world, web.cert), "its connections stay");
    assert_eq!(steps(&world, newest), []);
    world.renew(&web.identity, newest, &key()).unwrap();
}

#[test]
fn a_worker_that_was_off_loses_a_removed_name_when_it_is_back() {
    let mut world = world();
    let sans: Vec<San> = ["a.test", "b.test"].map(|name| name.parse().unwrap()).into();
    let token = world.create(CreateToken { sans: sans.clone(), ..world.token(1) }).unwrap();
    let former = world.join(1, "web-1", &key()).unwrap();
    let (terms, names) = (Terms::default(), sans[..1].to_vec());
    world.apply(&LifeCycleCommand::SetTerms { token, terms, names, by: operator() }.into()).unwrap();
    let (waiting, directed, usage) = Default::default();
    let connected = [former.node.clone()].into();
    let presence =
        Presence { leader: manager("m1"), leads_since: world.now, connected, waiting, directed, usage };
    let due = next_steps(&world.store, &presence, world.now).unwrap();
    assert!(matches!(&due[..], [Command::Direct { node, .. }] if *node == former.node), "{due:?}");

    let newest = world.renew(&former.node, former.cert, &key()).unwrap().cert;
    assert!(is_live(&world, former.cert), "the response may be lost");
    for step in steps_after_renewal(&world.store, &former.node, &newest, &manager("m1"), world.now).unwrap() {
        world.apply(&step).unwrap();
    }
    assert!(!is_live(&world, former.cert) && is_live(&world, newest));
    assert_eq!(next_steps(&world.store, &presence, world.now).unwrap(), []);
}

#[test]
fn a_rule_logs_its_operators_out_if_it_is_removed_or_narrowed() {
    let staff = || rule("staff", Role::Client, Grant::Admin);
    let with = |claims| Some(AdmissionRule { claims, ..staff() });
    let either = Condition { claim: "groups".to_owned(), values: vec!["staff".to_owned(), "sre".to_owned()] };
    let cases: [(Start, _, bool); 7] = [
        (world, None, false),
        (world, with(vec![Condition::new("groups", "sre")]), false),
        (world, with([staff().claims, vec![Condition::new("team", "db")]].concat()), false),
        (world, Some(AdmissionRule { issuer: "https://other.example.org".into(), ..staff() }), false),
        (world, with(vec![either]), true),
        (world, Some(AdmissionRule { grant: Grant::Read, ..staff() }), true),
        (released, None, true),
    ];
    for (start, successor, stays) in cases {
        let mut world = start();
        let ann = join(&mut world, "staff", "ann").unwrap();
        match successor.clone() {
            Some(successor) => set(&mut world, successor),
            None => drop(
                world
                    .apply(
                        &LifeCycleCommand::RemoveRule { name: id("staff"), revoke: false, by: operator() }
                            .into(),
                    )
                    .unwrap(),
            ),
        }
        assert_eq!(is_live(&world, ann.cert), stays, "{successor:?}");
        set(&mut world, staff());
        join(&mut world, "staff", "ann").expect("she is not blocked");
    }
}

#[test]
fn only_a_stored_log_lets_a_revoked_machine_use_the_token_of_its_replacement() {
    for (mut world, is_admitted) in [(world(), false), (released(), true)] {
        let node = join(&mut world, "vms", "vm").unwrap().node;
        let request = request(&world, "vms", "vm");
        let der = sign(&world, &request).unwrap();
        revoke(&mut world, Target::Node(node), Reason::Unspecified);
        world.create(CreateToken { id: Some(id("vm")), replace: true, ..world.token(1) }).unwrap();
        assert!(sign(&world, &request).is_err(), "no manager proposes it");
        let entry = LifeCycleCommand::AdmitByRule { request, planned_at: world.now, der, by: manager("m1") };
        assert_eq!(world.apply(&entry.into()).is_ok(), is_admitted);
    }
}

#[test]
fn a_replacement_follows_the_token_of_its_fleet() {
    let mut world = world();
    let sans: Vec<San> = ["a.test", "b.test"].map(|name| name.parse().unwrap()).into();
    let token = world.create(CreateToken { sans: sans.clone(), uses: 5, ..world.token(1) }).unwrap();
    for (number, name) in [(2, "web-1"), (3, "web-2")] {
        world.join(1, name, &key()).unwrap();
        world
            .create(CreateToken {
                id: Some(id(name)),
                replace: true,
                sans: sans.clone(),
                ..world.token(number)
            })
            .unwrap();
    }
    let replaced = world.join(2, "web-1", &key()).unwrap();
    let (terms, names) = (Terms::default(), sans[..1].to_vec());
    world.apply(&LifeCycleCommand::SetTerms { token, terms, names, by: operator() }.into()).unwrap();
    for issued in [world.renew(&replaced.node, replaced.cert, &key()), world.join(3, "web-2", &key())] {
        assert_eq!(certus_pki::Certificate::from_der(&issued.unwrap().der).unwrap().sans, sans[..1]);
    }
    revoke(&mut world, Target::Node(replaced.node), Reason::KeyCompromise);
    assert!(matches!(world.join(1, "web-9", &key()), Err(Refusal::TokenRevoked { .. })));
}

#[test]
fn a_lower_grant_closes_the_token_that_would_raise_it_again() {
    let mut world = world();
    world.admin(1, "ann");
    let (role, grant) = (Role::Client, Grant::Admin);
    let token = world
        .create(CreateToken { role, grant, id: Some(id("ann")), replace: true, ..world.token(2) })
        .unwrap();
    let node = tests::identity(role, "ann");
    world.apply(&Command::SetGrant { node, grant: Grant::Read, by: operator() }).unwrap();
    assert!(!tokens::token(&world.store, &token).unwrap().unwrap().is_live(world.now));
}
