//! The steps that an incident or a root rotation has left, as the status, the dashboard and each event show them.

use certus_wire::v1;

/// Returns the remaining steps, in the order in which to take them.
pub fn of(status: &v1::ClusterStatus) -> &[v1::Step] {
    status.checklist.as_ref().map_or(&[], |checklist| &checklist.steps)
}

/// Names the events that have left `steps`, as the end of a sentence: ` after the restore`. Empty if none is on record.
pub fn causes(steps: &[v1::Step]) -> String {
    let causes = steps.iter().map(|step| &step.cause[..]).filter(|cause| !cause.is_empty());
    let causes = Vec::from_iter(std::collections::BTreeSet::from_iter(causes));
    if causes.is_empty() { String::new() } else { format!(" after {}", causes.join(", and ")) }
}
