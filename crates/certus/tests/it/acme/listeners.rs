//! Listeners with certificates from an ACME CA: pebble, which refuses some requests on purpose.

#[allow(dead_code, unreachable_pub, reason = "an example is a program of its own")]
#[path = "../../../../../examples/acme_source.rs"]
mod acme_source;

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use certus_pki::UnixTime;
use test_requirements::has_program;

use crate::support::harness::{World, port, service, until};
use crate::support::pebble::{
    Front, Stranger, credentials, listener, pebble, pebble_log, pebble_with, serial, state,
};
use crate::support::standalone_agent::start;

#[test]
fn a_listener_gets_its_certificate_on_its_own_port_and_renews_it() {
    if !has_program("pebble") || !has_program("openssl") {
        return;
    }
    let world = World::new();
    let pebble = pebble(&world, 60);
    world.write("a.yaml", &listener(&pebble, pebble.tls, service(), ""));
    let (node, _) = start(&world, "a", Some("a.yaml"));
    let both = || node.log() + &pebble_log(&world);
    until("there is a certificate", || serial(&world, pebble.tls).is_some(), both);
    let first = serial(&world, pebble.tls).unwrap();
    // Old connections stay, and no new caller is turned away meanwhile.
    let mut kept = Stranger::connect(pebble.tls);
    assert!(kept.is_answered(), "{}", both());
    // Renewed at half of its life, and on request.
    world.run(&["acme", "renew", "localhost", "--data-dir", "a"]).ok();
    until("it is replaced", || serial(&world, pebble.tls).unwrap() != first, both);
    assert!(kept.is_answered(), "{}", both());
    let status = world.run(&["acme", "status", "--data-dir", "a", "--json"]).ok().json();
    assert_eq!(status["certificates"][0]["names"][0], "localhost");
    assert_eq!(status["certificates"][0]["failures"], 0, "{status}");
    let second = serial(&world, pebble.tls).unwrap();
    until("it renews by itself", || serial(&world, pebble.tls).unwrap() != second, both);
    assert!(kept.is_answered(), "{}", both());
    drop(kept);
    assert_eq!(node.end(), 0);

    // The stored one is used at once after a restart, also while the CA is away.
    let last = std::fs::read_dir(world.path("a/acme")).unwrap().count();
    assert_eq!(last, 1);
    let address = pebble.tls;
    drop(pebble);
    let (node, _) = start(&world, "a", Some("a.yaml"));
    assert!(serial(&world, address).is_some(), "{}", node.log());
    assert_eq!(node.end(), 0);
}

#[test]
fn the_other_challenges_work_too() {
    if !has_program("pebble") {
        return;
    }
    let world = World::new();
    let pebble = pebble(&world, 3_600);
    let (own, service) = (port(), service());
    let more = format!("challenge: http-01, http_address: '127.0.0.1:{}'", pebble.http);
    // Two orders share the port for HTTP.
    let other = port();
    let second = listener(&pebble, other, service, &more).replace("[localhost]", "['127.0.0.1']");
    let second = second.trim_start_matches("listeners:\n").to_owned();
    world.write("http.yaml", &(listener(&pebble, own, service, &more) + &second));
    let (node, _) = start(&world, "http", Some("http.yaml"));
    let both = || serial(&world, own).is_some() && serial(&world, other).is_some();
    until("http-01 is answered", both, || node.log() + &pebble_log(&world));
    assert!(!node.log().contains("no certificate from the ACME CA"), "{}", node.log());
    // Nothing listens there any more.
    assert!(TcpListener::bind(("127.0.0.1", pebble.http)).is_ok());
    assert_eq!(node.end(), 0);
}

/// Two keepers that begin together make one account, and validate a name that both have one after the other.
#[test]
fn listeners_share_an_account_and_a_refused_configuration_orders_nothing() {
    if !has_program("pebble") || !has_program("python3") {
        return;
    }
    let world = World::new();
    let mut pebble = pebble(&world, 3_600);
    let front = Front::start(&world, &mut pebble);
    let (other, service) = (port(), service());
    let more = |port: u16, names: &str| {
        let one = listener(&pebble, port, service, "").replace("[localhost]", names);
        one.trim_start_matches("listeners:\n").to_owned()
    };
    let config = listener(&pebble, pebble.tls, service, "") + &more(other, "[localhost, '127.0.0.1']");
    world.write("a.yaml", &config);
    let (node, _) = start(&world, "a", Some("a.yaml"));
    let all = || node.log() + &front.log() + &pebble_log(&world);
    let both = || serial(&world, pebble.tls).is_some() && serial(&world, other).is_some();
    until("both have a certificate", both, all);
    assert_eq!((front.count("account 201"), credentials(&world, "a").len()), (1, 2), "{}", all());
    assert!(!node.log().contains("no certificate from the ACME CA"), "{}", node.log());

    // The first new listener is fine, but the address of the second is in use.
    let taken = TcpListener::bind(("127.0.0.1", 0)).unwrap();
    let refused = config
        + &more(port(), "[other.localhost]")
        + &more(taken.local_addr().unwrap().port(), "[last.localhost]");
    world.write("a.yaml", &refused);
    node.signal(rustix::process::Signal::HUP);
    until("it is refused", || node.log().contains("keeping the old one"), all);
    let kept = || world.run(&["acme", "status", "--data-dir", "a", "--json"]).json();
    until("the rest goes on", || kept()["certificates"].as_array().unwrap().len() == 2, all);
    assert_eq!(node.end(), 0);
}

/// A name server whose records a test can change, as those of a zone.
struct NameServer {
    process: Child,
    dns: String,
    management: u16,
}

impl Drop for NameServer {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn name_server() -> NameServer {
    let (dns, management) = (format!("127.0.0.1:{}", port()), port());
    let mut command = Command::new("pebble-challtestsrv");
    command.args(["-dns01", &dns, "-management", &format!("127.0.0.1:{management}")]);
    command.args(["-http01", "", "-https01", "", "-tlsalpn01", "", "-defaultIPv6", ""]);
    let process = command.stdout(Stdio::null()).stderr(Stdio::null()).stdin(Stdio::null()).spawn().unwrap();
    let server = NameServer { process, dns, management };
    until("the name server runs", || TcpStream::connect(("127.0.0.1", management)).is_ok(), String::new);
    server
}

#[test]
fn a_program_sets_the_records_for_a_wildcard() {
    if !has_program("pebble-challtestsrv") || !has_program("curl") {
        return;
    }
    let world = World::new();
    let names = name_server();
    let pebble = pebble_with(&world, 3_600, &["-dnsserver", &names.dns]);
    // Called as lego calls its `exec` provider.
    let hook = format!(
        "#!/bin/sh\necho \"$1 $2\" >> hook.log\n[ $1 = present ] && verb=set-txt || verb=clear-txt\n\
         curl -s -d \"{{\\\"host\\\":\\\"$2\\\",\\\"value\\\":\\\"$3\\\"}}\" http://127.0.0.1:{}/$verb\n",
        names.management
    );
    let hook = world.write_program("hook", &hook);
    let own = port();
    let hook = format!("dns_hook: '{}', dns_server: '{}'", hook.display(), names.dns);
    let config = listener(&pebble, own, service(), &hook);
    // Two records at one name.
    world.write("dns.yaml", &config.replace("[localhost]", "['*.example.test', example.test]"));
    let (node, _) = start(&world, "dns", Some("dns.yaml"));
    until("dns-01 is answered", || serial(&world, own).is_some(), || node.log() + &pebble_log(&world));
    let calls = std::fs::read_to_string(world.path("hook.log")).unwrap();
    for call in ["present", "cleanup"] {
        assert!(calls.contains(&format!("{call} _acme-challenge.example.test.\n")), "{calls}");
    }
    assert_eq!(node.end(), 0);
}

/// CAs issue a few certificates a week for one name, so a crash must not cost one.
#[test]
fn an_order_survives_a_crash() {
    if !has_program("pebble") {
        return;
    }
    let world = World::new();
    let pebble = pebble(&world, 3_600);
    world.write("a.yaml", &listener(&pebble, pebble.tls, service(), ""));
    let (node, _) = start(&world, "a", Some("a.yaml"));
    let ordered = || pebble_log(&world).contains("Added order");
    until("there is an order", ordered, || node.log() + &pebble_log(&world));
    node.end_by(rustix::process::Signal::KILL);
    let (node, _) = start(&world, "a", Some("a.yaml"));
    let both = || node.log() + &pebble_log(&world);
    until("there is a certificate", || serial(&world, pebble.tls).is_some(), both);
    assert_eq!(pebble_log(&world).matches("Issued certificate serial").count(), 1, "{}", both());
    assert_eq!(node.end(), 0);
}

#[test]
fn a_refusal_is_explained_and_the_ca_is_left_alone() {
    if !has_program("pebble") {
        return;
    }
    let world = World::new();
    let pebble = pebble(&world, 3_600);
    // Nobody answers at the port where the CA validates.
    world.write("a.yaml", &listener(&pebble, port(), service(), ""));
    let (node, _) = start(&world, "a", Some("a.yaml"));
    let status = || world.run(&["acme", "status", "--data-dir", "a", "--json"]);
    let orders = || pebble_log(&world).matches("Added order").count();
    let begin = now();
    until("the CA refuses", || state(&world, "a")["failures"] == 1, || node.log() + &pebble_log(&world));
    let said = status();
    assert_eq!(said.code, 3);
    let one = &said.json()["certificates"][0];
    assert_eq!(
        (&one["last_failure"]["code"], &one["not_after"]),
        (&"CT-3121".into(), &serde_json::Value::Null)
    );
    let hint = one["last_failure"]["hint"].as_str().unwrap();
    assert!(hint.contains("port 443"), "{hint}");
    let next_try = one["next_try"].clone();
    let pause = next_try.as_str().unwrap().parse::<UnixTime>().unwrap().secs() - begin;
    assert!(pause >= 60 && orders() == 1, "{pause} s, {} orders", orders());
    // Not ready for strangers, but ready: the CA may reach it only through a load balancer.
    let ready = ask(&world, "a", "/ready");
    assert!(ready.starts_with("HTTP/1.1 200") && ready.contains("CT-3121"), "{ready}");
    assert_eq!(node.end(), 0);

    // The state is known while no node runs, and a restart keeps to the pause. An operator need not.
    let said = status();
    assert!(said.code == 3 && said.stderr.contains("does not answer"), "{}", said.stderr);
    assert_eq!(said.json()["certificates"][0]["next_try"], next_try);
    let (node, _) = start(&world, "a", Some("a.yaml"));
    node.wait_for_log("still waits after its last attempt");
    assert_eq!((&state(&world, "a")["next_try"], orders()), (&next_try, 1));
    world.run(&["acme", "renew", "--data-dir", "a"]).ok();
    until("it tries again", || state(&world, "a")["failures"] == 2, || node.log() + &pebble_log(&world));
    assert_eq!((orders(), node.end()), (2, 0));
}

fn now() -> i64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
    since.as_secs().try_into().unwrap()
}

/// Returns the answer of the node's admin socket.
pub(crate) fn ask(world: &World, data_dir: &str, path: &str) -> String {
    let mut stream =
        std::os::unix::net::UnixStream::connect(world.path(data_dir).join("admin.sock")).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    text
}

#[test]
fn an_endpoint_of_the_library_gets_a_certificate_too() {
    if !has_program("pebble") {
        return;
    }
    let world = World::new();
    let pebble = pebble(&world, 3_600);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (roots, address) = (Some(world.path("web/ca.crt")), format!("127.0.0.1:{}", pebble.tls));
    let listening = acme_source::listen(&pebble.directory, "localhost", roots, world.path("certs"), &address);
    runtime.spawn(acme_source::serve(runtime.block_on(listening).unwrap()));
    until("there is a certificate", || serial(&world, pebble.tls).is_some(), || pebble_log(&world));
}
