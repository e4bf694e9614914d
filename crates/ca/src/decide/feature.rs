//! Features of the log and the state: one is used only after every manager has stated that it supports it.
//!
//! A manager would stop at the first command that it cannot decode. So no feature is used before all managers
//! support it, and no manager without it can join afterwards (`docs/internals/decisions/0011-features.md`).

mod migration;

use certus_pki::SpiffeId;

use super::ChangeSet;
use crate::command::Reply;
use crate::plan::Abort;
use crate::read;
use crate::record::Event;
use crate::record::meta::FeaturesInUse;
use crate::refusal::Refusal;
use crate::tables::cluster::FEATURES;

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
    change_set.put(FEATURES, &FeaturesInUse { names });
    migration::migrate(change_set, feature)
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
