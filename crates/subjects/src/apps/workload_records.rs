//! The records of workload rules, which say on which workers a workload may run, and of a worker's daily request count.

use std::fmt;

use certus_pki::{NodeId, Sha256, SpiffeId, UnixTime};

use crate::format::Persist;

/// The id of a [`WorkloadRule`]. The rules of one workload are adjacent in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RuleId {
    pub(crate) workload: Sha256,
    pub(crate) nodes: Sha256,
}

impl RuleId {
    /// Returns the id of the rule for a workload and a pattern.
    pub fn of(workload: &NodeId, nodes: &str) -> RuleId {
        RuleId { workload: Sha256::of(workload.as_str().as_bytes()), nodes: Sha256::of(nodes.as_bytes()) }
    }
}

/// A rule that lets workers request the certificate of a workload.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x48, events(allowed_at, suspended_at))]
pub struct WorkloadRule {
    /// The last part of the workload's SPIFFE ID.
    pub workload: NodeId,
    /// The id of a worker, or an id prefix followed by `*`.
    pub nodes: String,
    /// The operator who created or last confirmed the rule.
    pub by: SpiffeId,
    /// The time of that command.
    pub allowed_at: UnixTime,
    /// The start of the rule's suspension after a compromise.
    pub suspended_at: Option<UnixTime>,
}

impl WorkloadRule {
    /// Returns the rule's id.
    pub fn id(&self) -> RuleId {
        RuleId::of(&self.workload, &self.nodes)
    }

    /// Returns true if the rule is for the worker with this id.
    pub fn matches(&self, node: &NodeId) -> bool {
        match self.nodes.strip_suffix('*') {
            Some(prefix) => node.as_str().starts_with(prefix),
            None => node.as_str() == self.nodes,
        }
    }

    /// Returns true if `text` is a valid value of [`nodes`](Self::nodes).
    pub fn is_pattern(text: &str) -> bool {
        let example = text.strip_suffix('*').map_or_else(|| text.to_owned(), |prefix| format!("{prefix}0"));
        example.parse::<NodeId>().is_ok()
    }
}

impl fmt::Display for WorkloadRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {}", self.workload, self.nodes)
    }
}

/// The number of certificates that a worker has requested for applications and workloads in one day.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x49, events(from))]
pub struct DayCount {
    pub from: UnixTime,
    pub count: u32,
}
