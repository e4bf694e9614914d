//! A deployment learns whether its change is in force, and what a change would refuse.

use std::net::TcpListener;

use super::fixture::{Dashboard, worker};
use crate::support::cluster::Group;
use crate::support::harness::{ask, is_reached, port, service, until};

fn listener(name: &str, at: u16, forward: u16, caller: &str) -> String {
    format!(
        "{{name: {name}, transport: tcp, address: '127.0.0.1:{at}', forward: '127.0.0.1:{forward}', allow: 'spiffe://prod/worker/{caller}'}}"
    )
}

fn peer(at: u16, entrance: u16) -> String {
    format!(
        "peers: [{{id: 'spiffe://prod/worker/db', transport: tcp, address: '127.0.0.1:{at}', listen: '127.0.0.1:{entrance}'}}]"
    )
}

#[test]
fn a_refused_reload_fails_the_command_and_is_an_alarm_until_one_succeeds() {
    let group = Group::of_one(&[]);
    let (world, at, entrance, forward) = (&group.world, port(), port(), service());
    let db = worker(&group, "db", &format!("listeners: [{}]", listener("sql", at, forward, "batch")), &[]);
    let _batch = worker(&group, "batch", &peer(at, entrance), &[]);
    until("batch gets in", || is_reached(entrance), || db.log());

    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let (closed, new) = (
        listener("sql", at, forward, "pay"),
        listener("new", taken.local_addr().unwrap().port(), forward, "pay"),
    );
    world.write("db.yaml", &format!("listeners: [{closed}, {new}]"));
    let refused = world.line("node reload --data-dir db").failed(1, "CT-3341").stderr;
    assert!(refused.contains("CT-3104") && is_reached(entrance), "{refused}");
    let alarms = || world.line("cluster status --json").json()["alarms"].clone();
    until("the status has it", || alarms()[0]["kind"] == "reload_refused", || alarms().to_string());
    let message = alarms()[0]["why"]["message"].as_str().unwrap().to_owned();
    let (_, overview) = Dashboard::start(world, &[]).entered().get("/");
    assert!(overview.contains("CT-3341") && overview.contains("/nodes/worker/db"), "{overview}");
    for line in ["cluster status", "doctor", "explain db"] {
        assert!(world.line(line).stdout.contains(&message), "{line}: {}", world.line(line).stdout);
    }
    assert_eq!(world.line("explain db --json").json()["state"], "reload_refused");
    assert!(ask(&world.path("db"), "/ready").contains("CT-3341"));

    world.write("db.yaml", &format!("listeners: [{closed}]"));
    assert_eq!(world.line("node reload --data-dir db --json").ok().json()["changed"], 1);
    assert!(!is_reached(entrance) && !ask(&world.path("db"), "/ready").contains("CT-3341"));
    until(
        "the alarm has ended",
        || !alarms().to_string().contains("reload_refused"),
        || alarms().to_string(),
    );

    world.write("db.yaml", &format!("data_dir: elsewhere\nlisteners: [{closed}]"));
    let partly = world.line("node reload --data-dir db");
    assert!(partly.code == 3 && partly.stdout.contains("data_dir"), "{}", partly.stdout);
    assert!(world.line("node reload --data-dir m1").stderr.contains("a worker or an agent"));
}

#[test]
fn shadow_judges_a_caller_whose_connections_have_ended() {
    let group = Group::of_one(&[]);
    let (world, at, entrance, forward) = (&group.world, port(), port(), service());
    let allowing = |caller| format!("listeners: [{}]", listener("sql", at, forward, caller));
    let db = worker(&group, "db", &allowing("api"), &[]);
    let blind = world.line("node shadow --config db.yaml --data-dir db");
    assert!(blind.code == 3 && blind.stdout.starts_with("cannot tell"), "{}", blind.stdout);
    let api = worker(&group, "api", &peer(at, entrance), &[]);
    until("api gets in", || is_reached(entrance), || db.log());
    let at_caller = |config: &str| {
        world.write("next.yaml", config);
        world.line("node shadow --config next.yaml --data-dir api --json")
    };
    until("the call has ended", || at_caller(&peer(at, entrance)).ok().json()["recent"] == 1, || api.log());
    for config in [peer(at, entrance).replace("worker/db", "worker/other"), "peers: []".to_owned()] {
        let said = at_caller(&config);
        assert_eq!((said.code, &said.json()["refused"][0]["connection"]["side"]), (3, &"dialed".into()));
    }
    drop(api);
    let shadow = |config: &str| {
        world.write("next.yaml", config);
        world.line("node shadow --config next.yaml --data-dir db --json")
    };
    until("its connection has ended", || shadow(&allowing("api")).ok().json()["recent"] == 1, || db.log());
    for config in [allowing("apj"), "listeners: []".to_owned()] {
        let said = shadow(&config);
        let refused = &said.json()["refused"][0];
        assert!(
            said.code == 3
                && refused["connection"]["peer"] == "spiffe://prod/worker/api"
                && refused["open"] == false,
            "{}",
            said.stdout
        );
    }
    world.line("cert ca --cn Another -o another").ok();
    let roots = world.line("node shadow --bundle another/ca.crt --data-dir db").stdout;
    assert!(roots.contains("worker/api (accepted by sql, last connected"), "{roots}");

    // The caller is remembered across a reload, but no longer counts once it is out.
    world.write("db.yaml", &allowing("*"));
    world.line("node reload --data-dir db").ok();
    assert_eq!(shadow(&allowing("apj")).code, 3);
    assert!(shadow(&allowing("*").replace(&at.to_string(), "1")).stdout.contains("moves to 127.0.0.1:1"));
    world.write("db.yaml", &allowing("apj"));
    world.line("node reload --data-dir db").ok();
    assert_eq!(shadow(&allowing("apj")).ok().json()["recent"], 0);
    world.write("db.yaml", &allowing("api").replace("tcp", "h2"));
    world.line("node reload --data-dir db").ok();
    assert_eq!(shadow(&allowing("api")).code, 0, "the way back to its transport is open");
}
