//! Golden bytes of the values of the feature `granted-names`.

use certus_subjects::audit::{Event, LifeCycleEvent};
use certus_subjects::decision::{Refusal, ServiceRefusal};

use super::rotation::{self, checked};
use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;
use crate::tests::{id, operator};

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/names.hex");

#[test]
fn the_encodings_have_not_changed() {
    let refusal = |why| checked("refusal", &Refusal::Service(why));
    let today = [
        checked("set", &Command::from(LifeCycleCommand::SetNodeSubject { has_role: true, by: operator() })),
        checked(
            "audit",
            &rotation::audit(Event::LifeCycle(LifeCycleEvent::NodeSubjectSet { has_role: true })),
        ),
        refusal(ServiceRefusal::NameWithdrawn { name: "app".parse().unwrap(), node: id("db-1") }),
        refusal(ServiceRefusal::WorkloadWithdrawn { workload: id("web"), node: id("db-1") }),
    ]
    .concat();
    assert!(today == std::fs::read_to_string(GOLDEN).unwrap(), "names.hex would now be:\n{today}");
}
