//! The calls for the rules that admit nodes by their tokens.

use certus_wire::v1;

use super::{CallResult, ManagerClient};

impl ManagerClient {
    /// Adds or replaces a rule, and returns it.
    pub async fn set_rule(&self, request: v1::SetRuleRequest) -> CallResult<v1::AdmissionRule> {
        let answer = self.api.cluster(async |mut c| c.set_rule(request).await).await;
        self.map_change(answer, || "run `certus admit list` to see whether it took effect".into())
    }

    /// Returns all rules.
    pub async fn rules(&self) -> CallResult<Vec<v1::AdmissionRule>> {
        let answer =
            self.api.cluster(async |mut c| c.list_rules(v1::ListRulesRequest::default()).await).await;
        self.explain_result(answer).map(|list| list.rules)
    }

    /// Compares a token with the rules.
    pub async fn test_rules(&self, request: v1::TestRulesRequest) -> CallResult<v1::RuleTest> {
        self.explain_result(self.api.cluster(async |mut c| c.test_rules(request).await).await)
    }
}
