//! Golden bytes of the values of the feature `other-programs`.

use certus_pki::{Lifetime, NodeId, San};
use certus_subjects::apps::{DayCount, ServiceHolder, ServiceProfile, ServiceRequest, WorkloadRule};
use certus_subjects::audit::{Event, LifeCycleEvent, ServiceEvent};
use certus_subjects::decision::{Refusal, Reply, ServiceRefusal, ServiceReply};
use certus_subjects::tokens::{CreateServiceToken, IpRange, Terms, TokenOptions};

use super::examples::{AT, cert, public_key, token_id};
use super::rotation::{self, checked};
use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;
use crate::command::service::ServiceCommand;
use crate::tests::{id, manager, operator, worker};

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/programs.hex");

fn name() -> San {
    "web.apps.internal".parse().unwrap()
}

fn workload() -> NodeId {
    id("shop")
}

fn nodes() -> Vec<String> {
    vec!["web-*".to_owned()]
}

fn ranges() -> Vec<IpRange> {
    vec!["10.0.0.0/24".parse().unwrap(), "fd00::/64".parse().unwrap()]
}

fn options() -> TokenOptions {
    TokenOptions { ranges: ranges(), has_secret_url: true }
}

fn terms() -> Terms {
    Terms { leaf_lifetime: Some(Lifetime::from_days(7)), ..Terms::default() }
}

fn commands() -> Vec<(&'static str, Command)> {
    let issue = |holder, profile| {
        let request = ServiceRequest {
            holder,
            names: vec![name()],
            profile,
            public_key: public_key(),
            not_after: Some(AT),
            replaces: Some(cert()),
        };
        Command::Service(ServiceCommand::Issue {
            request,
            planned_at: AT,
            der: b"leaf".to_vec(),
            by: manager("m1"),
        })
    };
    let program = ServiceHolder::Program { node: worker("web-1"), entry: "/etc/nginx/tls".to_owned() };
    let of_workload = ServiceHolder::Workload { node: worker("web-1"), workload: workload() };
    let manual =
        ServiceHolder::Manual { operator: operator(), subject: b"subject".to_vec(), emails: Vec::new() };
    let allow = ServiceCommand::AllowWorkload { workload: workload(), nodes: nodes(), by: operator() };
    let forbid = ServiceCommand::ForbidWorkload { workload: workload(), nodes: nodes(), by: operator() };
    let create = CreateServiceToken {
        token: token_id(),
        names: vec![name()],
        proven: false,
        ttl: Lifetime::from_hours(24),
        uses: 3,
        by: operator(),
    };
    let create = ServiceCommand::CreateTokenWith { create, options: options(), until_revoked: false };
    let set = LifeCycleCommand::SetTermsAndRanges {
        token: token_id(),
        terms: terms(),
        names: vec![name()],
        ranges: ranges(),
        by: operator(),
    };
    vec![
        ("issue-program", issue(program, ServiceProfile::Server)),
        ("issue-workload", issue(of_workload, ServiceProfile::Mutual)),
        ("issue-manual", issue(manual, ServiceProfile::Client)),
        ("allow-workload", Command::Service(allow)),
        ("forbid-workload", Command::Service(forbid)),
        ("create-token-with", Command::Service(create)),
        ("set-terms-and-ranges", set.into()),
        (
            "confirm-rules",
            Command::Service(ServiceCommand::ConfirmRules { unchanged_since: AT, by: operator() }),
        ),
    ]
}

fn refusals() -> Vec<ServiceRefusal> {
    vec![
        ServiceRefusal::NameNotOwn {
            name: name(),
            node: id("web-1"),
            own: vec!["10.0.0.7".parse().unwrap()],
        },
        ServiceRefusal::WorkloadNotAllowed { workload: workload(), node: id("web-1"), is_suspended: true },
        ServiceRefusal::TooManyDependents { node: id("web-1"), again_at: AT },
        ServiceRefusal::UnknownRule { workload: workload(), known: nodes() },
        ServiceRefusal::NameNeedsAdmin { name: "CN=postgres".to_owned() },
    ]
}

fn events() -> Vec<Event> {
    let token = token_id();
    vec![
        Event::Service(ServiceEvent::WorkloadAllowed { workload: workload(), nodes: nodes() }),
        Event::Service(ServiceEvent::WorkloadForbidden { workload: workload(), nodes: nodes() }),
        Event::Service(ServiceEvent::TokenCreatedWith {
            token,
            names: vec![name()],
            proven: true,
            options: options(),
            until_revoked: false,
        }),
        Event::LifeCycle(LifeCycleEvent::TermsAndRangesChanged {
            token,
            terms: terms(),
            names: vec![name()],
            ranges: ranges(),
        }),
        Event::Service(ServiceEvent::RulesConfirmed { unchanged_since: AT }),
    ]
}

#[test]
fn the_encodings_have_not_changed() {
    let rule = WorkloadRule {
        workload: workload(),
        nodes: "web-*".to_owned(),
        by: operator(),
        allowed_at: AT,
        suspended_at: Some(AT),
    };
    let mut today: String = commands().into_iter().map(|(name, command)| checked(name, &command)).collect();
    today += &checked("reply", &Reply::Service(ServiceReply::RulesChanged { revision: 118 }));
    today.extend(refusals().into_iter().map(|refusal| checked("refusal", &Refusal::Service(refusal))));
    today.extend(events().into_iter().map(|event| checked("audit", &rotation::audit(event))));
    today += &checked("workload-rule", &rule);
    today += &checked("day-count", &DayCount { from: AT, count: 5 });
    today += &checked("token-options", &options());
    assert!(today == std::fs::read_to_string(GOLDEN).unwrap(), "programs.hex would now be:\n{today}");
}
