//! Finds the people who may have a blocked address without having shown it.

use std::collections::BTreeSet;

use certus_pki::{Feature, NodeId, Role, Sha256, SpiffeId, UnixTime};

use crate::blocks::{
    ADDRESS_CLAIMS, Absence, Absences, AddressClaims, Block, BlockTarget, EVER_WITHHELD, LAST_LOGINS,
    address_blocks, addresses, all_absences,
};
use crate::cluster::uses;
use crate::history::History;
use crate::nodes::{NodeRecord, live_certs};
use crate::rules::{
    Admission, AdmissionRule, TokenSubject, admission_rule, admitted, id_for_address, is_for_people,
};
use crate::store::{StoreError, View};
use crate::tokens::open_tokens;

/// Returns true if these rules apply to the next log entry.
pub fn infers(view: &dyn View) -> Result<bool, StoreError> {
    Ok(!uses(view, Feature::SafeDefaults)?)
}

/// Returns the claims in which all recorded logins at the OIDC client of `rule` had an address; `None` if there is no such
/// login. A login that a block refused for a withheld claim does not count against that claim.
pub(crate) fn claims_shown_before(
    view: &dyn View,
    rule: &AdmissionRule,
) -> Result<Option<AddressClaims>, StoreError> {
    let is_of_client = |Absence { client, .. }: &Absence| {
        client.issuer == rule.issuer.as_str() && client.id == rule.audience
    };
    let logins =
        Vec::from_iter(all_absences(view)?.into_iter().filter(|logins| logins.all.iter().any(is_of_client)));
    let (required, mut shown, mut lacked) =
        (required_claims(view)?, AddressClaims::NONE, AddressClaims::NONE);
    for Absences { subject, .. } in &logins {
        let own = addresses(view, subject)?.into_iter().map(|address| claims_with_address(view, &address));
        let own: AddressClaims = own.collect::<Result<_, _>>()?;
        let withheld = required.without(last_shown(view, subject)?.unwrap_or(AddressClaims::NONE));
        shown = shown.with(own);
        lacked = lacked.with(AddressClaims::ALL.without(own).without(withheld));
    }
    Ok((!logins.is_empty()).then(|| shown.without(lacked)))
}

/// Returns the claims that address blocks require of each login.
pub fn required_claims(view: &dyn View) -> Result<AddressClaims, StoreError> {
    Ok(address_blocks(view)?.iter().map(|block| block.required).collect())
}

/// Returns the claims that have contained `address` in any login.
pub fn claims_with_address(view: &dyn View, address: &str) -> Result<AddressClaims, StoreError> {
    Ok(ADDRESS_CLAIMS.at(Sha256::of(address.as_bytes())).get(view)?.unwrap_or(AddressClaims::NONE))
}

/// Returns true if `block` is for an address that `subject` has shown, or may have withheld at any login.
pub fn may_have_address(view: &dyn View, subject: &TokenSubject, block: &Block) -> Result<bool, StoreError> {
    let BlockTarget::Address(address) = &block.target else { return Ok(false) };
    let always_shown = AddressClaims::ALL.without(ever_withheld(view, subject)?);
    Ok(infers(view)? && !always_shown.covers(block.required) || addresses(view, subject)?.contains(address))
}

/// Returns the claims that any login of `subject` has lacked. Such a claim may have contained another address at that time.
pub(crate) fn ever_withheld(view: &dyn View, subject: &TokenSubject) -> Result<AddressClaims, StoreError> {
    Ok(EVER_WITHHELD.at(subject).get(view)?.unwrap_or(AddressClaims::NONE))
}

/// Returns the claims that the last login of `subject` has shown; `None` if no login is recorded.
pub fn last_shown(view: &dyn View, subject: &TokenSubject) -> Result<Option<AddressClaims>, StoreError> {
    LAST_LOGINS.at(subject).get(view)
}

/// Returns true if `person` has a valid certificate, or has created a token that is still usable: tokens outlast a login.
fn has_access(view: &dyn View, person: &SpiffeId, now: UnixTime) -> Result<bool, StoreError> {
    Ok(!live_certs(view, person, now)?.is_empty()
        || open_tokens(view, now)?.iter().any(|token| token.by() == person))
}

/// Returns the people who may have the address of `block` without having shown it.
pub fn logins_without_address(
    view: &dyn View,
    block: &Block,
    now: UnixTime,
) -> Result<Vec<NodeRecord>, StoreError> {
    let (BlockTarget::Address(address), true) = (&block.target, infers(view)?) else { return Ok(Vec::new()) };
    let mut found = Vec::new();
    for (node, admission) in admitted(view)? {
        if node.identity.role != Role::Client || block.subjects.contains(&admission.subject) {
            continue;
        }
        let shown = match last_shown(view, &admission.subject)? {
            Some(shown) => shown,
            // Earlier versions recorded no logins, but an id derived from `email` proves that the login had that claim.
            None if id_with(view, &admission, address)?.is_some() => AddressClaims::EMAIL,
            None => AddressClaims::NONE,
        };
        let may_have_it = !shown.covers(block.required) && is_for_people(view, &admission)?
            || is_earlier_login(view, &node.identity, &admission, address)?;
        if may_have_it && has_access(view, &node.identity, now)? {
            found.push(node);
        }
    }
    Ok(found)
}

/// Returns the people who have made changes, and who may have withheld the address of `block` at any login.
pub fn authors_without_address(view: &dyn View, block: &Block) -> Result<BTreeSet<SpiffeId>, StoreError> {
    if !infers(view)? {
        return Ok(BTreeSet::new());
    }
    let mut found = BTreeSet::new();
    for tenure in History::of(view)?.all_tenures(Some(Role::Client))? {
        let Some(subject) = tenure.subject().filter(|_| tenure.acted_at.is_some()) else { continue };
        let is_last_incomplete =
            last_shown(view, subject)?.is_some_and(|shown| !shown.covers(block.required));
        if !block.subjects.contains(subject)
            && (is_last_incomplete || may_have_address(view, subject, block)?)
        {
            found.insert(tenure.node);
        }
    }
    Ok(found)
}

/// Returns the id that the rule of `admission` derives from `address`, if the rule derives ids from `email`.
fn id_with(view: &dyn View, admission: &Admission, address: &str) -> Result<Option<NodeId>, StoreError> {
    let rule = admission.rule.as_ref().map(|name| admission_rule(view, name)).transpose()?.flatten();
    Ok(rule.and_then(|record| id_for_address(&record.rule.id?, address)))
}

/// Returns true if `node` logged in before addresses were recorded, and its id matches `address`, ignoring case.
fn is_earlier_login(
    view: &dyn View,
    node: &SpiffeId,
    admission: &Admission,
    address: &str,
) -> Result<bool, StoreError> {
    // Only the hash at the end of an id depends on the case of its address.
    let readable = |id: &NodeId| id.as_str().split('_').next().map(str::to_lowercase);
    Ok(node.role == Role::Client
        && addresses(view, &admission.subject)?.is_empty()
        && id_with(view, admission, address)?.is_some_and(|id| readable(&id) == readable(&node.id)))
}
