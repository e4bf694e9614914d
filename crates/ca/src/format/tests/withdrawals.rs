//! Golden bytes of the values of the feature `withdrawals`.

use certus_pki::Reason;
use certus_pki::{AccessRule, Allow};
use certus_subjects::access::{Applied, ServiceAccess};
use certus_subjects::audit::{Event, LifeCycleEvent};
use certus_subjects::blocks::{Absence, Absences, AddressClaims, Addresses, Block, BlockTarget, NameSource};
use certus_subjects::decision::{Refusal, RuleRefusal};
use certus_subjects::issuers::SharedKey;
use certus_subjects::journal::{JournalEntry, Withdrawal};
use certus_subjects::rules::{LoginClient, TokenSubject};
use certus_subjects::suspensions::{Incident, Suspendable, Suspension};

use super::examples::cert_record;
use super::rotation::{self, checked};
use crate::command::Command;
use crate::command::file_step::FileStep;
use crate::command::life_cycle::LifeCycleCommand;
use crate::tests::{START, operator, worker};

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/withdrawals.hex");

#[test]
fn the_encodings_have_not_changed() {
    let at = certus_pki::UnixTime::from_secs(1_800_000_000);
    let [api, other] =
        ["service:api", "uri:spiffe://prod/worker/*"].map(|text| text.parse::<Allow>().unwrap());
    let nested = Allow::All(vec![other, Allow::Not(Box::new(Allow::Any(vec![api.clone()])))]);
    let access = certus_pki::AccessChange {
        to: "db".parse().unwrap(),
        removed: vec![AccessRule { from: api, until: None }],
        added: vec![AccessRule { from: nested, until: Some(at) }],
    };
    let epoch = certus_pki::Epoch { generation: 1, revision: 2 };
    let command = |name, command| checked(name, &Command::LifeCycle(command));
    let event = |name, event| checked(name, &rotation::audit(Event::LifeCycle(event)));
    let refusal = |name, refusal| checked(name, &Refusal::Rule(refusal));
    let subject = || TokenSubject { issuer: "https://login.example.org".into(), sub: "ann".into() };
    let (id, address) = (|| BlockTarget::Id(worker("db-1")), || BlockTarget::address("ann@example.org"));
    let (reason, message, texts) = (Reason::KeyCompromise, || "stolen".to_owned(), || vec!["a".to_owned()]);
    let block = Block {
        target: id(),
        by: operator(),
        at: START,
        reason,
        message: message(),
        subjects: vec![subject()],
        is_person: true,
        required: AddressClaims::NONE,
    };
    let of_address = |required| Block { target: address(), required, ..block.clone() };
    let incident = Incident { number: 1, name: "client/ann".into(), at: START, audit: 7 };
    let confirm = |kind| LifeCycleCommand::ConfirmIncidents {
        kind,
        incidents: texts(),
        unchanged_since: START,
        by: operator(),
    };
    let client = || LoginClient { issuer: subject().issuer, id: "certus".into(), scopes: texts() };
    let source = || NameSource { client: client(), claims: AddressClaims::UPN, is_presumed: true };
    let absence = || Absence { client: client(), claims: AddressClaims::UPN };
    let withdrawal = Withdrawal::UserNames { source: source() };
    let grant = certus_subjects::access::NewGrant {
        to: "db".parse().unwrap(),
        from: "group:dba".parse().unwrap(),
        lifetime: certus_pki::Lifetime::from_hours(2),
        reason: "INC-4711".to_owned(),
    };
    let mut with_groups = super::rules::rule();
    with_groups.groups.push(crate::GroupMapping {
        name: "dba".parse().unwrap(),
        condition: crate::Condition::new("groups", "db"),
    });
    with_groups.login.as_mut().unwrap().address_claims = Some(AddressClaims::UPN);
    let today = [
        checked("block-row", &block),
        checked("addresses-row", &Addresses { subject: subject(), all: texts() }),
        checked("incident-row", &incident),
        checked("suspension-row", &Suspension { incident: 1, confirmed: Some((START, 9)) }),
        command(
            "block",
            LifeCycleCommand::Block { target: address(), reason, message: message(), by: operator() },
        ),
        command(
            "unblock",
            LifeCycleCommand::Unblock { target: BlockTarget::Subject(subject()), by: operator() },
        ),
        command(
            "addresses",
            LifeCycleCommand::RecordAddresses { subject: subject(), addresses: texts(), by: operator() },
        ),
        command(
            "login",
            LifeCycleCommand::RecordLogin {
                subject: subject(),
                shown: AddressClaims::NONE,
                absence: absence(),
                by_claim: texts(),
                by: operator(),
            },
        ),
        checked("email-row", &AddressClaims::EMAIL),
        checked("both-row", &AddressClaims::ALL),
        checked("user-name-row", &AddressClaims::USER_NAMES),
        checked("preferred-username-row", &AddressClaims::PREFERRED_USERNAME),
        checked("upn-row", &AddressClaims::UPN),
        checked("email-preferred-username-row", &AddressClaims::ALL.without(AddressClaims::UPN)),
        checked("email-upn-row", &AddressClaims::EMAIL.with(AddressClaims::UPN)),
        checked("email-block-row", &of_address(AddressClaims::EMAIL)),
        checked("user-name-block-row", &of_address(AddressClaims::USER_NAMES)),
        checked("both-block-row", &of_address(AddressClaims::ALL)),
        command(
            "block-address",
            LifeCycleCommand::BlockAddress {
                address: "a@b".into(),
                required: AddressClaims::EMAIL,
                reason,
                message: message(),
                by: operator(),
            },
        ),
        command("confirm-accounts", confirm(Suspendable::Accounts)),
        command("confirm-workloads", confirm(Suspendable::WorkloadRules)),
        event("blocked", LifeCycleEvent::Blocked { target: id(), reason, message: message() }),
        event("ended", LifeCycleEvent::BlockEnded { block }),
        event("end-refused", LifeCycleEvent::UnblockRequested { target: id() }),
        event("recorded", LifeCycleEvent::AddressesRecorded { subject: subject(), addresses: texts() }),
        event(
            "confirmed",
            LifeCycleEvent::IncidentsConfirmed {
                kind: Suspendable::AdmissionRules,
                incidents: texts(),
                unchanged_since: START,
            },
        ),
        refusal("subject-blocked", RuleRefusal::SubjectBlocked { target: address(), since: START }),
        refusal("not-blocked", RuleRefusal::NotBlocked { target: id() }),
        refusal("which-incident", RuleRefusal::WhichIncident { open: vec![incident] }),
        checked("name-source-row", &source()),
        checked("absences-row", &Absences { subject: subject(), all: vec![absence()] }),
        checked(
            "name-source-entry",
            &JournalEntry { epoch: certus_pki::Epoch::default(), at: START, withdrawal },
        ),
        command("name-source", LifeCycleCommand::RecordNameSource { source: source(), by: operator() }),
        event("name-source-recorded", LifeCycleEvent::NameSourceRecorded { source: source() }),
        command(
            "confirm-renewal",
            LifeCycleCommand::ConfirmRenewal {
                node: worker("db-1"),
                cert: cert_record().cert,
                by: operator(),
            },
        ),
        command(
            "share-key",
            LifeCycleCommand::ShareIssuerKey {
                issuer: certus_pki::Sha256::of(b"issuer"),
                key_sealed: b"sealed".to_vec(),
                beside: Some(certus_pki::Sha256::of(b"root")),
                by: operator(),
            },
        ),
        command(
            "distrust-issuer",
            LifeCycleCommand::DistrustIssuer { issuer: certus_pki::Sha256::of(b"issuer"), by: operator() },
        ),
        event("key-shared", LifeCycleEvent::IssuerKeyShared { issuer: certus_pki::Sha256::of(b"issuer") }),
        checked("shared-key-row", &SharedKey { sealed: b"sealed".to_vec() }),
        command(
            "confirm-key-deletion",
            LifeCycleCommand::ConfirmKeyDeletion { root: certus_pki::Sha256::of(b"root"), by: operator() },
        ),
        event("nodes-revoked", LifeCycleEvent::NodesRevoked { nodes: vec![worker("db-1")] }),
        event("root-key-deleted", LifeCycleEvent::RootKeyDeleted),
        event(
            "cert-revoked",
            LifeCycleEvent::CertRevoked {
                cert: cert_record().cert,
                reason: certus_pki::Reason::Superseded,
                node: Some(worker("db-1")),
                names: vec!["db.internal".to_owned()],
            },
        ),
        command(
            "apply",
            LifeCycleCommand::Apply {
                base: certus_pki::Sha256::of(b"base"),
                access: Some(vec![access.clone()]),
                steps: vec![
                    FileStep::RemoveRule("deploy".parse().unwrap()),
                    FileStep::AllowWorkload {
                        workload: "db".parse().unwrap(),
                        nodes: vec!["db-*".to_owned()],
                    },
                    FileStep::ForbidWorkload {
                        workload: "db".parse().unwrap(),
                        nodes: vec!["web-1".to_owned()],
                    },
                    FileStep::Settings(vec![crate::Setting::RoleInSubject(true)]),
                ],
                by: operator(),
            },
        ),
        event("access-changed", LifeCycleEvent::AccessChanged(access.clone())),
        event("file-applied", LifeCycleEvent::FileApplied { services: 1 }),
        command("grant-access", LifeCycleCommand::GrantAccess { grant: grant.clone(), by: operator() }),
        command(
            "revoke-access",
            LifeCycleCommand::RevokeAccess { from: grant.from.clone(), to: None, by: operator() },
        ),
        event("access-granted", LifeCycleEvent::AccessGranted(grant.starting(at, &operator()))),
        event(
            "access-revoked",
            LifeCycleEvent::AccessRevoked { to: Some(grant.to.clone()), from: grant.from.clone() },
        ),
        checked(
            "grants-row",
            &certus_subjects::access::ServiceGrants { grants: vec![grant.starting(at, &operator())] },
        ),
        command(
            "rule-with-groups",
            LifeCycleCommand::SetRule { rule: with_groups, replace: false, by: operator() },
        ),
        checked("applied-row", &Applied { epoch, at, by: operator() }),
        checked("access-row", &ServiceAccess { to: access.to, rules: access.added }),
    ]
    .concat();
    assert!(today == std::fs::read_to_string(GOLDEN).unwrap(), "withdrawals.hex would now be:\n{today}");
}
