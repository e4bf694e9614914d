//! Reports the blocks that commands set and remove, and the suspensions that remain after a confirmation.

use std::collections::{BTreeMap, BTreeSet};

use certus_pki::{Feature, Reason, UnixTime};
use certus_subjects::audit::{self, Event, LifeCycleEvent};
use certus_subjects::blocks::{self, BLOCKS, Block, BlockTarget};
use certus_subjects::cluster::{self, replay};
use certus_subjects::rules::{self, AdmissionRule};
use certus_subjects::store::{StoreError, View};
use certus_subjects::suspensions::{self, Credential, Permit, Suspendable};

use super::{Comparison, Suspects};
use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;
use crate::command::service::ServiceCommand;
use crate::views::report::{Outcome, Subject};

/// A confirmation by time.
pub(super) struct Confirmed {
    pub(super) kind: Suspendable,
    pub(super) since: UnixTime,
    /// The numbers of the confirmed incidents.
    incidents: BTreeSet<u64>,
}

impl Confirmed {
    /// Returns the confirmation in `command`, if there is one.
    pub(super) fn of(view: &dyn View, command: &Command) -> Result<Option<Confirmed>, StoreError> {
        let (kind, names, since) = match command {
            Command::LifeCycle(LifeCycleCommand::ConfirmIncidents {
                kind,
                incidents,
                unchanged_since,
                ..
            }) => (*kind, &incidents[..], *unchanged_since),
            Command::LifeCycle(LifeCycleCommand::Confirm { unchanged_since: Some(since), .. }) => {
                (Suspendable::Accounts, &[][..], *since)
            }
            Command::LifeCycle(LifeCycleCommand::ConfirmRules { unchanged_since, .. }) => {
                (Suspendable::AdmissionRules, &[][..], *unchanged_since)
            }
            Command::Service(ServiceCommand::ConfirmRules { unchanged_since, .. }) => {
                (Suspendable::WorkloadRules, &[][..], *unchanged_since)
            }
            _ => return Ok(None),
        };
        let incidents = suspensions::confirmed_incidents(view, kind, names, since)?.unwrap_or_default();
        Ok(Some(Confirmed {
            kind,
            since: cluster::earliest_record_of(view, since)?,
            incidents: incidents.iter().map(|incident| incident.number).collect(),
        }))
    }
}

impl Comparison<'_> {
    /// Reports a credential that other incidents keep suspended after a confirmation. Returns true if it was reported.
    pub(super) fn other_incidents(
        &mut self,
        (kind, subject): (Suspendable, Subject),
        credential: Credential,
        name: &str,
        suspects: &Suspects,
    ) -> Result<bool, StoreError> {
        let Some(confirmed) = suspects.confirmed.as_ref().filter(|confirmed| confirmed.kind == kind) else {
            return Ok(false);
        };
        if matches!(credential, Credential::Account(id) if suspensions::is_stolen_account(self.after, id)?) {
            return Ok(false);
        }
        let mut open = suspensions::open_incidents(self.after, credential)?;
        open.retain(|number| !confirmed.incidents.contains(number));
        if open.is_empty() || suspensions::permits(self.after, credential, self.now)? == Permit::Ended {
            return Ok(false);
        }
        let all = suspensions::all_incidents(self.after)?
            .into_iter()
            .filter(|incident| open.contains(&incident.number));
        let incidents: Vec<String> = all.map(|incident| incident.to_string()).collect();
        self.report.add(
            subject,
            Outcome::OtherIncident,
            format!("{name} by {}", incidents.join(" and ")),
            self.now,
        );
        Ok(true)
    }

    pub(super) fn blocks(&mut self, suspects: &Suspects) -> Result<(), StoreError> {
        let mut remaining = BTreeMap::new();
        // A dry run may include the migration, which only records the blocks that are already in effect.
        let is_migrated = replay::has(self.before, Feature::Withdrawals)?;
        let implied = if is_migrated { Vec::new() } else { blocks::implied_blocks(self.before, self.now)? };
        for (row, _) in self.after.written(BLOCKS.span()) {
            let (was, is) = (row.get(self.before)?, row.get(self.after)?);
            if let Some(block) = &is
                && blocks::infers(self.after)?
            {
                if matches!(block.target, BlockTarget::Address(_)) && block.reason == Reason::KeyCompromise {
                    for node in blocks::authors_without_address(self.before, block)? {
                        self.report.add(Subject::Block, Outcome::StillOpen, &node.id, self.now);
                    }
                }
                for node in blocks::logins_without_address(self.before, block, self.now)? {
                    self.report.add(Subject::Block, Outcome::Listed, &node.identity.id, self.now);
                }
            }
            match (was, is) {
                (None, Some(block)) => {
                    if implied.iter().all(|other| other.target != block.target) {
                        self.report.add(Subject::Block, Outcome::Blocked, &block.target, block.at);
                        if let Some(ids) = self.shared_ids(&block)? {
                            self.report.add(Subject::Block, Outcome::Closed, ids, block.at);
                        }
                    }
                }
                (Some(block), None) => {
                    self.report.add(Subject::Block, Outcome::Unblocked, &block.target, block.at);
                    if let (BlockTarget::Id(id), Some(_)) = (&block.target, self.shared_ids(&block)?) {
                        let others = blocks::blocks_on_siblings(self.after, id)?;
                        remaining
                            .extend(others.into_iter().map(|other| (other.target.to_string(), other.at)));
                    }
                    remaining.extend(
                        self.same_party(&block)?
                            .into_iter()
                            .map(|other| (other.target.to_string(), other.at)),
                    );
                }
                (Some(was), Some(is)) => {
                    if was.required != is.required {
                        self.report.add(Subject::Block, Outcome::Blocked, &is.target, is.at);
                    }
                }
                (None, None) => {}
            }
        }
        remaining
            .into_iter()
            .for_each(|(name, at)| self.report.add(Subject::Block, Outcome::StillBlocked, name, at));
        self.ended_by_intruder(suspects)
    }

    /// Returns the pattern of the ids that `block` keeps from joining, if the blocked id belongs to a shared join rule.
    fn shared_ids(&self, block: &Block) -> Result<Option<String>, StoreError> {
        let BlockTarget::Id(node) = &block.target else { return Ok(None) };
        let Some(stem) = rules::stem_of(&node.id) else { return Ok(None) };
        let has_rule = rules::admission_rules(self.after)?
            .iter()
            .any(|record| record.rule.is_shared() && record.rule.role == node.role);
        Ok(has_rule.then(|| format!("{}/{stem}{}", node.role, AdmissionRule::SHARED)))
    }

    /// Returns the remaining blocks that cover the same machine or person as the removed block `ended`.
    fn same_party(&self, ended: &Block) -> Result<Vec<Block>, StoreError> {
        let now =
            blocks::new_block(self.before, ended.target.clone(), ended.by.clone(), ended.at, ended.reason)?;
        let own = match &ended.target {
            BlockTarget::Id(id) => rules::admission(self.before, id)?.map(|admission| admission.subject),
            BlockTarget::Subject(subject) => Some(subject.clone()),
            BlockTarget::Address(_) => None,
        };
        let subjects = ended.subjects.iter().chain(&now.subjects).chain(&own);
        let blocks = subjects.map(|subject| blocks::blocks_on_subject(self.after, subject, false));
        Ok(blocks.collect::<Result<Vec<_>, _>>()?.concat())
    }

    /// Reports the blocks that an attacker may have removed.
    fn ended_by_intruder(&mut self, suspects: &Suspects) -> Result<(), StoreError> {
        if suspects.since.is_none() && !suspects.is_compromise {
            return Ok(());
        }
        let mut ended = BTreeMap::new();
        audit::each_change(self.before, |record| {
            let is_suspect = suspects.includes(&record);
            if let Event::LifeCycle(LifeCycleEvent::BlockEnded { block }) = record.event {
                ended.insert(block.target.to_string(), is_suspect.then_some((block.target, record.at)));
            }
        })?;
        for (target, at) in ended.into_values().flatten() {
            if blocks::block(self.after, &target)?.is_none() {
                self.report.add(Subject::Block, Outcome::Changed, target, at);
            }
        }
        Ok(())
    }
}
