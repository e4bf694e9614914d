//! The calls about access rules, the access log and a cluster's file.

use certus_pki::{Diagnostic, error_code};
use certus_wire::access::parts;
use certus_wire::v1;

use super::{CallResult, ManagerClient};
use crate::view::calls::{Log, Pages};

/// The most rows of the access log in one answer.
const CALLS_MAX: usize = 500_000;

impl ManagerClient {
    /// Returns the access rules, and what the request asks for besides.
    pub async fn access(&self, request: v1::ListAccessRequest) -> CallResult<v1::AccessList> {
        self.explain_result(self.api.cluster(async |mut c| c.list_access(request).await).await)
    }

    /// Grants temporary access, or ends grants.
    pub async fn grant_access(&self, request: v1::GrantAccessRequest) -> CallResult<v1::GrantAccessReply> {
        let answer = self.api.cluster(async |mut c| c.grant_access(request).await).await;
        self.map_change(answer, || "run `certus access list` to see whether it took effect".into())
    }

    /// Returns the verdict on this user at the target `to`, or all targets that admit her if that is empty.
    pub async fn targets(&self, to: &str) -> CallResult<Vec<v1::Target>> {
        let request = v1::ListTargetsRequest { to: to.to_owned() };
        Ok(self.explain_result(self.api.cluster(async |mut c| c.list_targets(request).await).await)?.targets)
    }

    /// Returns all pages of the access log.
    pub async fn calls(&self, request: &v1::ListCallsRequest) -> CallResult<Log> {
        if request.since >= request.until.min(crate::view::format::now().secs() + 1) {
            let why = Diagnostic::new(error_code::USAGE, "the period begins after its end, or in the future");
            return Err(why.hint("`since` is the earlier time, and is 7 days ago unless you give it"));
        }
        let (mut pages, mut next) = (Pages::default(), Some(request.since));
        while let Some(since) = next {
            let page = v1::ListCallsRequest { since, ..request.clone() };
            let page = self.explain_result(self.api.cluster(async |mut c| c.list_calls(page).await).await)?;
            next = page.next.filter(|next| *next > since);
            if pages.add(page) > CALLS_MAX {
                let why =
                    Diagnostic::new(error_code::USAGE, format!("the answer has more than {CALLS_MAX} rows"));
                return Err(why.hint("ask for one service, one caller or a shorter period"));
            }
        }
        Ok(pages.finish(request, self.cluster(), crate::view::format::now()))
    }

    /// Compares a file with the cluster, and with its traffic.
    pub async fn plan(&self, file: v1::FilePart) -> CallResult<v1::FilePlan> {
        self.explain_result(self.api.cluster(async |mut c| c.plan(parts(file)).await).await)
    }

    /// Makes the cluster match a file, unless the cluster has changed since `plan`.
    pub async fn apply(&self, file: v1::FilePart, plan: &v1::FilePlan) -> CallResult<v1::EventReply> {
        let parts = parts(v1::FilePart { base: plan.base.clone(), ..file });
        let answer = self.api.cluster(async |mut c| c.apply(parts).await).await;
        self.map_change(answer, || "run the command again: it changes only what still differs".into())
    }
}
