//! Reads the changes that a watcher lacks.

use certus_pki::{Change, Delta, Epoch, UnixTime};

use super::{CHANGES, Counters, RESUMED, cluster_state, epoch};
use crate::limits::PAGE_MAX;
use crate::store::{StoreError, Table, View};
use crate::tables::decode;

/// The changes that a watcher lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Deltas {
    /// No changes: the watcher is current, or ahead of this manager.
    UpToDate,
    /// The changes, in order and without a gap. More may follow.
    Changed(Vec<Delta>),
    /// The changes are no longer stored, or the watcher has another generation: it needs the whole bundle.
    TooOld,
}

/// The state of a single manager's data after an older copy was restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoredCopy {
    /// The last epoch in the older copy.
    pub known: Epoch,
    /// The time of the copy's last change. Later changes are lost.
    pub until: UnixTime,
}

/// Reads the changes after `since`, at most `limit`.
pub fn deltas_since(view: &dyn View, since: Epoch, limit: usize) -> Result<Deltas, StoreError> {
    let now = epoch(view)?;
    if since >= now {
        return Ok(Deltas::UpToDate);
    }
    if since.generation != now.generation {
        return Ok(Deltas::TooOld);
    }

    let limit = limit.clamp(1, PAGE_MAX);
    let rows = CHANGES.span().since(since.revision + 1).scan(view, None, limit)?;
    let deltas = rows.iter().map(|(_, value)| decode::<Delta>(Table::Changes, value));
    let deltas: Vec<Delta> = deltas.collect::<Result<_, _>>()?;
    let Some(first) = deltas.first() else { return Ok(Deltas::TooOld) };
    // Revisions that a single manager skipped have no changes.
    let follows = first.epoch.revision == since.revision + 1
        || gap_before(view, first.epoch.revision)?.is_some_and(|before| before.epoch <= since);
    Ok(if follows { Deltas::Changed(deltas) } else { Deltas::TooOld })
}

/// Returns whether the trusted roots changed after `since`. Also true if not all changes since then can be read.
pub fn roots_changed_since(view: &dyn View, since: Epoch) -> Result<bool, StoreError> {
    let limit = PAGE_MAX;
    let is_replaced = |change: &Change| matches!(change, Change::RootsReplaced(_));
    Ok(match deltas_since(view, since, limit)? {
        Deltas::UpToDate => false,
        Deltas::TooOld => true,
        Deltas::Changed(deltas) => {
            deltas.len() == limit || deltas.iter().flat_map(|delta| &delta.changes).any(is_replaced)
        }
    })
}

/// Returns the counters before the gap that ends at `revision`; `None` if there is no gap.
fn gap_before(view: &dyn View, revision: u64) -> Result<Option<Counters>, StoreError> {
    RESUMED.at(revision).get(view)
}

/// Returns the restored state if this manager has lost `reported`, the epoch that a node enforces. Nodes learn
/// epochs from managers only, so a reported epoch has existed.
pub fn restored_copy(view: &dyn View, reported: Epoch) -> Result<Option<RestoredCopy>, StoreError> {
    let Some(cluster) = cluster_state(view)? else { return Ok(None) };
    if reported > cluster.epoch {
        return Ok(Some(RestoredCopy { known: cluster.epoch, until: cluster.last_at }));
    }
    if reported.generation != cluster.epoch.generation {
        return Ok(None);
    }
    let Some(before) = RESUMED.span().since(reported.revision + 1).first(view)? else { return Ok(None) };
    let lost = before.epoch.generation == reported.generation && before.epoch < reported;
    Ok(lost.then_some(RestoredCopy { known: before.epoch, until: before.last_at }))
}
