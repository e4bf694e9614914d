//! Access rules: who may call each service. Workers enforce them.

mod grants;
mod records;

pub use grants::*;
pub use records::*;

use certus_pki::{
    AccessChange, AccessRule, AccessRules, AccessTarget, Epoch, ServiceName, SpiffeId, UnixTime,
};

use crate::apps::RuleId;
use crate::audit::{Event, LifeCycleEvent};
use crate::decision::{Abort, ChangeSet};
use crate::format::{Document, Persist};
use crate::store::{StoreError, View};
use crate::tables::{Rows, Write, rows};
use crate::{cluster, journal};

/// The last `apply`.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x7b, events(at))]
pub struct Applied {
    /// The epoch that it made.
    pub epoch: Epoch,
    pub at: UnixTime,
    pub by: SpiffeId,
}

/// The rules of one target.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x7c)]
pub struct ServiceAccess {
    pub to: AccessTarget,
    pub rules: Vec<AccessRule>,
}

rows! {
    APPLIED: Applied = "applied";
    /// By the text of the target.
    ACCESS[String]: ServiceAccess = "access/";
    /// By the text of the target.
    GRANTS[String]: ServiceGrants = "access grants/";
    /// The epoch of the last change of any grant.
    GRANTS_CHANGED: Epoch = "access grants changed";
    /// The last `apply` that has removed a workload rule. Another `apply` may add such a rule again.
    DROPPED_WORKLOADS[RuleId]: Applied = "dropped workload/";
}

impl Applied {
    /// Returns the write which records that this `apply` has removed a workload rule.
    pub fn drops(&self, rule: RuleId) -> Write {
        let row = DROPPED_WORKLOADS.at(rule);
        Write::Put { table: row.table, key: row.key.into_owned(), value: self.encode() }
    }
}

pub fn last_applied(view: &dyn View) -> Result<Option<Applied>, StoreError> {
    APPLIED.get(view)
}

/// Returns the version of the file's rules.
pub fn file_version(view: &dyn View) -> Result<Epoch, StoreError> {
    Ok(last_applied(view)?.map(|applied| applied.epoch).unwrap_or_default())
}

/// Returns the version of the rules and the grants; the default if there has never been any.
pub fn version(view: &dyn View) -> Result<Epoch, StoreError> {
    Ok(file_version(view)?.max(GRANTS_CHANGED.get(view)?.unwrap_or_default()))
}

/// Returns the rules and the grants that the members of `services` enforce.
pub fn enforced(view: &dyn View, services: &[ServiceName]) -> Result<AccessRules, StoreError> {
    let rules = rules_of(view, services)?;
    let mut all = Vec::from_iter(rules.iter().map(|(service, rule)| (service.clone(), rule.clone())));
    for service in services {
        all.extend(grants_of(view, service)?.iter().map(|grant| (grant.to.clone(), grant.rule())));
    }
    Ok(all.into_iter().collect())
}

/// Returns true from a restore or a recovery until the next `apply`. Workers may have newer rules then, and get none.
pub fn is_withheld(view: &dyn View) -> Result<bool, StoreError> {
    Ok(match last_applied(view)? {
        Some(applied) => applied.epoch.generation != cluster::epoch(view)?.generation,
        None => journal::last_restore(view)?.is_some(),
    })
}

pub fn all_rules(view: &dyn View) -> Result<AccessRules, StoreError> {
    Ok(collected(ACCESS.span().all(view)?))
}

/// Returns the rules for the listeners and the accounts of `services`.
pub fn rules_of(view: &dyn View, services: &[ServiceName]) -> Result<AccessRules, StoreError> {
    let rows = services.iter().map(|service| rows_of(view, &ACCESS, service));
    Ok(collected(rows.collect::<Result<Vec<_>, _>>()?.concat()))
}

fn rows_of<V: Document>(
    view: &dyn View,
    rows: &Rows<String, V>,
    service: &ServiceName,
) -> Result<Vec<V>, StoreError> {
    let of_accounts = rows.under(AccessTarget::accounts_prefix(service)).all(view)?;
    Ok(rows.at(service.as_str()).get(view)?.into_iter().chain(of_accounts).collect())
}

fn collected(rows: Vec<ServiceAccess>) -> AccessRules {
    let rules = |row: ServiceAccess| row.rules.into_iter().map(move |rule| (row.to.clone(), rule));
    rows.into_iter().flat_map(rules).collect()
}

/// Changes the rules. Each target has one change at most.
pub fn apply(change_set: &mut ChangeSet<'_>, changes: &[AccessChange], by: &SpiffeId) -> Result<(), Abort> {
    let view = change_set.view;
    // A restore may have lost the end of a grant, and no file says which ones hold.
    if is_withheld(view)? {
        end_grants(change_set, |_| true)?;
    }
    for change in changes {
        let row = ACCESS.at(change.to.to_string());
        let mut rules = row.get(view)?.map(|stored| stored.rules).unwrap_or_default();
        rules.retain(|rule| !change.removed.contains(rule));
        rules.extend_from_slice(&change.added);
        match rules.is_empty() {
            true => change_set.delete(row),
            false => change_set.put(row, &ServiceAccess { to: change.to.clone(), rules }),
        }
        change_set.audit_by(by, Event::LifeCycle(LifeCycleEvent::AccessChanged(change.clone())));
    }
    // A worker reports the new revision only after it enforces the rules.
    change_set.wake_watchers();
    change_set.put(APPLIED, &Applied { epoch: change_set.next_epoch(), at: change_set.at, by: by.clone() });
    Ok(())
}
