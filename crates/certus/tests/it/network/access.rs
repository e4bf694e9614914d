//! The cluster's access rules, with real calls: `apply`, its dry run, `access list`, `access suggest` and `explain`.

use std::fs;
use std::io::Read;
use std::net::TcpStream;

use certus_testkit::rng::SeededRng;
use serde_json::Value;

use super::backends::{Backend, answering, call, hold, until_answering};
use super::services::{caller, json, start, worker};
use crate::support::cluster::Group;
use crate::support::harness::{Daemon, Said, port, until};

const API: &str = "{to: service:pay, from: service:api}";
const JOB: &str = "{to: service:pay, from: spiffe://prod/worker/job}";

/// Starts a replica of `pay`, whose listener has these further keys.
fn replica(group: &Group, id: &str, at: &str, more: &str) -> (Daemon, Backend) {
    let backend = Backend::new(id);
    let config =
        format!("listeners: [{{service: pay, address: {}, forward: {}, {more}}}]", port(), backend.port);
    (worker(group, id, "pay", at, &config), backend)
}

fn apply(group: &Group, rules: &[&str], options: &str) -> Said {
    group.world.write("cluster.yaml", &format!("access: [{}]", rules.join(", ")));
    group.world.line(format!("apply cluster.yaml {options}").trim_end())
}

#[track_caller]
fn assert_cut(mut stream: TcpStream) {
    let read = stream.read(&mut [0]);
    let is_end = |error: &std::io::Error| error.kind() == std::io::ErrorKind::ConnectionReset;
    assert!(read.as_ref().map_or_else(is_end, |bytes| *bytes == 0), "{read:?}");
}

fn is_admitted(local: u16) -> bool {
    !call(local).is_empty()
}

#[test]
fn a_rule_admits_a_caller_and_its_removal_cuts_the_connections_at_all_replicas() {
    let group = Group::of_three();
    let world = &group.world;
    let _replicas =
        [replica(&group, "a", "m2", "transport: tcp"), replica(&group, "b", "m3", "transport: h2")];
    let (api, local) = caller(&group, "api-1", "api", "m1");
    until("both replicas are listed", || json(&group, "service info pay")["up"] == 2, || group.logs());
    assert!(!is_admitted(local));
    let explained = || world.line("explain api-1 a").stdout;
    until("explain names the missing rule", || explained().contains(&format!("add `{API}`")), explained);

    assert_eq!(apply(&group, &[API], "--dry-run").code, 3);
    assert!(!is_admitted(local));
    apply(&group, &[API, JOB], "").ok();
    until_answering(local, &["a", "b"], || api.log());
    until("explain names the rule", || explained().contains("`service:api -> service:pay`"), explained);

    // Neither the file again nor its export changes anything.
    assert_eq!(apply(&group, &[JOB, API], "--json").ok().json()["differs"], false);
    world.write("export.yaml", &world.line("apply --export").ok().stdout);
    world.line("apply export.yaml --dry-run").ok();

    let held = Vec::from_iter((0..4).map(|_| hold(local)));
    let plan = || apply(&group, &[JOB], "--dry-run --json").json();
    let is_reported = || plan()["changes"][0]["connections"].as_u64() >= Some(2);
    until("the plan has the connections", is_reported, || plan().to_string());
    assert_eq!(plan()["changes"][0]["callers"], serde_json::json!(["spiffe://prod/worker/api-1"]));
    let applied = apply(&group, &[JOB], "--json").ok().json();
    assert!(applied["enforcement"]["cut_connections"].as_u64() >= Some(2), "{applied}");
    assert_eq!(answering(local), [""]);
    assert!(!explained().contains("the cluster has the rule"));
    held.into_iter().for_each(assert_cut);

    let audit = json(&group, "cluster audit --event access_changed --node service:api").to_string();
    assert!(audit.contains("removed") && audit.contains("added"), "{audit}");
    apply(&group, &[], "").failed(2, "CT-5101");
    assert_eq!(json(&group, "access list")["access"][0]["state"], "enforced");
    apply(&group, &[], "--yes").ok();
    assert_eq!(json(&group, "access list")["access"], serde_json::json!([]));
}

#[test]
fn a_worker_gets_missed_rules_first_and_enforces_the_stored_ones_without_a_manager() {
    let mut group = Group::of_one(&[]);
    let (pay, _backend) = replica(&group, "a", "m1", "transport: tcp");
    let [(api, by_api), (job, by_job)] =
        [caller(&group, "api-1", "api", "m1"), caller(&group, "job", "", "m1")];
    apply(&group, &[API], "").ok();
    until_answering(by_api, &["a"], || api.log());

    assert_eq!(pay.end(), 0);
    assert!(apply(&group, &[JOB], "").ok().stdout.contains("offline   a"));
    for line in ["apply cluster.yaml --dry-run", "access list --to pay"] {
        assert!(
            group.world.line(line).ok().stdout.contains("a may enforce earlier rules: offline"),
            "{line}"
        );
    }
    let pay = start(&group, "a");
    assert!(!is_admitted(by_api));
    until_answering(by_job, &["a"], || job.log());

    group.kill("m1");
    assert_eq!(pay.end(), 0);
    let pay = start(&group, "a");
    until_answering(by_job, &["a"], || pay.log());
    assert!(!is_admitted(by_api));

    group.start("m1");
    let rule_until =
        |secs| JOB.replace('}', &format!(", until: {}}}", certus_pki::UnixTime::from_secs(secs)));
    until(
        "the worker is back",
        || apply(&group, &[JOB], "--json").json()["enforcement"]["offline"] == serde_json::json!([]),
        || pay.log(),
    );
    let held = hold(by_job);
    let ends_at = certus_client::view::format::now().secs() + 10;
    apply(&group, &[&rule_until(ends_at)], "").ok();
    group.kill("m1");
    assert_cut(held);
    assert!(certus_client::view::format::now().secs() >= ends_at, "{}", pay.log());
    assert!(!is_admitted(by_job));
}

#[test]
fn a_restore_brings_no_removed_rule_back() {
    let mut group = Group::of_one(&[]);
    let (pay, _backend) = replica(&group, "a", "m1", "transport: tcp");
    let [(_api, by_api), (job, by_job)] =
        [caller(&group, "api-1", "api", "m1"), caller(&group, "job", "", "m1")];
    apply(&group, &[API, JOB], "").ok();
    group.world.write_secret("pass", "correct horse\n");
    group.world.line("cluster backup b --data-dir m1 --passphrase-file pass").ok();
    apply(&group, &[JOB], "").ok();

    group.kill("m1");
    fs::remove_dir_all(group.world.path("m1")).unwrap();
    group.world.line("cluster restore b --data-dir m1 --passphrase-file pass").ok();
    group.start("m1");
    assert_eq!(pay.end(), 0);
    let pay = start(&group, "a");
    let states = || {
        let rows = json(&group, "access list")["access"].as_array().cloned().unwrap_or_default();
        Vec::from_iter(rows.iter().map(|row| row["state"].clone()))
    };
    until("the replica reports", || states() == ["withheld", "withheld", "enforced"], || pay.log());
    until_answering(by_job, &["a"], || job.log());
    assert!(!is_admitted(by_api));
    let asks_for_apply = || group.world.line("cluster status").stdout.contains("certus apply FILE");
    assert!(asks_for_apply());
    let log = || group.world.line("access log").stdout;
    until("the log names its loss", || log().contains("from before the restore may be lost"), log);

    // The backup's own rules would let the caller back in, and the dry run says so.
    let stale = apply(&group, &[API, JOB], "--dry-run");
    assert!(
        stale.code == 3
            && stale.stdout.contains("admits service:api at service:pay, which its replicas refuse"),
        "{}",
        stale.stdout
    );
    apply(&group, &[JOB], "").ok();
    assert!(!asks_for_apply() && is_admitted(by_job) && !is_admitted(by_api));
    apply(&group, &[API], "").ok();
    assert!(!is_admitted(by_job));
}

#[test]
fn a_compromised_admin_leaves_a_step_until_the_file_is_applied_again() {
    let group = Group::of_one(&[]);
    let world = &group.world;
    apply(&group, &[JOB], "").ok();
    world.line("--home eve cluster operators create --data-dir m1 --id eve").ok();
    world.write("evil.yaml", &format!("access: [{JOB}, {API}]"));
    world.line("--home eve apply evil.yaml").ok();
    world.line("cert revoke client/eve --reason key-compromise").ok();
    let asks_for_apply = || world.line("cluster status").stdout.contains("certus apply FILE");
    assert!(asks_for_apply());
    assert!(apply(&group, &[JOB], "--dry-run").stdout.starts_with("- service:api -> service:pay"));
    apply(&group, &[JOB], "").ok();
    assert!(!asks_for_apply());
}

#[test]
fn suggested_rules_replace_an_allow_without_a_failed_call() {
    let group = Group::of_one(&[]);
    let world = &group.world;
    let (_pay, _backend) = replica(&group, "a", "m1", "allow: any");
    let callers =
        [("api-1", "api"), ("job", ""), ("idle", "")].map(|(id, service)| caller(&group, id, service, "m1"));
    callers[..2].iter().for_each(|(worker, local)| until_answering(*local, &["a"], || worker.log()));
    let suggested = || world.line("access suggest").ok().stdout;
    until("both callers are suggested", || suggested().matches("from:").count() == 2, suggested);
    world.write("cluster.yaml", &suggested());
    assert!(world.line("apply cluster.yaml").ok().stdout.contains("has its own `allow`"));
    assert!(is_admitted(callers[2].1));

    let without = fs::read_to_string(world.path("a.yaml")).unwrap().replace("allow: any", "");
    world.write("a.yaml", &without);
    let shadow = world.line("node shadow --config a.yaml --data-dir a --json").json();
    assert_eq!(
        Vec::from_iter(shadow["refused"].as_array().unwrap().iter().map(|one| &one["connection"]["peer"])),
        ["spiffe://prod/worker/idle"]
    );
    world.line("node reload --data-dir a").ok();
    assert_eq!(callers.each_ref().map(|(_, local)| is_admitted(*local)), [true, true, false]);
    // The listener that the reload has replaced still has the first connections, and follows the rules too.
    let held = hold(callers[0].1);
    apply(&group, &[JOB], "").ok();
    assert_cut(held);
}

/// Returns a random condition, and whether it admits each of `api-1`, `api-2` and `job`.
fn condition(rng: &mut SeededRng, depth: u32) -> (String, [bool; 3]) {
    const SINGLES: [(&str, [bool; 3]); 5] = [
        ("service:api", [true, true, false]),
        ("service:other", [false; 3]),
        ("spiffe://prod/worker/api-2", [false, true, false]),
        ("spiffe://prod/worker/job", [false, false, true]),
        ("'uri:spiffe://prod/worker/api-1*'", [true, false, false]),
    ];
    if depth == 0 {
        let (text, admits) = SINGLES[rng.below(5) as usize];
        return (text.to_owned(), admits);
    }
    let ((first, a), (second, b)) = (condition(rng, depth - 1), condition(rng, 0));
    match rng.below(3) {
        0 => (format!("{{not: {first}}}"), a.map(|admits| !admits)),
        1 => (format!("{{all: [{first}, {second}]}}"), [0, 1, 2].map(|at| a[at] && b[at])),
        _ => (format!("[{first}, {second}]"), [0, 1, 2].map(|at| a[at] || b[at])),
    }
}

#[test]
fn the_dry_run_the_list_and_explain_agree_with_real_calls() {
    const IDS: [&str; 3] = ["api-1", "api-2", "job"];
    let group = Group::of_one(&[]);
    let (_pay, _backend) = replica(&group, "a", "m1", "transport: tcp");
    let callers = IDS.map(|id| caller(&group, id, if id == "job" { "" } else { "api" }, "m1"));
    let mut rng = SeededRng::new(1);
    let generated =
        std::iter::repeat_with(|| condition(&mut rng, 2)).filter(|(_, admits)| *admits != [true; 3]);
    for (from, expected) in generated.take(8) {
        apply(&group, &["{to: pay, from: any}"], "").ok();
        callers.iter().for_each(|(worker, local)| until_answering(*local, &["a"], || worker.log()));
        let rule = format!("{{to: pay, from: {from}}}");
        let shut_out = Value::from_iter(
            IDS.iter()
                .zip(expected)
                .filter(|(_, is_in)| !is_in)
                .map(|(id, _)| format!("spiffe://prod/worker/{id}")),
        );
        let plan = || apply(&group, &[&rule], "--dry-run --json").json();
        until(
            "the plan names the callers",
            || plan()["changes"][0]["callers"] == shut_out,
            || plan().to_string(),
        );
        let added = Vec::from_iter(
            plan()["changes"].as_array().unwrap()[1..].iter().map(|change| change["from"].clone()),
        );
        apply(&group, &[&rule], "").ok();
        assert_eq!(callers.each_ref().map(|(_, local)| is_admitted(*local)), expected, "{from}");
        let listed = json(&group, "access list --to pay");
        assert_eq!(
            Vec::from_iter(listed["access"].as_array().unwrap().iter().map(|row| row["from"].clone())),
            added
        );
        let explained = || IDS.map(|id| group.world.line(&format!("explain {id} a")).code == 0);
        until("explain agrees", || explained() == expected, || format!("{from}: {:?}", explained()));
    }
}

#[test]
fn the_dry_run_knows_an_application_by_its_common_name() {
    let group = Group::of_one(&[]);
    let (world, backend, at) = (&group.world, Backend::new("a"), port());
    world.line("cluster bundle --output ca.crt").ok();
    let listener = format!(
        "service: pay, transport: tcp, address: {at}, forward: {}, tls: {{ca: ca.crt}}",
        backend.port
    );
    let _pay = worker(&group, "a", "pay", "m1", &format!("listeners: [{{{listener}}}]"));
    world.line("cert issue --cluster --role client ann").ok();
    apply(&group, &["{to: pay, from: 'cn:ann'}"], "").ok();
    let config = format!(
        "agent: {{}}\ntls: {{cert: ann.crt, key: ann.key, ca: ca.crt, strict: true}}\n\
         peers: [{{id: 'spiffe://prod/worker/a', transport: tcp, address: '127.0.0.1:{at}', listen: LOCAL}}]"
    );
    let local = port();
    world.write("ann.yaml", &config.replace("LOCAL", &local.to_string()));
    let ann = world.daemon(&["agent", "start", "--data-dir", "agent", "--config", "ann.yaml"]);
    ann.wait_for_log("the agent runs");
    until_answering(local, &["a"], || ann.log());
    let plan = || apply(&group, &[JOB], "--dry-run").stdout;
    until("the plan names her", || plan().contains("would shut out ann"), plan);
}

#[test]
fn ten_thousand_rules_are_one_change_and_a_larger_one_is_refused() {
    let group = Group::of_one(&[]);
    let rules =
        |caller: &str| Vec::from_iter((0..10_000).map(|n| format!("{{to: s{}, from: {caller}{n}}}", n / 10)));
    let run = |rules: Vec<String>| apply(&group, &Vec::from_iter(rules.iter().map(String::as_str)), "--json");
    assert_eq!(run(rules("service:caller-")).ok().json()["changes"].as_array().map(Vec::len), Some(10_000));
    let refused = run(rules("spiffe://prod/worker/w"));
    assert!(refused.code == 2 && (refused.stdout + &refused.stderr).contains("too many rules at once"));
    assert_eq!(run(rules("service:caller-")).ok().json()["differs"], false);
}
