//! Lets a single manager continue safely after a restart.
//!
//! The manager's data may be an older copy: a restored snapshot of the machine or a file backup. Nodes then know
//! revisions that the manager has lost. If it reused them for other changes, nodes would skip those changes, and a
//! revocation would be reported as enforced although no node enforces it. So the manager continues at a revision that
//! was never used, and records the gap. A node that reports a revision in the gap reveals that older data were
//! restored.

use certus_pki::{Delta, SpiffeId};
use certus_subjects::audit::Event;
use certus_subjects::cluster::{CHANGES, Counters, RESUMED};
use certus_subjects::decision::{Abort, ChangeSet, Reply};

use super::unused_revision;

pub(crate) fn resume(change_set: &mut ChangeSet<'_>, by: &SpiffeId) -> Result<Reply, Abort> {
    change_set.require_manager(by)?;
    let from = change_set.cluster.epoch;
    let to = certus_pki::Epoch { revision: unused_revision(change_set), ..from };
    // Only later changes are sent as deltas. A node that lacks an earlier change receives the whole bundle.
    change_set.delete_all(CHANGES.span())?;
    change_set.put(CHANGES.at(to.revision), &Delta { epoch: to, changes: Vec::new() });
    delete_oldest_gaps(change_set)?;
    let before = Counters { epoch: from, last_at: change_set.cluster.last_at };
    change_set.put(RESUMED.at(to.revision), &before);
    change_set.cluster.epoch = to;
    change_set.audit_by(by, Event::Resumed { from, to });
    Ok(Reply::Resumed { epoch: to })
}

/// Deletes the oldest gaps, to make room for one more.
fn delete_oldest_gaps(change_set: &mut ChangeSet<'_>) -> Result<(), Abort> {
    let kept = RESUMED.span().all(change_set.view)?.len();
    Ok(change_set.delete_first(&RESUMED.span(), (kept + 1).saturating_sub(GAPS_KEPT))?)
}

/// The number of recorded gaps: a node can reveal restored data over this many starts.
const GAPS_KEPT: usize = 64;
