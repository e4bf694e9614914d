//! Writes the rows of blocks and suspensions, which every withdrawal leaves.

use certus_pki::{Feature, Reason, SpiffeId};

use super::ChangeSet;
use crate::plan::Abort;
use crate::read::{self, Credential, replay};
use crate::record::{Block, BlockTarget, Suspension};
use crate::tables::Slash;
use crate::tables::blocks::{BLOCKED_SUBJECTS, BLOCKS};
use crate::tables::incidents::SUSPENSIONS;

/// Returns the block for an id that the current command sets; `None` without the feature.
pub(super) fn block_for_id(
    change_set: &ChangeSet<'_>,
    id: &SpiffeId,
    reason: Reason,
) -> Result<Option<Block>, Abort> {
    if !replay::has(change_set.view, Feature::Withdrawals)? {
        return Ok(None);
    }
    let by = change_set.by.clone().unwrap_or_else(|| id.clone());
    Ok(Some(read::new_block(change_set.view, BlockTarget::Id(id.clone()), by, change_set.at, reason)?))
}

pub(super) fn put_block(change_set: &mut ChangeSet<'_>, block: &Block) {
    for subject in &block.subjects {
        change_set.mark(BLOCKED_SUBJECTS.at((Slash(subject), BLOCKS.at(&block.target))));
    }
    change_set.put(BLOCKS.at(&block.target), block);
}

pub(super) fn put_suspension(change_set: &mut ChangeSet<'_>, credential: Credential, suspension: Suspension) {
    change_set.put(SUSPENSIONS.at((Slash(credential), suspension.incident)), &suspension);
}

/// Records that the incident of this command suspends `credential`.
pub(super) fn suspend(change_set: &mut ChangeSet<'_>, credential: Credential) {
    if let Some(incident) = change_set.incident {
        put_suspension(change_set, credential, Suspension { incident, confirmed: None });
    }
}
