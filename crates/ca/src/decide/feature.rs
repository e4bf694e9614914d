//! Features of the log and the state: one is used only after every manager has stated that it supports it.
//!
//! A manager would stop at the first command that it cannot decode. So no feature is used before all managers
//! support it, and no manager without it can join afterwards (`docs/internals/decisions/0011-features.md`).

use certus_pki::{Feature, SpiffeId};

use super::{ChangeSet, block, incident, journal, withdraw, withdrawal_rows};
use crate::command::Reply;
use crate::limits::LISTED_AFTER_EXPIRY;
use crate::plan::Abort;
use crate::read::{self, AnyToken};
use crate::record::meta::FeaturesInUse;
use crate::record::{Event, LifeCycleState};
use crate::refusal::Refusal;
use crate::store::Table;
use crate::tables::{META_FEATURES, META_LIFE_CYCLE, key};

/// Puts a feature into use. `members` are the managers that confirmed the feature; a manager that joined
/// later has not.
pub(super) fn use_feature(
    change_set: &mut ChangeSet<'_>,
    feature: &str,
    members: &[u64],
    by: &SpiffeId,
) -> Result<Reply, Abort> {
    change_set.require_manager(by)?;
    if !read::features(change_set.view)?.iter().any(|known| known == feature) {
        let all = read::managers(change_set.view)?;
        let mut present = all.into_iter().filter(|manager| manager.removed_at.is_none());
        if let Some(unasked) = present.find(|manager| !members.contains(&manager.member)) {
            return Err(Refusal::FeatureUnknown { node: unasked.node, feature: feature.to_owned() }.into());
        }
        enable(change_set, feature)?;
        change_set.audit(Some(by.clone()), Event::FeatureUsed { feature: feature.to_owned() }, None);
    }
    Ok(Reply::FeatureUsed { feature: feature.to_owned() })
}

/// Records that a feature is in use, unless it is already.
pub(super) fn enable(change_set: &mut ChangeSet<'_>, feature: &str) -> Result<(), Abort> {
    let mut names = read::features(change_set.view)?;
    if names.iter().any(|known| known == feature) {
        return Ok(());
    }
    names.push(feature.to_owned());
    names.sort_unstable();
    change_set.put(Table::Meta, META_FEATURES.to_vec(), &FeaturesInUse { names });
    if feature == Feature::Withdrawals.name() {
        read::implied_blocks(change_set.view, change_set.at)?
            .iter()
            .for_each(|one| withdrawal_rows::put_block(change_set, one));
        return incident::begin(change_set);
    }
    if feature == Feature::StrictBlocks.name() {
        for (node, thief) in read::replaced_after_theft(change_set.view)? {
            block::hand_over::take_id(change_set, &node, &thief);
        }
    }
    if feature == Feature::Journal.name() {
        journal::begin(change_set);
    }
    if feature == Feature::LifeCycle.name() { begin_life_cycle(change_set) } else { Ok(()) }
}

/// Writes the rows that the feature `life-cycle` keeps from now on, for what exists already.
fn begin_life_cycle(change_set: &mut ChangeSet<'_>) -> Result<(), Abort> {
    let revocations = read::revocations_from(
        change_set.view,
        &change_set.cluster,
        change_set.cluster.last_at.minus(LISTED_AFTER_EXPIRY),
    )?;
    let longest_lifetime = change_set.cluster.longest_lifetime();
    let state =
        LifeCycleState { operator_lifetime: None, key_type: None, longest_lifetime, salts: Vec::new() };
    change_set.put(Table::Meta, META_LIFE_CYCLE.to_vec(), &state);
    change_set.cluster.life_cycle = Some(state);
    for revocation in revocations {
        change_set.put(Table::Meta, key::revocation(revocation.not_after, &revocation.cert), &revocation);
    }
    for token in read::open_tokens(change_set.view, change_set.at)? {
        match token {
            _ if token.withdrawn_since(change_set.view)?.is_some() => withdraw::token(change_set, token),
            AnyToken::Node(token) => change_set.index_token(token.expires_at, &token.token, true),
            AnyToken::Service(token) => change_set.index_token(token.expires_at, &token.token, true),
        }
    }
    super::service::series::begin(change_set)?;
    let Some(rotation) = read::root_rotation(change_set.view)? else { return Ok(()) };
    let before = rotation.before.into_iter().flat_map(|before| before.intermediates);
    for issuer in rotation.trusted.intermediates.into_iter().chain(before).filter(|ca| ca.path_len == Some(0))
    {
        withdraw::remember_issuer_cert(change_set, &issuer);
    }
    Ok(())
}

/// Refuses a new manager that does not support a feature in use.
pub(super) fn check_features(
    change_set: &ChangeSet<'_>,
    node: &SpiffeId,
    known: &[String],
) -> Result<(), Abort> {
    let unknown = read::features(change_set.view)?.into_iter().find(|feature| !known.contains(feature));
    match unknown {
        Some(feature) => Err(Refusal::FeatureUnknown { node: node.clone(), feature }.into()),
        None => Ok(()),
    }
}
