//! Managers: registration, address, promotion and removal.
//!
//! These records determine the members; the Raft membership follows them, never the reverse.

use certus_pki::{Change, Grant, Reason, Role, Sha256, SpiffeId, host_port};

use super::genesis::{acceptable_issuer, put_issuer};
use super::revoke::active_node;
use super::{ChangeSet, feature, service, withdraw};
use crate::command::{RegisterManager, Reply};
use crate::limits::{ADDRESS_BYTES_MAX, MANAGERS_MAX, PAGE_MAX};
use crate::plan::{Abort, check_not_last};
use crate::read;
use crate::record::{Compromise, Event, IssuerRecord, ManagerRecord};
use crate::refusal::Refusal;
use crate::store::Table;
use crate::tables::key;

/// Always assigns a new member number, even to a manager that had one: its log is empty again, and
/// acknowledgements made under the old number must not count for the new one.
pub(super) fn register(
    draft: &mut ChangeSet<'_>,
    registration: &RegisterManager,
    features: &[String],
) -> Result<Reply, Abort> {
    draft.require_active(&registration.by)?;
    feature::check_features(draft, &registration.node, features)?;
    let node = active_node(draft, &registration.node)?;
    if node.identity.role != Role::Manager {
        return Err(Refusal::NotAManager { node: node.identity }.into());
    }
    check_address(&registration.address)?;
    if draft.has_life_cycle()
        && let Some(since) = read::Holder::of_node(draft.view, node)?.forgotten_from(draft.view)?
        && since < draft.at
    {
        let why = format!("its token expired at {since}, before it became a member");
        return Err(Refusal::NotPermitted { by: registration.node.clone(), why }.into());
    }
    let all = read::managers(draft.view)?;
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
        let record = ManagerRecord { removed_at: Some(draft.at), ..former.clone() };
        put(draft, &record);
    }
    let issuer = acceptable_issuer(draft, &registration.issuer_der)?;
    let issuer = put_issuer(draft, issuer);
    draft.change(Change::IssuerAdded(issuer));
    let member = all.iter().map(|manager| manager.member).max().unwrap_or_default() + 1;
    put(
        draft,
        &ManagerRecord {
            member,
            node: registration.node.clone(),
            address: registration.address.clone(),
            voter: registration.voter,
            joined_at: draft.at,
            removed_at: None,
            issuers: vec![issuer.key_hash],
        },
    );
    let event = Event::ManagerRegistered { node: registration.node.clone(), member };
    draft.audit(Some(registration.by.clone()), event, None);
    Ok(Reply::ManagerRegistered { member, revision: draft.next_revision() })
}

/// The first manager exists before managers have numbers: the first command of this kind registers it.
pub(super) fn set_address(draft: &mut ChangeSet<'_>, node: &SpiffeId, address: &str) -> Result<Reply, Abort> {
    draft.require_active(node)?;
    check_address(address)?;
    let record = match read::manager(draft.view, node)? {
        Some(known) if known.address == address => {
            return Ok(Reply::ManagerAddressSet { member: known.member });
        }
        Some(known) => ManagerRecord { address: address.to_owned(), ..known },
        None if node.role == Role::Manager && read::managers(draft.view)?.is_empty() => {
            let issuers = read::issuers(draft.view)?.into_iter().filter(|issuer| issuer.active);
            ManagerRecord {
                member: FIRST_MEMBER,
                node: node.clone(),
                address: address.to_owned(),
                voter: true,
                joined_at: draft.cluster.founded_at,
                removed_at: None,
                issuers: issuers.map(|issuer| issuer.key_hash).collect(),
            }
        }
        None => return Err(Refusal::NotAManager { node: node.clone() }.into()),
    };
    put(draft, &record);
    draft.audit(Some(node.clone()), Event::ManagerAddressSet { node: node.clone() }, None);
    Ok(Reply::ManagerAddressSet { member: record.member })
}

pub(super) fn promote(draft: &mut ChangeSet<'_>, node: &SpiffeId, by: &SpiffeId) -> Result<Reply, Abort> {
    draft.require_active(by)?;
    let record = read::manager(draft.view, node)?;
    let record = record.ok_or_else(|| Refusal::NotAManager { node: node.clone() })?;
    let member = record.member;
    put(draft, &ManagerRecord { voter: true, ..record });
    draft.audit(Some(by.clone()), Event::ManagerPromoted { node: node.clone() }, None);
    Ok(Reply::Promoted { member })
}

/// Everything in one revision: revokes the node, ends the membership and, if its keys may have leaked,
/// distrusts its issuers.
pub(super) fn remove(
    draft: &mut ChangeSet<'_>,
    node: &SpiffeId,
    compromised: bool,
    by: &SpiffeId,
) -> Result<Reply, Abort> {
    draft.require_active(by)?;
    if node.role != Role::Manager {
        return Err(Refusal::NotAManager { node: node.clone() }.into());
    }
    let record = active_node(draft, node)?;
    check_not_last(draft.view, &record)?;
    let reason = if compromised { Reason::KeyCompromise } else { Reason::CessationOfOperation };
    let certs = withdraw::node(draft, &record, reason)?;
    let manager = read::manager(draft.view, node)?;
    if compromised && draft.has_life_cycle() {
        let compromise = contain(draft, node, by)?;
        draft.put(Table::Meta, key::compromise(node), &compromise);
    }
    if let Some(manager) = &manager {
        if compromised && !draft.has_life_cycle() {
            distrust(draft, &manager.issuers)?;
            service::distrust_issuers(draft, node, draft.at)?;
        }
        put(draft, &ManagerRecord { removed_at: Some(draft.at), ..manager.clone() });
    }
    let event = Event::ManagerRemoved { node: node.clone(), compromised };
    draft.audit(Some(by.clone()), event, None);
    let member = manager.map(|manager| manager.member);
    Ok(Reply::ManagerRemoved { member, certs, revision: draft.next_revision() })
}

/// Withdraws what the compromised manager `node` has, and what it may have created. It could write in any name, so
/// only the reporter `by` remains an operator. Workers stay: otherwise the response would stop all traffic.
pub(super) fn contain(
    draft: &mut ChangeSet<'_>,
    node: &SpiffeId,
    by: &SpiffeId,
) -> Result<Compromise, Abort> {
    let has_numbers = !read::managers(draft.view)?.is_empty();
    withdraw::issuers(draft, |issuer| issuer.manager.as_ref().map_or(has_numbers, |owner| owner == node))?;
    let mut operators = read::active_of_role(draft.view, Role::Client)?;
    operators.retain(|operator| operator.grant != Grant::None && operator.identity != *by);
    withdraw::nodes(draft, &operators, Reason::PrivilegeWithdrawn)?;
    withdraw::joining_managers(draft, Some(node))?;
    let tokens = withdraw::tokens(draft, |_| true)?;
    withdraw::accounts(draft, |_| true)?;
    Ok(Compromise {
        at: draft.at,
        is_complete: false,
        tokens: u32::try_from(tokens).unwrap_or(u32::MAX),
        operators: operators.into_iter().take(PAGE_MAX).map(|operator| operator.identity).collect(),
    })
}

/// Fails for current managers: they would continue to sign certificates that no node accepts.
pub(super) fn distrust_issuers(
    draft: &mut ChangeSet<'_>,
    member: u64,
    by: &SpiffeId,
) -> Result<Reply, Abort> {
    draft.require_active(by)?;
    let all = read::managers(draft.view)?;
    let removed = all.iter().find(|manager| manager.member == member && manager.removed_at.is_some());
    let removed = removed.ok_or_else(|| {
        let what = "manager whose issuers to distrust";
        Refusal::out_of_bounds(what, "a removed one", format!("number {member}"))
    })?;
    // If the manager joined again, issuers that it still uses are kept.
    let present = all.iter().filter(|manager| manager.removed_at.is_none());
    let kept: Vec<Sha256> = present.flat_map(|manager| manager.issuers.iter().copied()).collect();
    let mine: Vec<Sha256> = removed.issuers.iter().copied().filter(|key| !kept.contains(key)).collect();
    let issuers = if draft.has_life_cycle() {
        withdraw::issuers(draft, |issuer| issuer.member == Some(member))?
    } else {
        service::distrust_issuers(draft, &removed.node, removed.removed_at.unwrap_or(draft.at))?;
        distrust(draft, &mine)?
    };
    if !issuers.is_empty() {
        draft.audit(Some(by.clone()), Event::IssuersDistrusted { member }, None);
    }
    let revision = if issuers.is_empty() { draft.cluster.epoch.revision } else { draft.next_revision() };
    Ok(Reply::IssuersDistrusted { issuers, revision })
}

/// Adds an issuer to a manager's record.
pub(super) fn record_issuer(draft: &mut ChangeSet<'_>, node: &SpiffeId, issuer: Sha256) -> Result<(), Abort> {
    if let Some(mut manager) = read::manager(draft.view, node)? {
        let mut issuers = Vec::new();
        for key_hash in manager.issuers {
            // Expired issuers need not be distrusted later.
            let live = read::issuer(draft.view, &key_hash)?.is_some_and(|known| known.not_after >= draft.at);
            issuers.extend(live.then_some(key_hash));
        }
        issuers.push(issuer);
        manager.issuers = issuers;
        put(draft, &manager);
    }
    Ok(())
}

fn distrust(draft: &mut ChangeSet<'_>, issuers: &[Sha256]) -> Result<Vec<Sha256>, Abort> {
    let mut distrusted = Vec::new();
    for key_hash in issuers {
        let Some(issuer) = read::issuer(draft.view, key_hash)?.filter(|issuer| issuer.active) else {
            continue;
        };
        draft.change(Change::IssuerRemoved(issuer.key_hash));
        distrusted.push(issuer.key_hash);
        let record = IssuerRecord { active: false, ..issuer };
        draft.put(Table::Issuers, record.key_hash.as_bytes().to_vec(), &record);
    }
    Ok(distrusted)
}

fn put(draft: &mut ChangeSet<'_>, record: &ManagerRecord) {
    draft.put(Table::Managers, key::number(record.member), record);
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

/// The audit event of a refused registration: no number was assigned.
pub(super) fn refused_registration(registration: &RegisterManager) -> Event {
    Event::ManagerRegistered { node: registration.node.clone(), member: 0 }
}
