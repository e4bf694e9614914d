//! Sets the workloads of a running worker.

use crate::workloads::{Worker, WorkloadSpec};

impl super::Node {
    /// Serves the SPIFFE Workload API and Envoy's SDS to these workloads, instead of the former ones. A workload
    /// whose options are unchanged keeps its certificate and its streams. No effect for an agent.
    ///
    /// A socket that cannot be opened is reported to the managers, and tried again. [`WorkloadSpec::check`] finds
    /// most causes in advance.
    ///
    /// # Panics
    /// Outside a Tokio runtime.
    pub fn set_workloads(&self, specs: &[WorkloadSpec]) {
        let (Some(member), Some(identity)) = (&self.member, &self.identity) else { return };
        let Some((dependents, section)) = &member.dependents else { return };
        let worker = Worker {
            cluster: &identity.cluster,
            data_dir: &member.data_dir,
            dependents,
            credentials: &self.credentials,
            state: &member.state,
            metrics: &self.metrics,
            ownership: &self.handover.ownership,
            tasks: &self.tasks,
            stop: &self.stop,
        };
        section.set_complete(false);
        self.workloads.set(specs, &worker);
        section.set_complete(true);
    }
}
