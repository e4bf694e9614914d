//! Two of three managers are lost: the remaining one continues the cluster, and others join it.

use std::time::Instant;

use crate::high_availability::crash::{renewals, serves_again, still_renews};
use crate::support::cluster::Group;
use crate::support::cluster::history::renew_all;
use crate::support::cluster::load::{Hands, Load};
use crate::support::harness::until;
use crate::support::system_tools::{can, tool};

#[test]
fn i5_one_manager_that_is_left_of_three_is_brought_back_alone() {
    let mut group = Group::of_three();
    let worker = group.worker("web-1");
    let load = Load::start(&group);
    let (witness, _) = load.stop();
    witness.hold_and_nothing_failed(&group);

    // The remaining manager was not necessarily the leader.
    let left = group.follower();
    let lost: Vec<String> =
        group.places.iter().map(|place| place.id.clone()).filter(|id| *id != left).collect();
    for id in &lost {
        group.kill(id);
    }
    // Alone it knows that it has no quorum, and accepts no change.
    let address = group.place(&left).address.clone();
    let create = ["--manager", &address, "token", "create", "--role", "worker"];
    group.world.run(&create).failed(1, "CT-3305");
    let recover = ["cluster", "recover", "--data-dir", &left, "--yes"];
    group.world.run(&recover).failed(1, "CT-3106");
    assert_eq!(group.take(&left).end(), 0);
    let said = group.world.run(&recover).ok();
    assert!(said.stderr.contains("of 3 voters"), "{}", said.stderr);
    assert!(said.stdout.contains("now the only voter"), "{}", said.stdout);
    group.start(&left);
    let gone = group.places.iter().position(|place| place.id == lost[0]).unwrap();
    let first = group.places.remove(gone);
    let gone = group.places.iter().position(|place| place.id == lost[1]).unwrap();
    let second = group.places.remove(gone);

    // No acknowledged change is lost, because this manager had all of them.
    witness.hold_against(&group);
    let before = renewals(&worker);
    let hands = Hands::start(&group, "web-1");
    still_renews(&worker, before, &hands);
    let listed = group.listed();
    assert_eq!(listed.len(), 1, "{listed:?}");

    // A lost manager that returns is refused with a reason, and changes nothing.
    group.places.push(first);
    group.start_with(&lost[0], &[]);
    let old = group.daemon(&lost[0]);
    old.wait_for_log("removed");
    assert_eq!(group.take(&lost[0]).ended(), 1);
    assert_eq!(group.listed().len(), 1);
    group.places.retain(|place| place.id == left);

    let load = Load::start(&group);
    let since = Instant::now();
    group.join("m4");
    group.join("m5");
    group.voters(3);
    serves_again(&group, "two new managers joined", &load, since);
    let (later, members) = load.stop();
    assert_eq!(hands.stop(), Vec::<String>::new(), "{}", group.logs());
    later.hold_and_nothing_failed(&group);
    witness.hold_against(&group);
    renew_all(&group, members);
    drop(second);
}

#[test]
fn a_cluster_is_not_recovered_while_its_managers_answer() {
    let mut group = Group::of(2, None, &[]);
    let left = group.follower();
    let other = group.places.iter().find(|place| place.id != left).unwrap().id.clone();
    assert_eq!(group.take(&left).end(), 0);
    let recover = ["cluster", "recover", "--data-dir", &left, "--yes"];
    let said = group.world.run(&recover).failed(1, "CT-4133");
    assert!(said.stderr.contains(&group.place(&other).address), "{}", said.stderr);
    assert!(said.stderr.contains(&format!("--abandon {other}")), "{}", said.stderr);
    group.world.run(&[&recover[..], &["--abandon", "m9"]].concat()).failed(2, "CT-5101");
    // Nothing was changed: both continue.
    group.start(&left);
    group.voters(2);

    // A manager that cannot be stopped can be named.
    assert_eq!(group.take(&left).end(), 0);
    let said = group.world.run(&[&recover[..], &["--abandon", &other]].concat()).ok();
    assert!(said.stderr.contains("two clusters with one name"), "{}", said.stderr);
}

#[test]
fn a_manager_that_missed_a_new_root_still_finds_the_others() {
    let mut group = Group::of_three();
    let left = group.follower();
    assert_eq!(group.take(&left).end(), 0);
    group.world.run(&["cluster", "root", "rotate", "--compromised", "--yes"]).ok();
    let said = group.world.run(&["cluster", "recover", "--data-dir", &left, "--yes"]).failed(1, "CT-4133");
    assert!(said.stderr.contains("other managers of this cluster answer"), "{}", said.stderr);
}

#[test]
fn a_joined_manager_is_recovered_from_its_log_after_a_power_loss() {
    let mut group = Group::of_three();
    let _worker = group.worker("web-1");
    // This manager answers only when it has applied the worker's record.
    let address = group.place("m3").address.clone();
    group.world.run(&["--manager", &address, "node", "list"]).ok();
    for id in ["m1", "m2", "m3"] {
        group.kill(id);
    }
    let said = group.world.run(&["cluster", "recover", "--data-dir", "m3", "--yes"]).ok();
    assert!(said.stderr.contains("lost      m1") && said.stderr.contains("lost      m2"), "{}", said.stderr);
    group.start("m3");
    let nodes = group.world.run(&["--manager", &address, "node", "list"]).ok().stdout;
    assert!(nodes.contains("web-1"), "{nodes}");
}

/// Returns the leader, and then its followers.
fn by_role(group: &Group) -> [&'static str; 3] {
    let (mut all, leader) = (["m1", "m2", "m3"], group.leader());
    all.sort_by_key(|id| *id != leader);
    all
}

#[test]
fn i10_a_revocation_at_the_end_of_the_log_holds_without_a_majority_and_in_the_backup() {
    let mut group = Group::of_three();
    group.world.line("cluster operators create --data-dir m1 --id ann --home ann").ok();
    group.world.write_secret("pass", "a passphrase of the backup");
    let [leader, left, away] = by_role(&group);
    let backup = format!("cluster backup b --force --data-dir {left} --passphrase-file pass --json");
    assert!(group.world.line(&backup).ok().json()["unconfirmed_since"].is_null());
    let at_left = format!("--manager {}", group.place(left).address);
    let read = format!("token list --home ann {at_left}");
    group.world.line(&read).ok();

    // The commit needs this follower, which crashes before it has saved the commit index.
    group.kill(away);
    group.world.line(&format!("cert revoke ann {at_left}")).ok();
    group.kill(left);
    group.kill(leader);
    group.start_with(left, &[]);
    until("it answers", || group.world.line(&format!("manager list {at_left}")).code == 0, || group.logs());
    group.allow_reads(left);
    group.world.line(&format!("token list {at_left}")).ok();
    let refused = group.world.line(&format!("manager allow-reads ann --data-dir {left}"));
    assert!(refused.stderr.contains("no active operator"), "{}", refused.stderr);
    let refused = group.world.line(&read);
    assert!(refused.code != 0 && refused.stderr.contains("revoked"), "{}", refused.stderr);

    assert!(group.world.line(&backup).ok().json()["unconfirmed_since"].is_string());
    group.kill(left);
    std::fs::remove_dir_all(group.world.path(left)).unwrap();
    let said = group.world.line(&format!("cluster restore b --data-dir {left} --passphrase-file pass")).ok();
    assert!(said.stdout.contains("made without a quorum"), "{}", said.stdout);
    group.start(left);
    assert_eq!(group.world.line(&format!("node info ann --json {at_left}")).ok().json()["revoked"], true);
    assert!(
        group.world.line(&format!("cluster audit --json {at_left}")).ok().stdout.contains("data_unconfirmed")
    );
}

#[test]
fn i10_a_recovered_leader_gets_back_the_withdrawal_that_replaced_its_undecided_one() {
    if !can("failing the writes of a manager", "prlimit", &["--version"]) {
        return;
    }
    let mut group = Group::of_three();
    let _witness = group.worker("web-1");
    for id in ["ann", "bob"] {
        group.world.line(&format!("cluster operators create --data-dir m1 --id {id} --home {id}")).ok();
    }
    // The followers confirm the leader, and then cannot store its entry. Another write may end them too early.
    let undecided = (0..8).find_map(|_| {
        let [leader, followers @ ..] = by_role(&group);
        for id in followers {
            tool(&["prlimit", "--fsize=0", "--core=0", "--pid", &group.daemon(id).pid().to_string()]);
        }
        let said = group.world.line(&format!("cert revoke ann --manager {}", group.place(leader).address));
        assert_eq!(said.code, 1, "{}", said.stderr);
        let is_undecided = said.stderr.contains("may still take effect");
        if is_undecided {
            group.kill(leader);
        }
        followers.iter().for_each(|id| group.kill(id));
        followers.iter().for_each(|id| group.start_with(id, &[]));
        followers.iter().for_each(|id| group.ready(id));
        is_undecided.then_some((leader, followers))
    });
    let (left, lost) = undecided.expect("no change was undecided");
    let is_revoked = |group: &Group, id| {
        group.world.line(&format!("node info {id} --json")).ok().json()["revoked"] == true
    };
    assert!(!is_revoked(&group, "ann"));
    let journal = || std::fs::read(group.world.path("web-1/certs/worker-web-1/journal")).unwrap().len();
    let before = journal();
    group.world.line("cert revoke bob").ok();
    until("the worker has it", || journal() > before, || group.logs());
    lost.iter().for_each(|id| group.kill(id));

    // The dry run shows that another manager would be the better choice.
    let term_of = |id: &str| -> Vec<u64> {
        let said = group.world.line(&format!("cluster recover --data-dir {id} --dry-run")).ok();
        let text = said.stdout + &said.stderr;
        let term =
            text.lines().find_map(|line| line.split_once("last term ")).unwrap().1.trim_end_matches(')');
        term.split('.').map(|number| number.parse().unwrap()).collect()
    };
    assert!(term_of(left) < term_of(lost[0]));
    group.world.line(&format!("cluster recover --data-dir {left} --yes")).ok();
    group.start(left);
    until("the worker has returned it", || is_revoked(&group, "bob"), || group.logs());
    assert!(is_revoked(&group, "ann"));
}

#[test]
fn a_restore_claims_no_knowledge_of_the_time_without_a_majority() {
    let mut group = Group::of(2, None, &[]);
    let worker = group.worker("web-1");
    group.world.write_secret("pass", "a passphrase of the backup");
    group.world.line("cluster backup b --data-dir m1 --passphrase-file pass").ok();
    let now = || certus_node::system_clock()().to_string();
    let blocked_at = now();
    group.world.line("block add worker/web-2 --yes").ok();
    group.kill("m2");
    let lost_at = now();
    // Until then, the worker gets heartbeats.
    group.daemon("m1").wait_for_log("no contact with a quorum");
    group.kill("m1");
    std::fs::remove_dir_all(group.world.path("m1")).unwrap();
    group.world.line("cluster restore b --data-dir m1 --passphrase-file pass").ok();
    group.start("m1");
    let known = || {
        group.world.line("cluster status --json").json()["restore"]["known_until"].as_str().map(str::to_owned)
    };
    until("the worker has returned its journal", || known().is_some(), || worker.log());
    let known = known().unwrap();
    assert!(blocked_at <= known && known <= lost_at, "{blocked_at}, {known}, {lost_at}");
}
