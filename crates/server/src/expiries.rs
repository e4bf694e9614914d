//! The expiries of the certificates, for the outlook. Reading them takes a pass over all valid ones.

use std::collections::BTreeMap;

use certus_ca::store::{StoreError, View};
use certus_ca::{Holder, NodeRecord, ServiceHolder};
use certus_pki::renewal::warning_by_hand_at;
use certus_pki::{Role, UnixTime};
use certus_server_core::state::survey::Survey;
use certus_server_core::state::view::Connected;
use certus_wire::traffic::serial_end;

/// The kind that the nodes of each role count for.
const ROLES: [(Role, &str); 3] =
    [(Role::Worker, "worker"), (Role::Manager, "manager"), (Role::Client, "operator")];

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

pub(crate) fn read(view: &dyn View, connected: &Connected, now: UnixTime) -> Result<ByKind, StoreError> {
    let mut kinds = ByKind::new();
    let mut add = |kind, not_after, renew_by, name: &dyn Fn() -> String| {
        let kind = kinds.entry(kind).or_insert_with(|| OfKind {
            first: name(),
            first_at: not_after,
            times: Vec::new(),
        });
        if not_after < kind.first_at {
            (kind.first, kind.first_at) = (name(), not_after);
        }
        kind.times.push((not_after, renew_by));
    };
    let due =
        BTreeMap::from_iter(certus_ca::due(view, now, usize::MAX, |due| Ok(Some((due.node, due.renew_by))))?);
    for (role, kind) in ROLES {
        for node in certus_ca::active_of_role(view, role)? {
            // An operator has no deadline.
            if let Some(not_after) = expiry_of_node(view, &node, connected)?
                && (role != Role::Client || now <= not_after)
            {
                add(kind, not_after, due.get(&node.identity).copied().unwrap_or(not_after), &|| {
                    node.identity.id.to_string()
                });
            }
        }
    }
    for holder in certus_ca::holders_except_nodes(view, now)? {
        if let Some((kind, not_after, renew_by)) = expiry_of(view, &holder)? {
            add(kind, not_after, renew_by, &|| holder.name());
        }
    }
    Ok(kinds)
}

/// Returns the expiry of a node's newest certificate; `None` if lists leave it out.
fn expiry_of_node(
    view: &dyn View,
    node: &NodeRecord,
    connected: &Connected,
) -> Result<Option<UnixTime>, StoreError> {
    Ok(match connected.get(&node.identity) {
        // Each certificate is on another page of the store. A revocation would have ended the stream.
        Some(presence)
            if presence.not_after > 0 && presence.serial_end == serial_end(&node.newest.serial) =>
        {
            Some(UnixTime::from_secs(presence.not_after))
        }
        None if certus_ca::is_transient_node(view, node)? => None,
        _ => certus_ca::cert(view, &node.newest)?
            .filter(|cert| cert.revoked.is_none())
            .map(|cert| cert.not_after),
    })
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
            ServiceHolder::Manual { .. } => ("manual", cert.not_after, cert.warns_at()),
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
