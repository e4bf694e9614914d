//! Proposes the steps of the life cycle that are due: renewals after a removal, the end of issuers and
//! rotations, and forgetting. [`certus_ca::next_steps`] decides on them.

pub(crate) mod clock;
pub(crate) mod key_places;
pub(crate) mod trials;

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

use certus_ca::{Command, IssuerState, LifeCycleCommand, Presence};
use certus_pki::backoff::Backoff;
use certus_pki::diagnostic::Explain;
use certus_pki::{Sha256, SpiffeId, UnixTime};
use certus_server_core::state::replicated_state::{ReplicatedState, StateError};
use futures_util::future::join_all;
use tracing::{debug, info, warn};

use crate::approvals;
use crate::context::ManagerContext;

/// How often the states of the issuers are read. That is a table of a few rows.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// How often the steps are computed if nothing has changed. That asks all managers for their nodes.
const PASS_EVERY: Duration = Duration::from_secs(15);
/// The same during the first [`ROTATION_BUSY_SECS`] after a rotation has begun or become due.
const ROTATION_PASS_EVERY: Duration = Duration::from_secs(2);
const ROTATION_BUSY_SECS: i64 = 60;
/// The time after a change of the issuers during which every check computes the steps: the nodes of a removed
/// manager are connecting to the other managers.
const CHANGED_FOR: Duration = Duration::from_secs(10);
/// A node that has not renewed is directed again after this. The pause doubles up to about an hour.
const DIRECT_AGAIN: Duration = Duration::from_secs(30);
const DIRECTING: Backoff = Backoff::new(DIRECT_AGAIN, Duration::from_secs(64 * 60));

/// The leader's state between passes.
pub(crate) struct Leader {
    since: UnixTime,
    /// When each node was directed to renew, and how often.
    directed: HashMap<SpiffeId, (Instant, u32)>,
}

/// Checks regularly for steps that are due, and proposes them if this manager leads; runs until the manager
/// stops.
pub(crate) async fn run(context: &ManagerContext) {
    let state = &context.state;
    let mut leader = None;
    let mut known = Vec::new();
    let mut changed_at = Instant::now();
    let mut last_pass_at = Instant::now();
    let mut has_more = false;
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        let issuers = state.read(|view| certus_ca::all_issuers(view, state.now())).unwrap_or_default();
        let ended = issuers.iter().filter(|issuer| issuer.state != IssuerState::Signing);
        let ended: Vec<(Sha256, IssuerState)> = ended.map(|issuer| (issuer.key_hash, issuer.state)).collect();
        let is_changed = std::mem::replace(&mut known, ended) != known;
        if is_changed {
            changed_at = Instant::now();
        }
        match state.replica.leads() {
            true => leader = leader.or_else(|| Some(Leader::new(state.now()))),
            false => leader = None,
        }
        let is_urgent = !known.is_empty() && changed_at.elapsed() < CHANGED_FOR;
        if !(has_more || is_urgent || last_pass_at.elapsed() >= pass_interval(state)) {
            continue;
        }
        last_pass_at = Instant::now();
        if state.check_clock().is_err() {
            continue;
        }
        let mut outcome = give_up_keyless_issuers(context).await.map(|()| false);
        if let Some(leader) = &mut leader {
            outcome = outcome.and(leader.pass(context, state.now()).await);
        }
        has_more = outcome.unwrap_or_else(|failed| {
            warn!(explanation = %failed.explain(), "a step that is due has failed, and is tried again");
            false
        });
    }
}

/// Returns the time between two passes. It is short while programs follow a new root, or a rotation has just become due.
fn pass_interval(state: &ReplicatedState) -> Duration {
    let rotation = state.read(|view| certus_ca::root_rotation(view)).ok().flatten();
    let is_recent = |at| (0..ROTATION_BUSY_SECS).contains(&state.now().secs_since(at));
    match rotation.filter(|rotation| rotation.replaced.is_some()) {
        Some(rotation) if is_recent(rotation.began_at) || is_recent(rotation.finish_at) => {
            ROTATION_PASS_EVERY
        }
        _ => PASS_EVERY,
    }
}

impl Leader {
    pub(crate) fn new(since: UnixTime) -> Leader {
        Leader { since, directed: HashMap::new() }
    }

    /// Proposes one batch of steps. Returns true if any of them was carried out.
    pub(crate) async fn pass(&mut self, context: &ManagerContext, now: UnixTime) -> Result<bool, StateError> {
        let state = &context.state;
        // The former leader may have committed the same steps.
        if !state.catch_up().await {
            return Ok(false);
        }
        let mut presence = presence(context, self.since).await?;
        self.directed
            .retain(|node, (at, _)| presence.connected.contains(node) || at.elapsed() < DIRECT_AGAIN);
        let is_recent = |(at, times): &(Instant, u32)| at.elapsed() < DIRECTING.pause(*times);
        presence.directed =
            self.directed.iter().filter(|(_, last)| is_recent(last)).map(|(node, _)| node.clone()).collect();
        let mut steps = state.scan(|view| certus_ca::next_steps(view, &presence, now))?;
        // The status reports a root that cannot sign. Until it can, the operator may have to undo the rotation.
        steps.retain(|step| {
            !matches!(step, Command::FinishRootRotation { .. })
                || context.root_rotation.require_new_root().is_ok()
        });
        if steps.iter().any(|step| matches!(step, Command::FinishRootRotation { .. })) {
            // Wait for the last CRL of the former root.
            context.revocation_lists.settle().await;
        }
        let mut has_progress = false;
        for (step, reply) in steps.iter().zip(join_all(steps.iter().map(|step| state.propose(step))).await) {
            if let Command::Direct { node, .. } = step {
                let times = self.directed.get(node).map_or(1, |(_, times)| times + 1);
                self.directed.insert(node.clone(), (Instant::now(), times));
            }
            match reply {
                Ok(_) => {
                    has_progress = true;
                    log(step);
                }
                // An operator or the node itself was faster.
                Err(StateError::Refused(refusal)) => debug!(%refusal, "a step is no longer due"),
                Err(failed) => return Err(failed),
            }
        }
        Ok(has_progress)
    }
}

/// Returns the nodes that are connected to any manager, and the nodes that wait for approval.
async fn presence(context: &ManagerContext, leads_since: UnixTime) -> Result<Presence, StateError> {
    let (connected, waiting) = tokio::join!(context.view.connected_everywhere(), approvals::waiting(context));
    let waiting = waiting.map_err(StateError::Explained)?.waiting;
    let cluster = &context.identity.cluster;
    // An unauthenticated request for the id of a node must not keep that node on record.
    let waiting = waiting.iter().filter(|one| one.known);
    let waiting =
        waiting.filter_map(|one| format!("spiffe://{cluster}/{}/{}", one.role, one.id).parse().ok());
    // Managers read directives from the log.
    let managers = context.managers.present()?.into_iter().map(|manager| manager.node);
    Ok(Presence {
        leader: context.identity.clone(),
        leads_since,
        usage: context.state.read(|view| certus_server_core::state::view::usage_of(view, &connected))?,
        connected: connected.into_keys().map(std::sync::Arc::unwrap_or_clone).chain(managers).collect(),
        waiting: waiting.collect(),
        directed: BTreeSet::new(),
    })
}

fn log(step: &Command) {
    match step {
        Command::Direct { node, .. } => {
            info!(%node, "a node renews: the manager that signed its certificate is gone, or a SAN was removed")
        }
        Command::FinishRootRotation { signing, .. } => {
            info!(root = %signing.short(), "the root rotation is finished")
        }
        Command::LifeCycle(LifeCycleCommand::RetireIssuer { issuer, .. }) => {
            info!(issuer = %issuer.short(), "an intermediate CA of a removed manager has retired");
        }
        Command::LifeCycle(LifeCycleCommand::Forget { node, .. }) => {
            info!(%node, "node deleted: it has not come back")
        }
        _ => {}
    }
}

/// Forgets `node` now if that is due, because another machine joins under its name. Returns true if the node
/// was forgotten.
pub(crate) async fn forget_for_successor(
    context: &ManagerContext,
    node: &SpiffeId,
) -> Result<bool, StateError> {
    if !is_due_to_be_forgotten(context, node).await? {
        return Ok(false);
    }
    let forget = LifeCycleCommand::Forget { node: node.clone(), by: context.identity.clone() }.into();
    context.state.propose(&forget).await?;
    log(&forget);
    Ok(true)
}

/// Returns true if [`forget_for_successor`] would forget `node`.
pub(crate) async fn is_due_to_be_forgotten(
    context: &ManagerContext,
    node: &SpiffeId,
) -> Result<bool, StateError> {
    let state = &context.state;
    let holder = state.read(|view| {
        certus_ca::node_holder(view, node)?.map(|holder| holder.forgotten_from(view)).transpose()
    })?;
    if holder.flatten().is_none_or(|from| from >= state.now()) {
        return Ok(false);
    }
    let presence = presence(context, state.now()).await?;
    Ok(!presence.connected.contains(node) && !presence.waiting.contains(node))
}

/// Distrusts issuers that a compromised manager may have added in this manager's name, and retires those whose keys were
/// deleted by a time that was ahead. Only this manager knows that it lacks their keys.
async fn give_up_keyless_issuers(context: &ManagerContext) -> Result<(), StateError> {
    let state = &context.state;
    let own = &context.identity;
    let (issuers, compromised_at) = state.read(|view| {
        let mut last = None;
        for manager in certus_ca::all_managers(view)? {
            last = last.max(certus_ca::compromise(view, &manager.node)?.map(|compromise| compromise.at));
        }
        Ok((certus_ca::all_issuers(view, state.now())?, last))
    })?;
    for issuer in issuers {
        let is_own = issuer.state == IssuerState::Signing && issuer.manager.as_ref() == Some(own);
        let has_key = || context.dir.has_issuer_key(issuer.purpose, &issuer.key_hash);
        if is_own && Some(issuer.added_at) <= compromised_at && !has_key() {
            state
                .propose(&LifeCycleCommand::DisownIssuer { issuer: issuer.key_hash, by: own.clone() }.into())
                .await?;
            warn!(issuer = %issuer.key_hash.short(), "distrusted an intermediate CA that is registered to this manager, because the manager lacks its key");
        } else if is_own
            && !has_key()
            && state.read(|view| certus_ca::was_ahead_of(view, issuer.not_after))?
        {
            let by = own.clone();
            state
                .propose(
                    &LifeCycleCommand::AbandonIssuer { issuer: issuer.key_hash, signs_lists: false, by }
                        .into(),
                )
                .await?;
            warn!(issuer = %issuer.key_hash.short(), "an intermediate CA retires: its key was deleted when it seemed to have expired");
        }
    }
    Ok(())
}
