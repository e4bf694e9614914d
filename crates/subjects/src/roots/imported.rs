//! Reads the imported CA and its certificates.

use std::collections::BTreeSet;

use certus_pki::{CertId, SerialPart, Sha256, UnixTime};

use super::{ADOPTED_CA, ADOPTED_CERTS, ADOPTED_ISSUERS, AdoptedCa, AdoptedCert, AdoptedIssuer};
use crate::issuers;
use crate::store::{StoreError, Table, View};
use crate::tables::{Cursor, Page, page_of};

/// Returns the CA outside the cluster whose certificates nodes accept, if there is one.
pub fn adopted_ca(view: &dyn View) -> Result<Option<AdoptedCa>, StoreError> {
    ADOPTED_CA.get(view)
}

/// Returns the certificate of the imported CA with this issuer and serial.
pub fn adopted_cert(view: &dyn View, cert: &CertId) -> Result<Option<AdoptedCert>, StoreError> {
    ADOPTED_CERTS.at(cert).get(view)
}

/// Returns the imported CA with this key, if the cluster publishes its CRL.
pub fn adopted_issuer(view: &dyn View, key_hash: &Sha256) -> Result<Option<AdoptedIssuer>, StoreError> {
    ADOPTED_ISSUERS.at(key_hash).get(view)
}

/// Returns the imported CAs whose CRLs the cluster publishes.
pub fn adopted_issuers(view: &dyn View) -> Result<Vec<AdoptedIssuer>, StoreError> {
    ADOPTED_ISSUERS.span().all(view)
}

/// Lists the certificates of the imported CA, by issuer and serial.
pub fn adopted_certs(
    view: &dyn View,
    after: Option<&Cursor>,
    limit: usize,
) -> Result<Page<AdoptedCert>, StoreError> {
    page_of(view, ADOPTED_CERTS, after, limit)
}

/// Returns the certificates of the imported CA with this name, or whose serial is or
/// matches `name`, at most `limit`.
pub fn find_adopted_certs(view: &dyn View, name: &str, limit: usize) -> Result<Vec<AdoptedCert>, StoreError> {
    let serial = name.parse().ok();
    let part = SerialPart::read(name);
    let mut found = ADOPTED_CERTS.span().filter(view, |cert| {
        let own = cert.cert.serial;
        cert.has_name(name) || serial == Some(own) || part.as_ref().is_some_and(|part| part.is_of(&own))
    })?;
    found.truncate(limit);
    Ok(found)
}

/// Returns the keys of the imported CAs whose certificates are all revoked or expired at `now`, and of the CAs below them.
pub fn untrusted_adopted_issuers(view: &dyn View, now: UnixTime) -> Result<BTreeSet<Sha256>, StoreError> {
    let issuers = adopted_issuers(view)?;
    let cas = issuers
        .iter()
        .map(|issuer| issuers::parse_stored(Table::Meta, &issuer.der))
        .collect::<Result<Vec<_>, _>>()?;
    let mut certs_of_cas = Vec::new();
    for ca in cas.iter().filter(|ca| ca.issuer_der != ca.subject_der) {
        let mut certs = find_adopted_certs(view, ca.common_name(), usize::MAX)?;
        certs.retain(|cert| {
            cas.iter().any(|above| above.key_hash() == cert.cert.issuer && above.subject_der == ca.issuer_der)
        });
        certs_of_cas.extend((!certs.is_empty()).then(|| (ca.key_hash(), certs)));
    }
    let mut untrusted = BTreeSet::new();
    // Each round reaches one level further down.
    for _ in &certs_of_cas {
        for (key, certs) in &certs_of_cas {
            if certs.iter().all(|cert| {
                cert.revoked.is_some() || cert.not_after < now || untrusted.contains(&cert.cert.issuer)
            }) {
                untrusted.insert(*key);
            }
        }
    }
    Ok(untrusted)
}
