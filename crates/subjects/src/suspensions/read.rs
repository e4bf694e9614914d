//! Reads the incidents, and the suspensions that belong to each.

use std::collections::BTreeSet;

use certus_pki::UnixTime;

use super::{Credential, INCIDENTS, Incident, Permit, SUSPENSIONS, Suspendable, Suspension, permits};
use crate::apps::{AccountId, suspended_accounts, suspended_since, workload_rules};
use crate::decision::RuleRefusal;
use crate::rules::{AdmissionRule, admission_rules};
use crate::store::{StoreError, View};
use crate::tables::Slash;

/// Returns all incidents, oldest first.
pub fn all_incidents(view: &dyn View) -> Result<Vec<Incident>, StoreError> {
    INCIDENTS.span().all(view)
}

/// Returns the suspensions of a credential, including confirmed suspensions.
pub fn suspensions_of(view: &dyn View, credential: Credential) -> Result<Vec<Suspension>, StoreError> {
    SUSPENSIONS.under(Slash(credential)).all(view)
}

/// Returns the numbers of the incidents that keep a credential suspended.
pub fn open_incidents(view: &dyn View, credential: Credential) -> Result<Vec<u64>, StoreError> {
    let open =
        suspensions_of(view, credential)?.into_iter().filter(|suspension| suspension.confirmed.is_none());
    Ok(open.map(|suspension| suspension.incident).collect())
}

/// Returns true if an account is suspended because its ACME client was compromised. It must then be confirmed by name.
pub fn is_stolen_account(view: &dyn View, account: AccountId) -> Result<bool, StoreError> {
    let open = open_incidents(view, Credential::Account(account))?;
    Ok(all_incidents(view)?
        .iter()
        .any(|incident| incident.is_of_account() && open.contains(&incident.number)))
}

/// Returns the suspended credentials of one kind, each with the start of its suspension.
pub fn suspended(view: &dyn View, kind: Suspendable) -> Result<Vec<(Credential, UnixTime)>, StoreError> {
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

/// Returns the incidents that a confirmation is for: those in `names`, or else the last incident.
///
/// Without `names`, refuses if the intrusion at `since` could also belong to another incident that has suspensions.
pub fn confirmed_incidents(
    view: &dyn View,
    kind: Suspendable,
    names: &[String],
    since: UnixTime,
) -> Result<Result<Vec<Incident>, RuleRefusal>, StoreError> {
    let mut all = all_incidents(view)?;
    all.retain(|incident| !incident.is_of_account());
    let mut numbers = BTreeSet::new();
    for (credential, _) in suspended(view, kind)? {
        numbers.extend(open_incidents(view, credential)?);
    }
    let open: Vec<Incident> =
        all.iter().filter(|incident| numbers.contains(&incident.number)).cloned().collect();
    if names.is_empty() {
        let last = all.last();
        let is_unclear = open.iter().any(|incident| Some(incident) != last && since <= incident.at);
        return Ok(if is_unclear {
            Err(RuleRefusal::WhichIncident { open })
        } else {
            Ok(last.into_iter().cloned().collect())
        });
    }
    let find = |name: &String| {
        let is_named = |incident: &&Incident| {
            incident.number.to_string() == *name
                || incident.name == *name
                || incident.name.ends_with(&format!("/{name}"))
        };
        // The same id can be compromised twice.
        match (
            all.iter().find(|incident| incident.number.to_string() == *name),
            &all.iter().filter(is_named).collect::<Vec<_>>()[..],
        ) {
            (Some(one), _) | (None, &[one]) => Ok(one.clone()),
            _ => Err(RuleRefusal::WhichIncident { open: open.clone() }),
        }
    };
    Ok(names.iter().map(find).collect())
}
