//! Deletes the record of an expired certificate, with the rows that its issuance has written.

use certus_pki::{CertId, Certificate, UnixTime};

use super::{
    DEPENDENTS, ORDERS, SERIES, SERVED, SERVICE_CERTS, SERVICE_CERTS_BY_EXPIRY, SERVICE_NAMES, SUCCESSORS,
    ServiceCert, ServiceHolder, series_key, token_series_key, with_any_name,
};
use crate::cluster::Since;
use crate::decision::ChangeSet;
use crate::store::{StoreError, View};
use crate::tables::Slash;

/// Deletes a certificate that expired before `cutoff`. All others that did so must follow.
pub(crate) fn delete_cert(
    change_set: &mut ChangeSet<'_>,
    record: &ServiceCert,
    cutoff: UnixTime,
) -> Result<(), StoreError> {
    let ServiceCert { cert, not_after, ref holder, ref names, .. } = *record;
    let view = change_set.view;
    change_set.delete(SERVICE_CERTS.at(cert));
    change_set.delete(SERVICE_CERTS_BY_EXPIRY.at((not_after, cert)));
    if !SERVED.exists(view)? {
        change_set.put(SERVED, &Since { at: change_set.at });
    }
    if let ServiceHolder::Account { account, order } = holder {
        change_set.delete(ORDERS.at((account, order)));
        change_set.delete(SUCCESSORS.at(cert));
    }
    if let Some(worker) = holder.parent() {
        change_set.delete(DEPENDENTS.at((Slash(worker), not_after, cert)));
    }
    for name in record.all_names() {
        if SERVICE_NAMES.at(&name).get(view)? == Some(cert) {
            // An earlier certificate may have a longer lifetime.
            match remaining_with(view, &name, cutoff)? {
                Some(other) => change_set.put(SERVICE_NAMES.at(&name), &other),
                None => change_set.delete(SERVICE_NAMES.at(&name)),
            }
        }
    }
    if let Ok(certificate) = Certificate::from_der(&record.der) {
        let key_type = certificate.public_key.key_type();
        let of_token = holder.account().map(|account| token_series_key(&account.token, names, key_type));
        for series in of_token.into_iter().chain([series_key(holder, names, key_type)]) {
            if SERIES.at(series).get(view)? == Some(cert) {
                change_set.delete(SERIES.at(series));
            }
        }
    }
    Ok(())
}

/// Returns the certificate with exactly this name that expires last, unless it is revoked or expired before `cutoff`.
fn remaining_with(view: &dyn View, name: &str, cutoff: UnixTime) -> Result<Option<CertId>, StoreError> {
    let others = with_any_name(view, [name.to_owned()], cutoff)?;
    let last = others.iter().rfind(|other| other.all_names().any(|own| own == name)).map(|other| other.cert);
    Ok(last)
}
