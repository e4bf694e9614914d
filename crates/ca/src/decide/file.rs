//! Applies a cluster's file: all of its changes or none, and none that undoes the response to a compromise.

use std::net::IpAddr;

use certus_pki::{AccessChange, Grant, NodeId, Sha256, SpiffeId, UnixTime};
use certus_subjects::access::{self, Applied, DROPPED_WORKLOADS};
use certus_subjects::apps::{RuleId, WORKLOAD_RULES, workload_rules};
use certus_subjects::audit::{Event, LifeCycleEvent};
use certus_subjects::cluster;
use certus_subjects::decision::{Abort, ChangeSet, Refusal, Reply};
use certus_subjects::history::{History, Topic};
use certus_subjects::journal::{self, JournalEntry, Withdrawal};
use certus_subjects::nodes::require_grant;
use certus_subjects::rules::{AdmissionRule, admission_rule, admission_rules};
use certus_subjects::store::{StoreError, View};
use certus_subjects::tables::{Overlay, Write};

use crate::command::Command;
use crate::command::amendment::Amendment;
use crate::command::file_step::FileStep;
use crate::command::life_cycle::LifeCycleCommand;
use crate::command::service::ServiceCommand;

impl FileStep {
    /// Returns the command that makes this change.
    pub fn command(&self, by: &SpiffeId) -> Command {
        let by = by.clone();
        match self.clone() {
            FileStep::SetRule(rule) => LifeCycleCommand::SetRule { rule: *rule, replace: true, by }.into(),
            FileStep::RemoveRule(name) => LifeCycleCommand::RemoveRule { name, revoke: false, by }.into(),
            FileStep::AllowWorkload { workload, nodes } => {
                Command::Service(ServiceCommand::AllowWorkload { workload, nodes, by })
            }
            FileStep::ForbidWorkload { workload, nodes } => {
                Command::Service(ServiceCommand::ForbidWorkload { workload, nodes, by })
            }
            FileStep::Settings(patch) => Command::Amend { amendment: Amendment::Settings(patch), by },
        }
    }
}

/// The reason why a file cannot set a rule. Only a command that names the rule can.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Barrier {
    /// The rule is suspended after a compromise.
    Suspended,
    /// An operator has removed the rule, and revoked its certificates.
    Revoked,
    /// The rule waits for an admin since a restore, or the restore has lost the command that withdrew it.
    Restored,
    /// A restore is not approved yet, so a withdrawal may be unknown.
    Unapproved,
}

/// Returns a hash that changes with each access rule, join rule and workload rule. Part of the persisted format.
///
/// # Errors
/// A [`StoreError`] if the store is damaged.
pub fn file_version(view: &dyn View) -> Result<Sha256, StoreError> {
    let access = access::file_version(view)?;
    let mut text = format!("{} {}\n", access.generation, access.revision);
    for one in admission_rules(view)? {
        text += &format!("admit {} {}\n", one.version, one.suspended_at.is_some());
    }
    for one in workload_rules(view, None)? {
        text += &format!("workload {} {} {}\n", one.workload, one.nodes, one.suspended_at.is_some());
    }
    Ok(Sha256::of(text.as_bytes()))
}

/// Returns why a file cannot add or change this join rule.
///
/// # Errors
/// A [`StoreError`] if the store is damaged.
pub fn join_rule_barrier(view: &dyn View, name: &NodeId) -> Result<Option<Barrier>, StoreError> {
    match admission_rule(view, name)? {
        Some(record) if record.suspended_at.is_some() => return Ok(Some(Barrier::Suspended)),
        Some(_) if journal::unconfirmed_admins(view)?.1.contains(name) => return Ok(Some(Barrier::Restored)),
        Some(_) => return unapproved(view),
        None => {}
    }
    let last = History::of(view)?.last_change(Topic::Rule(name))?;
    let entry = last_entry(view, &Withdrawal::AdmissionRule { name: name.clone(), left: None })?;
    let is_lost = entry.is_some_and(|entry| last.as_ref().is_none_or(|last| last.at < entry.at));
    match last.map(|last| last.event) {
        Some(Event::LifeCycle(LifeCycleEvent::RuleRemoved { revoke: true, .. })) => {
            Ok(Some(Barrier::Revoked))
        }
        Some(Event::LifeCycle(LifeCycleEvent::RuleSet { .. })) => Ok(Some(Barrier::Restored)),
        _ if is_lost => Ok(Some(Barrier::Restored)),
        _ => unapproved(view),
    }
}

/// Returns every version that any join rule has had, the oldest first.
///
/// # Errors
/// A [`StoreError`] if the store is damaged.
pub fn rule_versions(view: &dyn View) -> Result<Vec<AdmissionRule>, StoreError> {
    let rule = |event| {
        if let Event::LifeCycle(LifeCycleEvent::RuleSet { rule }) = event { Some(rule) } else { None }
    };
    Ok(History::of(view)?
        .changes(Topic::AllRules)?
        .into_iter()
        .filter_map(|change| rule(change.event))
        .collect())
}

/// Returns why a file cannot add this workload rule. `workload forbid` always revokes, so it is never undone.
///
/// # Errors
/// A [`StoreError`] if the store is damaged.
pub fn workload_barrier(
    view: &dyn View,
    workload: &NodeId,
    nodes: &str,
) -> Result<Option<Barrier>, StoreError> {
    let id = RuleId::of(workload, nodes);
    if let Some(rule) = WORKLOAD_RULES.at(id).get(view)? {
        return Ok(rule.suspended_at.map(|_| Barrier::Suspended));
    }
    let subject =
        Withdrawal::WorkloadRule { workload: workload.clone(), nodes: nodes.to_owned(), left: None };
    let dropped = DROPPED_WORKLOADS.at(id).get(view)?;
    match last_entry(view, &subject)? {
        Some(entry) if dropped.is_none_or(|dropped| dropped.epoch < entry.epoch) => {
            Ok(Some(Barrier::Revoked))
        }
        _ => unapproved(view),
    }
}

fn last_entry(view: &dyn View, about: &Withdrawal) -> Result<Option<JournalEntry>, StoreError> {
    Ok(journal::about(view, &about.subject())?.into_iter().max_by_key(|entry| entry.epoch))
}

fn unapproved(view: &dyn View) -> Result<Option<Barrier>, StoreError> {
    Ok(journal::last_restore(view)?.filter(|restore| restore.is_pending).map(|_| Barrier::Unapproved))
}

/// Checks that the plan still holds, and changes the access rules. [`take_steps`] follows.
pub(super) fn begin(
    change_set: &mut ChangeSet<'_>,
    base: &Sha256,
    changes: Option<&[AccessChange]>,
    steps: &[FileStep],
    by: &SpiffeId,
) -> Result<(), Abort> {
    let view = change_set.view;
    require_grant(view, by, Grant::Admin)?;
    let mut is_outdated = file_version(view)? != *base;
    for step in steps {
        match step {
            FileStep::SetRule(rule) => is_outdated |= join_rule_barrier(view, &rule.name)?.is_some(),
            FileStep::AllowWorkload { workload, nodes } => {
                for nodes in nodes {
                    is_outdated |= workload_barrier(view, workload, nodes)?.is_some();
                }
            }
            FileStep::RemoveRule(_) | FileStep::ForbidWorkload { .. } | FileStep::Settings(_) => {}
        }
    }
    if is_outdated {
        return Err(Refusal::PlanOutdated.into());
    }
    changes.map_or(Ok(()), |changes| access::apply(change_set, changes, by))
}

/// Decides on each step in the state after `writes`, and returns all writes. One refusal refuses all.
pub(super) fn take_steps(
    view: &dyn View,
    mut writes: Vec<Write>,
    steps: &[FileStep],
    (at, by, from): (UnixTime, &SpiffeId, Option<IpAddr>),
) -> Result<(Reply, Vec<Write>), Abort> {
    let mut after = Overlay::new(view);
    after.write(writes.clone());
    for step in steps {
        let (_, own) = super::execute(&after, at, &step.command(by), from, false)?;
        after.write(own.clone());
        writes.extend(own);
        if let FileStep::ForbidWorkload { workload, nodes } = step {
            let applied = Applied { epoch: cluster::epoch(&after)?, at, by: by.clone() };
            writes.extend(nodes.iter().map(|nodes| applied.drops(RuleId::of(workload, nodes))));
        }
    }
    Ok((Reply::Done { revision: cluster::epoch(&after)?.revision }, writes))
}
