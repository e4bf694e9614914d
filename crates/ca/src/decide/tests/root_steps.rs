//! The steps that concern the root, where a theft or a restore meets a rotation or an offline key.

use certus_pki::Feature;
use certus_subjects::checklist::{self, Task};
use certus_subjects::roots::{self, RootRecord, RotateRoot};
use certus_subjects::{issuers, managers, nodes};

use super::journal::{approve, give_back, lose, run};
use super::lost_issuers::is_open;
use super::root_rotation::rotation;
use super::rules::world;
use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;
use crate::tests::{World, manager, operator, secret};
use crate::views::checklist::Step;
use crate::views::outstanding;

/// Returns a cluster with a second manager.
fn pair() -> World {
    let mut world = world();
    run(&mut world, Command::SetManagerAddress { node: manager("m1"), address: "m1:7443".to_owned() });
    world.join_manager(1);
    let (issuer, _) = world.fresh_issuer("m2");
    let features = Feature::KNOWN.iter().map(|feature| feature.name().to_owned()).collect();
    let registration = world.registration("m2", &issuer);
    run(&mut world, Command::RegisterManagerWithFeatures { registration, features });
    world
}

fn signing(world: &World) -> RootRecord {
    roots::signing_root(&world.store).unwrap().unwrap()
}

fn take_offline(world: &mut World) {
    run(world, Command::TakeRootOffline { root: signing(world).key_hash, by: operator() });
}

fn rotate(world: &mut World) {
    let (.., rotate) = rotation(world, true);
    run(world, Command::RotateRoot(RotateRoot { has_new_data_key: signing(world).is_offline(), ..rotate }));
}

fn undo(world: &mut World) {
    run(world, Command::UndoRootRotation { signing: signing(world).key_hash, by: operator() });
}

fn finish(world: &mut World) {
    run(world, Command::FinishRootRotation { signing: signing(world).key_hash, by: operator() });
}

fn report(world: &mut World) {
    let node = manager("m2");
    // A restore has removed it.
    if managers::manager(&world.store, &node).unwrap().is_some() {
        run(world, Command::RemoveManager { node: node.clone(), compromised: true, by: operator() });
    }
    let cert = nodes::node(&world.store, &operator()).unwrap().unwrap().newest;
    run(world, LifeCycleCommand::ReportCompromise { node, salt: secret(9), cert, by: operator() });
}

/// Applies `events` to a cluster with an offline root.
fn after(events: &[fn(&mut World)]) -> World {
    let mut world = pair();
    take_offline(&mut world);
    events.iter().for_each(|event| event(&mut world));
    world
}

#[test]
fn i10_a_theft_asks_for_a_new_root_if_a_rotation_was_undone() {
    assert!(is_open(&after(&[rotate, undo, report]), &Task::ReplaceRoot));
    assert!(is_open(&after(&[rotate, report, undo]), &Task::ReplaceRoot));
    assert!(is_open(&after(&[rotate, take_offline, report, undo]), &Task::ReplaceRoot));
    assert!(is_open(&after(&[rotate, undo, rotate, take_offline, report]), &Task::ReplaceRoot));
}

#[test]
fn a_theft_leaves_the_judgement_to_an_admin_if_no_trusted_root_leads_to_an_undone_one() {
    for world in [after(&[report]), after(&[rotate, undo, rotate, finish, take_offline, report])] {
        assert!(is_open(&world, &Task::JudgeRoot) && !is_open(&world, &Task::ReplaceRoot));
    }
}

#[test]
fn i10_a_theft_asks_for_a_new_root_if_a_restore_has_lost_one() {
    for (was_reported, is_worker_late) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut world = after(&[]);
        let backup = world.store.clone();
        rotate(&mut world);
        take_offline(&mut world);
        if was_reported {
            report(&mut world);
        }
        let mut kept = lose(&mut world, &backup);
        if is_worker_late {
            kept.reverse();
        } else {
            give_back(&mut world, &kept);
        }
        if !was_reported {
            assert!(!is_open(&world, &Task::ReplaceRoot));
            report(&mut world);
        }
        give_back(&mut world, &kept);
        assert!(is_open(&world, &Task::ReplaceRoot), "{was_reported} {is_worker_late}");
    }
}

/// Neither an undone nor a planned rotation keeps the thief of the former root's key from other programs.
#[test]
fn i10_a_theft_that_returns_after_a_planned_rotation_still_ends_the_former_root() {
    for (end, task) in [(undo as fn(&mut World), Task::ReplaceRoot), (finish, Task::RootFiles)] {
        let mut world = pair();
        let backup = world.store.clone();
        report(&mut world);
        let kept = lose(&mut world, &backup);
        rotate(&mut world);
        end(&mut world);
        give_back(&mut world, &kept);
        let open = checklist::open_tasks(&world.store).unwrap();
        assert!(open.iter().any(|open| open.task == task && !open.cause.is_planned()), "{open:?}");
    }
}

fn steps(world: &World) -> Vec<Step> {
    let outstanding = outstanding::outstanding(&world.store, &Default::default(), world.now).unwrap();
    crate::views::checklist::checklist(&world.store, &outstanding, Default::default(), world.now).unwrap()
}

fn step(world: &World, name: &str) -> Option<(usize, Step)> {
    steps(world).into_iter().enumerate().find(|(_, step)| step.name == name)
}

fn tick(world: &mut World, name: &str) {
    run(world, LifeCycleCommand::EndStep { name: name.to_owned(), skip: false, by: operator() });
}

#[test]
fn i10_after_a_theft_during_a_rotation_programs_lose_the_offline_former_root() {
    let mut world = after(&[rotate, take_offline, report]);
    let place = |name| step(&world, name).unwrap().0;
    assert!(place("finish") < place("root-files"));
    tick(&mut world, "root-files");
    finish(&mut world);
    assert!(!step(&world, "root-files").unwrap().1.is_planned);

    let mut world = after(&[rotate]);
    assert!(step(&world, "finish").unwrap().1.is_planned);
    tick(&mut world, "root-files");
    finish(&mut world);
    assert_eq!(step(&world, "root-files"), None);
}

#[test]
fn a_restore_that_loses_an_undo_asks_for_it_again() {
    let mut world = after(&[rotate]);
    let backup = world.store.clone();
    undo(&mut world);
    let kept = lose(&mut world, &backup);
    give_back(&mut world, &kept);
    assert!(step(&world, "undo").is_some() && step(&world, "finish").is_none());
    undo(&mut world);
    assert_eq!(step(&world, "undo"), None);
}

#[test]
fn a_lost_root_leaves_the_steps_of_an_undone_one() {
    for end in [finish, undo, take_offline] {
        let mut world = after(&[]);
        let backup = world.store.clone();
        rotate(&mut world);
        end(&mut world);
        let kept = lose(&mut world, &backup);
        give_back(&mut world, &kept);
        assert!(step(&world, "root-files").unwrap().1.text.contains("refuse the cluster"));
        report(&mut world);
        let text = step(&world, "old-backups").unwrap().1.text;
        assert!(text.contains("before this incident") && text.contains("lost rotation"), "{text}");
    }
}

#[test]
fn i10_the_judgement_after_a_restore_asks_about_a_rotation_that_no_worker_has_seen() {
    let mut world = after(&[]);
    let backup = world.store.clone();
    rotate(&mut world);
    lose(&mut world, &backup);
    report(&mut world);
    assert!(step(&world, "judge-root").unwrap().1.text.contains("lost a rotation"));
}

#[test]
fn a_backup_from_before_an_approval_does_not_count() {
    let mut world = pair();
    let backup = world.store.clone();
    lose(&mut world, &backup);
    tick(&mut world, "repeat-lost");
    run(&mut world, LifeCycleCommand::RecordBackup { by: manager("m1") });
    assert_eq!(step(&world, "backup"), None);
    approve(&mut world);
    assert!(step(&world, "backup").is_some());
}

#[test]
fn i10_a_theft_and_a_finish_that_return_after_a_restore_take_the_former_root_from_programs() {
    for is_reversed in [false, true] {
        let mut world = after(&[rotate, take_offline]);
        tick(&mut world, "root-files");
        let backup = world.store.clone();
        report(&mut world);
        finish(&mut world);
        let mut kept = lose(&mut world, &backup);
        if is_reversed {
            kept.reverse();
        }
        give_back(&mut world, &kept);
        assert!(!step(&world, "root-files").unwrap().1.is_planned);
    }
}

#[test]
fn a_root_that_a_restore_has_brought_back_is_replaced_before_programs_get_it() {
    let mut world = after(&[]);
    let backup = world.store.clone();
    rotate(&mut world);
    finish(&mut world);
    let kept = lose(&mut world, &backup);
    give_back(&mut world, &kept);
    let (place, replace) = step(&world, "replace-root").unwrap();
    assert_eq!(replace.commands, ["certus cluster root rotate --root-key KEY"]);
    assert!(place < step(&world, "root-files").unwrap().0);
    rotate(&mut world);
    assert_eq!(step(&world, "replace-root"), None);
}

#[test]
fn i10_the_distrust_of_a_lost_manager_asks_for_the_offline_roots_list() {
    let mut world = after(&[]);
    let lost = managers::manager(&world.store, &manager("m2")).unwrap().unwrap().issuers[0];
    let backup = world.store.clone();
    lose(&mut world, &backup);
    assert!(!is_open(&world, &Task::SignList));
    let not_after = issuers::issuer(&world.store, &lost).unwrap().unwrap().not_after;
    let distrusted = vec![certus_pki::IssuerRef { key_hash: lost, not_after }];
    run(&mut world, LifeCycleCommand::ConfirmKept { revocations: Vec::new(), distrusted, by: operator() });
    assert!(is_open(&world, &Task::SignList));
}
