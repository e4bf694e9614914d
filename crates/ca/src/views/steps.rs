//! The commands that are due because time has passed, or because a node has connected.
//!
//! The leader proposes them until none is left. They are derived from the state, so a crash loses nothing.

use std::collections::BTreeSet;

use certus_pki::{CertId, Certificate, Directive, Feature, Reason, SpiffeId, UnixTime};
use certus_subjects::cluster::{self, ClusterState};
use certus_subjects::issuers::{self, IssuerState};
use certus_subjects::limits::{FORGETS_AFTER_LEADING, STEPS_AT_ONCE};
use certus_subjects::nodes::{self, Holder, HolderKind, NodeState, REVOKED_PODS, Target};
use certus_subjects::roots;
use certus_subjects::rules::{self, ADMITTED_UNTIL};
use certus_subjects::store::{StoreError, View};
use certus_subjects::tables::deadline_and_node;
use certus_subjects::tokens::{self, TERMS};

use super::finishing::{Usage, each_waited_for, new_followers};
use super::standing::{Notice, Standings};
use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;

/// The leader's local state, which is not replicated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Presence {
    /// The leader.
    pub leader: SpiffeId,
    /// The time at which this manager became the leader.
    pub leads_since: UnixTime,
    /// The nodes that receive directives now.
    pub connected: BTreeSet<SpiffeId>,
    /// The nodes that wait for approval.
    pub waiting: BTreeSet<SpiffeId>,
    /// The nodes that were directed to renew a moment ago.
    pub directed: BTreeSet<SpiffeId>,
    /// The certificates and roots that applications use.
    pub usage: Usage,
}

/// Returns at most [`STEPS_AT_ONCE`] commands that are due at `now`. They do not depend on each other.
pub fn next_steps(view: &dyn View, presence: &Presence, now: UnixTime) -> Result<Vec<Command>, StoreError> {
    let Some(cluster) = cluster::cluster_state(view)? else { return Ok(Vec::new()) };
    let by = || presence.leader.clone();
    let mut steps = Vec::new();
    let issuers = issuers::all_issuers(view, now)?;
    for issuer in &issuers {
        if matches!(issuer.state, IssuerState::Retiring { until } if until < now) {
            steps.push(LifeCycleCommand::RetireIssuer { issuer: issuer.key_hash, by: by() }.into());
        }
    }
    if !roots::unnoticed_expiries(view, now.max(cluster.last_at))?.is_empty() {
        steps.push(LifeCycleCommand::ExpireSignatures { by: by() }.into());
    }
    if let Some(rotation) = roots::root_rotation(view)?
        && rotation.replaced.is_some()
        && roots::held_root(view, now)?.is_none()
    {
        let usage = &presence.usage;
        let root = rotation.signing;
        if rotation.finish_at <= now
            && usage.without_root.is_empty()
            && each_waited_for(view, usage, now)?.next().transpose()?.is_none()
        {
            steps.push(Command::FinishRootRotation { signing: root, by: by() });
        } else {
            for workers in new_followers(view, usage, now)?.chunks(STEPS_AT_ONCE) {
                steps.push(
                    LifeCycleCommand::RecordFollowers { root, workers: workers.to_vec(), by: by() }.into(),
                );
            }
        }
    }
    let has_ended_issuer =
        issuers.iter().any(|issuer| issuer.state != IssuerState::Signing && issuer.not_after >= now);
    for node in nodes_to_renew(view, presence, has_ended_issuer, now)? {
        steps.push(Command::Direct { node, directive: Directive::RenewNow, by: by() });
    }
    steps.extend(forget(view, &cluster, presence, now)?);
    steps.truncate(STEPS_AT_ONCE);
    Ok(steps)
}

/// Returns the connected nodes whose issuer no longer signs, or whose join token has lost one of their SANs.
fn nodes_to_renew(
    view: &dyn View,
    presence: &Presence,
    has_ended_issuer: bool,
    now: UnixTime,
) -> Result<Vec<SpiffeId>, StoreError> {
    let has_terms = !TERMS.span().is_empty(view)?;
    let standings = has_ended_issuer.then(|| Standings::read(view, now)).transpose()?;
    let mut due = Vec::new();
    for node in presence.connected.difference(&presence.directed).filter(|_| has_ended_issuer || has_terms) {
        let Some(holder) = nodes::node_holder(view, node)? else { continue };
        let standing = standings.as_ref().map(|standings| standings.of(&holder)).transpose()?;
        let has_removed_name = matches!(&holder, Holder::Node(HolderKind::Worker, record)
            if record.state == NodeState::Active && tokens::has_removed_name(view, record)?);
        if has_removed_name
            || standing
                .is_some_and(|standing| standing.notice == Notice::Directive && standing.renew_now.is_some())
        {
            due.push(node.clone());
        }
    }
    Ok(due)
}

/// Returns the commands that are due when `worker` has stored its newest certificate `cert`. They revoke the worker's earlier
/// certificates that have a removed SAN, and stop the previous certificate from renewing.
///
/// The renewal itself cannot do that: its response may be lost, and the worker then has only the previous certificate.
pub fn steps_after_renewal(
    view: &dyn View,
    worker: &SpiffeId,
    cert: &CertId,
    manager: &SpiffeId,
    now: UnixTime,
) -> Result<Vec<Command>, StoreError> {
    let record = nodes::node(view, worker)?.filter(|record| record.state == NodeState::Active);
    let Some(record) = record.filter(|record| record.newest == *cert && record.previous.is_some()) else {
        return Ok(Vec::new());
    };
    let mut steps = Vec::new();
    for former in nodes::live_certs(view, worker, now)?.into_iter().filter(|former| former.cert != *cert) {
        if !Certificate::from_der(&former.der).is_ok_and(|leaf| tokens::covers(&record.sans, &leaf.sans)) {
            let target = Target::Cert(former.cert);
            steps.push(Command::Revoke { target, reason: Reason::PrivilegeWithdrawn, by: manager.clone() });
        }
    }
    // A node that a join rule has enrolled needs a JWT to renew, and could as well join with that JWT.
    if cluster::uses(view, Feature::SafeDefaults)? && rules::admission(view, worker)?.is_none() {
        steps.push(
            LifeCycleCommand::ConfirmRenewal { node: worker.clone(), cert: *cert, by: manager.clone() }
                .into(),
        );
    }
    Ok(steps)
}

/// Returns the commands that delete the nodes that are due for deletion, unless they are connected or wait for approval.
fn forget(
    view: &dyn View,
    cluster: &ClusterState,
    presence: &Presence,
    now: UnixTime,
) -> Result<Vec<Command>, StoreError> {
    let by = || presence.leader.clone();
    let command = |node: SpiffeId| {
        let Some(holder) = nodes::node_holder(view, &node)? else { return Ok(None) };
        let is_there = presence.connected.contains(&node) || presence.waiting.contains(&node);
        if is_there || holder.forgotten_from(view)?.is_none_or(|from| from >= now) {
            return Ok(None);
        }
        let lifetime = nodes::cert(view, &holder.cert())?
            .map_or(i64::MAX, |cert| cert.not_after.secs_since(cert.issued_at));
        if now.secs_since(presence.leads_since) < lifetime.min(FORGETS_AFTER_LEADING.secs().into()) {
            return Ok(None);
        }
        Ok(Some(LifeCycleCommand::Forget { node, by: by() }.into()))
    };
    let joining: BTreeSet<SpiffeId> =
        nodes::joining_managers(view)?.into_iter().map(|node| node.identity).collect();
    let mut steps = nodes::due(view, now, STEPS_AT_ONCE, |due| {
        let is_listed_below = joining.contains(&due.node) || rules::admission(view, &due.node)?.is_some();
        if is_listed_below { Ok(None) } else { command(due.node) }
    })?;
    for node in joining {
        steps.extend(command(node)?);
    }
    let mut seen = BTreeSet::new();
    for index in [REVOKED_PODS, ADMITTED_UNTIL] {
        for row in index.span().keys(view) {
            let (expires, node) = deadline_and_node(&cluster.name, row?.suffix())?;
            if seen.insert(node.clone()) {
                steps.extend(command(node)?);
            }
            if expires >= now || steps.len() >= STEPS_AT_ONCE {
                break;
            }
        }
    }
    Ok(steps)
}
