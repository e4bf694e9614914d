//! Records which OIDC clients receive user names, and logs out people whose logins no longer prove that they have none (I10).

use std::collections::BTreeSet;

use certus_pki::{Feature, SpiffeId};

use crate::blocks::{
    Absence, Absences, AddressClaims, EVER_WITHHELD, LAST_LOGINS, NAME_SOURCES, NameSource, address_blocks,
    all_absences, authors_without_address, ever_withheld, infers, last_shown, log_out, login_rules,
    logins_without_address, name_sources,
};
use crate::cluster::replay;
use crate::decision::{Abort, ChangeSet};
use crate::nodes::NodeRecord;
use crate::rules::LoginClient;

/// The people who may have a blocked address, given a new name source.
#[derive(Default)]
pub struct Unproven {
    /// The people who are logged in.
    pub logins: Vec<NodeRecord>,
    /// If a restore had lost the source, also the people who have made changes.
    pub authors: BTreeSet<SpiffeId>,
}

/// Writes the sources, and removes their claims from the record of each login that could not receive them.
/// `was_lost` means that a restore had lost the sources, so they apply to earlier logins too.
pub fn add_sources(
    change_set: &mut ChangeSet<'_>,
    new: &[NameSource],
    was_lost: bool,
) -> Result<Unproven, Abort> {
    if !infers(change_set.view)? {
        return Ok(Unproven::default());
    }
    let view = &change_set.after();
    let mut sources = name_sources(view)?;
    let known = sources.all.len();
    for source in new {
        if !source.is_among(&sources.all) {
            let same = sources.all.iter().chain([source]).filter(|other| other.id() == source.id());
            let merged = NameSource { claims: same.map(|other| other.claims).collect(), ..source.clone() };
            change_set.put(NAME_SOURCES.at(source.id()), &merged);
            sources.all.push(merged);
        }
    }
    if sources.all.len() == known && !was_lost {
        return Ok(Unproven::default());
    }
    let void = |absence: &Absence| {
        let missed = sources
            .missed(&absence.client)
            .filter(|source| new.iter().any(|added| added.id() == source.id()));
        absence.claims.among(missed.map(|source| source.claims).collect())
    };
    let mut changed = AddressClaims::NONE;
    for Absences { subject, all } in all_absences(view)? {
        let (last, ever) = (all.iter().take(1).map(void).collect(), all.iter().map(void).collect());
        if let Some(shown) = last_shown(view, &subject)?.filter(|shown| shown.overlaps(last)) {
            change_set.put(LAST_LOGINS.at(&subject), &shown.without(last));
        }
        if was_lost && ever != AddressClaims::NONE {
            change_set.put(EVER_WITHHELD.at(&subject), &ever_withheld(view, &subject)?.with(ever));
        }
        changed = changed.with(ever);
    }
    newly_unproven(change_set, changed, was_lost)
}

/// Returns the logins that, after this command's writes, newly lack one of `claims` that an address block requires.
fn newly_unproven(
    change_set: &ChangeSet<'_>,
    claims: AddressClaims,
    was_lost: bool,
) -> Result<Unproven, Abort> {
    let (view, at) = (change_set.view, change_set.at);
    let after = change_set.after();
    let (mut found, mut compared) = (Unproven::default(), Vec::new());
    for block in address_blocks(&after)? {
        if !block.required.overlaps(claims) || compared.contains(&block.required) {
            continue;
        }
        compared.push(block.required);
        let before = logins_without_address(view, &block, at)?;
        let mut logins = logins_without_address(&after, &block, at)?;
        logins.retain(|node| !before.contains(node) && !found.logins.contains(node));
        found.logins.extend(logins);
        if was_lost {
            found.authors.extend(authors_without_address(&after, &block)?);
        }
    }
    Ok(found)
}

/// Records sources that a login or a block has revealed, and logs out the people who now lack a required claim.
pub fn record_name_sources(change_set: &mut ChangeSet<'_>, sources: &[NameSource]) -> Result<(), Abort> {
    let unproven = add_sources(change_set, sources, false)?;
    log_out(change_set, unproven.logins)
}

/// While an address is blocked, presumes that each custom scope in use before or after this command yields a user name.
/// No login can disprove this, because its account may have no user name.
pub(crate) fn keep_scopes(change_set: &mut ChangeSet<'_>) -> Result<(), Abort> {
    let (before, after) = (change_set.view, &change_set.after());
    if !infers(before)? || address_blocks(after)?.is_empty() || !replay::has(before, Feature::StrictBlocks)? {
        return Ok(());
    }
    let mut sources = Vec::new();
    for view in [before, after] {
        let rules = login_rules(view)?;
        let clients =
            rules.iter().map(|rule| rule.client_among(&rules)).filter(|client| !client.scopes.is_empty());
        sources.extend(clients.map(|client| NameSource {
            client,
            claims: AddressClaims::USER_NAMES,
            is_presumed: true,
        }));
    }
    record_name_sources(change_set, &sources)
}

/// If an operator says that an address is in `upn` but no login has shown one there, each client must receive `upn` once.
pub(crate) fn expect_upn(change_set: &mut ChangeSet<'_>, required: AddressClaims) -> Result<(), Abort> {
    let claims = AddressClaims::UPN;
    let known = name_sources(change_set.view)?;
    let was_sent = known
        .all
        .iter()
        .any(|source| !source.is_presumed && !source.client.id.is_empty() && source.claims.covers(claims));
    if required == AddressClaims::ALL || !required.covers(claims) || was_sent {
        return Ok(());
    }
    let unknown = known
        .clients
        .into_iter()
        .map(|client| LoginClient { issuer: client.issuer, ..LoginClient::default() });
    record_name_sources(
        change_set,
        &Vec::from_iter(unknown.map(|client| NameSource { client, claims, is_presumed: false })),
    )
}
