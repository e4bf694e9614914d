//! Tests of the checks with constructed replies.

use certus_pki::ErrorCode;

use super::super::State;
use super::*;

fn answer(address: &str, version: &str, ahead: i64, managers: Vec<v1::Manager>) -> ManagerReply {
    let node = address.split_once(':').map_or(String::new(), |(id, _)| format!("spiffe://prod/manager/{id}"));
    let info =
        v1::InfoReply { knows_rules: true, cluster: "prod".into(), version: version.into(), now: 0, node };
    ManagerReply { address: address.into(), info: Ok(info), ahead: Some(ahead), managers }
}

fn gone(address: &str) -> ManagerReply {
    let info = Err(Diagnostic::new(error_code::UNREACHABLE, "no manager could be reached"));
    ManagerReply { address: address.into(), info, ahead: None, managers: Vec::new() }
}

fn reached(answers: Vec<ManagerReply>) -> ManagerReplies {
    ManagerReplies {
        not_queried: None,
        is_expired: false,
        are_named: false,
        answers,
        inside_kubernetes: 0,
        status: None,
        clients: Vec::new(),
        issuer_faults: Vec::new(),
    }
}

fn manager(id: &str, leader: bool, behind: u64) -> v1::Manager {
    v1::Manager {
        node: format!("spiffe://prod/manager/{id}"),
        address: format!("{id}:7443"),
        voter: true,
        leader,
        behind: Some(behind),
        ..v1::Manager::default()
    }
}

fn status(change: impl FnOnce(&mut v1::ClusterStatus)) -> ManagerReplies {
    let day = 86_400;
    let authority = |days: i64| v1::Authority { not_after: days * day, ..v1::Authority::default() };
    let mut status = v1::ClusterStatus {
        now: 0,
        nodes: 3,
        leaf_lifetime_secs: 10 * 86_400,
        issuers: vec![authority(5), authority(300)],
        roots: vec![authority(3000)],
        root_state: Some(v1::RootState { issuing_until: 290 * day, ..v1::RootState::default() }),
        ..v1::ClusterStatus::default()
    };
    change(&mut status);
    ManagerReplies { status: Some(Ok(status)), ..reached(Vec::new()) }
}

fn codes(check: &Check) -> Vec<ErrorCode> {
    check.findings.iter().map(|finding| finding.diagnostic.code).collect()
}

#[test]
fn a_clock_difference_is_reported_with_its_direction() {
    let check = clock(&reached(vec![answer("a:1", "1", 0, vec![]), answer("b:1", "1", 1, vec![])]));
    assert_eq!((check.state, check.summary.as_str()), (State::Ok, "within a second of 2 managers"));
    let check = clock(&reached(vec![answer("a:1", "1", 90, vec![])]));
    assert_eq!((check.state, codes(&check)), (State::Warning, vec![error_code::CLOCK_SKEW]));
    let words = &check.findings[0].diagnostic.message;
    assert_eq!(words, "this machine's clock is 90 s behind the manager's at a:1");
    let check = clock(&reached(vec![answer("a:1", "1", -7200, vec![])]));
    assert_eq!(check.state, State::Failure);
    assert!(check.findings[0].diagnostic.message.contains("2 h ahead of"), "{check:?}");
    assert_eq!(clock(&reached(vec![gone("a:1")])).state, State::Skipped);
}

#[test]
fn each_differing_version_is_listed() {
    let own = env!("CARGO_PKG_VERSION");
    assert_eq!(versions(&reached(vec![answer("a:1", own, 0, vec![])])).state, State::Ok);
    let check = versions(&reached(vec![answer("a:1", own, 0, vec![]), answer("b:1", "9.9.9", 0, vec![])]));
    assert_eq!((check.state, codes(&check)), (State::Warning, vec![error_code::VERSIONS_DIFFER]));
    let facts = &check.findings[0].diagnostic.facts;
    assert!(facts.contains(&("b:1".into(), "9.9.9".into())) && facts.len() == 3, "{facts:?}");
}

#[test]
fn the_quorum_check_uses_voters_leader_and_offline_managers() {
    let three = || vec![manager("m1", true, 0), manager("m2", false, 3), manager("m3", false, 5)];
    let all = |managers: Vec<v1::Manager>| {
        quorum(&reached(managers.iter().map(|m| answer(&m.address, "1", 0, managers.clone())).collect()))
    };
    assert_eq!((all(three()).state, all(vec![manager("m1", true, 0)]).state), (State::Ok, State::Ok));
    let without = |away: &[&str]| {
        let mut managers = three();
        managers
            .iter_mut()
            .for_each(|manager| manager.away = away.iter().any(|id| manager.node.ends_with(id)));
        quorum(&reached(vec![answer("m1:7443", "1", 0, managers)]))
    };
    assert_eq!(without(&[]).state, State::Ok, "a manager that is unreachable from here still votes");
    assert_eq!(
        (without(&["m3"]).state, codes(&without(&["m3"]))),
        (State::Warning, vec![error_code::QUORUM])
    );
    let two_away = without(&["m2", "m3"]);
    assert_eq!(two_away.state, State::Failure);
    let facts = &two_away.findings[0].diagnostic.facts;
    assert!(facts.contains(&("expected".into(), "at least 2 of 3 voters".into())), "{facts:?}");
    let why = v1::Explanation { code: 3305, message: "most do not answer".into(), ..Default::default() };
    let alone = ManagerReplies {
        answers: vec![answer("m1:7443", "1", 0, three())],
        ..status(|status| status.undecided = Some(why))
    };
    let check = quorum(&alone);
    assert_eq!((check.state, codes(&check)), (State::Failure, vec![error_code::QUORUM]), "{check:?}");
    let leaderless = all(vec![manager("m1", false, 0), manager("m2", false, 0), manager("m3", false, 0)]);
    assert_eq!(leaderless.state, State::Failure);
    let two = all(vec![manager("m1", true, 0), manager("m2", false, 0)]);
    assert_eq!(two.state, State::Warning);
    let late = all(vec![manager("m1", true, 0), manager("m2", false, 0), manager("m3", false, 5000)]);
    assert!(late.findings[0].diagnostic.message.contains("m3 is behind"), "{late:?}");
}

#[test]
fn overdue_nodes_and_expiring_authorities_are_reported() {
    assert_eq!(alarms(&status(|_| {})).state, State::Ok);
    let node = "spiffe://prod/worker/web-1".to_owned();
    let check =
        alarms(&status(|s| s.overdue.push(v1::OverdueNode { node, renew_by: -3600, not_after: Some(60) })));
    assert_eq!((check.state, codes(&check)), (State::Failure, vec![error_code::RENEWAL_OVERDUE]));
    let node = "spiffe://prod/worker/web-1".to_owned();
    let check =
        alarms(&status(|s| s.overdue.push(v1::OverdueNode { node, renew_by: -3600, not_after: Some(-60) })));
    let hint = check.findings[0].diagnostic.hint.clone().unwrap();
    assert!(hint.starts_with("start it: it renews by itself"), "{hint}");
    let check = alarms(&status(|s| s.issuers.truncate(1)));
    assert_eq!((check.state, codes(&check)), (State::Warning, vec![error_code::AUTHORITY_ENDS]));
    let ends_in = |days: i64| alarms(&status(|s| s.roots[0].not_after = days * 86_400));
    assert_eq!((ends_in(731).state, ends_in(-1).state), (State::Ok, State::Failure));
    let soon = ends_in(729);
    assert_eq!((soon.state, codes(&soon)), (State::Warning, vec![error_code::ROOT_ENDS]));
    let hint = soon.findings[0].diagnostic.hint.clone().unwrap();
    assert!(hint.contains("certus cluster root rotate"), "{hint}");
    let denied = Some(Err(Diagnostic::new(error_code::PERMISSION_DENIED, "no")));
    assert_eq!(alarms(&ManagerReplies { status: denied, ..reached(Vec::new()) }).state, State::Skipped);
}

#[test]
fn the_root_alert_of_the_managers_is_reported() {
    assert_eq!(root(&status(|_| {}), &[]).state, State::Ok);
    let alert = v1::Explanation { code: 4124, message: "the root is needed".into(), ..Default::default() };
    let offline = |until| {
        let alert = Some(alert.clone());
        alarms(&status(|s| {
            let state = v1::RootState { offline: true, issuing_until: until, alert, ..Default::default() };
            s.root_state = Some(state);
        }))
    };
    assert_eq!((offline(60).state, codes(&offline(60))), (State::Warning, vec![error_code::ROOT_NEEDED]));
    assert_eq!(offline(-60).state, State::Failure);
}

#[test]
fn a_manager_without_autolock_among_others_is_named() {
    let keeps = |locked: &[&str], in_clear: &[&str]| {
        let names = |nodes: &[&str]| nodes.iter().map(|node| (*node).to_owned()).collect();
        let (locked, in_clear) = (names(locked), names(in_clear));
        root(&status(|s| s.root_state = Some(v1::RootState { locked, in_clear, ..Default::default() })), &[])
    };
    assert_eq!(keeps(&[], &["m1", "m2"]).state, State::Ok);
    assert_eq!(keeps(&["m1", "m2"], &[]).state, State::Ok);
    let mixed = keeps(&["m1"], &["m2"]);
    assert_eq!((mixed.state, codes(&mixed)), (State::Warning, vec![error_code::NOT_LOCKED]));
    assert!(
        mixed.findings[0].diagnostic.facts.contains(&("in a plain file".into(), "m2".into())),
        "{mixed:?}"
    );
}

#[test]
fn a_manager_with_two_addresses_counts_once() {
    let lone = v1::Manager { address: "box:7443".into(), ..manager("m1", true, 0) };
    let here = |address: &str| {
        let mut answer = answer(address, "1", 0, vec![lone.clone()]);
        answer.info.as_mut().unwrap().node = lone.node.clone();
        answer
    };
    let both = reached(vec![here("127.0.0.1:7443"), here("10.0.0.7:7443")]);
    assert_eq!(clock(&both).summary, "within a second of 1 manager");
    assert!(reachability(&both).summary.starts_with("1 of 1 answer: "), "{:?}", reachability(&both));
    // Its name does not resolve here, but the manager runs: no recovery is needed.
    let unresolved = reached(vec![here("127.0.0.1:7443"), gone("box:7443")]);
    let check = reachability(&unresolved);
    assert_eq!(check.state, State::Warning, "{check:?}");
    assert!(check.findings[0].diagnostic.hint.as_ref().unwrap().contains("--advertise"), "{check:?}");
    assert_eq!(quorum(&unresolved).state, State::Ok);
}

#[test]
fn every_alarm_is_a_finding_with_its_own_words() {
    for status in every_kind::statuses() {
        let expected = Vec::from_iter(alarms::of(&status).into_iter().map(|alarm| alarm.diagnostic));
        let check = alarms(&ManagerReplies { status: Some(Ok(status)), ..reached(Vec::new()) });
        assert_eq!(check.state, State::Failure);
        assert_eq!(Vec::from_iter(check.findings.into_iter().map(|finding| finding.diagnostic)), expected);
    }
}

#[test]
fn a_notice_does_not_fail_a_strict_check() {
    let check =
        alarms(&status(|status| (status.last_backup_at, status.founded_at) = (Some(-999_999), -999_999)));
    assert_eq!((check.state, codes(&check)), (State::Ok, vec![error_code::BACKUP_OLD]));
}
