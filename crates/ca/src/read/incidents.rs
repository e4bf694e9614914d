//! Reads the incidents, and the suspensions that belong to each.

use std::collections::BTreeSet;

use certus_pki::{Feature, SpiffeId, UnixTime};

use super::{
    Credential, admission_rules, each_change, suspended_accounts, suspended_since, uses, workload_rules,
};
use super::{Permit, permits};
use crate::record::{AccountId, AdmissionRule, Event, Incident, LifeCycleEvent, Suspendable, Suspension};
use crate::refusal::RuleRefusal;
use crate::store::{StoreError, Table, View};
use crate::tables::{META_INCIDENT, decode, key, walk_meta};

/// Returns all incidents, oldest first.
pub(crate) fn incidents(view: &dyn View) -> Result<Vec<Incident>, StoreError> {
    let mut all = Vec::new();
    walk_meta(view, META_INCIDENT, &[], |(_, value)| {
        all.push(decode(Table::Meta, &value)?);
        Ok(true)
    })?;
    Ok(all)
}

/// Returns the suspensions of a credential, also the confirmed ones.
pub(crate) fn suspensions(view: &dyn View, credential: Credential) -> Result<Vec<Suspension>, StoreError> {
    let mut all = Vec::new();
    walk_meta(view, &key::suspensions(credential), &[], |(_, value)| {
        all.push(decode(Table::Meta, &value)?);
        Ok(true)
    })?;
    Ok(all)
}

/// Returns the numbers of the incidents that keep a credential suspended.
pub(crate) fn open_incidents(view: &dyn View, credential: Credential) -> Result<Vec<u64>, StoreError> {
    let open = suspensions(view, credential)?.into_iter().filter(|one| one.confirmed.is_none());
    Ok(open.map(|one| one.incident).collect())
}

/// Returns true if the theft of its client suspends an account. Only a confirmation that names the account ends that.
pub(crate) fn is_stolen_account(view: &dyn View, account: AccountId) -> Result<bool, StoreError> {
    let open = open_incidents(view, Credential::Account(account))?;
    Ok(incidents(view)?.iter().any(|one| one.is_of_account() && open.contains(&one.number)))
}

/// Returns the suspended credentials of one kind, each with the start of its suspension.
fn suspended(view: &dyn View, kind: Suspendable) -> Result<Vec<(Credential, UnixTime)>, StoreError> {
    Ok(match kind {
        Suspendable::Accounts => {
            let mut all = Vec::new();
            for id in suspended_accounts(view)? {
                let credential = Credential::Account(id);
                let since = suspended_since(view, &id)?;
                if let Some(since) = since
                    && permits(view, credential, since)? != Permit::Ended
                {
                    all.push((credential, since));
                }
            }
            all
        }
        Suspendable::WorkloadRules => {
            let rules = workload_rules(view, None)?.into_iter();
            rules.filter_map(|rule| Some((Credential::Rule(rule.id()), rule.suspended_at?))).collect()
        }
        Suspendable::AdmissionRules => {
            let of = |name| Credential::Admission(AdmissionRule::id_of(&name));
            let rules = admission_rules(view)?.into_iter();
            rules.filter_map(|record| Some((of(record.rule.name), record.suspended_at?))).collect()
        }
    })
}

/// Returns the incidents that a confirmation is for: those in `names`, or else the last one.
///
/// It refuses to guess if the intrusion at `since` may as well be that of another incident which has suspensions.
pub(crate) fn confirmed_incidents(
    view: &dyn View,
    kind: Suspendable,
    names: &[String],
    since: UnixTime,
) -> Result<Result<Vec<Incident>, RuleRefusal>, StoreError> {
    let mut all = incidents(view)?;
    all.retain(|one| !one.is_of_account());
    let mut numbers = BTreeSet::new();
    for (credential, _) in suspended(view, kind)? {
        numbers.extend(open_incidents(view, credential)?);
    }
    let open: Vec<Incident> = all.iter().filter(|one| numbers.contains(&one.number)).cloned().collect();
    if names.is_empty() {
        let last = all.last();
        let is_unclear = open.iter().any(|one| Some(one) != last && since <= one.at);
        return Ok(if is_unclear {
            Err(RuleRefusal::WhichIncident { open })
        } else {
            Ok(last.into_iter().cloned().collect())
        });
    }
    let find = |name: &String| {
        let is_named = |one: &&Incident| {
            one.number.to_string() == *name || one.name == *name || one.name.ends_with(&format!("/{name}"))
        };
        // The same id can be stolen twice.
        match (
            all.iter().find(|one| one.number.to_string() == *name),
            &all.iter().filter(is_named).collect::<Vec<_>>()[..],
        ) {
            (Some(one), _) | (None, &[one]) => Ok(one.clone()),
            _ => Err(RuleRefusal::WhichIncident { open: open.clone() }),
        }
    };
    Ok(names.iter().map(find).collect())
}

/// Returns true if a confirmation needs the feature `withdrawals` to tell the suspensions of several incidents apart.
pub fn has_mixed_suspensions(view: &dyn View) -> Result<bool, StoreError> {
    if uses(view, Feature::Withdrawals)? {
        return Ok(false);
    }
    let (_, suspensions) = implied_incidents(view)?;
    Ok(suspensions.iter().map(|(_, incident)| incident).collect::<BTreeSet<_>>().len() > 1)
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
