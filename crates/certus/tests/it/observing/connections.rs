//! Who talks to whom and why, from an operator's machine, with the nodes at several managers.

use super::fixture::{Shop, worker};
use crate::support::cluster::Group;
use crate::support::harness::{answers, is_reached, port, service, until};

#[test]
fn an_operator_sees_who_talks_why_one_is_refused_and_what_a_revocation_cuts() {
    let mut shop = Shop::in_group(Group::of_three());
    let _quiet = worker(&shop.group, "quiet", "report_connections: false", &["--leaf-lifetime", "2d"]);
    let rows = shop.reported();
    let states: Vec<_> = rows.iter().map(|row| row["state"].as_str().unwrap()).collect();
    assert_eq!(states, ["live", "refused"], "{rows:#?}");
    assert_eq!(rows[1]["by_caller"]["accepted"], 0, "a refusal after the handshake is no connection");

    let world = &shop.group.world;
    let says = |words: &[&str], code: i32, parts: &[&str]| {
        let said = world.run(words);
        assert!(
            said.code == code && parts.iter().all(|part| said.stdout.contains(part)),
            "{}{}",
            said.stdout,
            said.stderr
        );
    };
    says(&["cluster", "connections", "--by", "service"], 0, &["web-* (2)", "none from 1 connected node"]);
    world.run(&["cluster", "connections", "--node", "wbe-1"]).failed(1, "CT-2202");
    says(&["explain", "web-1", "db-1"], 0, &["web-1 can reach db-1", "1 connection open, reported by db-1"]);
    says(
        &["explain", "web-2", "db-1"],
        3,
        &["cannot reach", "`not spiffe://prod/worker/web-2` excludes it", "CT-1108"],
    );
    says(&["explain", "db-1", "web-1"], 3, &["db-1 has no peer entry for web-1", "web-1 has no listener"]);
    says(&["explain", "quiet", "db-1"], 3, &["it is not known", "report_connections: false"]);
    says(&["explain", "quiet"], 0, &["2d, from the settings of its join token"]);
    says(&["explain", "web-2"], 0, &["90d, from the cluster's setting", "CT-1114"]);
    says(&["--home", "nobody", "explain", "ct-1108"], 0, &["CT-1108 the identity is not accepted"]);
    says(&["node", "failures", "db-1"], 0, &["from web-2", "CT-1108", "reported by db-1"]);
    says(&["node", "info", "db-1"], 0, &["sql (tcp)", "1 live connection"]);
    says(
        &["cert", "revoke", "web-1", "--dry-run"],
        0,
        &["Would terminate 1 live connection", "web-1 → db-1 (sql): 1"],
    );
    says(&["cert", "revoke", "web-2", "--dry-run"], 0, &["Would terminate 0 live connections"]);

    // Reports are in no log, and outlive their manager.
    let audit = world.run(&["cluster", "audit", "--all"]).ok().stdout;
    assert!(!audit.contains("CT-1108") && !audit.contains("sql"), "{audit}");
    let follower = shop.group.follower();
    shop.group.kill(&follower);
    assert_eq!(shop.reported().len(), 2);
    assert!(answers(&mut shop.live));

    let world = &shop.group.world;
    world.run(&["cert", "revoke", "web-1", "--wait"]).ok();
    assert!(!answers(&mut shop.live));
    let listed = || world.run(&["cluster", "connections", "--node", "web-1", "--json"]).ok().json();
    until(
        "the row says revoked",
        || listed()["connections"][0]["state"] == "revoked",
        || shop.workers[0].log(),
    );
}

#[test]
fn a_shared_connection_whose_server_has_ended_is_not_live() {
    let group = Group::of_one(&[]);
    let (listener, entrance, forward) = (port(), port(), service());
    let way = format!("transport: h2, address: '127.0.0.1:{listener}'");
    let db = format!("listeners: [{{{way}, forward: '127.0.0.1:{forward}', allow: 'spiffe://prod/*'}}]");
    let web = format!("peers: [{{{way}, id: 'spiffe://prod/worker/db-1', listen: '127.0.0.1:{entrance}'}}]");
    let (db, web) = (worker(&group, "db-1", &db, &[]), worker(&group, "web-1", &web, &[]));
    until("web-1 reaches db-1", || is_reached(entrance), || web.log());
    let rows = || group.world.run(&["cluster", "connections", "--json"]).ok().json();
    let is_live = |live: u64| rows()["connections"][0]["by_caller"]["live"] == live;
    until("the connection is reported", || is_live(1), || rows().to_string());
    drop(db);
    until("its end is reported", || is_live(0), || rows().to_string());
}

#[test]
fn the_failures_of_a_revoked_node_raise_no_alarm_about_its_service() {
    let shop = Shop::in_group(Group::of_three());
    let world = &shop.group.world;
    shop.reported();
    let status = || world.line("cluster status --json").stdout;
    let state = |by: &str| {
        let listed = world.line(&format!("cluster connections --by {by} --json")).ok().json();
        Vec::from_iter(listed["connections"].as_array().unwrap().iter().map(|row| row["state"].to_string()))
            .join(" ")
    };
    assert!(status().contains("route_refused"), "{}", status());
    world.line("cert revoke web-2 --wait").ok();
    until("the node's row says revoked", || state("node") == r#""live" "revoked""#, || state("node"));
    until("the service's row is live", || state("service") == r#""live""#, || state("service"));
    assert!(!status().contains("route_refused"), "{}", status());
}

#[test]
fn the_status_names_a_refused_route_while_a_manager_hangs() {
    let shop = Shop::in_group(Group::of_three());
    shop.reported();
    let follower = shop.group.follower();
    shop.group.daemon(&follower).signal(rustix::process::Signal::STOP);
    let status = || {
        let said = shop.group.world.line("cluster status");
        assert!(
            said.stdout.contains(&format!("connected to manager {follower}")),
            "{}{}",
            said.stdout,
            said.stderr
        );
        said.stdout
    };
    until("the nodes report to the others", || status().contains("web-2 to db-1 was refused"), status);
}
