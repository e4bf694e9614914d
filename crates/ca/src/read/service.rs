//! Reads services: tokens, ACME accounts, validations, issuers and certificates.

use std::ops::Bound;

use certus_pki::{CertId, KeyType, San, Serial, SerialPart, Sha256, TokenId, UnixTime};

use super::page::{Cursor, Page, page_of_meta};
use crate::command::ServiceRequest;
use crate::limits::{CHUNK, PAGE_MAX, ROWS_AT_ONCE, ROWS_READ_MAX};
use crate::record::{
    AccountId, AuthorizationId, AuthorizationOutcome, NameProof, OrderId, ServiceAccount, ServiceCert,
    ServiceHolder, ServiceIssuer, ServiceToken, TokenName, TokenOptions,
};
use crate::store::{StoreError, Table, View};
use crate::tables::{
    META_SERVICE_ACCOUNT, META_SERVICE_CERT, META_SERVICE_EXPIRY, META_SERVICE_ISSUER, META_SERVICE_TOKEN,
    decode, get, get_required, key, walk, walk_meta,
};

/// Returns the token for services with this id.
pub fn service_token(view: &dyn View, token: &TokenId) -> Result<Option<ServiceToken>, StoreError> {
    get(view, Table::Meta, &key::service_token(token))
}

/// Returns the options of a token for services. Other tokens have none.
pub fn token_options(view: &dyn View, token: &TokenId) -> Result<TokenOptions, StoreError> {
    Ok(get(view, Table::Meta, &key::token_options(token))?.unwrap_or_default())
}

/// Returns the names and the IP ranges that the accounts of `token` may have.
pub fn token_names(view: &dyn View, token: &ServiceToken) -> Result<Vec<TokenName>, StoreError> {
    Ok(TokenName::join(&token.names, &token_options(view, &token.token)?.ranges))
}

/// Lists the tokens for services by id.
pub fn service_tokens(
    view: &dyn View,
    after: Option<&Cursor>,
    limit: usize,
) -> Result<Page<ServiceToken>, StoreError> {
    page_of_meta(view, META_SERVICE_TOKEN, after, limit)
}

/// Returns the ACME account with this id, even if it has ended.
pub fn service_account(view: &dyn View, id: &AccountId) -> Result<Option<ServiceAccount>, StoreError> {
    get(view, Table::Meta, &key::service_account(id))
}

/// Returns the ACME account with this key, even if it has ended.
pub fn service_account_by_key(view: &dyn View, key_hash: &Sha256) -> Result<Option<AccountId>, StoreError> {
    get(view, Table::Meta, &key::service_account_key(key_hash))
}

/// Lists the ACME accounts by id.
pub fn service_accounts(
    view: &dyn View,
    after: Option<&Cursor>,
    limit: usize,
) -> Result<Page<ServiceAccount>, StoreError> {
    page_of_meta(view, META_SERVICE_ACCOUNT, after, limit)
}

/// Returns the validations of a name by an account.
pub fn name_proof(view: &dyn View, account: &AccountId, name: &San) -> Result<Option<NameProof>, StoreError> {
    get(view, Table::Meta, &key::service_proof(account, name))
}

/// Returns the outcome of an authorization. It is deleted once both the order and the validation have
/// expired.
pub fn authorization(
    view: &dyn View,
    id: &AuthorizationId,
) -> Result<Option<AuthorizationOutcome>, StoreError> {
    get(view, Table::Meta, &key::authorization(id))
}

/// Returns the authorization in which an account last validated a name.
pub fn proven_by(
    view: &dyn View,
    account: &AccountId,
    name: &San,
) -> Result<Option<AuthorizationId>, StoreError> {
    get(view, Table::Meta, &key::proven_by(account, name))
}

/// Returns the certificate whose order named the certificate `id` in `replaces` (RFC 9773 §5).
pub fn service_successor(view: &dyn View, id: &CertId) -> Result<Option<ServiceCert>, StoreError> {
    match get::<CertId>(view, Table::Meta, &key::service_successor(id))? {
        Some(successor) => service_cert(view, &successor),
        None => Ok(None),
    }
}

/// Returns the issuers of all managers for services, also former ones, by key.
pub fn service_issuers(view: &dyn View) -> Result<Vec<ServiceIssuer>, StoreError> {
    let mut issuers = Vec::new();
    let to = key::after_prefix(META_SERVICE_ISSUER);
    let from = Bound::Included(META_SERVICE_ISSUER);
    let to = Bound::Excluded(&to[..]);
    walk(view, Table::Meta, from, to, CHUNK, |(_, value)| {
        issuers.push(decode(Table::Meta, &value)?);
        Ok(true)
    })?;
    Ok(issuers)
}

/// Returns the issuer for services with this key identifier: the first 20 bytes of its key's hash (RFC 7093
/// §2).
pub fn service_issuer(view: &dyn View, key_id: &[u8]) -> Result<Option<ServiceIssuer>, StoreError> {
    if key_id.len() != 20 {
        return Ok(None);
    }
    let from = [META_SERVICE_ISSUER, key_id].concat();
    let row = view.scan(Table::Meta, Bound::Included(&from), Bound::Unbounded, 1)?.pop();
    row.filter(|(key, _)| key.starts_with(&from)).map(|(_, value)| decode(Table::Meta, &value)).transpose()
}

/// Returns the certificate of a service with this issuer and serial.
pub fn service_cert(view: &dyn View, id: &CertId) -> Result<Option<ServiceCert>, StoreError> {
    get(view, Table::Meta, &key::service_cert(id))
}

/// Returns the certificate that was issued for an order.
pub fn service_cert_of_order(
    view: &dyn View,
    account: &AccountId,
    order: &OrderId,
) -> Result<Option<ServiceCert>, StoreError> {
    match get::<CertId>(view, Table::Meta, &key::service_order(account, order))? {
        Some(id) => get_required(view, Table::Meta, &key::service_cert(&id)).map(Some),
        None => Ok(None),
    }
}

/// Returns the certificate that the one for `request` would replace.
pub(crate) fn last_of_series(
    view: &dyn View,
    request: &ServiceRequest,
) -> Result<Option<ServiceCert>, StoreError> {
    let row = series_key(&request.holder, &request.names, request.public_key.key_type());
    get::<CertId>(view, Table::Meta, &row)?.map_or(Ok(None), |last| service_cert(view, &last))
}

/// Returns the row key of a series. An entry of a worker has one series, even if its names or its key type
/// change.
pub(crate) fn series_key(holder: &ServiceHolder, names: &[San], key_type: KeyType) -> Vec<u8> {
    let of = |text: String| key::service_series(&Sha256::of(text.as_bytes()));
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
pub(crate) fn token_series_key(token: &TokenId, request: &ServiceRequest) -> Vec<u8> {
    named_series_key(&format!("token {token}"), &request.names, request.public_key.key_type())
}

fn named_series_key(holder: &str, names: &[San], key_type: KeyType) -> Vec<u8> {
    let mut names: Vec<String> = names.iter().map(ToString::to_string).collect();
    names.sort_unstable();
    let key_type = match key_type {
        KeyType::Rsa(_) => "rsa",
        KeyType::P256 | KeyType::P384 => "ecdsa",
        KeyType::Ed25519 => "ed25519",
    };
    key::service_series(&Sha256::of(format!("{holder} {key_type} {}", names.join(" ")).as_bytes()))
}

/// Returns true if a certificate for this key was revoked for `keyCompromise`.
pub fn is_revoked_service_key(view: &dyn View, key_hash: &Sha256) -> Result<bool, StoreError> {
    Ok(view.get(Table::Meta, &key::service_revoked_key(key_hash))?.is_some())
}

/// Returns the newest certificate with this name, or those whose serial is or matches `name`, at most
/// `limit`.
pub fn find_service_certs(view: &dyn View, name: &str, limit: usize) -> Result<Vec<ServiceCert>, StoreError> {
    for name in name.parse::<San>().iter().map(San::to_string).chain([name.to_owned()]) {
        if let Some(id) = get::<CertId>(view, Table::Meta, &key::service_name(&name))? {
            return get_required(view, Table::Meta, &key::service_cert(&id)).map(|cert| vec![cert]);
        }
    }
    let whole = name.parse::<Serial>().ok();
    let part = SerialPart::read(name);
    if whole.is_none() && part.is_none() {
        return Ok(Vec::new());
    }
    let mut found = Vec::new();
    if let Some(serial) = whole {
        let for_workloads = super::issuers(view)?.into_iter().map(|issuer| issuer.key_hash);
        for issuer in service_issuers(view)?.into_iter().map(|issuer| issuer.key_hash).chain(for_workloads) {
            found.extend(service_cert(view, &CertId { issuer, serial })?);
        }
    }
    if let Some(part) = part.filter(|_| found.is_empty()) {
        let to = key::after_prefix(META_SERVICE_CERT);
        let from = Bound::Included(META_SERVICE_CERT);
        let to = Bound::Excluded(&to[..]);
        walk(view, Table::Meta, from, to, CHUNK, |(row, value)| {
            if part.is_of(&key::cert_at_end(Table::Meta, &row)?.serial) {
                found.push(decode(Table::Meta, &value)?);
            }
            Ok(found.len() < limit)
        })?;
    }
    found.truncate(limit);
    Ok(found)
}

/// Returns all certificates with this name that are neither revoked nor expired at `now`. The case of a common name
/// counts, because programs take `Ann` and `ann` for different users.
pub fn service_certs_called(
    view: &dyn View,
    name: &str,
    now: UnixTime,
) -> Result<Vec<ServiceCert>, StoreError> {
    let san = name.parse::<San>().ok();
    let mut is_known = false;
    for name in san.iter().map(San::to_string).chain([name.to_owned()]) {
        is_known |= view.get(Table::Meta, &key::service_name(&name))?.is_some();
    }
    let mut all = if is_known { super::live_service_certs(view, now)? } else { Vec::new() };
    all.retain(|cert| {
        san.as_ref().is_some_and(|san| cert.names.contains(san))
            || cert.holder.own_name().is_some_and(|own| own == name)
    });
    Ok(all)
}

/// Returns the valid certificates that have this e-mail address, in any case, as a SAN or as their common name.
pub fn service_certs_with_address(
    view: &dyn View,
    address: &str,
    now: UnixTime,
) -> Result<Vec<ServiceCert>, StoreError> {
    let address = address.to_lowercase();
    let mut all = super::live_service_certs(view, now)?;
    all.retain(|cert| cert.holder.addresses().contains(&address));
    Ok(all)
}

/// Returns true if a certificate that is not revoked has replaced `cert`, directly or through others.
pub fn has_successor(view: &dyn View, cert: &ServiceCert) -> Result<bool, StoreError> {
    let mut next = cert.replaced_by;
    while let Some(successor) = next.map(|id| service_cert(view, &id)).transpose()?.flatten() {
        if successor.revoked.is_none() {
            return Ok(true);
        }
        next = successor.replaced_by;
    }
    Ok(false)
}

/// A filter for certificates of services. The default selects all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceCertFilter {
    /// Only certificates that are neither revoked nor expired at this time.
    pub live_at: Option<UnixTime>,
    /// Only certificates that no other one has replaced.
    pub newest: bool,
    /// Only revoked certificates.
    pub revoked: bool,
    /// Only certificates that expire before this time.
    pub expiring_before: Option<UnixTime>,
    /// Only certificates with a name that has this prefix.
    pub prefix: String,
}

impl ServiceCertFilter {
    fn matches(&self, cert: &ServiceCert) -> bool {
        self.live_at.is_none_or(|at| cert.is_live(at))
            && (!self.newest || cert.replaced_by.is_none())
            && (!self.revoked || cert.revoked.is_some())
            && cert.all_names().any(|name| name.starts_with(&self.prefix))
    }
}

/// Lists certificates of services by expiry, earliest first. A page reads a limited number of rows, so one with a
/// cursor may be short.
pub fn service_certs(
    view: &dyn View,
    filter: &ServiceCertFilter,
    after: Option<&Cursor>,
    limit: usize,
) -> Result<Page<ServiceCert>, StoreError> {
    let limit = limit.clamp(1, PAGE_MAX);
    let edge = |at: UnixTime| [META_SERVICE_EXPIRY, &key::time(at)].concat();
    let from = filter.live_at.map_or_else(|| META_SERVICE_EXPIRY.to_vec(), edge);
    let to = filter.expiring_before.map_or_else(|| key::after_prefix(META_SERVICE_EXPIRY), edge);
    let mut last = after.map(|cursor| cursor.as_bytes().to_vec()).filter(|last| *last >= from);
    let mut items = Vec::new();
    let mut read = 0;
    while items.len() < limit && read < ROWS_READ_MAX {
        let start = last.as_deref().map_or(Bound::Included(&from[..]), Bound::Excluded);
        // An invalid cursor beyond the end returns no rows.
        if last.as_ref().is_some_and(|last| *last >= to) {
            return Ok(Page { items, next: None });
        }
        let rows = view.scan(Table::Meta, start, Bound::Excluded(&to), ROWS_AT_ONCE)?;
        let is_end = rows.len() < ROWS_AT_ONCE;
        for (row, _) in rows {
            if items.len() == limit {
                return Ok(Page { items, next: last.map(Cursor::from_bytes) });
            }
            let id = key::cert_at_end(Table::Meta, &row)?;
            let cert: ServiceCert = get_required(view, Table::Meta, &key::service_cert(&id))?;
            items.extend(filter.matches(&cert).then_some(cert));
            last = Some(row);
            read += 1;
        }
        if is_end {
            return Ok(Page { items, next: None });
        }
    }
    Ok(Page { items, next: last.map(Cursor::from_bytes) })
}

/// Returns true if the cluster has ever made a token for services, or a certificate for one.
pub fn serves_services(view: &dyn View) -> Result<bool, StoreError> {
    let mut is_found = false;
    for prefix in [META_SERVICE_TOKEN, META_SERVICE_CERT] {
        walk_meta(view, prefix, &[], |_| {
            is_found = true;
            Ok(false)
        })?;
    }
    Ok(is_found)
}
