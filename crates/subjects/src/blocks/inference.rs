//! The rules by which 0.1.0 inferred whether a login could hide a blocked address.
//!
//! They apply only to log entries from before the feature `safe-defaults`, which every manager must decide alike (I2).
//! Since then, each login has the [address claims](super::address_claims) of its rule, and a block only compares.

mod name_sources;
mod people;
mod user_names;

use certus_pki::{Feature, Role, Sha256, SpiffeId};

pub use name_sources::*;
pub use people::*;
pub use user_names::*;

use super::{
    ABSENCES, ADDRESS_CLAIMS, Absence, Absences, AddressClaims, Block, BlockTarget, EVER_WITHHELD,
    LAST_LOGINS, block, log_out,
};
use crate::cluster::replay;
use crate::decision::{Abort, ChangeSet, Refusal, Reply, RuleRefusal};
use crate::rules::{self, Admission, AdmissionRule, RuleRequest, TokenSubject, claims_of_addresses};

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
    if !infers(view)? {
        return Ok(());
    }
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
        && infers(view)?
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
        return Ok(block(change_set.view, &new.target)?.map_or(new.required, |known| known.required));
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
