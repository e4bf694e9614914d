//! Services: tokens, ACME accounts, proofs of names, and certificates.

mod archive;
mod authorizations;
mod indexes;
mod life_cycle;
mod named;
mod programs;
mod shared_keys;
mod token_options;

use certus_pki::{
    Certificate, Feature, Issuer, Lifetime, PrivateKey, Reason, San, Signer, Subject, TokenId, Validity,
    defaults,
};
use certus_subjects::apps::{
    AccountChange, AccountId, OrderId, ProofOutcome, ServiceCert, ServiceCertFilter, ServiceDecision,
    ServiceHolder, ServiceProfile, ServiceRequest, find_service_certs, open_service_account, plan_service,
    service_cert, service_certs,
};
use certus_subjects::audit::{self, Event};
use certus_subjects::decision::{Refusal, Reply, ServiceRefusal, ServiceReply};
use certus_subjects::nodes::Target;
use certus_subjects::store::{Table, View};
use certus_subjects::tokens::{CreateServiceToken, service_token};

use crate::command::Command;
use crate::command::service::ServiceCommand;
use crate::tests::{World, key, manager, operator};

/// A cluster whose first manager has an issuer for services.
struct Services {
    world: World,
    issuer: Issuer,
    issuer_key: PrivateKey,
}

impl Services {
    fn new() -> Services {
        Services::of(World::initialised())
    }

    /// A cluster with these features only: for tests of replay.
    fn with_features(features: &[Feature]) -> Services {
        let mut services = Services::of(World::without_features());
        services.world.use_features(features);
        services
    }

    /// A cluster with or without the feature `granted-names`.
    fn granting_names(has_feature: bool) -> Services {
        if has_feature { Services::new() } else { Services::with_features(&[Feature::LifeCycle]) }
    }

    fn of(mut world: World) -> Services {
        let (issuer_key, serial) = (key(), world.serial());
        let validity = Validity::starting(world.now, defaults::ISSUER_LIFETIME);
        let subject = Subject::common_name("prod services m1").unwrap();
        let public_key = issuer_key.public_key();
        let issuer = world.root.sign_service_issuer(&subject, public_key, validity, serial, &world.root_key);
        let mut services = Services { world, issuer: issuer.unwrap(), issuer_key };
        let (der, by) = (services.issuer.certificate().der.clone(), manager("m1"));
        services.apply(ServiceCommand::AddIssuer { der, by }).unwrap();
        services
    }

    fn apply(&mut self, command: ServiceCommand) -> Result<ServiceReply, Refusal> {
        match self.world.apply(&Command::Service(command))? {
            Reply::Service(reply) => Ok(reply),
            other => panic!("{other:?}"),
        }
    }

    /// Creates a token for names below `apps.internal`, and one account.
    fn account(&mut self, proven: bool) -> AccountId {
        let create = CreateServiceToken {
            token: TOKEN,
            names: names(&["*.apps.internal"]),
            proven,
            ttl: defaults::TOKEN_TTL,
            uses: 1,
            by: operator(),
        };
        self.apply(ServiceCommand::CreateToken(create)).unwrap();
        self.create_account(&key()).unwrap()
    }

    fn create_account(&mut self, key: &PrivateKey) -> Result<AccountId, Refusal> {
        let (public_key, by) = (key.public_key().clone(), manager("m1"));
        let create = ServiceCommand::CreateAccount { token: TOKEN, public_key, contacts: Vec::new(), by };
        match self.apply(create)? {
            ServiceReply::Account { account, .. } => Ok(account),
            other => panic!("{other:?}"),
        }
    }

    fn prove(
        &mut self,
        account: AccountId,
        name: &str,
        outcome: ProofOutcome,
    ) -> Result<ServiceReply, Refusal> {
        let (name, by) = (name.parse().unwrap(), manager("m1"));
        self.apply(ServiceCommand::RecordProof { account, order: order(1), name, outcome, by })
    }

    /// Plans, signs and records a certificate; returns whether it existed, and its record.
    fn issue(&mut self, request: &ServiceRequest) -> Result<(bool, ServiceCert), Refusal> {
        let planned_at = self.world.now;
        let der = match plan_service(&self.world.store, planned_at, request).unwrap()? {
            ServiceDecision::New(plan) => {
                let serial = self.world.serial();
                self.issuer.sign_cert(&plan, &request.public_key, serial, &self.issuer_key).unwrap()
            }
            ServiceDecision::Existing { der, .. } => der,
        };
        let (request, by) = (request.clone(), manager("m1"));
        match self.apply(ServiceCommand::Issue { request, planned_at, der, by })? {
            ServiceReply::Issued { cert, existing, .. } => {
                Ok((existing, service_cert(&self.world.store, &cert).unwrap().unwrap()))
            }
            other => panic!("{other:?}"),
        }
    }
}

const TOKEN: TokenId = TokenId::from_bytes([1; 6]);

fn names(texts: &[&str]) -> Vec<San> {
    texts.iter().map(|text| text.parse().unwrap()).collect()
}

fn order(number: u8) -> OrderId {
    OrderId([number; 16])
}

fn request(account: AccountId, number: u8, name: &str, key: &PrivateKey) -> ServiceRequest {
    ServiceRequest {
        holder: ServiceHolder::Account { account, order: order(number) },
        names: names(&[name]),
        profile: ServiceProfile::Server,
        public_key: key.public_key().clone(),
        not_after: None,
        replaces: None,
    }
}

fn refused<T: std::fmt::Debug>(result: Result<T, Refusal>) -> ServiceRefusal {
    match result {
        Err(Refusal::Service(refusal)) => refusal,
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_certificate_of_a_pod_needs_its_feature_and_is_never_overdue() {
    let mut services = Services::new();
    let account = services.account(true);
    let holder = ServiceHolder::Pod { pod: "shop/web-0".to_owned(), service_account: "shop/web".to_owned() };
    let asked = |holder| ServiceRequest {
        holder,
        names: names(&["web.shop.svc", "web-0.shop.pod"]),
        ..request(account, 1, "web.shop.svc", &key())
    };
    let (now, by) = (services.world.now, manager("m1"));
    let issue =
        ServiceCommand::Issue { request: asked(holder.clone()), planned_at: now, der: Vec::new(), by };
    assert_eq!(Command::Service(issue).feature(), Some(certus_pki::Feature::PodCertificates));

    let (_, first) = services.issue(&asked(holder.clone())).unwrap();
    let leaf = certus_pki::Certificate::from_der(&first.der).unwrap();
    assert_eq!((leaf.not_before, first.renew_by), (now.minus(defaults::POD_BACKDATE), leaf.not_after));
    let other = ServiceHolder::Pod { pod: "shop/web-1".to_owned(), service_account: "shop/web".to_owned() };
    services
        .issue(&ServiceRequest { names: names(&["web.shop.svc", "web-1.shop.pod"]), ..asked(other) })
        .unwrap();
    let (_, second) = services.issue(&asked(holder)).unwrap();
    let first = service_cert(&services.world.store, &first.cert).unwrap().unwrap();
    assert_eq!(first.replaced_by, Some(second.cert));
}

#[test]
fn an_account_gets_certificates_for_names_that_it_has_proven() {
    let mut services = Services::new();
    let account = services.account(false);
    let asked = request(account, 1, "web.apps.internal", &key());
    let name = || "web.apps.internal".parse::<San>().unwrap();
    assert_eq!(refused(services.issue(&asked)), ServiceRefusal::NotProven { name: name() });
    let until = services.world.now.plus(defaults::PROOF_LIFETIME);
    services.prove(account, "web.apps.internal", ProofOutcome::Proven { until }).unwrap();
    let (existing, issued) = services.issue(&asked).unwrap();
    assert!(!existing);
    let certificate = Certificate::from_der(&issued.der).unwrap();
    assert_eq!(certificate.sans, names(&["web.apps.internal"]));
    assert!(certificate.identity().is_err(), "a service has no identity");

    // After a week the proof counts no more.
    services.world.wait(defaults::PROOF_LIFETIME);
    services.world.wait(Lifetime::from_secs(1));
    let again = request(account, 2, "web.apps.internal", &key());
    assert_eq!(refused(services.issue(&again)), ServiceRefusal::NotProven { name: name() });
}

#[test]
fn a_repeated_request_gets_the_same_certificate() {
    let mut services = Services::new();
    let account = services.account(true);
    let asked = request(account, 1, "web.apps.internal", &key());
    let (_, first) = services.issue(&asked).unwrap();
    services.world.wait(Lifetime::from_hours(1));
    let (existing, second) = services.issue(&asked).unwrap();
    assert!(existing);
    assert_eq!(first.cert, second.cert);
    // The order is for one key.
    let other = request(account, 1, "web.apps.internal", &key());
    assert_eq!(refused(services.issue(&other)), ServiceRefusal::OrderClosed);
}

#[test]
fn names_outside_the_token_are_refused() {
    let mut services = Services::new();
    let account = services.account(true);
    for name in ["apps.internal", "web.other.internal", "webapps.internal", "10.0.0.7"] {
        let refusal = refused(services.issue(&request(account, 1, name, &key())));
        assert!(matches!(refusal, ServiceRefusal::NameNotPermitted { .. }), "{name}: {refusal:?}");
        let until = services.world.now;
        let proven = services.prove(account, name, ProofOutcome::Proven { until });
        assert!(matches!(refused(proven), ServiceRefusal::NameNotPermitted { .. }), "{name}");
    }
    for (number, name) in
        ["web.apps.internal", "a.b.apps.internal", "*.apps.internal"].into_iter().enumerate()
    {
        let number = u8::try_from(number).unwrap();
        services.issue(&request(account, number, name, &key())).unwrap();
    }
}

#[test]
fn a_token_admits_its_number_of_accounts_and_ends_them_when_it_is_revoked() {
    let mut services = Services::new();
    let account = services.account(true);
    assert!(matches!(refused(services.create_account(&key())), ServiceRefusal::TokenClosed { .. }));
    // The token expires, and its account stays.
    services.world.wait(defaults::TOKEN_TTL);
    let store = &services.world.store;
    assert_eq!(open_service_account(store, &account).unwrap().unwrap().0.id, account);
    let revoke = Command::RevokeToken { token: TOKEN, by: operator() };
    assert_eq!(services.world.apply(&revoke), Ok(Reply::TokenRevoked { token: TOKEN }));
    let ended = services.issue(&request(account, 1, "web.apps.internal", &key()));
    assert!(matches!(refused(ended), ServiceRefusal::AccountEnded { .. }));
}

#[test]
fn the_same_key_has_one_account_and_a_new_key_replaces_it() {
    let mut services = Services::new();
    services.account(true);
    let create = CreateServiceToken {
        token: TokenId::from_bytes([2; 6]),
        names: names(&["db.internal"]),
        proven: true,
        ttl: defaults::TOKEN_TTL,
        uses: 2,
        by: operator(),
    };
    services.apply(ServiceCommand::CreateToken(create)).unwrap();
    let (old, new, by) = (key(), key(), manager("m1"));
    let create = |key: &PrivateKey| ServiceCommand::CreateAccount {
        token: TokenId::from_bytes([2; 6]),
        public_key: key.public_key().clone(),
        contacts: Vec::new(),
        by: by.clone(),
    };
    let account = AccountId { token: TokenId::from_bytes([2; 6]), number: 1 };
    assert_eq!(services.apply(create(&old)), Ok(ServiceReply::Account { account, created: true }));
    assert_eq!(services.apply(create(&old)), Ok(ServiceReply::Account { account, created: false }));
    let change = |key: &PrivateKey| ServiceCommand::ChangeAccount {
        account,
        change: AccountChange::Key(key.public_key().clone()),
        by: by.clone(),
    };
    services.apply(change(&new)).unwrap();
    assert_eq!(refused(services.apply(change(&new))), ServiceRefusal::KeyInUse { account });
    // The former key is free again.
    let second = AccountId { number: 2, ..account };
    assert_eq!(services.apply(create(&old)), Ok(ServiceReply::Account { account: second, created: true }));
    let end = ServiceCommand::ChangeAccount { account, change: AccountChange::Deactivate, by: operator() };
    services.apply(end.clone()).unwrap();
    assert!(matches!(refused(services.apply(end)), ServiceRefusal::AccountEnded { .. }));
}

#[test]
fn a_renewal_replaces_the_last_certificate_with_the_same_names() {
    let mut services = Services::new();
    let account = services.account(true);
    let (_, first) = services.issue(&request(account, 1, "web.apps.internal", &key())).unwrap();
    let (_, second) = services.issue(&request(account, 2, "web.apps.internal", &key())).unwrap();
    let store = &services.world.store;
    let all = service_certs(store, &ServiceCertFilter::default(), None, 10).unwrap().items;
    let replaced = |cert| all.iter().find(|one| one.cert == cert).unwrap().replaced_by;
    assert_eq!((replaced(first.cert), replaced(second.cert)), (Some(second.cert), None));
    let newest = find_service_certs(store, "web.apps.internal", 5).unwrap();
    assert_eq!(newest.iter().map(|one| one.cert).collect::<Vec<_>>(), [second.cert]);
}

#[test]
fn a_revoked_key_gets_no_certificate_again() {
    let mut services = Services::new();
    let account = services.account(true);
    let stolen = key();
    let (_, issued) = services.issue(&request(account, 1, "web.apps.internal", &stolen)).unwrap();
    let (cert, reason) = (issued.cert, Reason::KeyCompromise);
    let revoke = ServiceCommand::Revoke { cert, reason, account: Some(account), by: manager("m1") };
    services.apply(revoke.clone()).unwrap();
    assert!(matches!(services.apply(revoke), Err(Refusal::AlreadyRevoked { .. })));
    let again = services.issue(&request(account, 2, "web.apps.internal", &stolen));
    assert_eq!(refused(again), ServiceRefusal::KeyRevoked);
    services.issue(&request(account, 2, "web.apps.internal", &key())).unwrap();
}

#[test]
fn operators_revoke_certificates_of_services_like_others() {
    let mut services = Services::new();
    let account = services.account(true);
    let (_, issued) = services.issue(&request(account, 1, "web.apps.internal", &key())).unwrap();
    let revoked = services.world.revoke(Target::Cert(issued.cert)).unwrap();
    assert!(matches!(revoked, Reply::Service(ServiceReply::Revoked { cert, .. }) if cert == issued.cert));
    assert_eq!(services.world.store.rows(Table::Revoked), Ok(1), "lists of revoked certificates contain it");
}

#[test]
fn i3_only_managers_issue_and_only_what_was_planned() {
    let mut services = Services::new();
    let account = services.account(true);
    let asked = request(account, 1, "web.apps.internal", &key());
    let planned_at = services.world.now;
    let decision = plan_service(&services.world.store, planned_at, &asked).unwrap().unwrap();
    let ServiceDecision::New(plan) = decision else { panic!() };
    let serial = services.world.serial();
    let der = services.issuer.sign_cert(&plan, &asked.public_key, serial, &services.issuer_key).unwrap();
    let issue = |request: &ServiceRequest, by| ServiceCommand::Issue {
        request: request.clone(),
        planned_at,
        der: der.clone(),
        by,
    };
    let by_operator = services.apply(issue(&asked, operator()));
    assert!(matches!(by_operator, Err(Refusal::NotPermitted { .. })), "{by_operator:?}");
    let other = ServiceRequest { names: names(&["db.apps.internal"]), ..asked.clone() };
    let not_planned = services.apply(issue(&other, manager("m1")));
    assert!(matches!(not_planned, Err(Refusal::PlanMismatch { .. })), "{not_planned:?}");
    services.apply(issue(&asked, manager("m1"))).unwrap();
}

#[test]
fn an_issuer_that_could_sign_identities_is_refused() {
    let mut services = Services::new();
    let (issuer, _) = services.world.fresh_issuer("m1");
    let (der, by) = (issuer.certificate().der.clone(), manager("m1"));
    let added = services.apply(ServiceCommand::AddIssuer { der, by });
    assert!(matches!(added, Err(Refusal::PlanMismatch { .. })), "{added:?}");
}

#[test]
fn i6_an_account_has_a_limited_number_of_records_a_day() {
    let mut services = Services::new();
    let account = services.account(false);
    let fail = || ProofOutcome::Failed { why: "404".to_owned() };
    for _ in 0..defaults::ACCOUNT_RECORDS_MAX {
        services.prove(account, "web.apps.internal", fail()).unwrap();
    }
    let excess = services.prove(account, "web.apps.internal", fail());
    assert!(matches!(refused(excess), ServiceRefusal::TooManyRecords { .. }));
    services.world.wait(Lifetime::from_days(1));
    services.prove(account, "web.apps.internal", fail()).unwrap();
}

#[test]
fn i2_after_a_restore_of_an_earlier_version_accounts_stay_and_tokens_admit_no_more() {
    let mut services = Services::with_features(&[]);
    let account = services.account(true);
    let create = CreateServiceToken {
        token: TokenId::from_bytes([2; 6]),
        names: names(&["db.internal"]),
        proven: true,
        ttl: defaults::TOKEN_TTL,
        uses: 1,
        by: operator(),
    };
    services.apply(ServiceCommand::CreateToken(create)).unwrap();
    let (made_at, by) = (services.world.now, manager("m1"));
    services.world.apply(&Command::Restore { made_at, by }).unwrap();
    let token = service_token(&services.world.store, &TokenId::from_bytes([2; 6])).unwrap().unwrap();
    assert!(!token.is_open(services.world.now));
    services.issue(&request(account, 1, "web.apps.internal", &key())).unwrap();
}

#[test]
fn every_change_is_in_the_audit_log() {
    let mut services = Services::new();
    let before = audit::list_audit(&services.world.store, None, 500).unwrap().items.len();
    let account = services.account(true);
    services.issue(&request(account, 1, "web.apps.internal", &key())).unwrap();
    let records = audit::list_audit(&services.world.store, None, 500).unwrap().items;
    assert_eq!(records.len() - before, 3, "a token, an account, a certificate");
    assert!(records[before..].iter().all(|record| matches!(record.event, Event::Service(_))));
}
