//! The applications for which workers cannot put a certificate in force, in `certus cluster status --json`.

use certus_cli::output::format;
use certus_wire::status::explanation_from_wire;
use certus_wire::v1;
use serde::Serialize;

/// The programs and workloads that do not have or do not use their current certificate, as data.
#[derive(Serialize)]
pub(super) struct FailingPrograms {
    count: u64,
    first: Vec<Failure>,
}

#[derive(Serialize)]
struct Failure {
    node: String,
    /// The directory of the program's files, or `workload/NAME`.
    name: String,
    since: String,
    why: String,
}

impl FailingPrograms {
    pub(super) fn of(status: &v1::ClusterStatus) -> FailingPrograms {
        let failure = |failure: &v1::ProgramFailure| Failure {
            node: failure.node.clone(),
            name: failure.name.clone(),
            since: format::rfc3339(failure.since),
            why: failure
                .why
                .clone()
                .and_then(explanation_from_wire)
                .map(|why| why.to_string())
                .unwrap_or_default(),
        };
        FailingPrograms {
            count: status.programs_failing,
            first: status.program_failures.iter().map(failure).collect(),
        }
    }
}
