//! Records the logins and e-mail addresses of subjects, so that address blocks can find them.

use certus_pki::{Feature, Role, Sha256, SpiffeId};

use super::{
    ABSENCES, ADDRESS_CLAIMS, ADDRESSES, Absence, Absences, AddressClaims, Addresses, Block, BlockTarget,
    EVER_WITHHELD, LAST_LOGINS, absences, block, claims_with_address, covered_nodes, ever_withheld,
    last_absence, last_shown, name_sources, required_claims,
};
use crate::cluster::replay;
use crate::decision::{Abort, ChangeSet, Refusal, Reply, RuleRefusal};
use crate::limits::{ADDRESSES_MAX, BLOCK_TEXT_BYTES_MAX};
use crate::nodes::{self, NodeRecord};
use crate::rules::{self, Admission, AdmissionRule, RuleRequest, TokenSubject, claims_of_addresses};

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
        if let Some(block) = super::block(change_set.view, &BlockTarget::address(address))? {
            let covered =
                covered_nodes(change_set.view, &Block { subjects: vec![subject.clone()], ..block })?;
            return nodes::revoke_without_blame(change_set, &covered);
        }
    }
    Ok(())
}

/// Records which claims a login has shown, and which claims contain its addresses.
pub fn record_login(
    change_set: &mut ChangeSet<'_>,
    subject: &TokenSubject,
    shown: AddressClaims,
    absence: &Absence,
    by_claim: &[String],
    by: &SpiffeId,
) -> Result<Reply, Abort> {
    change_set.require_manager(by)?;
    // A name source may have been committed after the manager checked the login.
    let unproven = name_sources(change_set.view)?.unproven(&absence.client);
    let shown = shown.without(absence.claims.among(unproven));
    let mut all = absences(change_set.view, subject)?;
    // Earlier absences matter only for a name source that a restore has lost.
    let is_restored = change_set.cluster.epoch.generation > 0;
    all.retain(|earlier| is_restored && earlier != absence && earlier.claims != AddressClaims::NONE);
    all.insert(0, absence.clone());
    change_set.put(ABSENCES.at(subject), &Absences { subject: subject.clone(), all });
    change_set.put(LAST_LOGINS.at(subject), &shown);
    if shown != AddressClaims::ALL {
        let all = ever_withheld(change_set.view, subject)?.with(AddressClaims::ALL.without(shown));
        change_set.put(EVER_WITHHELD.at(subject), &all);
    }
    for (address, claims) in claims_of_addresses(by_claim) {
        let all = claims_with_address(change_set.view, address)?.with(claims);
        change_set.put(ADDRESS_CLAIMS.at(Sha256::of(address.as_bytes())), &all);
    }
    Ok(Reply::Done { revision: change_set.next_epoch().revision })
}

/// Marks existing logins as outdated if `new` adds a scope to their OIDC client, or drops `has_all_user_names`.
pub(crate) fn outdate_logins(change_set: &mut ChangeSet<'_>, new: &AdmissionRule) -> Result<(), Abort> {
    let view = change_set.view;
    let rules = Vec::from_iter(rules::admission_rules(view)?.into_iter().map(|record| record.rule));
    let client = new.client_among([new]);
    let adds_scope = !new.client_among(&rules).covers(&client);
    let was_vouched =
        !new.has_all_user_names() && rules.iter().any(|old| old.name == new.name && old.has_all_user_names());
    if !adds_scope && !was_vouched {
        return Ok(());
    }
    outdate(change_set, |admission| {
        let rule =
            rules.iter().find(|rule| Some(&rule.name) == admission.rule.as_ref() && rule.name != new.name);
        let lacks_scope = adds_scope
            && admission.subject.issuer == new.issuer.as_str()
            && rule.is_none_or(|rule| rule.audience == new.audience)
            && last_absence(view, &admission.subject)?.is_none_or(|last| !last.client.covers(&client));
        Ok(lacks_scope || was_vouched && admission.rule.as_ref() == Some(&new.name))
    })
}

/// Records that the chosen logins may lack a user name, and logs them out if a block requires a user name.
pub(crate) fn outdate(
    change_set: &mut ChangeSet<'_>,
    is_chosen: impl Fn(&Admission) -> Result<bool, Abort>,
) -> Result<(), Abort> {
    let view = change_set.view;
    let mut outdated = Vec::new();
    for (node, admission) in rules::admitted(view)? {
        if node.identity.role == Role::Client
            && is_chosen(&admission)?
            && let Some(shown) = last_shown(view, &admission.subject)?
        {
            change_set.put(LAST_LOGINS.at(&admission.subject), &shown.without(AddressClaims::USER_NAMES));
            outdated.push(node);
        }
    }
    match !outdated.is_empty() && required_claims(view)?.overlaps(AddressClaims::USER_NAMES) {
        true => log_out(change_set, outdated),
        false => Ok(()),
    }
}

/// Refuses a login that may withhold an address, if a block was committed after the manager checked the login (I10).
pub(crate) fn check_login(change_set: &ChangeSet<'_>, request: &RuleRequest) -> Result<(), Abort> {
    let view = change_set.view;
    if let (Role::Client, Some((rule, _))) = (request.node.role, &request.rule)
        && rules::admission_rule(view, rule)?.is_some_and(|record| record.rule.login.is_some())
        && replay::has(view, Feature::StrictBlocks)?
        && let shown = last_shown(view, &request.subject)?.unwrap_or(AddressClaims::NONE)
        && shown != AddressClaims::ALL
        && !shown.covers(required_claims(view)?)
    {
        return Err(RuleRefusal::Outdated.into());
    }
    Ok(())
}

/// Returns the claims that the block `new` requires of logins: an operator's current or earlier choice, or else all.
pub(super) fn required_by(
    change_set: &ChangeSet<'_>,
    new: &Block,
    chosen: Option<AddressClaims>,
) -> Result<AddressClaims, Abort> {
    let BlockTarget::Address(address) = &new.target else { return Ok(AddressClaims::NONE) };
    let Some(chosen) = chosen else {
        return Ok(block(change_set.view, &new.target)?.map_or(AddressClaims::ALL, |known| known.required));
    };
    let possible = match claims_with_address(change_set.view, address)? {
        AddressClaims::NONE => AddressClaims::ALL,
        seen => seen,
    };
    if !chosen.overlaps(possible) {
        let allowed = format!(
            "--as {}, the claims in which logins had this address. Or block the person's id, or their address in the other claim",
            possible.names().join(",")
        );
        return Err(Refusal::out_of_bounds("claim of the address", allowed, chosen.names().join(",")).into());
    }
    Ok(chosen)
}

/// Logs out people who may have a blocked address, except the requester. Their next login shows their addresses.
pub fn log_out(change_set: &mut ChangeSet<'_>, mut people: Vec<NodeRecord>) -> Result<(), Abort> {
    people.retain(|node| {
        Some(&node.identity) != change_set.by.as_ref() && !change_set.revoked_nodes.contains(&node.identity)
    });
    nodes::revoke_without_blame(change_set, &people)
}

pub(super) fn check_text(what: &str, text: &str) -> Result<(), Refusal> {
    if text.len() > BLOCK_TEXT_BYTES_MAX || text.contains(certus_pki::escape::is_unprintable) {
        let allowed = format!("at most {BLOCK_TEXT_BYTES_MAX} bytes of printable text");
        let actual = if text.len() > BLOCK_TEXT_BYTES_MAX { "a longer text" } else { "a control character" };
        return Err(Refusal::out_of_bounds(what, allowed, actual));
    }
    Ok(())
}
