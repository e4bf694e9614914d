//! Lowers the names and terms of a token to those that a journal entry, a receipt or the audit log has.

use std::collections::BTreeMap;

use certus_pki::alt_name::is_for;
use certus_pki::{Certificate, Lifetime, Role, San, TokenId};

use super::terms;
use crate::decide::{ChangeSet, journal, withdraw};
use crate::plan::Abort;
use crate::read::{self, AnyToken};
use crate::record::{
    Allowance, CertRecord, Event, LifeCycleEvent, ServiceEvent, ServiceToken, Terms, TokenName, TokenRecord,
};

/// Lowers what `token` gives, which is `own`, to each of `limits`. Returns what it gives then.
pub(super) fn narrow(
    change_set: &mut ChangeSet<'_>,
    token: AnyToken,
    own: Allowance,
    limits: &[Allowance],
) -> Result<Allowance, Abort> {
    let role = match &token {
        AnyToken::Node(token) => Some(token.role),
        AnyToken::Service(_) => None,
    };
    let usual = change_set.cluster.lifetime_of(role.unwrap_or(Role::Worker));
    let left = limits.iter().fold(own.clone(), |left, limit| common(&left, limit, usual, role.is_none()));
    if left != own {
        let ranges = role.is_none().then_some(&left.ranges[..]);
        terms::write_terms(change_set, token, &left.terms, &left.names, ranges)?;
    }
    Ok(left)
}

/// Closes a token, and lowers it to what it gave `before` a change without the right. Revokes the workers that have a
/// certificate with a name from that change.
pub(super) fn undo_change(
    change_set: &mut ChangeSet<'_>,
    id: &TokenId,
    before: &Allowance,
) -> Result<(), Abort> {
    let (view, at) = (change_set.view, change_set.at);
    let token = match AnyToken::read(view, id)? {
        Some(AnyToken::Node(own)) => {
            AnyToken::Node(TokenRecord { revoked_at: own.revoked_at.or(Some(at)), ..own })
        }
        Some(AnyToken::Service(own)) => {
            AnyToken::Service(ServiceToken { expires_at: own.expires_at.min(at), ..own })
        }
        None => return Ok(()),
    };
    let own = journal::allowance(view, token.clone())?;
    let left = narrow(change_set, token, own.clone(), std::slice::from_ref(before))?;
    let is_lost = |name: &San| own.names.contains(name) && !left.names.contains(name);
    let has_lost_name =
        |cert: &CertRecord| Certificate::from_der(&cert.der).is_ok_and(|leaf| leaf.sans.iter().any(is_lost));
    let mut named = Vec::new();
    for worker in read::active_of_role(view, Role::Worker)? {
        if worker.admitted_by == Some(*id)
            && !change_set.revoked_nodes.contains(&worker.identity)
            && read::live_certs(view, &worker.identity, at)?.iter().any(has_lost_name)
        {
            named.push(worker);
        }
    }
    withdraw::nodes_without_blame(change_set, &named)
}

/// Notes in `known` what a token gives at least after `event`. Returns that token, and what it gave before.
///
/// Nothing is known of a token that a receipt has put on record.
pub(super) fn note_event(
    known: &mut BTreeMap<TokenId, Allowance>,
    event: &Event,
) -> Option<(TokenId, Allowance)> {
    let (token, terms, names, ranges) = match event {
        Event::LifeCycle(LifeCycleEvent::TokenCreated { token, names, .. })
        | Event::Service(ServiceEvent::TokenCreated { token, names, .. }) => (token, None, names, None),
        Event::Service(ServiceEvent::TokenCreatedWith { token, names, options, .. }) => {
            (token, None, names, Some(&options.ranges))
        }
        Event::LifeCycle(LifeCycleEvent::TermsChanged { token, terms, names }) => {
            (token, Some(terms), names, None)
        }
        Event::LifeCycle(LifeCycleEvent::TermsAndRangesChanged { token, terms, names, ranges }) => {
            (token, Some(terms), names, Some(ranges))
        }
        _ => return None,
    };
    let before = known.remove(token).unwrap_or_default();
    let (terms, ranges) = (terms.unwrap_or(&before.terms).clone(), ranges.unwrap_or(&before.ranges).clone());
    known.insert(*token, Allowance { terms, names: names.clone(), ranges });
    Some((*token, before))
}

/// Returns what both give. `usual` is the lifetime without terms.
fn common(own: &Allowance, other: &Allowance, usual: Lifetime, is_for_services: bool) -> Allowance {
    let permits = |by: &Allowance, name: &San| match is_for_services {
        true => TokenName::join(&by.names, &by.ranges).iter().any(|permitted| permitted.permits(name)),
        false => by.names.contains(name) || is_for(&by.names, name),
    };
    let mut names: Vec<San> = own.names.iter().filter(|name| permits(other, name)).cloned().collect();
    if names.len() < own.names.len() || own.ranges != other.ranges {
        let narrower = other.names.iter().filter(|name| permits(own, name) && !own.names.contains(name));
        names.extend(
            narrower.take(San::PER_CERTIFICATE_MAX.saturating_sub(names.len() + own.ranges.len())).cloned(),
        );
    }
    let lifetimes = [own.terms.leaf_lifetime, other.terms.leaf_lifetime];
    let leaf_lifetime = lifetimes.into_iter().min_by_key(|lifetime| lifetime.unwrap_or(usual)).flatten();
    let forget_after = own.terms.forget_after.into_iter().chain(other.terms.forget_after).min();
    let mut profiles =
        if own.terms.profiles.is_empty() { &other.terms.profiles } else { &own.terms.profiles }.clone();
    profiles.retain(|profile| other.terms.profiles.is_empty() || other.terms.profiles.contains(profile));
    let mut ranges: Vec<_> =
        own.ranges.iter().copied().filter(|range| other.ranges.contains(range)).collect();
    // An empty list would permit every profile. Without names, the other's profiles give nothing until an admin adds one.
    if profiles.is_empty() && !own.terms.profiles.is_empty() {
        (profiles, names, ranges) = (other.terms.profiles.clone(), Vec::new(), Vec::new());
    }
    Allowance { terms: Terms { leaf_lifetime, forget_after, profiles }, names, ranges }
}
