//! Reads nodes, their certificates, and the revocations of all kinds of certificates.

use certus_pki::{CertId, Grant, Revocation, Role, SpiffeId, UnixTime};

use super::{
    CERTS, CERTS_BY_NODE, CertRecord, FORGOTTEN, NODES, NodeRecord, NodeState, REVOKED, REVOKED_BY_EXPIRY,
};
use crate::cluster::{self, ClusterState, replay};
use crate::limits::PLAN_TOLERANCE;
use crate::store::{StoreError, View};
use crate::tables::{Nul, Slash, Span};

/// Returns the revocations of certificates that expire at `from` or later.
pub fn revocations_from(
    view: &dyn View,
    cluster: &ClusterState,
    from: UnixTime,
) -> Result<Vec<Revocation>, StoreError> {
    let span = match replay::has_life_cycle(cluster) {
        true => REVOKED_BY_EXPIRY.span().since(from),
        false => REVOKED.span(),
    };
    span.filter(view, |revocation| revocation.not_after >= from)
}

/// Returns the index of the revocations of all kinds; `None` if the cluster does not keep it yet. It may lack expired ones.
pub(crate) fn revocations_by_expiry(view: &dyn View) -> Result<Option<Span<Revocation>>, StoreError> {
    let cluster = cluster::cluster_state(view)?;
    Ok(cluster.filter(replay::has_life_cycle).map(|_| REVOKED_BY_EXPIRY.span()))
}

/// Returns the node with this identity.
pub fn node(view: &dyn View, identity: &SpiffeId) -> Result<Option<NodeRecord>, StoreError> {
    let record = NODES.at(identity).get(view)?;
    // The row's key does not contain the cluster's name.
    Ok(record.filter(|record| record.identity == *identity))
}

/// Returns the certificate with this issuer and serial.
pub fn cert(view: &dyn View, id: &CertId) -> Result<Option<CertRecord>, StoreError> {
    CERTS.at(id).get(view)
}

/// Returns the revocation of a certificate, even if the certificate is not in the database.
pub fn revocation(view: &dyn View, cert: &CertId) -> Result<Option<Revocation>, StoreError> {
    REVOKED.at(cert).get(view)
}

/// Returns true if the managers deleted the node automatically: `Policy::forget_after`.
pub fn is_forgotten(view: &dyn View, identity: &SpiffeId) -> Result<bool, StoreError> {
    FORGOTTEN.at(identity).exists(view)
}

/// Returns a node's newest certificate.
pub fn latest_cert(view: &dyn View, identity: &SpiffeId) -> Result<Option<CertRecord>, StoreError> {
    match node(view, identity)? {
        Some(record) => CERTS.at(record.newest).required(view).map(Some),
        None => Ok(None),
    }
}

/// Returns the certificates with which a node may renew unless they are revoked: its newest and the previous
/// one.
pub fn last_certs(view: &dyn View, node: &NodeRecord) -> Result<Vec<CertRecord>, StoreError> {
    let mut last = Vec::new();
    for id in std::iter::once(node.newest).chain(node.previous) {
        last.extend(cert(view, &id)?);
    }
    Ok(last)
}

/// Returns the node's certificates that are neither revoked nor expired at `at`, oldest first.
pub fn live_certs(view: &dyn View, identity: &SpiffeId, at: UnixTime) -> Result<Vec<CertRecord>, StoreError> {
    let Some(cluster) = cluster::cluster_state(view)? else { return Ok(Vec::new()) };
    let lifetime = match replay::has_life_cycle(&cluster) {
        true => cluster.longest_lifetime(),
        false => cluster.lifetime_of(identity.role),
    };
    let since = at.minus(lifetime).minus(PLAN_TOLERANCE);
    let mut live = Vec::new();
    for row in CERTS_BY_NODE.under(Nul(identity)).since(since).keys(view) {
        let record = CERTS.at(row?.cert()?).required(view)?;
        live.extend(record.is_live(at).then_some(record));
    }
    Ok(live)
}

/// Returns the last certificate that was recorded for `identity`, even if its node is deleted.
pub fn last_cert_of(view: &dyn View, identity: &SpiffeId) -> Result<Option<CertId>, StoreError> {
    CERTS_BY_NODE.under(Nul(identity)).keys(view).try_fold(None, |_, row| row?.cert().map(Some))
}

/// Returns the grant that is needed to enrol a node of this role.
pub(crate) fn grant_to_admit(role: Role) -> Grant {
    match role {
        Role::Worker => Grant::Operate,
        Role::Manager | Role::Client => Grant::Admin,
    }
}

/// Returns the highest grant that `identity` may give now. A manager may give any, even after a planned
/// removal.
pub fn grant_of(view: &dyn View, identity: &SpiffeId) -> Result<Grant, StoreError> {
    if identity.role == Role::Manager {
        return Ok(Grant::Admin);
    }
    Ok(node(view, identity)?
        .filter(|node| node.state == NodeState::Active)
        .map_or(Grant::None, |node| node.grant))
}

/// Returns the active nodes of a role.
pub fn active_of_role(view: &dyn View, role: Role) -> Result<Vec<NodeRecord>, StoreError> {
    NODES.under(Slash(role.as_str())).filter(view, |node| node.state == NodeState::Active)
}
