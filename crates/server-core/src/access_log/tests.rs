//! Merges, queries, limits and faults of the access log, with files and without a cluster.

use certus_pki::defaults::ACCESS_LOG_HOUR_BYTES_MAX;
use tempfile::TempDir;

use super::*;

const NOON: i64 = 1_800_000_000;

fn at(hours: i64) -> UnixTime {
    UnixTime::from_secs(NOON + hours * HOUR_SECS + 600)
}

fn manager() -> (AccessLog, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    (AccessLog::new(dir.path()), dir)
}

fn report(hours: i64, run: u64, callers: &[(&str, u64)]) -> v1::CallReport {
    let sum = |(caller, connections): &(&str, u64)| v1::CallSum {
        service: "db".into(),
        listener: "db".into(),
        caller: format!("spiffe://prod/worker/{caller}"),
        member_of: "api shop".into(),
        connections: *connections,
        first_at: at(hours).secs(),
        last_at: at(hours).secs(),
    };
    let sums = callers.iter().map(sum).collect();
    v1::CallReport { hour: hour_of(at(hours).secs()), run, is_final: true, is_partial: false, sums }
}

fn record(log: &AccessLog, worker: &str, report: v1::CallReport) {
    let now = UnixTime::from_secs(report.hour + 600);
    log.record(&worker.parse().unwrap(), &["db"], vec![report], now);
    log.save();
}

fn ask(log: &AccessLog, hours: i64, edit: impl FnOnce(&mut v1::ListCallsRequest)) -> v1::CallList {
    let mut request = v1::ListCallsRequest { since: NOON, until: i64::MAX, ..Default::default() };
    edit(&mut request);
    log.query(&request, |worker| worker == "up", at(hours))
}

fn rows(list: &v1::CallList) -> Vec<String> {
    let text = |row: &v1::CallRow| {
        let sum = row.sum.as_ref().unwrap();
        format!("{}{} {} {}", sum.service, row.node, sum.caller.rsplit('/').next().unwrap(), sum.connections)
    };
    let mut rows = Vec::from_iter(list.rows.iter().map(text));
    rows.sort();
    rows
}

fn gaps(list: &v1::CallList) -> Vec<String> {
    let text = |gap: &v1::CallGap| {
        format!("{} {} {}", (gap.hour - NOON) / HOUR_SECS, gap.reason, gap.workers.join(","))
    };
    list.gaps.iter().map(text).collect()
}

fn copy(to: &AccessLog, from: &AccessLog, hours: i64) {
    let mut before = Some(i64::MAX);
    while let Some(time) = before {
        let reply = from.differing(&to.request(time));
        to.adopt(&reply, at(hours));
        before = reply.next;
    }
}

#[test]
fn a_worker_that_moves_between_managers_is_counted_once() {
    let [(first, _a), (second, _b)] = [manager(), manager()];
    record(&first, "db-1", report(0, 1, &[("ann", 2), ("bob", 1)]));
    record(&second, "db-1", report(0, 1, &[("ann", 5)]));
    record(&second, "db-1", report(0, 2, &[("ann", 10)]));
    record(&first, "db-2", report(1, 1, &[("ann", 100)]));
    copy(&first, &second, 1);
    copy(&second, &first, 1);
    assert_eq!(first.differing(&second.request(i64::MAX)).files.len(), 0);
    assert_eq!(rows(&ask(&second, 1, |_| ())), ["db ann 115", "db bob 1"]);
    assert_eq!(
        rows(&ask(&first, 1, |request| request.hourly = true)),
        ["db ann 100", "db ann 15", "db bob 1"]
    );
    assert_eq!(rows(&ask(&first, 1, |request| request.node = "DB-2".into())), ["dbdb-2 ann 100"]);
    assert_eq!(rows(&ask(&first, 1, |request| request.until = NOON + 1)), ["db ann 15", "db bob 1"]);
    for (caller, count) in [
        ("Bob", 1),
        ("worker/bob", 1),
        ("spiffe://prod/worker/bob", 1),
        ("ob", 0),
        ("service:shop", 2),
        ("service:sh", 0),
    ] {
        assert_eq!(ask(&first, 1, |request| request.caller = caller.into()).rows.len(), count, "{caller}");
    }
}

#[test]
fn a_query_names_the_hours_that_may_lack_calls() {
    let (log, _dir) = manager();
    let open = |hours, run| v1::CallReport { is_final: false, ..report(hours, run, &[("ann", 1)]) };
    record(&log, "killed", open(0, 1));
    record(&log, "full", v1::CallReport { is_partial: true, ..report(0, 1, &[]) });
    record(&log, "up", open(2, 1));
    record(&log, "away", open(2, 1));
    let expected = ["0 unfinished killed", "0 partial full", "1 no_reports ", "2 unfinished away"];
    assert_eq!(gaps(&ask(&log, 2, |_| ())), expected);
    assert_eq!(gaps(&ask(&log, 2, |request| request.service = "web".into())), expected[1..3]);
    record(&log, "up", open(2, 2));
    assert_eq!(gaps(&ask(&log, 2, |_| ()))[3], "2 unfinished away,up");
}

#[test]
fn a_worker_speaks_only_for_its_services_and_for_recent_hours() {
    let (log, _dir) = manager();
    let reports =
        vec![report(100, 1, &[("ann", 1)]), report(0, 1, &[("old", 1)]), report(200, 1, &[("early", 1)])];
    log.record(&"web-1".parse().unwrap(), &["web"], reports, at(100));
    log.save();
    let list = ask(&log, 200, |_| ());
    assert_eq!(rows(&list), ["web-1 ann 1"]);
    assert!(gaps(&list).contains(&"100 partial web-1".to_owned()));
}

#[test]
fn i6_a_worker_with_endless_callers_or_processes_displaces_no_other() {
    let (log, _dir) = manager();
    record(&log, "quiet", report(0, 1, &[("ann", 1)]));
    let names = Vec::from_iter((0..6_000).map(|number| format!("{number}{}", "x".repeat(200))));
    let runs = names
        .chunks(3)
        .zip(1..)
        .map(|(names, run)| report(0, run, &Vec::from_iter(names.iter().map(|name| (&**name, 1)))));
    log.record(&"loud".parse().unwrap(), &["db"], runs.collect(), at(0));
    log.save();
    assert!(fs::metadata(log.path(NOON)).unwrap().len() <= ACCESS_LOG_HOUR_BYTES_MAX as u64);
    let list = ask(&log, 0, |request| request.caller = "ann".into());
    assert_eq!((rows(&list), gaps(&list)), (vec!["db ann 1".to_owned()], vec!["0 partial loud".to_owned()]));
}

#[test]
fn a_damaged_file_is_a_gap_until_it_is_copied_again_and_an_old_one_is_deleted() {
    let [(first, dir), (second, _b)] = [manager(), manager()];
    record(&second, "db-1", report(0, 1, &[("ann", 2)]));
    copy(&first, &second, 0);
    let mut bytes = fs::read(first.path(NOON)).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(first.path(NOON), bytes).unwrap();
    let first = AccessLog::new(dir.path());
    assert_eq!(gaps(&ask(&first, 0, |_| ())), ["0 no_reports "]);
    copy(&first, &second, 0);
    first.delete_old(at(90 * 24));
    assert_eq!(rows(&ask(&first, 0, |_| ())), ["db ann 2"]);
    first.delete_old(at(90 * 24 + 1));
    copy(&first, &second, 90 * 24 + 1);
    assert!(!first.path(NOON).exists());
}

#[test]
fn reports_wait_while_the_disk_fails() {
    let (log, _dir) = manager();
    fs::write(&log.folder, "").unwrap();
    record(&log, "db-1", report(0, 1, &[("ann", 2)]));
    assert!(ask(&log, 0, |_| ()).notes[0].contains("cannot write"));
    fs::remove_file(&log.folder).unwrap();
    log.save();
    let list = ask(&log, 0, |_| ());
    assert_eq!((rows(&list), list.notes), (vec!["db ann 2".to_owned()], Vec::new()));
}

#[test]
fn the_format_of_a_file_has_not_changed() {
    let mut hour = Hour::new(NOON);
    let sum = v1::CallSum {
        listener: "l".into(),
        caller: "c".into(),
        connections: 3,
        first_at: NOON + 4,
        last_at: NOON + 5,
        ..Default::default()
    };
    hour.merge_report(
        "w",
        &v1::CallReport { hour: NOON, run: 9, is_final: true, is_partial: false, sums: vec![sum] },
    );
    let expected = b"\x08\x80\xa4\xa7\xda\x06\x12\x01w\x12\x00\x12\x01l\x12\x01c\x1a\x0d\x10\x09\x18\x01\x22\x07\x01\x02\x03\x01\x03\x04\x05";
    assert_eq!(hour.into_file().1, [&certus_pki::Sha256::of(expected).as_bytes()[..8], expected].concat());
}
