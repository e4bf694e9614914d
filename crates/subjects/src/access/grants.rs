//! Access grants: rules that end by themselves, and that the cluster's file does not have.

use std::collections::BTreeMap;

use certus_pki::defaults::{ACCESS_GRANT_MAX, ACCESS_GRANTS_MAX};
use certus_pki::{AccessTarget, Allow, Grant, ServiceName, SpiffeId};

use super::{AccessGrant, GRANTS, GRANTS_CHANGED, NewGrant, ServiceGrants, is_withheld, rows_of};
use crate::audit::{Event, LifeCycleEvent};
use crate::blocks::check_text;
use crate::decision::{Abort, ChangeSet, Refusal};
use crate::nodes::require_grant;
use crate::store::{StoreError, View};

/// Returns all grants, by service.
pub fn all_grants(view: &dyn View) -> Result<Vec<AccessGrant>, StoreError> {
    Ok(GRANTS.span().all(view)?.into_iter().flat_map(|row| row.grants).collect())
}

/// Returns the grants for the listeners and the accounts of `service`.
pub fn grants_of(view: &dyn View, service: &ServiceName) -> Result<Vec<AccessGrant>, StoreError> {
    Ok(rows_of(view, &GRANTS, service)?.into_iter().flat_map(|row| row.grants).collect())
}

/// Adds a grant. It replaces one for the same callers and target.
pub fn grant(change_set: &mut ChangeSet<'_>, new: &NewGrant, by: &SpiffeId) -> Result<(), Abort> {
    check_changeable(change_set, by)?;
    check_text("reason", &new.reason)?;
    if new.lifetime.secs() == 0 || new.lifetime > ACCESS_GRANT_MAX {
        let allowed = format!("1s to {ACCESS_GRANT_MAX}; longer access belongs in the cluster's file");
        return Err(Refusal::out_of_bounds("duration of a grant", allowed, new.lifetime).into());
    }
    let before = all_grants(change_set.view)?;
    let mut after = before.clone();
    after.retain(|old| change_set.at < old.until && (&old.to, &old.from) != (&new.to, &new.from));
    if after.len() >= ACCESS_GRANTS_MAX {
        return Err(Refusal::out_of_bounds(
            "number of grants",
            format!("at most {ACCESS_GRANTS_MAX}"),
            "more",
        )
        .into());
    }
    let grant = new.starting(change_set.at, by);
    after.push(grant.clone());
    write(change_set, &before, &after);
    change_set.audit_by(by, Event::LifeCycle(LifeCycleEvent::AccessGranted(grant)));
    Ok(())
}

/// Returns true if a revocation for `wanted` covers a grant for `to`. A service stands for its accounts too.
pub fn is_covered(to: &AccessTarget, wanted: Option<&AccessTarget>) -> bool {
    wanted.is_none_or(|wanted| to == wanted || (wanted.account.is_none() && to.service == wanted.service))
}

/// Ends the grants for `from`: those that `to` covers.
pub fn revoke(
    change_set: &mut ChangeSet<'_>,
    from: &Allow,
    to: Option<&AccessTarget>,
    by: &SpiffeId,
) -> Result<(), Abort> {
    check_changeable(change_set, by)?;
    end_grants(change_set, |grant| grant.from == *from && is_covered(&grant.to, to))
}

/// Ends the chosen grants that still hold.
pub fn end_grants(
    change_set: &mut ChangeSet<'_>,
    is_chosen: impl Fn(&AccessGrant) -> bool,
) -> Result<(), Abort> {
    // One command can end grants for several reasons.
    let before = all_grants(&change_set.after())?;
    let holding = before.iter().filter(|grant| change_set.at < grant.until).cloned();
    let (ended, after): (Vec<_>, Vec<_>) = holding.partition(is_chosen);
    if !ended.is_empty() {
        write(change_set, &before, &after);
    }
    for AccessGrant { to, from, .. } in ended {
        let event = LifeCycleEvent::AccessRevoked { to: Some(to), from };
        change_set.audit(change_set.by.clone(), Event::LifeCycle(event), None);
    }
    Ok(())
}

fn check_changeable(change_set: &ChangeSet<'_>, by: &SpiffeId) -> Result<(), Abort> {
    require_grant(change_set.view, by, Grant::Admin)?;
    if is_withheld(change_set.view)? {
        let why = "since a restore, workers keep their own access rules. `certus apply FILE` replaces those, and ends all grants";
        return Err(Refusal::NotPermitted { by: by.clone(), why: why.to_owned() }.into());
    }
    Ok(())
}

/// Writes the rows of the targets whose grants differ.
fn write(change_set: &mut ChangeSet<'_>, before: &[AccessGrant], after: &[AccessGrant]) {
    let mut targets = BTreeMap::<_, [Vec<AccessGrant>; 2]>::new();
    for (side, grants) in [before, after].into_iter().enumerate() {
        grants.iter().for_each(|grant| targets.entry(&grant.to).or_default()[side].push(grant.clone()));
    }
    for (to, [_, grants]) in targets.into_iter().filter(|(_, [was, is])| was != is) {
        match grants.is_empty() {
            true => change_set.delete(GRANTS.at(to.to_string())),
            false => change_set.put(GRANTS.at(to.to_string()), &ServiceGrants { grants }),
        }
    }
    change_set.wake_watchers();
    change_set.put(GRANTS_CHANGED, &change_set.next_epoch());
}
