//! Golden bytes of the values of the features `checklist` and `time-correction`.

use certus_pki::{Sha256, UnixTime};
use certus_subjects::audit::{Event, LifeCycleEvent};
use certus_subjects::checklist::{Cause, OpenTask, Task};
use certus_subjects::cluster::TimeCorrection;

use super::rotation::{self, checked};
use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;
use crate::format::{encode_for_log, sets_time_back};
use crate::tests::{START, id, operator};

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/checklist.hex");

const LATER: UnixTime = UnixTime::from_secs(2_000_000_000);

fn set_back() -> Command {
    LifeCycleCommand::SetTimeBack { from: LATER, by: operator() }.into()
}

fn end_step() -> Command {
    LifeCycleCommand::EndStep { name: "review".to_owned(), skip: true, by: operator() }.into()
}

#[test]
fn the_encodings_have_not_changed() {
    let event = |event| rotation::audit(Event::LifeCycle(event));
    let mut today = vec![
        checked("set-back", &set_back()),
        checked("was-set-back", &event(LifeCycleEvent::TimeSetBack { from: LATER })),
        checked("correction", &TimeCorrection { from: LATER, to: START, audit: 9 }),
        checked("end", &end_step()),
        checked("ended", &event(LifeCycleEvent::StepEnded { name: "review".to_owned(), is_skipped: true })),
        checked("doubt", &Command::from(LifeCycleCommand::DoubtRoot { by: operator() })),
        checked("doubted", &event(LifeCycleEvent::RootDoubted)),
    ];
    let causes = [
        Cause::Manager(id("m3")),
        Cause::Operator(id("ann")),
        Cause::Root,
        Cause::Rotation(Sha256::of(b"root")),
        Cause::Restore,
        Cause::Recovery,
        Cause::Clock,
    ];
    let tasks = [
        Task::StopLost(vec![id("m2")]),
        Task::CheckManagers,
        Task::ReplaceRoot,
        Task::JudgeRoot,
        Task::SignList,
        Task::Review,
        Task::RepeatLost,
        Task::RepeatMistimed,
        Task::RootFiles,
        Task::Urls,
        Task::Pods,
        Task::Rejoin { id: id("m3"), address: "10.0.0.3:7443".to_owned() },
        Task::Operators(vec![id("bob")]),
        Task::Tokens,
        Task::Webhook,
        Task::TakeOffline,
        Task::Backup,
        Task::OldBackups,
        Task::LostWorkers,
        Task::Unblocked(operator()),
    ];
    let open = tasks.into_iter().zip(causes.into_iter().cycle());
    today.extend(open.map(|(task, cause)| checked(&task.name(), &OpenTask { task, cause, since: START })));
    let today = today.concat();
    assert!(today == std::fs::read_to_string(GOLDEN).unwrap(), "checklist.hex would now be:\n{today}");
}

#[test]
fn the_log_knows_the_command_that_sets_the_time_by_its_tags() {
    for from in [None, Some([10, 0, 0, 1].into())] {
        assert!(sets_time_back(&encode_for_log(&set_back(), from).unwrap()));
        assert!(!sets_time_back(&encode_for_log(&end_step(), from).unwrap()));
    }
    assert!(!sets_time_back(&[]));
}
