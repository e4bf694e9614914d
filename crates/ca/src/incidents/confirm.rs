//! Confirms the credentials that an incident has suspended, by the time of their last change.

use certus_pki::{Feature, Grant, SpiffeId, UnixTime};
use certus_subjects::apps::{
    self, AccountId, SUSPENDED_ACCOUNTS, WORKLOAD_RULES, WorkloadRule, existing_account,
};
use certus_subjects::audit::{Event, LifeCycleEvent};
use certus_subjects::blocks;
use certus_subjects::cluster::{self, replay};
use certus_subjects::decision::{Abort, ChangeSet, Refusal};
use certus_subjects::history::{History, PastChange, Topic};
use certus_subjects::limits::PLAN_TOLERANCE;
use certus_subjects::nodes::require_grant;
use certus_subjects::rules::{self, RuleRecord};
use certus_subjects::suspensions::{self, Credential, Incident, Suspendable, Suspension, put_suspension};

/// An admin's statement that the compromise in some incidents began at `since` or later.
pub(crate) struct Confirmation {
    pub(crate) since: UnixTime,
    /// `None` without the feature `withdrawals`: the confirmation then applies to every suspension.
    incidents: Option<Vec<Incident>>,
}

impl Confirmation {
    /// Validates a confirmation. `names` are the incidents that the command names, if any.
    pub(crate) fn of(
        change_set: &ChangeSet<'_>,
        kind: Suspendable,
        names: &[String],
        since: UnixTime,
        by: &SpiffeId,
    ) -> Result<Confirmation, Abort> {
        require_grant(change_set.view, by, Grant::Admin)?;
        // A mistyped time must not confirm what the attacker has created.
        if since > change_set.at.plus(PLAN_TOLERANCE) {
            return Err(Refusal::out_of_bounds("time of the compromise", "one in the past", since).into());
        }
        let incidents = match replay::has(change_set.view, Feature::Withdrawals)? {
            true => Some(suspensions::confirmed_incidents(change_set.view, kind, names, since)??),
            false => None,
        };
        // A time after the report would confirm everything that the attacker has created.
        let is_checked = !names.is_empty() || change_set.has_safe_defaults()?;
        let mut checked = incidents.iter().flatten().filter(|_| is_checked);
        if let Some(earlier) = checked.find(|incident| incident.at < since) {
            let allowed = format!("at most {}, when {earlier} was reported", earlier.at);
            return Err(Refusal::out_of_bounds("time of the compromise", allowed, since).into());
        }
        Ok(Confirmation { since: cluster::earliest_record_of(change_set.view, since)?, incidents })
    }

    /// Restores the blocks that were removed while a manager was compromised. A manager can write in any name.
    pub(crate) fn undo_ends_of_blocks(&self, change_set: &mut ChangeSet<'_>) -> Result<(), Abort> {
        let of_managers = self.incidents.iter().flatten().filter(|incident| incident.is_of_manager());
        let Some(report) = of_managers.map(|incident| incident.audit).max() else { return Ok(()) };
        let mut ended = Vec::new();
        for PastChange { number, at, event } in
            History::of(change_set.view)?.changes(Topic::BlockEnd(None))?
        {
            if let Event::LifeCycle(LifeCycleEvent::BlockEnded { block }) = event {
                blocks::note_end(&mut ended, block, self.since <= at && number < report);
            }
        }
        blocks::set_again(change_set, ended.iter())
    }

    /// Confirms a suspended credential that is unchanged since `self.since`. Returns true if no incident still suspends it.
    pub(crate) fn frees(
        &self,
        change_set: &mut ChangeSet<'_>,
        credential: Credential,
    ) -> Result<bool, Abort> {
        let Some(incidents) = &self.incidents else { return Ok(true) };
        let all = suspensions::suspensions_of(change_set.view, credential)?;
        let is_meant =
            |suspension: &Suspension| incidents.iter().any(|incident| incident.number == suspension.incident);
        if !all.iter().any(|suspension| is_meant(suspension) && suspension.confirmed.is_none()) {
            return Ok(all.iter().all(|suspension| suspension.confirmed.is_some()));
        }
        let mut is_free = true;
        for one in all {
            let confirmed = match one.confirmed {
                None if is_meant(&one) => Some((change_set.at, change_set.next_audit_number())),
                // The attacker may have confirmed an earlier incident. A time after the report does not rule that out.
                Some((at, audit))
                    if !is_meant(&one)
                        && incidents.iter().any(|later| {
                            audit < later.audit && (self.since <= at || later.at < self.since)
                        }) =>
                {
                    None
                }
                other => other,
            };
            put_suspension(change_set, credential, Suspension { confirmed, ..one });
            is_free &= confirmed.is_some();
        }
        Ok(is_free)
    }
}

pub(crate) fn confirm_by_time(
    change_set: &mut ChangeSet<'_>,
    kind: Suspendable,
    incidents: &[String],
    since: UnixTime,
    by: &SpiffeId,
) -> Result<(), Abort> {
    let confirmation = Confirmation::of(change_set, kind, incidents, since, by)?;
    match kind {
        Suspendable::Accounts => confirm_accounts(change_set, &confirmation),
        Suspendable::WorkloadRules => confirm_workload_rules(change_set, &confirmation),
        Suspendable::AdmissionRules => {
            confirmation.undo_ends_of_blocks(change_set)?;
            confirm_admission_rules(change_set, &confirmation)
        }
    }
}

/// Confirms one account, whichever incidents have suspended it.
pub(crate) fn confirm_account(change_set: &mut ChangeSet<'_>, account: AccountId) -> Result<(), Abort> {
    existing_account(change_set.view, &account)?;
    change_set.delete(SUSPENDED_ACCOUNTS.at(&account));
    suspensions::confirm_named(change_set, Credential::Account(account))
}

/// Confirms suspended accounts. A compromised manager can forge everything but the time of the log, so
/// accounts are confirmed by the time of their last change.
fn confirm_accounts(change_set: &mut ChangeSet<'_>, confirmation: &Confirmation) -> Result<(), Abort> {
    let since = confirmation.since;
    let history = History::of(change_set.view)?;
    let changed_at = |topic: Topic<'_>| history.last_change(topic).map(|last| last.map(|last| last.at));
    for account in apps::accounts(change_set.view)? {
        let is_changed = account.created_at >= since
            || changed_at(Topic::Account(&account.id))?.max(changed_at(Topic::Terms(&account.id.token))?)
                >= Some(since);
        if !is_changed
            && apps::suspended_since(change_set.view, &account.id)?.is_some()
            && confirmation.frees(change_set, Credential::Account(account.id))?
        {
            change_set.delete(SUSPENDED_ACCOUNTS.at(&account.id));
        }
    }
    Ok(())
}

/// Confirms join rules by the time of their last change: a compromised manager can forge everything else.
fn confirm_admission_rules(change_set: &mut ChangeSet<'_>, confirmation: &Confirmation) -> Result<(), Abort> {
    for record in rules::admission_rules(change_set.view)? {
        if record.suspended_at.is_some()
            && record.set_at < confirmation.since
            && confirmation.frees(change_set, rules::rule_credential(&record.rule.name))?
        {
            change_set.put_rule(&RuleRecord { suspended_at: None, ..record });
        }
    }
    Ok(())
}

/// Confirms workload rules by the time at which they were allowed: a compromised manager can forge everything else.
pub(crate) fn confirm_workload_rules(
    change_set: &mut ChangeSet<'_>,
    confirmation: &Confirmation,
) -> Result<(), Abort> {
    for rule in apps::workload_rules(change_set.view, None)? {
        if rule.suspended_at.is_some()
            && rule.allowed_at < confirmation.since
            && confirmation.frees(change_set, Credential::Rule(rule.id()))?
        {
            change_set.put(WORKLOAD_RULES.at(rule.id()), &WorkloadRule { suspended_at: None, ..rule });
        }
    }
    change_set.wake_watchers();
    Ok(())
}
