//! The calls for the rules that say on which workers a workload may run.

use certus_pki::{Diagnostic, error_code};
use certus_wire::v1;

use super::{CallResult, ManagerClient};
use crate::view::workload::Workload;

const IF_UNKNOWN: &str = "run `certus workload list` to see whether it took effect";

impl ManagerClient {
    /// Adds or confirms rules. Returns all rules of the workload.
    pub async fn allow_workload(&self, request: v1::WorkloadRequest) -> CallResult<Vec<v1::WorkloadRule>> {
        let answer = self.api.cluster(async |mut c| c.allow_workload(request).await).await;
        self.map_change(answer, || IF_UNKNOWN.into()).map(|list| list.rules)
    }

    /// Removes rules, and revokes the certificates that no rule allows any more.
    pub async fn forbid_workload(&self, request: v1::WorkloadRequest) -> CallResult<v1::EventReply> {
        let answer = self.api.cluster(async |mut c| c.forbid_workload(request).await).await;
        self.map_change(answer, || IF_UNKNOWN.into())
    }

    /// Returns all that is known of the workload `name`.
    pub async fn workload(&self, name: &str) -> CallResult<Workload> {
        let path = format!("workload/{name}");
        let (rules, certs) = tokio::join!(self.workload_rules(name), self.find_certs(&path));
        let rules = Vec::from_iter(rules?.into_iter().filter(|rule| rule.workload == name));
        let certs = match certs {
            Err(why) if why.code == error_code::UNKNOWN_NODE => Vec::new(),
            // Several have ended.
            Err(why) if why.code == error_code::UNKNOWN_CERTIFICATE => Vec::new(),
            certs => certs?.services,
        };
        if rules.is_empty() && certs.is_empty() {
            let message = format!("no workload is called `{}`", certus_pki::escape::shorten(name, 80));
            return Err(Diagnostic::new(error_code::UNKNOWN_NODE, message).hint("certus workload list"));
        }
        let failures = rules.first().map(|rule| rule.failures.clone()).unwrap_or_default();
        let identity = format!("{}/{path}", self.cluster.uri());
        Ok(Workload { name: name.to_owned(), identity, rules, certs, failures })
    }

    /// Returns the rules of the workloads whose names begin with `prefix`.
    pub async fn workload_rules(&self, prefix: &str) -> CallResult<Vec<v1::WorkloadRule>> {
        let request = v1::ListWorkloadsRequest { prefix: prefix.to_owned() };
        let answer = self.api.cluster(async |mut c| c.list_workloads(request).await).await;
        let mut rules = self.explain_result(answer)?.rules;
        rules.retain(|rule| rule.workload.starts_with(prefix));
        Ok(rules)
    }
}
