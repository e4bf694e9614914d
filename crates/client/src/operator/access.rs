//! The calls about access rules.

use certus_pki::AccessRules;
use certus_wire::access::parts;
use certus_wire::v1;

use super::{CallResult, ManagerClient};

impl ManagerClient {
    /// Returns the access rules, and what the request asks for besides.
    pub async fn access(&self, request: v1::ListAccessRequest) -> CallResult<v1::AccessList> {
        self.explain_result(self.api.cluster(async |mut c| c.list_access(request).await).await)
    }

    /// Compares `rules` with those of the cluster, and with its traffic.
    pub async fn plan(&self, rules: &AccessRules) -> CallResult<v1::FilePlan> {
        let parts = parts(rules, None);
        self.explain_result(self.api.cluster(async |mut c| c.plan(parts).await).await)
    }

    /// Replaces the cluster's rules, unless they have changed since `plan`. Returns the epoch that has them.
    pub async fn apply(&self, rules: &AccessRules, plan: &v1::FilePlan) -> CallResult<v1::Epoch> {
        let parts = parts(rules, plan.base);
        let answer = self.api.cluster(async |mut c| c.apply(parts).await).await;
        let reply =
            self.map_change(answer, || "run the command again: it changes only what still differs".into())?;
        Ok(reply.epoch.unwrap_or_default())
    }
}
