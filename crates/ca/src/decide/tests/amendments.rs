//! Changes of one record that reach the log at the same time.

use certus_pki::{Grant, KeyType, Lifetime, Role, TokenId};
use certus_subjects::audit::{self, Event};
use certus_subjects::cluster;
use certus_subjects::decision::{Refusal, Reply, RuleRefusal};
use certus_subjects::rules::{self, AdmissionRule};
use certus_subjects::settings::{self, Policy, Setting};
use certus_subjects::tokens::{self, CreateToken, Terms};

use super::rules::rule;
use crate::command::Command;
use crate::command::amendment::Amendment;
use crate::command::life_cycle::LifeCycleCommand;
use crate::format::{decode_logged, encode_for_log};
use crate::tests::{World, id, operator, secret};

const HOUR: Lifetime = Lifetime::from_hours(1);

const DAY: Lifetime = Lifetime::from_hours(24);

/// Applies the amendment as the log has it.
fn amend(world: &mut World, amendment: Amendment) -> Result<Reply, Refusal> {
    let logged = encode_for_log(&Command::Amend { amendment, by: operator() }, None).unwrap();
    world.apply(&decode_logged(&logged).unwrap().0)
}

#[test]
fn an_amendment_keeps_what_it_does_not_name() {
    let token = TokenId::from(secret(1));
    let names = |texts: &[&str]| texts.iter().map(|text| text.parse().unwrap()).collect();
    let terms = |leaf_lifetime, forget_after, added, removed| Amendment::Terms {
        token,
        leaf_lifetime,
        forget_after,
        profiles: None,
        added: names(added),
        removed: names(removed),
    };
    let mut amendments = vec![
        Amendment::Settings(vec![Setting::RecoverWithin(HOUR), Setting::LeafLifetime(DAY)]),
        Amendment::Settings(vec![Setting::ForgetAfter(Some(Lifetime::from_hours(2400)))]),
        Amendment::Settings(vec![Setting::OperatorLifetime(Some(HOUR))]),
        Amendment::Settings(vec![Setting::KeyType(KeyType::P384)]),
        terms(Some(Some(HOUR)), None, &["new.internal"], &[]),
        terms(None, Some(Some(DAY)), &[], &["old.internal"]),
    ];
    for _ in 0..2 {
        let mut world = World::initialised();
        world.create(CreateToken { sans: vec!["old.internal".parse().unwrap()], ..world.token(1) }).unwrap();
        for amendment in &amendments {
            amend(&mut world, amendment.clone()).unwrap();
        }
        let view = &world.store;
        let policy = Policy {
            recover_within: HOUR,
            forget_after: Some(Lifetime::from_hours(2400)),
            archive_after: None,
        };
        assert_eq!(settings::policy(view).unwrap(), policy);
        let cluster = cluster::cluster_state(view).unwrap().unwrap();
        assert_eq!([Role::Worker, Role::Client].map(|role| cluster.lifetime_of(role)), [DAY, HOUR]);
        assert_eq!(cluster.key_type(), Some(KeyType::P384));
        let terms = Terms { leaf_lifetime: Some(HOUR), forget_after: Some(DAY), profiles: Vec::new() };
        assert_eq!(tokens::terms(view, &token).unwrap(), Some(terms));
        assert_eq!(tokens::names_of_token(view, &token).unwrap(), Some(names(&["new.internal"])));
        amendments.reverse();
    }
}

#[test]
fn settings_change_together_or_not_at_all() {
    let mut world = World::initialised();
    let url: certus_pki::PublicUrl = "http://ca.internal".parse().unwrap();
    let patch = |forget_after| {
        Amendment::Settings(vec![
            Setting::PublicUrl(Some(url.clone())),
            Setting::LeafLifetime(DAY),
            Setting::RecoverWithin(DAY),
            Setting::ForgetAfter(Some(forget_after)),
        ])
    };
    let state = |world: &World| {
        let cluster = cluster::cluster_state(&world.store).unwrap().unwrap();
        (
            cluster.settings.leaf_lifetime,
            cluster.urls.current,
            settings::policy(&world.store).unwrap().forget_after,
        )
    };
    let last = |world: &World| audit::list_audit(&world.store, None, 1000).unwrap().items.pop().unwrap();
    let before = state(&world);
    assert!(matches!(amend(&mut world, patch(HOUR)), Err(Refusal::OutOfBounds { .. })));
    assert_eq!(state(&world), before);
    let refused = last(&world);
    assert!(refused.refused.is_some());
    assert_eq!(
        refused.event,
        Event::PolicySet(vec![Setting::RecoverWithin(DAY), Setting::ForgetAfter(Some(HOUR))])
    );
    amend(&mut world, patch(DAY)).unwrap();
    assert_eq!(state(&world), (DAY, Some(url.clone()), Some(DAY)));
    assert_eq!(last(&world).number, refused.number + 3);
}

#[test]
fn a_rule_that_has_changed_since_it_was_read_is_not_replaced() {
    let mut world = World::initialised();
    let first = rule("vms", Role::Worker, Grant::None);
    world
        .apply(&LifeCycleCommand::SetRule { rule: first.clone(), replace: false, by: operator() }.into())
        .unwrap();
    let version = rules::admission_rule(&world.store, &id("vms")).unwrap().unwrap().version;
    let shorter = Box::new(AdmissionRule { token_lifetime_max: HOUR, ..first.clone() });
    let named = Box::new(AdmissionRule { names: vec!["vm.internal".to_owned()], ..first });
    // The client may repeat a request whose reply was lost.
    for _ in 0..2 {
        amend(&mut world, Amendment::Rule { rule: shorter.clone(), version }).unwrap();
    }
    let refused = amend(&mut world, Amendment::Rule { rule: named, version });
    assert_eq!(refused, Err(RuleRefusal::Exists { name: id("vms") }.into()));
}
