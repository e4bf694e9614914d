//! The indexes of applications' certificates.

use std::ops::Bound::Unbounded;

use certus_pki::{Feature, Lifetime, Reason, Signer};
use certus_subjects::apps::{
    HeldBy, INDEXED, SERVICE_CERTS, ServiceCert, ServiceCertFilter, ServiceRequest, service_certs,
    service_certs_meant_by,
};
use certus_subjects::decision::Refusal;
use certus_subjects::nodes::Target;
use certus_subjects::store::{Row, Store, Table, View};

use super::programs::by_hand;
use super::{Services, request};
use crate::command::Command;
use crate::tests::{key, operator};
use crate::views::outstanding::outstanding;

fn index_rows(services: &Services) -> Vec<Row> {
    let mut rows = services.world.store.scan(Table::Meta, Unbounded, Unbounded, usize::MAX).unwrap();
    rows.retain(|(key, _)| key.starts_with(b"service by "));
    rows
}

fn issue(services: &mut Services, subject: &str, names: &[&str]) -> ServiceCert {
    services.issue(&by_hand(&operator(), subject, names)).unwrap().1
}

fn meant_by(services: &Services, name: &str) -> Vec<String> {
    let certs = service_certs_meant_by(&services.world.store, name, services.world.now).unwrap();
    certs.iter().map(|cert| cert.holder.own_name().unwrap_or_else(|| cert.name())).collect()
}

#[test]
fn an_upgraded_cluster_finds_the_same_certificates_before_and_after_its_migration() {
    let (safe_defaults, baseline) = Feature::KNOWN.split_last().unwrap();
    let mut services = Services::with_features(baseline);
    let account = services.account(true);
    services.issue(&request(account, 1, "web.apps.internal", &key())).unwrap();
    issue(&mut services, "CN=Ann", &["db.internal"]);
    issue(&mut services, "CN=Bob@Example.com", &[]);
    let revoked = issue(&mut services, "CN=ann", &["db.internal"]);
    services.world.revoke(Target::Cert(revoked.cert)).unwrap();
    let later = services.world.now.plus(Lifetime::from_days(70));
    for is_migrated in [false, true] {
        if is_migrated {
            services.world.use_features(&[*safe_defaults]);
        }
        assert_eq!(index_rows(&services).len(), if is_migrated { 10 } else { 0 });
        for (name, expected) in [
            ("WEB.apps.internal", &["web.apps.internal"][..]),
            ("db.internal", &["Ann"]),
            ("Ann", &["Ann"]),
            ("ann", &[]),
            ("An", &[]),
            ("bob@example.COM", &["Bob@Example.com"]),
        ] {
            assert_eq!(meant_by(&services, name), expected, "{name}");
        }
        for (prefix, expected) in [("", 3), ("db", 1), ("A", 1), ("a", 1), ("web.apps.internal", 1), ("x", 0)]
        {
            let live_at = Some(services.world.now);
            let filter = ServiceCertFilter { live_at, prefix: prefix.to_owned(), ..Default::default() };
            let (mut after, mut found) = (None, 0);
            loop {
                let page = service_certs(&services.world.store, &filter, after.as_ref(), 1).unwrap();
                (found, after) = (found + page.items.len(), page.next);
                if after.is_none() {
                    break;
                }
            }
            assert_eq!(found, expected, "{prefix}");
        }
        assert_eq!(
            outstanding(&services.world.store, &Default::default(), later).unwrap().due_by_hand.len(),
            2
        );
    }
}

#[test]
fn the_status_and_a_lookup_read_no_record_that_they_do_not_show() {
    let mut services = Services::new();
    issue(&mut services, "CN=due", &[]);
    services.world.wait(Lifetime::from_days(61));
    let other = issue(&mut services, "CN=other", &[]);

    let row = SERVICE_CERTS.at(other.cert);
    services.world.store.put(row.table, &row.key, b"unreadable").unwrap();
    let found = outstanding(&services.world.store, &Default::default(), services.world.now).unwrap();
    assert_eq!(Vec::from_iter(found.due_by_hand.iter().map(ServiceCert::name)), ["due"]);
    assert_eq!(meant_by(&services, "due"), ["due"]);
    let filter =
        ServiceCertFilter { live_at: Some(services.world.now), prefix: "d".to_owned(), ..Default::default() };
    let [due] = &service_certs(&services.world.store, &filter, None, 20).unwrap().items[..] else { panic!() };
    // A stolen key is looked for in other certificates.
    services.world.revoke(Target::Cert(due.cert)).unwrap();
    let filter =
        ServiceCertFilter { revoked: true, expiring_after: Some(services.world.now), ..Default::default() };
    let revoked = service_certs(&services.world.store, &filter, None, 20).unwrap().items;
    assert_eq!(Vec::from_iter(revoked.iter().map(ServiceCert::name)), ["due"]);
}

#[test]
fn a_page_has_only_the_certificates_of_the_requested_kind_of_holder() {
    let mut services = Services::new();
    issue(&mut services, "CN=ann", &[]);
    for (kind, expected) in [(HeldBy::Person, 1), (HeldBy::Worker, 0), (HeldBy::Service, 0)] {
        let filter = ServiceCertFilter { held_by: Some(kind), ..Default::default() };
        assert_eq!(
            service_certs(&services.world.store, &filter, None, 20).unwrap().items.len(),
            expected,
            "{kind:?}"
        );
    }
}

#[test]
fn i10_a_stolen_key_is_revoked_everywhere_also_by_a_certificate_that_was_revoked_before() {
    for (is_indexed, was_revoked) in [(true, false), (true, true), (false, false), (false, true)] {
        let mut services = Services::new();
        if !is_indexed {
            services.world.store.delete(INDEXED.table, &INDEXED.key).unwrap();
        }
        let public_key = key().public_key().clone();
        let with_key =
            |subject| ServiceRequest { public_key: public_key.clone(), ..by_hand(&operator(), subject, &[]) };
        let [first, _] =
            ["CN=first", "CN=second"].map(|subject| services.issue(&with_key(subject)).unwrap().1);
        issue(&mut services, "CN=other", &[]);
        let target = || Target::Cert(first.cert);
        if was_revoked {
            let revoke = Command::Revoke { target: target(), reason: Reason::Unspecified, by: operator() };
            services.world.apply(&revoke).unwrap();
        }
        services.world.revoke(target()).unwrap();
        assert_eq!(["first", "second", "other"].map(|name| meant_by(&services, name).len()), [0, 0, 1]);
        assert!(services.issue(&with_key("CN=third")).is_err());
        assert!(matches!(services.world.revoke(target()), Err(Refusal::AlreadyRevoked { .. })));
    }
}
