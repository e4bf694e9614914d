//! Tests of the feature `life-cycle` for ACME clients: outcomes of authorizations, common names, issuers.

use certus_pki::{Certificate, Feature, Lifetime, Signer, Subject, Validity, defaults};
use certus_subjects::apps::{
    AccountId, AuthorizationId, AuthorizationOutcome, ServiceHolder, ServiceRequest, authorization,
    service_successor,
};
use certus_subjects::decision::Refusal;

use super::{Services, TOKEN, names, order, request};
use crate::command::service::ServiceCommand;
use crate::tests::{key, manager};

const NAME: &str = "web.apps.internal";

#[test]
fn the_outcome_of_an_authorization_is_final_until_it_is_forgotten() {
    let mut services = Services::with_features(&[]);
    let (account, now) = (services.account(false), services.world.now);
    let id = |number| AuthorizationId {
        account,
        order: order(number),
        expires_at: now.plus(defaults::ORDER_LIFETIME),
        name: NAME.parse().unwrap(),
    };
    let record = |services: &mut Services, id: AuthorizationId, outcome: &AuthorizationOutcome| {
        services.apply(ServiceCommand::RecordAuthorization {
            id,
            outcome: outcome.clone(),
            by: manager("m1"),
        })
    };
    let outcome = |services: &Services, number| authorization(&services.world.store, &id(number)).unwrap();
    let (challenge, until) = ("dns-01".to_owned(), now.plus(defaults::PROOF_LIFETIME));
    let proven = AuthorizationOutcome::Proven { challenge: challenge.clone(), until };
    let failed = AuthorizationOutcome::Failed { challenge, problem: "dns".into(), why: "no record".into() };
    assert!(matches!(record(&mut services, id(1), &failed), Err(Refusal::FeatureUnknown { .. })));

    services.world.use_features(Feature::KNOWN);
    for later in [&failed, &proven, &AuthorizationOutcome::Deactivated] {
        record(&mut services, id(1), later).unwrap();
        assert_eq!(outcome(&services, 1).as_ref(), Some(&failed));
    }
    assert!(services.issue(&request(account, 1, NAME, &key())).is_err());
    record(&mut services, id(2), &proven).unwrap();
    services.issue(&request(account, 2, NAME, &key())).unwrap();
    // The third order has only borrowed the proof of the second.
    record(&mut services, id(3), &AuthorizationOutcome::Deactivated).unwrap();
    assert_eq!(outcome(&services, 2), Some(AuthorizationOutcome::Deactivated));
    assert!(services.issue(&request(account, 3, NAME, &key())).is_err());

    services.world.wait(Lifetime::from_days(9));
    let later = AuthorizationId { expires_at: services.world.now, ..id(4) };
    record(&mut services, later, &failed).unwrap();
    assert_eq!([1, 2, 3].map(|number| outcome(&services, number)), [None, None, None]);
}

#[test]
fn only_a_dns_name_becomes_the_common_name() {
    let mut services = Services::with_features(&[]);
    let subject = |services: &mut Services, all: &[&str]| {
        let (holder, names) = (ServiceHolder::Manager(manager("m1")), names(all));
        let asked = ServiceRequest {
            holder,
            names,
            ..request(AccountId { token: TOKEN, number: 1 }, 1, NAME, &key())
        };
        Certificate::from_der(&services.issue(&asked).unwrap().1.der).unwrap().subject
    };
    assert_eq!(subject(&mut services, &["10.0.0.7"]), "CN=10.0.0.7", "as earlier versions plan it");
    services.world.use_features(Feature::KNOWN);
    assert_eq!(subject(&mut services, &["10.0.0.7"]), "");
    let long = format!("{}.internal", "a".repeat(60));
    assert_eq!(subject(&mut services, &["10.0.0.7", &long, NAME]), format!("CN={NAME}"));
}

#[test]
fn an_issuer_with_a_noncritical_constraint_needs_the_feature() {
    let mut services = Services::with_features(&[]);
    let (world, key) = (&mut services.world, services.issuer_key.public_key());
    let (subject, serial) = (Subject::common_name("prod services m1").unwrap(), world.serial());
    let validity = Validity::starting(world.now, defaults::ISSUER_LIFETIME);
    let issuer = world.root.sign_noncritical_service_issuer(&subject, key, validity, serial, &world.root_key);
    let add = ServiceCommand::AddIssuer { der: issuer.unwrap().certificate().der.clone(), by: manager("m1") };
    assert!(services.apply(add.clone()).is_err());
    services.world.use_features(Feature::KNOWN);
    services.apply(add).unwrap();
}

#[test]
fn only_an_order_that_names_a_certificate_is_its_successor() {
    let mut services = Services::new();
    let account = services.account(true);
    let [first, second] =
        [1, 2].map(|number| services.issue(&request(account, number, NAME, &key())).unwrap().1.cert);
    let named = ServiceRequest { replaces: Some(second), ..request(account, 3, NAME, &key()) };
    let third = services.issue(&named).unwrap().1.cert;
    let successor = |cert| service_successor(&services.world.store, &cert).unwrap().map(|record| record.cert);
    assert_eq!([first, second].map(successor), [None, Some(third)]);
}
