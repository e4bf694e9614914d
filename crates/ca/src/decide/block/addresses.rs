//! Records the e-mail addresses of subjects, by which blocks find them.

use certus_pki::{Feature, Role, SpiffeId};

use super::check_text;
use crate::command::{Reply, RuleRequest};
use crate::decide::{ChangeSet, withdraw};
use crate::limits::ADDRESSES_MAX;
use crate::matching::kinds_of_addresses;
use crate::plan::Abort;
use crate::read;
use crate::record::{AddressKinds, Addresses, Block, BlockTarget, TokenSubject};
use crate::refusal::{Refusal, RuleRefusal};
use crate::store::Table;
use crate::tables::key;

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

/// Records what a login has shown, and in which claims its addresses are.
pub(in crate::decide) fn record_login(
    change_set: &mut ChangeSet<'_>,
    subject: &TokenSubject,
    shown: AddressKinds,
    by_claim: &[String],
    by: &SpiffeId,
) -> Result<Reply, Abort> {
    change_set.require_manager(by)?;
    change_set.put(Table::Meta, key::last_login(subject), &shown);
    if shown != AddressKinds::Both {
        let all = read::ever_withheld(change_set.view, subject)?.with(AddressKinds::Both.without(shown));
        change_set.put(Table::Meta, key::ever_withheld(subject), &all);
    }
    for (address, kinds) in kinds_of_addresses(by_claim) {
        let all = read::address_kinds(change_set.view, address)?.with(kinds);
        change_set.put(Table::Meta, key::address_kinds(address), &all);
    }
    Ok(Reply::Done { revision: change_set.next_epoch().revision })
}

/// Refuses a login that may withhold an address, if a block was committed after its manager had looked (I10).
pub(in crate::decide) fn check_login(change_set: &ChangeSet<'_>, request: &RuleRequest) -> Result<(), Abort> {
    let view = change_set.view;
    if let (Role::Client, Some((rule, _))) = (request.node.role, &request.rule)
        && read::admission_rule(view, rule)?.is_some_and(|record| record.rule.login.is_some())
        && read::uses(view, Feature::StrictBlocks)?
        && let shown = read::last_shown(view, &request.subject)?.unwrap_or(AddressKinds::Neither)
        && shown != AddressKinds::Both
        && !shown.covers(read::required_kinds(view)?)
    {
        return Err(RuleRefusal::Outdated.into());
    }
    Ok(())
}

/// Returns what the block `new` requires of logins: the operator's choice, or what it has required so far, or the default.
pub(super) fn required_by(
    change_set: &ChangeSet<'_>,
    new: &Block,
    chosen: Option<AddressKinds>,
) -> Result<AddressKinds, Abort> {
    let BlockTarget::Address(address) = &new.target else { return Ok(AddressKinds::Neither) };
    let (view, refuse) = (change_set.view, |allowed: String, actual| {
        Refusal::out_of_bounds("kind of the address", allowed, actual)
    });
    let seen = read::address_kinds(view, address)?;
    Ok(match (chosen, read::block(view, &new.target)?) {
        (Some(AddressKinds::Neither), _) => Err(refuse("one or both".to_owned(), "none"))?,
        (Some(chosen), _) if seen != AddressKinds::Neither && seen.without(chosen) == seen => {
            let (own, other) =
                if seen == AddressKinds::Email { ("email", "user name") } else { ("user-name", "`email`") };
            let allowed = format!(
                "--as {own} or --as both. Or block her id instead, or her {other} if that is an address"
            );
            Err(refuse(allowed, "logins have had this address only in the other claim"))?
        }
        (Some(chosen), _) => chosen,
        (None, Some(known)) => known.required,
        (None, None) => read::default_kinds(view, address, &new.subjects)?.ok_or_else(|| {
            let allowed =
                format!("certus block add {address} --as email, or --as user-name; check its spelling first");
            refuse(
                allowed,
                "unknown: no login has had this address, and no login has both kinds. Nothing was blocked",
            )
        })?,
    })
}
