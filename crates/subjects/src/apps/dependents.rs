//! Reads the certificates that workers request for applications and workloads, and the workload rules.

use std::collections::BTreeSet;

use certus_pki::defaults::LEAF_LIFETIME_MIN;
use certus_pki::{CertId, NodeId, SpiffeId, UnixTime};

use super::{
    DEPENDENTS, DEPENDENTS_COUNTS, RuleId, ServiceCert, ServiceHolder, WORKLOAD_RULES, WorkloadRule,
    live_among, service_cert,
};
use crate::cluster::cluster_state;
use crate::nodes::{NodeRecord, NodeState, cert, node};
use crate::rules::admission;
use crate::store::{StoreError, View};
use crate::suspensions::Permit;
use crate::tables::{Slash, node_in_key};

/// Returns the ids of the certificates that `worker` requested and that have not expired at `now`, earliest
/// expiry first.
pub(super) fn dependent_ids(
    view: &dyn View,
    worker: &SpiffeId,
    now: UnixTime,
) -> Result<Vec<CertId>, StoreError> {
    DEPENDENTS.under(Slash(worker)).since(now).keys(view).map(|row| row?.cert()).collect()
}

/// Returns the certificates that `worker` requested and that are neither revoked nor expired at `now`.
pub fn dependents(view: &dyn View, worker: &SpiffeId, now: UnixTime) -> Result<Vec<ServiceCert>, StoreError> {
    let mut live = Vec::new();
    for id in dependent_ids(view, worker, now)? {
        live.extend(service_cert(view, &id)?.filter(|cert| cert.is_live(now)));
    }
    Ok(live)
}

/// Returns the valid certificates that the workers which match have requested. Reads no record of the other workers.
pub fn dependents_of(
    view: &dyn View,
    matches: impl Fn(&SpiffeId) -> bool,
    now: UnixTime,
) -> Result<Vec<ServiceCert>, StoreError> {
    let Some(cluster) = cluster_state(view)? else { return Ok(Vec::new()) };
    let mut ids = BTreeSet::new();
    for row in DEPENDENTS_COUNTS.span().keys(view) {
        if let Some(worker) = node_in_key(&cluster.name, row?.suffix()).filter(&matches) {
            ids.extend(dependent_ids(view, &worker, now)?);
        }
    }
    live_among(view, ids, now).collect()
}

/// Returns the latest expiry for a certificate that `worker` requests at `now`; `None` if only the lifetime limits it.
///
/// A worker that enrolled through a join rule loses its authorization when its newest certificate expires. Any other worker
/// stays authorized until it is revoked or deleted, which also revokes the certificates that it requested.
pub fn dependents_end(
    view: &dyn View,
    worker: &SpiffeId,
    now: UnixTime,
) -> Result<Option<UnixTime>, StoreError> {
    if admission(view, worker)?.is_none() {
        return Ok(None);
    }
    let newest = node(view, worker)?.map(|node| cert(view, &node.newest)).transpose()?.flatten();
    Ok(newest.map(|cert| cert.not_after).max(Some(now.plus(LEAF_LIFETIME_MIN))))
}

/// Returns true if the node or workload that got this certificate is no longer authorized to have it. Revocations cannot
/// show this for an expired certificate.
pub fn has_lost_right(view: &dyn View, id: &CertId) -> Result<bool, StoreError> {
    let is_gone = |holder: Option<NodeRecord>, issued_at| {
        holder.is_none_or(|node| node.state != NodeState::Active || node.admitted_at > issued_at)
    };
    if let Some(cert) = cert(view, id)? {
        return Ok(is_gone(node(view, &cert.node)?, cert.issued_at));
    }
    let Some(ServiceCert { holder: ServiceHolder::Workload { node, workload }, issued_at, .. }) =
        service_cert(view, id)?
    else {
        return Ok(false);
    };
    let has_rule = workload_rules(view, Some(&workload))?.iter().any(|rule| rule.matches(&node.id));
    Ok(!has_rule || is_gone(active_parent(view, &node)?, issued_at))
}

/// Returns the record of `worker`, unless the worker or its newest certificate was revoked.
pub fn active_parent(view: &dyn View, worker: &SpiffeId) -> Result<Option<NodeRecord>, StoreError> {
    let Some(record) = node(view, worker)?.filter(|record| record.state == NodeState::Active) else {
        return Ok(None);
    };
    Ok(cert(view, &record.newest)?.is_some_and(|newest| newest.revoked.is_none()).then_some(record))
}

/// Returns the rules of a workload, or those of all workloads.
pub fn workload_rules(view: &dyn View, workload: Option<&NodeId>) -> Result<Vec<WorkloadRule>, StoreError> {
    let mut rules = match workload {
        Some(workload) => WORKLOAD_RULES.under(Slash(RuleId::of(workload, "").workload)).all(view)?,
        None => WORKLOAD_RULES.span().all(view)?,
    };
    rules.sort_by(|rule, other| (&rule.workload, &rule.nodes).cmp(&(&other.workload, &other.nodes)));
    Ok(rules)
}

/// Returns what the rules of `workload` permit on the worker `node`.
pub fn workload_permit(view: &dyn View, workload: &NodeId, node: &NodeId) -> Result<Permit, StoreError> {
    let rules = workload_rules(view, Some(workload))?;
    // `None` sorts first, so one open rule is enough.
    Ok(match rules.iter().filter(|rule| rule.matches(node)).map(|rule| rule.suspended_at).min() {
        Some(None) => Permit::Open,
        Some(Some(since)) => Permit::Suspended { since },
        None => Permit::Ended,
    })
}
