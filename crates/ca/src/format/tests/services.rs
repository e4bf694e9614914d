//! Golden bytes of the values about services.

use certus_pki::{Lifetime, Reason, San};
use certus_subjects::apps::{
    AccountChange, AccountId, FailedProof, NameProof, OrderId, ProofOutcome, ServiceAccount, ServiceCert,
    ServiceHolder, ServiceProfile, ServiceRequest,
};
use certus_subjects::audit::{Event, ServiceEvent};
use certus_subjects::decision::{Refusal, Reply, ServiceRefusal, ServiceReply};
use certus_subjects::issuers::ServiceIssuer;
use certus_subjects::tokens::{CreateServiceToken, ServiceToken};

use super::examples::{AT, cert, digest, public_key, token_id};
use super::rotation::{self, checked};
use crate::command::Command;
use crate::command::service::ServiceCommand;
use crate::tests::{manager, operator};

const GOLDEN: &str = include_str!("../../../tests/golden/services.hex");

const ORDER: OrderId = OrderId([7; 16]);

fn account() -> AccountId {
    AccountId { token: token_id(), number: 1 }
}

fn name() -> San {
    "web.apps.internal".parse().unwrap()
}

fn holder() -> ServiceHolder {
    ServiceHolder::Account { account: account(), order: ORDER }
}

fn commands() -> Vec<(&'static str, ServiceCommand)> {
    let (account, by, token) = (account(), manager("m1"), token_id());
    let create = CreateServiceToken {
        token,
        names: vec!["*.apps.internal".parse().unwrap()],
        proven: true,
        ttl: Lifetime::from_hours(24),
        uses: 3,
        by: operator(),
    };
    let request = |holder, profile| ServiceRequest {
        holder,
        names: vec![name(), "10.0.0.7".parse().unwrap()],
        profile,
        public_key: public_key(),
        not_after: Some(AT),
        replaces: Some(cert()),
    };
    let issue =
        |request| ServiceCommand::Issue { request, planned_at: AT, der: b"leaf".to_vec(), by: by.clone() };
    let pod = ServiceHolder::Pod { pod: "shop/web-0".to_owned(), service_account: "shop/web".to_owned() };
    let change = |change| ServiceCommand::ChangeAccount { account, change, by: by.clone() };
    let prove = |outcome| {
        let (name, by) = (name(), by.clone());
        ServiceCommand::RecordProof { account, order: ORDER, name, outcome, by }
    };
    let contacts = vec!["mailto:ops@example.com".to_owned()];
    let (public_key, reason) = (public_key(), Reason::KeyCompromise);
    vec![
        ("create-token", ServiceCommand::CreateToken(create)),
        ("add-issuer", ServiceCommand::AddIssuer { der: b"issuer".to_vec(), by: by.clone() }),
        (
            "create-account",
            ServiceCommand::CreateAccount {
                token,
                public_key: public_key.clone(),
                contacts: contacts.clone(),
                by: by.clone(),
            },
        ),
        ("change-key", change(AccountChange::Key(public_key))),
        ("change-contacts", change(AccountChange::Contacts(contacts))),
        ("deactivate", change(AccountChange::Deactivate)),
        ("proven", prove(ProofOutcome::Proven { until: AT })),
        ("not-proven", prove(ProofOutcome::Failed { why: "404".to_owned() })),
        ("issue-server", issue(request(holder(), ServiceProfile::Server))),
        ("issue-mutual", issue(request(holder(), ServiceProfile::Mutual))),
        ("issue-short", issue(request(ServiceHolder::Manager(by.clone()), ServiceProfile::Short))),
        ("issue-pod", issue(request(pod, ServiceProfile::Mutual))),
        ("request-renewal", ServiceCommand::RequestRenewal { cert: cert(), by: operator() }),
        ("revoke", ServiceCommand::Revoke { cert: cert(), reason, account: Some(account), by: by.clone() }),
    ]
}

fn replies() -> Vec<ServiceReply> {
    vec![
        ServiceReply::TokenCreated { token: token_id(), expires_at: AT },
        ServiceReply::IssuerAdded { key_hash: digest(3) },
        ServiceReply::Account { account: account(), created: true },
        ServiceReply::ProofRecorded,
        ServiceReply::Issued { cert: cert(), der: b"leaf".to_vec(), existing: false },
        ServiceReply::RenewalRequested { cert: cert() },
        ServiceReply::Revoked { cert: cert(), revision: 118 },
    ]
}

fn refusals() -> Vec<ServiceRefusal> {
    let account = account();
    vec![
        ServiceRefusal::UnknownAccount { account },
        ServiceRefusal::AccountEnded { account, at: AT },
        ServiceRefusal::KeyInUse { account },
        ServiceRefusal::TokenClosed { token: token_id(), why: "it has expired".to_owned() },
        ServiceRefusal::NameNotPermitted { name: name(), permitted: vec![name()] },
        ServiceRefusal::NotProven { name: name() },
        ServiceRefusal::KeyRevoked,
        ServiceRefusal::OrderClosed,
        ServiceRefusal::TooManyRecords { account, again_at: AT },
    ]
}

fn events() -> Vec<ServiceEvent> {
    let (account, token, cert, name) = (account(), token_id(), cert(), name());
    vec![
        ServiceEvent::TokenCreated { token, names: vec![name.clone()], proven: false },
        ServiceEvent::IssuerAdded { fingerprint: digest(3) },
        ServiceEvent::AccountCreated { token, account: Some(account) },
        ServiceEvent::AccountChanged { account },
        ServiceEvent::AccountDeactivated { account },
        ServiceEvent::NameChecked { account, name: name.clone(), proven: true },
        ServiceEvent::CertIssued { holder: holder(), name: Some(name), cert: Some(cert) },
        ServiceEvent::RenewalRequested { cert },
        ServiceEvent::CertRevoked { cert, account: None, reason: Reason::Superseded },
    ]
}

fn records() -> String {
    let (id, names, not_after) = (account(), vec![name()], AT);
    let token = ServiceToken {
        token: token_id(),
        names: names.clone(),
        proven: false,
        created_at: AT,
        expires_at: AT,
        uses: 3,
        used: 1,
        revoked_at: Some(AT),
        by: operator(),
    };
    let account = ServiceAccount {
        id,
        public_key: public_key(),
        contacts: vec!["mailto:ops@example.com".to_owned()],
        created_at: AT,
        deactivated_at: None,
        day_from: AT,
        day_count: 5,
    };
    let failures = vec![FailedProof { order: ORDER, at: AT, why: "404".to_owned() }];
    let proof = NameProof { account: id, name: name(), valid_until: Some(AT), failures };
    let issuer = ServiceIssuer {
        manager: manager("m1"),
        key_hash: digest(3),
        der: b"issuer".to_vec(),
        not_after,
        active: true,
        added_at: AT,
    };
    let certificate = ServiceCert {
        cert: cert(),
        holder: holder(),
        names,
        der: b"leaf".to_vec(),
        issued_at: AT,
        not_after,
        key_hash: digest(4),
        renew_by: AT,
        renewal_requested_at: Some(AT),
        replaced_by: None,
        revoked: Some((AT, Reason::Superseded)),
    };
    [
        checked("account-id", &id),
        checked("token", &token),
        checked("account", &account),
        checked("proof", &proof),
        checked("issuer", &issuer),
        checked("certificate", &certificate),
    ]
    .concat()
}

#[test]
fn the_encodings_have_not_changed() {
    let mut today: String =
        commands().into_iter().map(|(name, command)| checked(name, &Command::Service(command))).collect();
    today.extend(replies().into_iter().map(|reply| checked("reply", &Reply::Service(reply))));
    today.extend(refusals().into_iter().map(|refusal| checked("refusal", &Refusal::Service(refusal))));
    today.extend(events().into_iter().map(|event| checked("audit", &rotation::audit(Event::Service(event)))));
    today += &records();
    assert!(today == GOLDEN, "services.hex would now be:\n{today}");
}
