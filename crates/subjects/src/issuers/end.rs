//! Retires and distrusts issuers.

use certus_pki::{Certificate, Change, Sha256, SpiffeId, UnixTime};

use super::{
    ISSUER_CERTS, ISSUER_ENDS, ISSUERS, IssuerCert, IssuerEnd, IssuerPurpose, IssuerRecord, IssuerView,
    LOST_ISSUERS, SERVICE_ISSUERS, SHARED_KEYS, ServiceIssuer, SharedKey, all_issuers, issuer_certs,
    service_issuer, service_issuers,
};
use crate::cluster::replay;
use crate::decision::{Abort, ChangeSet};
use crate::tables::Slash;

/// Distrusts the matching issuers of both purposes, unless already retired or distrusted. Returns their key hashes.
pub fn distrust_matching(
    change_set: &mut ChangeSet<'_>,
    matches: impl Fn(&IssuerView) -> bool,
) -> Result<Vec<Sha256>, Abort> {
    let mut distrusted = Vec::new();
    for one in all_issuers(change_set.view, change_set.at)? {
        if one.ended_at.is_none() && matches(&one) {
            end_trust(change_set, &one, true)?;
            distrusted.push(one.key_hash);
        }
    }
    Ok(distrusted)
}

/// Retires or distrusts an issuer.
pub(super) fn end_trust(
    change_set: &mut ChangeSet<'_>,
    issuer: &IssuerView,
    distrusted: bool,
) -> Result<(), Abort> {
    let key_hash = issuer.key_hash;
    match issuer.purpose {
        IssuerPurpose::Nodes => {
            if let Some(record) = super::issuer(change_set.view, &key_hash)? {
                change_set.change(Change::IssuerRemoved(key_hash));
                change_set.put(ISSUERS.at(key_hash), &IssuerRecord { active: false, ..record });
            }
        }
        IssuerPurpose::Services => {
            if let Some(record) = service_issuer(change_set.view, key_hash.key_id())? {
                change_set.put(SERVICE_ISSUERS.at(key_hash), &ServiceIssuer { active: false, ..record });
                // A new revision makes the managers sign new CRLs. Nodes do not know this issuer, and ignore the
                // change.
                change_set.change(Change::IssuerRemoved(key_hash));
            }
        }
    }
    change_set.put(ISSUER_ENDS.at(key_hash), &IssuerEnd { at: change_set.at, distrusted });
    Ok(())
}

/// Records a certificate of an issuer, so that the root's CRL can list it once the issuer is retired or distrusted.
pub fn remember_issuer_cert(change_set: &mut ChangeSet<'_>, certificate: &Certificate) {
    if replay::has_life_cycle(&change_set.cluster) {
        let row = ISSUER_CERTS.at((Slash(certificate.key_hash()), certificate.serial));
        change_set.put(row, &IssuerCert::of(certificate));
    }
}

/// Records the certificates of an issuer that a restore has lost.
pub fn recover_issuer_certs(
    change_set: &mut ChangeSet<'_>,
    issuer: &Sha256,
    owner: &Sha256,
    certs: &[IssuerCert],
) -> Result<(), Abort> {
    change_set.mark(LOST_ISSUERS.at((owner, issuer)));
    let known = issuer_certs(change_set.view, issuer, change_set.at)?;
    for cert in certs.iter().filter(|cert| !known.contains(cert)) {
        change_set.put(ISSUER_CERTS.at((Slash(issuer), cert.serial)), cert);
    }
    Ok(())
}

/// Deletes the shared keys of node issuers, because the managers destroy the root data key. The rows stay, because older
/// backups contain these keys together with the root's key.
pub(crate) fn unshare_keys_for_nodes(change_set: &mut ChangeSet<'_>) -> Result<(), Abort> {
    for issuer in all_issuers(change_set.view, change_set.at)? {
        if issuer.is_shared && issuer.purpose == IssuerPurpose::Nodes {
            change_set.put(SHARED_KEYS.at(issuer.key_hash), &SharedKey { sealed: Vec::new() });
        }
    }
    Ok(())
}

/// Distrusts a removed manager's issuers for applications, because their keys may be compromised.
pub fn distrust_service_issuers(
    change_set: &mut ChangeSet<'_>,
    manager: &SpiffeId,
    removed_at: UnixTime,
) -> Result<(), Abort> {
    let of_it =
        |issuer: &ServiceIssuer| issuer.active && issuer.manager == *manager && issuer.added_at <= removed_at;
    for issuer in service_issuers(change_set.view)?.into_iter().filter(of_it) {
        let record = ServiceIssuer { active: false, ..issuer };
        change_set.put(SERVICE_ISSUERS.at(record.key_hash), &record);
    }
    Ok(())
}
