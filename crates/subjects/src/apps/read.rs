//! Reads ACME accounts, their validations, and the certificates of applications.

use std::collections::BTreeSet;

use certus_pki::{CertId, KeyType, San, Serial, SerialPart, Sha256, TokenId, UnixTime};

use super::{
    ACCOUNTS, ACCOUNTS_BY_KEY, AUTHORIZATIONS, AccountId, AuthorizationId, AuthorizationOutcome, NameProof,
    ORDERS, OrderId, PROOFS, PROVEN_BY, REVOKED_SERVICE_KEYS, SERIES, SERVED, SERVICE_CERTS,
    SERVICE_CERTS_BY_EXPIRY, SERVICE_NAMES, SUCCESSORS, SUSPENDED_ACCOUNTS, ServiceAccount, ServiceCert,
    ServiceHolder, ServiceRequest,
};
use crate::issuers::{self, service_issuers};
use crate::store::{StoreError, View};
use crate::tables::{Cursor, Key, Page, page_of};
use crate::tokens::SERVICE_TOKENS;

/// Returns the ACME account with this id, even if it was deactivated.
pub fn service_account(view: &dyn View, id: &AccountId) -> Result<Option<ServiceAccount>, StoreError> {
    ACCOUNTS.at(id).get(view)
}

/// Returns the ACME account with this key, even if it was deactivated.
pub fn service_account_by_key(view: &dyn View, key_hash: &Sha256) -> Result<Option<AccountId>, StoreError> {
    ACCOUNTS_BY_KEY.at(key_hash).get(view)
}

/// Lists the ACME accounts by id.
pub fn service_accounts(
    view: &dyn View,
    after: Option<&Cursor>,
    limit: usize,
) -> Result<Page<ServiceAccount>, StoreError> {
    page_of(view, ACCOUNTS, after, limit)
}

/// Returns the validations of a name by an account.
pub fn name_proof(view: &dyn View, account: &AccountId, name: &San) -> Result<Option<NameProof>, StoreError> {
    PROOFS.at((account, name)).get(view)
}

/// Returns the outcome of an authorization. It is deleted once both the order and the validation have
/// expired.
pub fn authorization(
    view: &dyn View,
    id: &AuthorizationId,
) -> Result<Option<AuthorizationOutcome>, StoreError> {
    AUTHORIZATIONS.at(id).get(view)
}

/// Returns the authorization in which an account last validated a name.
pub fn proven_by(
    view: &dyn View,
    account: &AccountId,
    name: &San,
) -> Result<Option<AuthorizationId>, StoreError> {
    PROVEN_BY.at((account, name)).get(view)
}

/// Returns the certificate whose order named the certificate `id` in `replaces` (RFC 9773 §5).
pub fn service_successor(view: &dyn View, id: &CertId) -> Result<Option<ServiceCert>, StoreError> {
    match SUCCESSORS.at(id).get(view)? {
        Some(successor) => service_cert(view, &successor),
        None => Ok(None),
    }
}

/// Returns the application certificate with this issuer and serial.
pub fn service_cert(view: &dyn View, id: &CertId) -> Result<Option<ServiceCert>, StoreError> {
    SERVICE_CERTS.at(id).get(view)
}

/// Returns the certificate that was issued for an order.
pub fn service_cert_of_order(
    view: &dyn View,
    account: &AccountId,
    order: &OrderId,
) -> Result<Option<ServiceCert>, StoreError> {
    match ORDERS.at((account, order)).get(view)? {
        Some(id) => SERVICE_CERTS.at(&id).required(view).map(Some),
        None => Ok(None),
    }
}

/// Returns the certificate that `request` would replace: the last of its series.
pub(super) fn last_of_series(
    view: &dyn View,
    request: &ServiceRequest,
) -> Result<Option<ServiceCert>, StoreError> {
    let series = series_key(&request.holder, &request.names, request.public_key.key_type());
    SERIES.at(series).get(view)?.map_or(Ok(None), |last| service_cert(view, &last))
}

/// Returns the row key of a series. An entry in a worker's configuration stays in one series, even if its SANs or its key
/// type change.
pub fn series_key(holder: &ServiceHolder, names: &[San], key_type: KeyType) -> Sha256 {
    let of = |text: String| Sha256::of(text.as_bytes());
    let holder = match holder {
        ServiceHolder::Account { account, .. } => format!("account {account}"),
        ServiceHolder::Manager(manager) => format!("manager {}", manager.id),
        ServiceHolder::Pod { pod, service_account } => format!("pod {pod} {service_account}"),
        ServiceHolder::Manual { subject, .. } => format!("manual {}", Sha256::of(subject)),
        ServiceHolder::Program { node, entry } => return of(format!("program {} {entry}", node.id)),
        ServiceHolder::Workload { node, workload } => return of(format!("workload {} {workload}", node.id)),
    };
    named_series_key(&holder, names, key_type)
}

/// Returns the row key of the series that all accounts of `token` share.
pub(super) fn token_series_key(token: &TokenId, names: &[San], key_type: KeyType) -> Sha256 {
    named_series_key(&format!("token {token}"), names, key_type)
}

fn named_series_key(holder: &str, names: &[San], key_type: KeyType) -> Sha256 {
    let mut names: Vec<String> = names.iter().map(ToString::to_string).collect();
    names.sort_unstable();
    let key_type = match key_type {
        KeyType::Rsa(_) => "rsa",
        KeyType::P256 | KeyType::P384 => "ecdsa",
        KeyType::Ed25519 => "ed25519",
    };
    Sha256::of(format!("{holder} {key_type} {}", names.join(" ")).as_bytes())
}

/// Returns true if a certificate for this key was revoked for `keyCompromise`.
pub(super) fn is_revoked_service_key(view: &dyn View, key_hash: &Sha256) -> Result<bool, StoreError> {
    REVOKED_SERVICE_KEYS.at(key_hash).exists(view)
}

/// Returns the newest certificate with the name `name`. Otherwise returns up to `limit` certificates whose serial matches
/// `name` in full or in part.
pub fn find_service_certs(view: &dyn View, name: &str, limit: usize) -> Result<Vec<ServiceCert>, StoreError> {
    for name in name.parse::<San>().iter().map(San::to_string).chain([name.to_owned()]) {
        if let Some(id) = SERVICE_NAMES.at(&name).get(view)? {
            return SERVICE_CERTS.at(&id).required(view).map(|cert| vec![cert]);
        }
    }
    let whole = name.parse::<Serial>().ok();
    let part = SerialPart::read(name);
    if whole.is_none() && part.is_none() {
        return Ok(Vec::new());
    }
    let for_workloads = issuers::node_issuers(view)?.into_iter().map(|issuer| issuer.key_hash);
    let all = service_issuers(view)?.into_iter().map(|issuer| issuer.key_hash).chain(for_workloads);
    let (all, mut found) = (BTreeSet::from_iter(all), Vec::new());
    if let Some(serial) = whole {
        for issuer in &all {
            found.extend(service_cert(view, &CertId { issuer: *issuer, serial })?);
        }
    }
    if let Some(part) = part.filter(|_| found.is_empty()) {
        for row in all.iter().flat_map(|issuer| SERVICE_CERTS.like(view, issuer, &part)).take(limit) {
            found.push(row?.required(view)?);
        }
    }
    found.truncate(limit);
    Ok(found)
}

/// Returns true if a certificate that is not revoked has replaced `cert`, directly or through others.
pub fn has_successor(view: &dyn View, cert: &ServiceCert) -> Result<bool, StoreError> {
    let mut next = cert.replaced_by;
    while let Some(id) = next {
        // An archived successor counts, because its own successors can no longer be found.
        match service_cert(view, &id)?.filter(|successor| successor.revoked.is_some()) {
            Some(revoked) => next = revoked.replaced_by,
            None => return Ok(true),
        }
    }
    Ok(false)
}

/// Returns true if the cluster has ever created EAB credentials or issued an application's certificate.
pub fn serves_services(view: &dyn View) -> Result<bool, StoreError> {
    Ok(!SERVICE_TOKENS.span().is_empty(view)?
        || !SERVICE_CERTS.span().is_empty(view)?
        || SERVED.exists(view)?)
}

/// Returns the time at which an account was suspended; `None` if it is not suspended.
pub fn suspended_since(view: &dyn View, account: &AccountId) -> Result<Option<UnixTime>, StoreError> {
    Ok(SUSPENDED_ACCOUNTS.at(account).get(view)?.map(|since| since.at))
}

/// Returns the accounts that were suspended and not confirmed, including those that were deactivated since.
pub fn suspended_accounts(view: &dyn View) -> Result<Vec<AccountId>, StoreError> {
    let mut accounts = Vec::new();
    for row in SUSPENDED_ACCOUNTS.span().keys(view) {
        accounts.extend(ACCOUNTS.raw(row?.suffix()).get(view)?.map(|account| account.id));
    }
    Ok(accounts)
}

/// Returns the application certificates that are neither revoked nor expired at `now`, by expiry.
pub fn live_service_certs(view: &dyn View, now: UnixTime) -> Result<Vec<ServiceCert>, StoreError> {
    let mut live = each_live_service_cert(view, now)?.collect::<Result<Vec<_>, _>>()?;
    live.sort_by_cached_key(|cert| (cert.not_after, cert.cert).encode());
    Ok(live)
}

/// Reads the same certificates one by one, by id. Neighbours share a page of the store, which has only a small cache.
pub fn each_live_service_cert(
    view: &dyn View,
    now: UnixTime,
) -> Result<impl Iterator<Item = Result<ServiceCert, StoreError>>, StoreError> {
    let ids = SERVICE_CERTS_BY_EXPIRY.span().since(now).keys(view).map(|row| row?.cert());
    Ok(live_among(view, ids.collect::<Result<_, _>>()?, now))
}

/// Reads those of the certificates that are valid at `now`, by id.
pub(super) fn live_among(
    view: &dyn View,
    ids: BTreeSet<CertId>,
    now: UnixTime,
) -> impl Iterator<Item = Result<ServiceCert, StoreError>> {
    let live = move |id| Ok(service_cert(view, &id)?.filter(|cert| cert.is_live(now)));
    ids.into_iter().map(live).filter_map(Result::transpose)
}

/// Returns the ACME accounts that were not deactivated.
pub fn accounts(view: &dyn View) -> Result<Vec<ServiceAccount>, StoreError> {
    ACCOUNTS.span().filter(view, |account| account.deactivated_at.is_none())
}
