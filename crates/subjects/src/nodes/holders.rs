//! The holders (certificate owners) of all kinds, and how each was enrolled.

use certus_pki::defaults::PODS_FORGOTTEN_AFTER;
use certus_pki::{CertId, Role, SpiffeId, UnixTime};

use super::{DUE, NodeRecord, NodeState, active_of_role, cert, is_forgotten, node};
use crate::apps::{ServiceCert, ServiceHolder, live_service_certs};
use crate::cluster;
use crate::managers::{self, ManagerRecord};
use crate::roots::{ADOPTED_CERTS, AdoptedCert};
use crate::rules::admission;
use crate::settings::policy;
use crate::store::{StoreError, View};
use crate::suspensions::Credential;
use crate::tables::deadline_and_node;
use crate::tokens::{AnyToken, Selection, open_tokens, terms, token};

/// The kinds of holders. Exhaustive on purpose: every event must handle a new kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HolderKind {
    /// A worker that joined with a token or an approval.
    Worker,
    /// A Kubernetes pod with a sidecar, which joined with its service account.
    Pod,
    /// A client.
    Operator,
    /// A manager that is a Raft member.
    Manager,
    /// A node of role manager that is not a member.
    JoiningManager,
    /// A certificate that an ACME account ordered.
    Service,
    /// A certificate that kubelet requested for a pod.
    PodCertificate,
    /// The certificate of a manager's public port.
    ManagerPort,
    /// A certificate that a worker keeps in files for an application.
    Program,
    /// The certificate of a workload on one worker.
    Workload,
    /// A manually issued certificate, which a person installs and renews.
    Manual,
    /// A certificate of the imported CA.
    Adopted,
}

/// A holder, with its record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Holder {
    /// A node, of this kind.
    Node(HolderKind, NodeRecord),
    /// A certificate whose holder is not a node.
    Service(ServiceCert),
    /// A certificate of the imported CA.
    Adopted(AdoptedCert),
}

impl Holder {
    /// Returns `node` as a holder.
    pub fn of_node(view: &dyn View, node: NodeRecord) -> Result<Holder, StoreError> {
        let kind = match node.identity.role {
            Role::Client => HolderKind::Operator,
            Role::Worker if is_pod(view, &node)? => HolderKind::Pod,
            Role::Worker => HolderKind::Worker,
            Role::Manager => {
                let is_member = |manager: &ManagerRecord| {
                    manager.node == node.identity
                        && (manager.removed_at.is_none() || node.state != NodeState::Active)
                };
                // The first manager needs no join token, and exists before it has a member number.
                let is_member =
                    node.admitted_by.is_none() || managers::all_managers(view)?.iter().any(is_member);
                if is_member { HolderKind::Manager } else { HolderKind::JoiningManager }
            }
        };
        Ok(Holder::Node(kind, node))
    }

    /// Returns the holder's kind.
    pub fn kind(&self) -> HolderKind {
        match self {
            Holder::Node(kind, _) => *kind,
            Holder::Service(cert) => match cert.holder {
                ServiceHolder::Account { .. } => HolderKind::Service,
                ServiceHolder::Pod { .. } => HolderKind::PodCertificate,
                ServiceHolder::Manager(_) => HolderKind::ManagerPort,
                ServiceHolder::Program { .. } => HolderKind::Program,
                ServiceHolder::Workload { .. } => HolderKind::Workload,
                ServiceHolder::Manual { .. } => HolderKind::Manual,
            },
            Holder::Adopted(_) => HolderKind::Adopted,
        }
    }

    /// Returns the name by which an operator knows the holder.
    pub fn name(&self) -> String {
        match self {
            Holder::Node(_, node) => node.identity.id.to_string(),
            Holder::Service(ServiceCert { holder: ServiceHolder::Pod { pod, .. }, .. }) => pod.clone(),
            Holder::Service(cert) => match &cert.holder {
                ServiceHolder::Program { node, entry } => {
                    format!("{} on {} in {entry}", cert.name(), node.id)
                }
                ServiceHolder::Workload { node, .. } => format!("{} on {}", cert.name(), node.id),
                // The name alone refers to the certificate's successor.
                ServiceHolder::Manual { .. } if cert.replaced_by.is_some() => {
                    format!("{} with serial {}", cert.name(), cert.cert.serial)
                }
                _ => cert.name(),
            },
            Holder::Adopted(cert) => cert.name.clone(),
        }
    }

    /// Returns the holder's newest certificate.
    pub fn cert(&self) -> CertId {
        match self {
            Holder::Node(_, node) => node.newest,
            Holder::Service(cert) => cert.cert,
            Holder::Adopted(cert) => cert.cert,
        }
    }

    /// Returns the credential that enrolled the holder, if any.
    pub fn credential(&self) -> Option<Credential> {
        match self {
            Holder::Node(_, node) => node.admitted_by.map(Credential::Token),
            Holder::Service(cert) => cert.holder.account().map(Credential::Account),
            Holder::Adopted(_) => None,
        }
    }

    /// Returns true if the holder is in `selection`.
    pub fn is_selected(&self, selection: Selection) -> bool {
        match (selection, self.credential()) {
            (Selection::Token(token), Some(Credential::Token(own))) => own == token,
            (Selection::Token(token), Some(Credential::Account(own))) => own.token == token,
            (Selection::Account(account), Some(Credential::Account(own))) => own == account,
            (Selection::Services, Some(Credential::Account(_))) => true,
            _ => false,
        }
    }

    /// Returns the time at which the holder was enrolled, or got its certificate.
    pub fn since(&self) -> UnixTime {
        match self {
            Holder::Node(_, node) => node.admitted_at,
            Holder::Service(cert) => cert.issued_at,
            Holder::Adopted(cert) => cert.issued_at,
        }
    }

    /// Returns the time from which the managers may delete the holder; `None` if they never do, have done so,
    /// or if its record expires by itself.
    pub fn forgotten_from(&self, view: &dyn View) -> Result<Option<UnixTime>, StoreError> {
        let Holder::Node(kind, node) = self else { return Ok(None) };
        let expires = || Ok::<_, StoreError>(cert(view, &node.newest)?.map(|cert| cert.not_after));
        if let Some(admission) = admission(view, &node.identity)? {
            let stays_blocked =
                node.state != NodeState::Active && !admission.is_released && !admission.is_pod();
            let Some(end) = expires()?.filter(|_| !stays_blocked) else { return Ok(None) };
            // A token is invalid without its creator, so keep the operator until its tokens expire.
            let tokens = if *kind == HolderKind::Operator { open_tokens(view, end)? } else { Vec::new() };
            return Ok(tokens
                .iter()
                .filter(|token| *token.by() == node.identity)
                .map(AnyToken::expires_at)
                .chain([end])
                .max());
        }
        let after = match (kind, node.state) {
            // A revocation blocks an id, and a StatefulSet reuses the id of its pod.
            (HolderKind::Pod, NodeState::Revoked { .. }) if !is_forgotten(view, &node.identity)? => {
                return expires();
            }
            (HolderKind::JoiningManager, NodeState::Active) => {
                let token = node.admitted_by.map(|id| token(view, &id)).transpose()?.flatten();
                return Ok(token.map(|token| token.expires_at));
            }
            (HolderKind::Pod, NodeState::Active) => {
                policy(view)?.forget_after.into_iter().chain([PODS_FORGOTTEN_AFTER]).min()
            }
            (HolderKind::Worker, NodeState::Active) => {
                let terms = node.admitted_by.map(|id| terms(view, &id)).transpose()?.flatten();
                terms.and_then(|terms| terms.forget_after).or(policy(view)?.forget_after)
            }
            _ => None,
        };
        let Some(after) = after else { return Ok(None) };
        Ok(expires()?.map(|end| end.plus(after)))
    }
}

/// Returns true if `node` is a pod. A sidecar of an earlier version joined with a token that a manager created,
/// and managers create tokens for no other worker.
pub(crate) fn is_pod(view: &dyn View, node: &NodeRecord) -> Result<bool, StoreError> {
    let Some(id) = &node.admitted_by else {
        return Ok(admission(view, &node.identity)?.is_some_and(|admission| admission.is_pod()));
    };
    Ok(token(view, id)?.is_some_and(|token| token.role == Role::Worker && token.by.role == Role::Manager))
}

/// Returns the node `identity` as a holder, even if it was revoked.
pub fn node_holder(view: &dyn View, identity: &SpiffeId) -> Result<Option<Holder>, StoreError> {
    node(view, identity)?.map(|node| Holder::of_node(view, node)).transpose()
}

/// Returns all active nodes, and all other certificates that are neither revoked nor expired at `now`.
pub fn holders(view: &dyn View, now: UnixTime) -> Result<Vec<Holder>, StoreError> {
    let Some(cluster) = cluster::cluster_state(view)? else { return Ok(Vec::new()) };
    let mut all = Vec::new();
    // Only active managers and workers have a deadline, so this reads no revoked nodes.
    for row in DUE.span().keys(view) {
        all.extend(node_holder(view, &deadline_and_node(&cluster.name, row?.suffix())?.1)?);
    }
    let operators = active_of_role(view, Role::Client)?;
    all.extend(operators.into_iter().map(|node| Holder::Node(HolderKind::Operator, node)));
    all.extend(holders_except_nodes(view, now)?);
    Ok(all)
}

/// Returns the certificates of applications and of the imported CA that are neither revoked nor expired at `now`.
pub fn holders_except_nodes(view: &dyn View, now: UnixTime) -> Result<Vec<Holder>, StoreError> {
    let mut all = Vec::from_iter(live_service_certs(view, now)?.into_iter().map(Holder::Service));
    let adopted =
        ADOPTED_CERTS.span().filter(view, |cert| cert.revoked.is_none() && now <= cert.not_after)?;
    all.extend(adopted.into_iter().map(Holder::Adopted));
    Ok(all)
}

/// Returns the active nodes of role manager that are not members.
pub fn joining_managers(view: &dyn View) -> Result<Vec<NodeRecord>, StoreError> {
    let mut joining = Vec::new();
    for node in active_of_role(view, Role::Manager)? {
        if let Holder::Node(HolderKind::JoiningManager, node) = Holder::of_node(view, node)? {
            joining.push(node);
        }
    }
    Ok(joining)
}
