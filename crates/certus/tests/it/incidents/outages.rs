//! Outages end by themselves.

use crate::support::cluster::Group;
use crate::support::cluster::traffic::Traffic;
use crate::support::harness::{World, until};

#[test]
fn an_expired_worker_with_its_used_token_waits_for_the_manager() {
    let Some(world) = World::with_clock() else { return };
    let manager = world.manager();
    world.token("token", &["--id", "web-1", "--leaf-lifetime", "1h"]);
    let start = format!("worker start --manager {} --id web-1 --token-file token", world.manager_address());
    assert_eq!([world.start("web-1", &start).end(), manager.end()], [0, 0]);
    world.advance_clock("2h");
    let start = format!("{start} --join-timeout 1s --data-dir web-1");
    let worker = world.daemon(&Vec::from_iter(start.split(' ')));
    worker.wait_for_log("certificate expired");
    drop(worker);
    world.shell("rm token").ok();
    let worker = world.daemon(&Vec::from_iter(start.split(' ')));
    worker.wait_for_log("certificate expired");
    let _manager = world.start("m1", "manager start");
    worker.ready(&world.path("web-1"));
    assert_eq!(worker.end(), 0);
}

/// The issuers of these managers were signed by the root that is taken back.
#[test]
fn renewals_after_an_undone_rotation_cut_no_connection() {
    let group = Group::of_one(&["--leaf-lifetime", "20s"]);
    group.world.line("cluster root rotate").ok();
    let mut group = group.grow_to(3);
    group.world.line("cluster root rotate --undo").ok();
    let traffic = Traffic::start(&group);
    group.kill("m1");
    // The certificates with which the connections began have expired after three renewals.
    let renewals = |id| {
        let logs = group.world.logs_by_data_dir().into_iter().filter(|(dir, _)| dir == id);
        logs.map(|(_, log)| log.matches("renewed with a new key").count()).sum::<usize>()
    };
    until("both renew three times", || renewals("web-1").min(renewals("web-2")) >= 3, || group.logs());
    traffic.begin("at the end");
    assert_eq!(traffic.stop().1, Vec::<String>::new());
}
