//! The expiries of the certificates that are no node's, for the outlook. Reading them takes a pass over all valid ones.

use std::collections::BTreeMap;

use certus_ca::store::{StoreError, View};
use certus_ca::{Holder, ServiceHolder};
use certus_pki::UnixTime;
use certus_pki::renewal::warning_by_hand_at;
use certus_server_core::state::survey::Survey;

/// The certificates of one kind.
pub(crate) struct OfKind {
    /// The name of the one that expires first.
    pub(crate) first: String,
    pub(crate) first_at: UnixTime,
    /// The expiry of each, and the time from which its renewal is late.
    pub(crate) times: Vec<(UnixTime, UnixTime)>,
}

pub(crate) type ByKind = BTreeMap<&'static str, OfKind>;

pub(crate) type Expiries = Survey<(), ByKind>;

pub(crate) fn read(view: &dyn View, now: UnixTime) -> Result<ByKind, StoreError> {
    let mut kinds = ByKind::new();
    for holder in certus_ca::holders_except_nodes(view, now)? {
        let Some((kind, not_after, renew_by)) = expiry_of(view, &holder)? else { continue };
        let new = || OfKind { first: holder.name(), first_at: not_after, times: Vec::new() };
        let kind = kinds.entry(kind).or_insert_with(new);
        if not_after < kind.first_at {
            (kind.first, kind.first_at) = (holder.name(), not_after);
        }
        kind.times.push((not_after, renew_by));
    }
    Ok(kinds)
}

/// Returns the kind of a certificate that is no node's, its expiry, and when its renewal is late; `None` if lists leave
/// it out.
fn expiry_of(
    view: &dyn View,
    holder: &Holder,
) -> Result<Option<(&'static str, UnixTime, UnixTime)>, StoreError> {
    Ok(match holder {
        Holder::Node(..) => None,
        Holder::Service(cert) if certus_ca::has_successor(view, cert)? => None,
        Holder::Service(cert) => Some(match cert.holder {
            ServiceHolder::Manual { .. } => {
                ("manual", cert.not_after, warning_by_hand_at(cert.issued_at, cert.not_after))
            }
            ServiceHolder::Program { .. } | ServiceHolder::Workload { .. } => {
                ("program", cert.not_after, cert.due_at())
            }
            ServiceHolder::Account { .. } | ServiceHolder::Pod { .. } | ServiceHolder::Manager(_) => {
                ("service", cert.not_after, cert.due_at())
            }
        }),
        Holder::Adopted(cert) => {
            Some(("adopted", cert.not_after, warning_by_hand_at(cert.issued_at, cert.not_after)))
        }
    })
}
