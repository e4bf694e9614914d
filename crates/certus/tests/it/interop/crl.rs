//! Programs that check certificates themselves refuse what the cluster revoked, by its revocation lists.

mod java;
mod ocsp;
mod outages;
pub(crate) mod postgresql;
mod shared_keys;

use base64ct::{Base64, Encoding};
use rustix::process::{Pid, Signal, kill_process};
use test_requirements::{has_program, has_python_module};

use self::postgresql::Postgresql;
use crate::interop::haproxy::haproxy;
use crate::interop::nginx::{nginx, web_server};
use crate::support::agents::{issue, run};
use crate::support::harness::{World, port, until};

/// A cluster with an operator `bob` beside its first one, and a server certificate of another CA.
fn cluster() -> (World, crate::support::harness::Daemon) {
    let world = World::new();
    world.run(&["cert", "ca", "--cn", "Ours", "-o", "certs"]).ok();
    issue(&world, "certs", "proxy.test", &["--key-type", "rsa2048"]);
    let manager = world.manager();
    world.run(&["cluster", "operators", "create", "--data-dir", "m1", "--id", "bob", "--home", "bob"]).ok();
    world.run(&["cluster", "bundle", "--output", "roots.pem"]).ok();
    (world, manager)
}

/// A cluster whose certificates name the port for other programs. Returns its address too.
fn manager_for_others(world: &World) -> (crate::support::harness::Daemon, String) {
    let [listen, public] = [port(), port()].map(|port| format!("127.0.0.1:{port}"));
    let (init, url) = (["cluster", "init", "--name", "prod", "--data-dir", "m1"], format!("http://{public}"));
    world.run(&[&init[..], &["--listen", &listen, "--url", &url, "--no-start"]].concat()).ok();
    let manager = world.daemon(&["manager", "start", "--data-dir", "m1", "--public-listen", &public]);
    manager.ready(&world.path("m1"));
    world.run(&["cluster", "bundle", "--output", "roots.pem"]).ok();
    (manager, public)
}

/// The certificate of a worker, and its issuer.
fn chain(id: &str) -> String {
    format!("{id}/certs/worker-{id}/node.crt")
}

/// Has a worker join, and stops it. Its certificate stays in its data directory, which has its name.
fn join(world: &World, id: &str) {
    let (token, manager) = (format!("{id}.token"), world.manager_address());
    world.token(&token, &[]);
    let words = ["worker", "start", "--data-dir", id, "--id", id, "--token-file", &token];
    let worker = world.daemon(&[&words[..], &["--manager", &manager]].concat());
    worker.ready(&world.path(id));
    assert_eq!(worker.end(), 0);
}

/// A server with several processes, by the file with the id of the first. Dropping it stops them in order: killed, it
/// would leave some behind.
struct Master(std::path::PathBuf);

impl Master {
    /// Returns false if it does not run.
    fn signal(&self, signal: Signal) -> bool {
        let file = std::fs::read_to_string(&self.0).unwrap_or_default();
        let pid = file.lines().next().and_then(|pid| Pid::from_raw(pid.trim().parse().ok()?));
        pid.is_some_and(|pid| kill_process(pid, signal).is_ok())
    }
}

impl Drop for Master {
    fn drop(&mut self) {
        if self.signal(Signal::TERM) {
            // It removes the file when it ends.
            until("the server ends", || !self.0.exists(), String::new);
        }
    }
}

/// The configuration of an nginx that verifies its clients by `roots.pem` and by `rules`. It answers with its time.
fn verifying(listen: u16, rules: &str) -> String {
    web_server(&format!(
        "    listen 127.0.0.1:{listen} ssl;
    ssl_certificate certs/proxy.test.crt;
    ssl_certificate_key certs/proxy.test.key;
    ssl_client_certificate roots.pem;
    ssl_verify_client on;
    ssl_verify_depth 3;
    {rules}
    location / {{ return 200 $msec; }}
"
    ))
}

/// The HTTP status that a server gives the operator with this home directory; 0 if it refuses the connection.
fn status(world: &World, home: &str, port: u16) -> (i32, String) {
    let own = format!("--cert {home}/certs/cli/client.crt --key {home}/certs/cli/client.key");
    let line = format!("curl -sk --max-time 60 {own} -o answer -w %{{http_code}} https://127.0.0.1:{port}/");
    run(world, &line)
}

#[test]
fn nginx_refuses_a_revoked_client_after_a_node_wrote_the_lists() {
    if !has_program("nginx") || !has_program("curl") {
        return;
    }
    let (world, _manager) = cluster();
    world.token("token", &[]);
    let config = "publish: {crl: certus.crl, then: 'test ! -e nginx/pid || kill -HUP $(cat nginx/pid); echo >> reloads'}\n";
    world.write("worker.yaml", config);
    let address = world.manager_address();
    let words = ["worker", "start", "--data-dir", "w1", "--id", "web-1", "--token-file", "token"];
    let worker = world.daemon(&[&words[..], &["--manager", &address, "--config", "worker.yaml"]].concat());
    until("the lists are written", || world.path("reloads").exists(), || worker.log());

    let listen = port();
    let http = verifying(listen, "ssl_crl certus.crl;");
    let _nginx =
        nginx(&world, listen, &format!("master_process on;\nuser root;\nworker_processes 1;\n{http}"));
    let _master = Master(world.path("nginx/pid"));
    for home in ["home", "bob"] {
        assert_eq!(status(&world, home, listen), (0, "200".to_owned()), "{home}");
    }
    // One node after the other: they need one new file.
    for number in 0..10 {
        join(&world, &format!("short-{number}"));
    }
    let before = std::fs::read(world.path("reloads")).unwrap().len();
    for number in 0..10 {
        world.run(&["cert", "revoke", &format!("short-{number}")]).ok();
    }
    world.run(&["cert", "revoke", "bob", "--reason", "key-compromise"]).ok();
    let is_refused = || status(&world, "bob", listen) == (0, "400".to_owned());
    until("nginx refuses bob", is_refused, || worker.log());
    let reloads = std::fs::read(world.path("reloads")).unwrap().len() - before;
    assert!(reloads < 11, "{reloads} reloads for 11 revocations");
    assert_eq!(status(&world, "home", listen), (0, "200".to_owned()), "the others are still accepted");

    // The file is complete for who checks every certificate of the chain.
    let verify = |home: &str| {
        let line = format!(
            "openssl verify -crl_check_all -CRLfile certus.crl -CAfile roots.pem -untrusted {home}/certs/cli/client.crt {home}/certs/cli/client.crt"
        );
        run(&world, &line)
    };
    if has_program("openssl") {
        assert_eq!(verify("home").0, 0, "{}", verify("home").1);
        assert!(verify("bob").1.contains("certificate revoked"), "{}", verify("bob").1);
    }
    assert_eq!(worker.end(), 0);
}

#[test]
fn haproxy_refuses_a_revoked_client_by_the_printed_lists() {
    if !has_program("haproxy") || !has_program("curl") {
        return;
    }
    let (world, _manager) = cluster();
    world.run(&["cert", "revoke", "bob"]).ok();
    // The command waits for a list that is being signed.
    let said = world.run(&["cluster", "crl", "--output", "certus.crl", "--json"]).ok().json();
    let revoked: u64 =
        said["lists"].as_array().unwrap().iter().map(|list| list["revoked"].as_u64().unwrap()).sum();
    assert_eq!((revoked, &said["behind"]), (1, &serde_json::json!([])), "{said}");
    world.run(&["cluster", "crl", "--output", "certus.crl"]).failed(1, "CT-4101");

    let both = std::fs::read(world.path("certs/proxy.test.crt")).unwrap();
    let both = [both, std::fs::read(world.path("certs/proxy.test.key")).unwrap()].concat();
    std::fs::write(world.path("proxy.pem"), both).unwrap();
    let (listen, path) = (port(), |name: &str| world.path(name).display().to_string());
    let (own, roots, lists) = (path("proxy.pem"), path("roots.pem"), path("certus.crl"));
    let frontend = format!(
        "frontend f\n  mode http\n  bind 127.0.0.1:{listen} ssl crt {own} ca-file {roots} verify required crl-file {lists}\n  http-request return status 200\n"
    );
    let _haproxy = haproxy(&world, "crl.cfg", listen, &frontend);
    assert_eq!(status(&world, "home", listen), (0, "200".to_owned()));
    assert_ne!(status(&world, "bob", listen).0, 0, "the handshake fails");
}

#[test]
fn postgresql_refuses_a_revoked_worker_once_it_has_the_new_lists() {
    let Some(programs) = postgresql::programs() else { return };
    let (world, _manager) = cluster();
    let write_lists = || world.run(&["cluster", "crl", "--output", "certus.crl", "--force"]).ok();
    write_lists();
    let server = Postgresql::start(&world, programs);
    let accepted = (0, "1\n".to_owned());
    for id in ["web-1", "web-2"] {
        join(&world, id);
        until("it accepts the worker", || server.ask(id) == accepted, || server.ask(id).1);
    }
    world.run(&["cert", "revoke", "web-2"]).ok();
    write_lists();
    server.reload();
    let is_refused = || server.ask("web-2").1.contains("certificate revoked");
    until("it refuses the revoked worker", is_refused, || server.ask("web-2").1);
    assert_eq!(server.ask("web-1"), accepted, "the other is still accepted");
}

#[test]
fn gnutls_refuses_a_revoked_worker() {
    if !has_program("certtool") {
        return;
    }
    let (world, _manager) = cluster();
    join(&world, "web-1");
    join(&world, "web-2");
    world.run(&["cert", "revoke", "web-2"]).ok();
    world.run(&["cluster", "crl", "--output", "certus.crl"]).ok();
    let [valid, revoked] = ["web-1", "web-2"].map(chain).map(|chain| {
        let files = format!("--load-ca-certificate roots.pem --load-crl certus.crl --infile {chain}");
        run(&world, &format!("certtool --verify {files}"))
    });
    assert_eq!(valid.0, 0, "{}", valid.1);
    assert!(revoked.0 != 0 && revoked.1.contains("revoked"), "{revoked:?}");
}

/// The port for other programs answers them over plain HTTP, because the answers are signed.
#[test]
fn openssl_and_curl_ask_a_manager() {
    if !has_program("openssl") || !has_program("curl") {
        return;
    }
    let world = World::new();
    let (manager, port) = manager_for_others(&world);
    let url = format!("http://{port}");
    world.run(&["cluster", "operators", "create", "--data-dir", "m1", "--id", "bob", "--home", "bob"]).ok();
    let chain = std::fs::read_to_string(world.path("bob/certs/cli/client.crt")).unwrap();
    let (leaf, issuer) = chain.split_at(chain.rfind("-----BEGIN").unwrap());
    world.write("leaf.pem", leaf);
    world.write("issuer.pem", issuer);
    let ask = |more: &str| {
        let files = "-CAfile roots.pem -verify_other issuer.pem -issuer issuer.pem";
        run(&world, &format!("openssl ocsp {files} {more} -cert leaf.pem -url http://{port}/ocsp")).1
    };
    let says = |status: &str| {
        let status = format!("leaf.pem: {status}");
        let both = ["", "-sha256 -no_nonce"].map(ask);
        both.iter().all(|said| said.contains("Response verify OK") && said.contains(&status))
    };
    until("the certificate is good", || says("good"), || ask("") + &manager.log());
    // The certificates themselves say where to ask.
    let text = run(&world, "openssl x509 -in leaf.pem -noout -text").1;
    let uri_of = |what: &str| {
        let (_, rest) =
            text.split_once(&format!("{what} - URI:")).unwrap_or_else(|| panic!("{what}: {text}"));
        rest.lines().next().unwrap().to_owned()
    };
    assert_eq!(uri_of("OCSP"), format!("{url}/ocsp"));
    assert_eq!(run(&world, &format!("curl -sSf {} -o issuer.der", uri_of("CA Issuers"))).0, 0);
    assert_eq!(run(&world, "openssl x509 -inform der -in issuer.der").1.trim(), issuer.trim());
    let download = |files: &str| {
        run(&world, &format!("openssl verify -crl_download -crl_check -CAfile roots.pem {files}"))
    };
    for files in ["issuer.pem", "-untrusted issuer.pem leaf.pem"] {
        until("its list is there", || download(files).0 == 0, || download(files).1 + &manager.log());
    }
    world.run(&["cert", "revoke", "bob"]).ok();
    assert!(says("revoked"), "{}", ask(""));
    asks_by_path(&world, &format!("{url}/ocsp"));

    let fetch = || run(&world, &format!("curl -sSf http://{port}/crl/all.pem -o all.pem")).0 == 0;
    let verify =
        "openssl verify -crl_check_all -CRLfile all.pem -CAfile roots.pem -untrusted issuer.pem leaf.pem";
    until("it is in the list", || fetch() && run(&world, verify).1.contains("revoked"), || manager.log());
    let downloaded = download("-untrusted issuer.pem leaf.pem").1;
    assert!(downloaded.contains("revoked"), "{downloaded}");
    let list = uri_of("CA Issuers").replace("/ca/", "/crl/").replace(".crt", ".crl");
    assert_eq!(run(&world, &format!("curl -sSf {list} -o one.crl")).0, 0);
    let verified = run(&world, "openssl crl -inform der -in one.crl -CAfile issuer.pem -verify -noout").1;
    assert!(verified.contains("verify OK"), "{verified}");
    assert_eq!(manager.end(), 0);
}

#[test]
fn issuers_and_lists_follow_the_key_type_and_a_longer_lifetime() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    let (manager, port) = manager_for_others(&world);
    world.run(&["token", "create", "--service", "--san", "web.internal"]).ok();
    world.run(&["cluster", "set", "--key-type", "p384", "--leaf-lifetime", "120d"]).ok();
    join(&world, "web-1");
    let chain = chain("web-1");
    let text = run(&world, &format!("openssl storeutl -noout -text -certs {chain}")).1;
    assert!(text.contains("P-384"), "{text}");
    let in_119_days = certus_node::system_clock()().secs() + 119 * 86_400;
    let files = format!("-CRLfile all.pem -CAfile roots.pem -untrusted {chain} {chain}");
    let verify = || {
        world.run(&["cluster", "crl", "--output", "all.pem", "--force"]).ok();
        run(&world, &format!("openssl verify -attime {in_119_days} -crl_check_all {files}"))
    };
    until("the list outlives the certificate", || verify().0 == 0, || verify().1);

    // The issuer for services signs the port's certificate.
    world.run(&["cert", "revoke", "localhost"]).ok();
    let shown = || run(&world, &format!("openssl s_client -connect {port}")).1;
    until("the port has a P-384 issuer", || shown().contains("PKEY: id-ecPublicKey, 384"), shown);
    assert_eq!(manager.end(), 0);
}

/// Asks about a revoked certificate by a GET request (RFC 6960 appendix A.1), as caches need it.
fn asks_by_path(world: &World, url: &str) {
    let about = "-no_nonce -issuer issuer.pem -cert leaf.pem";
    assert_eq!(run(world, &format!("openssl ocsp {about} -reqout request.der")).0, 0);
    let request = Base64::encode_string(&std::fs::read(world.path("request.der")).unwrap());
    let request = request.replace('+', "%2B").replace('/', "%2F").replace('=', "%3D");
    assert_eq!(run(world, &format!("curl -sSf {url}/{request} -o answer.der")).0, 0);
    let trust = "-CAfile roots.pem -verify_other issuer.pem";
    let said = run(world, &format!("openssl ocsp -respin answer.der {about} {trust}")).1;
    assert!(said.contains("Response verify OK") && said.contains("leaf.pem: revoked"), "{said}");
}

#[test]
fn pkilint_finds_no_errors_in_the_lists() {
    if !has_python_module("pkilint") {
        return;
    }
    let (world, _manager) = cluster();
    world.run(&["cert", "revoke", "bob", "--reason", "superseded"]).ok();
    let lists = world.run(&["cluster", "crl"]).ok().stdout;
    let end = "-----END X509 CRL-----\n";
    let mut words = vec!["lint.py".to_owned()];
    for (number, list) in lists.split_inclusive(end).filter(|list| list.ends_with(end)).enumerate() {
        words.push(format!("{number}.crl"));
        world.write(&words[number + 1], list);
    }
    assert!(words.len() > 3, "the root, the issuer and the next one: {lists}");
    world.write("lint.py", include_str!("../support/lint.py"));
    let said = run(&world, &format!("python3 {}", words.join(" ")));
    assert_eq!(said, (0, "{}\n".to_owned()));
}
