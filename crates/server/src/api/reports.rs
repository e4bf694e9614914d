//! Answers questions about connections from the reports at all managers.

use std::collections::HashSet;
use std::time::Duration;

use certus_ca::store::StoreError;
use certus_ca::{Holder, NodeState};
use certus_client::view::flows::SINGLE_NODES_MAX;
use certus_client::view::gaps;
use certus_client::view::judgement::FAILING_FOR;
use certus_pki::{CertId, SpiffeId};
use certus_raft::storage::{StateView, blocking};
use certus_server_core::state::group::REPLY_WITHIN;
use certus_server_core::state::manager_clients::ManagerClient;
use certus_server_core::state::replicated_state::StateError;
use certus_server_core::state::reports::merge;
use certus_wire::traffic::serial_end;
use certus_wire::v1;

use crate::context::ManagerContext;

/// How long the reply to a revocation waits for the reports at other managers. One that hangs must not hold it up.
const AFTER_COMMIT_WITHIN: Duration = Duration::from_millis(300);

/// The most failing flows in a status: several times the rows of one node's report.
pub(super) const FAILING_MAX: u32 = 1_000;

/// Returns the flows of the nodes that are connected to this manager.
pub(super) fn flows_here(context: &ManagerContext, request: &v1::ListFlowsRequest) -> v1::FlowList {
    let is_revoked = |name: &str| context.state.read(|view| is_revoked(view, name)).unwrap_or(false);
    let list = blocking(|| context.reports.flows(request, is_revoked));
    let silent = (context.presence.count() as u64).saturating_sub(list.reporting);
    v1::FlowList { silent, manager: context.identity.to_string(), ..list }
}

/// Returns the flows of the nodes of all managers that answer.
pub(super) async fn flows(
    context: &ManagerContext,
    request: &v1::ListFlowsRequest,
) -> Result<v1::FlowList, StateError> {
    let list = flows_within(context, request, &[], REPLY_WITHIN).await?;
    if list.flows.is_empty() || !request.failed && request.failing_since.is_none() {
        return Ok(list);
    }
    // A failure selects a flow, whose other links may be at any manager.
    let name = |flow: &v1::Flow| v1::Flow {
        caller: flow.caller.clone(),
        server: flow.server.clone(),
        ..Default::default()
    };
    let only = list.flows.iter().map(name).collect();
    let request = v1::ListFlowsRequest { only, failed: false, failing_since: None, ..request.clone() };
    // A second wait for a manager that hangs would outlast the client's attempt.
    let whole = flows_within(context, &request, &list.managers_missing, REPLY_WITHIN).await?;
    Ok(v1::FlowList { more: list.more, ..whole })
}

/// Returns the first flows whose last attempt has failed, for the status.
pub(super) async fn failing(context: &ManagerContext) -> Result<v1::FlowList, StateError> {
    let by_service = context.state.scan(|view| certus_ca::active_nodes(view))? > SINGLE_NODES_MAX;
    failing_by(context, by_service).await
}

/// Returns those flows between services, or between single nodes.
pub(super) async fn failing_by(
    context: &ManagerContext,
    by_service: bool,
) -> Result<v1::FlowList, StateError> {
    let failing_since = Some(context.state.now().minus(FAILING_FOR).secs());
    flows(
        context,
        &v1::ListFlowsRequest { by_service, failing_since, limit: FAILING_MAX, ..Default::default() },
    )
    .await
}

async fn flows_within(
    context: &ManagerContext,
    request: &v1::ListFlowsRequest,
    skipped: &[String],
    within: Duration,
) -> Result<v1::FlowList, StateError> {
    let call = |mut client: ManagerClient| {
        let request = request.clone();
        async move { client.flows_here(request).await }
    };
    let (mut lists, managers_missing) = context.managers.request_except(skipped, call, within).await;
    lists.push(flows_here(context, request));
    let mut all =
        v1::FlowList { managers_missing, manager: context.identity.to_string(), ..merge(lists, request) };
    context.state.scan(|view| {
        for party in all.parties.iter_mut().filter(|party| party.reporting == 0) {
            party.revoked = is_revoked(view, &party.only)?;
        }
        if all.parties.iter().any(|party| party.revoked) {
            // A restore may have lost that the node has joined again.
            let unrecorded = context.unknown_certificates.list(view, context.state.now())?;
            let back: HashSet<String> = unrecorded.iter().map(|seen| seen.cert.node.to_string()).collect();
            all.parties.iter_mut().for_each(|party| party.revoked &= !back.contains(&party.only));
        }
        Ok(())
    })?;
    Ok(all)
}

/// Returns true if `name` is the identity of a revoked node.
pub(super) fn is_revoked(view: &StateView, name: &str) -> Result<bool, StoreError> {
    let Ok(node) = name.parse::<SpiffeId>() else { return Ok(false) };
    let record = certus_ca::node(view, &node)?.filter(|record| record.identity == node);
    Ok(record.is_some_and(|record| record.state != NodeState::Active))
}

/// Returns the open connections that end with these certificates and the blocks in `effects`; `None` without either.
pub(super) async fn ended_by(
    context: &ManagerContext,
    revoked: &[CertId],
    effects: &[v1::Effect],
) -> Result<Option<v1::FlowList>, StateError> {
    let request = with_withdrawn(context, ending(context, revoked)?, effects);
    if is_empty(&request) { Ok(None) } else { flows(context, &request).await.map(Some) }
}

/// Adds the effects on the connections that outlast the revocation of `certs`, which is committed.
pub(super) async fn add_kept(context: &ManagerContext, certs: &[v1::CertId], effects: &mut Vec<v1::Effect>) {
    let revoked: Vec<CertId> =
        certs.iter().filter_map(|cert| certus_wire::cert_id(Some(cert)).ok()).collect();
    let request = with_withdrawn(context, ending(context, &revoked).unwrap_or_default(), effects);
    let is_withdrawal =
        effects.iter().any(|effect| ["revoked", "blocked"].contains(&effect.outcome.as_str()));
    let known = async {
        let connected = tokio::time::timeout(AFTER_COMMIT_WITHIN, context.view.connected_everywhere());
        let connected = if is_withdrawal { connected.await.ok() } else { None };
        connected.and_then(|all| super::enforcement::gaps(context, &all).ok()).unwrap_or_default()
    };
    let (kept, known) = tokio::join!(kept_of(context, &request), known);
    effects.extend(gaps::with_reported(kept, &known));
}

/// Adds the nodes that `effects` block or revoke: an expired one has no certificate to revoke, but its connections may
/// have been kept.
fn with_withdrawn(
    context: &ManagerContext,
    mut request: v1::ListFlowsRequest,
    effects: &[v1::Effect],
) -> v1::ListFlowsRequest {
    let ids = effects.iter().flat_map(|effect| {
        let prefix = match (effect.subject.as_str(), effect.outcome.as_str()) {
            ("block", "blocked") => Some(""),
            ("worker" | "pod", "revoked") => Some("worker/"),
            _ => None,
        };
        let names = effect.names.iter().filter_map(move |name| Some(format!("{}{name}", prefix?)));
        names.filter_map(|name| super::resolve_name::identity(&context.identity.cluster, &name))
    });
    request.ending_nodes.extend(ids.map(|id| id.to_string()));
    request
}

fn is_empty(ending: &v1::ListFlowsRequest) -> bool {
    ending.ending_serials.is_empty() && ending.ending_nodes.is_empty()
}

/// Returns the effects on those connections of `ending` that are not cut. The revocation stands, so nothing fails.
pub(super) async fn kept_of(context: &ManagerContext, ending: &v1::ListFlowsRequest) -> Vec<v1::Effect> {
    if is_empty(ending) {
        return Vec::new();
    }
    let list = flows_within(context, ending, &[], AFTER_COMMIT_WITHIN).await.unwrap_or_default();
    gaps::effects(&list, context.identity.cluster.as_str())
}

/// Returns the request for the connections that the removal of the compromised `manager` ends: those of the `revoked`
/// certificates, and those of the holders below its issuers.
pub(super) fn ending_with_issuers(
    context: &ManagerContext,
    revoked: &[CertId],
    manager: &SpiffeId,
) -> Result<v1::ListFlowsRequest, StateError> {
    let now = context.state.now();
    let read =
        context.state.scan(|view| Ok((certus_ca::all_issuers(view, now)?, certus_ca::holders(view, now)?)));
    let (mut issuers, holders) = read?;
    issuers.retain(|issuer| issuer.manager.as_ref() == Some(manager));
    let mut request = ending(context, revoked)?;
    for holder in
        holders.iter().filter(|holder| issuers.iter().any(|one| one.key_hash == holder.cert().issuer))
    {
        request.ending_serials.push(serial_end(&holder.cert().serial));
        if let Holder::Node(_, node) = holder {
            request.distrusted_nodes.push(node.identity.to_string());
        }
    }
    Ok(request)
}

/// Returns the request for the connections that end with these certificates.
fn ending(context: &ManagerContext, revoked: &[CertId]) -> Result<v1::ListFlowsRequest, StateError> {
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
    Ok(v1::ListFlowsRequest { ending_nodes, ending_serials, ..Default::default() })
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
