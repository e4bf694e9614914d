//! The revocation of all certificates with a name.

use certus_pki::{CertId, Lifetime, Reason, SpiffeId};
use certus_subjects::apps::{ServiceCert, open_service_account, service_cert};
use certus_subjects::audit::{self, Event};
use certus_subjects::cluster;
use certus_subjects::decision::{Refusal, ServiceReply};

use super::{Services, request};
use crate::command::service::ServiceCommand;
use crate::tests::{key, operator, worker};

const NAME: &str = "web.apps.internal";

/// Returns three certificates with the name, the newest first, and one of the same account with another name.
fn issued(services: &mut Services) -> (Vec<CertId>, ServiceCert) {
    let account = services.account(true);
    let mut issue = |order, name| {
        services.world.wait(Lifetime::from_secs(1));
        services.issue(&request(account, order, name, &key())).unwrap().1
    };
    let mut certs = Vec::from_iter((1..=3).map(|order| issue(order, NAME).cert));
    certs.reverse();
    (certs, issue(4, "db.apps.internal"))
}

fn revoke(
    services: &mut Services,
    newest: CertId,
    reason: Reason,
    by: SpiffeId,
) -> Result<ServiceReply, Refusal> {
    services.apply(ServiceCommand::RevokeNamed { name: NAME.to_owned(), newest, reason, by })
}

#[test]
fn all_certificates_with_a_name_are_revoked_in_one_revision() {
    for (reason, ends_account) in [(Reason::Superseded, false), (Reason::KeyCompromise, true)] {
        let mut services = Services::new();
        let (certs, other) = issued(&mut services);
        let revision = cluster::revision(&services.world.store).unwrap() + 1;
        assert!(revoke(&mut services, certs[0], reason, worker("unknown")).is_err());
        let reply = revoke(&mut services, certs[0], reason, operator()).unwrap();
        assert_eq!(reply, ServiceReply::NameRevoked { certs: certs.clone(), revision });
        let (store, now) = (&services.world.store, services.world.now);
        let is_revoked =
            |cert: &CertId| service_cert(store, cert).unwrap().unwrap().revoked == Some((now, reason));
        assert!(certs.iter().all(is_revoked));
        assert_eq!(is_revoked(&other.cert), ends_account);
        let account = other.holder.account().unwrap();
        assert_eq!(open_service_account(store, &account).unwrap().is_err(), ends_account);
        let mut audited = Vec::new();
        audit::each_change(store, |record| {
            if let Event::CertRevoked { cert, .. }
            | Event::LifeCycle(crate::LifeCycleEvent::CertRevoked { cert, .. }) = record.event
            {
                audited.push(cert);
            }
        })
        .unwrap();
        assert_eq!(audited, certs);
        let again = revoke(&mut services, certs[0], reason, operator()).unwrap();
        assert_eq!(again, ServiceReply::NameRevoked { certs: Vec::new(), revision });
    }
}
