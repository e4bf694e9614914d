//! A manager that was paused, or has lost the others, does not present its outdated state as the cluster's.

use rustix::process::Signal;

use crate::support::cluster::Group;
use crate::support::harness::until;

#[test]
fn a_resumed_manager_knows_what_the_others_have_committed() {
    let group = Group::of_three();
    let world = &group.world;
    for role in ["leader", "follower"] {
        let id = if role == "leader" { group.leader() } else { group.follower() };
        let paused = &group.place(&id).address;
        let others = Vec::from_iter(group.every_address().into_iter().filter(|one| one != paused)).join(",");
        let elsewhere = |line: &str| world.line(&format!("{line} --manager {others}")).ok();
        let token = elsewhere("token create --role client --uses 2 --json").json();
        world.write_secret("shared.token", token["token"].as_str().unwrap());

        group.daemon(&id).signal(Signal::STOP);
        world.write_secret("own.token", &elsewhere("token create --role client").stdout);
        for file in ["own", "shared"] {
            elsewhere(&format!("login --home {role}-{file} --id {role}-{file} --token-file {file}.token"));
        }
        let commands = [
            (format!("cert revoke {role}-own"), "own"),
            (format!("cert revoke --token {}", token["id"].as_str().unwrap()), "shared"),
            (format!("node info {role}-own"), "own"),
            ("node list --all".to_owned(), "shared"),
        ];
        std::thread::scope(|scope| {
            for (line, node) in commands {
                scope.spawn(move || {
                    let said = world.line(&format!("{line} --manager {paused}")).ok().stdout;
                    assert!(said.contains(&format!("{role}-{node}")), "{line}: {said}");
                });
            }
            // Meanwhile those commands connect.
            world.line(&format!("token create --manager {paused},{others}")).ok();
            group.daemon(&id).signal(Signal::CONT);
        });
    }
}

#[test]
fn a_manager_without_a_majority_does_not_deny_that_a_node_exists() {
    let mut group = Group::of(2, None, &[]);
    group.kill(&group.follower());
    let left = group.places.iter().find(|place| place.daemon.is_some()).unwrap();
    let address = &left.address;
    group.allow_reads(&left.id);
    let run = |line: &str| group.world.line(&format!("{line} --manager {address}"));
    assert!(run("node info web-1").failed(1, "CT-3305").stderr.contains("does not know `web-1`"));
    run("cert revoke web-1").failed(1, "CT-3305");
    for line in ["node info m1", "cluster root rotate --compromised --dry-run"] {
        let said = run(line).ok().stderr;
        assert!(said.contains("may be outdated"), "{line}: {said}");
    }
}

#[test]
fn i10_without_a_majority_only_a_named_operator_reads_and_only_in_that_outage() {
    let mut group = Group::of(4, None, &[]);
    group.world.line("cluster operators create --data-dir m1 --id ann --home ann").ok();
    // She is named at the second manager that she calls.
    let managers = format!("{},{}", group.place("m1").address, group.place("m2").address);
    let list = |group: &Group| group.world.line(&format!("token list --home ann --manager {managers}"));
    let allow =
        |group: &Group, words: &str| group.world.line(&format!("manager allow-reads {words} --data-dir m2"));
    assert!(allow(&group, "ann").stderr.contains("has a quorum"));
    group.kill("m3");
    group.kill("m4");
    assert!(list(&group).failed(1, "CT-3305").stderr.contains("certus manager allow-reads ann"));
    assert!(allow(&group, "nobody").stderr.contains("no active operator"));
    assert!(allow(&group, "ann --for 25h").stderr.contains("too long"));

    allow(&group, "ann").ok();
    assert!(list(&group).ok().stderr.contains("may be outdated"));
    group.world.line(&format!("token list --manager {managers}")).failed(1, "CT-3305");
    group.world.line(&format!("token create --home ann --manager {managers}")).failed(1, "CT-3305");
    allow(&group, "ann --end").ok();
    list(&group).failed(1, "CT-3305");
    allow(&group, "ann --for 1s").ok();
    until("her time is over", || list(&group).stderr.contains("CT-3305"), || group.logs());

    allow(&group, "ann").ok();
    group.daemon("m2").wait_for_log("no contact with a quorum");
    group.start("m3");
    group.daemon("m2").wait_for_log("in contact with a quorum of the managers again");
    group.kill("m3");
    list(&group).failed(1, "CT-3305");
}

#[test]
fn five_managers_answer_while_one_of_them_hangs() {
    let group = Group::of(5, None, &[]);
    let at_all = format!("--manager {}", group.addresses());
    group.world.line("cluster operators create --data-dir m1 --id ann --home ann").ok();
    group.daemon(&group.follower()).signal(Signal::STOP);
    for line in ["cluster status", "node list", "cert revoke ann --wait --timeout 2s"] {
        group.world.line(&format!("{line} {at_all}")).ok();
    }
}
