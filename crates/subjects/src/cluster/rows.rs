//! The rows of the cluster as a whole.

use certus_pki::Delta;

use super::{ClusterConstants, Counters, FeaturesInUse, LifeCycleState, PublicUrls, Since, TimeCorrection};
use crate::tables::rows;

rows! {
    CONSTANTS: ClusterConstants = "founding";
    COUNTERS: Counters = "counters";
    FEATURES: FeaturesInUse = "features";
    /// Exists once the cluster uses the feature `life-cycle`.
    LIFE_CYCLE: LifeCycleState = "life cycle";
    PUBLIC_URLS: PublicUrls = "public urls";
    /// The changes for watchers, by revision.
    CHANGES[u64]: Delta = Table::Changes;
    /// By the revision at which a single manager resumed: the counters before that revision.
    RESUMED[u64]: Counters = "resumed/";
    /// By the number of the correction's entry in the audit log.
    TIME_CORRECTIONS[u64]: TimeCorrection = "time correction/";
    LAST_BACKUP: Since = "last backup";
}
