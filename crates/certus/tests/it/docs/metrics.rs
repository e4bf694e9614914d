//! Compares `docs/reference/metrics.md` with the metrics of daemons, and the dashboard and alert rules with the page.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;

use crate::support::harness::{World, answers, is_reached, open, port, service, until};
use crate::support::repository::repository;

/// Metric names with their types.
type Names = BTreeMap<String, String>;

/// Returns the documented metrics.
fn documented() -> Names {
    let page = fs::read_to_string(repository().join("docs/reference/metrics.md")).unwrap();
    let row = |line: &str| {
        let mut cells = line.strip_prefix("| `certus_")?.split('|').map(str::trim);
        let name = cells.next()?.trim_end_matches('`').to_owned();
        Some((format!("certus_{name}"), cells.next()?.to_owned()))
    };
    let second_name = |rest: &str| Some((rest.split_once('`')?.0.to_owned(), "gauge".to_owned()));
    let second_names = page.split("Also as the gauge `").skip(1).filter_map(second_name);
    page.lines().filter_map(row).chain(second_names).collect()
}

fn asked(port: u16) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    assert!(text.starts_with("HTTP/1.1 200"), "{text}");
    text
}

/// Returns the metrics of a daemon by their sample names: counters end in `_total`.
fn exposed(port: u16) -> Names {
    let text = asked(port);
    let family = |line: &str| {
        let (name, kind) = line.strip_prefix("# TYPE ")?.split_once(' ')?;
        let suffix = if kind == "counter" { "_total" } else { "" };
        Some((format!("{name}{suffix}"), kind.to_owned()))
    };
    text.lines().filter_map(family).collect()
}

/// Returns the value of the first sample with this prefix.
fn sample(port: u16, begins: &str) -> Option<f64> {
    asked(port).lines().find_map(|line| line.strip_prefix(begins)?.trim().parse().ok())
}

#[test]
fn the_documented_metrics_are_the_exposed_ones() {
    let world = World::new();
    let (manager_port, second_port, worker_port) = (port(), port(), port());
    let listen = format!("127.0.0.1:{}", port());
    let init = ["cluster", "init", "--name", "prod", "--data-dir", "m1", "--listen", &listen, "--no-start"];
    world.run(&init).ok();
    let manager = |dir: &str, port: u16| {
        let numbers = format!("127.0.0.1:{port}");
        let daemon = world.daemon(&["manager", "start", "--data-dir", dir, "--metrics-listen", &numbers]);
        daemon.ready(&world.path(dir));
        daemon
    };
    let _first = manager("m1", manager_port);
    let token = world.run(&["token", "create", "--role", "manager", "--id", "m2"]).ok().stdout;
    world.write("m2.token", &token);
    let address = format!("127.0.0.1:{}", port());
    let join = ["manager", "join", "--manager", &listen, "--token-file", "m2.token", "--id", "m2"];
    world.run(&[&join[..], &["--data-dir", "m2", "--listen", &address, "--no-start"]].concat()).ok();
    let _second = manager("m2", second_port);
    let _worker = worker(&world, worker_port);
    // A refused call, for a sample with its code: the token is used up.
    let again = ["worker", "start", "--data-dir", "w2", "--id", "web-2", "--token-file", "w1.token"];
    world.run(&[&again[..], &["--manager", &listen]].concat()).failed(1, "CT-2104");

    let leads = || sample(manager_port, "certus_manager_member_behind_entries{manager=\"m2\"} ").is_some();
    until("the leader knows how far the other is", leads, || asked(manager_port));
    let clock = || {
        sample(second_port, "certus_manager_clock_offset_seconds{manager=").is_some()
            || sample(manager_port, "certus_manager_clock_offset_seconds{manager=\"m2\"} ").is_some()
    };
    until("the clocks are known", clock, || asked(manager_port));
    assert!(sample(manager_port, "certus_manager_leading ") == Some(1.0), "{}", asked(manager_port));
    let info = "certus_cluster_info{cluster=\"prod\",role=\"worker\",id=\"web-1\",";
    assert!(asked(worker_port).contains(info), "{}", asked(worker_port));
    assert!(sample(manager_port, "certus_manager_commit_duration_seconds_count ").unwrap() > 0.0);
    assert!(sample(manager_port, "certus_manager_store_bytes{file=\"log.redb\"} ").unwrap() > 0.0);

    let mut given = exposed(manager_port);
    given.extend(exposed(second_port));
    given.extend(exposed(worker_port));
    let documented = documented();
    let unknown: Vec<_> = given.iter().filter(|(name, kind)| documented.get(*name) != Some(kind)).collect();
    assert!(unknown.is_empty(), "not on the page, or with another type: {unknown:?}");
    let missing: BTreeSet<String> =
        documented.keys().filter(|name| !given.contains_key(*name)).cloned().collect();
    assert_eq!(missing, RARE.iter().map(|name| (*name).to_owned()).collect::<BTreeSet<_>>());
    let samples = [manager_port, second_port, worker_port].map(asked).concat();
    the_files_select_what_is_there(&samples);
    // Nothing has failed yet, and every series of the rules exists.
    for name in used(&fs::read_to_string(repository().join("deploy/prometheus/alerts.yaml")).unwrap()) {
        assert!(samples.lines().any(|line| line.starts_with(&name)), "{name} has no sample\n{samples}");
    }
}

/// These appear only when a peer was accepted after its certificate expired, and with `acme`. No alert uses them.
const RARE: [&str; 3] = [
    "certus_acme_failures_total",
    "certus_acme_renewal_due_timestamp_seconds",
    "certus_expired_admitted_total",
];

/// Checks the selectors of the dashboard, the rules and their tests against samples: the labels exist, and so
/// do values of fixed sets.
fn the_files_select_what_is_there(samples: &str) {
    let there: BTreeSet<Selected> = samples.lines().flat_map(selected).collect();
    let labels: BTreeSet<(&str, &str)> = there.iter().map(|one| (&*one.metric, &*one.label)).collect();
    for file in ["grafana/certus.json", "prometheus/alerts.yaml", "prometheus/alerts.test.yaml"] {
        let text = fs::read_to_string(repository().join("deploy").join(file)).unwrap().replace('\\', "");
        let ours = selected(&text).into_iter().filter(|one| !OF_PROMETHEUS.contains(&&*one.label));
        let ours: Vec<Selected> = ours.filter(|one| !RARE.contains(&&*one.metric)).collect();
        assert!(file.contains("certus.json") || !ours.is_empty(), "{file} selects nothing");
        for one in ours {
            let known = if OPEN.contains(&&*one.label) {
                labels.contains(&(&*one.metric, &*one.label))
            } else {
                there.contains(&one)
            };
            assert!(known, "{file}: {one:?} is not among the samples\n{samples}");
        }
    }
}

/// Labels that Prometheus adds.
const OF_PROMETHEUS: [&str; 2] = ["instance", "job"];
/// Labels whose values are names chosen by users, or bucket sizes.
const OPEN: [&str; 5] = ["manager", "source", "name", "le", "cluster"];

/// One label of a metric with its value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Selected {
    metric: String,
    label: String,
    value: String,
}

/// Returns the label selectors of our metrics, for example `certus_x{label="value"}`.
fn selected(text: &str) -> Vec<Selected> {
    let mut all = Vec::new();
    for rest in text.split("certus_").skip(1) {
        let Some((name, braces)) = rest.split_once('{') else { continue };
        if !name.chars().all(|c| c.is_ascii_lowercase() || c == '_') {
            continue;
        }
        let inside = braces.split('}').next().unwrap_or_default();
        for one in inside.split("\",").filter(|one| !one.is_empty()) {
            let (label, value) = one.split_once(['=', '~']).unwrap_or_else(|| panic!("{one} in {inside}"));
            all.push(Selected {
                metric: format!("certus_{name}"),
                label: label.trim_end_matches('!').trim().to_owned(),
                value: value.trim_start_matches('~').trim_matches('"').to_owned(),
            });
        }
    }
    all
}

/// Starts a worker that has all metrics: a used service, a permissive listener, a connected peer,
/// certificates from files.
fn worker(world: &World, numbers: u16) -> crate::support::harness::Daemon {
    let (served, local, clear) = (port(), port(), port());
    // Any certificate in files works: use the manager's.
    let certs = fs::read_dir(world.path("m1/certs")).unwrap().next().unwrap().unwrap().path();
    let config = format!(
        "certificates: [{{names: [web.internal], dir: web}}]
listeners:
  - {{name: web, transport: tcp, address: '127.0.0.1:{served}', forward: '127.0.0.1:{service}',
     allow: 'spiffe://prod/worker/web-1'}}
  - {{name: open, transport: tcp, address: '127.0.0.1:{clear}', forward: '127.0.0.1:{service}',
     allow: [any, plaintext], tls: {{mtls: permissive, mtls_until: '2099-01-01'}}}}
  - {{name: files, transport: tcp, address: '127.0.0.1:{files}', forward: '127.0.0.1:{service}',
     allow: any, tls: {{cert: '{certs}/node.crt', key: '{certs}/node.key', ca: '{certs}/ca.crt'}}}}
  - {{name: lists, transport: tcp, address: '127.0.0.1:0', tls: {{ca: pki/ca.crt, crl: pki/ca.crl}}}}
peers:
  - {{name: self, transport: tcp, id: 'spiffe://prod/worker/web-1', address: '127.0.0.1:{served}',
     listen: '127.0.0.1:{local}'}}
  - {{name: link, transport: tcp, id: 'spiffe://prod/worker/web-1', address: '127.0.0.1:{served}'}}
watch_ct: {{names: [example.test], service: 'https://127.0.0.1:{closed}/v1', ca: '{certs}/ca.crt'}}
",
        closed = port(),
        service = service(),
        files = port(),
        certs = certs.display(),
    );
    world.run(&["cert", "ca", "-o", "pki"]).ok();
    world.run(&["ca", "crl", "--ca", "pki"]).ok();
    world.write("w1.yaml", &config);
    world.token("w1.token", &["--san", "web.internal"]);
    let address = world.manager_address();
    let numbers_at = format!("127.0.0.1:{numbers}");
    let start = ["worker", "start", "--data-dir", "w1", "--id", "web-1", "--config", "w1.yaml"];
    let more = ["--manager", &address, "--token-file", "w1.token", "--metrics-listen", &numbers_at];
    let worker = world.daemon(&[&start[..], &more].concat());
    worker.ready(&world.path("w1"));
    until("the service is reached", || is_reached(local), || worker.log());
    assert!(answers(&mut open(clear)), "{}", worker.log());
    // A health check sends nothing.
    drop(std::net::TcpStream::connect(("127.0.0.1", served)).unwrap());
    let counted = || asked(numbers).contains("certus_silent_connections_total{");
    until("the health check is counted", counted, || worker.log());
    let counted =
        || sample(numbers, "certus_carried_bytes_total{side=\"client\",direction=\"back\"} ") > Some(0.0);
    until("the carried bytes are counted", counted, || asked(numbers));
    for histogram in ["certus_handshake_duration_seconds", "certus_proxy_setup_duration_seconds"] {
        for side in ["client", "server"] {
            let sum = sample(numbers, &format!("{histogram}_sum{{side=\"{side}\"}} "));
            assert!(sum > Some(0.0), "{histogram}, {side}\n{}", asked(numbers));
        }
    }
    worker
}

#[test]
fn metrics_are_served_on_loopback_only() {
    let world = World::new();
    let words = ["agent", "start", "--data-dir", "a1", "--metrics-listen"];
    let said = world.run(&[&words[..], &["0.0.0.0:0"]].concat());
    let said = said.failed(1, "CT-3104").stderr;
    assert!(said.contains("the address for metrics 0.0.0.0:0 cannot be used"), "{said}");
    assert!(said.contains("--metrics-open"), "{said}");
}

/// Returns our metric names in a text, without the suffixes of histograms.
fn used(text: &str) -> BTreeSet<String> {
    let is_part = |c: char| c.is_ascii_lowercase() || c == '_' || c.is_ascii_digit();
    let words = text.split(|c: char| !is_part(c)).filter(|word| word.starts_with("certus_"));
    words.map(|word| word.trim_end_matches("_bucket").to_owned()).collect()
}

mod static_checks {
    use super::*;

    #[test]
    fn the_dashboard_and_the_rules_use_documented_metrics() {
        let documented = documented();
        assert!(documented.len() > 40, "{documented:?}");
        for file in ["grafana/certus.json", "prometheus/alerts.yaml", "prometheus/alerts.test.yaml"] {
            let text = fs::read_to_string(repository().join("deploy").join(file)).unwrap();
            let used = used(&text);
            assert!(used.len() > 8, "{file}: {used:?}");
            let strangers: Vec<_> = used.iter().filter(|name| !documented.contains_key(*name)).collect();
            assert!(strangers.is_empty(), "{file}: {strangers:?}");
        }
        let board = fs::read_to_string(repository().join("deploy/grafana/certus.json")).unwrap();
        let board: serde_json::Value = serde_json::from_str(&board).unwrap();
        let panels = board["panels"].as_array().unwrap();
        let ids: BTreeSet<i64> = panels.iter().map(|panel| panel["id"].as_i64().unwrap()).collect();
        assert_eq!(ids.len(), panels.len());
        for panel in panels.iter().filter(|panel| panel["type"] != "row") {
            let place = &panel["gridPos"];
            assert!(place["x"].as_i64().unwrap() + place["w"].as_i64().unwrap() <= 24, "{panel:#}");
            assert!(!panel["targets"].as_array().unwrap().is_empty(), "{panel:#}");
        }
    }
}
