//! Features of the log and the state. A feature is used only after every manager has stated its support.
//!
//! A manager would stop at the first command that it cannot decode. So no feature is used before all managers
//! support it, and no manager that lacks it can join afterwards (`docs/internals/decisions/0011-features.md`).

use certus_pki::SpiffeId;
use certus_subjects::audit::Event;
use certus_subjects::cluster::{self, FEATURES, FeaturesInUse};
use certus_subjects::decision::{Abort, ChangeSet, Refusal, Reply};
use certus_subjects::managers;

use super::migration;

/// Enables a feature. `members` are the managers that confirmed their support. The command is refused if another
/// manager has joined since.
pub(super) fn use_feature(
    change_set: &mut ChangeSet<'_>,
    feature: &str,
    members: &[u64],
    by: &SpiffeId,
) -> Result<Reply, Abort> {
    change_set.require_manager(by)?;
    if !cluster::features(change_set.view)?.iter().any(|known| known == feature) {
        let all = managers::all_managers(change_set.view)?;
        let mut present = all.into_iter().filter(|manager| manager.removed_at.is_none());
        if let Some(unasked) = present.find(|manager| !members.contains(&manager.member)) {
            return Err(Refusal::FeatureUnknown { node: unasked.node, feature: feature.to_owned() }.into());
        }
        enable(change_set, feature)?;
        change_set.audit_by(by, Event::FeatureUsed { feature: feature.to_owned() });
    }
    Ok(Reply::FeatureUsed { feature: feature.to_owned() })
}

/// Records that a feature is in use, unless it is already.
pub(super) fn enable(change_set: &mut ChangeSet<'_>, feature: &str) -> Result<(), Abort> {
    let mut names = cluster::features(change_set.view)?;
    if names.iter().any(|known| known == feature) {
        return Ok(());
    }
    names.push(feature.to_owned());
    names.sort_unstable();
    change_set.put(FEATURES, &FeaturesInUse { names });
    migration::migrate(change_set, feature)
}
