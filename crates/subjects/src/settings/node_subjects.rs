//! Reads the form of the nodes' subjects, and the certificates that still have the previous form.

use std::collections::BTreeMap;

use certus_pki::{Feature, NodeSubject, Sha256, SpiffeId, Subject, UnixTime};

use super::{BARE_IDS, ROLE_IN_SUBJECT};
use crate::cluster::{self, replay};
use crate::issuers::{IssuerState, IssuerView, all_issuers};
use crate::limits::PLAN_TOLERANCE;
use crate::managers;
use crate::nodes::{CERTS, CERTS_BY_EXPIRY, CertRecord, is_forgotten, latest_cert};
use crate::store::{StoreError, View};

/// Returns the cluster's setting for the subjects of nodes. [`subject_of`] applies it to one node.
pub fn node_subject(view: &dyn View) -> Result<NodeSubject, StoreError> {
    Ok(bare_ids_end(view)?.map_or(NodeSubject::Id, |_| NodeSubject::RoleAndId))
}

/// Returns true if the cluster has its bare ids from an earlier version, and no admin has chosen a form since.
pub fn has_mixed_subjects(view: &dyn View) -> Result<bool, StoreError> {
    Ok(node_subject(view)? == NodeSubject::Id && !BARE_IDS.exists(view)?)
}

/// Returns the form of the subject in the next certificate of `node`.
///
/// A joining node may choose its id, so with mixed subjects a new id gets its role. Applications may match the bare id of an
/// earlier node, so that node and its replacement keep it. Managers without `granted-names` accept only bare ids.
pub fn subject_of(view: &dyn View, node: &SpiffeId) -> Result<NodeSubject, StoreError> {
    if !has_mixed_subjects(view)? || !replay::has(view, Feature::GrantedNames)? {
        return node_subject(view);
    }
    // Any machine may take the id of a node that was deleted by policy.
    let is_kept =
        !is_forgotten(view, node)? && latest_cert(view, node)?.is_some_and(|cert| has_bare_id(&cert));
    Ok(if is_kept { NodeSubject::Id } else { NodeSubject::RoleAndId })
}

/// Returns the forms that a certificate may have if it is recorded at `at`, the current one first.
pub(crate) fn accepted_subjects(view: &dyn View, at: UnixTime) -> Result<&'static [NodeSubject], StoreError> {
    Ok(match bare_ids_end(view)? {
        None => &[NodeSubject::Id, NodeSubject::RoleAndId],
        Some(end) if at <= end => &[NodeSubject::RoleAndId, NodeSubject::Id],
        Some(_) => &[NodeSubject::RoleAndId],
    })
}

/// Returns the node and the expiry of each valid certificate whose subject is a bare id, earliest expiry first. Returns
/// none while the cluster issues that form. A revoked certificate counts if its issuer's CRL could no longer be updated.
pub fn bare_id_certs(view: &dyn View, now: UnixTime) -> Result<Vec<(SpiffeId, UnixTime)>, StoreError> {
    let mut found = Vec::new();
    let (Some(end), Some(cluster)) = (bare_ids_end(view)?, cluster::cluster_state(view)?) else {
        return Ok(found);
    };
    let last_expiry = end.plus(PLAN_TOLERANCE).plus(cluster.longest_lifetime());
    if last_expiry < now {
        return Ok(found);
    }
    let issuers = all_issuers(view, now)?;
    let frozen = frozen_lists(view, &issuers)?;
    let is_distrusted =
        |key| issuers.iter().any(|known| known.key_hash == key && known.state == IssuerState::Distrusted);
    for row in CERTS_BY_EXPIRY.span().since(now).keys(view) {
        let id = row?.cert()?;
        let cert = CERTS.at(id).required(view)?;
        let is_listed =
            cert.revoked.is_some_and(|(at, _)| frozen.get(&id.issuer).is_none_or(|since| at < *since));
        if !is_listed && !is_distrusted(id.issuer) && has_bare_id(&cert) {
            found.push((cert.node, cert.not_after));
        }
        if cert.not_after > last_expiry {
            break;
        }
    }
    Ok(found)
}

/// Returns the trusted issuers whose CRLs can no longer be updated, each with the earliest time at which that began.
fn frozen_lists(view: &dyn View, issuers: &[IssuerView]) -> Result<BTreeMap<Sha256, UnixTime>, StoreError> {
    let managers = managers::all_managers(view)?;
    let mut frozen = BTreeMap::new();
    for issuer in issuers {
        if matches!(issuer.state, IssuerState::Retiring { .. }) && !issuer.signs_lists {
            let owner = managers.iter().find(|manager| Some(manager.member) == issuer.member);
            frozen
                .insert(issuer.key_hash, owner.and_then(|owner| owner.removed_at).unwrap_or(issuer.added_at));
        }
    }
    Ok(frozen)
}

/// Returns the last time at which a certificate with a bare id is recorded: a manager may have signed one just before it
/// applied the change.
fn bare_ids_end(view: &dyn View) -> Result<Option<UnixTime>, StoreError> {
    Ok(ROLE_IN_SUBJECT.get(view)?.map(|since| since.at.plus(PLAN_TOLERANCE)))
}

/// Searches for the encoded subject, so that a status does not parse every certificate.
fn has_bare_id(cert: &CertRecord) -> bool {
    Subject::common_name(cert.node.id.as_str())
        .is_ok_and(|subject| cert.der.windows(subject.der().len()).any(|part| part == subject.der()))
}
