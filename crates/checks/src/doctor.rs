//! Checks the Certus installation on this machine and its cluster.
//!
//! Changes nothing. A check without anything to examine is skipped.

mod cluster;
mod daemons;
mod identity;
mod machine;
mod managers;
mod operators;
mod process;
mod ssh;
mod store;
mod targets;

use certus_cli::args::Doctor;
use certus_pki::Diagnostic;
use serde::Serialize;

pub use targets::Targets;

/// The result of a check: the worst of its findings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// There was nothing to check.
    Skipped,
    /// Nothing is wrong.
    Ok,
    /// Nothing is wrong, but an operator has something to do. Only a finding has this state.
    Notice,
    /// It works, but needs attention.
    Warning,
    /// It does not work, or will soon fail.
    Failure,
}

impl State {
    /// Returns the word that is printed.
    pub const fn as_str(self) -> &'static str {
        match self {
            State::Skipped => "skipped",
            State::Ok => "ok",
            State::Notice => "notice",
            State::Warning => "warning",
            State::Failure => "failure",
        }
    }
}

/// A problem that a check found.
#[derive(Debug)]
pub struct Finding {
    pub state: State,
    pub diagnostic: Diagnostic,
}

/// The result of one check.
#[derive(Debug)]
pub struct Check {
    /// The name in the output, which never changes.
    pub name: &'static str,
    pub state: State,
    /// What was examined, or why the check was skipped.
    pub summary: String,
    pub findings: Vec<Finding>,
}

impl Check {
    fn skipped(name: &'static str, why: impl Into<String>) -> Check {
        Check { name, state: State::Skipped, summary: why.into(), findings: Vec::new() }
    }

    /// Creates a result from the findings; `seen` is the summary.
    fn of(name: &'static str, seen: impl Into<String>, findings: Vec<Finding>) -> Check {
        let state = findings
            .iter()
            .map(|finding| finding.state)
            .filter(|state| *state != State::Notice)
            .max()
            .unwrap_or(State::Ok);
        Check { name, state, summary: seen.into(), findings }
    }
}

fn warning(diagnostic: Diagnostic) -> Finding {
    Finding { state: State::Warning, diagnostic }
}

fn failure(diagnostic: Diagnostic) -> Finding {
    Finding { state: State::Failure, diagnostic }
}

/// Runs all checks.
pub async fn run_checks(targets: &Targets, asked: &Doctor) -> Vec<Check> {
    let replies = managers::ManagerReplies::of(targets).await;
    let processes = process::running(targets).await;
    vec![
        cluster::clock(&replies),
        daemons::check(targets, &processes).await,
        machine::permissions(targets),
        cluster::reachability(&replies),
        identity::check(targets),
        cluster::alarms(&replies),
        operators::check(&replies),
        machine::disk(targets, asked.min_free),
        store::check(targets, &processes),
        process::limits(targets, &processes),
        cluster::versions(&replies),
        cluster::quorum(&replies),
        cluster::root(&replies, &processes),
        process::core_dumps(&processes),
        ssh::check(targets).await,
    ]
}
