//! The indexes of applications' certificates.

use std::ops::Bound::Unbounded;

use certus_pki::{Feature, Lifetime};
use certus_subjects::apps::{SERVICE_CERTS, ServiceCert, service_certs_meant_by};
use certus_subjects::nodes::Target;
use certus_subjects::store::{Row, Store, Table, View};

use super::programs::by_hand;
use super::{Services, request};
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
        assert_eq!(index_rows(&services).len(), if is_migrated { 7 } else { 0 });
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
}
