//! Managers are killed, paused, or restarted one after the other, under load.

use std::path::Path;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::support::cluster::history::renew_all;
use crate::support::cluster::load::{Hands, Load};
use crate::support::cluster::{Group, at_length, seconds};
use crate::support::harness::{Daemon, ask, until};

/// The time limit until calls succeed again once there is a majority. The short run allows more, because the
/// machine may be busy; the actual time is printed.
fn back_within() -> Duration {
    seconds(15, 5)
}

/// Waits until calls that began after `since` succeed, and prints how soon the first one did.
#[track_caller]
pub(crate) fn serves_again(group: &Group, what: &str, load: &Load, since: Instant) {
    let took = load.some(what, since, 10);
    println!("{what}: the first answer came after {:.2} s", took.as_secs_f64());
    let within = back_within();
    assert!(took <= within, "{what}: {took:?}, expected at most {within:?}\n{}", group.logs());
}

/// Returns how often the worker has renewed.
pub(crate) fn renewals(worker: &Daemon) -> usize {
    // Older versions continue the sentence in other words.
    worker.log().matches(" INFO renewed").count()
}

/// Checks that the worker renewed in the meantime, and renews now.
#[track_caller]
pub(crate) fn still_renews(worker: &Daemon, before: usize, hands: &Hands) {
    let why = || format!("{:?}\n{}", hands.failed(), worker.log());
    until("the worker renews", || renewals(worker) > before, why);
}

#[test]
fn i4_i5_i10_nothing_is_lost_when_each_manager_is_killed_in_turn() {
    let mut group = Group::of_three();
    let worker = group.worker("web-1");
    let load = Load::start(&group);
    let hands = Hands::start(&group, "web-1");
    let rounds = if at_length() { 5 } else { 1 };
    for _ in 0..rounds {
        let leader = group.leader();
        let mut order = vec![leader.clone()];
        order.extend(group.places.iter().map(|place| place.id.clone()).filter(|id| *id != leader));
        for id in order {
            let leads = group.leader() == id;
            let (since, before) = (Instant::now(), renewals(&worker));
            group.kill(&id);
            serves_again(
                &group,
                &format!("{id} was killed{}", if leads { ", which led" } else { "" }),
                &load,
                since,
            );
            still_renews(&worker, before, &hands);
            group.start(&id);
            group.voters(3);
        }
    }
    let (witness, members) = load.stop();
    assert_eq!(hands.stop(), Vec::<String>::new(), "{}", group.logs());
    witness.hold_and_nothing_failed(&group);
    renew_all(&group, members);
}

#[test]
fn i4_i5_i10_nothing_is_lost_when_the_leader_pauses() {
    let mut group = Group::of_three();
    let worker = group.worker("web-1");
    let load = Load::start(&group);
    let hands = Hands::start(&group, "web-1");
    let leader = group.leader();
    let (since, before) = (Instant::now(), renewals(&worker));
    group.daemon(&leader).signal(Signal::STOP);
    serves_again(&group, "the leader was paused", &load, since);
    still_renews(&worker, before, &hands);
    std::thread::sleep((since + seconds(8, 30)).saturating_duration_since(Instant::now()));
    let awake = Instant::now();
    group.daemon(&leader).signal(Signal::CONT);
    serves_again(&group, "the paused one goes on", &load, awake);
    group.voters(3);
    group.ready(&leader);
    let (witness, members) = load.stop();
    assert_eq!(hands.stop(), Vec::<String>::new(), "{}", group.logs());
    witness.hold_and_nothing_failed(&group);
    renew_all(&group, members);
    assert_eq!(group.take(&leader).end(), 0);
}

#[test]
fn i4_i5_nothing_is_lost_when_two_of_five_managers_are_killed_at_once() {
    let mut group = Group::of(5, None, &[]);
    let load = Load::start(&group);
    let lost = [group.leader(), group.follower()];
    let since = Instant::now();
    for id in &lost {
        group.kill(id);
    }
    serves_again(&group, "two of five were killed, of which one led", &load, since);
    let (witness, members) = load.stop();
    // The remaining three managers have all entries, and the other two have them after their restart.
    witness.hold_and_nothing_failed(&group);
    for id in &lost {
        group.start(id);
    }
    group.voters(5);
    witness.hold_against(&group);
    renew_all(&group, members);
}

#[test]
fn i4_i5_no_call_fails_while_the_managers_are_restarted_one_by_one() {
    let mut group = Group::of_three();
    let worker = group.worker("web-1");
    let load = Load::start(&group);
    let hands = Hands::start(&group, "web-1");
    let rounds = if at_length() { 5 } else { 1 };
    for _ in 0..rounds {
        for id in ["m1", "m2", "m3"] {
            restart(&mut group, id, None, &load, (&worker, &hands));
        }
    }
    let (witness, members) = load.stop();
    assert_eq!(hands.stop(), Vec::<String>::new(), "{}", group.logs());
    witness.hold_and_nothing_failed(&group);
    renew_all(&group, members);
}

/// Ends a manager and starts it with `binary`, while calls succeed and the worker renews.
#[track_caller]
pub(crate) fn restart(
    group: &mut Group,
    id: &str,
    binary: Option<&Path>,
    load: &Load,
    (worker, hands): (&Daemon, &Hands),
) {
    let (since, before) = (Instant::now(), renewals(worker));
    assert_eq!(group.take(id).end(), 0);
    serves_again(group, &format!("{id} ended"), load, since);
    group.binary = binary.map(Path::to_owned);
    group.start(id);
    still_renews(worker, before, hands);
}

#[test]
fn a_killed_manager_starts_with_a_certificate_of_an_issuer_that_only_its_log_knows() {
    let mut group = Group::of_one(&[]);
    group.take("m1").end();
    group.world.shell("cp -a m1/manager older").ok();
    group.start("m1");
    group.world.line("cluster set --key-type p384").ok();
    group.daemon("m1").wait_for_log("a new intermediate CA signs");
    group.world.line("cert rotate --node m1").ok();
    group.daemon("m1").wait_for_log("the manager renewed its own certificate");
    group.kill("m1");
    group.start("m1");
    group.worker("web");

    // If the log lacks the issuer too, nothing brings it back.
    group.take("m1").end();
    group.world.shell("rm -r m1/manager; mv older m1/manager").ok();
    let said = group.world.line("manager start --data-dir m1").failed(1, "CT-3105");
    assert!(said.stderr.contains("older than its certificate"), "{}", said.stderr);
}

#[test]
fn a_restarted_manager_is_not_ready_before_it_has_heard_of_a_leader() {
    let mut group = Group::of_three();
    let id = group.follower();
    for killed in ["m1", "m2", "m3"] {
        group.kill(killed);
    }
    group.start_with(&id, &[]);
    group.daemon(&id).wait_for_log("manager serves");
    let answer = ask(&group.world.path(&id), "/ready");
    assert!(answer.starts_with("HTTP/1.1 503"), "{answer}");
}
