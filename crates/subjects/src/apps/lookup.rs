//! Finds the certificates of applications by their indexes.
//!
//! An index only narrows the candidates. Before the feature `safe-defaults`, all valid certificates are candidates.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use certus_pki::{CertId, San, Sha256, TokenId, UnixTime};

use super::{
    ACCOUNTS, INDEXED, ORDERS, SERVICE_CERTS, SERVICE_CERTS_BY_KEY, SERVICE_CERTS_BY_NAME,
    SERVICE_CERTS_BY_WARNING, SERVICE_NAMES, ServiceAccount, ServiceCert, live_service_certs,
};
use crate::store::{StoreError, View};
use crate::tables::Nul;

/// Returns all certificates with this name that are neither revoked nor expired at `now`. Common names are case-sensitive,
/// because applications treat `Ann` and `ann` as different users.
pub fn service_certs_called(
    view: &dyn View,
    name: &str,
    now: UnixTime,
) -> Result<Vec<ServiceCert>, StoreError> {
    let san = name.parse::<San>().ok();
    let mut is_known = false;
    let spellings = Vec::from_iter(san.iter().map(San::to_string).chain([name.to_owned()]));
    for name in &spellings {
        is_known |= SERVICE_NAMES.at(name).exists(view)?;
    }
    let mut all = if is_known { with_any_name(view, spellings, now)? } else { Vec::new() };
    all.retain(|cert| {
        san.as_ref().is_some_and(|san| cert.names.contains(san))
            || cert.holder.own_name().is_some_and(|candidate| candidate == name)
    });
    Ok(all)
}

/// Returns the valid certificates that have this e-mail address as a SAN or as their common name, ignoring case.
pub fn service_certs_with_address(
    view: &dyn View,
    address: &str,
    now: UnixTime,
) -> Result<Vec<ServiceCert>, StoreError> {
    let address = address.to_lowercase();
    let mut all = with_any_name(view, [address.clone()], now)?;
    all.retain(|cert| cert.holder.addresses().contains(&address));
    Ok(all)
}

/// Returns the valid certificates that an operator means by a name or an e-mail address, the newest first.
pub fn service_certs_meant_by(
    view: &dyn View,
    name: &str,
    now: UnixTime,
) -> Result<Vec<ServiceCert>, StoreError> {
    let mut certs = match name.contains('@') {
        true => service_certs_with_address(view, name, now)?,
        false => service_certs_called(view, name, now)?,
    };
    certs.sort_by_key(|cert| (cert.replaced_by.is_some(), Reverse(cert.issued_at)));
    Ok(certs)
}

/// Returns valid certificates by expiry, among them all that have one of `names`.
pub fn with_any_name(
    view: &dyn View,
    names: impl IntoIterator<Item = String>,
    now: UnixTime,
) -> Result<Vec<ServiceCert>, StoreError> {
    if !INDEXED.exists(view)? {
        return live_service_certs(view, now);
    }
    let mut ids = BTreeSet::new();
    for name in BTreeSet::from_iter(names.into_iter().map(|name| name.to_lowercase())) {
        for row in SERVICE_CERTS_BY_NAME.under(Nul(name)).since(now).keys(view) {
            ids.insert(row?.cert()?);
        }
    }
    by_expiry(view, ids, now)
}

/// Returns the valid certificates that have one of `keys`, by expiry.
pub(super) fn with_any_key(
    view: &dyn View,
    keys: &BTreeSet<Sha256>,
    now: UnixTime,
) -> Result<Vec<ServiceCert>, StoreError> {
    let mut certs = match INDEXED.exists(view)? {
        true => {
            let rows = keys.iter().flat_map(|key| SERVICE_CERTS_BY_KEY.under(key).keys(view));
            by_expiry(view, rows.map(|row| row?.cert()).collect::<Result<_, _>>()?, now)?
        }
        false => live_service_certs(view, now)?,
    };
    certs.retain(|cert| keys.contains(&cert.key_hash));
    Ok(certs)
}

/// Returns the ACME accounts that `tokens` have created, unless they were deactivated.
pub fn accounts_of(view: &dyn View, tokens: &BTreeSet<TokenId>) -> Result<Vec<ServiceAccount>, StoreError> {
    let mut accounts =
        tokens.iter().flat_map(|token| ACCOUNTS.under(token).values(view)).collect::<Result<Vec<_>, _>>()?;
    accounts.retain(|account| account.deactivated_at.is_none());
    Ok(accounts)
}

/// Returns the valid certificates of the ACME accounts that `tokens` have created, by expiry.
pub fn ordered_with(
    view: &dyn View,
    tokens: &BTreeSet<TokenId>,
    now: UnixTime,
) -> Result<Vec<ServiceCert>, StoreError> {
    let ids = tokens.iter().flat_map(|token| ORDERS.under(token).values(view));
    by_expiry(view, ids.collect::<Result<_, _>>()?, now)
}

/// Returns certificates that were valid at `valid_at`, by expiry. Among them are those of ACME accounts and the manually issued
/// ones that the status may report at `now`. For an issuer that `is_in_order`, time alone leads to a report.
pub fn possibly_due(
    view: &dyn View,
    valid_at: UnixTime,
    now: UnixTime,
    is_in_order: impl Fn(&Sha256) -> Result<bool, StoreError>,
) -> Result<Vec<ServiceCert>, StoreError> {
    if !INDEXED.exists(view)? {
        return live_service_certs(view, valid_at);
    }
    let mut ids = BTreeSet::new();
    let mut rest = SERVICE_CERTS_BY_WARNING.span();
    while let Some((first, _)) = rest.scan(view, None, 1)?.pop() {
        let issuer = first.cert()?.issuer;
        let before = is_in_order(&issuer)?.then_some(now);
        for row in SERVICE_CERTS_BY_WARNING.under(issuer).between(None, before).rows(view) {
            let (row, expiry) = row?;
            ids.extend((valid_at <= expiry.at).then_some(row.cert()?));
        }
        rest = SERVICE_CERTS_BY_WARNING.span().since((issuer, UnixTime::from_secs(i64::MAX)));
    }
    by_expiry(view, ids, valid_at)
}

fn by_expiry(
    view: &dyn View,
    ids: BTreeSet<CertId>,
    valid_at: UnixTime,
) -> Result<Vec<ServiceCert>, StoreError> {
    let mut certs =
        ids.into_iter().map(|id| SERVICE_CERTS.at(id).required(view)).collect::<Result<Vec<_>, _>>()?;
    certs.retain(|cert| cert.is_live(valid_at));
    certs.sort_by_key(|cert| cert.not_after);
    Ok(certs)
}
