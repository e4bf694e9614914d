//! Undoes the changes that operators have made after a restore, with rights that a lost command had revoked.
//!
//! The audit log decides, not the current record: the operator may have removed, demoted or replaced herself since.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use certus_pki::{Grant, NodeId, Role, Sha256, SpiffeId, UnixTime};
use certus_subjects::audit::{self, Event, LifeCycleEvent};
use certus_subjects::blocks::{self, Block, BlockTarget};
use certus_subjects::decision::{Abort, ChangeSet};
use certus_subjects::history::{Enrolment, History, PastChange, Tenure, Topic};
use certus_subjects::store::{StoreError, View};
use certus_subjects::{archive, journal, managers, nodes};

use crate::incidents;

/// The history of a join rule since a restore.
#[derive(Default)]
pub(super) struct RuleHistory {
    /// The time at which the rule got the last text that it had before the restore, either from the backup or from an admin.
    /// Any other text, however edited, may still allow what a lost change had forbidden.
    pub(crate) caught_up_at: Option<UnixTime>,
    /// The nodes that the rule has enrolled before `caught_up_at`, except workers that have joined again since.
    pub(crate) admitted_before: BTreeSet<SpiffeId>,
    /// The nodes that the rule has enrolled after `caught_up_at`.
    pub(crate) admitted_after: BTreeSet<SpiffeId>,
}

/// Finds the operators in `nodes` who have acted in `period` with a grant above `left`. Revokes the rights that they have
/// delegated since `period` began, and returns those operators.
pub(super) fn undo_changes<'a>(
    change_set: &mut ChangeSet<'_>,
    nodes: impl IntoIterator<Item = &'a SpiffeId>,
    left: Grant,
    period: RangeInclusive<UnixTime>,
) -> Result<Vec<SpiffeId>, Abort> {
    let Some(mut restore) = journal::last_restore(change_set.view)? else { return Ok(Vec::new()) };
    let (mut operators, mut delegates) = (Vec::new(), BTreeSet::new());
    for operator in nodes.into_iter().filter(|node| node.role == Role::Client) {
        if has_exceeded(change_set, operator, left, &period)? {
            let exempt = restore.hold.as_ref().and_then(|hold| hold.restored_by.as_ref()).unwrap_or(operator);
            delegates.extend(incidents::withdraw_delegated(
                change_set,
                operator,
                left,
                exempt,
                *period.start(),
            )?);
            operators.push(operator.clone());
        }
    }
    if !operators.is_empty() {
        restore.hold.iter_mut().for_each(|hold| hold.confirmed.retain(|admin| !delegates.contains(admin)));
        // Only a removal revokes a manager.
        let members = managers::all_managers(change_set.view)?
            .into_iter()
            .filter(|manager| manager.removed_at.is_none());
        let managers = members.map(|manager| manager.node).filter(|manager| delegates.contains(manager));
        let new: Vec<SpiffeId> = operators.iter().cloned().chain(managers).collect();
        restore.misused_by.retain(|known| !new.contains(known));
        restore.misused_by.extend(new);
        journal::put_restore(change_set, &restore);
    }
    Ok(operators)
}

/// Returns true if `operator` has made a change in `period` with a grant above `left`. A later owner of the id is ignored.
fn has_exceeded(
    change_set: &ChangeSet<'_>,
    operator: &SpiffeId,
    left: Grant,
    period: &RangeInclusive<UnixTime>,
) -> Result<bool, StoreError> {
    let (view, now, limit) = (change_set.view, change_set.at, left.max(Grant::Read));
    if History::of(view)?.tenures(operator)?.iter().all(|tenure| tenure.acted_at < Some(*period.start())) {
        return Ok(false);
    }
    // She has acted, and the store may no longer say when.
    if archive::audit_records_before(view, *period.start())? < archive::progress(view)?.audit_through {
        return Ok(true);
    }
    // The operator's last grant in the audit log, and the grants that she has used; `None` is the grant before any change.
    let (mut grant, mut acted_with, mut is_replaced) = (None, BTreeSet::new(), false);
    audit::each_change(view, |record| {
        if !period.contains(&record.at) || is_replaced {
            return;
        }
        let is_login = matches!(
            record.event,
            Event::Renewed { .. }
                | Event::LifeCycle(
                    LifeCycleEvent::AdmittedByRule { .. } | LifeCycleEvent::AddressesRecorded { .. }
                )
        );
        if record.by.as_ref() == Some(operator) && !is_login {
            acted_with.insert(grant);
        }
        match record.event {
            Event::GrantChanged { node, grant: new } if node == *operator => grant = Some(new),
            Event::Joined { node, .. } if node == *operator => {
                is_replaced = left == Grant::None || !acted_with.is_empty()
            }
            // The period ends when the operator's later key is recorded. The rest of that second belongs to the later key.
            Event::LifeCycle(LifeCycleEvent::ChainRecorded { subject, .. })
                if record.at == *period.end() && record.at < now =>
            {
                is_replaced = subject == operator.to_string()
            }
            _ => {}
        }
    })?;
    let record = nodes::node(view, operator)?.filter(|_| grant.is_none() && !is_replaced);
    let first = record.map_or(Grant::Admin, |record| record.grant);
    Ok(acted_with.into_iter().any(|grant| grant.unwrap_or(first) > limit))
}

/// Returns the ids that `block` covers, including those of operators who were already revoked.
pub(super) fn ids_of(view: &dyn View, block: &Block) -> Result<BTreeSet<SpiffeId>, StoreError> {
    let mut ids: BTreeSet<SpiffeId> =
        blocks::covered_nodes(view, block)?.into_iter().map(|node| node.identity).collect();
    let mut subjects = if block.is_person { block.subjects.clone() } else { Vec::new() };
    match &block.target {
        BlockTarget::Id(id) => ids.extend([id.clone()]),
        BlockTarget::Subject(subject) => subjects.push(subject.clone()),
        BlockTarget::Address(_) => {}
    }
    if !subjects.is_empty() {
        let mut tenures = History::of(view)?.all_tenures(Some(Role::Client))?;
        tenures.retain(|tenure| tenure.subject().is_some_and(|subject| subjects.contains(subject)));
        ids.extend(tenures.into_iter().map(|tenure| tenure.node));
    }
    Ok(ids)
}

/// Reads the history of the rule `name` since the restore at `since`. `last` is the hash of its last text before the restore.
pub(super) fn rule_history(
    view: &dyn View,
    name: &NodeId,
    last: Option<Sha256>,
    since: UnixTime,
) -> Result<RuleHistory, StoreError> {
    let (past, mut history) = (History::of(view)?, RuleHistory::default());
    // The texts that the rule had between the restore and catching up. A deployment script may set such a text again.
    let mut outdated = BTreeSet::new();
    let mut caught_up = BTreeSet::new();
    for PastChange { number, at, event } in past.changes(Topic::Rule(name))? {
        let Event::LifeCycle(LifeCycleEvent::RuleSet { rule }) = event else {
            history.caught_up_at.take_if(|_| at < since);
            continue;
        };
        if at <= since {
            history.caught_up_at = None;
            outdated.clear();
        }
        let content = rule.content();
        if Some(content) == last {
            history.caught_up_at.get_or_insert(at);
        } else if history.caught_up_at.is_none() || outdated.contains(&content) {
            history.caught_up_at = None;
            outdated.insert(content);
        }
        caught_up.extend(history.caught_up_at.map(|_| number));
    }
    for Tenure { node, enrolment, enrolled_at, joined_at, .. } in past.all_tenures(None)?.into_iter().rev() {
        if let Enrolment::Rule { name: Some(rule), version, .. } = enrolment
            && rule == *name
            && since <= enrolled_at
        {
            // The join of a worker revokes its earlier certificates.
            if node.role == Role::Worker && Some(since) <= joined_at {
                history.admitted_before.remove(&node);
            }
            match caught_up.contains(&version) {
                true => history.admitted_after.insert(node),
                false => history.admitted_before.insert(node),
            };
        }
    }
    Ok(history)
}
