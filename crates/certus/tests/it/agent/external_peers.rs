//! Servers and clients that are not agents: RSA keys, self-signed certificates, and common names.

use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

use test_requirements::{Bounded, has_program};

use crate::support::harness::{Daemon, World, is_reached, port, service, until};
use crate::support::standalone_agent::start;

/// Runs a command that must succeed, and returns its output.
#[track_caller]
pub(crate) fn certus(world: &World, line: &str) -> String {
    world.run(&line.split_whitespace().collect::<Vec<_>>()).ok().stdout
}

/// The same for OpenSSL.
#[track_caller]
pub(crate) fn openssl(world: &World, line: &str) -> String {
    let mut command = Command::new("openssl");
    let output = command.args(line.split_whitespace()).current_dir(world.path("")).bounded_output().unwrap();
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Returns what curl gets with these options.
fn curl(world: &World, line: &str) -> String {
    let mut command = Command::new("curl");
    command.args(["-s", "--max-time", "60", "--noproxy", "*"]).args(line.split_whitespace());
    String::from_utf8_lossy(&command.current_dir(world.path("")).bounded_output().unwrap().stdout)
        .into_owned()
}

/// Returns whether the listener at `at` serves the holder of `name.crt`.
fn admits(world: &World, at: u16, name: &str) -> bool {
    curl(world, &format!("-k --cert {name}.crt --key {name}.key https://127.0.0.1:{at}/")) == "hello"
}

/// Starts an agent with a listener for each condition.
fn listening<const N: usize>(world: &World, tls: &str, conditions: [&str; N]) -> (Daemon, [u16; N]) {
    let (ports, service) = (conditions.map(|_| port()), service());
    let listeners = conditions.iter().zip(ports).map(|(allow, at)| {
        format!(
            "{{transport: tcp, address: '127.0.0.1:{at}', forward: '127.0.0.1:{service}', allow: {allow}}}"
        )
    });
    let listeners = listeners.collect::<Vec<_>>().join(", ");
    world.write("l.yaml", &format!("tls: {{{tls}, strict: true, mtls: true}}\nlisteners: [{listeners}]"));
    (start(world, "l", Some("l.yaml")).0, ports)
}

const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

/// Makes the self-signed certificates `ca-true`, `ca-false` and `bare`, which has no extensions.
fn self_signed(world: &World, new_key: &str) -> [&'static str; 3] {
    world.write("empty.cnf", "[req]\ndistinguished_name=dn\n[dn]\n");
    let names = "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA";
    let kinds = [
        ("ca-true", format!("{names}:TRUE")),
        ("ca-false", format!("{names}:FALSE")),
        ("bare", String::new()),
    ];
    kinds.map(|(name, extensions)| {
        let files = format!("-keyout {name}.key -out {name}.crt -subj /CN={name}.test");
        openssl(world, &format!("req -x509 -config empty.cnf {new_key} {files} {extensions}"));
        name
    })
}

struct Killed(Child);

impl Drop for Killed {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

#[test]
fn a_peer_trusts_a_servers_self_signed_rsa_certificate_as_cert_verify_does() {
    if !has_program("openssl") || !has_program("curl") {
        return;
    }
    let world = World::new();
    let names = self_signed(&world, "-newkey rsa:2048 -nodes");
    for (index, name) in names.into_iter().enumerate() {
        let (at, other) = (port(), names[(index + 1) % names.len()]);
        let line = format!("s_server -www -accept 127.0.0.1:{at} -cert {name}.crt -key {name}.key");
        let mut command = Command::new("openssl");
        command.args(line.split_whitespace()).current_dir(world.path("")).stdin(Stdio::null());
        let _server = Killed(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
        until("the server listens", || TcpStream::connect(("127.0.0.1", at)).is_ok(), String::new);
        let host = if name == "bare" { "bare.test" } else { "127.0.0.1" };
        let cases = [(name, host, true), (other, host, false), (name, "other.test", false)];
        let cases = cases.map(|case| (case, port()));
        let peers = cases.map(|((ca, host, _), local)| {
            let addresses =
                format!("address: 'certus://127.0.0.1:{at}?ca-bundle={ca}.crt', listen: '127.0.0.1:{local}'");
            format!("{{id: by-name, transport: tcp, {addresses}, server_name: {host}}}")
        });
        world.write("a.yaml", &format!("peers: [{}]", peers.join(", ")));
        let (agent, _) = start(&world, name, Some("a.yaml"));
        for ((ca, host, is_trusted), local) in cases {
            let page = curl(&world, &format!("http://127.0.0.1:{local}/"));
            assert_eq!(page.contains("HTML"), is_trusted, "{name} {ca} {host}\n{}", agent.log());
            let line = format!("cert verify {name}.crt --ca {ca}.crt --purpose server --name {host}");
            let said = world.run(&line.split_whitespace().collect::<Vec<_>>());
            assert_eq!(said.stdout.starts_with("valid"), is_trusted, "{line}\n{}", said.stderr);
        }
        agent.wait_for_log("a self-signed certificate is trusted if");
    }
}

#[test]
fn a_listener_trusts_self_signed_clients_and_nothing_that_they_sign() {
    if !has_program("openssl") || !has_program("curl") {
        return;
    }
    let world = World::new();
    let names = self_signed(&world, NEW_KEY);
    let read = |name: &str| std::fs::read_to_string(world.path(&format!("{name}.crt"))).unwrap();
    world.write("clients.pem", &names.map(read).concat());
    let tls = "ca: clients.pem, cert: ca-true.crt, key: ca-true.key";
    let (agent, [any, named]) = listening(&world, tls, ["any", "'cn:ca-false.test'"]);
    for name in names {
        assert!(admits(&world, any, name), "{name}\n{}", agent.log());
        assert_eq!(admits(&world, named, name), name == "ca-false");
    }
    let same = format!(
        "req -x509 -config empty.cnf {NEW_KEY} -keyout eve.key -out eve.crt -addext basicConstraints=CA:FALSE"
    );
    for signer in ["", "-CA ca-false.crt -CAkey ca-false.key", "-CA bare.crt -CAkey bare.key"] {
        openssl(&world, &format!("{same} -subj /CN=ca-false.test {signer}"));
        assert!(!admits(&world, any, "eve"), "{signer}");
    }
}

#[test]
fn clients_are_allowed_by_their_common_name() {
    if !has_program("openssl") || !has_program("curl") {
        return;
    }
    let world = World::new();
    certus(&world, "cert ca -o pki");
    for name in ["ann", "bob"] {
        certus(&world, &format!("cert issue --role client {name} --ca pki -o ."));
    }
    let signed = "-CA pki/ca.crt -CAkey pki/ca.key -addext basicConstraints=CA:FALSE";
    openssl(
        &world,
        &format!("req -x509 {NEW_KEY} -keyout two.key -out two.crt -subj /CN=ann/CN=bob {signed}"),
    );
    let (agent, [ann, others]) = listening(&world, "ca: pki/ca.crt", ["'cn:ann'", "{not: 'cn:ann'}"]);
    let admitted = |at| ["ann", "bob", "two"].map(|name| admits(&world, at, name));
    assert_eq!((admitted(ann), admitted(others)), ([true, false, false], [false, true, false]));
    agent.wait_for_log("cn:bob is not accepted here");
    let words = certus(&world, "config check l.yaml");
    assert!(
        words.contains("for the common name ann") && words.contains("certificate, except cn:ann"),
        "{words}"
    );
}

#[test]
fn a_common_name_names_clients_of_an_adopted_ca_and_no_node() {
    if !has_program("curl") {
        return;
    }
    let world = World::new();
    certus(&world, "cert ca -o pki");
    certus(&world, "cert issue --role client ann --ca pki -o .");
    let (manager_at, at) = (format!("127.0.0.1:{}", port()), port());
    certus(
        &world,
        &format!(
            "cluster init --name prod --data-dir m1 --listen {manager_at} --no-start --force --from-ca pki"
        ),
    );
    let manager = world.daemon(&["manager", "start", "--data-dir", "m1"]);
    manager.ready(&world.path("m1"));
    let addresses = format!("address: '127.0.0.1:{at}', forward: '127.0.0.1:{}'", service());
    world.write("w.yaml", &format!("listeners: [{{transport: tcp, {addresses}, allow: 'cn:*'}}]"));
    world.token("token", &["--id", "ann"]);
    let words =
        ["worker", "start", "--id", "ann", "--data-dir", "w", "--token-file", "token", "--config", "w.yaml"];
    let worker = world.daemon(&[&words[..], &["--manager", &manager_at]].concat());
    worker.ready(&world.path("w"));
    assert!(admits(&world, at, "ann"), "{}", worker.log());
    assert!(!admits(&world, at, "w/certs/worker-ann/node"));
    worker.wait_for_log("spiffe://prod/worker/ann is not accepted here");
}

#[test]
fn outside_its_cluster_a_node_matches_both_forms_of_its_common_name() {
    if !has_program("curl") {
        return;
    }
    let world = World::new();
    let _manager = world.manager();
    certus(&world, "cluster bundle --output roots.crt");
    world.token("token", &[]);
    let manager = world.manager_address();
    let _worker =
        world.start("w", &format!("worker start --manager {manager} --token-file token --id web-1"));
    let rules = [
        "'cn:web-1'",
        "'cn:worker/web-1'",
        "{not: 'cn:web-1'}",
        "'cn:web-2'",
        "'cn:wo*'",
        "{all: ['cn:web-1', {not: 'cn:*/*'}]}",
    ];
    let (agent, ports) = listening(&world, "ca: roots.crt", rules);
    let admitted = ports.map(|at| admits(&world, at, "w/certs/worker-web-1/node"));
    assert_eq!(admitted, [true, true, false, false, false, false], "{}", agent.log());
}

#[test]
fn an_insecure_url_needs_no_verified_name() {
    let world = World::new();
    let local = port();
    let addresses =
        format!("address: 'certus-insecure://127.0.0.1:{}', listen: '127.0.0.1:{local}'", service());
    world.write("a.yaml", &format!("peers: [{{id: by-name, transport: tcp, {addresses}}}]"));
    let (agent, _) = start(&world, "a", Some("a.yaml"));
    assert!(is_reached(local), "{}", agent.log());
}
