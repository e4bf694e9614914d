//! Nodes that missed their renewal: for the status, the metrics and the log.

use std::collections::HashMap;

use certus_ca::store::StoreError;
use certus_ca::{Command, Target};
use certus_node::renewal_schedule::CHECK_INTERVAL;
use certus_pki::diagnostic::Explain;
use certus_pki::{Feature, Reason, Role, SpiffeId, UnixTime, defaults};
use tracing::{info, warn};

use crate::issuing::revocation::revoke_outdated_tokens;
use crate::issuing::service_accounts::is_pod;
use crate::managers::group::Managers;
use crate::metrics::ManagerMetrics;
use crate::state::features::use_feature;
use crate::state::replicated_state::StateError;
use crate::storage::StateView;

/// Overdue nodes that are counted and logged at most.
const OVERDUE_MAX: usize = 1000;
/// Tokens that are counted at most.
const TOKENS_MAX: usize = 10_000;

/// A node that missed its renewal.
pub(crate) struct Overdue {
    pub(crate) node: SpiffeId,
    /// When it should have renewed.
    pub(crate) renew_by: UnixTime,
    /// When its newest certificate expires. It can renew for some time after that.
    pub(crate) not_after: Option<UnixTime>,
    is_pod: bool,
}

/// At most `limit` overdue nodes, the longest overdue first. Leaves out Kubernetes pods: most of these are gone, which
/// is no reason for an alarm.
pub(crate) fn overdue(view: &StateView, now: UnixTime, limit: usize) -> Result<Vec<Overdue>, StoreError> {
    overdue_that(view, now, limit, |node| !node.is_pod)
}

/// The same for those that are `wanted`. There may be any number of others before them.
fn overdue_that(
    view: &StateView,
    now: UnixTime,
    limit: usize,
    wanted: impl Fn(&Overdue) -> bool,
) -> Result<Vec<Overdue>, StoreError> {
    certus_ca::due(view, now, limit, |due| {
        let node = certus_ca::node(view, &due.node)?;
        let is_pod = node.as_ref().map(|node| is_pod(view, node)).transpose()?.unwrap_or_default();
        let newest = node.map(|node| certus_ca::cert(view, &node.newest)).transpose()?.flatten();
        let not_after = newest.map(|cert| cert.not_after);
        let overdue = Overdue { node: due.node, renew_by: due.renew_by, not_after, is_pod };
        Ok(Some(overdue).filter(&wanted))
    })
}

/// Workers that are removed at a time: each is an entry in the log.
const FORGOTTEN_AT_ONCE: usize = 100;

/// Removes workers whose certificate expired so long ago that the policy forgets them, and Kubernetes pods without a
/// policy too. Machines that exist for hours only would stay in the lists otherwise, with an alarm each.
pub(super) async fn forget_expired(managers: &Managers, now: UnixTime) -> Result<(), StateError> {
    let state = &managers.state;
    let policy = state.read(|view| certus_ca::policy(view))?.forget_after;
    let is_forgotten = |node: &Overdue| {
        let of_pods = node.is_pod.then_some(defaults::PODS_FORGOTTEN_AFTER);
        let after = policy.into_iter().chain(of_pods).min().filter(|_| node.node.role == Role::Worker);
        node.not_after.zip(after).is_some_and(|(end, after)| end.plus(after) < now)
    };
    for node in state.scan(|view| overdue_that(view, now, FORGOTTEN_AT_ONCE, is_forgotten))? {
        // Only then the record says that no operator removed it, and a pod of the same name can join.
        use_feature(managers, Feature::ClusterPolicy).await?;
        let (target, by) = (Target::Node(node.node.clone()), managers.own.clone());
        state.propose(&Command::Revoke { target, reason: Reason::CessationOfOperation, by }).await?;
        info!(node = %node.node, "removed: its certificate expired long ago");
    }
    Ok(())
}

/// Warns when a node misses its renewal, once for each deadline, so that no certificate expires unnoticed.
/// Also counts tokens and, as the leader, revokes outdated ones and removes forgotten nodes. Runs until the manager stops.
pub(crate) async fn watch_deadlines(managers: &Managers, metrics: &ManagerMetrics) {
    let state = &managers.state;
    let mut logged: HashMap<SpiffeId, UnixTime> = HashMap::new();
    loop {
        let now = state.now();
        if let Ok(page) = state.scan(|view| certus_ca::tokens(view, None, TOKENS_MAX)) {
            metrics.tokens(page.items.iter().filter(|token| token.is_live(now)).count());
        }
        if state.replica.leads()
            && let Err(failed) = revoke_outdated_tokens(state, &managers.own).await
        {
            warn!(explanation = %failed.explain(), "tokens of revoked nodes are not revoked yet");
        }
        if state.replica.leads()
            && let Err(failed) = forget_expired(managers, now).await
        {
            warn!(explanation = %failed.explain(), "expired nodes are not removed yet");
        }
        match state.scan(|view| overdue(view, now, OVERDUE_MAX)) {
            Ok(overdue) => {
                let has_expired = |node: &&Overdue| node.not_after.is_some_and(|end| end < now);
                metrics.overdue(overdue.len(), overdue.iter().filter(has_expired).count());
                // Only the leader logs it.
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
