//! Revokes nodes. Every event that revokes a node uses these functions.

use certus_pki::{CertId, Change, Directive, Reason, Role, SpiffeId};

use super::{
    DUE, Holder, HolderKind, NODES, NodeRecord, NodeState, REVOKED_PODS, cert, joining_managers, live_certs,
};
use crate::blocks::{self, Block, BlockTarget};
use crate::cluster::replay;
use crate::decision::{Abort, ChangeSet};
use crate::journal::{self, CertOrigin};
use crate::rules::{self, ADMITTED_UNTIL};
use crate::{apps, tokens};

/// Revokes a node with all its certificates, notifies it, and blocks it.
pub fn revoke_and_block(
    change_set: &mut ChangeSet<'_>,
    record: &NodeRecord,
    reason: Reason,
) -> Result<Vec<CertId>, Abort> {
    revoke_and_block_all(change_set, std::slice::from_ref(record), reason)
}

/// Revokes nodes, blocks them, and closes their join tokens. A person's other ids are revoked too.
pub fn revoke_and_block_all(
    change_set: &mut ChangeSet<'_>,
    records: &[NodeRecord],
    reason: Reason,
) -> Result<Vec<CertId>, Abort> {
    let mut certs = revoke_nodes(change_set, records, reason)?;
    tokens::close_join_tokens(change_set, records, reason)?;
    for record in records {
        // Timers clean up terminated pods this way. Their ids stay unblocked, because a StatefulSet reuses them.
        let has_ended = reason == Reason::CessationOfOperation
            && Holder::of_node(change_set.view, record.clone())?.kind() == HolderKind::Pod
            && cert(change_set.view, &record.newest)?.is_some_and(|newest| newest.not_after < change_set.at);
        if let Some(block) =
            blocks::block_for_id(change_set, &record.identity, reason)?.filter(|_| !has_ended)
        {
            certs.extend(revoke_blocked(change_set, &block)?);
        }
    }
    Ok(certs)
}

/// Revokes nodes with all their certificates, and notifies them. Closes the tokens that name them, and those that the
/// operators among them created.
fn revoke_nodes(
    change_set: &mut ChangeSet<'_>,
    records: &[NodeRecord],
    reason: Reason,
) -> Result<Vec<CertId>, Abort> {
    let mut certs = Vec::new();
    let mut keys = Vec::new();
    for record in records {
        for cert in live_certs(change_set.view, &record.identity, change_set.at)? {
            certs.push(change_set.revoke(&cert, reason));
            keys.push(cert.key_hash);
        }
        certs.extend(journal::revoke_by_receipt(change_set, Some(&record.identity), reason, |receipt| {
            receipt.origin.is_own()
        })?);
        end_record(change_set, record, reason)?;
        change_set.revoked_nodes.insert(record.identity.clone());
        change_set.change(Change::Direct { node: record.identity.clone(), directive: Directive::Removed });
        if replay::has_life_cycle(&change_set.cluster)
            && Holder::of_node(change_set.view, record.clone())?.kind() == HolderKind::Pod
            && let Some(newest) = super::cert(change_set.view, &record.newest)?
        {
            change_set.mark(REVOKED_PODS.at((newest.not_after, &record.identity)));
        }
    }
    if replay::has_life_cycle(&change_set.cluster) && !records.is_empty() {
        let revoked: std::collections::BTreeSet<&SpiffeId> =
            records.iter().map(|record| &record.identity).collect();
        tokens::close_matching(change_set, |token| {
            token.named().is_some_and(|named| revoked.contains(&named))
                || (token.by().role != Role::Manager && revoked.contains(token.by()))
        })?;
        apps::revoke_stolen_keys(change_set, &keys, reason, &[])?;
    }
    Ok(certs)
}

/// Writes a block, and revokes the nodes that it covers. They need no blocks of their own.
pub(crate) fn revoke_blocked(change_set: &mut ChangeSet<'_>, block: &Block) -> Result<Vec<CertId>, Abort> {
    blocks::put_block(change_set, block);
    let mut covered = blocks::covered_nodes(change_set.view, block)?;
    covered.retain(|node| !change_set.revoked_nodes.contains(&node.identity));
    let mut certs = revoke_nodes(change_set, &covered, block.reason)?;
    certs.extend(journal::revoke_workers_by_receipt(change_set, block.reason, |receipt| {
        match (&block.target, &receipt.origin) {
            (BlockTarget::Id(id), _) => receipt.node == *id,
            (BlockTarget::Subject(subject), CertOrigin::Rule(admission)) => admission.subject == *subject,
            (BlockTarget::Address(_), CertOrigin::Rule(admission)) => {
                block.subjects.contains(&admission.subject)
            }
            _ => false,
        }
    })?);
    for node in covered.iter().filter(|node| BlockTarget::Id(node.identity.clone()) != block.target) {
        rules::release_admission(change_set, node)?;
    }
    Ok(certs)
}

/// Revokes nodes that are not themselves at fault. Nodes that a join rule enrolled may enrol by a rule again.
pub fn revoke_without_blame(change_set: &mut ChangeSet<'_>, records: &[NodeRecord]) -> Result<(), Abort> {
    let reason = Reason::PrivilegeWithdrawn;
    revoke_nodes(change_set, records, reason)?;
    for record in records {
        if !rules::release_admission(change_set, record)?
            && let Some(block) = blocks::block_for_id(change_set, &record.identity, reason)?
        {
            blocks::put_block(change_set, &block);
        }
    }
    Ok(())
}

/// Marks a node as revoked, and revokes the certificates that it requested for applications.
pub(super) fn end_record(
    change_set: &mut ChangeSet<'_>,
    record: &NodeRecord,
    reason: Reason,
) -> Result<(), Abort> {
    if let Some(newest) = cert(change_set.view, &record.newest)? {
        change_set.delete(DUE.at((newest.renew_by, &record.identity)));
        if rules::admission(change_set.view, &record.identity)?.is_some() {
            change_set.delete(ADMITTED_UNTIL.at((newest.not_after, &record.identity)));
        }
    }
    let state = NodeState::Revoked { at: change_set.at, reason };
    change_set.put(NODES.at(&record.identity), &NodeRecord { state, ..record.clone() });
    apps::revoke_dependents(change_set, &record.identity, reason)
}

/// Revokes the nodes of role manager that are not members, apart from `except`. They could register without a
/// token.
pub fn revoke_joining_managers(
    change_set: &mut ChangeSet<'_>,
    except: Option<&SpiffeId>,
) -> Result<(), Abort> {
    let mut joining = joining_managers(change_set.view)?;
    joining.retain(|node| Some(&node.identity) != except);
    revoke_and_block_all(change_set, &joining, Reason::PrivilegeWithdrawn).map(drop)
}
