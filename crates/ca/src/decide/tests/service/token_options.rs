//! Tokens with IP ranges, and tokens that last until they are revoked.

use certus_pki::{Grant, Lifetime, Role, SpiffeId, Subject, TokenId, UnixTime, defaults};
use certus_subjects::apps::{AccountId, ProofOutcome, ServiceHolder, ServiceRequest, service_cert};
use certus_subjects::decision::{Refusal, ServiceRefusal, ServiceReply};
use certus_subjects::suspensions::{Credential, Permit, permits};
use certus_subjects::tokens::{CreateServiceToken, IpRange, Terms, TokenOptions, token_options};

use super::{Services, TOKEN, refused, request};
use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;
use crate::command::service::ServiceCommand;
use crate::tests::{identity, key, operator};
use crate::views::effects::preview;
use crate::views::report::Outcome;

fn ranges(texts: &[&str]) -> Vec<IpRange> {
    texts.iter().map(|text| text.parse().unwrap()).collect()
}

fn ann() -> SpiffeId {
    identity(Role::Client, "ann")
}

/// A cluster with the admin `ann`, and a token of `by` for two ranges that lasts until it is revoked.
fn with_token(proven: bool, by: SpiffeId) -> Services {
    add_token(Services::new(), proven, by)
}

fn add_token(mut services: Services, proven: bool, by: SpiffeId) -> Services {
    services.world.admin(1, "ann");
    let create =
        CreateServiceToken { token: TOKEN, names: Vec::new(), proven, ttl: defaults::TOKEN_TTL, uses: 9, by };
    let options = TokenOptions { ranges: ranges(&["10.0.0.0/24", "fd00::/64"]), has_secret_url: true };
    let reply = services.apply(ServiceCommand::CreateTokenWith { create, options, until_revoked: true });
    assert_eq!(reply, Ok(ServiceReply::TokenCreated { token: TOKEN, expires_at: UnixTime::NO_END }));
    services
}

fn set_ranges(token: TokenId, texts: &[&str], by: SpiffeId) -> Command {
    let terms = Terms::default();
    LifeCycleCommand::SetTermsAndRanges { token, terms, names: Vec::new(), ranges: ranges(texts), by }.into()
}

fn permit(services: &Services, credential: Credential) -> Permit {
    permits(&services.world.store, credential, services.world.now).unwrap()
}

#[test]
fn an_address_in_a_range_needs_a_proof_and_the_range_at_its_issue() {
    let mut services = with_token(false, operator());
    let account = services.create_account(&key()).unwrap();
    let proven = ProofOutcome::Proven { until: services.world.now.plus(Lifetime::from_days(1)) };
    let outside = services.prove(account, "10.0.1.7", proven.clone());
    assert!(matches!(refused(outside), ServiceRefusal::NameNotPermitted { .. }));
    for (number, address) in [(1, "10.0.0.7"), (2, "fd00::7")] {
        let request = request(account, number, address, &key());
        assert!(matches!(refused(services.issue(&request)), ServiceRefusal::NotProven { .. }));
        services.prove(account, address, proven.clone()).unwrap();
        services.issue(&request).unwrap();
    }
    services.world.apply(&set_ranges(TOKEN, &["fd00::/64"], operator())).unwrap();
    let removed = services.issue(&request(account, 3, "10.0.0.7", &key()));
    assert!(matches!(refused(removed), ServiceRefusal::NameNotPermitted { .. }));
    assert!(token_options(&services.world.store, &TOKEN).unwrap().has_secret_url);
}

#[test]
fn a_token_for_services_keeps_a_name_and_one_for_nodes_gets_no_range() {
    let mut world = with_token(true, operator()).world;
    let for_nodes = world.create(world.token(2)).unwrap();
    for command in [set_ranges(TOKEN, &[], operator()), set_ranges(for_nodes, &["10.0.0.0/24"], operator())] {
        assert!(matches!(world.apply(&command), Err(Refusal::OutOfBounds { .. })));
    }
    let terms = Terms::default();
    world
        .apply(&LifeCycleCommand::SetTerms { token: TOKEN, terms, names: Vec::new(), by: operator() }.into())
        .unwrap();
    assert_eq!(token_options(&world.store, &TOKEN).unwrap().ranges.len(), 2);
}

#[test]
fn an_operator_signs_for_the_ranges_of_a_token_until_it_is_revoked() {
    let mut services = with_token(false, operator());
    services.world.apply(&Command::SetGrant { node: ann(), grant: Grant::Operate, by: operator() }).unwrap();
    let by_hand = |address| ServiceRequest {
        holder: ServiceHolder::Manual {
            operator: ann(),
            subject: Subject::empty().der().to_vec(),
            emails: Vec::new(),
        },
        ..request(AccountId { token: TOKEN, number: 1 }, 1, address, &key())
    };
    services.issue(&by_hand("10.0.0.7")).unwrap();
    assert!(matches!(refused(services.issue(&by_hand("10.0.1.7"))), ServiceRefusal::NameNeedsAdmin { .. }));
    services.world.apply(&Command::RevokeToken { token: TOKEN, by: operator() }).unwrap();
    assert!(matches!(refused(services.issue(&by_hand("10.0.0.7"))), ServiceRefusal::NameNeedsAdmin { .. }));
}

#[test]
fn a_token_without_expiry_closes_when_its_creator_loses_her_grant() {
    let mut services = with_token(true, ann());
    services.world.wait(Lifetime::from_days(31));
    let account = services.create_account(&key()).unwrap();
    services.world.apply(&Command::SetGrant { node: ann(), grant: Grant::Read, by: operator() }).unwrap();
    assert!(matches!(refused(services.create_account(&key())), ServiceRefusal::TokenClosed { .. }));
    assert_eq!(permit(&services, Credential::Account(account)), Permit::Open);
}

#[test]
fn the_tokens_that_a_thief_created_or_gave_ranges_are_traced() {
    let report = Command::from(LifeCycleCommand::ReportOperator { node: ann(), by: operator() });
    for creator in [ann(), operator()] {
        let mut services = with_token(true, creator.clone());
        let account = services.create_account(&key()).unwrap();
        if creator != ann() {
            services.world.apply(&set_ranges(TOKEN, &["0.0.0.0/0"], ann())).unwrap();
            let effects = preview(&services.world.store, services.world.now, std::slice::from_ref(&report));
            assert!(effects.unwrap().unwrap().find(crate::Subject::ServiceToken, Outcome::Changed).is_some());
        }
        services.world.apply(&report).unwrap();
        assert_eq!(permit(&services, Credential::ServiceToken(TOKEN)), Permit::Closed);
        assert!(matches!(permit(&services, Credential::Account(account)), Permit::Suspended { .. }));
    }
}

#[test]
fn only_a_new_account_of_a_secret_url_renews_the_certificate_of_another() {
    for has_feature in [false, true] {
        let mut services = add_token(Services::granting_names(has_feature), true, operator());
        let [first, second, third] = [(); 3].map(|()| services.create_account(&key()).unwrap());
        let orders = [
            (first, 1, "10.0.0.1"),
            (second, 1, "10.0.0.1"),
            (third, 1, "10.0.0.2"),
            (second, 2, "10.0.0.2"),
            (third, 2, "10.0.0.2"),
        ];
        let certs = orders.map(|(account, order, name)| {
            services.issue(&request(account, order, name, &key())).unwrap().1.cert
        });
        let is_replaced =
            |id| service_cert(&services.world.store, &id).unwrap().unwrap().replaced_by.is_some();
        assert_eq!(certs.map(is_replaced), [has_feature, false, true, false, false]);
    }
}
