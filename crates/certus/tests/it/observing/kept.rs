//! What commands and the status say of connections that outlast a revocation.

use std::net::TcpStream;

use rustix::process::Signal;
use serde_json::{Value, json};

use super::fixture::{Shop, worker};
use crate::support::cluster::Group;
use crate::support::harness::{Daemon, World, answers, is_reached, open, port, service, until};

/// `web-1` has a connection to `db-1`.
struct Pair {
    db: Daemon,
    web: Daemon,
    _live: TcpStream,
    group: Group,
}

impl Pair {
    /// `tls` has the settings of both ends, and `options` are for the token of `web-1`.
    fn start(transport: &str, tls: &str, options: &[&str]) -> Pair {
        let group = Group::of_one(&[]);
        let (listener, entrance, forward) = (port(), port(), service());
        let way =
            format!("name: sql, transport: {transport}, address: '127.0.0.1:{listener}', tls: {{{tls}}}");
        let db = format!("listeners: [{{{way}, forward: '127.0.0.1:{forward}', allow: 'spiffe://prod/*'}}]");
        let web =
            format!("peers: [{{{way}, id: 'spiffe://prod/worker/db-1', listen: '127.0.0.1:{entrance}'}}]");
        let (db, web) = (worker(&group, "db-1", &db, &[]), worker(&group, "web-1", &web, options));
        until("web-1 reaches db-1", || is_reached(entrance), || web.log());
        let mut live = open(entrance);
        assert!(answers(&mut live));
        Pair { db, web, _live: live, group }
    }
}

/// Waits until the dry run for `node` has one connection that is kept, and returns its text.
fn dry_run(world: &World, node: &str) -> String {
    let text = || world.run(&["cert", "revoke", node, "--dry-run"]).ok().stdout;
    let is_settled = |text: String| {
        text.contains("Would terminate 0 live") && text.contains("Would keep 1 live connection,")
    };
    until("the connection is reported", || is_settled(text()), text);
    text()
}

fn gaps(world: &World) -> Value {
    world.run(&["cluster", "status", "--json"]).ok().json()["gaps"].clone()
}

#[test]
fn a_connection_that_a_listener_keeps_is_never_called_cut() {
    let Pair { db, web, group, _live } = Pair::start("tcp", "on_revocation: keep", &[]);
    let world = &group.world;
    let keeper = "the listener sql of db-1 with `on_revocation: keep`";
    let text = dry_run(world, "web-1");
    assert!(text.contains(keeper) && text.contains("restart the node"), "{text}");
    let data = world.run(&["node", "remove", "web-1", "--dry-run", "--json"]).ok().json();
    assert_eq!(["cut", "kept", "unknown"].map(|field| &data["connections"][0][field]), [0, 1, 0], "{data}");

    // Like a thief, it does not stop when it is revoked.
    web.signal(Signal::STOP);
    let said = world.run(&["cert", "revoke", "web-1", "--wait"]).ok().stdout;
    for part in [
        "with the limits below",
        "kept      db-1 keeps 1 live connection",
        "connections will stay open",
        keeper,
    ] {
        assert!(said.contains(part), "{part}: {said}");
    }
    assert!(world.run(&["cluster", "status"]).ok().stdout.contains(keeper));
    assert!(world.run(&["doctor"]).stdout.contains("CT-3318"));
    assert_eq!(gaps(world)[0]["kind"], "connection_kept");
    drop(web);
    until("the alarm ends with the connection", || gaps(world) == json!([]), || db.log());
}

#[test]
fn a_shared_connection_that_a_peer_entry_drains_is_reported() {
    let Pair { db, web, group, _live } = Pair::start("h2", "on_revocation: drain(10m)", &[]);
    let world = &group.world;
    let keeper = "the peer entry sql of web-1 with `on_revocation: drain(600s)`";
    assert!(dry_run(world, "db-1").contains(keeper));
    db.signal(Signal::STOP);
    let said = world.run(&["node", "remove", "db-1", "--yes"]).ok().stdout;
    assert!(said.contains(keeper), "{said}");
    until("the status has it", || gaps(world).to_string().contains(keeper), || web.log());
}

#[test]
fn a_connection_that_was_kept_after_its_expiry_outlasts_a_revocation_visibly() {
    let Pair { db, web, group, _live } = Pair::start("tcp", "on_expiry: keep", &["--leaf-lifetime", "10s"]);
    let world = &group.world;
    let keeper = "the listener sql of db-1 with `on_expiry: keep`";
    assert!(dry_run(world, "web-1").contains(keeper));
    assert_eq!(gaps(world), json!([]));
    web.signal(Signal::STOP);
    world.run(&["cert", "revoke", "web-1"]).ok();
    until("the status has it", || gaps(world).to_string().contains(keeper), || db.log());
}

#[test]
fn the_dry_run_for_a_compromised_manager_has_its_connections_and_the_webhook() {
    let mut shop = Shop::in_group(Group::of_one(&[]));
    shop.group.join("m2");
    shop.group.voters(2);
    shop.reported();
    let world = &shop.group.world;
    let dry_run = || world.run(&["manager", "remove", "m1", "--compromised", "--dry-run"]).ok().stdout;
    assert!(!dry_run().contains("webhook"));
    world.write("hook", &format!("http://127.0.0.1:{}/", port()));
    world.run(&["cluster", "set", "--notify-file", "hook"]);
    let text = dry_run();
    for part in
        ["Would terminate 1 live connection", "web-1 → db-1 (sql): 1", "URL and secret as compromised"]
    {
        assert!(text.contains(part), "{part}: {text}");
    }
}
