//! Records which clients get user names, and ends the logins whose proof of having none has become void (I10).

use std::collections::BTreeSet;

use certus_pki::{Feature, SpiffeId};

use super::{
    Absence, Absences, AddressClaims, EVER_WITHHELD, LAST_LOGINS, NAME_SOURCES, NameSource, address_blocks,
    all_absences, authors_without_address, ever_withheld, last_shown, log_out, login_rules,
    logins_without_address, name_sources,
};
use crate::cluster::replay;
use crate::decision::{Abort, ChangeSet};
use crate::nodes::NodeRecord;
use crate::rules::LoginClient;

/// The people who may have a blocked address, as only a new source shows.
#[derive(Default)]
pub struct Unproven {
    /// Those who are logged in.
    pub logins: Vec<NodeRecord>,
    /// For a lost source, also those who have made changes.
    pub authors: BTreeSet<SpiffeId>,
}

/// Writes the sources, and takes their claims from the record of each login that could not get them.
/// `was_lost` says that a restore had lost them: they would have refused earlier logins too.
pub fn add_sources(
    change_set: &mut ChangeSet<'_>,
    new: &[NameSource],
    was_lost: bool,
) -> Result<Unproven, Abort> {
    let view = &change_set.after();
    let mut sources = name_sources(view)?;
    let known = sources.all.len();
    for source in new {
        if !source.is_among(&sources.all) {
            let same = sources.all.iter().chain([source]).filter(|one| one.id() == source.id());
            let merged = NameSource { claims: same.map(|one| one.claims).collect(), ..source.clone() };
            change_set.put(NAME_SOURCES.at(source.id()), &merged);
            sources.all.push(merged);
        }
    }
    if sources.all.len() == known && !was_lost {
        return Ok(Unproven::default());
    }
    let void = |absence: &Absence| {
        let missed = sources.missed(&absence.client).filter(|one| new.iter().any(|own| own.id() == one.id()));
        absence.claims.among(missed.map(|one| one.claims).collect())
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

/// Compares whom the blocks that require one of `claims` suspect, with and without the rows of this command.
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

/// Records sources that a login or a block has shown, and logs out whom they leave without a proof.
pub fn record_name_sources(change_set: &mut ChangeSet<'_>, sources: &[NameSource]) -> Result<(), Abort> {
    let unproven = add_sources(change_set, sources, false)?;
    log_out(change_set, unproven.logins)
}

/// While an address is blocked, records that each custom scope may have a user name, before and after this command.
/// No login can tell otherwise: its account may be one without.
pub(crate) fn keep_scopes(change_set: &mut ChangeSet<'_>) -> Result<(), Abort> {
    let (before, after) = (change_set.view, &change_set.after());
    if address_blocks(after)?.is_empty() || !replay::has(before, Feature::StrictBlocks)? {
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

/// If an operator says that an address is in `upn`, and no login has had one there, requires each client to get that claim once.
pub(super) fn expect_upn(change_set: &mut ChangeSet<'_>, required: AddressClaims) -> Result<(), Abort> {
    let claims = AddressClaims::UPN;
    let known = name_sources(change_set.view)?;
    let was_sent = known
        .all
        .iter()
        .any(|one| !one.is_presumed && !one.client.id.is_empty() && one.claims.covers(claims));
    if required == AddressClaims::ALL || !required.covers(claims) || was_sent {
        return Ok(());
    }
    let unknown =
        known.clients.into_iter().map(|one| LoginClient { issuer: one.issuer, ..LoginClient::default() });
    record_name_sources(
        change_set,
        &Vec::from_iter(unknown.map(|client| NameSource { client, claims, is_presumed: false })),
    )
}
