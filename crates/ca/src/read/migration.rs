//! Derives the blocks and incidents that versions before the feature `withdrawals` did not record.

use std::collections::{BTreeMap, BTreeSet};

use certus_pki::{Reason, SpiffeId, UnixTime};

use super::incidents::suspended;
use super::{Credential, Holder, HolderKind, admission, cert, each_change, is_forgotten, new_block};
use crate::record::{
    Block, BlockTarget, Event, Incident, LifeCycleEvent, NodeRecord, NodeState, Suspendable, TokenSubject,
};
use crate::store::{StoreError, View};
use crate::tables::nodes::NODES;

/// Returns the blocks that the revoked records of earlier versions stand for, in the order of their rows.
pub(crate) fn implied_blocks(view: &dyn View, now: UnixTime) -> Result<Vec<Block>, StoreError> {
    let mut revoked = Vec::new();
    for record in NODES.span().values(view) {
        let record = record?;
        if let NodeState::Revoked { at, reason } = record.state
            && is_blocked_by_record(view, &record, now)?
        {
            revoked.push((record.identity, at, reason));
        }
    }
    if revoked.is_empty() {
        return Ok(Vec::new());
    }
    // A command that revokes several nodes does not name them, so its time identifies it.
    let mut by_time = BTreeMap::new();
    let mut by_node = BTreeMap::new();
    each_change(view, |record| match (record.event, record.by) {
        (Event::NodeRevoked { node, .. }, Some(by)) => drop(by_node.insert((node, record.at), by)),
        (
            Event::ManagerRemoved { .. }
            | Event::Restored { .. }
            | Event::Recovered { .. }
            | Event::RootReplaced { .. }
            | Event::LifeCycle(
                LifeCycleEvent::AllRevoked { .. }
                | LifeCycleEvent::CompromiseReported { .. }
                | LifeCycleEvent::KeptConfirmed { .. },
            ),
            Some(by),
        ) => drop(by_time.insert(record.at, by)),
        _ => {}
    })?;
    let block = |(node, at, reason): (SpiffeId, UnixTime, Reason)| {
        let by = by_node.get(&(node.clone(), at)).or(by_time.get(&at)).unwrap_or(&node).clone();
        new_block(view, BlockTarget::Id(node), by, at, reason)
    };
    revoked.into_iter().map(block).collect()
}

/// Returns true if a revoked record keeps its id out, as versions without the feature `withdrawals` decide.
fn is_blocked_by_record(view: &dyn View, record: &NodeRecord, now: UnixTime) -> Result<bool, StoreError> {
    let identity = &record.identity;
    if record.state == NodeState::Active
        || is_forgotten(view, identity)?
        || admission(view, identity)?.is_some_and(|admission| admission.is_released)
    {
        return Ok(false);
    }
    Ok(Holder::of_node(view, record.clone())?.kind() != HolderKind::Pod
        || cert(view, &record.newest)?.is_some_and(|newest| now <= newest.not_after))
}

/// Returns the ids that were revoked as compromised and then replaced, with their former subjects. Earlier versions have
/// recorded that only in the audit log.
pub(crate) fn replaced_after_theft(view: &dyn View) -> Result<Vec<(SpiffeId, TokenSubject)>, StoreError> {
    let mut stolen = BTreeSet::new();
    let report_of = |event: Event| match event {
        Event::NodeRevoked { node, reason: Reason::KeyCompromise }
        | Event::LifeCycle(LifeCycleEvent::CompromiseReported { node }) => Some(node),
        _ => None,
    };
    each_change(view, |record| stolen.extend(report_of(record.event)))?;
    let (mut holders, mut thieves) = (BTreeMap::new(), Vec::new());
    each_change(view, |record| match record.event {
        Event::LifeCycle(LifeCycleEvent::AdmittedByRule { node, subject, .. }) if stolen.contains(&node) => {
            thieves.retain(|(id, thief)| (id, thief) != (&node, &subject));
            holders.insert(node, subject);
        }
        Event::Joined { node, .. } => drop(holders.remove(&node)),
        event => thieves
            .extend(report_of(event).and_then(|node| holders.get(&node).cloned().map(|thief| (node, thief)))),
    })?;
    thieves.retain(|(node, thief)| holders.get(node) != Some(thief));
    Ok(thieves)
}

/// Incidents, and the number of each incident that suspends a credential.
type Implied = (Vec<Incident>, Vec<(Credential, u64)>);

/// Returns the incidents in the audit log of earlier versions. Those recorded only the start of a suspension, so it
/// belongs to the incident of that time and to all later ones.
pub(crate) fn implied_incidents(view: &dyn View) -> Result<Implied, StoreError> {
    let kinds = [Suspendable::Accounts, Suspendable::WorkloadRules, Suspendable::AdmissionRules];
    let all = kinds.into_iter().map(|kind| suspended(view, kind)).collect::<Result<Vec<_>, _>>()?.concat();
    let Some(first) = all.iter().map(|(_, since)| *since).min() else { return Ok(Implied::default()) };
    let mut incidents: Vec<Incident> = Vec::new();
    let mut reported: BTreeSet<SpiffeId> = BTreeSet::new();
    each_change(view, |record| {
        let name = match record.event {
            _ if record.at < first => None,
            Event::ManagerRemoved { node, compromised: true }
            | Event::LifeCycle(LifeCycleEvent::CompromiseReported { node }) => {
                let is_start = |(_, since): &(Credential, UnixTime)| *since == record.at;
                let is_last = incidents.last().is_some_and(|last| last.at == record.at);
                let name = format!("{}/{}", node.role, node.id);
                (reported.insert(node) || (all.iter().any(is_start) && !is_last)).then_some(name)
            }
            Event::LifeCycle(LifeCycleEvent::KeptConfirmed { .. }) => {
                all.iter().any(|(_, since)| *since == record.at).then(|| "restore".to_owned())
            }
            Event::Joined { node, .. } => {
                reported.remove(&node);
                None
            }
            _ => None,
        };
        let number = incidents.len() as u64 + 1;
        incidents.extend(name.map(|name| Incident { number, name, at: record.at, audit: record.number }));
    })?;
    let of = |(credential, since): (Credential, UnixTime)| {
        incidents.iter().filter(move |one| since <= one.at).map(move |one| (credential, one.number))
    };
    let suspensions = all.into_iter().flat_map(of).collect();
    Ok((incidents, suspensions))
}
