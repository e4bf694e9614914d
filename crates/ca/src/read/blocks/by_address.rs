//! Finds the people who have a blocked e-mail address, or may have it.

use std::collections::{BTreeMap, BTreeSet};

use certus_pki::{Feature, NodeId, Role, SpiffeId, UnixTime};

use super::is_for_people;
use crate::matching::{ADDRESS_CLAIMS, id_for_address};
use crate::read::{admission_rule, admitted, each_change, live_certs, open_tokens, uses};
use crate::record::{
    Addresses, Block, BlockTarget, Completeness, Event, LifeCycleEvent, NodeRecord, TokenSubject,
};
use crate::store::{StoreError, Table, View};
use crate::tables::{META_ADDRESSES, decode, get, key, walk_meta};

/// Returns the e-mail addresses that the tokens of `subject` have had, the newest first.
pub fn addresses(view: &dyn View, subject: &TokenSubject) -> Result<Vec<String>, StoreError> {
    Ok(get::<Addresses>(view, Table::Meta, &key::addresses(subject))?
        .map_or_else(Vec::new, |known| known.all))
}

/// Returns true if an address is blocked that no subject of `issuer` has had. Whoever withholds an address may have it.
pub fn has_unmatched_address_block(view: &dyn View, issuer: &str) -> Result<bool, StoreError> {
    let mut unmatched = BTreeSet::new();
    walk_meta(view, &key::block(&BlockTarget::address("")), &[], |(_, value)| {
        if let Block { target: BlockTarget::Address(address), subjects, .. } = decode(Table::Meta, &value)?
            && subjects.iter().all(|known| known.issuer != issuer)
        {
            unmatched.insert(address);
        }
        Ok(true)
    })?;
    // A blocked person may have tried to log in since.
    walk_meta(view, META_ADDRESSES, &[], |(_, value)| {
        let known: Addresses = decode(Table::Meta, &value)?;
        unmatched.retain(|address| known.subject.issuer != issuer || !known.all.contains(address));
        Ok(!unmatched.is_empty())
    })?;
    Ok(!unmatched.is_empty())
}

/// Returns true if an address is blocked, and no rule has ever admitted `subject`. An account can be created anew.
pub fn may_be_new_account_of_blocked(view: &dyn View, subject: &TokenSubject) -> Result<bool, StoreError> {
    let mut may_be = false;
    walk_meta(view, &key::block(&BlockTarget::address("")), &[], |_| {
        may_be = true;
        Ok(false)
    })?;
    if may_be {
        each_change(view, |record| {
            may_be &= !matches!(record.event, Event::LifeCycle(LifeCycleEvent::AdmittedByRule { subject: own, .. }) if own == *subject);
        })?;
    }
    Ok(may_be)
}

/// Returns the claims in which logins at `issuer` have had addresses.
pub fn address_claims(view: &dyn View, issuer: &str) -> Result<Vec<String>, StoreError> {
    let mut sent = Vec::new();
    for claim in ADDRESS_CLAIMS {
        sent.extend(view.get(Table::Meta, &key::address_claim(issuer, claim))?.map(|_| claim.to_owned()));
    }
    Ok(sent)
}

/// Returns the people of `issuer` who have access, and whose last login may have lacked a claim.
pub(crate) fn unproven_logins_at(
    view: &dyn View,
    issuer: &str,
    now: UnixTime,
) -> Result<Vec<NodeRecord>, StoreError> {
    let mut found = Vec::new();
    for (node, admission) in admitted(view)? {
        if admission.subject.issuer == issuer
            && is_for_people(view, &admission)?
            && completeness(view, &admission.subject)? != Completeness::Proven
            && has_access(view, &node.identity, now)?
        {
            found.push(node);
        }
    }
    Ok(found)
}

/// Returns whether the last login of `subject` has shown all its addresses.
pub fn completeness(view: &dyn View, subject: &TokenSubject) -> Result<Completeness, StoreError> {
    Ok(get(view, Table::Meta, &key::last_login(subject))?.unwrap_or(Completeness::Partial))
}

/// The join tokens of a person outlast her login.
fn has_access(view: &dyn View, person: &SpiffeId, now: UnixTime) -> Result<bool, StoreError> {
    Ok(!live_certs(view, person, now)?.is_empty()
        || open_tokens(view, now)?.iter().any(|token| token.by() == person))
}

/// Returns the subjects whose tokens have had `address`.
pub(crate) fn subjects_with(view: &dyn View, address: &str) -> Result<Vec<TokenSubject>, StoreError> {
    let mut subjects = Vec::new();
    walk_meta(view, META_ADDRESSES, &[], |(_, value)| {
        let known: Addresses = decode(Table::Meta, &value)?;
        subjects.extend(known.all.iter().any(|own| own == address).then_some(known.subject));
        Ok(true)
    })?;
    // Earlier versions recorded no addresses, but most ids of people are made from one.
    let mut ids = BTreeMap::new();
    each_change(view, |record| match record.event {
        Event::LifeCycle(LifeCycleEvent::RuleSet { rule }) => {
            drop(ids.insert(rule.name, rule.id.and_then(|pattern| id_for_address(&pattern, address))))
        }
        Event::LifeCycle(LifeCycleEvent::AdmittedByRule { node, rule: Some(rule), subject, .. })
            if ids.get(&rule).is_some_and(|id| id.as_ref() == Some(&node.id))
                && !subjects.contains(&subject) =>
        {
            subjects.push(subject)
        }
        _ => {}
    })?;
    Ok(subjects)
}

/// Returns the people who may have `address` without having shown it. `known` are the subjects that have had it.
pub(crate) fn logins_without_address(
    view: &dyn View,
    address: &str,
    known: &[TokenSubject],
    now: UnixTime,
) -> Result<Vec<NodeRecord>, StoreError> {
    let (mut earlier, mut is_recorded) = (BTreeSet::new(), false);
    each_change(view, |record| match record.event {
        Event::FeatureUsed { feature } => is_recorded |= feature == Feature::Withdrawals.name(),
        Event::LifeCycle(LifeCycleEvent::AdmittedByRule { node, .. }) if node.role == Role::Client => {
            if is_recorded {
                earlier.remove(&node)
            } else {
                earlier.insert(node)
            };
        }
        _ => {}
    })?;
    // Only the hash at the end of an id depends on the case of its address.
    let readable = |id: &NodeId| id.as_str().split('_').next().map(str::to_lowercase);
    let (mut found, mut others, mut matched) = (Vec::new(), Vec::new(), BTreeSet::new());
    let is_strict = uses(view, Feature::StrictBlocks)?;
    for (node, admission) in
        admitted(view)?.into_iter().filter(|(node, _)| node.identity.role == Role::Client)
    {
        let subject = &admission.subject;
        let has_none = addresses(view, subject)?.is_empty();
        let may_withhold = is_strict
            && known.iter().all(|one| one.issuer != subject.issuer)
            && completeness(view, subject)? == Completeness::Partial;
        if !(may_withhold || has_none && is_recorded && earlier.contains(&node.identity)) {
            continue;
        }
        let rule = admission.rule.as_ref().map(|name| admission_rule(view, name)).transpose()?.flatten();
        if !has_access(view, &node.identity, now)? {
            continue;
        }
        match rule.and_then(|record| id_for_address(&record.rule.id?, address)).filter(|_| has_none) {
            Some(id) if readable(&id) == readable(&node.identity.id) => {
                matched.insert(admission.subject.issuer);
                found.push(node);
            }
            _ if !is_for_people(view, &admission)? => {}
            Some(_) => others.extend(may_withhold.then_some((node, admission.subject.issuer))),
            None => found.push(node),
        }
    }
    // Their ids show another `email`, but `address` may be a user name.
    found.extend(others.into_iter().filter(|(_, issuer)| !matched.contains(issuer)).map(|(node, _)| node));
    Ok(found)
}

/// Returns the clients that rules have admitted for the subjects with `address`, also those that are deleted.
pub fn clients_with_address(view: &dyn View, address: &str) -> Result<Vec<SpiffeId>, StoreError> {
    let subjects = subjects_with(view, &address.to_lowercase())?;
    let mut last = BTreeMap::new();
    each_change(view, |record| match record.event {
        Event::LifeCycle(LifeCycleEvent::AdmittedByRule { node, subject, .. })
            if node.role == Role::Client =>
        {
            last.insert(node, subjects.contains(&subject));
        }
        Event::Joined { node, .. } => drop(last.remove(&node)),
        _ => {}
    })?;
    Ok(last.into_iter().filter_map(|(node, is_hers)| is_hers.then_some(node)).collect())
}
