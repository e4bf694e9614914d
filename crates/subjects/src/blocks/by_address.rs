//! Finds the people whom a block of an address covers.

use std::collections::BTreeSet;

use certus_pki::{Feature, Role, SpiffeId};

use super::{ADDRESSES, BLOCKS, Block, BlockTarget};
use crate::cluster::uses;
use crate::history::History;
use crate::rules::{TokenSubject, id_for_address};
use crate::store::{StoreError, View};

/// Returns the e-mail addresses seen in the JWTs of `subject`, the newest first.
pub fn addresses(view: &dyn View, subject: &TokenSubject) -> Result<Vec<String>, StoreError> {
    Ok(ADDRESSES.at(subject).get(view)?.map_or_else(Vec::new, |known| known.all))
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

pub(crate) fn address_blocks(view: &dyn View) -> Result<Vec<Block>, StoreError> {
    BLOCKS.under(BlockTarget::address("")).all(view)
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

/// Returns the clients that join rules have enrolled for the subjects with `address`, including deleted clients.
pub fn clients_with_address(view: &dyn View, address: &str) -> Result<Vec<SpiffeId>, StoreError> {
    clients_of_subjects(view, &subjects_with(view, &address.to_lowercase())?)
}

/// Returns the ids under which the person or the client of `block` has logged in, including deleted clients.
pub fn blocked_clients(view: &dyn View, block: &Block) -> Result<BTreeSet<SpiffeId>, StoreError> {
    let mut subjects = if block.is_person { block.subjects.clone() } else { Vec::new() };
    let mut clients = BTreeSet::new();
    match &block.target {
        BlockTarget::Id(id) => clients.extend((id.role == Role::Client).then(|| id.clone())),
        BlockTarget::Subject(subject) => subjects.push(subject.clone()),
        BlockTarget::Address(_) => {}
    }
    if !subjects.is_empty() {
        clients.extend(clients_of_subjects(view, &subjects)?);
    }
    Ok(clients)
}

fn clients_of_subjects(view: &dyn View, subjects: &[TokenSubject]) -> Result<Vec<SpiffeId>, StoreError> {
    let mut last = History::of(view)?.all_tenures(Some(Role::Client))?;
    last.dedup_by(|older, newer| older.node == newer.node);
    last.retain(|tenure| tenure.subject().is_some_and(|subject| subjects.contains(subject)));
    Ok(last.into_iter().map(|tenure| tenure.node).collect())
}
