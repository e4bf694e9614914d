//! The rules of earlier versions, which apply only when their log entries are replayed (I2).
//!
//! A manager enables all features of the baseline before it decides anything, so these functions return true for every
//! new entry. Never change what happens if they return false: `tests/golden` has logs with the states that they led to.

use certus_pki::Feature;

use super::{ClusterState, uses};
use crate::store::{StoreError, View};

/// Returns false for a log entry from before `feature`, which must be a baseline feature.
pub fn has(view: &dyn View, feature: Feature) -> Result<bool, StoreError> {
    uses(view, feature)
}

/// Returns false for an entry from before the feature `life-cycle`. Reads no row.
pub fn has_life_cycle(cluster: &ClusterState) -> bool {
    cluster.life_cycle.is_some()
}
