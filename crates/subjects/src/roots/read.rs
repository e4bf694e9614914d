//! Reads the roots.

use certus_pki::{Root, Sha256, TrustedRoots};

use super::{ROOT_PLACES, ROOT_ROTATION, ROOTS, RootRecord, RootRotation};
use crate::store::{StoreError, Table, View};

/// Returns the URI of the PKCS#11 token to which the key of `root` was taken offline.
pub fn root_place(view: &dyn View, root: &Sha256) -> Result<Option<String>, StoreError> {
    Ok(ROOT_PLACES.at(root).get(view)?.map(|place| place.uri))
}

/// Returns the roots that nodes trust.
pub(crate) fn trusted_roots(view: &dyn View) -> Result<TrustedRoots, StoreError> {
    if let Some(rotation) = root_rotation(view)? {
        return Ok(rotation.trusted);
    }
    let active = all_roots(view)?.into_iter().filter(|root| root.active);
    let roots =
        active.map(|root| Root::from_der(&root.der).map_err(broken_root)).collect::<Result<_, _>>()?;
    Ok(TrustedRoots { roots, intermediates: Vec::new() })
}

pub(super) fn broken_root(error: certus_pki::cert::CertificateError) -> StoreError {
    StoreError { table: Table::Roots, what: format!("cannot decode a root: {error}") }
}

/// Returns all roots, including previous ones, by key.
pub fn all_roots(view: &dyn View) -> Result<Vec<RootRecord>, StoreError> {
    ROOTS.span().all(view)
}

/// Returns the root that signs issuers, and that new tokens pin; none before the cluster is initialised.
pub fn signing_root(view: &dyn View) -> Result<Option<RootRecord>, StoreError> {
    match root_rotation(view)? {
        Some(rotation) => root(view, &rotation.signing),
        None => Ok(all_roots(view)?.into_iter().find(|root| root.active)),
    }
}

/// Returns the last root rotation, if there was one.
pub fn root_rotation(view: &dyn View) -> Result<Option<RootRotation>, StoreError> {
    ROOT_ROTATION.get(view)
}

/// Returns the root with this key.
pub fn root(view: &dyn View, key_hash: &Sha256) -> Result<Option<RootRecord>, StoreError> {
    ROOTS.at(key_hash).get(view)
}

/// Returns the root that signs, in a cluster that is initialised.
pub(crate) fn required_signing_root(view: &dyn View) -> Result<RootRecord, StoreError> {
    signing_root(view)?.ok_or_else(|| StoreError { table: Table::Roots, what: "no root signs".to_owned() })
}
