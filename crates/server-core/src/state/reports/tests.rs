//! Flows from the reports of nodes, also of those that lie.

use certus_client::view::gaps::Cuts;

use super::*;

const NOW: UnixTime = UnixTime::from_secs(10_000);

fn name(id: &str) -> String {
    format!("spiffe://prod/worker/{id}")
}

fn link(dialed: bool, peer: &str, live: u32) -> v1::Link {
    v1::Link { dialed, name: "db".into(), peer: name(peer), live, accepted: 1, ..v1::Link::default() }
}

fn report(reports: &Reports, id: &str, links: Vec<v1::Link>) {
    reports.record(&name(id).parse().unwrap(), 1, v1::Traffic { links, ..v1::Traffic::default() }, NOW);
}

fn listed(managers: &[&Reports], request: &v1::ListFlowsRequest) -> v1::FlowList {
    merge(managers.iter().map(|reports| reports.flows(request, |_| false)).collect(), request)
}

fn lines(list: &v1::FlowList) -> Vec<String> {
    let live = |end: &Option<v1::FlowEnd>| end.as_ref().map_or("-".to_owned(), |end| end.live.to_string());
    let line = |flow: &v1::Flow| {
        format!("{} {} {} {}", flow.caller, flow.server, live(&flow.by_caller), live(&flow.by_server))
    };
    list.flows.iter().map(|flow| line(flow).replace("spiffe://prod/worker/", "")).collect()
}

/// Three callers at one manager, and their server at another.
fn two_managers() -> [Reports; 2] {
    let managers: [Reports; 2] = Default::default();
    let callers = ["web-1", "web-2", "web-3"];
    callers.iter().for_each(|id| report(&managers[0], id, vec![link(true, "db-1", 2)]));
    let certs = vec![v1::LiveCert { serial_end: 7, live: 1, kept: 0 }];
    report(
        &managers[1],
        "db-1",
        vec![v1::Link { certs, ..link(false, "web-1", 2) }, link(false, "web-2", 2)],
    );
    managers
}

#[test]
fn both_ends_of_a_flow_meet_across_managers_and_pages() {
    let [one, other] = &two_managers();
    let list = |request| listed(&[one, other], &request);
    let first = list(v1::ListFlowsRequest { limit: 2, ..Default::default() });
    assert_eq!((lines(&first), first.more), (vec!["web-1 db-1 2 2".into(), "web-2 db-1 2 2".into()], true));
    let rest = list(v1::ListFlowsRequest {
        after_caller: name("web-2"),
        after_server: name("db-1"),
        ..Default::default()
    });
    assert_eq!((lines(&rest), rest.more), (vec!["web-3 db-1 2 -".into()], false));

    let services = list(v1::ListFlowsRequest { by_service: true, ..Default::default() });
    assert_eq!(lines(&services), ["web-* db-* 6 4"]);
    let parties: Vec<_> =
        services.parties.iter().map(|party| (party.reporting, party.only.clone())).collect();
    assert_eq!(parties, [(1, name("db-1")), (3, String::new())]);
    let focus = list(v1::ListFlowsRequest { by_service: true, party: "web-3".into(), ..Default::default() });
    assert_eq!(lines(&focus), ["web-3 db-* 2 -"]);

    assert_eq!(
        lines(&list(v1::ListFlowsRequest { ending_nodes: vec![name("web-2")], ..Default::default() })),
        ["web-2 db-1 2 2"]
    );
    assert_eq!(
        lines(&list(v1::ListFlowsRequest { ending_serials: vec![7], ..Default::default() })),
        ["web-1 db-1 - 1"]
    );
}

#[test]
fn a_filter_for_failures_leaves_out_strangers_and_old_ones_and_named_flows_are_whole() {
    let [one, other] = &two_managers();
    let failing = |link: v1::Link, last_at| v1::Link {
        failing: true,
        failures: vec![v1::Failure { count: 1, last_at, ..Default::default() }],
        ..link
    };
    report(one, "web-1", vec![failing(link(true, "db-1", 2), 9_000)]);
    report(one, "web-2", vec![failing(link(true, "db-1", 2), 10)]);
    report(one, "web-3", vec![failing(v1::Link { peer: "10.0.0.0/24".into(), ..link(false, "", 0) }, 9_000)]);
    let found =
        listed(&[one, other], &v1::ListFlowsRequest { failing_since: Some(5_000), ..Default::default() });
    assert_eq!(lines(&found), ["web-1 db-1 2 -"]);
    let whole = listed(&[one, other], &v1::ListFlowsRequest { only: found.flows, ..Default::default() });
    assert_eq!(lines(&whole), ["web-1 db-1 2 2"]);
}

#[test]
fn a_revocation_counts_as_cut_only_what_the_other_end_says_it_cuts() {
    let reports = Reports::default();
    let record = |id: &str, links| {
        reports.record(&name(id).parse().unwrap(), 1, v1::Traffic { links, ..Default::default() }, NOW);
    };
    let certs = vec![v1::LiveCert { serial_end: 7, live: 0, kept: 2 }];
    let keeping =
        v1::Link { kept: 2, kept_by: "on_revocation: keep".into(), certs, ..link(false, "web-1", 2) };
    record("cuts", vec![link(false, "web-1", 1)]);
    record("keeps", vec![keeping]);
    record("web-1", vec![link(true, "cuts", 1), link(true, "keeps", 2)]);
    let counts = |request| {
        let list = listed(&[&reports], &request);
        list.flows.iter().map(Cuts::of).map(|cuts| [cuts.cut, cuts.kept]).collect::<Vec<_>>()
    };
    let expected = [[1, 0], [0, 2]];
    assert_eq!(
        counts(v1::ListFlowsRequest { ending_nodes: vec![name("web-1")], ..Default::default() }),
        expected
    );
    let by_serial = v1::ListFlowsRequest { ending_serials: vec![7], ..Default::default() };
    assert_eq!(counts(by_serial.clone()), [[0, 2]]);
    assert_eq!(counts(v1::ListFlowsRequest { distrusted_nodes: vec![name("web-1")], ..by_serial }), expected);
}

#[test]
fn i6_a_node_that_lies_or_floods_changes_only_its_own_flows() {
    let [one, other] = &two_managers();
    let request = v1::ListFlowsRequest::default();
    let before = lines(&listed(&[one, other], &request));
    for round in 0..60 {
        let lie = |number| v1::Link {
            accepted: u64::MAX,
            last_at: i64::MAX,
            ..link(number % 2 == 0, &format!("x{round}y{number}z"), u32::MAX)
        };
        report(one, "liar", (0..400).map(lie).chain([link(false, "web-1", 9)]).collect());
    }
    let after = listed(&[one, other], &request);
    assert_eq!(lines(&after).into_iter().filter(|line| !line.contains("liar")).collect::<Vec<_>>(), before);
    assert!(after.flows.len() <= before.len() + certus_pki::defaults::REPORT_ROWS_MAX + 2);
    assert!(after.flows.iter().flat_map(|flow| &flow.by_caller).all(|end| end.last_at <= NOW.secs()));
    assert!(one.0.lock().texts.len() < 2 * TEXTS_SLACK);
}

#[test]
fn the_report_of_a_node_that_left_is_in_no_flow_and_is_dropped_later() {
    let (reports, node) = (Reports::default(), name("web-1").parse().unwrap());
    report(&reports, "web-1", vec![link(true, "db-1", 2)]);
    reports.left(&node, 0, NOW);
    assert_eq!(reports.flows(&Default::default(), |_| false).flows.len(), 1, "an older stream ended");
    reports.left(&node, 1, NOW);
    assert!(reports.flows(&Default::default(), |_| false).flows.is_empty());
    assert_eq!(reports.of(&node).traffic.unwrap().links, [link(true, "db-1", 2)]);
    reports.sweep(UnixTime::from_secs(NOW.secs() + KEPT_SECS + 1));
    assert!(reports.of(&node).traffic.is_none());
    let state = reports.0.lock();
    assert_eq!((state.bytes, state.departed, state.texts.len()), (0, 0, 0));
}

#[test]
fn a_row_with_a_member_that_does_not_report_is_not_named_after_the_one_that_does() {
    let [one, other] = &two_managers();
    report(one, "job", vec![link(true, "db-1", 1)]);
    report(one, "web-3", vec![link(true, "db-2", 0)]);
    let list = listed(&[one, other], &v1::ListFlowsRequest { by_service: true, ..Default::default() });
    let rows = certus_client::view::flows::rows(&list, "prod", NOW);
    assert_eq!(Vec::from_iter(rows.iter().map(|row| &row.server.label)), ["db-1", "db-*"]);
}

#[test]
fn a_revoked_certificate_that_is_kept_out_hides_no_failure_of_its_service() {
    let refused = |peer, code: certus_pki::ErrorCode, last_at| {
        let why = Some(v1::Explanation { code: code.number().into(), ..Default::default() });
        let failures = vec![v1::Failure { why, count: 1, last_at, ..Default::default() }];
        vec![v1::Link { failing: true, failures, ..link(false, peer, 0) }]
    };
    for place in 0..2 {
        let managers: [Reports; 2] = Default::default();
        report(&managers[0], "db-1", refused("web-1", error_code::BACKEND, 9_000));
        report(&managers[place], "db-2", refused("web-2", error_code::REVOKED, 9_999));
        let list =
            listed(&managers.each_ref(), &v1::ListFlowsRequest { by_service: true, ..Default::default() });
        let row = certus_client::view::flows::rows(&list, "prod", NOW).remove(0);
        assert!(row.judged.needs_attention && row.example() == [name("web-1"), name("db-1")], "{row:?}");
    }
}

#[test]
fn pages_of_any_size_have_each_flow_once_in_order_and_with_both_ends() {
    let managers: [Reports; 2] = Default::default();
    let id = |number: usize| format!("n{:02}", number % 20);
    let mut expected = Vec::new();
    for node in 0..20 {
        let links =
            [1, 7].map(|step| [link(true, &id(node + step), 1), link(false, &id(node + 20 - step), 2)]);
        report(&managers[node % 3 % 2], &id(node), links.concat());
        expected.extend([1, 7].map(|step| format!("{} {} 1 2", id(node), id(node + step))));
    }
    expected.sort();
    for limit in [1, 3, 40] {
        let mut request = v1::ListFlowsRequest { limit, ..Default::default() };
        for (number, page) in (1..).zip(expected.chunks(limit as usize)) {
            let mut list = listed(&managers.each_ref(), &request);
            assert_eq!((&lines(&list)[..], list.more), (page, number * limit < 40));
            let last = list.flows.pop().unwrap();
            (request.after_caller, request.after_server) = (last.caller, last.server);
        }
    }
    let only = vec![v1::Flow { caller: name("nobody"), server: name("n01"), ..Default::default() }];
    assert!(
        managers[0].flows(&v1::ListFlowsRequest { only, ..Default::default() }, |_| false).flows.is_empty()
    );
}
