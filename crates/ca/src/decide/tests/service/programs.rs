//! Certificates that workers and operators request for other programs.

mod receipts;
mod rotation;

use certus_pki::{Feature, Grant, Lifetime, Purpose, Role, Signer, SpiffeId, Subject, defaults, verify_peer};
use certus_subjects::apps::{
    DEPENDENTS_COUNTS, DayCount, ServiceCert, ServiceHolder, ServiceProfile, ServiceRequest, plan_service,
    service_cert,
};
use certus_subjects::decision::{Refusal, ServiceRefusal};
use certus_subjects::format::Document;
use certus_subjects::issuers::{self, IssuerPurpose, IssuerState, all_issuers};
use certus_subjects::limits::DEPENDENTS_A_DAY_MAX;
use certus_subjects::nodes::{self, Target};
use certus_subjects::store::{Store, Table};
use certus_subjects::tokens::{CreateToken, Selection, Terms};
use certus_subjects::{cluster, roots};

use super::{Services, TOKEN, names, refused};
use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;
use crate::command::service::ServiceCommand;
use crate::tests::{World, identity, key, manager, operator, worker};
use crate::views::outstanding::outstanding;
use crate::views::standing::dependents_to_renew;

/// A cluster with the worker `db-1`, which has two names.
fn with_worker() -> Services {
    add_worker(Services::new())
}

fn add_worker(mut services: Services) -> Services {
    let sans = names(&["db.internal", "*.apps.internal"]);
    services.world.create(CreateToken { sans, ..services.world.token(9) }).unwrap();
    services.world.join(9, "db-1", &key()).unwrap();
    services
}

fn of(holder: ServiceHolder, texts: &[&str]) -> ServiceRequest {
    let (names, public_key) = (names(texts), key().public_key().clone());
    ServiceRequest {
        holder,
        names,
        profile: ServiceProfile::Client,
        public_key,
        not_after: None,
        replaces: None,
    }
}

fn program(texts: &[&str]) -> ServiceRequest {
    of(ServiceHolder::Program { node: worker("db-1"), entry: "/etc/db".to_owned() }, texts)
}

pub(super) fn by_hand(operator: &SpiffeId, subject: &str, texts: &[&str]) -> ServiceRequest {
    let subject = subject.parse::<Subject>().unwrap().der().to_vec();
    of(ServiceHolder::Manual { operator: operator.clone(), subject, emails: Vec::new() }, texts)
}

fn is_revoked(services: &Services, cert: &ServiceCert) -> bool {
    service_cert(&services.world.store, &cert.cert).unwrap().unwrap().revoked.is_some()
}

#[test]
fn a_worker_gets_only_names_that_its_own_certificate_covers() {
    let mut services = with_worker();
    services.issue(&program(&["db.internal", "web.apps.internal", "*.apps.internal"])).unwrap();
    for name in ["bank.internal", "a.b.apps.internal", "*.internal", "10.0.0.7"] {
        let refusal = refused(services.issue(&program(&["db.internal", name])));
        assert!(matches!(refusal, ServiceRefusal::NameNotOwn { .. }), "{name}: {refusal}");
    }
    for node in [operator(), manager("m1"), worker("unknown")] {
        let request = of(ServiceHolder::Program { node, entry: "/etc/db".to_owned() }, &["db.internal"]);
        assert!(matches!(services.issue(&request), Err(Refusal::NotPermitted { .. })));
    }
}

#[test]
fn a_repeated_request_gets_the_same_certificate_and_a_long_lifetime_is_shortened() {
    let mut services = with_worker();
    let not_after = Some(services.world.now.plus(Lifetime::from_days(300)));
    let request = ServiceRequest { not_after, ..program(&["db.internal"]) };
    let (_, first) = services.issue(&request).unwrap();
    assert_eq!(first.not_after, services.world.now.plus(defaults::LEAF_LIFETIME));
    assert_eq!(services.issue(&request).unwrap(), (true, first.clone()));
    // An entry with other names replaces its former certificate too.
    let (_, second) = services.issue(&program(&["web.apps.internal"])).unwrap();
    assert_eq!(
        service_cert(&services.world.store, &first.cert).unwrap().unwrap().replaced_by,
        Some(second.cert)
    );
}

#[test]
fn i6_a_worker_has_a_limit_for_a_day() {
    let mut services = with_worker();
    let day = DayCount { from: services.world.now, count: DEPENDENTS_A_DAY_MAX };
    let row = DEPENDENTS_COUNTS.at(worker("db-1")).key;
    services.world.store.put(Table::Meta, &row, &Document::encode(&day)).unwrap();
    assert!(matches!(
        refused(services.issue(&program(&["db.internal"]))),
        ServiceRefusal::TooManyDependents { .. }
    ));
    services.world.wait(Lifetime::from_days(1));
    services.issue(&program(&["db.internal"])).unwrap();
}

#[test]
fn i10_whatever_ends_a_worker_revokes_what_it_requested() {
    let ends: [fn(&mut World); 3] = [
        |world| drop(world.revoke(Target::Node(worker("db-1"))).unwrap()),
        |world| drop(world.replacement(10, "db-1")),
        |world| {
            let newest = nodes::node(&world.store, &worker("db-1")).unwrap().unwrap().newest;
            world.revoke(Target::Cert(newest)).unwrap();
        },
    ];
    for end in ends {
        let mut services = with_worker();
        let certs = [(); 2].map(|()| services.issue(&program(&["db.internal"])).unwrap().1);
        end(&mut services.world);
        assert!(certs.iter().all(|cert| is_revoked(&services, cert)));
        assert!(services.issue(&program(&["db.internal"])).is_err());
    }
}

#[test]
fn nodes_refuse_the_certificate_of_a_program() {
    let mut services = with_worker();
    let (_, cert) = services.issue(&program(&["db.internal"])).unwrap();
    let bundle = roots::bundle(&services.world.store).unwrap().unwrap();
    let chain = [&cert.der, &services.issuer.certificate().der];
    assert!(verify_peer(&chain, &bundle, services.world.now, Purpose::Client).is_err());
}

#[test]
fn a_worker_is_told_of_a_requested_renewal_and_of_a_certificate_that_is_not_its_own() {
    let mut services = with_worker();
    let cert = services.issue(&program(&["db.internal"])).unwrap().1.cert;
    let due = |services: &Services, id| {
        dependents_to_renew(&services.world.store, &worker(id), &[cert], services.world.now).unwrap()
    };
    assert_eq!((due(&services, "db-1"), due(&services, "db-2")), (vec![], vec![cert]));
    let before = cluster::epoch(&services.world.store).unwrap();
    services.apply(ServiceCommand::RequestRenewal { cert, by: operator() }).unwrap();
    assert_eq!(due(&services, "db-1"), [cert]);
    assert!(cluster::epoch(&services.world.store).unwrap() > before);

    let next = services.issue(&program(&["db.internal"])).unwrap().1.cert;
    let before = cluster::epoch(&services.world.store).unwrap();
    let all = LifeCycleCommand::RenewAll { selection: Selection::Services, by: operator() };
    services.world.apply(&all.into()).unwrap();
    assert_eq!(
        dependents_to_renew(&services.world.store, &worker("db-1"), &[next], services.world.now).unwrap(),
        [next]
    );
    assert!(cluster::epoch(&services.world.store).unwrap() > before);
}

#[test]
fn a_worker_is_told_to_renew_a_name_that_it_has_lost() {
    let mut services = with_worker();
    let cert = services.issue(&program(&["db.internal"])).unwrap().1.cert;
    let record = nodes::node(&services.world.store, &worker("db-1")).unwrap().unwrap();
    let (token, terms) = (record.admitted_by.unwrap(), Terms::default());
    let change = LifeCycleCommand::SetTerms { token, terms, names: names(&["web.internal"]), by: operator() };
    services.world.apply(&change.into()).unwrap();
    services.world.renew(&record.identity, record.newest, &key()).unwrap();
    assert_eq!(
        dependents_to_renew(&services.world.store, &record.identity, &[cert], services.world.now).unwrap(),
        [cert]
    );
}

#[test]
fn a_name_that_a_token_loses_is_revoked_and_refused_at_once() {
    for has_feature in [false, true] {
        let mut services = add_worker(Services::granting_names(has_feature));
        let certs =
            ["web.apps.internal", "db.internal"].map(|name| services.issue(&program(&[name])).unwrap().1);
        let record = nodes::node(&services.world.store, &worker("db-1")).unwrap().unwrap();
        let (token, terms) = (record.admitted_by.unwrap(), Terms::default());
        let change =
            LifeCycleCommand::SetTerms { token, terms, names: names(&["*.apps.internal"]), by: operator() };
        services.world.apply(&change.into()).unwrap();
        assert_eq!(certs.each_ref().map(|cert| is_revoked(&services, cert)), [false, has_feature]);
        assert_eq!(services.issue(&program(&["db.internal"])).is_err(), has_feature);

        // The worker's renewal revokes what an earlier version has left.
        services.world.use_features(&[Feature::GrantedNames]);
        services.world.renew(&record.identity, record.newest, &key()).unwrap();
        assert_eq!(certs.each_ref().map(|cert| is_revoked(&services, cert)), [false, true]);
        assert!(matches!(
            refused(services.issue(&program(&["db.internal"]))),
            ServiceRefusal::NameWithdrawn { .. }
        ));
        assert!(matches!(
            refused(services.issue(&program(&["new.internal"]))),
            ServiceRefusal::NameNotOwn { .. }
        ));
    }
}

#[test]
fn a_rule_allows_a_workload_on_the_workers_that_match_and_without_names() {
    let mut services = with_worker();
    let workload = || "db".parse().unwrap();
    let refusal = |services: &Services, texts| {
        let request = of(ServiceHolder::Workload { node: worker("db-1"), workload: workload() }, texts);
        plan_service(&services.world.store, services.world.now, &request).unwrap().err()
    };
    let allow = |nodes: &str| ServiceCommand::AllowWorkload {
        workload: workload(),
        nodes: vec![nodes.to_owned()],
        by: operator(),
    };
    for nodes in ["db", "db-10", "db-1-*", "web-*"] {
        services.apply(allow(nodes)).unwrap();
        assert!(refusal(&services, &[]).is_some(), "{nodes}");
    }
    for nodes in ["", "*-1", "db-**", "worker/db-1"] {
        assert!(matches!(services.apply(allow(nodes)), Err(Refusal::OutOfBounds { .. })), "{nodes}");
    }
    for nodes in ["db-1", "db-*", "*"] {
        services.apply(allow(nodes)).unwrap();
        assert_eq!(refusal(&services, &[]), None, "{nodes}");
        assert!(refusal(&services, &["db.internal"]).is_some());
        services
            .apply(ServiceCommand::ForbidWorkload {
                workload: workload(),
                nodes: vec![nodes.to_owned()],
                by: operator(),
            })
            .unwrap();
    }
    assert!(refusal(&services, &[]).is_some());
}

#[test]
fn the_grant_operate_gives_only_what_a_token_for_services_would() {
    let mut services = with_worker();
    services.account(true);
    services.world.admin(1, "ann");
    let ann = identity(Role::Client, "ann");
    services.issue(&by_hand(&ann, "CN=postgres", &[])).unwrap();
    services
        .world
        .apply(&Command::SetGrant { node: ann.clone(), grant: Grant::Operate, by: operator() })
        .unwrap();
    let web = || by_hand(&ann, "CN=web.apps.internal", &["web.apps.internal"]);
    services.issue(&web()).unwrap();
    for (subject, name) in [
        ("CN=WEB.apps.internal", "web.apps.internal"),
        ("CN=web.apps.internal", "bank.internal"),
        ("CN=postgres", "web.apps.internal"),
        ("CN=web.apps.internal,O=system:masters", "web.apps.internal"),
        ("CN=the boss", "web.apps.internal"),
        ("CN=web.apps.internal,CN=postgres", "web.apps.internal"),
        ("CN=postgres,CN=web.apps.internal", "web.apps.internal"),
    ] {
        let refusal = refused(services.issue(&by_hand(&ann, subject, &[name])));
        assert!(matches!(refusal, ServiceRefusal::NameNeedsAdmin { .. }), "{subject}: {refusal}");
    }
    let mut with_email = web();
    if let ServiceHolder::Manual { emails, .. } = &mut with_email.holder {
        emails.push("ann@example.org".to_owned());
    }
    assert!(matches!(refused(services.issue(&with_email)), ServiceRefusal::NameNeedsAdmin { .. }));
    let not_after = Some(services.world.now.plus(Lifetime::from_days(91)));
    assert!(matches!(
        services.issue(&ServiceRequest { not_after, ..web() }),
        Err(Refusal::NotPermitted { .. })
    ));
    services.world.apply(&Command::RevokeToken { token: TOKEN, by: operator() }).unwrap();
    assert!(services.issue(&web()).is_err());
}

#[test]
fn a_certificate_by_hand_is_due_30_days_ahead_until_it_is_issued_again() {
    let mut services = with_worker();
    let due = |services: &Services| {
        outstanding(&services.world.store, &Default::default(), services.world.now).unwrap().due_by_hand.len()
    };
    services.issue(&by_hand(&operator(), "CN=ann", &[])).unwrap();
    services.world.wait(Lifetime::from_days(60));
    assert_eq!(due(&services), 0);
    services.world.wait(Lifetime::from_secs(1));
    services.issue(&by_hand(&operator(), "CN=bob", &[])).unwrap();
    assert_eq!(due(&services), 1);
    let (_, second) = services.issue(&by_hand(&operator(), "CN=ann", &[])).unwrap();
    assert_eq!(due(&services), 0);
    services.world.revoke(Target::Cert(second.cert)).unwrap();
    assert_eq!(due(&services), 1);
}

#[test]
fn the_issuer_and_its_list_outlast_a_long_certificate_when_their_manager_is_removed() {
    let mut services = Services::new();
    services.world.second_manager(2);
    let not_after = services.world.now.plus(Lifetime::from_days(300));
    let request = ServiceRequest { not_after: Some(not_after), ..by_hand(&operator(), "CN=ann", &[]) };
    services.issue(&request).unwrap();
    let World { store, now, .. } = &services.world;
    let ca = issuers::listing_cas(store, *now).unwrap().into_iter().find(|ca| ca.for_services).unwrap();
    let cluster = cluster::cluster_state(store).unwrap().unwrap();
    assert!(issuers::plan_lists(&ca, &cluster, None, *now).long.next_update > not_after);

    services
        .world
        .apply(&Command::RemoveManager { node: manager("m1"), compromised: false, by: operator() })
        .unwrap();
    for issuer in all_issuers(&services.world.store, services.world.now).unwrap() {
        let is_long = issuer.state == IssuerState::Retiring { until: not_after };
        assert_eq!(is_long, issuer.purpose == IssuerPurpose::Services, "{:?}", issuer.state);
    }
}
