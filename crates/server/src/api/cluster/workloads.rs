//! The rules that say on which workers a workload may run.

use std::collections::{BTreeMap, BTreeSet};

use certus_ca::{Command, Reply, ServiceCommand, ServiceHolder, ServiceReply, WorkloadRule};
use certus_pki::{NodeId, SpiffeId, UnixTime};
use certus_server_core::state::view::failures_of;
use certus_wire::{parsed, v1};
use tonic::Status;
use tracing::info;

use super::outstanding::{NAMES_MAX, names};
use super::{Cluster, unexpected_reply};

impl Cluster {
    pub(super) async fn allow(
        &self,
        request: v1::WorkloadRequest,
        by: SpiffeId,
    ) -> Result<v1::WorkloadList, Status> {
        let workload: NodeId = parsed("workload", &request.workload)?;
        let on = request.nodes.join(", ");
        let command = ServiceCommand::AllowWorkload {
            workload: workload.clone(),
            nodes: request.nodes,
            by: by.clone(),
        };
        self.propose(&Command::Service(command)).await?;
        info!(%workload, on, %by, "a workload is allowed");
        self.workloads(self.context.state.read(|view| certus_ca::workload_rules(view, Some(&workload)))?)
    }

    pub(super) async fn forbid(
        &self,
        request: &v1::WorkloadRequest,
        by: SpiffeId,
    ) -> Result<v1::EventReply, Status> {
        let command = forbid_command(request, by.clone())?;
        let (Reply::Service(ServiceReply::RulesChanged { revision }), effects) = self.commit(command).await?
        else {
            return Err(unexpected_reply());
        };
        info!(workload = request.workload, revoked = effects.revoked.len(), %by, "a workload is forbidden");
        Ok(self.event_reply(revision, effects).await)
    }

    /// Returns the rules of the workloads with this prefix, and the failures that workers report.
    pub(super) async fn workloads_with_failures(&self, prefix: &str) -> Result<v1::WorkloadList, Status> {
        let mut rules = self.context.state.scan(|view| certus_ca::workload_rules(view, None))?;
        rules.retain(|rule| rule.workload.as_str().to_lowercase().starts_with(&prefix.to_lowercase()));
        let mut list = self.workloads(rules)?;
        if list.rules.is_empty() {
            return Ok(list);
        }
        let connected = self.context.view.connected_everywhere().await;
        let failures = Vec::from_iter(connected.values().flat_map(failures_of));
        for rule in &mut list.rules {
            let own =
                failures.iter().filter(|one| one.name.strip_prefix("workload/") == Some(&rule.workload));
            rule.failures = own.take(NAMES_MAX).cloned().collect();
        }
        Ok(list)
    }

    /// Returns `rules`, each with the workers that run its workload.
    fn workloads(&self, rules: Vec<WorkloadRule>) -> Result<v1::WorkloadList, Status> {
        if rules.is_empty() {
            return Ok(v1::WorkloadList::default());
        }
        let paths = rules.iter().map(|rule| format!("workload/{}", rule.workload));
        let certs = self
            .context
            .state
            .scan(|view| certus_ca::with_any_name(view, paths, self.context.state.now()))?;
        let mut running: BTreeMap<NodeId, BTreeSet<NodeId>> = BTreeMap::new();
        for cert in certs {
            if let ServiceHolder::Workload { node, workload } = cert.holder {
                running.entry(workload).or_default().insert(node.id);
            }
        }
        let to_wire = |rule: WorkloadRule| {
            let workers: Vec<&NodeId> =
                running.get(&rule.workload).into_iter().flatten().filter(|id| rule.matches(id)).collect();
            v1::WorkloadRule {
                workload: rule.workload.to_string(),
                by: rule.by.to_string(),
                allowed_at: rule.allowed_at.secs(),
                suspended_at: rule.suspended_at.map(UnixTime::secs),
                running: Some(names(&workers, ToString::to_string)),
                nodes: rule.nodes,
                failures: Vec::new(),
            }
        };
        Ok(v1::WorkloadList { rules: rules.into_iter().map(to_wire).collect() })
    }
}

/// Returns the command that `request` asks for.
pub(super) fn forbid_command(request: &v1::WorkloadRequest, by: SpiffeId) -> Result<Command, Status> {
    let workload = parsed("workload", &request.workload)?;
    Ok(Command::Service(ServiceCommand::ForbidWorkload { workload, nodes: request.nodes.clone(), by }))
}
