//! Series of certificates, and what an event leaves in force.

use certus_pki::{Feature, Grant, KeyType, Lifetime, PrivateKey, Reason, Role, defaults};
use certus_subjects::apps::{AccountChange, service_cert};
use certus_subjects::decision::Refusal;
use certus_subjects::nodes::{self, Target};
use certus_subjects::suspensions::{Credential, Permit, permits};
use certus_subjects::tokens::{CreateServiceToken, CreateToken, Selection, Terms};

use super::{Services, TOKEN, names, request};
use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;
use crate::command::service::ServiceCommand;
use crate::tests::{World, identity, key, operator, secret};
use crate::views::effects::preview;
use crate::views::report::{Outcome, Subject};

fn names_of(world: &World, command: Command, subject: Subject, outcome: Outcome) -> Vec<String> {
    let effects = preview(&world.store, world.now, &[command]).unwrap().unwrap();
    effects.find(subject, outcome).map(|effect| effect.names.clone()).unwrap_or_default()
}

/// Also for certificates that an earlier version recorded.
#[test]
fn a_renewal_replaces_only_the_certificate_of_its_account_and_kind_of_key() {
    for is_upgraded in [false, true] {
        let mut services = if is_upgraded { Services::with_features(&[]) } else { Services::new() };
        let (names, ttl, by) = (names(&["*.apps.internal"]), defaults::TOKEN_TTL, operator());
        let create = CreateServiceToken { token: TOKEN, names, proven: true, ttl, uses: 2, by };
        services.apply(ServiceCommand::CreateToken(create)).unwrap();
        let [one, other] = [(); 2].map(|()| services.create_account(&key()).unwrap());
        let mut number = 0;
        let mut issue = |services: &mut Services, account, key_type| {
            number += 1;
            services.world.wait(Lifetime::from_secs(1));
            let key = PrivateKey::generate(key_type).ok().unwrap();
            services.issue(&request(account, number, "web.apps.internal", &key)).unwrap().1.cert
        };
        let rsa = issue(&mut services, one, KeyType::Rsa(2048));
        let ecdsa = issue(&mut services, one, KeyType::P256);
        let of_other = issue(&mut services, other, KeyType::P256);
        let renewed = issue(&mut services, one, KeyType::P256);
        services.world.use_features(Feature::KNOWN);
        let other_renewed = issue(&mut services, other, KeyType::P256);
        let successor = |cert| service_cert(&services.world.store, &cert).unwrap().unwrap().replaced_by;
        assert_eq!([rsa, ecdsa, of_other].map(successor), [None, Some(renewed), Some(other_renewed)]);
    }
}

#[test]
fn an_operators_tokens_close_with_her_certificate_and_above_her_grant() {
    let mut world = World::initialised();
    world.admin(1, "ann");
    let ann = identity(Role::Client, "ann");
    let [usual, long] =
        [2, 3].map(|number| world.create(CreateToken { by: ann.clone(), ..world.token(number) }).unwrap());
    let terms = Terms { leaf_lifetime: Some(Lifetime::from_days(100)), ..Terms::default() };
    world
        .apply(&LifeCycleCommand::SetTerms { token: long, terms, names: Vec::new(), by: ann.clone() }.into())
        .unwrap();
    let permit = |world: &World, token| permits(&world.store, Credential::Token(token), world.now).unwrap();

    world.apply(&Command::SetGrant { node: ann.clone(), grant: Grant::Operate, by: operator() }).unwrap();
    assert_eq!([permit(&world, usual), permit(&world, long)], [Permit::Open, Permit::Closed]);
    let newest = nodes::node(&world.store, &ann).unwrap().unwrap().newest;
    world.revoke(Target::Cert(newest)).unwrap();
    assert_eq!(permit(&world, usual), Permit::Closed);
}

#[test]
fn tokens_that_a_thief_has_or_has_changed_are_listed() {
    let mut world = World::without_features();
    world.use_features(released_features());
    world.admin(1, "ann");
    let ann = identity(Role::Client, "ann");
    let token = world.create(CreateToken { uses: 50, ..world.token(2) }).unwrap();
    assert_eq!(token, secret(2).into());
    let worker = world.join(2, "web-1", &key()).unwrap().node;
    let revoke =
        Command::Revoke { target: Target::Node(worker), reason: Reason::KeyCompromise, by: operator() };
    assert_eq!(names_of(&world, revoke, Subject::Token, Outcome::StillOpen), [token.to_string()]);

    let report = || Command::from(LifeCycleCommand::ReportOperator { node: ann.clone(), by: operator() });
    assert!(names_of(&world, report(), Subject::Token, Outcome::Changed).is_empty());
    let (terms, names) = (Terms::default(), names(&["bank.internal"]));
    world.apply(&LifeCycleCommand::SetTerms { token, terms, names, by: ann.clone() }.into()).unwrap();
    let url = Some("http://elsewhere.internal".parse().unwrap());
    world.apply(&Command::SetPublicUrl { url, by: ann.clone() }).unwrap();
    assert_eq!(names_of(&world, report(), Subject::Token, Outcome::Changed), [token.to_string()]);
    assert_eq!(names_of(&world, report(), Subject::Setting, Outcome::Changed), ["--url"]);
}

#[test]
fn a_time_in_the_future_confirms_no_account() {
    let mut world = World::initialised();
    let unchanged_since = Some(world.now.plus(Lifetime::from_days(1)));
    let confirm = LifeCycleCommand::Confirm { account: None, unchanged_since, by: operator() };
    assert!(matches!(world.apply(&confirm.into()), Err(Refusal::OutOfBounds { .. })));
}

#[test]
fn i10_a_token_that_ends_while_the_time_is_ahead_takes_its_certificates_along() {
    for is_revoked in [false, true] {
        let mut services = Services::new();
        let account = services.account(true);
        let cert = services.issue(&request(account, 1, "web.apps.internal", &key())).unwrap().1.cert;
        let world = &mut services.world;
        let (right, by) = (world.now, operator());
        world.wait(Lifetime::from_days(100));
        if is_revoked {
            let (selection, reason) = (Selection::Token(TOKEN), certus_pki::Reason::KeyCompromise);
            world.apply(&LifeCycleCommand::RevokeAll { selection, reason, by: by.clone() }.into()).unwrap();
        }
        let from = std::mem::replace(&mut world.now, right);
        world.apply(&LifeCycleCommand::SetTimeBack { from, by }.into()).unwrap();
        assert_eq!(service_cert(&world.store, &cert).unwrap().unwrap().revoked.is_some(), is_revoked);
    }
}

/// `token revoke` would leave the certificates of the thief's other accounts valid.
#[test]
fn the_advice_for_the_token_of_an_ended_account_revokes_its_certificates() {
    let mut services = Services::with_features(released_features());
    let (names, ttl, by) = (names(&["web.internal"]), defaults::TOKEN_TTL, operator());
    let create = CreateServiceToken { token: TOKEN, names, proven: true, ttl, uses: 2, by };
    services.apply(ServiceCommand::CreateToken(create)).unwrap();
    let account = services.create_account(&key()).unwrap();
    let end = ServiceCommand::ChangeAccount { account, change: AccountChange::Deactivate, by: operator() };
    let effects =
        preview(&services.world.store, services.world.now, &[Command::Service(end)]).unwrap().unwrap();
    let (_, advice) = effects.find(Subject::ServiceToken, Outcome::StillOpen).unwrap().describe();
    assert!(advice.as_ref().unwrap().contains("certus cert revoke --token ID"), "{advice:?}");
}

/// Returns the features of a cluster that can still go back to 0.1.0. A later one revokes a thief's tokens itself.
fn released_features() -> &'static [Feature] {
    &Feature::KNOWN[..Feature::KNOWN.partition_point(|feature| *feature <= Feature::LAST_OF_BASELINE)]
}
