//! Tables of reports, and the verdict that follows from each. Tests with real calls cover the certificates.

use certus_wire::v1;

use super::Verdict::{No, Unknown, Yes};
use super::*;

const NOW: i64 = 100_000;
const CHANGED: i64 = NOW - 100;

type Change = fn(&mut v1::Endpoint, &mut v1::EndpointSettings);

fn name(id: &str) -> String {
    format!("spiffe://prod/worker/{id}")
}

fn worker(id: &str, other: &str, dialed: bool, change: Change, links: Vec<v1::Link>) -> Known {
    // Open to everybody, so that no certificate is needed.
    let mut settings = v1::EndpointSettings {
        since: CHANGED,
        carries_data: true,
        path: "/certus".into(),
        asks_no_certificate: !dialed,
        without_sessions: true,
        ..Default::default()
    };
    let mut endpoint = v1::Endpoint {
        dialed,
        name: "db".into(),
        transport: "ws".into(),
        address: "10.0.0.1:443".into(),
        peer: if dialed { name(other) } else { String::new() },
        allow: Some(v1::Condition { text: "any".into(), ..Default::default() }),
        ..Default::default()
    };
    change(&mut endpoint, &mut settings);
    endpoint.settings = Some(settings).filter(|settings| settings.since > 0);
    let links =
        links.into_iter().map(|link| v1::Link { dialed, name: "db".into(), peer: name(other), ..link });
    let traffic = v1::Traffic { endpoints: vec![endpoint], links: links.collect(), ..Default::default() };
    let newest = v1::Cert { not_after: NOW + 9, renew_by: NOW + 5, newest: true, ..Default::default() };
    let node = v1::NodeRecord {
        identity: name(id),
        connected_since: Some(1),
        newest: Some(newest),
        ..Default::default()
    };
    Known::Node {
        detail: Box::new(v1::NodeDetail { node: Some(node), ..Default::default() }),
        certificate: Vec::new(),
        report: v1::NodeReport { node: name(id), traffic: Some(traffic), ..Default::default() },
    }
}

fn verdict(entry: Change, listener: Change, served: Option<v1::Link>) -> Verdict {
    let caller = worker("web-1", "db-1", true, entry, Vec::new());
    let server = worker("db-1", "web-1", false, listener, Vec::from_iter(served));
    explain(&caller, &server, UnixTime::from_secs(NOW)).verdict
}

const SAME: Change = |_, _| {};
const BEHIND_PROXY: Change = |listener, settings| {
    listener.address = "0.0.0.0:443".into();
    settings.needs_proxy_header = true;
};

#[test]
fn each_setting_decides_or_is_named_as_unknown() {
    let table: [(Change, Change, Verdict); 17] = [
        (SAME, SAME, Yes),
        (SAME, |_, settings| settings.carries_data = false, No),
        (|_, settings| settings.carries_data = false, |_, settings| settings.carries_data = false, Yes),
        (SAME, |_, settings| settings.path = "/a".into(), No),
        (|_, settings| settings.has_intermediary = true, |_, settings| settings.path = "/a".into(), Unknown),
        (SAME, |_, settings| settings.needs_proxy_header = true, No),
        (SAME, BEHIND_PROXY, Unknown),
        (SAME, |_, settings| settings.plaintext = true, No),
        (SAME, |_, settings| settings.without_sessions = false, No),
        (SAME, |_, settings| settings.uses_tokens = true, No),
        (|_, settings| settings.uses_tokens = true, |_, settings| settings.uses_tokens = true, Unknown),
        (SAME, |_, settings| settings.own_certificate = true, Unknown),
        (SAME, |listener, _| listener.transport = "h2".into(), No),
        (SAME, |listener, _| listener.address = "10.0.0.1:8443".into(), Unknown),
        (SAME, |listener, _| listener.allow = None, Unknown),
        (|entry, _| entry.peer = name("db-2"), SAME, No),
        (|entry, _| entry.peer = "ab".repeat(32), SAME, Unknown),
    ];
    for (number, (entry, listener, expected)) in table.into_iter().enumerate() {
        assert_eq!(verdict(entry, listener, None), expected, "row {number}");
    }
}

#[test]
fn only_an_attempt_with_todays_settings_decides() {
    let used = |last_at| v1::Link { accepted: 1, last_at, ..Default::default() };
    let failed = |code, last_at| {
        let why = Some(v1::Explanation { code, ..Default::default() });
        v1::Link {
            failing: true,
            failures: vec![v1::Failure { why, last_at, ..Default::default() }],
            ..used(1)
        }
    };
    let table: [(Change, v1::Link, Verdict); 9] = [
        (BEHIND_PROXY, used(NOW), Yes),
        (BEHIND_PROXY, used(CHANGED - 1), Unknown),
        (|_, settings| settings.carries_data = false, used(NOW), No),
        (SAME, failed(3107, NOW), No),
        (SAME, failed(3107, CHANGED - 1), Unknown),
        (SAME, failed(1108, NOW), No),
        (SAME, failed(1108, CHANGED), Unknown),
        (SAME, failed(1108, CHANGED - 1), Yes),
        (SAME, failed(3107, NOW - 3_600), Unknown),
    ];
    for (number, (listener, link, expected)) in table.into_iter().enumerate() {
        assert_eq!(verdict(SAME, listener, Some(link)), expected, "row {number}");
    }
}

fn failure(code: u32, last_at: i64) -> v1::Link {
    let why = Some(v1::Explanation { code, ..Default::default() });
    v1::Link {
        failing: true,
        failures: vec![v1::Failure { why, last_at, ..Default::default() }],
        ..Default::default()
    }
}

#[test]
fn a_service_that_failed_another_caller_puts_the_route_in_doubt() {
    let caller = worker("web-1", "db-1", true, SAME, Vec::new());
    for (link, expected) in
        [(failure(3107, NOW), Unknown), (failure(3107, CHANGED - 1), Yes), (failure(1108, NOW), Yes)]
    {
        let server = worker("db-1", "web-2", false, SAME, vec![link]);
        assert_eq!(explain(&caller, &server, UnixTime::from_secs(NOW)).verdict, expected);
    }
}

#[test]
fn a_route_by_name_belongs_to_the_listener_that_lacked_the_name() {
    let by_name: Change = |entry, _| (entry.peer, entry.address) = ("by-name".into(), "db:443".into());
    let caller = worker("web-1", "db-1-by-name", true, by_name, vec![failure(1213, NOW)]);
    for (links, is_its_route) in [(vec![failure(1114, NOW)], true), (Vec::new(), false)] {
        let server = worker("db-1", "stranger", false, SAME, links);
        let reach = explain(&caller, &server, UnixTime::from_secs(NOW));
        assert_eq!(reach.steps[2].verdict != No, is_its_route, "{reach:?}");
    }
}

#[test]
fn nobody_is_told_to_open_a_listener_at_another_port() {
    let caller = worker("web-1", "db-1", true, SAME, Vec::new());
    let closed: Change = |_, settings| settings.uses_tokens = true;
    let elsewhere: Change =
        |listener, settings| (listener.address, settings.uses_tokens) = ("10.0.0.1:22".into(), true);
    for (listener, is_advised) in [(closed, true), (elsewhere, false)] {
        let server = worker("db-1", "web-1", false, listener, Vec::new());
        let steps = explain(&caller, &server, UnixTime::from_secs(NOW)).steps;
        let allow = steps.iter().find(|step| step.about == "allow").unwrap();
        assert_eq!((allow.verdict, allow.hint.is_some()), (No, is_advised));
    }
}

#[test]
fn the_success_of_one_peer_entry_says_nothing_of_another() {
    let used = v1::Link { accepted: 1, last_at: NOW, ..Default::default() };
    let server = worker("db-1", "web-1", false, SAME, vec![used.clone()]);
    let mut caller = worker("web-1", "db-1", true, SAME, vec![used]);
    let Known::Node { report, .. } = &mut caller else { unreachable!() };
    let endpoints = &mut report.traffic.as_mut().unwrap().endpoints;
    endpoints.push(v1::Endpoint {
        name: "new".into(),
        address: "10.0.0.1:444".into(),
        ..endpoints[0].clone()
    });
    let steps = explain(&caller, &server, UnixTime::from_secs(NOW)).steps;
    let attempts = steps.iter().filter(|step| step.about == "attempts").map(|step| step.verdict);
    assert_eq!(Vec::from_iter(attempts), [Yes, Unknown]);
}

#[test]
fn a_name_at_which_only_another_server_has_answered_decides_nothing() {
    let by_name: Change = |entry, _| (entry.peer, entry.address) = ("db:443".into(), "db:443".into());
    let own: Change = |_, settings| settings.own_certificate = true;
    let caller =
        worker("web-1", "db-2", true, by_name, vec![v1::Link { last_at: NOW, ..Default::default() }]);
    let reach = explain(&caller, &worker("db-1", "web-1", false, own, Vec::new()), UnixTime::from_secs(NOW));
    assert!(reach.steps[2].verdict == Unknown && reach.steps[2].text.contains("db-2"), "{reach:?}");
}

#[test]
fn a_revocation_decides_only_if_the_other_party_has_learnt_of_it() {
    type Standing = fn(&mut v1::NodeRecord, &mut v1::NodeDetail);
    let well: Standing = |_, _| {};
    let revoked: Standing = |node, _| node.revoked = true;
    let away: Standing = |node, _| node.connected_since = None;
    let table: [(Standing, Standing, Verdict); 7] = [
        (revoked, well, No),
        (revoked, away, Unknown),
        (revoked, |_, detail| detail.is_behind = true, Unknown),
        (revoked, |node, _| node.later_generation = Some(2), Unknown),
        (|node, _| node.newest.as_mut().unwrap().untrusted = true, away, Unknown),
        (|node, _| (node.revoked, node.newest.as_mut().unwrap().not_after) = (true, NOW - 1), away, No),
        (|node, detail| (node.revoked, detail.has_unrecorded_cert) = (true, true), well, Unknown),
    ];
    for (number, (one, other, expected)) in table.into_iter().enumerate() {
        for standings in [[one, other], [other, one]] {
            let mut pair = [
                worker("web-1", "db-1", true, SAME, Vec::new()),
                worker("db-1", "web-1", false, SAME, Vec::new()),
            ];
            for (known, standing) in pair.iter_mut().zip(standings) {
                let Known::Node { detail, .. } = known else { unreachable!() };
                let mut node = detail.node.take().unwrap();
                standing(&mut node, detail);
                detail.node = Some(node);
            }
            assert_eq!(
                explain(&pair[0], &pair[1], UnixTime::from_secs(NOW)).verdict,
                expected,
                "row {number}"
            );
        }
    }
}

#[test]
fn a_refusal_from_before_a_node_came_back_decides_nothing() {
    let caller = worker("web-1", "db-1", true, SAME, vec![failure(1114, NOW - 5)]);
    for (since, expected) in [(NOW - 6, No), (NOW - 4, Unknown)] {
        let mut server = worker("db-1", "web-1", false, SAME, Vec::new());
        let Known::Node { detail, .. } = &mut server else { unreachable!() };
        detail.node.as_mut().unwrap().connected_since = Some(since);
        assert_eq!(explain(&caller, &server, UnixTime::from_secs(NOW)).verdict, expected);
    }
}

#[test]
fn without_a_peer_entry_each_listener_is_judged_and_none_is_to_be_opened() {
    let caller = worker("web-1", "db-2", true, SAME, Vec::new());
    let mut server = worker("db-1", "web-1", false, SAME, Vec::new());
    let Known::Node { report, .. } = &mut server else { unreachable!() };
    let endpoints = &mut report.traffic.as_mut().unwrap().endpoints;
    let mut closed =
        v1::Endpoint { name: "metrics".into(), address: "10.0.0.1:9745".into(), ..endpoints[0].clone() };
    closed.settings.as_mut().unwrap().without_sessions = false;
    endpoints.push(closed);
    let reach = explain(&caller, &server, UnixTime::from_secs(NOW));
    let of = |about: &str| {
        Vec::from_iter(
            reach
                .steps
                .iter()
                .filter(|step| step.about == about)
                .map(|step| (step.verdict, step.hint.is_some())),
        )
    };
    assert_eq!((of("peer"), of("allow")), (vec![(No, true)], vec![(Yes, false), (No, false)]));
    assert!(reach.summary.starts_with("db-1 allows web-1 at `db`, but"), "{reach:?}");
}

#[test]
fn a_caller_at_the_wrong_port_is_sent_to_the_listener_that_allows_it() {
    let caller = worker("web-1", "db-1", true, SAME, Vec::new());
    for (name, offers_opening) in [("db", false), ("sql", true)] {
        let mut server = worker("db-1", "web-1", false, SAME, Vec::new());
        let Known::Node { report, .. } = &mut server else { unreachable!() };
        let endpoints = &mut report.traffic.as_mut().unwrap().endpoints;
        endpoints.push(v1::Endpoint {
            name: name.into(),
            address: "10.0.0.1:6432".into(),
            ..endpoints[0].clone()
        });
        endpoints[0].name = "admin".into();
        endpoints[0].allow.as_mut().unwrap().combines = true;
        let steps = explain(&caller, &server, UnixTime::from_secs(NOW)).steps;
        let hint = steps.into_iter().find(|step| step.about == "allow").unwrap().hint.unwrap();
        assert!(hint.starts_with(&format!("listener `{name}` at 10.0.0.1:6432 allows web-1")), "{hint}");
        assert_eq!(hint.contains("`admin`"), offers_opening, "{hint}");
    }
}

#[test]
fn a_dead_service_is_named_with_its_address_and_its_setting() {
    let mut link = failure(3107, NOW);
    link.failures[0]
        .why
        .as_mut()
        .unwrap()
        .facts
        .push(v1::Fact { label: "address".into(), value: "127.0.0.1:5432".into() });
    let caller = worker("web-1", "db-1", true, SAME, Vec::new());
    let reach = explain(&caller, &worker("db-1", "web-1", false, SAME, vec![link]), UnixTime::from_secs(NOW));
    let hint = reach.steps.last().unwrap().hint.as_deref().unwrap();
    assert!(hint.contains("127.0.0.1:5432") && hint.contains("`forward` of listener `db`"), "{hint}");
}
