//! Finds the certificate that a new one replaces. A series has one holder, one set of names and one type of key: a
//! server may have an RSA and an ECDSA certificate, and several hosts may have the same name.

use std::collections::BTreeMap;

use certus_pki::{CertId, Certificate, Feature};

use crate::command::ServiceRequest;
use crate::decide::ChangeSet;
use crate::plan::Abort;
use crate::read::{self, series_key};
use crate::record::ServiceCert;
use crate::store::Table;
use crate::tables::{get, key};

/// Makes `cert` the last of its series, and returns the one before.
pub(super) fn append(
    change_set: &mut ChangeSet<'_>,
    request: &ServiceRequest,
    cert: CertId,
) -> Result<Option<ServiceCert>, Abort> {
    change_set.put(
        Table::Meta,
        series_key(&request.holder, &request.names, request.public_key.key_type()),
        &cert,
    );
    Ok(read::last_of_series(change_set.view, request)?)
}

/// Makes `cert` the last of its token's series, if that token has a secret URL. Many of its clients create an account at
/// each run, so returns the certificate before if the account has none of its own to renew.
pub(super) fn append_to_token(
    change_set: &mut ChangeSet<'_>,
    request: &ServiceRequest,
    cert: CertId,
) -> Result<Option<ServiceCert>, Abort> {
    let view = change_set.view;
    let Some(account) = request.holder.account() else { return Ok(None) };
    if !read::token_options(view, &account.token)?.has_secret_url || !read::uses(view, Feature::GrantedNames)?
    {
        return Ok(None);
    }
    let row = read::token_series_key(&account.token, request);
    let last = get::<CertId>(view, Table::Meta, &row)?;
    change_set.put(Table::Meta, row, &cert);
    match last {
        Some(last) if read::last_of_series(view, request)?.is_none() => Ok(read::service_cert(view, &last)?),
        _ => Ok(None),
    }
}

/// Sorts the valid certificates of earlier versions into series. Those versions grouped them by the first name alone.
pub(in crate::decide) fn begin(change_set: &mut ChangeSet<'_>) -> Result<(), Abort> {
    let mut series: BTreeMap<Vec<u8>, Vec<ServiceCert>> = BTreeMap::new();
    for cert in read::live_service_certs(change_set.view, change_set.at)? {
        if let Ok(certificate) = Certificate::from_der(&cert.der) {
            series
                .entry(series_key(&cert.holder, &cert.names, certificate.public_key.key_type()))
                .or_default()
                .push(cert);
        }
    }
    for (row, mut certs) in series {
        // Of two certificates from the same second, the one that is not replaced is the later one.
        certs.sort_by_key(|cert| (cert.issued_at, cert.replaced_by.is_none()));
        let Some(last) = certs.pop() else { continue };
        change_set.put(Table::Meta, row, &last.cert);
        for cert in certs.into_iter().filter(|cert| cert.replaced_by.is_none()) {
            change_set.put(
                Table::Meta,
                key::service_cert(&cert.cert),
                &ServiceCert { replaced_by: Some(last.cert), ..cert },
            );
        }
        let successor =
            last.replaced_by.map(|id| read::service_cert(change_set.view, &id)).transpose()?.flatten();
        let type_of = |cert: &ServiceCert| {
            Certificate::from_der(&cert.der).ok().map(|parsed| parsed.public_key.key_type())
        };
        if successor.is_some_and(|successor| type_of(&successor) != type_of(&last)) {
            change_set.put(
                Table::Meta,
                key::service_cert(&last.cert),
                &ServiceCert { replaced_by: None, ..last },
            );
        }
    }
    Ok(())
}
