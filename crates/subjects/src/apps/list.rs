//! Lists the certificates of applications, page by page.

use std::collections::BTreeSet;

use certus_pki::UnixTime;

use super::{
    INDEXED, SERVICE_CERTS, SERVICE_CERTS_BY_EXPIRY, SERVICE_CERTS_BY_NAME, ServiceCert, ServiceHolder,
};
use crate::limits::ROWS_READ_MAX;
use crate::nodes::revocations_by_expiry;
use crate::store::{StoreError, View};
use crate::tables::{Cursor, Page, Span, page};

/// A filter for certificates of applications. The default selects all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceCertFilter {
    /// Only certificates that are neither revoked nor expired at this time.
    pub live_at: Option<UnixTime>,
    /// Only certificates that this kind of holder renews.
    pub held_by: Option<HeldBy>,
    /// Only revoked certificates.
    pub revoked: bool,
    /// Only certificates that are not revoked.
    pub unrevoked: bool,
    /// Only certificates that expire before this time.
    pub expiring_before: Option<UnixTime>,
    /// Only certificates that expire at this time or later.
    pub expiring_after: Option<UnixTime>,
    /// Only certificates with a name that has this prefix, ignoring case.
    pub prefix: String,
}

/// The kind of party that is responsible for renewing a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeldBy {
    /// An ACME client, a kubelet or a manager.
    Service,
    /// A worker, for an application or a workload.
    Worker,
    /// An operator.
    Person,
}

impl HeldBy {
    const fn of(holder: &ServiceHolder) -> HeldBy {
        match holder {
            ServiceHolder::Account { .. } | ServiceHolder::Pod { .. } | ServiceHolder::Manager(_) => {
                HeldBy::Service
            }
            ServiceHolder::Program { .. } | ServiceHolder::Workload { .. } => HeldBy::Worker,
            ServiceHolder::Manual { .. } => HeldBy::Person,
        }
    }
}

impl ServiceCertFilter {
    fn matches(&self, cert: &ServiceCert) -> bool {
        self.live_at.is_none_or(|at| cert.is_live(at))
            && self.held_by.is_none_or(|kind| kind == HeldBy::of(&cert.holder))
            && (!self.revoked || cert.revoked.is_some())
            && (!self.unrevoked || cert.revoked.is_none())
            && cert.all_names().any(|name| name.to_lowercase().starts_with(&self.prefix.to_lowercase()))
    }
}

/// Lists certificates of applications by expiry, earliest first. A page reads a limited number of rows, so it may be short
/// even if more pages follow.
pub fn service_certs(
    view: &dyn View,
    filter: &ServiceCertFilter,
    after: Option<&Cursor>,
    limit: usize,
) -> Result<Page<ServiceCert>, StoreError> {
    if filter.revoked
        && filter.expiring_after.is_some()
        && let Some(revoked) = revocations_by_expiry(view)?
    {
        return page(
            view,
            &[revoked.between(filter.expiring_after, filter.expiring_before)],
            after,
            limit,
            |row, _| Ok(SERVICE_CERTS.at(row.cert()?).get(view)?.filter(|cert| filter.matches(cert))),
        );
    }
    let all = SERVICE_CERTS_BY_EXPIRY
        .span()
        .between(filter.live_at.max(filter.expiring_after), filter.expiring_before);
    let spans = match with_prefix(view, filter)? {
        Some(rows) => rows
            .into_iter()
            .filter(|row| all.from <= row.from && all.to.as_ref().is_none_or(|to| row.from < *to))
            .collect(),
        None => vec![all],
    };
    page(view, &spans, after, limit, |row, _| {
        Ok(Some(SERVICE_CERTS.at(row.cert()?).required(view)?).filter(|cert| filter.matches(cert)))
    })
}

/// Returns the rows by expiry of the certificates that may have the prefix, in order. Returns `None` if the index of names
/// lacks some that the filter selects, or has so many that a page fills quickly without it.
fn with_prefix(view: &dyn View, filter: &ServiceCertFilter) -> Result<Option<Vec<Span<()>>>, StoreError> {
    let prefix = &filter.prefix;
    let may_be_revoked = filter.live_at.is_none() && !filter.unrevoked;
    if prefix.is_empty() || !prefix.is_ascii() || may_be_revoked || !INDEXED.exists(view)? {
        return Ok(None);
    }
    let rows = SERVICE_CERTS_BY_NAME.under(prefix.to_lowercase()).scan(view, None, ROWS_READ_MAX)?;
    // After the name, both indexes have the same key.
    let ends = rows.iter().filter_map(|(row, _)| row.key.last_chunk::<EXPIRY_KEY_BYTES>());
    let spans = BTreeSet::from_iter(ends).into_iter().map(|end| SERVICE_CERTS_BY_EXPIRY.raw(&end[..]).span());
    Ok((rows.len() < ROWS_READ_MAX).then(|| spans.collect()))
}

/// The length of a time, an issuer's hash and a serial in a key.
const EXPIRY_KEY_BYTES: usize = 8 + 32 + certus_pki::Serial::BYTES_MAX;
