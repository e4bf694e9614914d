//! A cluster publishes the lists of the CA that it has adopted, and workers deliver them.

use test_requirements::has_program;

use super::init;
use crate::ca::import::{OPENSSL, with_openssl};
use crate::support::harness::{Daemon, World, port, until};
use crate::support::openssl::{Server, agrees, asked, openssl};

/// Both intermediates count from 1000, so ann and root share a serial number. eve is revoked.
const SOURCE: &str = "place old; root old; place old/vpn; sub old old/vpn VPN; place old/admin; sub old old/admin Admin
    client old/vpn ann; client old/vpn eve; client old/admin boss; twin old/admin twin 1000; revoke old/vpn eve";

fn start(world: &World, more: &[&str]) -> (serde_json::Value, Daemon) {
    let adopted = init(world, "m1", &[&["pki"], more].concat());
    (adopted, world.start("m1", "manager start"))
}

/// Returns whether OpenSSL accepts each chain with the old root and the cluster's lists.
fn accepted<const N: usize>(world: &World, names: [&str; N]) -> [bool; N] {
    world.line("cluster crl --force -o cluster.crl").ok();
    names.map(|name| {
        openssl(
            world,
            &format!(
                "verify -crl_check_all -CAfile old/ca.crt -untrusted {name} -CRLfile cluster.crl {name}"
            ),
        )
        .0
    })
}

fn states(adopted: &serde_json::Value) -> Vec<&str> {
    adopted["lists"].as_array().unwrap().iter().map(|list| list["list"].as_str().unwrap()).collect()
}

#[test]
fn one_revocation_reaches_nginx() {
    let Some(world) = with_openssl(SOURCE).filter(|_| has_program("nginx") && has_program("curl")) else {
        return;
    };
    world.line("ca import old -o pki").ok();
    let (adopted, manager) = start(&world, &[]);
    assert_eq!(states(&adopted), ["signed"; 3]);
    let (at, home) = (port(), world.path("").display().to_string());
    let entry = |dir: &str, more: &str| format!("  - {{dir: {dir}, names: [localhost], {more}}}\n");
    let entries = entry("tls", "adopted_ca: true, then: 'kill -HUP $(cat nginx.pid)'") + &entry("plain", "");
    world.write("w.yaml", &format!("certificates:\n{entries}"));
    world.token("token", &["--id", "w", "--san", "localhost"]);
    let join = format!("worker start --manager {} --id w --token-file token", world.manager_address());
    let worker = world.start("w", &format!("{join} --config w.yaml"));
    let roots = |dir: &str| {
        std::fs::read_to_string(world.path(dir).join("ca.crt")).unwrap_or_default().matches("BEGIN").count()
    };
    until("the files are there", || [roots("tls"), roots("plain")] == [2, 1], || worker.log());

    let temporary: String = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|kind| format!("{kind}_temp_path tmp;"))
        .concat();
    let tls = "ssl_certificate tls/tls.crt; ssl_certificate_key tls/tls.key; ssl_client_certificate tls/ca.crt; ssl_crl tls/crl.pem;";
    let server = format!(
        "listen 127.0.0.1:{at} ssl; {tls} ssl_verify_client on; ssl_verify_depth 3; return 200 hello;"
    );
    world.write("nginx.conf", &format!("daemon off; pid nginx.pid; events {{}} http {{ access_log off; {temporary} server {{ {server} }} }}"));
    let mut command = std::process::Command::new("nginx");
    let nginx = Server(command.args(["-p", &home, "-c", "nginx.conf", "-e", "nginx.log"]).spawn().unwrap());
    let admits = |expected: [bool; 4]| {
        let is_admitted = |name: &str| {
            let call =
                format!("-s --cacert old/ca.crt --cert {name}.pem --key {name}.key https://localhost:{at}/");
            asked(&world, "curl", &call.split(' ').collect::<Vec<_>>()).1.contains("hello")
        };
        let now = || ["ann", "eve", "boss", "twin"].map(is_admitted);
        until(
            "nginx admits the valid clients",
            || now() == expected,
            || format!("{:?}\n{}", now(), worker.log()),
        );
    };
    admits([true, false, true, true]);
    let said = world.line("cert revoke 1000").failed(1, "CT-2203").stderr;
    assert!(said.contains("`ann`"), "{said}");
    let said = world.line("cert revoke twin.crt").ok().stdout;
    assert!(!said.contains("will not learn"), "{said}");
    admits([true, false, false, false]);
    let said = world.line("cluster root distrust-adopted --yes").ok().stdout;
    assert!(said.contains("Workers remove it from entries with `adopted_ca`"), "{said}");
    until("the root is gone", || roots("tls") == 1, || worker.log());
    admits([false; 4]);
    world.shell("kill $(cat nginx.pid); while [ -e nginx.pid ]; do sleep 0.1; done").ok();
    drop(nginx);
    assert_eq!((worker.end(), manager.end()), (0, 0));
}

#[test]
fn i10_a_compromise_ends_the_trust_in_a_ca_whose_key_the_managers_have() {
    let Some(world) = with_openssl(SOURCE) else { return };
    world.line("ca import old -o pki").ok();
    let (_, manager) = start(&world, &[]);
    // The chain of `new` leads to the old root by the cross-certificate, which is on no list.
    world.line("cert issue --cluster --role client new").ok();
    assert_eq!(accepted(&world, ["new.crt", "ann.pem", "eve.pem"]), [true, true, false]);
    let is_adopted = || world.line("cluster status --json").json().get("adopted").is_some();
    let said = world.line("cluster root rotate --compromised --dry-run").ok().stdout;
    assert!(said.contains("the managers had its key") && is_adopted(), "{said}");
    world.line("cluster root rotate --compromised --yes").ok();
    assert!(!is_adopted());
    // The last lists stay, for programs with their own copy of the root.
    assert_eq!(accepted(&world, ["ann.pem", "eve.pem"]), [true, false]);
    assert_eq!(manager.end(), 0);
}

#[test]
fn a_key_that_stays_out_signs_one_list_and_a_stolen_root_still_ends_the_trust() {
    let Some(world) = with_openssl(SOURCE) else { return };
    world.line("ca import old -o pki").ok();
    let (adopted, manager) = start(&world, &["--without-ca-keys"]);
    assert_eq!(states(&adopted), ["final"; 3]);
    assert_eq!(accepted(&world, ["ann.pem", "eve.pem", "boss.pem"]), [true, false, true]);
    let said = world.line("cert revoke ann");
    assert!(said.code == 3 && said.stdout.contains("will not learn"), "{}", said.stdout);
    // The old root has signed the cluster's.
    world.line("cluster root rotate --compromised --yes").ok();
    assert!(world.line("cluster status --json").json().get("adopted").is_none());
    assert_eq!(manager.end(), 0);
}

#[test]
fn an_operator_supplies_the_lists_of_a_ca_without_its_key() {
    let script = "place old; root old; place old/vpn; sub old old/vpn VPN; for name in ann bob eve; do client old/vpn $name; done
        revoke old/vpn eve; mv old/vpn/private/ca.key vpn.key";
    let Some(world) = with_openssl(script) else { return };
    world.line("ca import old -o pki").ok();
    std::fs::rename(world.path("pki/ca.key"), world.path("safe.key")).unwrap();
    let (adopted, manager) = start(&world, &["--ca-key", "safe.key", "--without-ca-keys"]);
    assert_eq!(states(&adopted), ["final", "none"]);
    let due =
        || world.line("cluster status --json").json()["outstanding"]["adopted_lists_due"]["count"].clone();
    // With the root's list, workers would deliver a root below which OpenVPN accepts eve.
    assert!(due() == 1 && !world.line("cluster crl --json").ok().stdout.contains("CN=Root"));

    assert!(world.line("doctor").stdout.contains("CN=VPN: no CRL"));

    let sign = |revoked: &str| {
        world.line(&format!("cert revoke {revoked} --ca pki")).ok();
        world.line("ca crl --ca pki --ca-key vpn.key").ok();
        world.line("cluster crl --add pki/all.crl --json")
    };
    assert_eq!(world.line("cert revoke ann").code, 3);
    let said = sign("bob").stderr;
    assert!(said.contains("lacks a revocation") && said.contains("ann"), "{said}");
    assert_eq!(sign("ann").ok().json()["revoked"], 1);
    assert!(
        !world
            .line("cert list --adopted")
            .ok()
            .stdout
            .lines()
            .any(|line| line.contains("bob") && !line.contains("revoked"))
    );
    world.line("cluster crl --force -o cluster.crl").ok();
    let said = openssl(
        &world,
        "verify -crl_check_all -CAfile old/ca.crt -untrusted bob.pem -CRLfile cluster.crl bob.crt",
    )
    .1;
    assert!(due() == 0 && said.contains("certificate revoked") && !said.contains("unable"), "{said}");

    // Without the records, nothing would show that a list lacks ann.
    world.line("cluster root distrust-adopted --yes").ok();
    world.line("ca crl --ca pki --ca-key vpn.key").ok();
    world.line("cluster crl --add pki/all.crl").failed(1, "CT-4110");
    assert_eq!(manager.end(), 0);
}

#[test]
fn list_numbers_continue_and_a_restored_cluster_still_signs() {
    let script = "place old; root old; client old ann; client old bob; echo 7000000000 > old/crlnumber";
    let Some(world) = with_openssl(script) else { return };
    world.line("ca import old -o pki").ok();
    let (_, manager) = start(&world, &[]);
    world.write_secret("passphrase", "correct horse battery");
    world.line("cluster backup backup --data-dir m1 --passphrase-file passphrase").ok();
    assert_eq!(manager.end(), 0);
    world.line("cluster restore backup --data-dir m2 --passphrase-file passphrase").ok();
    let manager = world.start("m2", "manager start");
    world.line("cert revoke bob").ok();
    assert_eq!(accepted(&world, ["ann.crt", "bob.crt"]), [true, false]);
    let lists = world.line("cluster crl --json").ok().json();
    let of_root = lists["lists"].as_array().unwrap().iter().find(|list| list["issuer"] == "CN=Root").unwrap();
    world.write("root.crl", of_root["pem"].as_str().unwrap());
    assert!(agrees(&world, "crl -in root.crl -noout -crlnumber").contains("0x70000000"));
    assert_eq!(manager.end(), 0);
}

#[test]
fn certificates_below_a_revoked_ca_are_not_listed_as_ok() {
    let Some(world) = with_openssl(SOURCE) else { return };
    world.line("ca import old -o pki").ok();
    let (_, manager) = start(&world, &[]);
    world.line("cert revoke old/vpn/ca.crt").ok();
    let listed = world.line("cert list --adopted --json").ok().json();
    let state = |name: &str| {
        listed["certificates"].as_array().unwrap().iter().find(|cert| cert["name"] == name).unwrap()["state"]
            .clone()
    };
    assert_eq!(["VPN", "ann", "eve", "Admin"].map(state), ["revoked", "untrusted", "revoked", "ok"]);
    assert_eq!(accepted(&world, ["ann.pem", "boss.pem"]), [false, true]);
    assert_eq!(manager.end(), 0);
}

/// The list is several times as long as a request may be.
#[test]
fn i10_a_worker_returns_the_list_that_a_restore_has_lost() {
    let script = r"place old; root old; place old/vpn; sub old old/vpn VPN; client old/vpn ann; client old/vpn bob
        echo 01 > old/vpn/crlnumber; sed -i 's,^policy=p,&\ncrlnumber=$dir/crlnumber,' old/vpn/openssl.cnf; list old/vpn; mv old/vpn/private/ca.key vpn.key";
    let later = r"cp vpn.key old/vpn/private/ca.key; revoke old/vpn ann
        for serial in $(seq 100000 105000); do printf 'R\t300101000000Z\t260101000000Z,superseded\t%s\tunknown\t/CN=x\n' $serial; done >> old/vpn/index.txt
        openssl ca -config old/vpn/openssl.cnf -gencrl -out new.crl";
    let Some(world) = with_openssl(script) else { return };
    world.line("ca import old -o pki").ok();
    let (_, manager) = start(&world, &[]);
    let address = world.manager_address();
    world.write("w.yaml", "certificates:\n  - {dir: tls, names: [localhost], adopted_ca: true}\n");
    world.token("token", &["--id", "w", "--san", "localhost"]);
    let worker = world
        .start("w", &format!("worker start --manager {address} --id w --token-file token --config w.yaml"));
    let delivered = || std::fs::metadata(world.path("tls/crl.pem")).map_or(0, |file| file.len());
    until("the files are there", || delivered() > 0, || worker.log());
    world.write_secret("passphrase", "correct horse battery");
    world.line("cluster backup backup --data-dir m1 --passphrase-file passphrase").ok();

    world.shell(&format!("{OPENSSL}{later}")).ok();
    assert_eq!(world.line("cluster crl --add new.crl --json").ok().json()["revoked"], 1);
    until("the worker has the list", || delivered() > 150_000, || worker.log());
    assert_eq!((worker.end(), manager.end()), (0, 0));

    world.line("cluster restore backup --data-dir m2 --passphrase-file passphrase").ok();
    let manager = world.start("m2", "manager start");
    world.line("cluster crl").failed(1, "CT-4143");
    let worker = world.start("w", "worker start --config w.yaml");
    until(
        "the cluster publishes it again",
        || world.line("cluster crl").code == 0 && accepted(&world, ["ann.pem", "bob.pem"]) == [false, true],
        || worker.log(),
    );
    assert_eq!(world.line("cluster status --json").json()["outstanding"]["adopted_lists_due"]["count"], 0);
    assert_eq!((worker.end(), manager.end()), (0, 0));
}
