//! Reads the state of the cluster as a whole, and the features that it uses.

use certus_pki::{Epoch, Feature, PublicUrl, UnixTime};

use super::{
    CONSTANTS, COUNTERS, ClusterState, Counters, FEATURES, FeaturesInUse, LAST_BACKUP, LIFE_CYCLE,
    PUBLIC_URLS, PublicUrls,
};
use crate::format::Document;
use crate::store::{StoreError, Table, View};
use crate::tables::decode;

/// Returns the cluster; `None` before it is initialised.
pub fn cluster_state(view: &dyn View) -> Result<Option<ClusterState>, StoreError> {
    let Some(constants) = CONSTANTS.get(view)? else {
        return Ok(None);
    };
    let counters: Counters = COUNTERS.required(view)?;
    Ok(Some(ClusterState {
        name: constants.name,
        settings: constants.settings,
        urls: public_urls(view)?,
        founded_at: constants.founded_at,
        epoch: counters.epoch,
        last_at: counters.last_at,
        life_cycle: LIFE_CYCLE.get(view)?,
    }))
}

/// Returns the public URL of the cluster's CRLs, if it has one.
pub fn public_url(view: &dyn View) -> Result<Option<PublicUrl>, StoreError> {
    Ok(public_urls(view)?.current)
}

fn public_urls(view: &dyn View) -> Result<PublicUrls, StoreError> {
    Ok(PUBLIC_URLS.get(view)?.unwrap_or_default())
}

/// Returns the current epoch; zero before the cluster is initialised.
pub fn epoch(view: &dyn View) -> Result<Epoch, StoreError> {
    let counters = COUNTERS.get(view)?;
    Ok(counters.map_or_else(Epoch::default, |counters| counters.epoch))
}

/// Returns the revision of the last change; zero before the cluster is initialised.
pub fn revision(view: &dyn View) -> Result<u64, StoreError> {
    Ok(epoch(view)?.revision)
}

/// Returns the names of the features in use; every manager supports them.
pub fn features(view: &dyn View) -> Result<Vec<String>, StoreError> {
    let in_use = FEATURES.get(view)?;
    Ok(in_use.map(|in_use| in_use.names).unwrap_or_default())
}

/// The newest format of a store that this version reads.
pub const NEWEST_STORE_FORMAT: u64 = FeaturesInUse::VERSION as u64 + 1;

/// Returns the store format that this row requires, if the row enables a feature that must lock older versions out.
pub fn store_format(table: Table, key: &[u8], value: &[u8]) -> Option<u64> {
    let row = FEATURES.is(table, key).then(|| decode::<FeaturesInUse>(table, value))?;
    Some(row.ok()?.version()).filter(|version| *version > 1).map(|version| u64::from(version) + 1)
}

/// Returns the time of the last backup, if one is recorded.
pub fn last_backup(view: &dyn View) -> Result<Option<UnixTime>, StoreError> {
    Ok(LAST_BACKUP.get(view)?.map(|since| since.at))
}

/// Returns true if the log may contain entries that need `feature`.
pub fn uses(view: &dyn View, feature: Feature) -> Result<bool, StoreError> {
    let Some(row) = view.get(FEATURES.table, &FEATURES.key)? else { return Ok(false) };
    FeaturesInUse::has(&row, feature.name())
        .map_err(|error| StoreError { table: Table::Meta, what: error.to_string() })
}
