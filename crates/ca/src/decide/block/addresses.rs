//! Records the e-mail addresses of subjects, by which blocks find them.

use certus_pki::{Feature, Reason, Role, SpiffeId};

use super::check_text;
use crate::command::{Reply, RuleRequest};
use crate::decide::{ChangeSet, withdraw};
use crate::limits::ADDRESSES_MAX;
use crate::matching::{ADDRESS_CLAIMS, USER_NAME_CLAIMS};
use crate::plan::Abort;
use crate::read;
use crate::record::{Addresses, Block, BlockTarget, Completeness, Event, TokenSubject};
use crate::refusal::RuleRefusal;
use crate::store::Table;
use crate::tables::{decode, key, walk_meta};

/// Records the addresses in a verified token. Former ones stay, so that a new address does not evade a block.
pub(in crate::decide) fn record_addresses(
    change_set: &mut ChangeSet<'_>,
    subject: &TokenSubject,
    addresses: &[String],
    by: &SpiffeId,
) -> Result<(), Abort> {
    change_set.require_manager(by)?;
    addresses.iter().try_for_each(|address| check_text("address", address))?;
    let mut all: Vec<String> = Vec::new();
    for address in
        addresses.iter().take(ADDRESSES_MAX).cloned().chain(read::addresses(change_set.view, subject)?)
    {
        let is_blocked =
            || read::block(change_set.view, &BlockTarget::address(&address)).map(|one| one.is_some());
        if !all.contains(&address) && (all.len() < ADDRESSES_MAX || is_blocked()?) {
            all.push(address);
        }
    }
    change_set.put(Table::Meta, key::addresses(subject), &Addresses { subject: subject.clone(), all });
    if !read::uses(change_set.view, Feature::StrictBlocks)? {
        return Ok(());
    }
    // The subject may have logged in while its address was unknown.
    for address in addresses.iter().take(ADDRESSES_MAX) {
        if let Some(block) = read::block(change_set.view, &BlockTarget::address(address))? {
            let covered =
                read::covered_nodes(change_set.view, &Block { subjects: vec![subject.clone()], ..block })?;
            return withdraw::nodes_without_blame(change_set, &covered);
        }
    }
    Ok(())
}

/// Records whether a login has shown all its addresses, and in which `claims`.
pub(in crate::decide) fn record_login(
    change_set: &mut ChangeSet<'_>,
    subject: &TokenSubject,
    completeness: Completeness,
    claims: &[String],
    by: &SpiffeId,
) -> Result<Reply, Abort> {
    change_set.require_manager(by)?;
    let (view, issuer, own) = (change_set.view, &subject.issuer, key::last_login(subject));
    change_set.put(Table::Meta, own.clone(), &completeness);
    let sent = read::address_claims(view, issuer)?;
    let is_new =
        |claim: &&str| claims.iter().any(|own| own == claim) && sent.iter().all(|known| known != claim);
    for claim in ADDRESS_CLAIMS.into_iter().filter(is_new) {
        change_set.mark(Table::Meta, key::address_claim(issuer, claim));
    }
    // Earlier logins did not need this claim.
    if USER_NAME_CLAIMS.iter().any(is_new) {
        walk_meta(view, &key::last_logins_at(issuer), &[], |(row, value)| {
            if row != own && decode::<Completeness>(Table::Meta, &value)? != Completeness::Proven {
                change_set.delete(Table::Meta, row);
            }
            Ok(true)
        })?;
        if read::has_unmatched_address_block(view, issuer)? {
            let people = read::unproven_logins_at(view, issuer, change_set.at)?;
            withdraw::nodes_without_blame(change_set, &people)?;
            for person in people {
                change_set.audit(
                    Some(by.clone()),
                    Event::NodeRevoked { node: person.identity, reason: Reason::PrivilegeWithdrawn },
                    None,
                );
            }
        }
    }
    Ok(Reply::Done { revision: change_set.next_epoch().revision })
}

/// Refuses a login that may withhold an address, if a block was committed after its manager had looked (I10).
pub(in crate::decide) fn check_login(change_set: &ChangeSet<'_>, request: &RuleRequest) -> Result<(), Abort> {
    let view = change_set.view;
    if let (Role::Client, Some((rule, _))) = (request.node.role, &request.rule)
        && read::admission_rule(view, rule)?.is_some_and(|record| record.rule.login.is_some())
        && read::uses(view, Feature::StrictBlocks)?
        && read::completeness(view, &request.subject)? == Completeness::Partial
        && read::has_unmatched_address_block(view, &request.subject.issuer)?
    {
        return Err(RuleRefusal::Outdated.into());
    }
    Ok(())
}
