//! The OCSP server and the lists as Apache, caches and wget use them.

use base64ct::{Base64, Encoding};
use certus_pki::UnixTime;
use test_requirements::has_program;

use super::{manager_for_others, status};
use crate::support::agents::{issue, run};
use crate::support::apache::apache;
use crate::support::harness::{World, port, until};

#[test]
fn apache_asks_about_its_clients_and_knows_only_the_root() {
    if !has_program("apache2") || !has_program("curl") {
        return;
    }
    let world = World::new();
    world.run(&["cert", "ca", "--cn", "Ours", "-o", "certs"]).ok();
    issue(&world, "certs", "proxy.test", &[]);
    let (manager, _) = manager_for_others(&world);
    world.run(&["cluster", "operators", "create", "--data-dir", "m1", "--id", "bob", "--home", "bob"]).ok();
    let listen = port();
    let config = format!(
        "Listen 127.0.0.1:{listen}
SSLEngine on
SSLCertificateFile certs/proxy.test.crt
SSLCertificateKeyFile certs/proxy.test.key
SSLCACertificateFile roots.pem
SSLVerifyClient require
SSLVerifyDepth 3
SSLOCSPEnable leaf
"
    );
    let server = apache(&world, &[], &[], &config);
    // There is no page at `/`.
    let is_accepted = |home: &str| status(&world, home, listen) == (0, "404".to_owned());
    until("Apache accepts bob", || is_accepted("bob"), || server.log() + &manager.log());
    // Apache keeps the former root only, and bob the chain to it.
    world.run(&["cluster", "root", "rotate"]).ok();
    until("Apache still accepts bob", || is_accepted("bob"), || server.log() + &manager.log());
    world.run(&["cert", "revoke", "bob"]).ok();
    assert!(!is_accepted("bob"));
    server.wait_for_log("certificate revoked");
}

#[test]
fn answers_follow_rfc_6960_and_rfc_5019() {
    if !has_program("openssl") || !has_program("curl") {
        return;
    }
    let world = World::new();
    let (manager, port) = manager_for_others(&world);
    let leaf = "home/certs/cli/client.crt";
    let chain = std::fs::read_to_string(world.path(leaf)).unwrap();
    world.write("issuer.pem", &chain[chain.rfind("-----BEGIN").unwrap()..]);
    let began = certus_node::system_clock()();
    let ask = |hash: &str| {
        let about =
            format!("-{hash} -issuer issuer.pem -cert {leaf} -no_nonce -reqout request.der -resp_text");
        run(&world, &format!("openssl ocsp {about} -CAfile roots.pem -url http://{port}/ocsp/")).1
    };
    for hash in ["sha1", "sha256", "sha384", "sha512"] {
        until(hash, || ask(hash).contains("client.crt: good"), || ask(hash) + &manager.log());
    }
    let said = ask("sha1");
    let produced_at = said.lines().find_map(|line| line.trim().strip_prefix("Produced At: ")).unwrap();
    assert!(produced_at.parse::<UnixTime>().unwrap() >= began, "{said}");

    let headers =
        |path: &str| run(&world, &format!("curl -sS -D - -o answer.der http://{port}/ocsp/{path}")).1;
    let request = Base64::encode_string(&std::fs::read(world.path("request.der")).unwrap());
    for path in [request.clone(), format!("/{request}")] {
        let headers = headers(&path).to_lowercase();
        for header in ["date:", "last-modified:", "expires:", "etag:", "cache-control: max-age=60, public"] {
            assert!(headers.contains(header), "{headers}");
        }
    }
    assert!(headers("AAAA").contains("no-store"), "an error is not for caches");
}

#[test]
fn wget_gets_the_lists_after_it_has_seen_hsts() {
    if !has_program("wget") {
        return;
    }
    let world = World::new();
    let (manager, port) = manager_for_others(&world);
    world.run(&["token", "create", "--service", "--san", "web.internal"]).ok();
    // HSTS does not apply to addresses.
    let host = port.replace("127.0.0.1", "localhost");
    let get = |url: String| {
        run(
            &world,
            &format!("wget -4 --no-proxy --hsts-file hsts --ca-certificate roots.pem -O fetched {url}"),
        )
    };
    assert_eq!(get(format!("https://{host}/acme/directory")).0, 0);
    let lists = || get(format!("http://{host}/crl/all.pem"));
    until("wget has the lists", || lists().0 == 0, || lists().1 + &manager.log());
    assert!(lists().1.contains("HSTS"));
}
