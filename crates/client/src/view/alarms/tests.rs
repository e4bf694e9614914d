//! Tables of statuses, and the alarms that follow from each.

use std::collections::BTreeSet;

use super::*;
use crate::view::judgement::{NodeState, State};

const NOW: i64 = 1_000_000;

fn name(id: &str) -> String {
    format!("spiffe://prod/worker/{id}")
}

fn why(code: u32) -> Option<v1::Explanation> {
    Some(v1::Explanation { code, message: "because".into(), ..Default::default() })
}

fn well() -> v1::ClusterStatus {
    v1::ClusterStatus { cluster: "prod".into(), now: NOW, ..Default::default() }
}

fn route(caller: &str, code: u32, ago: i64) -> v1::ClusterStatus {
    let last_failure = Some(v1::Failure { why: why(code), last_at: NOW - ago, ..Default::default() });
    let end = v1::FlowEnd {
        failing: true,
        last_failure,
        failure_by: name("db-1"),
        failure_with: name("web-7"),
        ..Default::default()
    };
    let flow =
        v1::Flow { caller: caller.into(), server: name("db-*"), by_server: Some(end), ..Default::default() };
    v1::ClusterStatus {
        failing_routes: Some(v1::FlowList { flows: vec![flow], ..Default::default() }),
        ..well()
    }
}

/// Returns a status in which `a` and `b` are due by hand, and `c` by ACME.
fn due(expired: &str) -> v1::ClusterStatus {
    let certs = |names: &str| {
        let cert = |name: char| v1::ServiceCert {
            own_name: name.into(),
            not_after: NOW - i64::from(expired.contains(name)),
            ..Default::default()
        };
        Vec::from_iter(names.chars().map(cert))
    };
    let outstanding = v1::Outstanding {
        due_by_hand: 2,
        first_due_by_hand: certs("ab"),
        overdue_services: Some(v1::Names { count: 1, names: vec!["c".into()] }),
        expired_services: expired.len() as u64,
        last_expired_services: certs(expired),
        ..Default::default()
    };
    v1::ClusterStatus { outstanding: Some(outstanding), ..well() }
}

#[test]
fn each_condition_has_its_alarm() {
    let node = || name("a");
    let offline = || vec![v1::Offline { node: node(), since: None }];
    let overdue =
        |left| vec![v1::OverdueNode { node: node(), renew_by: NOW - 9, not_after: Some(NOW + left) }];
    let refused = vec![v1::RefusedNode { node: node(), why: why(1105), ..Default::default() }];
    let program = v1::ProgramFailure { node: node(), name: "/tls".into(), why: why(3130), since: 0 };
    let silent = v1::ManagerState { node: "spiffe://prod/manager/m2".into(), ..Default::default() };
    let gaps = vec![v1::Gaps { node: node(), kept: 1, unsaved_trust: why(3302), ..Default::default() }];
    for (status, expected) in [
        (well(), ""),
        (v1::ClusterStatus { offline: offline(), ..well() }, "worker_away a CT-3321"),
        (
            v1::ClusterStatus { offline: offline(), overdue: overdue(0), ..well() },
            "renewal_overdue a CT-3307; worker_away a CT-3321",
        ),
        (v1::ClusterStatus { offline: offline(), overdue: overdue(-1), ..well() }, "node_expired a CT-3322"),
        (v1::ClusterStatus { offline: offline(), refused, ..well() }, "node_refused a CT-1105"),
        (v1::ClusterStatus { program_failures: vec![program], ..well() }, "program_fails /tls at a CT-3130"),
        (v1::ClusterStatus { manager_states: vec![silent], ..well() }, "manager_away m2 CT-3320"),
        (v1::ClusterStatus { gaps, ..well() }, "connection_kept a CT-3318; trust_unsaved a CT-3302"),
        (route(&name("web-*"), 1108, 5), "route_refused web-* → db-* CT-3325"),
        (route(&name("web-*"), 3107, 5), "route_fails web-* → db-* CT-3326"),
        (route(&name("web-*"), 3107, 3_600), ""),
        (route("strangers", 1104, 5), ""),
        (due(""), "service_overdue c CT-3327; renewal_by_hand a,b CT-3328"),
        (due("bc"), "service_expired b,c CT-3340; renewal_by_hand a CT-3328"),
    ] {
        let line = |alarm: &Alarm| {
            format!("{} {} {}", alarm.kind.name(), alarm.subjects.join(","), alarm.diagnostic.code)
        };
        assert_eq!(of(&status).iter().map(line).collect::<Vec<_>>().join("; "), expected);
    }
    let refused = of(&route(&name("web-*"), 1108, 5)).remove(0).diagnostic;
    assert_eq!(
        refused.hint.unwrap(),
        "run `certus explain web-7 db-1`. After a repair, the next successful call ends this alarm"
    );
}

#[test]
fn no_two_kinds_share_a_code_or_a_name() {
    let codes = Vec::from_iter(Kind::ALL.iter().filter_map(|kind| kind.code()));
    assert_eq!(BTreeSet::from_iter(&codes).len(), codes.len());
    assert_eq!(BTreeSet::from_iter(Kind::ALL.iter().map(|kind| kind.name())).len(), Kind::ALL.len());
    assert!(WORK.iter().all(|(kind, ..)| kind.code().is_some()));
}

#[test]
fn only_a_list_that_the_manager_has_cut_is_incomplete() {
    let offline =
        Vec::from_iter((0..1_000).map(|id| v1::Offline { node: name(&id.to_string()), since: None }));
    for (is_cut, message) in [(false, "1,000 workers are"), (true, "at least 1,000 workers are")] {
        let cut = Some(v1::CutLists { offline: is_cut, ..Default::default() });
        let alarm = of(&v1::ClusterStatus { offline: offline.clone(), cut, ..well() }).remove(0);
        assert!(alarm.is_complete != is_cut && alarm.diagnostic.message.starts_with(message), "{message}");
    }
}

#[test]
fn only_a_subject_that_is_well_is_resolved() {
    use NodeState::*;
    let table: [(&[NodeState], Ending); 8] = [
        (&[Ok], Ending::Resolved),
        (&[Expired], Ending::Pending),
        (&[Away], Ending::Pending),
        (&[ProgramFails], Ending::Improved),
        (&[Revoked], Ending::Withdrawn),
        (&[], Ending::Over),
        (&[Revoked, Ok], Ending::Resolved),
        (&[Ok, Refused], Ending::Pending),
    ];
    table
        .iter()
        .for_each(|(states, ending)| assert_eq!(Ending::of_node("a", states, &[]), *ending, "{states:?}"));
    let health = Some(v1::Health { clock_fault: why(4140), ..Default::default() });
    let manager = v1::ManagerState {
        node: "spiffe://prod/manager/m2".into(),
        answers: true,
        health,
        ..Default::default()
    };
    let alarms = of(&v1::ClusterStatus { manager_states: vec![manager], ..well() });
    assert_eq!(
        ["m2", "m3"].map(|id| Ending::of_node(id, &[Ok], &alarms)),
        [Ending::Pending, Ending::Resolved]
    );
    let parties =
        [[Ending::Resolved; 2], [Ending::Resolved, Ending::Pending], [Ending::Withdrawn, Ending::Pending]];
    let unreported = parties.map(|parties| Ending::of_route(None, &parties));
    assert_eq!(unreported, [Ending::Over, Ending::Pending, Ending::Withdrawn]);
    assert_eq!([Kind::NoQuorum, Kind::Approvals].map(Ending::of_kind), [Ending::Resolved, Ending::Over]);
}

#[test]
fn the_alarm_of_a_service_does_not_end_with_its_certificate() {
    for (kind, states, status, ending) in [
        (Kind::DueByHand, &[][..], well(), Ending::Over),
        (Kind::DueByHand, &[State::Replaced, State::Ok], well(), Ending::Resolved),
        (Kind::DueByHand, &[State::Overdue], well(), Ending::Pending),
        (Kind::DueByHand, &[State::Revoked], well(), Ending::Withdrawn),
        (Kind::DueByHand, &[State::Expired], due("a"), Ending::Pending),
        (Kind::ServiceExpired, &[State::Ok], due(""), Ending::Improved),
        (Kind::ServiceExpired, &[State::Overdue], due(""), Ending::Improved),
        (Kind::ServiceExpired, &[State::Expired], well(), Ending::Over),
    ] {
        assert_eq!(Ending::of_certificates(kind, "a", states, &of(&status)), ending, "{kind:?} {states:?}");
    }
}

#[test]
fn expired_nodes_get_the_hint_of_each_role_and_no_manager_is_told_to_empty_its_data() {
    let expired = |node| v1::OverdueNode { node, renew_by: 0, not_after: Some(1) };
    let overdue = ["spiffe://prod/manager/m1".to_owned(), name("a")].map(expired).to_vec();
    let hint = of(&v1::ClusterStatus { overdue, ..well() }).remove(0).diagnostic.hint.unwrap();
    assert!(
        hint.contains("certus approve ID") && hint.contains("bring-online") && !hint.contains("empty"),
        "{hint}"
    );
}

#[test]
fn a_worker_that_may_have_missed_a_rotation_is_named() {
    let offline = [("a", Some(4)), ("b", Some(40)), ("c", Some(70)), ("d", None)];
    let offline = offline.map(|(id, since)| v1::Offline { node: name(id), since }).to_vec();
    let rotation = Some(v1::RootRotation { began_at: 5, ..Default::default() });
    let status = v1::ClusterStatus { offline, rotation, leaf_lifetime_secs: 100, ..well() };
    for (now, end) in [(99, ": a, b, d"), (200, ": a, b")] {
        let message = of(&v1::ClusterStatus { now, ..status.clone() }).remove(0).diagnostic.message;
        assert!(message.ends_with(end), "{message}");
    }
}

#[test]
fn a_route_is_resolved_only_if_each_pair_that_failed_has_succeeded_since() {
    use Ending::*;
    for other in [Resolved, Pending, Withdrawn, Over] {
        assert_eq!(Ending::of_pairs(&[Resolved, other]), Some(other));
        assert_eq!(Ending::of_pairs(&[Pending, other]), Some(Pending));
    }
}

#[test]
fn the_shared_statuses_raise_every_kind_of_alarm_with_a_remedy() {
    let all = Vec::from_iter(every_kind::statuses().iter().flat_map(of));
    assert_eq!(Vec::from_iter(BTreeSet::from_iter(all.iter().map(|alarm| alarm.kind))), Kind::ALL);
    all.iter().for_each(|alarm| assert!(alarm.diagnostic.hint.is_some(), "{alarm:?}"));
}
