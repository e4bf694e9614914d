//! An ACME CA that refuses, answers wrongly, recalls certificates or is away, and a node that is killed meanwhile: the
//! last good certificate stays, and the CA never sees a loop.

mod reconfiguration;
mod retries;

use std::time::{SystemTime, UNIX_EPOCH};

use certus_pki::UnixTime;
use rustix::process::Signal;
use serde_json::{Value, json};
use test_requirements::has_program;

use crate::acme::listeners::ask;
use crate::support::harness::{Daemon, World, service, until};
use crate::support::pebble::{
    Front, Pebble, Stranger, credentials, listener, pebble, pebble_log, pebble_of, serial, state,
};
use crate::support::standalone_agent::start;

/// Starts a node with a certificate from the CA behind `front`.
fn with_certificate(world: &World, pebble: &Pebble, front: &Front<'_>) -> (Daemon, String) {
    world.write("a.yaml", &listener(pebble, pebble.tls, service(), ""));
    let (node, _) = start(world, "a", Some("a.yaml"));
    let all = || node.log() + &front.log() + &pebble_log(world);
    until("there is a certificate", || serial(world, pebble.tls).is_some(), all);
    let first = serial(world, pebble.tls).unwrap();
    (node, first)
}

fn renew(world: &World) {
    world.run(&["acme", "renew", "--data-dir", "a"]).ok();
}

fn now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs().try_into().unwrap()
}

/// The seconds until the time in a field; 0 if there is none.
fn secs_until(time: &Value) -> i64 {
    time.as_str().map_or(0, |time| time.parse::<UnixTime>().unwrap().secs() - now())
}

/// By a window in the past (RFC 9773 4.2). If it stays there, also for new certificates, the node does not follow at once.
#[test]
fn a_recalled_certificate_is_replaced_at_the_next_check_and_not_in_a_loop() {
    if !has_program("pebble") || !has_program("python3") {
        return;
    }
    let world = World::new();
    let mut pebble = pebble_of(&world, 86_400, &[], &json!({ "refusedNonces": 0 }));
    let front = Front::start(&world, &mut pebble);
    let (node, first) = with_certificate(&world, &pebble, &front);
    assert_eq!(node.end(), 0);
    front.plan(&json!({ "recall": 100 }));
    let (node, _) = start(&world, "a", Some("a.yaml"));
    let all = || node.log() + &front.log() + &pebble_log(&world);
    until("it is replaced", || serial(&world, pebble.tls).is_some_and(|serial| serial != first), all);
    until("the node notices", || node.log().contains("is due for renewal already"), all);
    until(
        "the CA's page is shown",
        || state(&world, "a")["explanation_url"] == "https://ca.test/recall",
        all,
    );
    until("it waits", || secs_until(&state(&world, "a")["next_try"]) > 30, all);
    assert_eq!((front.count("order 201 replaces"), front.count("order 201")), (1, 2), "{}", all());
    assert_eq!(node.end(), 0);
    // Also if the process ends again and again.
    let asked = front.count("suggestion 200");
    let (node, _) = start(&world, "a", Some("a.yaml"));
    node.wait_for_log("still waits after its last attempt");
    until("the CA is asked", || front.count("suggestion 200") > asked, || front.log());
    assert!(secs_until(&state(&world, "a")["next_try"]) > 0, "{}", node.log());
    assert_eq!(front.count("order 201"), 2, "{}", front.log());
    assert_eq!(node.end(), 0);
}

/// CAs refuse to replace a certificate for many reasons. It is renewed all the same.
#[test]
fn a_certificate_that_cannot_be_replaced_is_renewed() {
    if !has_program("pebble") || !has_program("python3") {
        return;
    }
    let world = World::new();
    let mut pebble = pebble(&world, 86_400);
    let front = Front::start(&world, &mut pebble);
    let (node, mut last) = with_certificate(&world, &pebble, &front);
    for (error, answer) in [("alreadyReplaced", "order 409"), ("unauthorized", "order 403")] {
        front.plan(&json!({ "replaces": error }));
        renew(&world);
        let all = || node.log() + &front.log() + &pebble_log(&world);
        until(error, || serial(&world, pebble.tls).is_some_and(|serial| serial != last), all);
        assert!(front.count(answer) > 0 && state(&world, "a")["failures"] == 0, "{}", all());
        last = serial(&world, pebble.tls).unwrap();
    }
    assert_eq!(node.end(), 0);
}

#[test]
fn a_limit_of_the_ca_is_respected_also_after_a_restart() {
    if !has_program("pebble") || !has_program("python3") {
        return;
    }
    let world = World::new();
    let mut pebble = pebble(&world, 86_400);
    let front = Front::start(&world, &mut pebble);
    front.plan(&json!({ "limit": 3_600 }));
    let (service, begin) = (service(), now());
    world.write("a.yaml", &listener(&pebble, pebble.tls, service, ""));
    let next_try = || {
        let (node, _) = start(&world, "a", Some("a.yaml"));
        until("it is refused", || state(&world, "a")["failures"] == 1, || node.log() + &front.log());
        let next_try = state(&world, "a")["next_try"].as_str().unwrap().parse::<UnixTime>().unwrap();
        assert_eq!(node.end(), 0);
        next_try
    };
    let first = next_try();
    assert!(first.secs() >= begin + 3_600, "{first}");
    assert_eq!((next_try(), front.count("order 429")), (first, 1), "{}", front.log());

    // Another configuration may be right, and an operator knows more.
    world.write("a.yaml", &listener(&pebble, pebble.tls, service, "email: ops@example.test"));
    let (node, _) = start(&world, "a", Some("a.yaml"));
    let all = || node.log() + &front.log() + &pebble_log(&world);
    until("it tries at once", || state(&world, "a")["failures"] == 2, all);
    front.plan(&json!({}));
    renew(&world);
    until("there is a certificate", || serial(&world, pebble.tls).is_some(), all);
    assert_eq!(node.end(), 0);
}

#[test]
fn a_wrong_certificate_never_replaces_a_good_one() {
    if !has_program("pebble") || !has_program("python3") || !has_program("openssl") {
        return;
    }
    let world = World::new();
    let mut pebble = pebble(&world, 86_400);
    let front = Front::start(&world, &mut pebble);
    let (node, first) = with_certificate(&world, &pebble, &front);
    let wrong =
        [(json!({ "name": "other.test" }), "for other names"), (json!({ "days": -1 }), "expired 24 h ago")];
    for (failures, (plan, expected)) in (1_i64..).zip(&wrong) {
        front.plan(plan);
        renew(&world);
        let all = || node.log() + &front.log() + &pebble_log(&world);
        until(expected, || state(&world, "a")["failures"] == failures, all);
        let why = state(&world, "a")["last_failure"].clone();
        assert!(why["message"].as_str().unwrap().contains(expected) && why["code"] == "CT-3121", "{why}");
        assert_eq!(serial(&world, pebble.tls).as_ref(), Some(&first), "{}", node.log());
    }
    assert_eq!(node.end(), 0);
    let (node, _) = start(&world, "a", Some("a.yaml"));
    assert_eq!(serial(&world, pebble.tls).as_ref(), Some(&first), "{}", node.log());
    front.plan(&json!({}));
    renew(&world);
    let all = || node.log() + &front.log() + &pebble_log(&world);
    until("a good one comes", || serial(&world, pebble.tls).is_some_and(|serial| serial != first), all);
    assert_eq!(node.end(), 0);
}

/// Kills the node at the first request, at the second, and so on, each time when the CA has acted already.
#[test]
fn an_order_that_is_killed_everywhere_leads_to_one_certificate() {
    if !has_program("pebble") || !has_program("python3") {
        return;
    }
    let world = World::new();
    let mut pebble = pebble_of(&world, 86_400, &[], &json!({ "refusedNonces": 0 }));
    let front = Front::start(&world, &mut pebble);
    world.write("a.yaml", &listener(&pebble, pebble.tls, service(), ""));
    // After a few crashes the node waits before it goes on.
    let push = || {
        let one = state(&world, "a");
        if one["not_after"].is_null() && secs_until(&one["next_try"]) > 5 {
            renew(&world);
        }
    };
    for step in 1..=12 {
        let held = front.count("") + step;
        front.plan(&json!({ "hold": held }));
        let (node, _) = start(&world, "a", Some("a.yaml"));
        let is_there = || {
            push();
            front.count("") >= held || !credentials(&world, "a").is_empty()
        };
        until("the request is there", is_there, || node.log() + &front.log());
        node.end_by(Signal::KILL);
    }
    front.plan(&json!({}));
    let (node, _) = start(&world, "a", Some("a.yaml"));
    let is_there = || {
        push();
        serial(&world, pebble.tls).is_some()
    };
    let all = || node.log() + &front.log() + &pebble_log(&world);
    until("there is a certificate", is_there, all);
    assert_eq!(pebble_log(&world).matches("Issued certificate serial").count(), 1, "{}", all());
    // The answer with the first account was lost. A validation that is interrupted fails, and needs another order.
    assert!(front.count("account 201") <= 2 && front.count("order 201") <= 5, "{}", front.log());
    assert_eq!(node.end(), 0);
}

#[test]
fn a_ca_that_is_away_for_a_whole_life_is_found_when_it_returns() {
    if !has_program("pebble") || !has_program("python3") {
        return;
    }
    let world = World::new();
    let mut pebble = pebble(&world, 16);
    let mut front = Front::start(&world, &mut pebble);
    let (node, _) = with_certificate(&world, &pebble, &front);
    front.go_away();
    until("two tries fail", || state(&world, "a")["failures"].as_u64() >= Some(2), || node.log());
    let ready = ask(&world, "a", "/ready");
    assert!(ready.starts_with("HTTP/1.1 200") && ready.contains("CT-3121"), "{ready}");
    let metrics = ask(&world, "a", "/metrics");
    assert!(metrics.contains("certus_acme_failures_total{name=\"localhost\"}"), "{metrics}");
    let ended = || secs_until(&state(&world, "a")["not_after"]) < 0;
    until("the certificate has ended", ended, || node.log());
    let last = serial(&world, pebble.tls);
    front.come_back();
    let renewed = || !ended() && serial(&world, pebble.tls).is_some_and(|serial| Some(serial) != last);
    until("it is renewed", renewed, || node.log() + &front.log() + &pebble_log(&world));
    assert_eq!(node.end(), 0);
}

/// The old process still serves its connections. It leaves the order to the next one, and writes nothing.
#[test]
fn a_process_that_took_over_takes_the_order_too() {
    if !test_requirements::has_linux_calls("passing sockets") {
        return;
    }
    if !has_program("pebble") || !has_program("python3") || !has_program("openssl") {
        return;
    }
    let world = World::new();
    let mut pebble = pebble_of(&world, 86_400, &[], &json!({ "refusedNonces": 0 }));
    let front = Front::start(&world, &mut pebble);
    let (old, first) = with_certificate(&world, &pebble, &front);
    let mut kept = Stranger::connect(pebble.tls);
    assert!(kept.is_answered(), "{}", old.log());
    // Until the order is made, and its first answer comes.
    let held = front.count("") + 4;
    front.plan(&json!({ "hold": held }));
    renew(&world);
    until("the order waits", || front.count("") >= held, || old.log() + &front.log());
    let next = ["agent", "start", "--data-dir", "a", "--config", "a.yaml", "--take-over"];
    let next = world.daemon(&next);
    // An idle connection would be closed.
    let took_over = || kept.is_answered() && old.log().contains("another process took over");
    until("the next process serves", took_over, || old.log() + &next.log());
    front.plan(&json!({}));
    renew(&world);
    let all = || old.log() + &next.log() + &front.log() + &pebble_log(&world);
    until("it is renewed", || serial(&world, pebble.tls).is_some_and(|serial| serial != first), all);
    assert_eq!(pebble_log(&world).matches("Issued certificate serial").count(), 2, "{}", all());
    assert!(!old.log().contains("no certificate from the ACME CA"), "{}", old.log());
    drop(kept);
    assert_eq!((old.ended(), next.end()), (0, 0));
}
