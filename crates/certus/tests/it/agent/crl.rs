//! `tls.crl`: agents, workers and embedded endpoints enforce the revocation lists of a CA in files.

use std::fmt::Write;
use std::fs;
use std::net::TcpStream;

use certus_node::embed::{CrlSpec, TlsOptions, TlsSource};
use certus_pki::{Certificate, Crl, OnOutdated, RevocationLists, UnixTime};
use rustix::process::Signal;
use test_requirements::has_program;
use tokio::io::AsyncReadExt;

use crate::agent::external_peers::{certus, openssl};
use crate::support::alerts::{assert_firing, wait_for_sample};
use crate::support::harness::{Daemon, Said, World, answers, ask, is_reached, open, port, service, until};
use crate::support::standalone_agent::start;

/// Makes a root with an issuer in `pki`, certificates for `srv`, `ann` and `bob`, and the lists in `all.crl`.
fn site() -> World {
    let world = World::new();
    certus(&world, "ca init -o pki");
    for name in ["srv", "ann", "bob"] {
        certus(&world, &format!("cert agent {name} --ip 127.0.0.1 --ca pki -o ."));
    }
    certus(&world, "ca crl --ca pki --out all.crl");
    world
}

impl Said {
    #[track_caller]
    fn says(&self, text: &str) {
        assert!(self.stderr.contains(text), "{}", self.stderr);
    }
}

fn revoke(world: &World, name: &str) {
    certus(world, &format!("cert revoke {name}.crt --ca pki"));
    certus(world, "ca crl --ca pki --out all.crl");
}

fn tls(name: &str, more: &str) -> String {
    format!("tls: {{ca: pki/ca.crt, cert: {name}.crt, key: {name}.key, strict: true, mtls: true{more}}}\n")
}

/// A listener for each transport, with its port.
struct Listeners(Vec<(&'static str, u16)>);

impl Listeners {
    fn new(transports: &[&'static str]) -> Listeners {
        Listeners(transports.iter().map(|transport| (*transport, port())).collect())
    }

    fn configure(&self, world: &World, more: &str) {
        let (mut text, service) = (tls("srv", more) + "listeners:\n", service());
        for (transport, at) in &self.0 {
            let addresses = format!("address: '127.0.0.1:{at}', forward: '127.0.0.1:{service}'");
            writeln!(text, "- {{transport: {transport}, {addresses}, allow: any}}").unwrap();
        }
        world.write("srv.yaml", &text);
    }

    fn serve(&self, world: &World, more: &str) -> Daemon {
        self.configure(world, more);
        start(world, "srv-data", Some("srv.yaml")).0
    }

    /// Starts an agent with a peer for each listener. Returns it with the local ports.
    fn call(&self, world: &World, name: &str, id: &str, more: &str) -> (Daemon, Vec<u16>) {
        let (mut text, mut ports) = (tls(name, more) + "peers:\n", Vec::new());
        for (transport, at) in &self.0 {
            let local = port();
            let addresses = format!("address: '127.0.0.1:{at}', listen: '127.0.0.1:{local}'");
            writeln!(text, "- {{id: {id}, transport: {transport}, {addresses}}}").unwrap();
            ports.push(local);
        }
        let file = format!("{name}.yaml");
        world.write(&file, &text);
        (start(world, &format!("{name}-data"), Some(&file)).0, ports)
    }
}

fn live(ports: &[u16]) -> Vec<TcpStream> {
    let mut streams: Vec<TcpStream> = ports.iter().map(|port| open(*port)).collect();
    assert!(streams.iter_mut().all(answers));
    streams
}

#[track_caller]
fn wait_until_cut(streams: Vec<TcpStream>, ports: &[u16], node: &Daemon) {
    for mut stream in streams {
        until("the connection is cut", || !answers(&mut stream), || node.log());
    }
    assert!(!ports.iter().any(|port| is_reached(*port)), "{}", node.log());
}

/// Replaces `all.crl` at once.
fn replace(world: &World, bytes: &[u8]) {
    fs::write(world.path("next.crl"), bytes).unwrap();
    fs::rename(world.path("next.crl"), world.path("all.crl")).unwrap();
}

fn ready(world: &World) -> String {
    ask(&world.path("srv-data"), "/ready")
}

#[track_caller]
fn wait_for_warning(world: &World, text: &str) {
    let warns = |body: String| body.contains(text) && body.contains("\"ready\":true");
    until(text, || warns(ready(world)), || ready(world));
}

/// Replaces the server's configuration, and waits for one more log line with `outcome`.
#[track_caller]
fn reload(world: &World, server: &Daemon, text: &str, outcome: &str) {
    let count = || server.log().matches(outcome).count();
    let before = count();
    world.write("srv.yaml", text);
    server.signal(Signal::HUP);
    until(outcome, || count() > before, || server.log());
}

#[test]
fn a_revocation_cuts_and_refuses_on_every_transport_and_on_both_sides() {
    let world = site();
    let listeners = Listeners::new(&["tcp", "h2", "ws", "quic"]);
    listeners.configure(&world, ", crl: all.crl");
    let (server, id) = start(&world, "srv-data", Some("srv.yaml"));
    let (ann, of_ann) = listeners.call(&world, "ann", "by-name", ", crl: all.crl");
    // With end-to-end sessions.
    let (_bob, of_bob) = listeners.call(&world, "bob", &id, "");
    let (mut kept, cut) = (live(&of_ann), live(&of_bob));
    revoke(&world, "bob");
    wait_until_cut(cut, &of_bob, &server);
    server.wait_for_log("CT-1105");
    assert!(kept.iter_mut().all(answers) && of_ann.iter().all(|port| is_reached(*port)));

    revoke(&world, "srv");
    wait_until_cut(kept, &of_ann, &ann);
    server.wait_for_log("this node's certificate CN=srv is revoked");
}

#[test]
fn i9_an_older_damaged_or_foreign_list_never_replaces_the_last_good_one() {
    let world = site();
    let older = fs::read(world.path("all.crl")).unwrap();
    revoke(&world, "bob");
    let good = fs::read(world.path("all.crl")).unwrap();
    certus(&world, "cert ca -o other");
    certus(&world, "ca crl --ca other --out other.crl");
    let listeners = Listeners::new(&["tcp"]);
    let server = listeners.serve(&world, ", crl: all.crl");
    let (_ann, of_ann) = listeners.call(&world, "ann", "by-name", "");
    let (_bob, of_bob) = listeners.call(&world, "bob", "by-name", "");
    let read = |file: &str| fs::read(world.path(file)).unwrap();
    for (bytes, logged) in [
        (older, "older than the one in use"),
        (good[..good.len() - 80].to_vec(), "CT-1203"),
        (read("other.crl"), "another CA issued the CRL"),
        (read("pki/ca.crl"), "is gone: the last one still applies"),
    ] {
        replace(&world, &bytes);
        server.wait_for_log(logged);
        wait_for_warning(&world, if logged == "CT-1203" { "CRLs stay in force" } else { logged });
        assert!(is_reached(of_ann[0]) && !is_reached(of_bob[0]), "{logged}\n{}", server.log());
    }
}

#[test]
fn an_outdated_list_alerts_and_refuses_unless_it_is_accepted() {
    let mut world = site();
    if !world.shift_clock(0) {
        return;
    }
    let listeners = Listeners::new(&["h2"]);
    let server = listeners.serve(&world, ", crl: all.crl");
    let (_ann, ports) = listeners.call(&world, "ann", "by-name", "");
    let streams = live(&ports);
    let metrics = wait_for_sample(&world.path("srv-data"), "certus_source_failing{source=\"all.crl\"} 0");
    assert_firing(&world, &metrics, 0, &[]);
    assert!(!ready(&world).contains("warnings"));
    assert_firing(&world, &metrics, 5 * 86_400, &["CertusCrlEnds"]);
    assert_firing(&world, &metrics, 8 * 86_400, &["CertusCrlEnds", "CertusCrlEnded"]);

    world.advance_clock("8d");
    wait_until_cut(streams, &ports, &server);
    server.wait_for_log("is outdated");
    wait_for_warning(&world, "is outdated");
    listeners.configure(&world, ", crl: all.crl, crl_outdated: accept");
    server.signal(Signal::HUP);
    until("the peer is accepted", || is_reached(ports[0]), || server.log());
}

#[test]
fn a_reload_adds_and_removes_the_lists() {
    let world = site();
    revoke(&world, "bob");
    let listeners = Listeners::new(&["tcp", "quic"]);
    let server = listeners.serve(&world, "");
    let (_bob, ports) = listeners.call(&world, "bob", "by-name", "");
    let (streams, plain) = (live(&ports), fs::read_to_string(world.path("srv.yaml")).unwrap());
    let reload = |more: &str| {
        world.write("srv.yaml", &plain.replace("mtls: true", &format!("mtls: true{more}")));
        server.signal(Signal::HUP);
    };
    reload(", crl: missing.crl");
    server.wait_for_log("keeping the old one");
    reload(", crl: all.crl");
    wait_until_cut(streams, &ports, &server);
    reload("");
    until("the peer is accepted", || is_reached(ports[0]), || server.log());
    let is_gone = || !ask(&world.path("srv-data"), "/metrics").contains("all.crl");
    until("the source has no metrics", is_gone, || server.log());
}

#[test]
fn i9_no_reload_loses_the_lists_in_force() {
    let world = site();
    let older = fs::read(world.path("all.crl")).unwrap();
    revoke(&world, "bob");
    let listeners = Listeners::new(&["tcp"]);
    let server = listeners.serve(&world, ", crl: all.crl");
    let (_ann, of_ann) = listeners.call(&world, "ann", "by-name", "");
    let (_bob, of_bob) = listeners.call(&world, "bob", "by-name", "");
    let first = fs::read_to_string(world.path("srv.yaml")).unwrap();
    let holds = || assert!(is_reached(of_ann[0]) && !is_reached(of_bob[0]), "{}", server.log());
    let accepting = first.replace("all.crl", "all.crl, crl_outdated: accept");

    replace(&world, &fs::read(world.path("pki/ca.crl")).unwrap());
    for text in [
        accepting.clone(),
        first.replace("all.crl", "all.crl, key_types: [ed25519, ecdsa, rsa]"),
        first.replace("allow: any", "allow: any, name: other, tls: {ca: pki/ca.crt, crl: pki/../all.crl}"),
    ] {
        reload(&world, &server, &text, "was reloaded");
        holds();
        wait_for_warning(&world, "is gone");
    }
    reload(&world, &server, &first.replace("all.crl", "off"), "was reloaded");
    reload(&world, &server, &first, "was reloaded");
    holds();

    replace(&world, &older);
    wait_for_warning(&world, "older than the one in use");
    world.write("srv.yaml", &accepting);
    server.signal(Signal::HUP);
    let is_refused = || {
        assert!(ready(&world).contains("older than the one in use"), "the warning stays during the reload");
        server.log().contains("keeping the old one")
    };
    until("the reload is refused", is_refused, || server.log());
    holds();
    wait_for_sample(&world.path("srv-data"), "certus_source_failing{source=\"all.crl\"} 1");
}

#[test]
fn the_lists_follow_a_rotation_of_the_root() {
    let world = site();
    revoke(&world, "bob");
    certus(&world, "ca rotate --ca pki");
    fs::copy(world.path("pki/ca-bundle.crt"), world.path("roots.crt")).unwrap();
    let listeners = Listeners::new(&["tcp"]);
    listeners.configure(&world, ", crl: all.crl");
    let text = fs::read_to_string(world.path("srv.yaml")).unwrap();
    world.write("srv.yaml", &text.replace("pki/ca.crt", "roots.crt"));
    let (server, _) = start(&world, "srv-data", Some("srv.yaml"));
    certus(&world, "ca rotate --ca pki --activate");
    for name in ["cem", "dan"] {
        certus(&world, &format!("cert agent {name} --ip 127.0.0.1 --ca pki -o ."));
    }
    revoke(&world, "dan");
    let [(_ann, ann), (_bob, bob), (_cem, cem), (_dan, dan)] = ["ann", "bob", "cem", "dan"].map(|name| {
        let (at, local) = (listeners.0[0].1, port());
        let peer = format!("address: '127.0.0.1:{at}', listen: '127.0.0.1:{local}'");
        let text = tls(name, "").replace("pki/ca.crt", "roots.crt");
        world.write("a.yaml", &format!("{text}peers: [{{id: by-name, transport: tcp, {peer}}}]"));
        (start(&world, &format!("{name}-data"), Some("a.yaml")).0, local)
    });
    until("the new lists are in force", || is_reached(cem), || server.log());
    assert!(is_reached(ann) && !is_reached(bob) && !is_reached(dan), "{}", server.log());
    revoke(&world, "ann");
    until("the old root's lists are renewed", || !is_reached(ann), || server.log());
    assert!(is_reached(cem) && !ready(&world).contains("warnings"), "{}", ready(&world));
}

#[test]
fn time_number_and_entries_tell_a_successor_from_an_older_list() {
    if !has_program("openssl") {
        return;
    }
    let (world, now) = (site(), certus_node::system_clock()());
    let at = |minutes: i64| UnixTime::from_secs(now.secs() + minutes * 60);
    let stamp = |minutes| at(minutes).to_string().replace(['-', ':', 'T'], "");
    // The number, the minutes from now to the issue, and those to each revocation.
    let list = |(number, issued, revoked): (Option<u8>, i64, &[i64])| {
        let row = |minutes: &i64| {
            format!("R\t491231000000Z\t{}\t1{:07X}\tunknown\t/CN=x\n", &stamp(*minutes)[2..], minutes.abs())
        };
        world.write("index.txt", &revoked.iter().map(row).collect::<String>());
        world.write("number", &format!("{:02X}\n", number.unwrap_or_default()));
        let numbered = if number.is_some() { "crlnumber=number\n" } else { "" };
        world.write(
            "ca.cnf",
            &format!("[ca]\ndefault_ca=own\n[own]\ndatabase=index.txt\ndefault_md=sha256\n{numbered}"),
        );
        let times = format!("-crl_lastupdate {} -crl_nextupdate {}", stamp(issued), stamp(issued + 9_000));
        openssl(
            &world,
            &format!("ca -config ca.cnf -gencrl -cert pki/ca.crt -keyfile pki/ca.key {times} -out one.pem"),
        );
        openssl(&world, "crl -in one.pem -outform DER -out one.der");
        vec![Crl::from_der(&fs::read(world.path("one.der")).unwrap()).unwrap()]
    };
    openssl(&world, "x509 -in pki/ca.crt -outform DER -out ca.der");
    let known = [Certificate::from_der(&fs::read(world.path("ca.der")).unwrap()).unwrap()];
    let after = |last: Option<&RevocationLists>, next| {
        RevocationLists::new(list(next), &known, last, OnOutdated::Refuse, now)
    };
    for (what, old, new, is_accepted) in [
        ("the clock is right again", (Some(2), 55, &[-900][..]), (Some(3), -5, &[-900][..]), true),
        ("and an entry has expired", (Some(2), 55, &[-900]), (Some(3), -5, &[]), true),
        ("the list of the wrong clock returns", (Some(3), -5, &[-1]), (Some(2), 55, &[]), false),
        ("a backdated first number", (None, -1, &[-2]), (Some(0), -5, &[-2]), true),
        ("the list without a number returns", (Some(0), -5, &[-1]), (None, -2, &[]), false),
        ("a new tool counts anew", (Some(80), -20, &[-30]), (Some(1), -5, &[-30]), true),
        ("and drops an expired entry", (Some(80), -600, &[-900]), (Some(1), -5, &[]), true),
        ("the former tool's list returns", (Some(1), -5, &[-1]), (Some(80), -20, &[]), false),
        ("an older list without a number", (None, -5, &[-9]), (None, -20, &[]), false),
        ("an older list with the same entries", (Some(2), -5, &[]), (Some(1), -20, &[]), false),
    ] {
        assert_eq!(after(Some(&after(None, old).unwrap()), new).is_ok(), is_accepted, "{what}");
    }
}

#[test]
fn config_check_warns_only_where_peers_lack_a_list() {
    if !has_program("openssl") {
        return;
    }
    let world = site();
    certus(&world, "cert ca -o other");
    openssl(&world, "req -x509 -newkey ed25519 -nodes -keyout db.key -out db.crt -subj /CN=localhost");
    let check = |crl: &str, ca: &str| {
        let peer = "name: db, id: by-name, transport: tcp, address: 'localhost:1', listen: '127.0.0.1:2'";
        let text = tls("srv", &format!(", crl: {crl}"));
        world.write("a.yaml", &format!("{text}peers: [{{{peer}, tls: {{ca: {ca}}}}}]"));
        world.run(&["config", "check", "a.yaml"]).ok()
    };
    check("pki/ca.crl", "pki/ca.crt").says("no CRL of this node's CA CN=Certus CA issuer");
    let foreign = check("all.crl", "other/ca.crt");
    for text in ["no CRL is from a known CA", "peer db", "`crl: off`"] {
        foreign.says(text);
    }
    assert!(!check("all.crl", "db.crt").stderr.contains("CT-1209"));
}

#[test]
fn config_check_reads_the_lists_and_names_keys_without_effect() {
    let world = site();
    let check = |text: &str| {
        world.write("a.yaml", text);
        world.run(&["config", "check", "a.yaml"])
    };
    let listener =
        |own: &str| format!("listeners: [{{transport: tcp, address: '127.0.0.1:1', tls: {{{own}}}}}]");
    assert_eq!(check(&(tls("srv", ", crl: all.crl") + &listener(""))).ok().stderr, "");
    assert!(certus(&world, "config info a.yaml").contains("crl_outdated: refuse"));
    check(&(tls("srv", ", crl: missing.crl") + &listener(""))).failed(3, "CT-3101").says("tls.crl");
    world
        .run(&["agent", "start", "--config", "a.yaml", "--data-dir", "a"])
        .failed(1, "CT-3101")
        .says("missing.crl");
    check(&(tls("srv", "") + &listener("crl: srv.crt"))).failed(3, "CT-1209");
    check(&(tls("srv", "") + &listener("crl: all.crl, mtls: false")))
        .failed(3, "CT-5102")
        .says("has no effect");
    check(&format!("id: web-1\n{}", listener("crl: all.crl"))).failed(3, "CT-5102").says("needs a ca");
    check(&(tls("srv", ", crl: all.crl") + &listener("mtls: false"))).failed(3, "CT-5102").says("no effect");
    let both = ["pki/ca.crt", "all.crl"].map(|file| fs::read_to_string(world.path(file)).unwrap());
    world.write("both.pem", &both.concat());
    assert!(
        check(&(tls("srv", "") + &listener("ca: both.pem"))).ok().stderr.contains("name its file as `crl`")
    );
}

/// Returns a list of OpenSSL without a number, as DER.
fn list_of_openssl(world: &World, ca: &str, serials: &[String], extensions: &str) -> Vec<u8> {
    let row = |serial: &String| format!("R\t491231000000Z\t240101000000Z\t{serial}\tunknown\t/CN=x\n");
    world.write("index.txt", &serials.iter().map(row).collect::<String>());
    let settings = "[ca]\ndefault_ca=own\n[own]\ndatabase=index.txt\ndefault_md=sha256\ndefault_crl_days=7\n";
    world.write("ca.cnf", &format!("{settings}{extensions}"));
    openssl(
        world,
        &format!("ca -config ca.cnf -gencrl -cert pki/{ca}.crt -keyfile pki/{ca}.key -out one.pem"),
    );
    openssl(world, "crl -in one.pem -outform DER -out one.der");
    fs::read(world.path("one.der")).unwrap()
}

#[test]
fn lists_of_openssl_may_be_large_and_revoke_an_issuer() {
    if !has_program("openssl") {
        return;
    }
    let world = site();
    let serial =
        |file: &str| openssl(&world, &format!("x509 -in {file} -noout -serial")).trim()[7..].to_owned();
    let of_root = list_of_openssl(&world, "ca", &[], "");
    replace(&world, &of_root);
    let listeners = Listeners::new(&["tcp"]);
    let server = listeners.serve(&world, ", crl: all.crl");
    let (_ann, of_ann) = listeners.call(&world, "ann", "by-name", "");
    let (_bob, of_bob) = listeners.call(&world, "bob", "by-name", "");
    assert!(!is_reached(of_ann[0]));
    server.wait_for_log("there is no CRL of CN=");
    wait_for_warning(&world, "there is no CRL of this node's CA");

    let serials = (0..100_000).map(|number| format!("1{number:015X}")).chain([serial("bob.crt")]);
    let large = list_of_openssl(&world, "intermediate", &serials.collect::<Vec<_>>(), "");
    replace(&world, &[&of_root[..], &large].concat());
    until("the list is in force", || is_reached(of_ann[0]), || server.log());
    assert!(!is_reached(of_bob[0]));

    let streams = live(&of_ann);
    replace(&world, &[list_of_openssl(&world, "ca", &[serial("pki/intermediate.crt")], ""), large].concat());
    wait_until_cut(streams, &of_ann, &server);
    server.wait_for_log("this node's intermediate CA CN=Certus CA issuer is revoked");

    let part =
        "crl_extensions=part\n[part]\nissuingDistributionPoint=critical,onlysomereasons:keyCompromise\n";
    replace(&world, &list_of_openssl(&world, "ca", &[], part));
    world.run(&["config", "check", "srv.yaml"]).failed(3, "CT-1209").says("some reasons only");
}

#[test]
fn a_workers_listener_checks_the_list_of_an_issuer_that_only_peers_show() {
    if !has_program("openssl") {
        return;
    }
    let world = site();
    revoke(&world, "bob");
    // The last byte is part of the signature.
    let good = fs::read(world.path("all.crl")).unwrap();
    openssl(&world, "crl -in pki/intermediate.crl -outform DER -out all.crl");
    let mut forged = fs::read(world.path("all.crl")).unwrap();
    *forged.last_mut().unwrap() ^= 1;
    replace(&world, &forged);

    let (_manager, at) = (world.manager(), port());
    let addresses = format!("address: '127.0.0.1:{at}', forward: '127.0.0.1:{}'", service());
    let own = "tls: {ca: pki/ca.crt, crl: all.crl}";
    world.write("w.yaml", &format!("listeners: [{{transport: tcp, {addresses}, allow: any, {own}}}]"));
    world.token("token", &["--id", "w", "--san", "127.0.0.1"]);
    let words =
        ["worker", "start", "--id", "w", "--data-dir", "w", "--token-file", "token", "--config", "w.yaml"];
    let worker = world.daemon(&[&words[..], &["--manager", &world.manager_address()]].concat());
    worker.ready(&world.path("w"));
    world.write("cluster.crt", &certus(&world, "cluster bundle"));
    let call = |name: &str| {
        let local = port();
        let peer = format!("address: '127.0.0.1:{at}', listen: '127.0.0.1:{local}'");
        let text = tls(name, "").replace("pki/ca.crt", "cluster.crt");
        world.write("a.yaml", &format!("{text}peers: [{{id: by-name, transport: tcp, {peer}}}]"));
        (start(&world, &format!("{name}-data"), Some("a.yaml")).0, local)
    };
    let ((_ann, of_ann), (_bob, of_bob)) = (call("ann"), call("bob"));
    assert!(!is_reached(of_ann));
    worker.wait_for_log("has no valid signature");
    replace(&world, &good);
    until("the list is in force", || is_reached(of_ann), || worker.log());
    assert!(!is_reached(of_bob));
}

#[tokio::test]
async fn an_embedded_endpoint_cuts_a_revoked_peer() {
    let world = site();
    let endpoint = |name: &str| {
        let [cert, key] = ["crt", "key"].map(|ending| world.path(&format!("{name}.{ending}")));
        let options = TlsOptions::new(TlsSource::files(cert, key, world.path("pki/ca.crt")));
        certus_node::Node::builder().tls(options.crl(CrlSpec::new(world.path("all.crl")))).build()
    };
    let (server, bob) = (endpoint("srv").await.unwrap(), endpoint("bob").await.unwrap());
    let mut listener = server.listen("127.0.0.1:0").await.unwrap();
    let (address, connector) = (listener.local_addr().to_string(), bob.connector());
    let (stream, mut accepted) = tokio::join!(connector.connect(&address), listener.accept());
    let _stream = stream.unwrap();
    revoke(&world, "bob");
    let ended = tokio::time::timeout(std::time::Duration::from_secs(60), accepted.read_u8()).await;
    let why = certus_node::embed::explain_error(&ended.unwrap().unwrap_err()).unwrap();
    assert_eq!(why.code, certus_pki::error_code::REVOKED, "{why}");
}
