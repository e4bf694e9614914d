//! Managers: registration, address, promotion and removal.
//!
//! These records determine the members; the Raft membership follows them, never the reverse.

use certus_pki::{CertId, Change, Feature, Reason, Role, Sha256, SpiffeId, host_port};

use super::{COMPROMISES, MANAGERS, ManagerRecord, all_managers, compromise, manager};
use crate::audit::Event;
use crate::cluster::{self, replay};
use crate::decision::{Abort, ChangeSet, Refusal, Reply};
use crate::format::Persist;
use crate::issuers::{self, ISSUERS, IssuerRecord, IssuerView, acceptable_issuer, put_issuer};
use crate::journal::forget_manager;
use crate::limits::{ADDRESS_BYTES_MAX, MANAGERS_MAX};
use crate::nodes::{self, Holder, active_node, check_not_last};

/// A node of role manager that is to replicate and sign.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct RegisterManager {
    pub node: SpiffeId,
    /// The address for the other managers, `host:port`.
    pub address: String,
    /// The manager's issuer's certificate, signed by an active root.
    pub issuer_der: Vec<u8>,
    /// True if the manager becomes a voter after it has caught up.
    pub voter: bool,
    /// The manager that signed the issuer.
    pub by: SpiffeId,
}

/// Registers a manager. Always assigns a new member number, even to a manager that had one: its log is empty
/// again, and acknowledgements made under the old number must not count for the new one.
pub fn register(
    change_set: &mut ChangeSet<'_>,
    registration: &RegisterManager,
    features: &[String],
) -> Result<Reply, Abort> {
    change_set.require_active(&registration.by)?;
    check_features(change_set, &registration.node, features)?;
    let node = active_node(change_set, &registration.node)?;
    if node.identity.role != Role::Manager {
        return Err(Refusal::NotAManager { node: node.identity }.into());
    }
    check_address(&registration.address)?;
    if replay::has_life_cycle(&change_set.cluster)
        && let Some(since) = Holder::of_node(change_set.view, node)?.forgotten_from(change_set.view)?
        && since < change_set.at
    {
        let why = format!("its join token expired at {since}, before it became a member");
        return Err(Refusal::NotPermitted { by: registration.node.clone(), why }.into());
    }
    let all = all_managers(change_set.view)?;
    let present = all.iter().filter(|manager| manager.removed_at.is_none());
    if present.clone().filter(|manager| manager.node != registration.node).count() >= MANAGERS_MAX {
        let allowed = format!("at most {MANAGERS_MAX}");
        return Err(Refusal::out_of_bounds("number of managers", allowed, MANAGERS_MAX + 1).into());
    }
    if all.is_empty() {
        // The first manager has the number 1 and sets its address before it registers others.
        return Err(Refusal::NotAManager { node: registration.by.clone() }.into());
    }
    for former in present.filter(|manager| manager.node == registration.node) {
        let record = ManagerRecord { removed_at: Some(change_set.at), ..former.clone() };
        put(change_set, &record);
    }
    // The compromise report of an unrecorded manager must not apply to its successor.
    if compromise(change_set.view, &registration.node)?.is_some()
        && replay::has(change_set.view, Feature::Journal)?
    {
        change_set.delete(COMPROMISES.at(&registration.node));
    }
    let issuer = acceptable_issuer(change_set, &registration.issuer_der)?;
    let issuer = put_issuer(change_set, issuer);
    change_set.change(Change::IssuerAdded(issuer));
    let member = all.iter().map(|manager| manager.member).max().unwrap_or_default() + 1;
    put(
        change_set,
        &ManagerRecord {
            member,
            node: registration.node.clone(),
            address: registration.address.clone(),
            voter: registration.voter,
            joined_at: change_set.at,
            removed_at: None,
            issuers: vec![issuer.key_hash],
        },
    );
    let event = Event::ManagerRegistered { node: registration.node.clone(), member };
    change_set.audit_by(&registration.by, event);
    Ok(Reply::ManagerRegistered { member, revision: change_set.next_revision() })
}

/// Sets a manager's address. The first manager has no member number at first: its first command of this kind
/// registers it.
pub fn set_address(change_set: &mut ChangeSet<'_>, node: &SpiffeId, address: &str) -> Result<Reply, Abort> {
    change_set.require_active(node)?;
    check_address(address)?;
    let record = match manager(change_set.view, node)? {
        Some(known) if known.address == address => {
            return Ok(Reply::ManagerAddressSet { member: known.member });
        }
        Some(known) => ManagerRecord { address: address.to_owned(), ..known },
        None if node.role == Role::Manager && all_managers(change_set.view)?.is_empty() => {
            let issuers = issuers::node_issuers(change_set.view)?.into_iter().filter(|issuer| issuer.active);
            ManagerRecord {
                member: FIRST_MEMBER,
                node: node.clone(),
                address: address.to_owned(),
                voter: true,
                joined_at: change_set.cluster.founded_at,
                removed_at: None,
                issuers: issuers.map(|issuer| issuer.key_hash).collect(),
            }
        }
        None => return Err(Refusal::NotAManager { node: node.clone() }.into()),
    };
    put(change_set, &record);
    change_set.audit_by(node, Event::ManagerAddressSet { node: node.clone() });
    Ok(Reply::ManagerAddressSet { member: record.member })
}

pub fn promote(change_set: &mut ChangeSet<'_>, node: &SpiffeId, by: &SpiffeId) -> Result<Reply, Abort> {
    change_set.require_active(by)?;
    let record = manager(change_set.view, node)?;
    let record = record.ok_or_else(|| Refusal::NotAManager { node: node.clone() })?;
    let member = record.member;
    put(change_set, &ManagerRecord { voter: true, ..record });
    change_set.audit_by(by, Event::ManagerPromoted { node: node.clone() });
    Ok(Reply::Promoted { member })
}

/// Removes a manager in one revision: revokes the node, and ends the membership.
pub fn remove(change_set: &mut ChangeSet<'_>, node: &SpiffeId, by: &SpiffeId) -> Result<Reply, Abort> {
    let certs = revoke_manager(change_set, node, Reason::CessationOfOperation, by)?;
    end_membership(change_set, node, certs, false, by)
}

/// Revokes the node of a manager, unless it is the last manager.
pub fn revoke_manager(
    change_set: &mut ChangeSet<'_>,
    node: &SpiffeId,
    reason: Reason,
    by: &SpiffeId,
) -> Result<Vec<CertId>, Abort> {
    change_set.require_active(by)?;
    if node.role != Role::Manager {
        return Err(Refusal::NotAManager { node: node.clone() }.into());
    }
    let record = active_node(change_set, node)?;
    check_not_last(change_set.view, &record)?;
    nodes::revoke_and_block(change_set, &record, reason)
}

/// Completes the removal of a manager whose certificates `certs` are revoked.
pub fn end_membership(
    change_set: &mut ChangeSet<'_>,
    node: &SpiffeId,
    certs: Vec<CertId>,
    compromised: bool,
    by: &SpiffeId,
) -> Result<Reply, Abort> {
    let manager = super::manager(change_set.view, node)?;
    if let Some(manager) = &manager {
        put(change_set, &ManagerRecord { removed_at: Some(change_set.at), ..manager.clone() });
    }
    forget_manager(change_set, node)?;
    change_set.audit_by(by, Event::ManagerRemoved { node: node.clone(), compromised });
    let member = manager.map(|manager| manager.member);
    Ok(Reply::ManagerRemoved { member, certs, revision: change_set.next_revision() })
}

/// Distrusts the issuers of a removed manager. Fails for current managers: they would continue to sign
/// certificates that no node accepts.
pub fn distrust_issuers(change_set: &mut ChangeSet<'_>, member: u64, by: &SpiffeId) -> Result<Reply, Abort> {
    change_set.require_active(by)?;
    let all = all_managers(change_set.view)?;
    let removed = all.iter().find(|manager| manager.member == member && manager.removed_at.is_some());
    let removed = removed.ok_or_else(|| {
        let what = "manager whose intermediate CAs to distrust";
        Refusal::out_of_bounds(what, "a removed one", format!("number {member}"))
    })?;
    // If the manager joined again, issuers that it still uses are kept.
    let present = all.iter().filter(|manager| manager.removed_at.is_none());
    let kept: Vec<Sha256> = present.flat_map(|manager| manager.issuers.iter().copied()).collect();
    let mine: Vec<Sha256> = removed.issuers.iter().copied().filter(|key| !kept.contains(key)).collect();
    let issuers = if replay::has_life_cycle(&change_set.cluster) {
        let is_own = |issuer: &IssuerView| issuer.member == Some(member);
        let all = issuers::all_issuers(change_set.view, change_set.at)?;
        // A repeated command must not distrust the keys that were shared since.
        let is_first = all.iter().any(|issuer| is_own(issuer) && issuer.ended_at.is_none());
        issuers::distrust_matching(change_set, |issuer| is_own(issuer) || (is_first && issuer.is_shared))?
    } else {
        issuers::distrust_service_issuers(
            change_set,
            &removed.node,
            removed.removed_at.unwrap_or(change_set.at),
        )?;
        distrust(change_set, &mine)?
    };
    if !issuers.is_empty() {
        change_set.audit_by(by, Event::IssuersDistrusted { member });
    }
    let revision =
        if issuers.is_empty() { change_set.cluster.epoch.revision } else { change_set.next_revision() };
    Ok(Reply::IssuersDistrusted { issuers, revision })
}

pub fn distrust(change_set: &mut ChangeSet<'_>, issuers: &[Sha256]) -> Result<Vec<Sha256>, Abort> {
    let mut distrusted = Vec::new();
    for key_hash in issuers {
        let Some(issuer) = issuers::issuer(change_set.view, key_hash)?.filter(|issuer| issuer.active) else {
            continue;
        };
        change_set.change(Change::IssuerRemoved(issuer.key_hash));
        distrusted.push(issuer.key_hash);
        let record = IssuerRecord { active: false, ..issuer };
        change_set.put(ISSUERS.at(record.key_hash), &record);
    }
    Ok(distrusted)
}

fn put(change_set: &mut ChangeSet<'_>, record: &ManagerRecord) {
    change_set.put(MANAGERS.at(record.member), record);
}

/// Checks that an address is `host:port` and within its limit.
fn check_address(address: &str) -> Result<(), Refusal> {
    let has_port = host_port::split(address).is_ok_and(|(_, port)| port != 0);
    if address.len() <= ADDRESS_BYTES_MAX && has_port {
        return Ok(());
    }
    let allowed = format!("host:port of at most {ADDRESS_BYTES_MAX} bytes");
    Err(Refusal::out_of_bounds("manager's address", allowed, format!("{address:?}")))
}

/// The member number of a cluster's first manager.
const FIRST_MEMBER: u64 = 1;

/// Returns the audit event of a refused registration: no number was assigned.
pub fn refused_registration(registration: &RegisterManager) -> Event {
    Event::ManagerRegistered { node: registration.node.clone(), member: 0 }
}

/// Refuses a new manager that does not support a feature in use.
fn check_features(change_set: &ChangeSet<'_>, node: &SpiffeId, known: &[String]) -> Result<(), Abort> {
    let unknown = cluster::features(change_set.view)?.into_iter().find(|feature| !known.contains(feature));
    match unknown {
        Some(feature) => Err(Refusal::FeatureUnknown { node: node.clone(), feature }.into()),
        None => Ok(()),
    }
}
