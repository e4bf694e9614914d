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
mod store;
mod targets;

use certus_pki::Diagnostic;
use serde::Serialize;

pub(crate) use targets::Targets;

use crate::args::Doctor;

/// The result of a check: the worst of its findings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum State {
    /// There was nothing to check.
    Skipped,
    /// Nothing is wrong.
    Ok,
    /// It works, but needs attention.
    Warning,
    /// It does not work, or will soon fail.
    Failure,
}

impl State {
    /// Returns the word that is printed.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            State::Skipped => "skipped",
            State::Ok => "ok",
            State::Warning => "warning",
            State::Failure => "failure",
        }
    }
}

/// A problem that a check found.
#[derive(Debug)]
pub(crate) struct Finding {
    pub(crate) state: State,
    pub(crate) diagnostic: Diagnostic,
}

/// The result of one check.
#[derive(Debug)]
pub(crate) struct Check {
    /// The name in the output, which never changes.
    pub(crate) name: &'static str,
    pub(crate) state: State,
    /// What was examined, or why the check was skipped.
    pub(crate) summary: String,
    pub(crate) findings: Vec<Finding>,
}

impl Check {
    fn skipped(name: &'static str, why: impl Into<String>) -> Check {
        Check { name, state: State::Skipped, summary: why.into(), findings: Vec::new() }
    }

    /// Creates a result from the findings; `seen` is the summary.
    fn of(name: &'static str, seen: impl Into<String>, findings: Vec<Finding>) -> Check {
        let state = findings.iter().map(|finding| finding.state).max().unwrap_or(State::Ok);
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
pub(crate) async fn run_checks(targets: &Targets, asked: &Doctor) -> Vec<Check> {
    let replies = managers::ManagerReplies::of(targets).await;
    let processes = process::running(targets).await;
    vec![
        cluster::clock(&replies),
        daemons::check(targets, &processes).await,
        machine::permissions(targets),
        cluster::reachability(&replies),
        identity::check(targets),
        cluster::issuing(&replies),
        cluster::renewals(&replies),
        operators::check(&replies),
        cluster::copies(&replies),
        cluster::routes(&replies),
        machine::disk(targets, asked.min_free),
        store::check(targets, &processes),
        process::limits(targets, &processes),
        cluster::versions(&replies),
        cluster::quorum(&replies),
        cluster::root(&replies, &processes),
        process::core_dumps(&processes),
    ]
}
