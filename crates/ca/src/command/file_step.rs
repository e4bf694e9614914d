//! The changes of `certus apply` outside the access rules. Each stands for a command that operators also give alone.

use certus_pki::NodeId;
use certus_subjects::format::Persist;
use certus_subjects::rules::AdmissionRule;
use certus_subjects::settings::Setting;

/// One change. It sees the result of the steps before it.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[repr(u8)]
#[expect(missing_docs, reason = "the names of the fields say all")]
pub enum FileStep {
    /// Adds or replaces a join rule.
    SetRule(Box<AdmissionRule>) = 1,
    /// Removes a join rule, without revoking its workers.
    RemoveRule(NodeId) = 2,
    /// Adds rules of a workload.
    AllowWorkload { workload: NodeId, nodes: Vec<String> } = 3,
    /// Removes rules of a workload.
    ForbidWorkload { workload: NodeId, nodes: Vec<String> } = 4,
    /// Changes settings.
    Settings(Vec<Setting>) = 5,
}
