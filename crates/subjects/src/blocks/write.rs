//! Writes the rows of blocks. Every revocation of a node creates a block.

use certus_pki::{Feature, Reason, SpiffeId};

use super::{BLOCKED_SUBJECTS, BLOCKS, Block, BlockTarget, new_block};
use crate::cluster::replay;
use crate::decision::{Abort, ChangeSet};
use crate::tables::Slash;

/// Returns the block for an id that the current command sets; `None` without the feature `withdrawals`.
pub fn block_for_id(
    change_set: &ChangeSet<'_>,
    id: &SpiffeId,
    reason: Reason,
) -> Result<Option<Block>, Abort> {
    if !replay::has(change_set.view, Feature::Withdrawals)? {
        return Ok(None);
    }
    let by = change_set.by.clone().unwrap_or_else(|| id.clone());
    Ok(Some(new_block(change_set.view, BlockTarget::Id(id.clone()), by, change_set.at, reason)?))
}

pub fn put_block(change_set: &mut ChangeSet<'_>, block: &Block) {
    for subject in &block.subjects {
        change_set.mark(BLOCKED_SUBJECTS.at((Slash(subject), BLOCKS.at(&block.target))));
    }
    change_set.put(BLOCKS.at(&block.target), block);
}
