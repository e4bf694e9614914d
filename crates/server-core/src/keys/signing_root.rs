//! The record of the root that signs issuers.

use std::ops::Deref;

use certus_ca::store::{StoreError, View};
use certus_ca::{ClusterState, RootRecord};
use certus_pki::Sha256;

/// The record of the root that signs issuers, with what is needed to decrypt its key.
#[derive(Clone, Debug)]
pub struct SigningRoot {
    record: RootRecord,
    /// The hash of the root key to which the sealed root data key on the managers' disks is bound (as
    /// associated data). After a rotation this is the former root.
    pub data_key: Sha256,
    /// True while a rotation waits for the company to sign this root.
    pub(crate) is_awaited: bool,
    /// True while a rotation waits for other programs to load the CRL of this root.
    pub awaits_lists: bool,
}

impl SigningRoot {
    pub fn new(record: RootRecord, data_key: Sha256) -> SigningRoot {
        SigningRoot { record, data_key, is_awaited: false, awaits_lists: false }
    }

    /// Returns true if an issuer that can wait should not be signed now.
    pub fn defers_issuers(&self) -> bool {
        self.is_offline() || self.is_awaited || self.awaits_lists
    }
}

impl Deref for SigningRoot {
    type Target = RootRecord;

    fn deref(&self) -> &RootRecord {
        &self.record
    }
}

/// Returns the root that signs issuers; `None` before the cluster is initialised.
pub fn active_root(view: &dyn View) -> Result<Option<SigningRoot>, StoreError> {
    let Some(record) = certus_ca::signing_root(view)? else { return Ok(None) };
    let rotation = certus_ca::root_rotation(view)?;
    let data_key = rotation.map_or(record.key_hash, |rotation| rotation.data_key);
    Ok(Some(SigningRoot::new(record, data_key)))
}

/// Returns the cluster's state together with the root that signs issuers.
pub fn signing_root(view: &dyn View) -> Result<Option<(ClusterState, SigningRoot)>, StoreError> {
    let Some((cluster, mut root)) = certus_ca::cluster_state(view)?.zip(active_root(view)?) else {
        return Ok(None);
    };
    root.is_awaited = certus_ca::company(view, cluster.last_at)?.is_some_and(|company| company.is_awaited);
    root.awaits_lists = certus_ca::root_awaiting_lists(view)?.is_some();
    Ok(Some((cluster, root)))
}

/// Returns the root that a rotation has replaced, while that can be undone.
pub fn former_root(view: &dyn View) -> Result<Option<SigningRoot>, StoreError> {
    let Some(rotation) = certus_ca::root_rotation(view)? else { return Ok(None) };
    let Some(replaced) = rotation.replaced else { return Ok(None) };
    Ok(certus_ca::root(view, &replaced)?.map(|record| SigningRoot::new(record, rotation.data_key)))
}
