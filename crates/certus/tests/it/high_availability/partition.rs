//! The leader is disconnected from all others, in network namespaces, and connected again.

use std::process::Command;
use std::time::Instant;

use test_requirements::Bounded;

use crate::high_availability::crash::{renewals, serves_again, still_renews};
use crate::support::cluster::history::renew_all;
use crate::support::cluster::load::{Hands, Load};
use crate::support::cluster::{Group, seconds};
use crate::support::harness::until;
use crate::support::system_tools::{can, tool};

const MANAGERS: [&str; 3] = ["m1", "m2", "m3"];
const PORT: u16 = 7443;

/// A bridge with a network namespace for each manager, removed on drop.
struct Net;

/// Names contain the process id, so that several runs can coexist.
fn named(kind: &str, id: &str) -> String {
    format!("ct{kind}{id}-{}", std::process::id())
}

/// A subnet for this process. The range of loopback cannot be bridged.
fn address(host: usize) -> String {
    format!("10.119.{}.{host}", std::process::id() % 256)
}

impl Net {
    fn make() -> Net {
        let net = Net;
        let bridge = named("b", "");
        tool(&["ip", "link", "add", &bridge, "type", "bridge"]);
        tool(&["ip", "address", "add", &format!("{}/24", address(254)), "dev", &bridge]);
        tool(&["ip", "link", "set", &bridge, "up"]);
        for (place, id) in MANAGERS.iter().enumerate() {
            let (space, outside) = (named("n", id), named("v", id));
            tool(&["ip", "netns", "add", &space]);
            let inside = ["peer", "name", "eth0", "netns", &space];
            tool(&[&["ip", "link", "add", &outside, "type", "veth"][..], &inside].concat());
            tool(&["ip", "link", "set", &outside, "master", &bridge, "up"]);
            let own = format!("{}/24", address(place + 1));
            for words in [&["address", "add", &own, "dev", "eth0"][..], &["link", "set", "eth0", "up"]] {
                tool(&[&["ip", "-n", &space][..], words].concat());
            }
            tool(&["ip", "-n", &space, "link", "set", "lo", "up"]);
        }
        net
    }

    /// Drops all packets to and from a manager, without any error to the sender.
    fn cut(id: &str) {
        tool(&["ip", "link", "set", &named("v", id), "nomaster"]);
    }

    fn heal(id: &str) {
        tool(&["ip", "link", "set", &named("v", id), "master", &named("b", "")]);
    }
}

impl Drop for Net {
    fn drop(&mut self) {
        for id in MANAGERS {
            let _ = Command::new("ip").args(["netns", "del", &named("n", id)]).bounded_output();
            let _ = Command::new("ip").args(["link", "del", &named("v", id)]).bounded_output();
        }
        let _ = Command::new("ip").args(["link", "del", &named("b", "")]).bounded_output();
    }
}

fn within(id: &str) -> Vec<String> {
    ["ip", "netns", "exec", &named("n", id)].map(str::to_owned).into()
}

#[test]
fn i4_i5_i10_nothing_is_lost_when_the_leader_is_cut_off() {
    if !can("cutting a manager off", "ip", &["netns", "list"]) {
        return;
    }
    let net = Net::make();
    let mut group = Group::nobody();
    group.wrap = Some(within);
    group.found(&format!("{}:{PORT}", address(1)), &[]);
    group.start("m1");
    for (place, id) in MANAGERS.iter().enumerate().skip(1) {
        let all = group.addresses();
        group.join_at(id, &format!("{}:{PORT}", address(place + 1)), &all, &[]);
    }
    group.voters(3);
    let worker = group.worker("web-1");
    let load = Load::start(&group);
    let hands = Hands::start(&group, "web-1");

    let leader = group.leader();
    let (since, before) = (Instant::now(), renewals(&worker));
    Net::cut(&leader);
    serves_again(&group, "the leader was cut off", &load, since);
    still_renews(&worker, before, &hands);
    // The isolated leader acknowledges nothing.
    let address = group.place(&leader).address.clone();
    let words = ["--manager", &address, "token", "create", "--role", "worker"];
    let alone = group.command_of(&leader, &words);
    let said = group.world.run_with(alone, "");
    assert_ne!(said.code, 0, "it took a change without the others: {}", said.stdout);
    assert!(said.stderr.contains("error CT-") && said.stderr.contains("\n  hint "), "{}", said.stderr);
    let long = (since + seconds(8, 30)).saturating_duration_since(Instant::now());
    std::thread::sleep(long);

    let healed = Instant::now();
    Net::heal(&leader);
    serves_again(&group, "it is back", &load, healed);
    let follows = || group.listed().iter().all(|manager| manager["voter"] == true);
    until("it follows again", follows, || group.logs());
    let (witness, members) = load.stop();
    assert_eq!(hands.stop(), Vec::<String>::new(), "{}", group.logs());
    witness.hold_and_nothing_failed(&group);
    renew_all(&group, members);
    drop(worker);
    group.world.line("cluster operators create --data-dir m1 --id ann --home ann").ok();
    group.world.line("cluster operators create --data-dir m1 --id eve --home eve").ok();
    commands_pass_over_an_isolated_manager(&group);
    a_removed_operator_reads_nothing_at_the_isolated_manager(&group);
    a_manager_without_its_leader_asks_the_others_about_an_operator(&group);
    drop(group);
    drop(net);
}

/// The operator reaches all managers, and the first one reaches no other.
fn commands_pass_over_an_isolated_manager(group: &Group) {
    for other in [2, 3] {
        tool(&["ip", "-n", &named("n", "m1"), "route", "add", "blackhole", &address(other)]);
    }
    let run = |line: &str, managers: &str| group.world.line(&format!("{line} --manager {managers}"));
    let (isolated, all) = (&group.place("m1").address, group.addresses());
    until("it knows", || run("token create", isolated).stderr.contains("CT-3305"), || group.logs());
    run("token create --id after-the-cut", &all).ok();
    run("token list", isolated).failed(1, "CT-3305");
    group.allow_reads("m1");
    for (managers, is_current) in [(&all, true), (isolated, false)] {
        let said = run("token list", managers).ok();
        assert_eq!(said.stdout.contains("after-the-cut"), is_current, "{}", said.stdout);
        assert_eq!(said.stderr.contains("may be outdated"), !is_current, "{}", said.stderr);
    }
    let said = run("doctor", &all).stdout;
    assert!(said.contains("quorum") && !said.contains("no quorum") && !said.contains("no leader"), "{said}");
    run("cluster root rotate --dry-run", &all).ok();
    // Its call is never repeated after an unknown outcome.
    run("block add web-1 --yes", &all).ok();
}

fn a_removed_operator_reads_nothing_at_the_isolated_manager(group: &Group) {
    group.world.line("cluster operators remove eve").ok();
    let by_eve =
        |line: &str| group.world.line(&format!("{line} --home eve --manager {}", group.place("m1").address));
    for line in [
        "node list",
        "node info web-1",
        "cert list",
        "token list",
        "cluster audit",
        "cluster root rotate --dry-run",
    ] {
        assert_eq!(by_eve(line).failed(1, "CT-3305").stdout, "", "{line}");
    }
    let said = by_eve("cluster status --json");
    assert_eq!((said.code, &said.json()["can_decide"]), (3, &false.into()));
    assert!(said.json().get("nodes").is_none() && !said.stdout.contains("web-1"), "{}", said.stdout);
}

/// The first manager is still isolated, and has never heard that an admin has lost her rights.
fn a_manager_without_its_leader_asks_the_others_about_an_operator(group: &Group) {
    let at_first = |line: &str| group.world.line(&format!("{line} --manager {}", group.place("m1").address));
    let by_ann = |line: &str| at_first(&format!("{line} --home ann"));
    group.world.line("cluster operators grant ann read").ok();
    by_ann("cluster clock --accept").failed(1, "CT-3305");

    let leader = group.leader();
    let follower = address(if leader == "m2" { 3 } else { 2 });
    tool(&["ip", "-n", &named("n", "m1"), "route", "del", "blackhole", &follower]);
    let is_refused = |line: &str| by_ann(line).stderr.contains("according to another manager");
    until("it reaches the follower", || is_refused("cluster clock --accept"), || group.logs());
    assert!(is_refused(&format!("manager remove {leader} --compromised --yes")));
    by_ann("node list").ok();
    group.world.line("cert revoke ann").ok();
    assert!(is_refused("node list") && is_refused("cluster status"));
    group.world.line("manager allow-reads ann --data-dir m1").ok();
    assert!(is_refused("node list"), "a known withdrawal outweighs the permission");
    at_first("node list").ok();
    tool(&["ip", "-n", &named("n", "m1"), "route", "add", "blackhole", &follower]);
    by_ann("node list").failed(1, "CT-3305");
    assert!(!group.logs().contains("has accepted the managers' clocks"));
}
