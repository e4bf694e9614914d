//! Restricts the SANs and terms of a token to those in a journal entry, a receipt or the audit log.

use certus_pki::alt_name::is_for;
use certus_pki::{Lifetime, Role, San};

use super::{AnyToken, Terms, TokenName, write_terms};
use crate::decision::{Abort, ChangeSet};
use crate::journal::Allowance;

/// Restricts `own`, the allowance of `token`, to each of `limits`. Returns the remaining allowance.
pub fn narrow(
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
        write_terms(change_set, token, &left.terms, &left.names, ranges)?;
    }
    Ok(left)
}

/// Returns the intersection of two allowances. `usual` is the lifetime without terms.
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
    // An empty list would permit every profile. Use `other`'s profiles, which have no effect until an admin adds a SAN.
    if profiles.is_empty() && !own.terms.profiles.is_empty() {
        (profiles, names, ranges) = (other.terms.profiles.clone(), Vec::new(), Vec::new());
    }
    Allowance { terms: Terms { leaf_lifetime, forget_after, profiles }, names, ranges }
}
