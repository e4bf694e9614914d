//! A real Prometheus scrapes a cluster by the manual's recipe.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::Value;
use test_requirements::has_program;

use crate::support::cluster::Group;
use crate::support::harness::{World, port, until};
use crate::support::repository::repository;

fn fetch(world: &World, url: &str) -> String {
    world.shell(&format!("curl -s --noproxy '*' '{url}'")).stdout
}

#[test]
fn prometheus_scrapes_all_nodes_over_mutual_tls_and_finds_a_new_worker() {
    if !has_program("prometheus") || !has_program("curl") {
        return;
    }
    let mut group = Group::of_three();
    let serving = ["--metrics-for", "monitor", "--metrics-tls-listen", "0.0.0.0:0"];
    for id in ["m1", "m2", "m3"] {
        group.take(id).end();
        group.start_with(id, &serving);
        group.ready(id);
    }
    let world = &group.world;
    let worker = |id: &str, options: &[&str]| {
        let token = format!("{id}.token");
        world.token(&token, &["--id", id]);
        group.start_worker(id, &[&["--token-file", &token], options].concat())
    };
    let [local, other, web] = [port(), port(), port()].map(|port| format!("127.0.0.1:{port}"));
    let _monitor = worker("monitor", &["--metrics-listen", &local]);
    let _first = ["web-1", "web-2", "db-1"].map(|id| worker(id, &serving));

    let guide = std::fs::read_to_string(repository().join("docs/observing.md")).unwrap();
    let recipe = guide.split("```yaml\n").find(|block| block.contains("http_sd_configs")).unwrap();
    let rules = repository().join("deploy/prometheus").display().to_string();
    let recipe = recipe.split("```").next().unwrap().replace("/etc/prometheus/certus", &rules);
    let recipe =
        recipe.replace("127.0.0.1:9744/targets'", &format!("{local}/targets', refresh_interval: 1s"));
    let config = world.write("prometheus.yaml", &format!("global: {{scrape_interval: 3s}}\n{recipe}"));
    let mut prometheus = Command::new("prometheus");
    prometheus.arg("--config.file").arg(config).arg("--storage.tsdb.path").arg(world.path("tsdb"));
    prometheus.args(["--web.listen-address", &web]);
    let prometheus = world.daemon_with(prometheus);
    let scraped = || {
        let found: Value =
            serde_json::from_str(&fetch(world, &format!("{web}/api/v1/query?query=certus_ready")))
                .unwrap_or_default();
        let series = found["data"]["result"].as_array().into_iter().flatten();
        BTreeSet::from_iter(series.map(|one| one["metric"]["instance"].as_str().unwrap().to_owned()))
    };
    let wait_for = |names: &str| {
        let expected = BTreeSet::from_iter(names.split(' ').map(str::to_owned));
        until(
            names,
            || scraped() == expected,
            || fetch(world, &format!("{web}/api/v1/targets")) + &prometheus.log(),
        );
    };
    let all = "manager/m1 manager/m2 manager/m3 worker/monitor worker/web-1 worker/web-2 worker/db-1";
    wait_for(all);
    let _new = worker("web-3", &serving);
    wait_for(&format!("{all} worker/web-3"));
    assert!(fetch(world, &format!("{local}/metrics/manager/m2")).contains("certus_manager_alarms"));

    // Another worker learns of no target, and the port refuses both it and a client without a certificate.
    let _other = worker("other", &["--metrics-listen", &other]);
    let targets: Value = serde_json::from_str(&fetch(world, &format!("{other}/targets"))).unwrap();
    assert_eq!(targets.as_array().unwrap().len(), 1, "{targets}");
    let at = format!("127.0.0.1:{}", port());
    let node = worker("closed", &["--metrics-for", "monitor", "--metrics-tls-listen", &at]);
    let directly = |id: &str| {
        let identity = if id.is_empty() {
            String::new()
        } else {
            format!("--cert $(find {id} -name node.crt) --key $(find {id} -name node.key)")
        };
        world
            .shell(&format!("curl -sk --noproxy '*' {identity} https://{at}/metrics"))
            .stdout
            .contains("certus_ready")
    };
    assert_eq!(["monitor", "other", ""].map(directly), [true, false, false], "{}", node.log());
    world.line("cert revoke monitor --wait").ok();
    assert!(!directly("monitor"));
}
