//! Golden bytes of the values of the feature `journal`.

use certus_pki::{CertId, Epoch, Grant, IssuerRef, Lifetime, Reason, Revocation, Serial, Sha256, TokenId};
use certus_subjects::apps::AccountId;
use certus_subjects::audit::{Event, LifeCycleEvent};
use certus_subjects::blocks::BlockTarget;
use certus_subjects::decision::{Refusal, RuleRefusal};
use certus_subjects::issuers::IssuerCert;
use certus_subjects::journal::{
    Allowance, CertOrigin, Hold, JournalEntry, JournalHead, JournalRow, LastCommitted, Receipt, Remainder,
    Report, Restore, RevokedHolders, Withdrawal, Witness,
};
use certus_subjects::rules::{Admission, TokenSubject};
use certus_subjects::tokens::Terms;

use super::examples::token_record;
use super::rotation::{self, checked};
use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;
use crate::tests::{START, id, manager, operator, worker};

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/journal.hex");

#[test]
fn the_encodings_have_not_changed() {
    let command = |name, command| checked(name, &Command::LifeCycle(command));
    let event = |name, event| checked(name, &rotation::audit(Event::LifeCycle(event)));
    let (epoch, hash, token) =
        (Epoch { generation: 1, revision: 2 }, Sha256::of(b"a"), TokenId::from_bytes([3; 6]));
    let entry = |withdrawal| JournalEntry { epoch, at: START, withdrawal };
    // The subject is a part of the row's key.
    let withdrawal =
        |name, one: Withdrawal| format!("{name}-subject {}\n{}", one.subject(), checked(name, &entry(one)));
    let (node, hour) = (|| worker("db-1"), Lifetime::from_hours(1));
    let left = || Some(Remainder { content: Some(hash), incidents: vec![("client/ann".into(), START)] });
    let names = || vec!["db.internal".parse().unwrap()];
    let gives =
        Allowance { terms: Terms::default(), names: names(), ranges: vec!["10.0.0.0/8".parse().unwrap()] };
    let cert = CertId { issuer: hash, serial: Serial::from_random([4; 16]) };
    let receipt = |origin| Receipt {
        node: node(),
        cert,
        issued_at: START,
        not_after: START.plus(hour),
        origin,
        generation: 3,
    };
    let subject = TokenSubject { issuer: "https://login.example.org".into(), sub: "ann".into() };
    let witness = Witness { node: node(), heard_at: START, is_complete: true };
    let restore = Restore {
        from: epoch,
        generation: 3,
        at: START.plus(hour),
        data_at: START,
        is_pending: true,
        approved_revision: 4,
        is_drill: false,
        salted: Some((START, 1)),
        hold: Some(Hold {
            since: START,
            restored_by: Some(operator()),
            earlier_gap: Some(START),
            confirmed: vec![operator()],
            confirmed_rules: vec![(id("staff"), START)],
        }),
        misused_by: vec![operator()],
        former: vec![(manager("m2"), "m2:7443".into())],
        witnesses: vec![witness.clone()],
    };
    let (keys, by) = (|| Box::new(entry(Withdrawal::Keys { node: node() })), || manager("m1"));
    let (recover_within, operator_lifetime) = (Lifetime::from_days(1), Lifetime::from_days(2));
    let revocation =
        Revocation { cert, at: START, reason: Reason::KeyCompromise, not_after: START.plus(hour) };
    let distrusted = vec![IssuerRef { key_hash: hash, not_after: START }];
    let report = Report {
        node: node(),
        revocations: vec![revocation],
        distrusted: distrusted.clone(),
        is_listed: true,
    };
    let today = [
        withdrawal("id", Withdrawal::Block { target: BlockTarget::Id(node()), block: None }),
        withdrawal(
            "subject",
            Withdrawal::Block { target: BlockTarget::Subject(subject.clone()), block: None },
        ),
        withdrawal(
            "address",
            Withdrawal::Block { target: BlockTarget::address("ann@example.org"), block: None },
        ),
        withdrawal("keys", keys().withdrawal),
        withdrawal("grant", Withdrawal::Grant { node: operator(), grant: Grant::Read }),
        withdrawal("admission", Withdrawal::AdmissionRule { name: id("ci"), left: left() }),
        withdrawal(
            "workload",
            Withdrawal::WorkloadRule { workload: id("db"), nodes: "db-*".into(), left: None },
        ),
        withdrawal("account", Withdrawal::Account { account: AccountId { token, number: 1 }, left: left() }),
        withdrawal("token", Withdrawal::Token { token, is_revoked: true, gives }),
        withdrawal(
            "settings",
            Withdrawal::Settings { leaf_lifetime: hour, operator_lifetime, recover_within, has_role: true },
        ),
        withdrawal("adopted", Withdrawal::AdoptedCa { root: None }),
        withdrawal("root", Withdrawal::Root { signing: hash }),
        withdrawal("root-ended", Withdrawal::RootEnded { root: hash, is_stolen: true }),
        withdrawal(
            "issuer",
            Withdrawal::Issuer { issuer: IssuerRef { key_hash: hash, not_after: START }, had_root_key: true },
        ),
        withdrawal(
            "signed",
            Withdrawal::Signed {
                issuer: hash,
                owner: hash,
                certs: vec![IssuerCert {
                    root_id: vec![1, 2],
                    serial: Serial::from_random([7; 16]),
                    not_after: START,
                }],
            },
        ),
        withdrawal("revocations", Withdrawal::Revocations { slot: 1, revocations: vec![revocation] }),
        withdrawal("report", Withdrawal::Report { slot: 1, report }),
        command(
            "record-report",
            LifeCycleCommand::RecordReport {
                node: node(),
                revocations: vec![revocation],
                distrusted: distrusted.clone(),
                by: by(),
            },
        ),
        command(
            "confirm-with-salt",
            LifeCycleCommand::ConfirmKeptWithSalt {
                revocations: vec![revocation],
                distrusted,
                salt: hash,
                by: operator(),
            },
        ),
        event("reported", LifeCycleEvent::ReportRecorded { node: node(), withdrawals: 2 }),
        checked("row", &JournalRow { entry: *keys(), position: 5, returned_by: Some(node()) }),
        checked("head", &JournalHead { bytes: 6, complete_from: epoch, revocations: 7 }),
        checked("restore", &restore),
        checked("by-token", &receipt(CertOrigin::Token { admitted_at: START, token: None })),
        checked(
            "by-rule",
            &receipt(CertOrigin::Rule(Admission { rule: Some(id("ci")), subject, is_released: false })),
        ),
        checked("program", &receipt(CertOrigin::Program(names()))),
        command(
            "recover",
            LifeCycleCommand::RecoverWithdrawal { entry: keys(), reporter: node(), salt: hash, by: by() },
        ),
        command(
            "witness",
            LifeCycleCommand::RecordWitness {
                witness: Some(witness),
                receipts: vec![receipt(CertOrigin::Workload(id("db")))],
                by: by(),
            },
        ),
        command("approve", LifeCycleCommand::ApproveRestore { by: operator() }),
        command("drill", LifeCycleCommand::BeginDrill { by: by() }),
        command("hold", LifeCycleCommand::HoldOperators { except: Some(operator()), by: by() }),
        event("held", LifeCycleEvent::OperatorsHeld { except: Some(operator()) }),
        event("confirmed", LifeCycleEvent::AdminConfirmed { node: operator() }),
        event("recovered", LifeCycleEvent::WithdrawalRecovered { entry: keys(), reporter: node() }),
        event("witnessed", LifeCycleEvent::WitnessRecorded { node: Some(node()), receipts: 1 }),
        event("approved", LifeCycleEvent::RestoreApproved),
        event("drilled", LifeCycleEvent::DrillBegun),
        checked("awaits", &Refusal::Rule(RuleRefusal::AwaitsApproval { since: START })),
        checked("unconfirmed", &Refusal::Rule(RuleRefusal::Unconfirmed { admin: operator() })),
        checked("origin", &Refusal::Rule(RuleRefusal::OriginUnknown { node: node() })),
        command("mark", LifeCycleCommand::MarkUnconfirmed { after: 7, since: START, by: by() }),
        event("marked", LifeCycleEvent::DataUnconfirmed { after: 7, since: START }),
        checked("committed", &LastCommitted { epoch: keys().epoch }),
        withdrawal(
            "holders",
            Withdrawal::Holders {
                token: Box::new(token_record()),
                reason: Reason::KeyCompromise,
                by: operator(),
            },
        ),
        checked(
            "revoked-holders",
            &RevokedHolders { reason: Reason::KeyCompromise, by: operator(), at: START },
        ),
        checked("holders-revoked", &Refusal::Rule(RuleRefusal::HoldersRevoked { node: node(), token })),
    ]
    .concat();
    assert!(today == std::fs::read_to_string(GOLDEN).unwrap(), "journal.hex would now be:\n{today}");
}
