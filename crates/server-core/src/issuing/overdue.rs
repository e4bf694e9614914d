//! Nodes that missed their renewal: for the status, the metrics and the log.

use std::collections::HashMap;

use certus_ca::AnyToken;
use certus_ca::store::StoreError;
use certus_client::view::judgement::{Certificate, State};
use certus_pki::diagnostic::Explain;
use certus_pki::{SpiffeId, UnixTime};
use certus_raft::storage::StateView;
use certus_runtime::renewal_schedule::CHECK_INTERVAL;
use tracing::warn;

use crate::metrics::ManagerMetrics;
use crate::state::view::{ClusterView, Connected};

/// The maximum number of overdue nodes that are counted and logged.
const OVERDUE_MAX: usize = 1000;

/// A node that missed its renewal.
pub struct Overdue {
    pub node: SpiffeId,
    /// When it should have renewed.
    pub renew_by: UnixTime,
    /// When its newest certificate expires. It can renew for some time after that.
    pub not_after: Option<UnixTime>,
}

/// Returns at most `limit` overdue nodes, the longest overdue first. Omits the pods and the other workers of
/// rules that are not connected: most have ended, which is no reason for an alarm.
pub fn overdue(
    view: &StateView,
    now: UnixTime,
    limit: usize,
    is_connected: impl Fn(&SpiffeId) -> bool,
) -> Result<Vec<Overdue>, StoreError> {
    certus_ca::due(view, now, limit, |due| {
        if !is_connected(&due.node) && certus_ca::is_transient(view, &due.node)? {
            return Ok(None);
        }
        let Some(holder) = certus_ca::node_holder(view, &due.node)? else { return Ok(None) };
        let not_after = certus_ca::cert(view, &holder.cert())?.map(|cert| cert.not_after);
        Ok(Some(Overdue { node: due.node, renew_by: due.renew_by, not_after }))
    })
}

/// Warns when a node misses its renewal, once for each deadline, so that no certificate expires unnoticed.
/// Also updates the metrics that need many rows. Runs until the manager stops.
pub async fn watch_deadlines(nodes: &ClusterView, metrics: &ManagerMetrics) {
    let state = &nodes.managers.state;
    let mut logged: HashMap<SpiffeId, UnixTime> = HashMap::new();
    loop {
        let now = state.now();
        if let Ok(open) = state.scan(|view| certus_ca::open_tokens(view, now)) {
            metrics.tokens(open.iter().filter(|token| matches!(token, AnyToken::Node(_))).count());
        }
        // The other managers are asked only if their answer can matter.
        let has_late = state.scan(|view| overdue(view, now, 1, |_| true)).is_ok_and(|late| !late.is_empty());
        let is_needed = has_late || nodes.is_rotating().unwrap_or(true);
        let connected = if is_needed { nodes.connected_everywhere().await } else { Connected::new() };
        if let (Ok(outstanding), Ok(issuers)) =
            (nodes.outstanding(&connected), state.scan(|view| certus_ca::all_issuers(view, now)))
        {
            metrics.outstanding(&outstanding, &issuers);
        }
        match state.scan(|view| overdue(view, now, OVERDUE_MAX, |node| connected.contains_key(node))) {
            Ok(overdue) => {
                let has_expired = |node: &&Overdue| {
                    let not_after = node.not_after.unwrap_or(now);
                    Certificate { not_after, renew_by: node.renew_by, ..Certificate::default() }.state(now)
                        == State::Expired
                };
                metrics.overdue(overdue.len(), overdue.iter().filter(has_expired).count());
                // Only the leader logs overdue nodes.
                let leads = state.replica.leads();
                for due in overdue.iter().filter(|_| leads) {
                    if logged.get(&due.node) != Some(&due.renew_by) {
                        warn!(node = %due.node, renew_by = %due.renew_by, "a node missed its renewal");
                    }
                }
                logged = overdue.into_iter().map(|due| (due.node, due.renew_by)).collect();
            }
            Err(failed) => warn!(explanation = %failed.explain(), "deadlines cannot be read"),
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}
