//! A workload as a caller of listeners. It has none of the rights of a node.

use std::fs;
use std::io::Read;
use std::net::TcpListener;
use std::process::Command;

use test_requirements::has_program;

use super::fixture::Site;
use crate::support::harness::{DEADLINE, port, service};

#[test]
fn listeners_know_a_workload_by_its_spiffe_id_until_it_is_revoked() {
    if !has_program("curl") || !has_program("openssl") {
        return;
    }
    let site = Site::new();
    let _manager = site.world.manager();
    site.run("workload allow db --on db-1").ok();
    site.run("workload allow web --on db-1").ok();
    let _host = site.worker("db-1", &site.section(&["db", "web"]));
    let backend = TcpListener::bind("127.0.0.1:0").unwrap();
    let (one, all, workers, proxied, service) = (port(), port(), port(), port(), service());
    let listener = |port: u16, allow: &str, forward: u16| {
        format!(
            "  - {{transport: tcp, address: '127.0.0.1:{port}', forward: '127.0.0.1:{forward}', allow: ['spiffe://prod/{allow}'], \
             proxy_protocol: {{send: {}}}}}\n",
            port == proxied
        )
    };
    let listeners = [
        listener(one, "workload/db", service),
        listener(all, "workload/*", service),
        listener(workers, "worker/*", service),
        listener(proxied, "workload/db", backend.local_addr().unwrap().port()),
    ];
    let node = site.worker("api-1", &format!("listeners:\n{}", listeners.concat()));
    assert!(site.run("config check api-1.yaml").ok().stdout.contains("spiffe://prod/workload/*"));
    site.save("db");
    site.save("web");
    let is_served = |workload: &str, port: u16| {
        site.curl(&format!("--cert {workload}.pem https://127.0.0.1:{port}/")) == "hello"
    };
    assert!(is_served("db", one) && is_served("db", all) && is_served("web", all), "{}", node.log());
    assert!(!is_served("web", one) && !is_served("db", workers));
    node.wait_for_log("spiffe://prod/workload/web");
    let allows = |workload: &str| {
        let steps = site.run(&format!("explain {workload} api-1 --json")).json()["steps"].clone();
        let of_allow = steps.as_array().unwrap().iter().filter(|step| step["about"] == "allow");
        Vec::from_iter(of_allow.map(|step| step["verdict"] == "yes"))
    };
    assert_eq!(
        [allows("workload/db"), allows("web")],
        [[true, true, false, true], [false, true, false, false]]
    );
    assert!(site.run("explain workload/db").ok().stdout.contains("valid certificate on db-1"));

    let mut openssl = Command::new("openssl");
    openssl.args([
        "s_client",
        "-cert",
        "db.pem",
        "-cert_chain",
        "db.pem",
        "-connect",
        &format!("127.0.0.1:{proxied}"),
    ]);
    let caller = site.program("openssl", openssl);
    let connections = || site.run("node connections --data-dir api-1 --json").stdout;
    site.until("the connection is listed", || connections().contains("spiffe://prod/workload/db"));
    let (mut served, _) = backend.accept().unwrap();
    served.set_read_timeout(Some(DEADLINE)).unwrap();
    let mut header = [0; 1024];
    let length = served.read(&mut header).unwrap();
    assert!(String::from_utf8_lossy(&header[..length]).contains("spiffe://prod/workload/db"));

    site.run("workload forbid db --wait").ok();
    caller.ended();
    let is_cut = |line: &str| {
        line.contains("terminated a live connection") && line.contains("spiffe://prod/workload/db")
    };
    site.until("the log names the workload", || node.log().lines().any(is_cut));
    assert!(!is_served("db", one) && is_served("web", all));
    assert_eq!(site.run("explain workload/db api-1 --json").json()["verdict"], "no");
    let failures = || site.run("cluster connections --node workload/db --json").stdout;
    site.until("the refusal is counted under its name", || {
        failures().contains("\"refused\"") && failures().contains("CT-1105")
    });
    site.run("node remove db-1 --yes --wait").ok();
    assert!(!is_served("web", all));
}

#[test]
fn the_certificate_of_a_workload_calls_no_manager_and_starts_no_node() {
    if !has_program("curl") {
        return;
    }
    let site = Site::new();
    let _manager = site.world.manager();
    site.run("workload allow db --on db-1").ok();
    let worker = site.worker("db-1", &site.section(&["db"]));
    site.save("db");
    fs::write(site.world.path("empty"), [0; 5]).unwrap();
    let manager = site.world.manager_address();
    let is_answered = |cert: &str| {
        let options = "-i --http2 -H content-type:application/grpc --data-binary @empty";
        site.curl(&format!("{options} --cert {cert} https://{manager}/certus.v1.Cluster/Bundle"))
            .contains("grpc-status: 0")
    };
    assert!(is_answered("db-1/certs/worker-db-1/node.crt --key db-1/certs/worker-db-1/node.key"));
    assert!(!is_answered("db.pem"));

    assert_eq!(worker.end(), 0);
    let credentials = "db-1/certs/worker-db-1/credentials.pem";
    site.world.write_secret(credentials, &fs::read_to_string(site.world.path("db.pem")).unwrap());
    let said = site.run(&format!("worker start --data-dir db-1 --manager {manager}"));
    assert!(said.code != 0 && said.stderr.contains("error CT-1110"), "{}", said.stderr);
}

#[test]
fn explain_knows_a_workload_as_a_server_by_the_last_call() {
    if !has_program("curl") || !has_program("openssl") {
        return;
    }
    let site = Site::new();
    let _manager = site.world.manager();
    site.run("workload allow db --on db-1").ok();
    let (address, entrance) = (port(), port());
    let peer = format!(
        "{{id: 'spiffe://prod/workload/db', transport: tcp, address: '127.0.0.1:{address}', listen: '127.0.0.1:{entrance}'}}"
    );
    let _caller = site.worker("web-1", &format!("peers: [{peer}]"));
    let says = |verdict: &str| {
        site.until(verdict, || site.run("explain web-1 workload/db --json").json()["verdict"] == verdict);
    };
    says("no");
    let _host = site.worker("db-1", &site.section(&["db"]));
    site.save("db");
    says("unknown");
    let call = || site.curl(&format!("http://127.0.0.1:{entrance}/")).contains("s_server");
    // A failure in the second of the caller's start decides nothing.
    let fails = || !call() && site.run("explain web-1 workload/db --json").json()["verdict"] == "no";
    site.until("the failure decides", fails);
    let mut openssl = Command::new("openssl");
    openssl.args([
        "s_server",
        "-www",
        "-cert",
        "db.pem",
        "-cert_chain",
        "db.pem",
        "-accept",
        &format!("127.0.0.1:{address}"),
    ]);
    let _server = site.program("openssl", openssl);
    site.until("the workload answers", call);
    says("yes");
}
