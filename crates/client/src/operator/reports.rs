//! The calls about connections, services and expiries, single pages of tokens and accounts, and the webhook.

use certus_pki::{Diagnostic, LabelError, ServiceName, UnixTime, error_code};
use certus_wire::v1;

use super::{CallResult, ManagerClient};
use crate::view::reach::{self, Known, Reach};

/// The most replicas of a service that an explanation checks.
const EXPLAINED_MAX: usize = 20;

impl ManagerClient {
    /// Returns one page of flows.
    pub async fn flows(&self, request: v1::ListFlowsRequest) -> CallResult<v1::FlowList> {
        let answer = self.api.cluster(async |mut c| c.list_flows(request).await).await;
        self.explain_result(answer)
    }

    /// Returns the first page of flows: by node for a small cluster, else by service. Sets `by_service` to the choice.
    pub async fn flows_by_size(&self, request: &mut v1::ListFlowsRequest) -> CallResult<v1::FlowList> {
        request.by_service = true;
        let list = self.flows(request.clone()).await?;
        request.by_service = list.reporting > crate::view::flows::SINGLE_NODES_MAX;
        if request.by_service { Ok(list) } else { self.flows(request.clone()).await }
    }

    /// Returns the last report of a node.
    pub async fn report(&self, name: &str) -> CallResult<v1::NodeReport> {
        let request = v1::GetNodeRequest { name: name.to_owned() };
        let answer = self.api.cluster(async |mut c| c.get_report(request).await).await;
        self.explain_result(answer)
    }

    /// Returns the record and the report of a node.
    pub async fn node_with_report(&self, name: &str) -> CallResult<(v1::NodeDetail, v1::NodeReport)> {
        let detail = self.node(name).await?;
        let node = detail.node.as_ref().map(|node| node.identity.clone()).unwrap_or_default();
        Ok((detail, self.report(&node).await?))
    }

    /// Explains why the node or workload `caller` can or cannot reach `server`.
    pub async fn reach(&self, caller: &str, server: &str, now: UnixTime) -> CallResult<Reach> {
        let (callers, servers) =
            tokio::try_join!(self.parties(caller, 1), self.parties(server, EXPLAINED_MAX))?;
        let (caller, _) = &callers[0];
        let mut reaches = Vec::new();
        for (server, replica) in &servers {
            reaches.push(match replica {
                Some(replica) => reach::explain_replica(caller, server, replica, now),
                None => reach::explain(caller, server, now),
            });
        }
        Ok(reach::of_replicas(reaches))
    }

    /// Returns a node or a workload; or for a service between one and `max` replicas, the healthy ones first.
    async fn parties(&self, name: &str, max: usize) -> CallResult<Vec<(Known, Option<v1::Replica>)>> {
        let v1::ServiceState { name, mut replicas, .. } = match name.strip_prefix(ServiceName::PREFIX) {
            Some(service) => self.service(service).await?,
            None => match self.known(name).await {
                Err(why) if why.code == error_code::UNKNOWN_NODE => {
                    // Of several nodes with this id, only the worker has routes.
                    if let Ok(worker) = self.known(&format!("worker/{name}")).await {
                        return Ok(vec![(worker, None)]);
                    }
                    self.service(name).await.map_err(|_| why)?
                }
                known => return Ok(vec![(known?, None)]),
            },
        };
        if replicas.is_empty() {
            let why = Diagnostic::new(error_code::NO_REPLICA, format!("the service {name} has no replica"));
            return Err(why.hint(format!("certus service info {name}")));
        }
        replicas.sort_by_key(|replica| !replica.is_up());
        let mut parties = Vec::new();
        for replica in replicas.into_iter().take(max) {
            parties.push((self.known(&replica.node).await?, Some(replica)));
        }
        Ok(parties)
    }

    /// Returns the services in the directory.
    pub async fn services(&self, request: v1::ListServicesRequest) -> CallResult<Vec<v1::ServiceState>> {
        let answer = self.api.cluster(async |mut c| c.list_services(request).await).await;
        Ok(self.explain_result(answer)?.services)
    }

    /// Returns a service with all its replicas. Fails if no worker offers or calls it.
    pub async fn service(&self, name: &str) -> CallResult<v1::ServiceState> {
        let name: ServiceName = name.parse().map_err(|error: LabelError| {
            Diagnostic::new(error_code::BAD_NAME, error.to_string()).hint("certus service list")
        })?;
        let request = v1::ListServicesRequest { service: name.to_string(), ..Default::default() };
        let service = self.services(request).await?.pop().unwrap_or_default();
        if service.total > 0 || service.callers.as_ref().is_some_and(|callers| callers.count > 0) {
            return Ok(service);
        }
        let mut why = Diagnostic::new(
            error_code::NO_REPLICA,
            format!("no connected worker offers or calls the service {name}"),
        );
        why.facts.extend(
            (!service.similar.is_empty()).then(|| ("meant".to_owned(), service.similar.join(" or "))),
        );
        Err(why.hint("certus service list"))
    }

    /// Tells a worker to refuse calls of its services, or to accept them again. Returns false if it is not connected.
    pub async fn drain(&self, request: v1::DrainRequest) -> CallResult<bool> {
        let answer = self.api.cluster(async |mut c| c.drain(request).await).await;
        Ok(self.explain_result(answer)?.is_sent)
    }

    /// Returns all that the managers know of a node, or of a workload. A bare name means the node if there is one.
    pub async fn known(&self, name: &str) -> CallResult<Known> {
        let path = name.strip_prefix(&format!("{}/", self.cluster.uri())).unwrap_or(name);
        let of_workload = |workload| Known::Workload(self.cluster.clone(), workload);
        if let Some(name) = path.strip_prefix("workload/") {
            return self.workload(name).await.map(of_workload);
        }
        let (detail, report) = match self.node_with_report(name).await {
            Err(why) if why.code == error_code::UNKNOWN_NODE => {
                return self.workload(name).await.map(of_workload).map_err(|_| why);
            }
            found => found?,
        };
        let certificate = self.cert(&report.node).await?.into_iter().next().unwrap_or_default().der;
        Ok(Known::Node { detail: Box::new(detail), certificate, report })
    }

    /// Counts what expires in the periods with these ends.
    pub async fn outlook(&self, ends: Vec<i64>) -> CallResult<v1::OutlookReply> {
        let answer = self.api.cluster(async |mut c| c.outlook(v1::OutlookRequest { ends }).await).await;
        self.explain_result(answer)
    }

    /// Sets or removes the webhook.
    pub async fn set_webhook(&self, request: v1::SetWebhookRequest) -> CallResult<v1::SetWebhookReply> {
        // The manager answers after a test message.
        let answer = self
            .api
            .cluster_within(2 * super::ANSWER_WITHIN, async |mut c| c.set_webhook(request).await)
            .await;
        self.map_change(answer, || "run the command again".into())
    }

    /// Declares the managers' clocks right.
    pub async fn accept_clocks(&self) -> CallResult<v1::AcceptClocksReply> {
        // The managers may have to elect a leader first.
        let request = v1::AcceptClocksRequest {};
        let answer = self
            .api
            .cluster_within(2 * super::ANSWER_WITHIN, async |mut c| c.accept_clocks(request).await)
            .await;
        self.map_change(answer, || "run the command again".into())
    }

    /// Ends a step of the checklist, and returns the remaining ones.
    pub async fn end_step(&self, name: &str, skip: bool) -> CallResult<v1::Checklist> {
        let request = v1::EndStepRequest { name: name.to_owned(), skip };
        let answer =
            self.api.cluster_within(2 * super::ANSWER_WITHIN, async |mut c| c.end_step(request).await).await;
        self.map_change(answer, || "run `certus cluster status` to see what is left".into())
    }

    /// Returns one page of tokens.
    pub async fn token_page(&self, request: v1::ListRequest) -> CallResult<v1::TokenList> {
        self.explain_result(self.api.cluster(async |mut c| c.list_tokens(request).await).await)
    }

    /// Returns one page of ACME accounts.
    pub async fn account_page(&self, request: v1::ListRequest) -> CallResult<v1::AccountList> {
        self.explain_result(self.api.cluster(async |mut c| c.list_accounts(request).await).await)
    }
}
