//! Golden bytes of the values of the feature `life-cycle`.

use certus_pki::{Grant, IssuerRef, KeyType, Lifetime, Reason, Revocation, Role};
use certus_subjects::apps::{AccountId, AuthorizationId, AuthorizationOutcome, OrderId, ServiceProfile};
use certus_subjects::audit::{Event, LifeCycleEvent, ServiceEvent};
use certus_subjects::cluster::{LifeCycleState, Since};
use certus_subjects::decision::{Refusal, Reply, ServiceRefusal};
use certus_subjects::issuers::{IssuerCert, IssuerEnd};
use certus_subjects::managers::Compromise;
use certus_subjects::roots::ChainRoot;
use certus_subjects::tokens::{Origin, Selection, Terms};

use super::examples::{AT, cert, commands, digest, sans, token_id};
use super::rotation::{self, checked};
use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;
use crate::command::service::ServiceCommand;
use crate::tests::{self, operator};

const GOLDEN: &str = include_str!("../../../tests/golden/life-cycle.hex");

const DAY: Lifetime = Lifetime::from_days(1);

fn account() -> AccountId {
    AccountId { token: token_id(), number: 2 }
}

fn terms() -> Terms {
    Terms { leaf_lifetime: Some(DAY), forget_after: None, profiles: vec![ServiceProfile::Short] }
}

fn life_cycle_commands() -> Vec<LifeCycleCommand> {
    use LifeCycleCommand::*;
    let (by, node, issuer, reason) = (operator, operator, digest(1), Reason::Superseded);
    let Command::CreateToken(create) = commands().remove(1).1 else { panic!() };
    let revocations = vec![Revocation { cert: cert(), at: AT, reason, not_after: AT }];
    vec![
        BeginGeneration(crate::BeginGeneration { backup_made_at: Some(AT), generation: Some(7), by: by() }),
        RetireIssuer { issuer, by: by() },
        DisownIssuer { issuer, by: by() },
        ReportCompromise { node: node(), salt: digest(2), cert: cert(), by: by() },
        ReportOperator { node: node(), by: by() },
        Confirm { account: Some(account()), unchanged_since: Some(AT), by: by() },
        Forget { node: node(), by: by() },
        Readmit(create),
        SetTerms { token: token_id(), terms: terms(), names: sans(), by: by() },
        SetSettings {
            settings: tests::settings(),
            operator_lifetime: Some(DAY),
            key_type: Some(KeyType::Rsa(3072)),
            by: by(),
        },
        RevokeAll { selection: Selection::Token(token_id()), reason, by: by() },
        RenewAll { selection: Selection::Services, by: by() },
        FinishSoon { signing: issuer, by: by() },
        RecordRefusal { call: "call".into(), why: "why".into(), by: by() },
        RefuseApproval { node: node(), key: issuer, by: by() },
        RecordChain { chain: vec![b"leaf".to_vec()], grant: Grant::Read, by: by() },
        RevokeChain { chain: vec![b"leaf".to_vec()], reason, by: by() },
        ConfirmKept {
            revocations,
            distrusted: vec![IssuerRef { key_hash: issuer, not_after: AT }],
            by: by(),
        },
        RecordBackup { by: by() },
    ]
}

fn events() -> Vec<LifeCycleEvent> {
    use LifeCycleEvent::*;
    let (node, key, reason, serial) = (operator, digest(1), Reason::Superseded, cert().serial);
    let (token, role, grant) = (token_id(), Role::Client, Grant::Read);
    vec![
        IssuerEnded { issuer: key, distrusted: true },
        CompromiseReported { node: node() },
        AccountsConfirmed { account: None, unchanged_since: Some(AT) },
        Forgotten { node: node() },
        TermsChanged { token, terms: terms(), names: sans() },
        SettingsChanged {
            leaf_lifetime: DAY,
            issuer_lifetime: Lifetime::from_days(9),
            operator_lifetime: None,
            key_type: Some(KeyType::P384),
        },
        AllRevoked { selection: Selection::Account(account()), reason, certs: 3 },
        AllAskedToRenew { selection: Selection::Services },
        FinishRequested { root: key },
        CallRefused { call: "call".into(), why: "why".into() },
        ApprovalRefused { node: node(), key },
        TokenCreated { token, role, id: None, grant, uses: 1, replace: true, names: sans() },
        ChainRecorded { subject: "web-1".into(), serial: Some(serial), grant },
        ChainRevoked { subject: "web-1".into(), serial: None, reason },
        KeptConfirmed { revocations: vec![serial], issuers: vec![key] },
        BackupMade,
    ]
}

fn authorizations() -> Vec<String> {
    let (name, challenge) = (sans().remove(0), || "dns-01".to_owned());
    let id =
        AuthorizationId { account: account(), order: OrderId([7; 16]), expires_at: AT, name: name.clone() };
    let failed =
        AuthorizationOutcome::Failed { challenge: challenge(), problem: "dns".into(), why: "why".into() };
    let command = ServiceCommand::RecordAuthorization { id: id.clone(), outcome: failed, by: operator() };
    let event = ServiceEvent::AuthorizationDecided {
        account: account(),
        name,
        outcome: AuthorizationOutcome::Deactivated,
    };
    vec![
        checked("command", &Command::Service(command)),
        checked("audit", &rotation::audit(Event::Service(event))),
        checked("authorization", &id),
        checked("outcome", &AuthorizationOutcome::Proven { challenge: challenge(), until: AT }),
    ]
}

#[test]
fn the_encodings_have_not_changed() {
    let commands =
        life_cycle_commands().into_iter().map(|command| checked("command", &Command::from(command)));
    let events =
        events().into_iter().map(|event| checked("audit", &rotation::audit(Event::LifeCycle(event))));
    let (key_type, salts) = (Some(KeyType::Ed25519), vec![digest(3)]);
    let profiles =
        ServiceRefusal::ProfileNotPermitted { profile: ServiceProfile::Mutual, permitted: terms().profiles };
    let rows = [
        checked("done", &Reply::Done { revision: 4 }),
        checked(
            "suspended",
            &Refusal::from(ServiceRefusal::AccountSuspended { account: account(), since: AT }),
        ),
        checked("profile", &Refusal::from(profiles)),
        checked("state", &LifeCycleState { operator_lifetime: None, key_type, longest_lifetime: DAY, salts }),
        checked("terms", &terms()),
        checked("issuer-end", &IssuerEnd { at: AT, distrusted: false }),
        checked("issuer-cert", &IssuerCert { root_id: vec![1, 2], serial: cert().serial, not_after: AT }),
        checked(
            "compromise",
            &Compromise { at: AT, is_complete: true, tokens: 2, operators: vec![operator()] },
        ),
        checked("since", &Since { at: AT }),
        checked("origin", &Origin { token: token_id(), replaces: cert() }),
        checked("chain-root", &ChainRoot { root_id: vec![1, 2] }),
    ];
    let today: String = commands.chain(events).chain(rows).chain(authorizations()).collect();
    assert!(today == GOLDEN, "life-cycle.hex would now be:\n{today}");
}
