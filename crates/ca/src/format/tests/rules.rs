//! Golden bytes of the values of admission rules.

use certus_pki::{Grant, Lifetime, Role};
use certus_subjects::audit::{Event, LifeCycleEvent};
use certus_subjects::blocks::LostId;
use certus_subjects::decision::{Refusal, RuleRefusal};
use certus_subjects::journal::{JournalEntry, Withdrawal};
use certus_subjects::rules::{
    Admission, AdmissionRule, Condition, Login, RuleRecord, RuleRequest, TokenSubject, UsedToken,
};
use certus_subjects::tokens::CreateToken;

use super::examples::{AT, cert, digest, public_key, sans};
use super::rotation::{self, checked};
use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;
use crate::tests::{id, manager, operator, worker};

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/rules.hex");

pub(super) fn rule() -> AdmissionRule {
    AdmissionRule {
        name: id("ci"),
        issuer: "issuer".into(),
        roots: Some("roots".into()),
        keys: Some("keys".into()),
        audience: "audience".into(),
        login: Some(Login {
            client_secret: "secret".into(),
            scopes: vec!["email".into()],
            redirects: Vec::new(),
            address_claims: None,
            has_all_user_names: false,
        }),
        claims: vec![Condition::new("groups", "ops")],
        token_lifetime_max: Lifetime::from_hours(25),
        role: Role::Client,
        grant: Grant::Operate,
        id: Some("{email}".into()),
        names: vec!["{host}.internal".into()],
        groups: Vec::new(),
        lifetime: Some(Lifetime::from_hours(1)),
    }
}

#[test]
fn the_encodings_have_not_changed() {
    let command = |name, command: LifeCycleCommand| checked(name, &Command::from(command));
    let event = |name, event| checked(name, &rotation::audit(Event::LifeCycle(event)));
    let refusal = |name, refusal: RuleRefusal| checked(name, &Refusal::from(refusal));
    let subject = || TokenSubject { issuer: "issuer".into(), sub: "sub".into() };
    let node = || worker("web-1");
    let request = RuleRequest {
        rule: Some((id("ci"), 7)),
        subject: subject(),
        token: digest(4),
        token_expires_at: AT,
        node: node(),
        names: sans(),
        public_key: public_key(),
        from: Some(cert()),
    };
    let admit =
        LifeCycleCommand::AdmitByRule { request, planned_at: AT, der: b"leaf".to_vec(), by: manager("m1") };
    let admitted = LifeCycleEvent::AdmittedByRule {
        node: node(),
        rule: Some(id("ci")),
        subject: subject(),
        serial: Some(cert().serial),
        is_renewal: true,
    };
    let record = RuleRecord { rule: rule(), version: 7, by: operator(), set_at: AT, suspended_at: Some(AT) };
    let mut with_options = record.clone();
    with_options.rule.claims[0].values.push("sre".into());
    with_options.rule.login.as_mut().unwrap().redirects.push("http://localhost".into());
    let mut with_user_names = record.clone();
    with_user_names.rule.login.as_mut().unwrap().has_all_user_names = true;
    let create = CreateToken {
        secret_hash: digest(1),
        root: digest(2),
        role: Role::Worker,
        id: Some(id("web-1")),
        sans: Vec::new(),
        ttl: Lifetime::from_hours(1),
        uses: 1,
        replace: true,
        grant: Grant::None,
        by: operator(),
    };
    let today = [
        command("set", LifeCycleCommand::SetRule { rule: rule(), replace: true, by: operator() }),
        command("remove", LifeCycleCommand::RemoveRule { name: id("ci"), revoke: true, by: operator() }),
        command("confirm", LifeCycleCommand::ConfirmRules { unchanged_since: AT, by: operator() }),
        command("admit", admit),
        event("audit-set", LifeCycleEvent::RuleSet { rule: rule() }),
        event("audit-removed", LifeCycleEvent::RuleRemoved { name: id("ci"), revoke: true }),
        event("audit-confirmed", LifeCycleEvent::RulesConfirmed { unchanged_since: AT }),
        event("audit-admitted", admitted),
        refusal("unknown", RuleRefusal::Unknown { name: id("ci") }),
        refusal("exists", RuleRefusal::Exists { name: id("ci") }),
        refusal("outdated", RuleRefusal::Outdated),
        refusal("suspended", RuleRefusal::Suspended { since: AT }),
        refusal("token-used", RuleRefusal::TokenUsed),
        refusal("needs-token", RuleRefusal::NeedsToken { node: node() }),
        refusal("blocked", RuleRefusal::Blocked { node: node(), since: AT }),
        refusal("of-another", RuleRefusal::OfAnother { node: node() }),
        checked("rule", &record),
        checked("admission", &Admission { rule: Some(id("ci")), subject: subject(), is_released: true }),
        checked("used-token", &UsedToken { cert: cert() }),
        checked("rule-options", &with_options),
        command("hand-over", LifeCycleCommand::HandOver { create, subject: subject() }),
        event(
            "audit-hand-over",
            LifeCycleEvent::HandOverAllowed { token: digest(1).into(), subject: subject() },
        ),
        checked("handed-over-to", &subject()),
        event("audit-handed-over", LifeCycleEvent::HandedOver { node: node(), subject: subject() }),
        checked("lost-id", &LostId { node: node(), subject: subject() }),
        checked(
            "lost-id-entry",
            &JournalEntry {
                epoch: certus_pki::Epoch { generation: 1, revision: 2 },
                at: AT,
                withdrawal: Withdrawal::Id { node: node(), subject: subject(), is_lost: true },
            },
        ),
        checked("rule-all-user-names", &with_user_names),
    ]
    .concat();
    assert!(today == std::fs::read_to_string(GOLDEN).unwrap(), "rules.hex would now be:\n{today}");
}
