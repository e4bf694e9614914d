//! One workload in sentences: where it may run, where it has a certificate, and what to do.

use certus_pki::{Diagnostic, UnixTime};
use certus_wire::v1;
use serde::Serialize;

use super::format::{self, State, named, short_node};
use super::node::program_fault;

/// All that the managers know of one workload.
#[derive(Clone, Debug, Default)]
pub struct Workload {
    /// The last part of its identity.
    pub name: String,
    /// Its SPIFFE ID.
    pub identity: String,
    /// The rules that allow it.
    pub rules: Vec<v1::WorkloadRule>,
    /// Its valid certificates, the newest first; without any, the last one.
    pub certs: Vec<v1::ServiceCert>,
    /// The failures that workers report for it.
    pub failures: Vec<v1::ProgramFailure>,
}

/// The state of a workload. The worst is the least.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum WorkloadState {
    /// No rule allows it.
    Forbidden,
    /// All its rules are suspended.
    Suspended,
    /// A worker reports a failure, or has not renewed its certificate in time.
    Failing,
    /// It is allowed, and has no valid certificate.
    NotRunning,
    /// It has a valid certificate, and no failure.
    Ok,
}

impl WorkloadState {
    /// Returns the text for lists.
    pub const fn as_str(self) -> &'static str {
        match self {
            WorkloadState::Forbidden => "forbidden",
            WorkloadState::Suspended => "suspended",
            WorkloadState::Failing => "failing",
            WorkloadState::NotRunning => "not running",
            WorkloadState::Ok => "ok",
        }
    }

    /// Returns the state that follows from one rule, and the failures that workers report.
    pub fn of_rule(rule: &v1::WorkloadRule) -> WorkloadState {
        match rule {
            _ if rule.suspended_at.is_some() => WorkloadState::Suspended,
            _ if !rule.failures.is_empty() => WorkloadState::Failing,
            _ if rule.running.as_ref().is_none_or(|running| running.count == 0) => WorkloadState::NotRunning,
            _ => WorkloadState::Ok,
        }
    }
}

impl Workload {
    /// Returns its certificates that peers accept at `now`, and that no newer one has replaced.
    pub fn current(&self, now: UnixTime) -> impl Iterator<Item = &v1::ServiceCert> {
        let is_accepted =
            move |cert| [State::Ok, State::Overdue, State::Failing].contains(&state_of(cert, now));
        self.certs.iter().filter(move |cert| is_accepted(cert))
    }

    /// Returns the ids of the workers that have those certificates.
    pub fn workers(&self, now: UnixTime) -> Vec<String> {
        let ids =
            std::collections::BTreeSet::from_iter(self.current(now).map(|cert| short_node(&cert.worker)));
        Vec::from_iter(ids)
    }

    /// Returns its state at `now`.
    pub fn state(&self, now: UnixTime) -> WorkloadState {
        if self.rules.is_empty() {
            WorkloadState::Forbidden
        } else if self.rules.iter().all(|rule| rule.suspended_at.is_some()) {
            WorkloadState::Suspended
        } else if !self.failures.is_empty() || self.current(now).any(|cert| state_of(cert, now) != State::Ok)
        {
            WorkloadState::Failing
        } else if self.current(now).next().is_none() {
            WorkloadState::NotRunning
        } else {
            WorkloadState::Ok
        }
    }

    /// Says what its state means, and what to do, if anything.
    pub fn text(&self, now: UnixTime) -> (String, Option<String>) {
        let name = &self.name;
        let last = self.certs.iter().max_by_key(|cert| cert.issued_at);
        let ended_on = last.map(|cert| short_node(&cert.worker)).unwrap_or_default();
        let (text, hint) = match self.state(now) {
            WorkloadState::Ok => {
                return (format!("it has a valid certificate on {}", named(&self.workers(now))), None);
            }
            WorkloadState::Forbidden => (
                "no rule allows it".to_owned(),
                format!("to allow it: `certus workload allow {name} --on WORKER`"),
            ),
            WorkloadState::Suspended => (
                "its rules are suspended since a compromise, so it gets no new certificate".to_owned(),
                "if they are yours: `certus workload confirm --unchanged-since TIME`".to_owned(),
            ),
            WorkloadState::NotRunning if !ended_on.is_empty() => (
                format!("it is allowed, but its certificate on {ended_on} was revoked or has expired"),
                format!("run `certus explain {ended_on}`, and check that its application runs"),
            ),
            WorkloadState::NotRunning => (
                "it is allowed, but no worker has a valid certificate for it".to_owned(),
                format!(
                    "add `id: {name}` to `workloads` of a worker that a rule allows, and start its application"
                ),
            ),
            WorkloadState::Failing => match self.faults().into_iter().next() {
                Some(why) => {
                    (why.message, why.hint.unwrap_or_else(|| "check the log of that worker".to_owned()))
                }
                None => (
                    "a worker has not renewed its certificate in time".to_owned(),
                    "check that its workers run: `certus node list --offline`".to_owned(),
                ),
            },
        };
        (text, Some(hint))
    }

    /// Returns the failures that workers report for it.
    pub fn faults(&self) -> Vec<Diagnostic> {
        self.failures.iter().filter_map(program_fault).collect()
    }
}

fn state_of(cert: &v1::ServiceCert, now: UnixTime) -> State {
    State::of(&format::of_service(cert), now)
}
