//! Finds the people who have a blocked e-mail address, or may have it.

use std::collections::{BTreeMap, BTreeSet};

use certus_pki::{Feature, NodeId, Role, Sha256, SpiffeId, UnixTime};

use super::{
    ADDRESS_CLAIMS, ADDRESSES, AddressClaims, BLOCKS, Block, BlockTarget, EVER_WITHHELD, LAST_LOGINS,
    last_absence, name_sources,
};
use crate::cluster::uses;
use crate::history::History;
use crate::nodes::{NodeRecord, live_certs};
use crate::rules::{
    Admission, AdmissionRule, Login, RuleRecord, TokenSubject, admission_rule, admission_rules, admitted,
    id_for_address, is_for_people,
};
use crate::store::{StoreError, View};
use crate::tokens::open_tokens;

/// Returns the e-mail addresses seen in the JWTs of `subject`, the newest first.
pub fn addresses(view: &dyn View, subject: &TokenSubject) -> Result<Vec<String>, StoreError> {
    Ok(ADDRESSES.at(subject).get(view)?.map_or_else(Vec::new, |known| known.all))
}

/// Returns the claims that address blocks require of each login.
pub fn required_claims(view: &dyn View) -> Result<AddressClaims, StoreError> {
    Ok(address_blocks(view)?.iter().map(|block| block.required).collect())
}

/// Returns the blocked addresses that were never seen in a JWT.
pub fn unmatched_addresses(view: &dyn View) -> Result<BTreeSet<String>, StoreError> {
    let unused = address_blocks(view)?.into_iter().filter(|block| block.subjects.is_empty());
    let mut left = BTreeSet::from_iter(unused.map(|block| block.target.to_string()));
    // A blocked person may have tried to log in since.
    for known in ADDRESSES.span().values(view) {
        let known = known?;
        left.retain(|address| !known.all.contains(address));
        if left.is_empty() {
            break;
        }
    }
    Ok(left)
}

pub(super) fn address_blocks(view: &dyn View) -> Result<Vec<Block>, StoreError> {
    BLOCKS.under(BlockTarget::address("")).all(view)
}

/// Returns a join rule whose users would probably all be refused if a block of `address` required every claim.
///
/// Users control which claims their logins show. So the result only justifies asking the operator, never requiring less.
pub fn rule_without_complete_logins(view: &dyn View, address: &str) -> Result<Option<NodeId>, StoreError> {
    // The rules of one OIDC client share their scopes. Managers query UserInfo unless the rule has fixed keys.
    let client_of =
        |rule: &AdmissionRule| (rule.issuer.as_str().to_owned(), rule.audience.clone(), rule.keys.is_some());
    let history = History::of(view)?;
    let mut people = BTreeMap::<_, BTreeSet<String>>::new();
    for tenure in history.all_tenures(Some(Role::Client))? {
        if let Some((rule, subject)) =
            history.rule_of(&tenure)?.filter(|rule| rule.login.is_some()).zip(tenure.subject())
        {
            people.entry(client_of(&rule)).or_default().insert(subject.sub.clone());
        }
    }
    let blocked = subjects_with(view, address)?;
    let (records, sources) = (admission_rules(view)?, name_sources(view)?);
    for RuleRecord { rule, .. } in &records {
        let Some(Login { scopes, .. }) = &rule.login else { continue };
        let asks = |scope: &str| scopes.is_empty() || scopes.iter().any(|candidate| candidate == scope);
        let Some(client) = sources.client_of(rule) else { continue };
        let lacks_proof = sources.missed_by(rule).next().is_some();
        let mut is_doubtful = lacks_proof || rule.keys.is_some() || !asks("email") || !asks("profile");
        let mut has_complete = false;
        for subject in people.get(&client_of(rule)).into_iter().flatten().map(|sub| rule.issuer.subject(sub))
        {
            is_doubtful |= !blocked.contains(&subject);
            has_complete |= last_shown(view, &subject)? == Some(AddressClaims::ALL)
                && (!lacks_proof
                    || last_absence(view, &subject)?.is_some_and(|last| {
                        client.covers(&last.client) && !last.claims.overlaps(sources.unproven(client))
                    }));
        }
        if is_doubtful && !has_complete {
            return Ok(Some(rule.name.clone()));
        }
    }
    Ok(None)
}

/// Returns the claims that have contained `address` in any login.
pub fn claims_with_address(view: &dyn View, address: &str) -> Result<AddressClaims, StoreError> {
    Ok(ADDRESS_CLAIMS.at(Sha256::of(address.as_bytes())).get(view)?.unwrap_or(AddressClaims::NONE))
}

/// Returns true if `block` is for an address that `subject` has shown, or may have withheld at any login.
pub fn may_have_address(view: &dyn View, subject: &TokenSubject, block: &Block) -> Result<bool, StoreError> {
    let BlockTarget::Address(address) = &block.target else { return Ok(false) };
    let always_shown = AddressClaims::ALL.without(ever_withheld(view, subject)?);
    Ok(!always_shown.covers(block.required) || addresses(view, subject)?.contains(address))
}

/// Returns the claims that any login of `subject` has lacked. Such a claim may have contained another address at that time.
pub(super) fn ever_withheld(view: &dyn View, subject: &TokenSubject) -> Result<AddressClaims, StoreError> {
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

/// Returns the subjects whose JWTs have contained `address`.
pub fn subjects_with(view: &dyn View, address: &str) -> Result<Vec<TokenSubject>, StoreError> {
    let known =
        ADDRESSES.span().filter(view, |known| known.all.iter().any(|candidate| candidate == address))?;
    let mut subjects = Vec::from_iter(known.into_iter().map(|known| known.subject));
    // Earlier versions recorded no addresses, but most ids of people are derived from an address.
    let history = History::of(view)?;
    // Log entries from before `safe-defaults` also searched workers.
    let role = uses(view, Feature::SafeDefaults)?.then_some(Role::Client);
    let mut tenures = history.all_tenures(role)?;
    tenures.sort_by_key(|tenure| tenure.first_number);
    for tenure in tenures {
        if let Some(subject) = tenure.subject().filter(|subject| !subjects.contains(subject))
            && history.rule_of(&tenure)?.and_then(|rule| id_for_address(&rule.id?, address)).as_ref()
                == Some(&tenure.node.id)
        {
            subjects.push(subject.clone());
        }
    }
    Ok(subjects)
}

/// Returns the people who may have the address of `block` without having shown it.
pub fn logins_without_address(
    view: &dyn View,
    block: &Block,
    now: UnixTime,
) -> Result<Vec<NodeRecord>, StoreError> {
    let BlockTarget::Address(address) = &block.target else { return Ok(Vec::new()) };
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

/// Returns the clients that join rules have enrolled for the subjects with `address`, including deleted clients.
pub fn clients_with_address(view: &dyn View, address: &str) -> Result<Vec<SpiffeId>, StoreError> {
    let subjects = subjects_with(view, &address.to_lowercase())?;
    let mut last = History::of(view)?.all_tenures(Some(Role::Client))?;
    last.dedup_by(|older, newer| older.node == newer.node);
    last.retain(|tenure| tenure.subject().is_some_and(|subject| subjects.contains(subject)));
    Ok(last.into_iter().map(|tenure| tenure.node).collect())
}
