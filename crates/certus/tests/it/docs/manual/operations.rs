//! Runs the commands of the reference, and checks the configurations outside the proxy's guides.

use std::os::unix::fs::symlink;

use serde_json::Value;
use test_requirements::{has_program, has_python_module};

use super::Reader;
use crate::support::pages::{block_with, blocks_from};
use crate::support::repository::repository;

const WORKERS: &str = "docs/workers.md";
const CONFIGURATION: &str = "docs/reference/configuration.md";

impl Reader {
    /// Runs the only block of a page that contains `text`, whatever its language.
    #[track_caller]
    fn run_block(&self, page: &str, text: &str) -> String {
        self.output_of(&block_with(page, text))
    }

    #[track_caller]
    fn json_of(&self, command: &str) -> Value {
        serde_json::from_str(&self.output_of(&format!("{command} --json"))).unwrap()
    }
}

#[test]
fn the_configurations_of_other_pages_pass_the_check() {
    let reader = Reader::with_service(&["7443"]);
    reader.create_files();
    reader.output_of("certus cert agent public --dns www.example.org --ca tls");
    let mut configs = blocks_from(CONFIGURATION, "### `allow`", "yaml");
    configs.push(block_with(WORKERS, "token_file:"));
    // A part of a worker's file.
    configs.push(format!("managers: [certus:7443]\n{}", block_with("docs/kubernetes.md", "id: by-name")));
    configs.push(block_with("README.md", "listeners:"));
    let _manager = reader.start_manager("");
    let token = reader.output_of("certus token create");
    reader.world.write_secret("token", &token);
    let variables = "TLS_CA=$(cat tls/ca.crt) TLS_CERT=$(cat tls/agent.crt) TLS_KEY=$(cat tls/agent.key)";
    for config in configs {
        reader.world.write("certus.yaml", &config.replace("/etc/certus/", ""));
        reader.output_of(&format!("{variables} certus config check certus.yaml"));
    }
}

#[test]
fn a_first_configuration_is_written_and_checked_as_written() {
    let mut reader = Reader::new(&[]);
    // Without a terminal, the answers are options.
    reader.substitute("certus init", "certus init --self-signed");
    reader.run_block(CONFIGURATION, "certus config schema");
    reader.run_block("docs/services.md", "certus config check");
}

#[test]
fn prometheus_accepts_its_configuration() {
    if !has_program("promtool") {
        return;
    }
    let reader = Reader::new(&[]);
    let rules = repository().join("deploy/prometheus").display().to_string();
    let config = block_with("docs/observing.md", "scrape_configs:").replace("/etc/prometheus/certus", &rules);
    reader.world.write("prometheus.yaml", &config);
    assert!(reader.output_of("promtool check config prometheus.yaml").contains("rules found"));
}

#[test]
fn the_reference_reads_the_metrics_and_failures_of_a_worker_as_written() {
    if !has_program("curl") {
        return;
    }
    let mut reader = Reader::new(&["7443", "9744"]);
    for (old, new) in [("sudo -u certus ", ""), ("/var/lib/certus/", ""), ("DIR", "worker")] {
        reader.substitute(old, new);
    }
    let _manager = reader.start_manager("");
    reader.output_of("certus token create --id web-1 > token");
    let start = "exec certus worker start --manager 127.0.0.1:7443 --token-file token --id web-1 --data-dir worker --metrics-listen 127.0.0.1:9744";
    let _worker = reader.start(start, "worker");
    assert!(reader.run_block("docs/reference/metrics.md", "--unix-socket").contains("certus_cluster_info"));
    reader.run_block("docs/reference/alerts.md", "certus node failures");
}

#[test]
fn a_certificate_is_verified_by_the_strict_rules_as_written() {
    let reader = Reader::new(&[]);
    reader.output_of("certus cert ca -o .; certus cert agent web --dns web.internal --ca .");
    reader.output_of("certus ca crl --ca . --output ca.crl");
    reader.run_block("docs/reference/certificate-rules.md", "cert verify");
}

#[test]
fn python_lists_certificates_as_written() {
    if !has_python_module("grpc_tools") || !has_python_module("grpclib") {
        return;
    }
    let mut reader = Reader::new(&["7443"]);
    reader.substitute("pip install", "# pip install");
    for folder in ["crates", "examples"] {
        symlink(repository().join(folder), reader.world.path(folder)).unwrap();
    }
    let _manager = reader.start_manager("");
    assert!(reader.run_block("docs/reference/api.md", "list_certificates.py").contains("manager/"));
}

#[test]
fn the_url_for_new_users_has_the_advertised_address_also_on_the_managers_machine() {
    let reader = Reader::new(&["7443"]);
    let init =
        "certus cluster init --name prod --data-dir m1 --listen 127.0.0.1:7443 --advertise m1.invalid:7443";
    assert!(!reader.output_of(&format!("{init} --no-start")).contains("this machine only"));
    let _manager = reader.start("exec certus manager start --data-dir m1", "m1");
    for _ in ["before it has stored the address", "afterwards"] {
        let url = reader.json_of("certus cluster status")["login_url"].clone();
        assert!(url.as_str().unwrap().starts_with("certus://m1.invalid:"), "{url}");
    }
}
