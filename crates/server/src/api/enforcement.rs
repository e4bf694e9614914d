//! Reports how many nodes have enforced a change of trust. Each manager knows the nodes that watch it.

use std::time::{Duration, Instant};

use certus_ca::store::{StoreError, View};
use certus_ca::{Cursor, NodeFilter, NodeState};
use certus_pki::{Role, SpiffeId, UnixTime};
use certus_raft::MemberId;
use certus_server_core::state::view::Connected;
use certus_wire::v1;
use tonic::Status;

use super::page::PAGE;
use super::refuse;
use crate::context::ManagerContext;

/// The maximum number of nodes that one reply lists for each state.
pub(super) const NAMED_MAX: usize = 1000;
/// The longest time that a call waits for nodes to enforce a change.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// How often to check whether the nodes of a removed or silent manager have connected to another manager.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the enforcement state of the nodes of all managers, once all nodes have enforced the change or the
/// wait has timed out.
pub(super) async fn cluster_wide(
    context: &ManagerContext,
    mut request: v1::EnforcementRequest,
) -> Result<v1::EnforcementReply, Status> {
    let until = Instant::now() + Duration::from_millis(request.wait_ms.into()).min(WAIT_MAX);
    let (mut all, connected) = loop {
        // Read before the managers are polled: nodes that connect in between are covered by the next round.
        let (arrived, poll) = tokio::join!(context.view.connected_everywhere(), context.managers.poll());
        let poll = poll?;
        // A manager that hangs has used up some of the time, and is not asked again.
        let left = until.saturating_duration_since(Instant::now());
        request.wait_ms = u32::try_from(left.as_millis()).unwrap_or(u32::MAX);
        let answering: Vec<MemberId> = poll.present.iter().map(|present| present.member).collect();
        let (mut all, have_all_answered) = from_every_manager(context, &answering, &request).await;
        if !have_all_answered || context.view.has_lost_manager(&poll) {
            // Nobody else knows which nodes it had.
            all.moving.extend(offline(context, &arrived)?.0.into_iter().map(|offline| offline.node));
        }
        // A node may leave at any time to renew, because the change has distrusted its issuer.
        let mut settled = arrived.clone();
        let epoch = certus_wire::epoch(request.epoch.as_ref());
        settled.retain(|_, node| {
            certus_wire::epoch(node.enforced.as_ref()) >= epoch || all.pending.contains(&node.node)
        });
        all.moving = still_moving(context, &all.moving, &settled)?;
        let left = until.saturating_duration_since(Instant::now());
        if all.moving.is_empty() || left.is_zero() {
            let connected = context.view.connected_everywhere().await;
            all.offline = offline(context, &connected)?.0;
            let was_here = |one: &v1::Offline| {
                one.node.parse::<SpiffeId>().is_ok_and(|node| arrived.contains_key(&node))
            };
            // Only the next round tells whether a node that has left during this one is expected back.
            if left.is_zero() || !all.offline.iter().any(was_here) {
                break (all, connected);
            }
        }
        tokio::time::sleep(POLL_INTERVAL.min(left)).await;
    };
    // These nodes are connected or reconnecting, but whether they have received the change is unknown.
    all.connected = all.connected.saturating_add(u32::try_from(all.moving.len()).unwrap_or(u32::MAX));
    all.pending.extend(all.moving.iter().cloned());
    all.pending.truncate(NAMED_MAX);
    let restored = super::restored::everywhere(context).await;
    let generation = certus_wire::epoch(request.epoch.as_ref()).generation;
    let ahead = connected.values().filter(|node| later_generation(node, generation).is_some());
    all.ahead = ahead.take(NAMED_MAX).map(|node| v1::Presence::clone(node)).collect();
    all.gaps = gaps(context, &connected)?;
    // Commands of 0.1.0 read this.
    all.gaps_unknown = Some(v1::Names::default());
    // Workers that joined after the restored backup was made still serve traffic, but cannot watch.
    let unrecorded = restored.map_err(refuse)?.certs;
    for cert in unrecorded.into_iter().filter(|cert| cert.refused.is_none()) {
        let is_away = cert
            .node
            .parse()
            .is_ok_and(|node: SpiffeId| node.role == Role::Worker && !connected.contains_key(&node));
        if is_away && all.offline.iter().all(|offline| offline.node != cert.node) {
            all.offline.push(v1::Offline { node: cert.node, since: None });
        }
    }
    all.offline.retain(|offline| !all.moving.contains(&offline.node));
    Ok(all)
}

/// Returns the reports of the first nodes that have a gap.
pub(super) fn gaps(context: &ManagerContext, connected: &Connected) -> Result<Vec<v1::Gaps>, Status> {
    let read = context.state.scan(|view| {
        let all = connected.values().filter_map(|node| gaps_of(view, node).transpose());
        all.take(NAMED_MAX).collect()
    });
    read.map_err(refuse)
}

/// Returns the report of a node if it has a gap.
pub(super) fn gaps_of(view: &dyn View, node: &v1::Presence) -> Result<Option<v1::Gaps>, StoreError> {
    let lists_fail = node.dependents.as_ref().is_some_and(|report| report.has_failing_lists);
    let mut gaps = v1::Gaps { lists_fail, ..node.gaps.clone().unwrap_or_default() };
    for expired in std::mem::take(&mut gaps.expired) {
        let Ok(cert) = certus_wire::cert_id(expired.cert.as_ref()) else { continue };
        if certus_ca::has_lost_right(view, &cert)? {
            gaps.kept = gaps.kept.saturating_add(expired.live);
            gaps.first_kept.push(expired);
        }
    }
    Ok((gaps != v1::Gaps::default()).then(|| v1::Gaps { node: node.node.clone(), ..gaps }))
}

/// Returns the generation of a connected node if it is later than that of the cluster.
pub(super) fn later_generation(node: &v1::Presence, cluster: u64) -> Option<u64> {
    node.enforced.map(|enforced| enforced.generation).filter(|generation| *generation > cluster)
}

/// Adds up the replies of this manager and of `others`. Also returns whether all of them have answered.
async fn from_every_manager(
    context: &ManagerContext,
    others: &[MemberId],
    request: &v1::EnforcementRequest,
) -> (v1::EnforcementReply, bool) {
    let (mut all, elsewhere) =
        tokio::join!(local(context, request), context.managers.enforcement_elsewhere(others, request));
    let have_all_answered = elsewhere.len() == others.len();
    for reply in elsewhere {
        all.enforced = all.enforced.saturating_add(reply.enforced);
        all.connected = all.connected.saturating_add(reply.connected);
        all.pending.extend(reply.pending);
        all.moving.extend(reply.moving);
        all.cut = all.cut.saturating_add(reply.cut);
        all.cut_after_us = all.cut_after_us.max(reply.cut_after_us);
        all.took_us = all.took_us.max(reply.took_us);
    }
    (all, have_all_answered)
}

/// Returns the enforcement state of the nodes connected to this manager. Offline nodes are not included.
pub(super) async fn local(
    context: &ManagerContext,
    request: &v1::EnforcementRequest,
) -> v1::EnforcementReply {
    let epoch = certus_wire::epoch(request.epoch.as_ref());
    let time_limit = Duration::from_millis(request.wait_ms.into()).min(WAIT_MAX);
    // A lagging manager would count its nodes as up to date.
    context.state.wait_revision(epoch.revision, time_limit).await;
    let seen = context.presence.wait_enforced(epoch, time_limit).await;
    let micros = |took: Duration| u32::try_from(took.as_micros()).unwrap_or(u32::MAX);
    let named = |nodes: Vec<SpiffeId>| nodes.iter().take(NAMED_MAX).map(ToString::to_string).collect();
    v1::EnforcementReply {
        enforced: u32::try_from(seen.enforced).unwrap_or(u32::MAX),
        connected: u32::try_from(seen.enforced + seen.pending.len()).unwrap_or(u32::MAX),
        pending: named(seen.pending),
        offline: Vec::new(),
        ahead: Vec::new(),
        gaps: Vec::new(),
        gaps_unknown: None,
        cut: seen.cut,
        cut_after_us: seen.cut_after.map(micros),
        took_us: seen.took.map(micros),
        moving: named(context.presence.moving()),
    }
}

/// Returns the nodes in `moving` that are active and have not connected to any manager.
fn still_moving(
    context: &ManagerContext,
    moving: &[String],
    arrived: &Connected,
) -> Result<Vec<String>, Status> {
    let mut nodes: Vec<SpiffeId> = moving.iter().filter_map(|node| node.parse().ok()).collect();
    nodes.retain(|node| !arrived.contains_key(node));
    nodes.sort();
    nodes.dedup();
    let read = context.state.read(|view| {
        let mut still = Vec::new();
        for node in nodes {
            let active = certus_ca::node(view, &node)?.is_some_and(|node| node.state == NodeState::Active);
            still.extend(active.then(|| node.to_string()));
        }
        Ok(still)
    });
    read.map_err(refuse)
}

/// Returns the active workers that watch no manager. Managers never watch: they read the log. Pods and the other
/// workers of rules have most likely ended, and are only counted.
pub(super) fn offline(
    context: &ManagerContext,
    connected: &Connected,
) -> Result<(Vec<v1::Offline>, u64), Status> {
    let filter = NodeFilter { role: Some(Role::Worker), active: true, ..NodeFilter::default() };
    let (mut offline, mut ended) = (Vec::new(), 0);
    let mut after = None::<Cursor>;
    loop {
        let next = context.state.scan(|view| {
            let page = certus_ca::list_nodes(view, &filter, after.as_ref(), PAGE)?;
            for node in page.items.iter().filter(|node| !connected.contains_key(&node.identity)) {
                if certus_ca::is_transient_node(view, node)? {
                    ended += 1;
                // One whose certificate is revoked cannot come back by itself, and its peers refuse it.
                } else if offline.len() < NAMED_MAX && certus_ca::revocation(view, &node.newest)?.is_none() {
                    let since = context.presence.departed_at(&node.identity).map(UnixTime::secs);
                    offline.push(v1::Offline { since, node: node.identity.to_string() });
                }
            }
            Ok(page.next)
        });
        after = next?;
        if after.is_none() || offline.len() >= NAMED_MAX {
            return Ok((offline, ended));
        }
    }
}
