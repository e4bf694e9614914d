//! Writes the rows of blocks and suspensions, which every withdrawal leaves.

use certus_pki::{Feature, Reason, SpiffeId};

use super::ChangeSet;
use crate::plan::Abort;
use crate::read::replay;
use crate::read::{self, Credential};
use crate::record::{Block, BlockTarget, Suspension};
use crate::store::Table;
use crate::tables::key;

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
    let row = key::block(&block.target);
    for subject in &block.subjects {
        change_set.mark(Table::Meta, [key::blocks_of_subject(subject), row.clone()].concat());
    }
    change_set.put(Table::Meta, row, block);
}

pub(super) fn put_suspension(change_set: &mut ChangeSet<'_>, credential: Credential, suspension: Suspension) {
    change_set.put(Table::Meta, key::suspension(credential, suspension.incident), &suspension);
}

/// Records that the incident of this command suspends `credential`.
pub(super) fn suspend(change_set: &mut ChangeSet<'_>, credential: Credential) {
    if let Some(incident) = change_set.incident {
        put_suspension(change_set, credential, Suspension { incident, confirmed: None });
    }
}
