//! Requires and records the e-mail addresses of logins, so that blocks of addresses find them.

use certus_pki::{Feature, SpiffeId};

use super::{
    ADDRESSES, AddressClaims, Addresses, Block, BlockTarget, block, claims_shown_before, covered_nodes,
};
use crate::cluster::replay;
use crate::decision::{Abort, ChangeSet, Refusal};
use crate::limits::{ADDRESSES_MAX, BLOCK_TEXT_BYTES_MAX};
use crate::nodes::{self, NodeRecord};
use crate::rules::{AdmissionRule, TokenSubject};
use crate::store::{StoreError, View};

/// Returns the claims that each login by `rule` must have, so that no person can hide her address from a block. By default
/// that is `email`. If people have logged in under 0.1.0, the default is the claims that their logins have shown.
pub fn address_claims(view: &dyn View, rule: &AdmissionRule) -> Result<AddressClaims, StoreError> {
    Ok(match rule.named_address_claims() {
        _ if rule.login.is_none() => AddressClaims::NONE,
        Some(named) => named,
        None => claims_shown_before(view, rule)?.unwrap_or(AddressClaims::EMAIL),
    })
}

/// Records the addresses in a verified JWT. Earlier addresses are kept, so that a new address does not evade a block.
pub fn record_addresses(
    change_set: &mut ChangeSet<'_>,
    subject: &TokenSubject,
    addresses: &[String],
    by: &SpiffeId,
) -> Result<(), Abort> {
    change_set.require_manager(by)?;
    addresses.iter().try_for_each(|address| check_text("address", address))?;
    let mut all: Vec<String> = Vec::new();
    for address in addresses.iter().cloned().chain(super::addresses(change_set.view, subject)?) {
        let is_blocked =
            || block(change_set.view, &BlockTarget::address(&address)).map(|found| found.is_some());
        if !all.contains(&address) && (all.len() < ADDRESSES_MAX || is_blocked()?) {
            all.push(address);
        }
    }
    change_set.put(ADDRESSES.at(subject), &Addresses { subject: subject.clone(), all });
    if !replay::has(change_set.view, Feature::StrictBlocks)? {
        return Ok(());
    }
    // The subject may have logged in while its address was unknown.
    for address in addresses {
        if let Some(block) = block(change_set.view, &BlockTarget::address(address))? {
            let covered =
                covered_nodes(change_set.view, &Block { subjects: vec![subject.clone()], ..block })?;
            return nodes::revoke_without_blame(change_set, &covered);
        }
    }
    Ok(())
}

/// Logs out people, except the requester. They can log in again.
pub fn log_out(change_set: &mut ChangeSet<'_>, mut people: Vec<NodeRecord>) -> Result<(), Abort> {
    people.retain(|node| {
        Some(&node.identity) != change_set.by.as_ref() && !change_set.revoked_nodes.contains(&node.identity)
    });
    nodes::revoke_without_blame(change_set, &people)
}

pub(crate) fn check_text(what: &str, text: &str) -> Result<(), Refusal> {
    if text.len() > BLOCK_TEXT_BYTES_MAX || text.contains(certus_pki::escape::is_unprintable) {
        let allowed = format!("at most {BLOCK_TEXT_BYTES_MAX} bytes of printable text");
        let actual = if text.len() > BLOCK_TEXT_BYTES_MAX { "a longer text" } else { "a control character" };
        return Err(Refusal::out_of_bounds(what, allowed, actual));
    }
    Ok(())
}
