//! Derives the blocks that versions before the feature `withdrawals` did not record.

use std::collections::{BTreeMap, BTreeSet};

use certus_pki::{Reason, SpiffeId, UnixTime};

use super::{Block, BlockTarget, new_block};
use crate::audit::{Event, LifeCycleEvent, each_change};
use crate::nodes::{Holder, HolderKind, NODES, NodeRecord, NodeState, cert, is_forgotten};
use crate::rules::{TokenSubject, admission};
use crate::store::{StoreError, View};

/// Returns the blocks implied by the revoked node records of earlier versions, in row order.
pub fn implied_blocks(view: &dyn View, now: UnixTime) -> Result<Vec<Block>, StoreError> {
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
    // The audit record of a command that revokes several nodes does not name them, so the command is matched by its time.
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

/// Returns true if a revoked record blocks its id, as versions without the feature `withdrawals` decide.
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

/// Returns the ids that were revoked as compromised and then replaced, with their previous subjects. Earlier versions
/// recorded that only in the audit log.
pub fn replaced_after_theft(view: &dyn View) -> Result<Vec<(SpiffeId, TokenSubject)>, StoreError> {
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
