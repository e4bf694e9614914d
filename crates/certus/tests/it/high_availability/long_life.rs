//! Three years of a cluster, shortened to minutes: certificates expire, issuers are replaced because of their age, and
//! rotations of the root finish by themselves. Each year has another root and other managers. The cluster is
//! upgraded and restored, workers are off at random, and data flow all the time.
//!
//! `CERTUS_LIFE_SEED` repeats the random times of a run, which prints its seed.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use certus_node::system_clock;

use crate::support::cluster::Group;
use crate::support::cluster::history::renew_all;
use crate::support::cluster::intermittent_workers::Sleepers;
use crate::support::cluster::load::Load;
use crate::support::cluster::refusals::{Events, Kind};
use crate::support::cluster::traffic::Traffic;
use crate::support::harness::until;

const YEARS: usize = 3;
/// The year in which all managers are lost.
const RESTORED_IN: usize = 2;
/// An issuer is replaced after a third of its lifetime.
const LIFETIMES: [&str; 4] = ["--leaf-lifetime", "90s", "--issuer-lifetime", "7m"];
/// How long after its expiry a worker's certificate can be renewed.
const RECOVER_WITHIN: Duration = Duration::from_secs(60);
/// A certificate is valid for at least this long: it is renewed when a third of its lifetime is left, and a worker
/// takes some seconds to start.
const LEFT: Duration = Duration::from_secs(20);
/// How long a replaced root stays trusted.
const OVERLAP: &str = "30s";
/// The time for new issuers of all managers, and for the end of the rotation.
const YEAR_MAX: Duration = Duration::from_secs(420);

#[test]
#[ignore = "takes a quarter of an hour: .ci/nightly life"]
fn a_cluster_lives_for_three_years() {
    let named = std::env::var("CERTUS_LIFE_SEED").ok().and_then(|seed| seed.parse().ok());
    let seed = named.unwrap_or_else(|| system_clock()().secs().unsigned_abs());
    println!("CERTUS_LIFE_SEED={seed}");
    let older = std::env::var_os("CERTUS_OTHER_VERSION").map(PathBuf::from);
    let events = Events::default();
    let mut group = events.during(Kind::ManagerChanges, "m2 and m3", || Group::of(3, older, &LIFETIMES));
    group.binary = None;
    group.world.write("pass", "correct horse\n");
    let traffic = Traffic::start(&group);
    let mut sleepers = Sleepers::join(&group, &events, seed, LEFT + RECOVER_WITHIN);
    // The upgrade, if the managers began with an older version.
    for id in ["m1", "m2", "m3"] {
        events.during(Kind::ManagerChanges, id, || {
            assert_eq!(group.take(id).end(), 0);
            group.start(id);
            group.voters(3);
        });
    }
    let recover_within = format!("{}s", RECOVER_WITHIN.as_secs());
    group.world.run(&["cluster", "set", "--recover-within", &recover_within]).ok();
    for year in 1..=YEARS {
        traffic.begin(&format!("while the root of year {year} is replaced"));
        replace_root(&group, &events);
        sleepers.turn(&group);
        traffic.begin(&format!("while the managers of year {year} are replaced"));
        replace_managers(&mut group, &events, &mut sleepers, year);
        traffic.begin(&format!("in the rest of year {year}"));
        pass_year(&group, &mut sleepers);
        if year == RESTORED_IN {
            traffic.begin("while the managers are lost and restored");
            restore(&mut group, &events, &sleepers);
        }
    }
    sleepers.all_on(&group);
    traffic.begin("at the end");
    let (exchanges, interruptions) = traffic.stop();
    println!("{exchanges} exchanges");
    let refusals = events.unexplained(&group, sleepers.ids().chain(["web-1", "web-2"]));
    assert!(interruptions.is_empty(), "{interruptions:#?}\n{refusals:#?}");
    assert!(refusals.is_empty(), "{} refusals without a reason: {refusals:#?}", refusals.len());
}

/// Replaces the root while nodes join and renew.
fn replace_root(group: &Group, events: &Events) {
    let load = Load::start(group);
    let rotate = || group.world.run(&["cluster", "root", "rotate", "--overlap", OVERLAP]).ok();
    events.during(Kind::RootChanges, "the root", rotate);
    let (witness, members) = load.stop();
    witness.hold_and_nothing_failed(group);
    renew_all(group, members);
}

/// Replaces each manager by one on another machine.
fn replace_managers(group: &mut Group, events: &Events, sleepers: &mut Sleepers<'_>, year: usize) {
    let former: Vec<String> = group.places.iter().map(|place| place.id.clone()).collect();
    for (number, leaves) in former.into_iter().enumerate() {
        join(group, events, &format!("m{year}-{number}"));
        sleepers.turn(group);
        events.during(Kind::ManagerChanges, &leaves, || {
            group.world.run(&["manager", "leave", "--data-dir", &leaves]).ok();
            assert_eq!(group.take(&leaves).ended(), 0);
            group.places.retain(|place| place.id != leaves);
            group.voters(3);
        });
    }
}

/// Waits until the rotation has finished by itself, and every manager has replaced its issuer because of its age.
fn pass_year(group: &Group, sleepers: &mut Sleepers<'_>) {
    let begin = Instant::now();
    loop {
        sleepers.turn(group);
        // This also keeps the operator's certificate valid.
        let status = group.world.run(&["cluster", "status", "--json"]);
        let finished = status.code == 0 && status.json()["roots"].as_array().unwrap().len() == 1;
        let has_aged = |id: &str| group.daemon(id).log().contains("a new intermediate CA signs");
        if finished && group.places.iter().all(|place| has_aged(&place.id)) {
            return;
        }
        assert!(begin.elapsed() < YEAR_MAX, "{}\n{}", status.stdout, group.logs());
        std::thread::sleep(Duration::from_secs(1));
    }
}

/// Joins a manager, and waits until it votes.
fn join(group: &mut Group, events: &Events, id: &str) {
    events.during(Kind::ManagerChanges, id, || {
        group.join(id);
        group.voters(group.places.len());
    });
}

/// Loses every manager, restores the first one from a backup, and joins others. The nodes run all the time.
fn restore(group: &mut Group, events: &Events, sleepers: &Sleepers<'_>) {
    let id = group.places[0].id.clone();
    let with_passphrase = ["--data-dir", &id, "--passphrase-file", "pass"];
    group.world.run(&[&["cluster", "backup", "backup"][..], &with_passphrase].concat()).ok();
    // At least the operator's certificate and this worker's are not in the backup.
    group.world.run(&["cert", "rotate"]).ok();
    group.world.run(&["cert", "rotate", "web-1"]).ok();
    let lost_at = system_clock()();
    events.during(Kind::ManagerChanges, &id, || {
        let managers: Vec<String> = group.places.iter().map(|place| place.id.clone()).collect();
        for manager in managers {
            group.kill(&manager);
            fs::remove_dir_all(group.world.path(&manager)).unwrap();
        }
        group.places.truncate(1);
        let listen = ["--listen", &group.places[0].address];
        group.world.run(&[&["cluster", "restore", "backup"][..], &with_passphrase, &listen].concat()).ok();
        group.start(&id);
    });
    group.world.run(&["cluster", "operators", "create", "--data-dir", &id, "--force"]).ok();
    let running: Vec<&str> = sleepers.running().chain(["web-1", "web-2"]).collect();
    let are_known = || {
        let connected = group.world.run(&["node", "list", "--connected"]).stdout;
        running.iter().all(|id| connected.contains(id))
    };
    until("all nodes have found the restored manager", are_known, || group.logs());
    group.world.run(&["approve", "--restored", "--yes"]).ok();
    for id in running {
        events.since(lost_at, Kind::IsUnknown, id);
    }
    join(group, events, "after-1");
    join(group, events, "after-2");
}
