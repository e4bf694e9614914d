//! Golden bytes of the values of the feature `programs-in-force`.

use certus_pki::Sha256;
use certus_subjects::audit::{Event, LifeCycleEvent};

use super::rotation::{self, checked};
use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;
use crate::tests::{operator, worker};

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/in-force.hex");

#[test]
fn the_encodings_have_not_changed() {
    let root = Sha256::of(b"root");
    let event = |event| rotation::audit(Event::LifeCycle(event));
    let workers = vec![worker("db-1")];
    let today = [
        checked("hold", &Command::from(LifeCycleCommand::HoldRoot { root, is_held: true, by: operator() })),
        checked("held", &event(LifeCycleEvent::RootHeld { root, is_held: true })),
        checked(
            "follow",
            &Command::from(LifeCycleCommand::RecordFollowers { root, workers, by: operator() }),
        ),
        checked("followed", &event(LifeCycleEvent::RootFollowed { root, workers: 1 })),
    ]
    .concat();
    assert!(today == std::fs::read_to_string(GOLDEN).unwrap(), "in-force.hex would now be:\n{today}");
}
