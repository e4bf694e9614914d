//! The rows of the table `Meta` that no other crate reads.

use certus_pki::Feature;
use certus_pki::{ClusterName, Epoch, Sha256, UnixTime};

use crate::command::Settings;
use crate::format::{Document, Malformed, Persist};

/// The constants of a cluster, set when it is initialised.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x19, fixed(founded_at))]
pub(crate) struct ClusterConstants {
    pub(crate) name: ClusterName,
    pub(crate) settings: Settings,
    pub(crate) founded_at: UnixTime,
}

/// The counters that grow with every change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x1a, fixed(last_at))]
pub(crate) struct Counters {
    pub(crate) epoch: Epoch,
    pub(crate) last_at: UnixTime,
}

/// The end of the audit chain. Separate from [`Counters`], because a refusal changes only this (I8).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x1b)]
pub(crate) struct AuditHead {
    pub(crate) count: u64,
    pub(crate) hash: Sha256,
}

/// The features that the log and the state may use, in order of their names.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub(crate) struct FeaturesInUse {
    pub(crate) names: Vec<String>,
}

/// An older version would ignore the rows of blocks, and apply log entries by its own rules. So `withdrawals`, and each
/// feature after the baseline, gives this row a version that it cannot read, also in a backup.
impl Document for FeaturesInUse {
    const KIND: u8 = 0x1f;
    const VERSION: u8 = 3;

    fn version(&self) -> u8 {
        let raises =
            |feature: &&Feature| **feature == Feature::Withdrawals || **feature > Feature::LAST_OF_BASELINE;
        let is_used = |feature: &&Feature| self.names.iter().any(|name| name == feature.name());
        Feature::KNOWN.iter().filter(raises).filter(is_used).fold(1, |version, _| version + 1)
    }
}

impl FeaturesInUse {
    /// Returns true if an encoded row has `name`. It allocates nothing, because each command asks several times.
    pub(crate) fn has(row: &[u8], name: &str) -> Result<bool, Malformed> {
        let (_, mut from) = FeaturesInUse::fields(row)?;
        let mut is_found = false;
        for _ in 0..from.length("a list", crate::limits::ITEMS_MAX)? {
            is_found |= from.bytes("text")? == name.as_bytes();
        }
        from.end().map(|()| is_found)
    }
}
