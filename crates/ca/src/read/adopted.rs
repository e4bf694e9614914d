//! Reads the adopted CA and its certificates.

use std::ops::Bound;

use certus_pki::{CertId, SerialPart, Sha256};

use super::page::{Cursor, Page, page_of_meta};
use crate::limits::CHUNK;
use crate::record::{AdoptedCa, AdoptedCert, AdoptedIssuer};
use crate::store::{StoreError, Table, View};
use crate::tables::{
    META_ADOPTED_CA, META_ADOPTED_CERT, META_ADOPTED_ISSUER, decode, get, key, walk, walk_meta,
};

/// Returns the CA outside the cluster whose certificates nodes accept, if there is one.
pub fn adopted_ca(view: &dyn View) -> Result<Option<AdoptedCa>, StoreError> {
    get(view, Table::Meta, META_ADOPTED_CA)
}

/// Returns the certificate of the adopted CA with this issuer and serial.
pub fn adopted_cert(view: &dyn View, cert: &CertId) -> Result<Option<AdoptedCert>, StoreError> {
    get(view, Table::Meta, &key::adopted_cert(cert))
}

/// Returns the adopted CA with this key, if the cluster publishes its CRL.
pub fn adopted_issuer(view: &dyn View, key_hash: &Sha256) -> Result<Option<AdoptedIssuer>, StoreError> {
    get(view, Table::Meta, &key::adopted_issuer(key_hash))
}

/// Returns the adopted CAs whose CRLs the cluster publishes.
pub fn adopted_issuers(view: &dyn View) -> Result<Vec<AdoptedIssuer>, StoreError> {
    let mut all = Vec::new();
    walk_meta(view, META_ADOPTED_ISSUER, &[], |(_, value)| {
        all.push(decode(Table::Meta, &value)?);
        Ok(true)
    })?;
    Ok(all)
}

/// Lists the certificates of the adopted CA, by issuer and serial.
pub fn adopted_certs(
    view: &dyn View,
    after: Option<&Cursor>,
    limit: usize,
) -> Result<Page<AdoptedCert>, StoreError> {
    page_of_meta(view, META_ADOPTED_CERT, after, limit)
}

/// Returns the certificates of the adopted CA with this name, or whose serial is or
/// matches `name`, at most `limit`.
pub fn find_adopted_certs(view: &dyn View, name: &str, limit: usize) -> Result<Vec<AdoptedCert>, StoreError> {
    let serial = name.parse().ok();
    let part = SerialPart::read(name);
    let mut found = Vec::new();
    let to = key::after_prefix(META_ADOPTED_CERT);
    let from = Bound::Included(META_ADOPTED_CERT);
    let to = Bound::Excluded(&to[..]);
    walk(view, Table::Meta, from, to, CHUNK, |(_, value)| {
        let cert: AdoptedCert = decode(Table::Meta, &value)?;
        let own = cert.cert.serial;
        let is_it =
            cert.has_name(name) || serial == Some(own) || part.as_ref().is_some_and(|part| part.is_of(&own));
        found.extend(is_it.then_some(cert));
        Ok(found.len() < limit)
    })?;
    Ok(found)
}
