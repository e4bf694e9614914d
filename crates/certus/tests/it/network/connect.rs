//! `certus connect` with a login by a join token: its local ends, whom listeners refuse, and a revoked server.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;

use rustix::process::Signal;

use super::backends::{Backend, call, hold, until_answering};
use super::services::{json, worker};
use crate::support::cluster::Group;
use crate::support::harness::{DEADLINE, Daemon, World, answers, open, port, service, until};

fn log_in(world: &World, manager: &str, name: &str, options: &[&str]) {
    world.token(&format!("{name}.token"), &[&["--id", name], options].concat());
    world.line(&format!("--home {name} login certus://{manager} --token-file {name}.token --force")).ok();
}

fn connect(world: &World, name: &str, to: &str, listen: &str) -> Daemon {
    let connect = world.daemon(&["--home", name, "connect", to, "--listen", listen]);
    until("it listens", || connect.out().contains("listening"), || connect.log());
    connect
}

#[test]
fn a_group_admits_only_its_own_clients_at_a_port_a_socket_and_standard_input() {
    let group = Group::of_one(&[]);
    let (world, manager) = (&group.world, &group.place("m1").address);
    let (listener, by_worker) = (port(), port());
    let to = format!("127.0.0.1:{listener}");
    // The server's own worker has the name of the group, and calls itself.
    world.token("db.token", &["--id", "db", "--san", "127.0.0.1,dba.group.invalid"]);
    world.write(
        "db.yaml",
        &format!(
            "{{id: db, managers: ['{manager}'], token_file: db.token, \
              listeners: [{{transport: ws, address: '{to}', forward: {}, allow: 'group:dba'}}], \
              peers: [{{id: spiffe://prod/worker/db, transport: ws, address: '{to}', listen: {by_worker}}}]}}",
            service()
        ),
    );
    let db = super::services::start(&group, "db");
    log_in(world, manager, "ann", &["--group", "dba"]);
    log_in(world, manager, "eve", &["--group", "dev"]);
    let listed = || json(&group, "--home ann connect")["targets"][0]["to"] == to.as_str();
    until("the listener is listed", listed, || db.log());
    assert!(world.line("node info ann").ok().stdout.contains("groups       dba"));
    world.line("--home ann node list").failed(1, "CT-2201");
    world.line("--home ann cert rotate").ok();

    let local = port();
    let _ann = connect(world, "ann", &to, &local.to_string());
    assert!(answers(&mut open(local)));
    assert!(!answers(&mut open(by_worker)));
    assert_eq!(json(&group, "--home eve connect")["targets"], serde_json::json!([]));
    assert!(
        world.line(&format!("--home eve connect {to}")).failed(1, "CT-1108").stderr.contains("group:dba")
    );

    let at_socket = connect(world, "ann", &to, "./db.sock");
    let (mut client, mut answer) = (UnixStream::connect(world.path("db.sock")).unwrap(), [0; 12]);
    client.set_read_timeout(Some(DEADLINE)).unwrap();
    client.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
    client.read_exact(&mut answer).unwrap();
    assert_eq!((&answer, at_socket.end(), world.path("db.sock").exists()), (b"HTTP/1.1 200", 0, false));
    let exposed = world.line(&format!("--home ann connect {to} --listen 0.0.0.0:{local}"));
    assert!(exposed.code == 2 && exposed.stderr.contains("only loopback"), "{}", exposed.stderr);

    // A blocked person returns with only the groups that her new token names.
    world.line("block add client/ann --wait").ok();
    let hint = world.line("--home ann connect").failed(1, "CT-1114").stderr;
    assert!(hint.contains("token create --id ann --replace --group dba"), "{hint}");
    world.token("back.token", &["--role", "client", "--id", "ann", "--replace"]);
    world.line("--home ann login --token-file back.token --force").ok();
    world.line("--home ann node list").failed(1, "CT-2201");
    assert!(!listed());
}

#[test]
fn connect_follows_replicas_and_leaves_a_revoked_one_that_does_not_know_it() {
    let group = Group::of_one(&[]);
    let (world, manager) = (&group.world, &group.place("m1").address);
    let replica = |id: &str| {
        let backend = Backend::new(id);
        let listener =
            format!("{{service: pay, address: {}, forward: {}, allow: 'group:dba'}}", port(), backend.port);
        (worker(&group, id, "pay", "m1", &format!("listeners: [{listener}]")), backend)
    };
    let (first, _backend) = replica("a");
    log_in(world, manager, "ann", &["--group", "dba"]);
    until(
        "the replica is up",
        || json(&group, "--home ann connect")["targets"][0]["replicas_up"] == 1,
        || first.log(),
    );
    world.line("access grant ann --to pay --for 1h --reason a").failed(2, "CT-5102");
    world.line("--home ann connect paz --listen 0").failed(1, "CT-3115");

    let piped = world.run_with(world.command(&["--home", "ann", "connect", "pay"]), "stdin-1\n").ok();
    assert_eq!(piped.stdout.trim(), "a");

    let local = port();
    let ann = connect(world, "ann", "pay", &local.to_string());
    let mut held = hold(local);
    let _second = replica("b");
    until_answering(local, &["a", "b"], || ann.log());
    // A compromised server would not act on its own revocation.
    first.signal(Signal::STOP);
    world.line("cert revoke worker/a").ok();
    assert!(held.read(&mut [0]).is_err_and(|error| error.kind() == std::io::ErrorKind::ConnectionReset));
    assert_eq!(call(local), "b");
    first.signal(Signal::CONT);

    world.token("other.token", &["--id", "other", "--group", "dba"]);
    world.line(&format!("--home ann login certus://{manager} --token-file other.token --force")).ok();
    assert_eq!(ann.ended(), 2);
}
