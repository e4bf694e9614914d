//! Changes of one record that reach the log at the same time.

use certus_pki::{Grant, KeyType, Lifetime, Role, TokenId};

use super::rules::rule;
use crate::format::{decode_logged, encode_for_log};
use crate::tests::{World, id, operator, secret};
use crate::{
    AdmissionRule, Amendment, Command, CreateToken, LifeCycleCommand, Policy, Refusal, Reply, RuleRefusal,
    Terms, read,
};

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
    let settings = |leaf_lifetime, operator_lifetime, key_type| Amendment::Settings {
        leaf_lifetime,
        issuer_lifetime: None,
        operator_lifetime,
        key_type,
    };
    let terms = |leaf_lifetime, forget_after, added, removed| Amendment::Terms {
        token,
        leaf_lifetime,
        forget_after,
        profiles: None,
        added: names(added),
        removed: names(removed),
    };
    let mut amendments = vec![
        Amendment::Policy { recover_within: Some(HOUR), forget_after: None },
        Amendment::Policy { recover_within: None, forget_after: Some(Some(Lifetime::from_hours(2400))) },
        settings(Some(DAY), None, None),
        settings(None, Some(Some(HOUR)), None),
        settings(None, None, Some(KeyType::P384)),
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
        let policy = Policy { recover_within: HOUR, forget_after: Some(Lifetime::from_hours(2400)) };
        assert_eq!(read::policy(view).unwrap(), policy);
        let cluster = read::cluster(view).unwrap().unwrap();
        assert_eq!([Role::Worker, Role::Client].map(|role| cluster.lifetime_of(role)), [DAY, HOUR]);
        assert_eq!(cluster.key_type(), Some(KeyType::P384));
        let terms = Terms { leaf_lifetime: Some(HOUR), forget_after: Some(DAY), profiles: Vec::new() };
        assert_eq!(read::terms(view, &token).unwrap(), Some(terms));
        assert_eq!(crate::names_of_token(view, &token).unwrap(), Some(names(&["new.internal"])));
        amendments.reverse();
    }
}

#[test]
fn a_rule_that_has_changed_since_it_was_read_is_not_replaced() {
    let mut world = World::initialised();
    let first = rule("vms", Role::Worker, Grant::None);
    world
        .apply(&LifeCycleCommand::SetRule { rule: first.clone(), replace: false, by: operator() }.into())
        .unwrap();
    let version = read::admission_rule(&world.store, &id("vms")).unwrap().unwrap().version;
    let shorter = Box::new(AdmissionRule { token_lifetime_max: HOUR, ..first.clone() });
    let named = Box::new(AdmissionRule { names: vec!["vm.internal".to_owned()], ..first });
    // The client may repeat a request whose reply was lost.
    for _ in 0..2 {
        amend(&mut world, Amendment::Rule { rule: shorter.clone(), version }).unwrap();
    }
    let refused = amend(&mut world, Amendment::Rule { rule: named, version });
    assert_eq!(refused, Err(RuleRefusal::Exists { name: id("vms") }.into()));
}
