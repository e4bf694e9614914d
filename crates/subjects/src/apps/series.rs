//! Finds the certificate that a new certificate replaces. A series has one owner, one set of SANs and one key type: a
//! server may have an RSA and an ECDSA certificate, and several hosts may have the same name.

use certus_pki::{CertId, Feature};

use super::{
    SERIES, ServiceCert, ServiceRequest, last_of_series, series_key, service_cert, token_series_key,
};
use crate::cluster::replay;
use crate::decision::{Abort, ChangeSet};
use crate::tokens;

/// Makes `cert` the last of its series, and returns the previous certificate.
pub(super) fn append(
    change_set: &mut ChangeSet<'_>,
    request: &ServiceRequest,
    cert: CertId,
) -> Result<Option<ServiceCert>, Abort> {
    change_set
        .put(SERIES.at(series_key(&request.holder, &request.names, request.public_key.key_type())), &cert);
    Ok(last_of_series(change_set.view, request)?)
}

/// Makes `cert` the last of its token's series, if that token has a secret URL. Many clients of such a URL create an account
/// at each run, so this returns the token's previous certificate if the account has no certificate to renew.
pub(super) fn append_to_token(
    change_set: &mut ChangeSet<'_>,
    request: &ServiceRequest,
    cert: CertId,
) -> Result<Option<ServiceCert>, Abort> {
    let view = change_set.view;
    let Some(account) = request.holder.account() else { return Ok(None) };
    if !tokens::token_options(view, &account.token)?.has_secret_url
        || !replay::has(view, Feature::GrantedNames)?
    {
        return Ok(None);
    }
    let row = SERIES.at(token_series_key(&account.token, &request.names, request.public_key.key_type()));
    let last = row.get(view)?;
    change_set.put(row, &cert);
    match last {
        Some(last) if last_of_series(view, request)?.is_none() => Ok(service_cert(view, &last)?),
        _ => Ok(None),
    }
}
