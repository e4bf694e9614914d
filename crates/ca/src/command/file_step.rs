//! The changes of `certus apply` outside the access rules. Each stands for a command that operators also give alone.

use certus_pki::{NodeId, SpiffeId};
use certus_subjects::format::Persist;
use certus_subjects::rules::AdmissionRule;
use certus_subjects::settings::Setting;

use super::Command;
use super::amendment::Amendment;
use super::life_cycle::LifeCycleCommand;
use super::service::ServiceCommand;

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

impl FileStep {
    /// Returns the command that makes this change.
    pub fn command(&self, by: &SpiffeId) -> Command {
        let by = by.clone();
        match self.clone() {
            FileStep::SetRule(rule) => LifeCycleCommand::SetRule { rule: *rule, replace: true, by }.into(),
            FileStep::RemoveRule(name) => LifeCycleCommand::RemoveRule { name, revoke: false, by }.into(),
            FileStep::AllowWorkload { workload, nodes } => {
                Command::Service(ServiceCommand::AllowWorkload { workload, nodes, by })
            }
            FileStep::ForbidWorkload { workload, nodes } => {
                Command::Service(ServiceCommand::ForbidWorkload { workload, nodes, by })
            }
            FileStep::Settings(patch) => Command::Amend { amendment: Amendment::Settings(patch), by },
        }
    }
}
