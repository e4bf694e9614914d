//! Answers questions about connections from the reports at all managers.

use certus_ca::NodeState;
use certus_pki::{CertId, SpiffeId};
use certus_raft::storage::blocking;
use certus_wire::traffic::serial_end;
use certus_wire::v1;

use crate::context::ManagerContext;
use crate::state::group::REPLY_WITHIN;
use crate::state::manager_clients::ManagerClient;
use crate::state::replicated_state::StateError;
use crate::state::reports::flows;

/// Returns the flows of the nodes that are connected to this manager.
pub(super) fn flows_here(context: &ManagerContext, request: &v1::ListFlowsRequest) -> v1::FlowList {
    let list = blocking(|| context.reports.flows(request));
    let silent = (context.presence.count() as u64).saturating_sub(list.reporting);
    v1::FlowList { silent, manager: context.identity.to_string(), ..list }
}

/// Returns the flows of the nodes of all managers that answer.
pub(super) async fn flows(
    context: &ManagerContext,
    request: &v1::ListFlowsRequest,
) -> Result<v1::FlowList, StateError> {
    let call = |mut client: ManagerClient| {
        let request = request.clone();
        async move { client.flows_here(request).await }
    };
    let mut lists = context.managers.request_others(call, REPLY_WITHIN).await;
    let others = context.managers.others().into_iter().map(|manager| manager.node.to_string());
    let managers_missing =
        others.filter(|manager| lists.iter().all(|list| list.manager != *manager)).collect();
    lists.push(flows_here(context, request));
    let mut all = v1::FlowList {
        managers_missing,
        manager: context.identity.to_string(),
        ..flows::merge(lists, request)
    };
    context.state.scan(|view| {
        for party in all.parties.iter_mut().filter(|party| party.reporting == 0) {
            let Ok(node) = party.only.parse::<SpiffeId>() else { continue };
            let record = certus_ca::node(view, &node)?.filter(|record| record.identity == node);
            party.revoked = record.is_some_and(|record| record.state != NodeState::Active);
        }
        Ok(())
    })?;
    Ok(all)
}

/// Returns the open connections that end if these certificates are revoked.
pub(super) async fn ended_by(
    context: &ManagerContext,
    revoked: &[CertId],
) -> Result<v1::FlowList, StateError> {
    let ending_nodes = context.state.scan(|view| {
        let mut nodes = Vec::new();
        for id in revoked {
            let Some(cert) = certus_ca::cert(view, id)? else { continue };
            let is_newest = certus_ca::node(view, &cert.node)?.is_some_and(|node| node.newest == *id);
            nodes.extend(is_newest.then(|| cert.node.to_string()));
        }
        Ok(nodes)
    })?;
    let ending_serials = revoked.iter().map(|cert| serial_end(&cert.serial)).collect();
    flows(context, &v1::ListFlowsRequest { ending_nodes, ending_serials, ..Default::default() }).await
}

/// Returns the newest report of `node` at any manager.
pub(super) async fn of_node(context: &ManagerContext, node: &SpiffeId) -> v1::NodeReport {
    let here = context.reports.of(node);
    if here.traffic.is_some() && here.left_at.is_none() {
        return here;
    }
    let call = |mut client: ManagerClient| {
        let request = v1::GetNodeRequest { name: node.to_string() };
        async move { client.report_here(request).await }
    };
    let elsewhere = context.managers.request_others(call, REPLY_WITHIN).await;
    let rank = |report: &v1::NodeReport| (report.traffic.is_some(), report.left_at.unwrap_or(i64::MAX));
    elsewhere.into_iter().fold(here, |best, other| if rank(&other) > rank(&best) { other } else { best })
}
