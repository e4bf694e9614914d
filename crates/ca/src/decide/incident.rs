//! Ties each suspension to its incident. A credential gives certificates again when all its incidents are confirmed.

use certus_pki::{Feature, Grant, SpiffeId, UnixTime};

use super::withdrawal_rows::put_suspension;
use super::{ChangeSet, block};
use crate::limits::PLAN_TOLERANCE;
use crate::plan::{Abort, require_grant};
use crate::read::history::History;
use crate::read::{self, Credential, replay};
use crate::record::history::{PastChange, Topic};
use crate::record::{AccountId, Event, Incident, LifeCycleEvent, NodeState, Suspendable, Suspension};
use crate::refusal::Refusal;
use crate::tables::Slash;
use crate::tables::incidents::{INCIDENTS, SUSPENSIONS};

/// Makes the compromise of `node` the incident of this command. A repeated report continues its incident.
pub(super) fn open(change_set: &mut ChangeSet<'_>, node: &SpiffeId) -> Result<(), Abort> {
    let record = read::node(change_set.view, node)?.filter(|record| record.state != NodeState::Active);
    open_named(change_set, format!("{}/{}", node.role, node.id), record.map(|record| record.admitted_at))
}

/// Makes the theft of a manager before the restore at `at` the incident of this command. That manager may be on no record.
pub(super) fn open_for_restore(change_set: &mut ChangeSet<'_>, at: UnixTime) -> Result<(), Abort> {
    open_named(change_set, "lost-manager".to_owned(), Some(at))
}

/// Makes the theft of an ACME client the incident of this command. A repeated report continues its incident.
pub(super) fn open_for_account(change_set: &mut ChangeSet<'_>, account: &AccountId) -> Result<(), Abort> {
    let suspended_since = read::suspended_since(change_set.view, account)?;
    open_named(change_set, format!("{}{account}", Incident::OF_ACCOUNT), suspended_since)
}

/// Opens an incident, or continues one with this name from `continues_since` or later.
fn open_named(
    change_set: &mut ChangeSet<'_>,
    name: String,
    continues_since: Option<UnixTime>,
) -> Result<(), Abort> {
    if change_set.incident.is_some() || !replay::has(change_set.view, Feature::Withdrawals)? {
        return Ok(());
    }
    let all = read::incidents(change_set.view)?;
    let is_same = |one: &&Incident| one.name == name && continues_since.is_some_and(|since| since <= one.at);
    let number = match all.iter().rfind(is_same) {
        Some(known) => known.number,
        None => {
            let number = all.len() as u64 + 1;
            put(
                change_set,
                &Incident { number, name, at: change_set.at, audit: change_set.next_audit_number() },
            );
            number
        }
    };
    change_set.incident = Some(number);
    Ok(())
}

/// Returns the numbers of the incidents with these names and times, and records those that a restore has lost.
pub(super) fn recover(
    change_set: &mut ChangeSet<'_>,
    lost: &[(String, UnixTime)],
) -> Result<Vec<u64>, Abort> {
    let mut all = read::incidents(change_set.view)?;
    let mut numbers = Vec::new();
    for (name, at) in lost.iter().cloned() {
        let known = all.iter().find(|one| one.name == name && one.at == at).map(|one| one.number);
        let number = known.unwrap_or(all.len() as u64 + 1);
        if known.is_none() {
            all.push(Incident { number, name, at, audit: change_set.next_audit_number() });
            put(change_set, &all[all.len() - 1]);
        }
        numbers.push(number);
    }
    Ok(numbers)
}

pub(super) fn put(change_set: &mut ChangeSet<'_>, incident: &Incident) {
    change_set.put(INCIDENTS.at(incident.number), incident);
}

/// Deletes the suspensions of a rule that is set anew or removed.
pub(super) fn forget(change_set: &mut ChangeSet<'_>, credential: Credential) -> Result<(), Abort> {
    for suspension in read::suspensions(change_set.view, credential)? {
        change_set.delete(SUSPENSIONS.at((Slash(credential), suspension.incident)));
    }
    Ok(())
}

/// Confirms a credential for all its incidents, because an admin has named it.
pub(super) fn confirm_named(change_set: &mut ChangeSet<'_>, credential: Credential) -> Result<(), Abort> {
    for incident in read::open_incidents(change_set.view, credential)? {
        let confirmed = Some((change_set.at, change_set.next_audit_number()));
        put_suspension(change_set, credential, Suspension { incident, confirmed });
    }
    Ok(())
}

/// An admin's statement that the intrusion of some incidents began at `since` or later.
pub(super) struct Confirmation {
    pub(super) since: UnixTime,
    /// `None` without the feature: then it holds for every suspension.
    incidents: Option<Vec<Incident>>,
}

impl Confirmation {
    /// Checks a command. `names` are its incidents, if it has any.
    pub(super) fn of(
        change_set: &ChangeSet<'_>,
        kind: Suspendable,
        names: &[String],
        since: UnixTime,
        by: &SpiffeId,
    ) -> Result<Confirmation, Abort> {
        require_grant(change_set.view, by, Grant::Admin)?;
        // A typing error must not confirm what the intruder has made.
        if since > change_set.at.plus(PLAN_TOLERANCE) {
            return Err(Refusal::out_of_bounds("time of the compromise", "one in the past", since).into());
        }
        let incidents = match replay::has(change_set.view, Feature::Withdrawals)? {
            true => Some(read::confirmed_incidents(change_set.view, kind, names, since)??),
            false => None,
        };
        // A time after the report would confirm all that the intruder has made.
        let is_checked = !names.is_empty() || change_set.has_safe_defaults()?;
        let mut checked = incidents.iter().flatten().filter(|_| is_checked);
        if let Some(earlier) = checked.find(|incident| incident.at < since) {
            let allowed = format!("at most {}, when {earlier} was reported", earlier.at);
            return Err(Refusal::out_of_bounds("time of the compromise", allowed, since).into());
        }
        Ok(Confirmation { since: read::earliest_record_of(change_set.view, since)?, incidents })
    }

    /// Sets the blocks again that were ended during the intrusion into a manager, which can write in any name.
    pub(super) fn undo_ends_of_blocks(&self, change_set: &mut ChangeSet<'_>) -> Result<(), Abort> {
        let of_managers = self.incidents.iter().flatten().filter(|one| one.is_of_manager());
        let Some(report) = of_managers.map(|one| one.audit).max() else { return Ok(()) };
        let mut ended = Vec::new();
        for PastChange { number, at, event } in
            History::of(change_set.view)?.changes(Topic::BlockEnd(None))?
        {
            if let Event::LifeCycle(LifeCycleEvent::BlockEnded { block }) = event {
                block::note_end(&mut ended, block, self.since <= at && number < report);
            }
        }
        block::set_again(change_set, ended.iter())
    }

    /// Confirms a suspended credential that has not changed since. Returns true if no incident suspends it any more.
    pub(super) fn frees(
        &self,
        change_set: &mut ChangeSet<'_>,
        credential: Credential,
    ) -> Result<bool, Abort> {
        let Some(incidents) = &self.incidents else { return Ok(true) };
        let all = read::suspensions(change_set.view, credential)?;
        let is_meant = |one: &Suspension| incidents.iter().any(|incident| incident.number == one.incident);
        if !all.iter().any(|one| is_meant(one) && one.confirmed.is_none()) {
            return Ok(all.iter().all(|one| one.confirmed.is_some()));
        }
        let mut is_free = true;
        for one in all {
            let confirmed = match one.confirmed {
                None if is_meant(&one) => Some((change_set.at, change_set.next_audit_number())),
                // The intruder may have confirmed an earlier incident. A time after the report does not rule that out.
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
