//! Revokes a certificate of an application, or asks for its renewal.

use certus_pki::{CertId, Reason, SpiffeId};

use super::{
    REVOKED_SERVICE_KEYS, SERVICE_CERTS, ServiceCert, ServiceHolder, is_revoked_service_key, revoke_cert,
    revoke_stolen_keys, service_cert, service_certs_meant_by, stolen_accounts,
};
use crate::audit::ServiceEvent;
use crate::decision::{self, Abort, ChangeSet, Refusal, Reply, ServiceReply};
use crate::journal::{self, Receipt};

pub fn request_renewal(
    change_set: &mut ChangeSet<'_>,
    cert: &CertId,
    by: &SpiffeId,
) -> Result<ServiceReply, Abort> {
    change_set.require_active(by)?;
    let record =
        ServiceCert { renewal_requested_at: Some(change_set.at), ..existing_cert(change_set, cert)? };
    change_set.put(SERVICE_CERTS.at(cert), &record);
    if record.holder.parent().is_some() {
        change_set.wake_watchers();
    }
    decision::audit_service(change_set, by, ServiceEvent::RenewalRequested { cert: *cert });
    Ok(ServiceReply::RenewalRequested { cert: *cert })
}

pub fn existing_cert(change_set: &ChangeSet<'_>, cert: &CertId) -> Result<ServiceCert, Abort> {
    let record = service_cert(change_set.view, cert)?;
    Ok(record.ok_or(Refusal::UnknownCertificate { cert: *cert })?)
}

/// Revokes a certificate at an operator's request. Returns `None` if it is not an application's certificate.
pub(crate) fn revoke_by_operator(
    change_set: &mut ChangeSet<'_>,
    cert: &CertId,
    reason: Reason,
    by: &SpiffeId,
) -> Result<Option<Reply>, Abort> {
    let is_meant = |receipt: &Receipt| receipt.cert == *cert && !receipt.origin.is_own();
    let record = service_cert(change_set.view, cert)?;
    let (node, names) = record.as_ref().map(ServiceCert::owner).unwrap_or_default();
    if let Some(record) = record {
        let is_theft = reason == Reason::KeyCompromise && change_set.has_safe_defaults()?;
        // The key and the account may still be in use although this certificate was revoked for another reason.
        let has_account = matches!(record.holder, ServiceHolder::Account { .. });
        let is_known = is_revoked_service_key(change_set.view, &record.key_hash)?;
        if record.revoked.is_some() && is_theft && (has_account || !is_known) {
            change_set.put(REVOKED_SERVICE_KEYS.at(record.key_hash), cert);
            revoke_stolen_keys(change_set, &[record.key_hash], reason, &[])?;
        } else {
            revoke_record(change_set, record.clone(), reason)?;
        }
        if is_theft {
            stolen_accounts(change_set, &[record])?;
        }
    } else if journal::revoke_by_receipt(change_set, None, reason, is_meant)?.is_empty() {
        return Ok(None);
    }
    change_set.audit_revocation(by, (*cert, reason), node, names)?;
    let revision = change_set.next_epoch().revision;
    Ok(Some(Reply::Service(ServiceReply::Revoked { cert: *cert, revision })))
}

/// Revokes all valid certificates with a name or an e-mail address. Each gets its own audit record.
pub fn revoke_named(
    change_set: &mut ChangeSet<'_>,
    name: &str,
    reason: Reason,
    by: &SpiffeId,
) -> Result<ServiceReply, Abort> {
    change_set.require_active(by)?;
    let records = service_certs_meant_by(change_set.view, name, change_set.at)?;
    let (certs, keys): (Vec<_>, Vec<_>) = records.iter().map(|record| (record.cert, record.key_hash)).unzip();
    for record in &records {
        revoke_cert(change_set, record.clone(), reason);
        let (node, names) = record.owner();
        change_set.audit_revocation(by, (record.cert, reason), node, names)?;
    }
    revoke_stolen_keys(change_set, &keys, reason, &certs)?;
    if reason == Reason::KeyCompromise {
        stolen_accounts(change_set, &records)?;
    }
    Ok(ServiceReply::NameRevoked { certs, revision: change_set.next_epoch().revision })
}

pub fn revoke_record(
    change_set: &mut ChangeSet<'_>,
    record: ServiceCert,
    reason: Reason,
) -> Result<(), Abort> {
    let cert = record.cert;
    let key_hash = record.key_hash;
    if let Some((since, reason)) = record.revoked {
        let what = format!("certificate {}", cert.serial);
        return Err(Refusal::AlreadyRevoked { what, since, reason }.into());
    }
    revoke_cert(change_set, record, reason);
    revoke_stolen_keys(change_set, &[key_hash], reason, &[cert])
}
